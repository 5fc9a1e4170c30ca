//! Finds the pod whose state explains a blocked drain or a stuck rolling update. It is rarely the pod that
//! has to be evicted.

use super::blocks;
use super::service::with_node_runs;
use crate::model::Model;
use pitstop_domain::observe::impact::pods_of;
use pitstop_domain::run::progress::EvictionStatus;
use pitstop_domain::{BudgetKey, PodKey, PodRow, RunView};

/// Returns the pod of `budget` that most likely keeps it from allowing a disruption: a failing one, or else
/// one that is not Ready.
pub fn unhealthy_pod<'m>(model: &'m Model, budget: &BudgetKey) -> Option<&'m PodRow> {
    least_healthy(model.known.cluster.pods().covered_by(budget).iter().map(|pod| &**pod))
}

fn least_healthy<'m>(pods: impl Iterator<Item = &'m PodRow>) -> Option<&'m PodRow> {
    let unready = pods.filter(|pod| !pod.has_ready_condition && pod.is_active());
    unready.min_by_key(|pod| (pod.container_error().is_none(), pod.restarts == 0, pod.created))
}

/// Returns the pod that explains the current blocker, if there is one.
pub fn current(model: &Model) -> Option<PodKey> {
    let budgets = blocks::pdb_to_open(model).into_iter().chain(blocks::pdbs_to_resolve(model));
    let of_budget = budgets.into_iter().find_map(|budget| unhealthy_pod(model, &budget));
    let of_run = || of_run(model, model.open_run()?);
    let of_update = || {
        let mut active = model.watch.update.active_nodes().into_iter();
        active.find_map(|track| {
            track.tool_pod.as_ref().map(|tool| &tool.pod).or(track
                .load
                .lingering
                .as_ref()
                .map(|(pod, _)| pod))
        })
    };

    let replacement = || model.evicted_pods.get(&model.open?)?.waiting.first();
    of_budget.map(|pod| &pod.key).or_else(of_run).or_else(of_update).or_else(replacement).cloned()
}

/// Returns the pod that holds up the drains of `run`, other than through a PDB.
pub(super) fn of_run<'m>(model: &'m Model, run: &'m RunView) -> Option<&'m PodKey> {
    if run.state.is_terminal() {
        return None;
    }
    let steps = with_node_runs(run).filter_map(|run| run.steps.get(run.current()?));
    let pods = steps.flat_map(|step| &step.progress).flat_map(|progress| &progress.pods);
    pods.filter(|pod| pod.budget.is_none()).find_map(|pod| match pod.status {
        EvictionStatus::Blocked | EvictionStatus::Stuck => {
            unhealthy_sibling(model, &pod.pod).or(Some(&pod.pod))
        }
        EvictionStatus::Waiting => unhealthy_sibling(model, &pod.pod),
        _ => None,
    })
}

/// Returns the replica for which a drain keeps the Ready pod `kept`.
fn unhealthy_sibling<'m>(model: &'m Model, kept: &PodKey) -> Option<&'m PodKey> {
    let pods = model.known.cluster.pods().rows();
    let kept = pods.get(kept).filter(|pod| pod.has_ready_condition && pod.is_active())?;
    least_healthy(pods_of(kept, pods).into_iter()).map(|pod| &pod.key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;
    use pitstop_domain::cluster::state::Pods;

    #[test]
    fn kept_pod_is_explained_by_the_replica_that_is_not_ready() {
        let kept = samples::pod("shop", "web", 1, "worker-1");
        let unready =
            |app: &str| PodRow { has_ready_condition: false, ..samples::pod("shop", app, 2, "worker-2") };
        for (other, explains) in [(unready("web"), true), (unready("cart"), false)] {
            let mut model = samples::model();
            let mut pods = Pods::default();
            pods.extend([kept.clone(), other.clone()]);
            model.known.cluster.set_pods(pods);
            assert_eq!(unhealthy_sibling(&model, &kept.key), explains.then_some(&other.key));
        }
    }
}
