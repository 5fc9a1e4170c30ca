//! Replaces the findings that an interrupted run explains with a single finding about that run.

use crate::domain::base::text::join;
use crate::domain::cluster::temporary_change::{RecordSite, SurgeRecord};
use crate::domain::health::finding::Finding;
use crate::domain::run::resume::resume_blocker;
use crate::domain::run::summary::name_nodes;
use crate::domain::{
    Change, ClusterState, Gate, GateId, LeftoverChange, LeftoverState, NodeName, Offender, OffenderKind,
    RunId, RunView, Stamp, Verdict,
};
use crate::engine::leftovers::LeftBehind;
use crate::engine::surge_records::{self, RaisedCount};
use crate::engine::{Backends, GateInput, Record};

/// Returns the check `leftovers`, unless there are none. `notify` is called before a wait.
pub(crate) async fn check_edits(
    backends: &Backends,
    input: &GateInput,
    runs: &[LeftBehind],
    notify: impl Fn(String),
) -> Option<Gate> {
    let now = input.at;
    let mut offenders = Vec::new();
    let mut unknown = Vec::new();

    let journaled = runs.iter().flat_map(|run| run.record.leftovers()).filter_map(|left| left.change);
    let journaled: Vec<Change> = journaled.collect();
    for RaisedCount { record, state } in
        surge_records::list(backends, &input.cluster.nodes, &journaled, notify).await
    {
        if state == LeftoverState::Still {
            offenders.extend(record_offender(&record));
        } else {
            let change = LeftoverChange { what: record.change.describe(), now: Some(state) };
            unknown.push(format!("a run of {} may have left a change {}", record.holder, change.line()));
        }
    }

    for LeftBehind { record, edits } in runs {
        let Some(view) = &record.view else { continue };
        let changes = join(edits.iter().map(|edit| edit.line()), "; ");
        if edits.iter().any(|edit| edit.now == Some(LeftoverState::Still)) {
            let mut offender = run_offender(record, view);
            offender.what = format!("{}; {changes}", offender.what);
            offenders.push(offender);
        } else if !edits.is_empty() {
            unknown.push(format!("run {} may have left a change {changes}", view.id));
        }
    }

    if !offenders.is_empty() {
        return Some(GateId::Leftovers.failed(offenders, now));
    }
    (!unknown.is_empty()).then(|| GateId::Leftovers.gate(Verdict::Unknown, unknown.join("; "), now))
}

/// Merges the findings of every run that has left changes although its process has ended.
pub(super) fn merge_findings(
    runs: &[LeftBehind],
    cluster: &ClusterState,
    findings: &mut Vec<Finding>,
    now: Stamp,
) {
    for LeftBehind { record, .. } in runs {
        if let Some(view) = &record.view {
            merge_run(record, view, cluster, findings, now);
        }
    }
}

fn run_offender(record: &Record, view: &RunView) -> Offender {
    Offender::new("Run", view.id.as_str(), describe(record, view))
        .with_owner(record.last_header().holder.clone())
        .since(Some(record.last_activity()))
        .hint(recovery_hint(view))
}

/// Describes a run that is known only from the record of its surge.
fn record_offender(record: &SurgeRecord) -> Option<Offender> {
    let RecordSite { node, run } = record.change.site()?;
    let what = format!("has stopped during a surge for {node}; {}", record.change.describe());
    let hint = format!(
        "resume or abort it on that machine, drain {node} again, or run {}",
        record.change.revert_command()
    );
    let offender = Offender::new("Run", run.as_str(), what).with_owner(record.holder.clone());
    Some(offender.since(Some(record.renewed)).hint(hint))
}

fn merge_run(
    record: &Record,
    view: &RunView,
    cluster: &ClusterState,
    findings: &mut Vec<Finding>,
    now: Stamp,
) {
    let ids = view.run_ids();
    let is_own = |run: Option<&RunId>| run.is_some_and(|run| ids.contains(run));
    let holds_lock = cluster.lock.as_ref().is_some_and(|lock| is_own(lock.run.as_ref()));
    let cordoned = cluster
        .nodes
        .values()
        .filter(|row| row.cordon.as_ref().is_some_and(|note| is_own(note.run.as_ref())));
    let cordoned: Vec<&NodeName> = cordoned.map(|row| &row.name).collect();

    // The run explains a node's other problems only if it may have taken the node down.
    let is_rebooting = record.may_have_sent_request() || record.has_node_reboot_pending;
    let is_on_node = |offender: &Offender, node: &NodeName| {
        offender.node.as_ref() == Some(node)
            || matches!(offender.kind, OffenderKind::Node | OffenderKind::EtcdMember)
                && offender.name == node.as_str()
    };
    let is_explained = |finding: &Finding| match finding.gates[..] {
        [GateId::Locks] if finding.offender.kind == OffenderKind::Lease => holds_lock,
        [GateId::Leftovers] => finding.offender.name == view.id.as_str(),
        _ => {
            cordoned.iter().any(|node| is_on_node(&finding.offender, node))
                && (is_rebooting || finding.gates == [GateId::Cordons])
        }
    };

    let (explained, others): (Vec<Finding>, Vec<Finding>) =
        std::mem::take(findings).into_iter().partition(is_explained);
    *findings = others;

    let Some(weight) = explained.iter().map(|finding| finding.weight).max() else { return };
    let mut gates: Vec<GateId> = explained.iter().flat_map(|finding| finding.gates.clone()).collect();
    gates.sort();
    gates.dedup();

    let is_edit = |finding: &&Finding| finding.gates == [GateId::Leftovers];
    let edits = explained.iter().find(is_edit);
    let effects =
        explained.iter().filter(|finding| finding.offender.kind != OffenderKind::Lease && !is_edit(finding));
    let describe_effect = |finding: &Finding| {
        let Offender { kind, name, what, .. } = &finding.offender;
        match finding.gates[..] {
            [GateId::Cordons] => format!("Node {name} (cordoned)"),
            _ if *kind == OffenderKind::Node => format!("Node {name} ({what})"),
            _ => format!("{kind} {}", finding.offender.title()),
        }
    };

    let consequences = effects.map(describe_effect).collect();
    let since = record.last_activity();
    let offender = edits.map_or_else(|| run_offender(record, view), |finding| finding.offender.clone());
    let age_ms = u64::try_from(now.since(since).as_millis()).ok();
    findings.insert(0, Finding { gates, weight, offender, age_ms, consequences, nodes: Vec::new() });
}

fn describe(record: &Record, view: &RunView) -> String {
    let ended = record.state().verb_phrase();
    let step = view.current().and_then(|index| view.steps.get(index));
    let step =
        step.map(|step| format!(" at \"{}\"", crate::domain::run::progress::text::step_name(&step.step)));
    let nodes =
        if view.nodes.is_empty() { String::new() } else { format!(" of {}", name_nodes(&view.nodes)) };
    format!("is unfinished: the {}{nodes} {ended}{}", view.operation_name(), step.unwrap_or_default())
}

fn recovery_hint(view: &RunView) -> String {
    let undo = format!("undo it with {}", crate::cmd!("pitstop runs abort {}", view.id));
    if resume_blocker(view).is_some() {
        return undo;
    }
    format!("resume it with {}, or {undo}", crate::cmd!("pitstop runs resume {}", view.id))
}
