//! Runs the engine's preflight for the confirmation dialog.

use crate::console::dialogs::confirm::preflight::{HostNotes, PreflightResult};
use crate::domain::{ClusterState, GateId, Policy, Request, Verdict};
use crate::engine::gate::failed_gates;
use crate::engine::{Backends, Caller, prepare};

const STOPS_BEFORE_CHANGE: &str = "The run stops before any change. You can then override this with a reason";

/// Prepares `request` and reduces the result to what the dialog shows.
pub(super) async fn run(
    backends: Backends,
    policy: Policy,
    request: Request,
    cluster: ClusterState,
) -> PreflightResult {
    let prepared = match prepare(&backends, &policy, &request, &Caller::Console(Box::new(cluster))).await {
        Ok(prepared) => prepared,
        Err(report) => return PreflightResult::Unknown(report),
    };
    // The user can start the run to override a check, or to deal with pods in its forecast step.
    let failing = failed_gates(&prepared.checks);

    let is_control_plane =
        request.nodes.iter().any(|node| prepared.facts.cluster.hosts_control_plane_or_etcd(node));
    let is_acceptable = |check: &GateId| {
        check.unacceptable(false).is_none() && !(is_control_plane && *check == GateId::StaticPods)
    };
    let may_override = (!failing.is_empty() || prepared.pod_refusal.is_some())
        && failing.iter().all(|gate| is_acceptable(&gate.name));
    let block =
        failing.iter().find(|gate| gate.name == GateId::DrainBlocked).map(|gate| gate.evidence.clone());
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
                .chain(prepared.load_balancers)
                .collect(),
            block,
            intercepted: prepared
                .evictions
                .pods
                .iter()
                .filter_map(|(pod, answer)| Some(format!("{pod}: {}", answer.refusal()?)))
                .collect(),
            hosts,
        },
    }
}
