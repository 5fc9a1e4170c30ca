//! Refuses a run that would erase a memory-backed volume under a pod which it does not evict.

use super::{Caller, Prepared};
use crate::check::lost_memory::LostMemory;
use crate::setup::overrides::Overrides;
use crate::setup::settings::Backends;
use crate::step::guard::consent::refuse_findings;
use futures::future::try_join_all;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::inspection::PodFindings;
use pitstop_domain::forecast::pod_class::classify;
use pitstop_domain::health::drain_findings::merge_findings;
use pitstop_domain::{
    Failure, FailureKind, GateId, Kind, Plan, PodClass, PodRow, RollAction, StepKind, Verdict,
};
use std::collections::BTreeSet;

/// For more nodes than this, one list of all pods is quicker than a list for each.
const MAX_LISTED_NODES: usize = 5;

pub(super) async fn record(
    backends: &Backends,
    prepared: &mut Prepared,
    caller: &Caller,
) -> Result<(), Failure> {
    let plan = &prepared.plan;
    let evicts_none = plan.drain.skip || plan.kind.rules().cuts_power;
    if !restarts_hosts(backends, plan) || (!evicts_none && plan.drain.pod_selector.is_empty()) {
        return Ok(());
    }

    let read = async {
        let pods = list_pods(backends, prepared, caller).await?;
        let stays = |pod: &&PodRow| {
            evicts_none || matches!(classify(pod, &plan.drain, true, now()), PodClass::Skip(_))
        };
        LostMemory::read(&backends.cluster, pods.iter().filter(stays).collect()).await
    };
    let memory = match Box::pin(read).await {
        Ok(memory) => memory,
        // A power cut needs no access to pods, and is what is left when little else works. Its final check reads again.
        Err(error) if plan.kind.rules().cuts_power || error.kind == FailureKind::Forbidden => {
            prepared.warnings.push(format!("could not check for data in memory: {error}"));
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };

    let findings = memory.findings();
    let overrides = Overrides::from_reasons(&plan.accept);
    let accepted = overrides.acceptances(&plan.drain, &memory.inspection.kept_answers);
    overrides.grant(findings.clone(), &accepted);
    if evicts_none {
        prepared.pod_findings = PodFindings::of(&memory.inspection);
    }

    prepared.summary.add_lost_memory(&findings, &accepted);
    prepared.warnings.extend(memory.inspection.kept_answers.notes.iter().cloned());
    for finding in merge_findings(findings.clone()) {
        let gate = finding.id.gate(Verdict::Failed, finding.harm.to_string(), now());
        prepared.checks.push(overrides.apply(gate, StepKind::Predict));
    }
    if let Some(failure) = refuse_findings(&accepted.open(findings), &BTreeSet::new()) {
        prepared.note_summarized(&GateId::EmptyDir, &failure);
        prepared.refusals.push(failure);
    }
    Ok(())
}

pub(super) fn restarts_hosts(backends: &Backends, plan: &Plan) -> bool {
    match plan.roll_action() {
        None => plan.kind == Kind::Reboot || plan.kind.rules().cuts_power,
        Some(RollAction::Reboot) => true,
        Some(RollAction::DrainOnly) => false,
        Some(RollAction::Upgrade(upgrade)) => upgrade.reboots,
        Some(RollAction::Command(name)) => backends.settings.service.rebooting_commands.contains(name),
    }
}

async fn list_pods(backends: &Backends, prepared: &Prepared, caller: &Caller) -> Result<Vec<PodRow>, Error> {
    let nodes = &prepared.plan.nodes;
    let listed;
    let pods = match caller {
        Caller::Console(cluster) => cluster.pods(),
        _ if nodes.len() <= MAX_LISTED_NODES => {
            return Ok(try_join_all(nodes.iter().map(|node| backends.cluster.list_pods_on_node(node)))
                .await?
                .concat());
        }
        _ => {
            listed = backends.cluster.list_pods().await?;
            &listed
        }
    };
    Ok(nodes.iter().flat_map(|node| pods.on_node(node)).map(|pod| PodRow::clone(pod)).collect())
}
