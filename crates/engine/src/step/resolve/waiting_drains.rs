//! Finds the drains that wait for a remedy, so that it can use the consent that their users have given.
//!
//! Only a run in progress counts. A user may have stopped one precisely to withdraw a flag.

use crate::setup::settings::Backends;
use crate::store::change_status::kinship;
use crate::store::journal::{History, Record};
use crate::store::remote_runs;
use pitstop_backend::clock::now;
use pitstop_domain::base::selector;
use pitstop_domain::cluster::identity::Kinship;
use pitstop_domain::remedy::{Consent, PodToMove};
use pitstop_domain::{Analysis, NodeName, Plan, PodRow, Remedy, Request, RunId, RunView, StepKind};
use std::collections::BTreeSet;

/// The runs in progress that may drain the pods of one PDB. The default has none.
#[derive(Default)]
pub struct WaitingDrains {
    runs: Vec<Record>,
    /// The pods in the PDB's namespace, to which `--pod-selector` is applied.
    pods: Vec<PodRow>,
}

impl WaitingDrains {
    /// Searches this machine's journals and the in-cluster copies. What cannot be read gives no consent.
    pub async fn find(backends: &Backends, analysis: &Analysis) -> Self {
        if analysis.offers.iter().all(|offer| offer.needs.is_empty()) {
            return Self::default();
        }

        let cluster = &backends.cluster;
        let copies = Box::pin(remote_runs::list_runs(backends)).await.unwrap_or_default();
        let records = {
            let history = History::open(&backends.settings.state_dir);
            remote_runs::merge_selected_runs(&history, history.in_progress(), copies)
        };

        let mut runs = Vec::new();
        for record in records {
            let is_abandoned = record.lock.as_ref().is_some_and(|lock| lock.is_expired(now()));
            if record.is_alive && !is_abandoned && Box::pin(kinship(cluster, &record)).await == Kinship::Same
            {
                runs.push(record);
            }
        }
        if runs.is_empty() {
            return Self::default();
        }

        let pods = cluster.list_pods_in_namespace(&analysis.budget.namespace).await.unwrap_or_default();
        Self { runs, pods }
    }

    /// Adds to `request` as much of the `missing` consent as these drains have. Returns the runs that gave
    /// some.
    pub fn lend_consent(&self, request: &mut Request, missing: &Consent) -> BTreeSet<RunId> {
        let mut lenders = Vec::new();
        if missing.force
            && let Some(runs) = self.consenting(request, |plan| plan.drain.force)
        {
            request.drain.force = true;
            lenders.extend(runs);
        }
        if missing.delete_emptydir_data
            && let Some(runs) = self.consenting(request, |plan| plan.drain.delete_emptydir_data)
        {
            request.drain.delete_emptydir_data = true;
            lenders.extend(runs);
        }

        let risks = missing.risks.iter().filter(|risk| risk.applies_to_drain()).map(|risk| &risk.finding);
        let erasures =
            missing.erasures().filter(|_| !request.drain.delete_emptydir_data).map(|it| &it.finding);
        for finding in risks.chain(erasures).collect::<Vec<_>>() {
            let names = missing.accepting_names(finding);
            let reason_in =
                |plan: &Plan| names.iter().find_map(|name| plan.accept.get(name.as_str()).cloned());
            if let Some(runs) = self.consenting(request, |plan| reason_in(plan).is_some())
                && let Some(reason) = runs.iter().find_map(|run| reason_in(run.plan()?))
            {
                request.accept.insert(finding.to_string(), reason);
                lenders.extend(runs);
            }
        }
        lenders.into_iter().map(|run| run.header.run.clone()).collect()
    }

    /// Returns a consenting drain for each pod of `request`, or `None` if a pod has none.
    fn consenting(&self, request: &Request, consents: impl Fn(&Plan) -> bool) -> Option<Vec<&Record>> {
        let resolution = request.resolve.as_ref().filter(|resolution| !resolution.targets.is_empty())?;
        let drain_of = |target: &PodToMove| {
            self.runs.iter().find(|run| {
                run.view.as_ref().is_some_and(|view| is_yet_to_drain(view, &target.node))
                    && run
                        .plan()
                        .is_some_and(|plan| consents(plan) && self.selects(plan, resolution.remedy, target))
            })
        };
        resolution.targets.iter().map(drain_of).collect()
    }

    fn selects(&self, plan: &Plan, remedy: Remedy, target: &PodToMove) -> bool {
        if plan.drain.pod_selector.is_empty() {
            return true;
        }

        let Ok(selector) = selector::parse(&plan.drain.pod_selector) else { return false };
        !remedy.acts_on_node()
            && self.pods.iter().any(|pod| pod.key == target.pod && selector.matches(&pod.labels))
    }
}

fn is_yet_to_drain(run: &RunView, node: &NodeName) -> bool {
    if run.ended.is_some() || !run.kind.rules().drains || !run.nodes.contains(node) {
        return false;
    }

    run.steps.iter().any(|view| {
        matches!(view.step.kind, StepKind::Drain | StepKind::NodeRun)
            && view.step.node.as_ref().is_none_or(|own| own == node)
            && !view.state.is_done_or_skipped()
    })
}
