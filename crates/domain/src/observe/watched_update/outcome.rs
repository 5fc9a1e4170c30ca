//! Describes how a rolling update ended.

use super::change::count_changes;
use super::fault::{Fault, Link};
use super::{NodeChange, NodePhase, UpdateEnd, UpdateStage, WatchedUpdate};
use crate::base::text::{abbreviate, and_more, join, pluralize, prefixed};
use crate::base::time::format_duration;
use crate::observe::impact::describe_node_outages;

/// Describes the end in one line: the result, what is unhealthy, and then the nodes.
pub(super) fn describe(update: &WatchedUpdate) -> String {
    let UpdateStage::Ended { began, at, how } = update.stage else { return "not finished".to_owned() };
    let mut parts = describe_damage(update);
    let changes = count_changes(update.fleet.counted());
    let label = match how {
        UpdateEnd::Complete if parts.is_empty() && !changes.contains_key(&NodeChange::Drained) => "complete",
        UpdateEnd::Complete => "finished",
        UpdateEnd::Unknown => "result unknown",
        UpdateEnd::Failed => "finished with failures",
        UpdateEnd::Stopped => "stopped",
    };

    let (done, total) = update.progress();
    let mut counted = join(changes.iter().map(|(change, count)| format!("{count} {}", change.label())), ", ");
    if update.target.identifies_pending_nodes() {
        counted += &format!(", {}", update.target.describe());
    }
    let counted = prefixed(" ", (done > 0).then(|| format!("({counted})")));
    parts.push(format!(
        "{done} of {} in {}{counted}",
        pluralize(total, "node"),
        format_duration(at.since(began))
    ));

    parts.extend(update.scope().describe_skipped().map(|nodes| format!("skipped {nodes}")));
    parts.extend(describe_rest(update, how));
    format!("{label}: {}", parts.join("; "))
}

/// Describes what is unhealthy, lost or unknown at the end, first what the update has caused.
fn describe_damage(update: &WatchedUpdate) -> Vec<String> {
    let record = update.applications();
    let mut parts = Vec::from_iter(update.describe_harm());
    if update.are_applications_unknown() {
        parts.push("applications unknown: cannot read pods".to_owned());
    }

    let mut faults: Vec<&Fault> = update.faults().filter(|fault| fault.is_prominent()).collect();
    faults.sort_by_key(|fault| fault.link != Link::Update);
    if !faults.is_empty() {
        parts.push(abbreviate(faults, 3));
    }
    if let [first, others @ ..] = &record.forced_deletions[..] {
        parts.push(format!("{first}{}", and_more(others.len())));
    }
    if !record.unmanaged.is_empty() {
        parts.push(format!("{} deleted (no controller)", abbreviate(&record.unmanaged, 3)));
    }

    let suspected = record.unstable.iter().filter(|app| app.node.is_none());
    parts.extend(suspected.take(3).map(|app| format!("{} (the start was missed)", app.summary())));

    let unexplained = record.current_unexplained();
    if !unexplained.is_empty() {
        let apps = abbreviate(unexplained.iter().map(|it| format!("{} {}", it.app.path(), it.state())), 3);
        let is_suspected = unexplained.iter().any(|outage| outage.is_suspected);
        let remark = if is_suspected { "the start was missed" } else { "not attributed to the update" };
        parts.push(format!("{apps} ({remark})"));
    }
    parts
}

/// Describes what the result's first line omits: the outages of nodes, lesser faults and unobserved periods.
pub(super) fn remarks(update: &WatchedUpdate) -> Vec<String> {
    let mut remarks = describe_node_outages(update.node_health.unplanned_outages());
    let has_ended = matches!(update.stage, UpdateStage::Ended { .. });
    if has_ended {
        remarks.extend(update.faults().filter(|fault| !fault.is_prominent()).map(ToString::to_string));
    }
    remarks.extend(update.unobserved_periods().iter().map(ToString::to_string));
    remarks
}

/// Describes the nodes that are not done.
fn describe_rest(update: &WatchedUpdate, how: UpdateEnd) -> Vec<String> {
    let mut parts = Vec::new();
    if how == UpdateEnd::Stopped {
        let state = if update.knows_pending_nodes() { "remaining" } else { "not done" };
        let active = update.fleet.active();
        parts.push(format!(
            "{} {state}",
            pluralize(update.fleet.in_phase(NodePhase::Waiting).len() + active.len(), "node")
        ));
        if !active.is_empty() {
            parts.push(format!("still out of service: {}", abbreviate(active.iter().map(|it| &it.name), 3)));
        }
    }

    let failed = update.fleet.in_phase(NodePhase::Failed).into_iter().map(|track| {
        let since = track.entered.map(|at| format!(" (since {}Z)", at.time_of_day()));
        format!("{}{}", track.name, since.unwrap_or_default())
    });
    if failed.len() > 0 {
        parts.push(format!("{} failed: {}", pluralize(failed.len(), "node"), abbreviate(failed, 3)));
    }

    let has_waiting_nodes = update.fleet.totals().pending() > 0 && !update.fleet.is_rolled_back();
    if how == UpdateEnd::Stopped && has_waiting_nodes {
        let command = crate::cmd!("pitstop watch -l KEY=VALUE");
        parts.push(format!("if only some nodes were to be updated, select them with {command}"));
    }
    parts
}
