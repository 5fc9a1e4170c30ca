//! Finds the pod whose state explains a blocked drain or a stuck rolling update. It is rarely the pod that
//! has to be evicted.

use super::blocks;
use crate::model::Model;
use pitstop_domain::observe::impact::pods_of;
use pitstop_domain::run::progress::{EvictionStatus, PodProgress};
use pitstop_domain::{BudgetKey, PodKey, PodRow, RunView};

/// Returns the pod of `budget` that most likely keeps it from allowing a disruption: a failing one, or else
/// one that is not Ready.
pub fn unhealthy_pod<'m>(model: &'m Model, budget: &BudgetKey) -> Option<&'m PodRow> {
    least_healthy(model.known.cluster.pods().covered_by(budget).iter().map(|pod| &**pod))
}

fn least_healthy<'m>(pods: impl Iterator<Item = &'m PodRow>) -> Option<&'m PodRow> {
    let unready = pods.filter(|pod| !pod.ready && pod.is_active());
    unready.min_by_key(|pod| (pod.container_error().is_none(), pod.restarts == 0, pod.created))
}

/// Returns the pod that explains the current blocker, if there is one.
pub fn current(model: &Model) -> Option<PodKey> {
    let budgets = blocks::pdb_to_open(model).into_iter().chain(blocks::pdbs_to_resolve(model));
    let of_budget = budgets.into_iter().find_map(|budget| unhealthy_pod(model, &budget));
    let of_run = || {
        let stuck = stuck_pod(model.open_run().filter(|run| !run.state.is_terminal())?)?;
        Some(unhealthy_sibling(model, stuck).unwrap_or(stuck))
    };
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
    of_budget
        .map(|pod| &pod.key)
        .or_else(of_run)
        .or_else(of_update)
        .or_else(replacement)
        .or_else(|| model.watch.update.worst_outage()?.pod.as_ref())
        .cloned()
}

/// Returns the replica for which a drain keeps the Ready pod `kept`.
fn unhealthy_sibling<'m>(model: &'m Model, kept: &PodKey) -> Option<&'m PodKey> {
    let pods = model.known.cluster.pods().rows();
    let kept = pods.get(kept).filter(|pod| pod.ready && pod.is_active())?;
    least_healthy(pods_of(kept, pods).into_iter()).map(|pod| &pod.key)
}

/// Returns a pod of the run's drains that is held up by something other than a PDB.
fn stuck_pod(run: &RunView) -> Option<&PodKey> {
    let is_stuck = |pod: &&PodProgress| pod.status <= EvictionStatus::Stuck && pod.budget.is_none();
    let progress = run.current().and_then(|index| run.steps.get(index)?.progress.as_ref());
    let own = progress.and_then(|progress| progress.pods.iter().find(is_stuck));
    let mut children =
        run.roll.iter().flat_map(|roll| roll.running(run)).filter_map(|node| node.child.as_deref());
    own.map(|pod| &pod.pod).or_else(|| children.find_map(stuck_pod))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;
    use pitstop_domain::cluster::state::Pods;

    #[test]
    fn kept_pod_is_explained_by_the_replica_that_is_not_ready() {
        let kept = samples::pod("shop", "web", 1, "worker-1");
        let unready = |app: &str| PodRow { ready: false, ..samples::pod("shop", app, 2, "worker-2") };
        for (other, explains) in [(unready("web"), true), (unready("cart"), false)] {
            let mut model = samples::model();
            let mut pods = Pods::default();
            pods.extend([kept.clone(), other.clone()]);
            model.known.cluster.set_pods(pods);
            assert_eq!(unhealthy_sibling(&model, &kept.key), explains.then_some(&other.key));
        }
    }
}
