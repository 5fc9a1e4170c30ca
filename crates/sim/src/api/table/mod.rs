//! Renders objects as a `meta.k8s.io/v1` Table, with the same columns as the API server's printers
//! (`pkg/printers/internalversion`).

mod apps;
mod core;
mod other;
mod pod;

use serde_json::{Value, json};

use super::request::{Call, Target};
use super::{Api, events, response};
use crate::Resource;
use crate::store::{clock, meta};
use jiff::Timestamp;

/// A column's name, type and priority. Priority 1 is shown only with `-o wide`.
type Column = (&'static str, &'static str, u8);

/// Renders an object's cells, computing ages relative to the given time.
type CellsFn = fn(&Value, Timestamp) -> Vec<Value>;

/// The table columns of a resource and the function that fills them.
struct Layout {
    columns: &'static [Column],
    cells: CellsFn,
}

/// The client's options for a Table response.
#[derive(Debug, Clone)]
pub(super) struct Options {
    /// The `includeObject` parameter: `None`, `Metadata` or `Object`.
    include: String,
    /// Whether to leave the column definitions empty, as a watch does after its first event.
    pub(super) omit_columns: bool,
}

impl Options {
    /// Reads the options from the request's query parameters.
    pub(super) fn from_call(call: &Call) -> Options {
        let include = call.param("includeObject").unwrap_or("Metadata").to_owned();
        Options { include, omit_columns: false }
    }
}

const DEFAULT_LAYOUT: Layout = Layout {
    columns: &[("Name", "string", 0), ("Age", "string", 0)],
    cells: |object, now| vec![json!(meta::name(object)), age(object, now)],
};

fn layout_for(resource: &Resource) -> Layout {
    core::layout(resource)
        .or_else(|| apps::layout(resource))
        .or_else(|| other::layout(resource))
        .unwrap_or(DEFAULT_LAYOUT)
}

/// Builds a Table with one row per object and `metadata` as its list metadata.
pub(super) fn build_table<T: std::borrow::Borrow<Value>>(
    api: &Api,
    target: &Target,
    objects: &[T],
    options: &Options,
    metadata: &Value,
) -> Value {
    let layout = layout_for(target.stored);
    let now = api.store().clock().timestamp();
    let rows: Vec<Value> = objects
        .iter()
        .map(|object| {
            let object = object.borrow();
            let mut row = json!({ "cells": (layout.cells)(object, now) });
            match options.include.as_str() {
                "None" => {}
                "Object" => row["object"] = events::to_served(target, object).into_owned(),
                _ => row["object"] = response::partial(object),
            }
            row
        })
        .collect();
    let columns: Vec<Value> = if options.omit_columns {
        Vec::new()
    } else {
        layout.columns.iter().map(|column| column_definition(*column)).collect()
    };
    json!({
        "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": metadata, "columnDefinitions": columns,
        "rows": rows,
    })
}

fn column_definition((name, kind, priority): Column) -> Value {
    let format = if name == "Name" && priority == 0 { "name" } else { "" };
    json!({ "name": name, "type": kind, "format": format, "description": "", "priority": priority })
}

fn age(object: &Value, now: Timestamp) -> Value {
    json!(format_age(&object["metadata"]["creationTimestamp"], now))
}

/// Formats the time elapsed since `timestamp` as a kubectl age.
fn format_age(timestamp: &Value, now: Timestamp) -> String {
    match timestamp.as_str().and_then(clock::parse) {
        Some(timestamp) => format_duration(now.duration_since(timestamp).as_secs()),
        None => "<unknown>".to_owned(),
    }
}

/// Formats a duration in seconds like apimachinery's `duration.HumanDuration`.
fn format_duration(seconds: i64) -> String {
    let two_units = |major: i64, major_unit: &str, minor: i64, minor_unit: &str| {
        if minor == 0 {
            format!("{major}{major_unit}")
        } else {
            format!("{major}{major_unit}{minor}{minor_unit}")
        }
    };
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match seconds {
        s if s < -1 => "<invalid>".to_owned(),
        s if s < 0 => "0s".to_owned(),
        s if s < 120 => format!("{s}s"),
        s if minutes < 10 => two_units(minutes, "m", s % 60, "s"),
        _ if minutes < 180 => format!("{minutes}m"),
        _ if hours < 8 => two_units(hours, "h", minutes % 60, "m"),
        _ if hours < 48 => format!("{hours}h"),
        _ if hours < 192 => two_units(days, "d", hours % 24, "h"),
        _ if days < 730 => format!("{days}d"),
        _ if days < 2920 => two_units(days / 365, "y", days % 365, "d"),
        _ => format!("{}y", days / 365),
    }
}

/// Returns `value` if it is a non-empty string, or `default` otherwise.
fn text_or(value: &Value, default: &str) -> Value {
    match value.as_str() {
        Some(text) if !text.is_empty() => json!(text),
        _ => json!(default),
    }
}

fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or(0)
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Formats labels as `a=1,b=2`, or `<none>` if there are none.
fn format_labels(map: &Value) -> String {
    let parts: Vec<String> = map
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    if parts.is_empty() { "<none>".to_owned() } else { parts.join(",") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_durations_like_kubectl() {
        for (seconds, text) in [
            (-5, "<invalid>"),
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (135, "2m15s"),
            (3599, "59m"),
            (10_740, "179m"),
            (10_800, "3h"),
            (11_100, "3h5m"),
            (90_000, "25h"),
            (172_800, "2d"),
            (180_000, "2d2h"),
            (864_000, "10d"),
            (63_072_000, "2y"),
            (70_000_000, "2y80d"),
            (252_288_000, "8y"),
        ] {
            assert_eq!(format_duration(seconds), text, "{seconds}");
        }
    }
}
