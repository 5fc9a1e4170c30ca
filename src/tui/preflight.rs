//! Runs the engine's preflight for the confirmation dialog.

use crate::console::dialogs::confirm::preflight::{CheckReport, HostNotes, PreflightResult};
use crate::domain::run::summary::Topic;
use crate::domain::{ClusterState, GateId, Policy, Request, Verdict};
use crate::engine::gate::failed_gates;
use crate::engine::{Backends, Caller, Prepared, prepare};

const MAX_OWNERS: usize = 3;
const STOPS_BEFORE_CHANGE: &str = "The run stops before any change. You can then override this with a reason";

/// Prepares `request` and reduces the result to what the dialog shows.
pub(super) async fn run(
    backends: Backends,
    policy: Policy,
    request: Request,
    cluster: ClusterState,
) -> (CheckReport, PreflightResult) {
    match prepare(&backends, &policy, &request, &Caller::Console(Box::new(cluster))).await {
        Ok(prepared) => (report(&prepared), judge(prepared, &request)),
        Err(failure) => (CheckReport::default(), PreflightResult::Unknown(failure)),
    }
}

fn report(prepared: &Prepared) -> CheckReport {
    let boots = || prepared.next_boots.0.values().flatten();
    let steps = prepared.plan.steps.iter().filter(|step| step.not_applicable.is_none());

    let mut not_checked: Vec<String> =
        prepared.unchecked.iter().map(|id| format!("{id}: {}", id.description())).collect();
    not_checked.extend(boots().flat_map(|boot| &boot.unchecked).map(|what| format!("next boot: {what}")));
    for step in steps {
        not_checked.extend(step.unchecked.iter().map(|what| format!("{}: {what}", step.kind.label())));
    }

    CheckReport {
        gates: prepared.checks.clone(),
        not_checked,
        boot_warnings: prepared.next_boots.warnings(),
        boot_notes: prepared.next_boots.notes(),
        is_boot_partial: boots().any(|boot| boot.lacks_root || boot.checked.is_empty()),
        owners: prepared
            .owners
            .rows(prepared.plan.roll.is_some(), MAX_OWNERS)
            .into_iter()
            .map(|(topic, text)| (topic.label().to_lowercase(), text))
            .collect(),
        gaps: prepared.gaps.iter().chain(prepared.forecast.iter().flat_map(|it| &it.gaps)).cloned().collect(),
        objections: prepared.evictions.objections(),
        pods: prepared.pod_findings.clone(),
        scaling: prepared.surge.scaling.clone(),
        surge_would_help: prepared.surge.would_help.clone(),
        importance: prepared.importance.clone(),
        stopped_daemons: prepared
            .summary
            .find(Topic::StoppedDaemon)
            .map(|it| it.lines.clone())
            .unwrap_or_default(),
        traffic: prepared.load_balancers.clone(),
        changed: boots().flat_map(|boot| boot.changed.clone()).collect(),
    }
}

fn judge(mut prepared: Prepared, request: &Request) -> PreflightResult {
    // The dialog has checkboxes for these.
    for (finding, failure) in std::mem::take(&mut prepared.summarized) {
        if !matches!(finding, GateId::DrainBlocked | GateId::BackupCopy) {
            prepared.refusals.retain(|other| *other != failure);
            prepared.stops.retain(|other| *other != failure);
        }
    }

    // The user can start the run to override a check, or to deal with pods in its forecast step.
    let failing = failed_gates(&prepared.checks);

    let is_control_plane =
        request.nodes.iter().any(|node| prepared.facts.cluster.hosts_control_plane_or_etcd(node));
    let is_acceptable = |check: &GateId| {
        check.unacceptable(false).is_none() && !(is_control_plane && *check == GateId::StaticPods)
    };
    let may_override = (!failing.is_empty() || prepared.pod_refusal.is_some())
        && !prepared.moves_no_pod
        && failing.iter().all(|gate| is_acceptable(&gate.name));
    let evidence_of = |name: GateId| {
        failing.iter().find(|gate| gate.name.general() == name).map(|gate| gate.evidence.clone())
    };
    let block =
        [GateId::DrainBlocked, GateId::CannotStart, GateId::Successor].into_iter().find_map(evidence_of);
    let (notes, details) = (prepared.next_boots.notes(), prepared.next_boots.details());
    let hosts = match prepared.next_boots.summary() {
        Some(summary) => HostNotes { lines: vec![summary], details: [notes, details].concat() },
        None => HostNotes { lines: notes, details },
    };

    match prepared.refusals.into_iter().next() {
        Some(report) if !may_override => PreflightResult::Blocked(report),
        Some(failure)
            if failing.iter().all(|gate| gate.name == GateId::NextBoot && !gate.offenders.is_empty())
                && !failing.is_empty() =>
        {
            let faults = failing.iter().flat_map(|gate| &gate.offenders);
            PreflightResult::WillNotReturn {
                verdict: failure.message,
                faults: faults
                    .map(|fault| {
                        format!("{} ({})", fault.describe(), fault.hint.as_deref().unwrap_or_default())
                    })
                    .collect(),
                warnings: [vec![STOPS_BEFORE_CHANGE.to_owned()], prepared.warnings].concat(),
                hosts,
            }
        }
        Some(report) => PreflightResult::Refused(report),
        None => PreflightResult::Passed {
            checks: prepared.checks.iter().filter(|gate| gate.verdict == Verdict::Passed).count(),
            warnings: prepared
                .stops
                .into_iter()
                .map(|stop| stop.message)
                .filter(|message| Some(message) != block.as_ref())
                .chain(prepared.warnings)
                .collect(),
            block,
            hosts,
        },
    }
}
