//! The log pane, which shows lines in arrival order.
//!
//! Without a filter, Kubernetes Events appear only if they are warnings or predate the console, and only the
//! latest of each repeating Event is shown.

pub(crate) mod view;

use super::filter::Filter;
use crate::model::Model;
use pitstop_domain::{Level, LogLine, Origin};
use std::collections::BTreeSet;

/// Returns whether a line appears in the unfiltered log.
///
/// Node Events that the console already reports are hidden. Events with the same reason are deduplicated
/// across pods whose names differ only in their last segment.
fn is_shown_by_default<'l>(
    line: &'l LogLine,
    opened: pitstop_domain::Stamp,
    seen: &mut BTreeSet<(&'l str, &'l str)>,
) -> bool {
    if line.origin != Origin::Event {
        return true;
    }

    let mut tokens = line.text.split([' ', ':']);
    let reason = tokens.next().unwrap_or_default();
    let object = tokens.next().unwrap_or_default();
    let object = object.rsplit_once('-').filter(|_| object.contains('/')).map_or(object, |(group, _)| group);
    let is_news = if line.at < opened {
        !ROUTINE_REASONS.contains(&reason)
    } else {
        line.level != Level::Info && !REDUNDANT_REASONS.contains(&reason)
    };
    is_news && !NOISY_REASONS.contains(&reason) && seen.insert((reason, object))
}

/// Every start of a kubelet causes these.
const NOISY_REASONS: [&str; 2] = ["InvalidDiskCapacity", "CgroupV1"];
const ROUTINE_REASONS: [&str; 6] = [
    "Starting",
    "RegisteredNode",
    "NodeAllocatableEnforced",
    "NodeHasSufficientMemory",
    "NodeHasSufficientPID",
    "NodeHasNoDiskPressure",
];
const REDUNDANT_REASONS: [&str; 2] = ["NodeNotReady", "Rebooted"];

/// Returns the lines that pass the filter, with their sequence numbers.
pub fn visible_log(model: &Model) -> Vec<(u64, &LogLine)> {
    let filter = Filter::parse(&model.lists.log.query.filter, &["node", "op", "level", "from"]);
    if !filter.is_empty() {
        return model
            .log
            .iter()
            .filter(|(_, line)| filter.matches(|| searchable_text(line), |key| field_values(line, key)))
            .collect();
    }

    let mut seen = BTreeSet::new();
    let mut lines: Vec<(u64, &LogLine)> = model
        .log
        .iter()
        .rev()
        .filter(|(number, line)| {
            !model.log.is_detail(*number) && is_shown_by_default(line, model.log.opened, &mut seen)
        })
        .collect();
    lines.reverse();
    lines
}

/// Returns the text of a line that plain filter terms match.
pub(super) fn searchable_text(line: &LogLine) -> String {
    let node = line.node.as_ref().map_or("", |node| node.as_str());
    let op = line.op.map(|op| op.to_string()).unwrap_or_default();
    [node, &op, &line.text].join(" ")
}

fn field_values(line: &LogLine, key: &str) -> Vec<String> {
    match key {
        "node" => line.node.iter().map(|node| node.0.clone().into()).collect(),
        "op" => line.op.iter().flat_map(|op| [op.0.to_string(), op.to_string()]).collect(),
        // `level:warn` also matches errors.
        "level" => match line.level {
            Level::Info => vec!["info".to_owned()],
            Level::Warn => vec!["info".to_owned(), "warn".to_owned()],
            Level::Error => vec!["info".to_owned(), "warn".to_owned(), "error".to_owned()],
        },
        _ => vec![
            match line.origin {
                Origin::Operation => "operation",
                Origin::Event => "event",
                Origin::System => "system",
            }
            .to_owned(),
        ],
    }
}
