//! Describes how a rolling update ended.

use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, and_more, join, pluralize, prefixed};
use crate::base::time::format_duration;
use crate::health::closing::{Fault, FaultKind, Link};
use crate::observe::impact::{UnstableApp, describe_node_outages};
use crate::observe::watched_update::nodes::change::count_changes;
use crate::observe::watched_update::{NodeChange, NodePhase, UpdateEnd, UpdateStage, WatchedUpdate};

/// How many findings the first line of the result has.
pub const LEADING_FINDINGS: usize = 3;

/// Describes the end in one line: the result, what is unhealthy, and then the nodes.
pub(crate) fn describe(update: &WatchedUpdate) -> String {
    let UpdateStage::Ended { began, at, how } = update.stage else { return "not finished".to_owned() };
    let findings = findings(update);
    let mut parts: Vec<String> = findings.iter().take(LEADING_FINDINGS).map(ToString::to_string).collect();
    if let Some(last) = parts.last_mut() {
        *last += &and_more(findings.len().saturating_sub(LEADING_FINDINGS));
    }
    if update.are_applications_unknown() {
        parts.push("applications unknown: cannot read pods".to_owned());
    }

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

/// Returns what is unhealthy or lost, worst first. Nodes and system pods can explain the rest, so they lead.
pub(crate) fn findings(update: &WatchedUpdate) -> Vec<Fault> {
    let record = update.applications();
    let mut faults: Vec<Fault> = update.faults().filter(|fault| fault.is_prominent()).cloned().collect();
    let link_of = |node: Option<&NodeName>| if node.is_some() { Link::Update } else { Link::Suspected };

    let mut found = Vec::new();
    for outage in record.current().into_iter().chain(record.current_unexplained()) {
        let is_unrelated = outage.node.is_none() && !outage.is_suspected;
        if is_unrelated && faults.iter().any(|fault| fault.app.as_ref() == Some(&outage.app)) {
            continue;
        }
        let link = if is_unrelated { Link::Unrelated } else { link_of(outage.node.as_ref()) };
        let text = format!("{} {}", outage.app.path(), outage.state());
        found.push(Fault::of_app(&outage.app, link, text, Some(outage.command())));
    }
    for unstable @ UnstableApp { app, node, pod, .. } in &record.unstable {
        let next = crate::cmd!("kubectl -n {} logs {} --previous", pod.namespace, pod.name);
        found.push(Fault::of_app(app, link_of(node.as_ref()), unstable.summary(), Some(next)));
    }
    for job in record.lasting_job_failures() {
        found.push(Fault::of_app(&job.app, Link::Update, format!("{} failed", job.app), None));
    }

    for outage in record.current_balancer_outages() {
        found.push(Fault::new(FaultKind::Service, Link::Update, outage.summary()));
    }

    let mut losses = Vec::new();
    if let [first, others @ ..] = &record.forced_deletions[..] {
        losses.push(format!("{first}{}", and_more(others.len())));
    }
    if !record.unmanaged.is_empty() {
        losses.push(format!("{} deleted (no controller)", abbreviate(&record.unmanaged, 3)));
    }
    found.append(&mut faults);
    found.extend(losses.into_iter().map(|text| Fault::new(FaultKind::Workload, Link::Quoted, text)));

    found.sort_by_key(|fault| {
        let is_system = fault.app.as_ref().is_some_and(|app| update.apps.is_system(app));
        (fault.link, fault.kind != FaultKind::Node, !is_system, fault.kind != FaultKind::Component)
    });
    found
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
