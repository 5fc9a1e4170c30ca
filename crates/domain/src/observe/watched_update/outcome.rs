//! Describes how a rolling update ended.

use super::change::count_changes;
use super::{NodeChange, NodePhase, UpdateEnd, UpdateStage, WatchedUpdate};
use crate::base::text::{abbreviate, join, pluralize, prefixed};
use crate::base::time::format_duration;

/// Describes how the update ended, such as `complete: 12 of 12 nodes in 42m (12 rebooted)`.
pub(super) fn describe(update: &WatchedUpdate) -> String {
    let UpdateStage::Ended { began, at, how } = update.stage else { return "not finished".to_owned() };
    let unexplained = update.applications().current_unexplained();
    let lost = &update.applications().unmanaged;
    let changes = count_changes(update.fleet.counted());
    let label = match how {
        UpdateEnd::Complete
            if unexplained.is_empty() && lost.is_empty() && !changes.contains_key(&NodeChange::Drained) =>
        {
            "complete"
        }
        UpdateEnd::Complete => "finished",
        UpdateEnd::Unknown => "result unknown",
        UpdateEnd::Failed => "finished with failures",
        UpdateEnd::Stopped => "stopped",
    };

    let mut parts = Vec::from_iter(update.describe_harm());
    if !lost.is_empty() {
        parts.push(format!("{} deleted (no controller)", abbreviate(lost, 3)));
    }
    if !unexplained.is_empty() {
        let apps = abbreviate(unexplained.iter().map(|it| format!("{} {}", it.app.path(), it.state())), 3);
        let is_suspected = unexplained.iter().any(|outage| outage.is_suspected);
        let remark = if is_suspected { "the start was missed" } else { "not attributed to the update" };
        parts.push(format!("{apps} ({remark})"));
    }

    let (done, total) = update.progress();
    let mut counted = join(changes.iter().map(|(change, count)| format!("{count} {}", change.label())), ", ");
    if update.aim.identifies_pending_nodes() {
        counted += &format!(", {}", update.aim.describe());
    }
    let counted = prefixed(" ", (done > 0).then(|| format!("({counted})")));
    parts.push(format!(
        "{done} of {} in {}{counted}",
        pluralize(total, "node"),
        format_duration(at.since(began))
    ));

    parts.extend(update.scope().describe_skipped().map(|nodes| format!("skipped {nodes}")));
    parts.extend(
        update.are_applications_unknown().then(|| "applications unknown: cannot read pods".to_owned()),
    );
    parts.extend(describe_rest(update, how));
    format!("{label}: {}", parts.join("; "))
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
    parts
}
