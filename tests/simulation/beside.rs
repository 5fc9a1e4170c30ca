//! What happens beside the nodes of a run: the ordinary life of a busy cluster, and damage to other nodes.

use crate::case::{Case, Distribution, Fault, ScheduledFault, Trigger};
use crate::dice::Dice;
use crate::world::World;
use pitstop::domain::StepKind;
use pitstop::sim::Action;
use std::sync::Arc;

const ROUNDS: u32 = 6;

/// Adds both to a generated case. Dice of its own leave the case's other choices as they are.
pub fn widen(case: &mut Case) {
    let mut dice = Dice::new(case.seed ^ 0x00be_51de);
    let cluster = &mut case.cluster;
    if cluster.distribution != Distribution::Kubeadm || cluster.programs || cluster.workers == 0 {
        return;
    }

    if cluster.mess.is_none() && dice.chance(30) {
        cluster.is_busy = true;
        // No command names this worker.
        cluster.workers += 1;
    }

    // A worker fails as if it depended on the node that reboots.
    if dice.chance(15) {
        let fault = Fault::NodeFails { control_plane: false, seconds: dice.pick(&[70, 100]) };
        let at = Trigger::Step(StepKind::Reboot, 1);
        case.processes[0].faults.push(ScheduledFault { at, after_ms: 0, fault });
    }
}

/// Returns the scenario's workloads for a busy cluster. Only `news` can be on a node of the run.
pub fn workloads(last_worker: u32) -> String {
    let pinned = format!("node_selector = {{ 'kubernetes.io/hostname' = 'worker-{last_worker}' }}");
    let apps = [("news", "replicas = 2"), ("side", &pinned), ("batch", &pinned), ("broken", "crash = true")];
    let workload = |(name, more): (&str, &str)| {
        format!("[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\n{more}\n")
    };
    apps.map(workload).concat()
}

/// Releases, scales and crashes applications, none of which may hold a run.
pub async fn live(world: Arc<World>) {
    let namespace = || "shop".to_owned();
    for _ in 0..ROUNDS {
        world.lasts(15).await;
        if world.healed.is_cancelled() {
            return;
        }
        world.sim.act(Action::Restart { namespace: namespace(), name: "news".into() }).await;
        world.sim.act(Action::Crash { namespace: namespace(), name: "side-*".into() }).await;
        world.scale("batch", 0);

        world.lasts(20).await;
        world.sim.act(Action::DeletePod { namespace: namespace(), name: "side-*".into() }).await;
        world.scale("batch", 1);
        world.lasts(15).await;
    }
}
