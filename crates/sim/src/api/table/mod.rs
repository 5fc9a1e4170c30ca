//! Renders objects as a `meta.k8s.io/v1` Table, with the same columns as the API server's printers
//! (`pkg/printers/internalversion`).

mod apps;
mod core;
mod other;
mod pod;

use serde_json::{Value, json};

use super::request::{Call, Target};
use super::{Api, events, response};
use crate::store::{clock, meta};
use crate::{JsonExt, Resource};
use jiff::Timestamp;

/// One value in a row, with the definition of its column.
struct Cell {
    column: &'static str,
    kind: &'static str,
    /// Priority 1 is shown only with `-o wide`.
    priority: u8,
    value: Value,
}

impl Cell {
    fn wide(self) -> Cell {
        Cell { priority: 1, ..self }
    }

    fn column_definition(&self) -> Value {
        let Cell { column, kind, priority, .. } = *self;
        let format = if column == "Name" && priority == 0 { "name" } else { "" };
        json!({ "name": column, "type": kind, "format": format, "description": "", "priority": priority })
    }
}

fn string(column: &'static str, value: impl Into<Value>) -> Cell {
    Cell { column, kind: "string", priority: 0, value: value.into() }
}

fn integer(column: &'static str, value: impl Into<Value>) -> Cell {
    Cell { kind: "integer", ..string(column, value) }
}

fn boolean(column: &'static str, value: impl Into<Value>) -> Cell {
    Cell { kind: "boolean", ..string(column, value) }
}

fn name(object: &Value) -> Cell {
    string("Name", meta::name(object))
}

fn values(row: Vec<Cell>) -> Vec<Value> {
    row.into_iter().map(|cell| cell.value).collect()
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

/// Renders an object's row, with ages relative to `now`. The columns depend only on `resource`.
fn render_row(resource: &Resource, object: &Value, now: Timestamp) -> Vec<Cell> {
    let render = match resource.kind {
        _ if resource.is_custom() => default_row,
        "Pod" => pod::cells,
        "Node" => core::node,
        "Namespace" => core::namespace,
        "Event" => core::event,
        "Service" => core::service,
        "Endpoints" => core::endpoints,
        "ConfigMap" => core::config_map,
        "ServiceAccount" => core::service_account,
        "Secret" => core::secret,
        "Deployment" => apps::deployment,
        "ReplicaSet" => apps::replica_set,
        "StatefulSet" => apps::stateful_set,
        "DaemonSet" => apps::daemon_set,
        "Job" => apps::job,
        "CronJob" => apps::cron_job,
        "ControllerRevision" => apps::revision,
        "PodDisruptionBudget" => other::pdb,
        "Lease" => other::lease,
        "HorizontalPodAutoscaler" => other::hpa,
        "VolumeAttachment" => other::volume_attachment,
        "PriorityClass" => other::priority_class,
        "EndpointSlice" => other::endpoint_slice,
        "StorageClass" => other::storage_class,
        "CSINode" => other::csi_node,
        _ => default_row,
    };
    render(object, now)
}

fn default_row(object: &Value, now: Timestamp) -> Vec<Cell> {
    vec![name(object), age(object, now)]
}

/// Builds a Table with one row per object and `metadata` as its list metadata.
pub(super) fn build_table<T: std::borrow::Borrow<Value>>(
    api: &Api,
    target: &Target,
    objects: &[T],
    options: &Options,
    metadata: &Value,
) -> Value {
    let now = api.store().clock().timestamp();
    let mut rows = Vec::new();
    for object in objects.iter().map(T::borrow) {
        let mut row = json!({ "cells": values(render_row(target.stored, object, now)) });
        match options.include.as_str() {
            "None" => {}
            "Object" => row["object"] = events::to_served(target, object).into_owned(),
            _ => row["object"] = response::partial(object),
        }
        rows.push(row);
    }

    let header = if options.omit_columns { Vec::new() } else { render_row(target.stored, &Value::Null, now) };
    let columns: Vec<Value> = header.iter().map(Cell::column_definition).collect();
    json!({
        "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": metadata, "columnDefinitions": columns,
        "rows": rows,
    })
}

fn age(object: &Value, now: Timestamp) -> Cell {
    string("Age", format_age(&object["metadata"]["creationTimestamp"], now))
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
    let two_units = |major: i64, major_unit: &str, minor: i64, minor_unit: &str| match minor {
        0 => format!("{major}{major_unit}"),
        _ => format!("{major}{major_unit}{minor}{minor_unit}"),
    };

    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86_400;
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
fn text_or<'a>(value: &'a Value, default: &'a str) -> &'a str {
    value.as_str().filter(|text| !text.is_empty()).unwrap_or(default)
}

fn or_none(text: String) -> String {
    if text.is_empty() { "<none>".to_owned() } else { text }
}

/// Joins the first `limit` values and counts the rest. Returns `empty` if there are none.
fn join_truncated(values: &[String], limit: usize, separator: &str, empty: &str) -> String {
    match values.len() {
        0 => empty.to_owned(),
        count if count > limit => format!("{} + {} more...", values[..limit].join(separator), count - limit),
        _ => values.join(separator),
    }
}

/// Formats labels as `a=1,b=2`, or `<none>` if there are none.
fn format_labels(map: &Value) -> String {
    let parts: Vec<String> = map.fields().map(|(key, value)| format!("{key}={}", value.text())).collect();
    or_none(parts.join(","))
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
