//! What happens beside the nodes of a run: the ordinary life of a busy cluster, and damage to other nodes.

use crate::case::{Case, Distribution, Fault, OwnerStart, ScheduledFault, Trigger};
use crate::harness::dice::Dice;
use crate::harness::world::World;
use pitstop::domain::StepKind;
use pitstop::sim::Action;
use pitstop::sim::store::resources::{CRON_JOBS, HORIZONTAL_POD_AUTOSCALERS, JOBS};
use serde_json::{Value, json};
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

    cluster.isolates_pods = dice.chance(12);
    if case.processes[0].command.starts_with("roll worker") && dice.chance(40) {
        use OwnerStart::{ChronicWarning, Healthy, UnfamiliarWord};
        cluster.owner = Some(dice.pick(&[Healthy, ChronicWarning, ChronicWarning, UnfamiliarWord]));
    }
}

/// Returns the scenario's workloads for a busy cluster. Only `news` can be on a node of the run.
pub fn workloads(last_worker: u32) -> String {
    let pinned = format!("node_selector = {{ 'kubernetes.io/hostname' = 'worker-{last_worker}' }}");
    let scaled = "replicas = 2\nautoscale = { min = 2, max = 4 }";
    let apps = [("news", scaled), ("side", &pinned), ("batch", &pinned), ("broken", "crash = true")];
    let workload = |(name, more): (&str, &str)| {
        format!("[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\n{more}\n")
    };
    let cron =
        format!("[[workload]]\nkind = 'CronJob'\nnamespace = 'ops'\nname = 'sync'\nruns = '20s'\n{pinned}\n");
    apps.map(workload).concat() + &cron
}

/// Releases, scales and crashes applications, none of which may hold a run.
pub async fn live(world: Arc<World>) {
    let namespace = || "shop".to_owned();
    for round in 0..ROUNDS {
        world.lasts(15).await;
        if world.healed.is_cancelled() {
            return;
        }
        world.sim.act(Action::Restart { namespace: namespace(), name: "news".into() }).await;
        world.sim.act(Action::Crash { namespace: namespace(), name: "side-*".into() }).await;
        world.scale("batch", 0);
        set_load(&world, if round % 2 == 0 { 4 } else { 2 });
        start_cron_run(&world, round);

        world.lasts(20).await;
        world.sim.act(Action::DeletePod { namespace: namespace(), name: "side-*".into() }).await;
        world.scale("batch", 1);
        world.lasts(15).await;
    }
}

/// Makes the autoscaler of `news` want this many pods.
fn set_load(world: &World, pods: u32) {
    let edit =
        |it: &mut Value| it["metadata"]["annotations"]["sim.pitstop.dev/load"] = pods.to_string().into();
    world.sim.store().modify(&HORIZONTAL_POD_AUTOSCALERS, "shop", "news", edit).expect("the autoscaler");
    // Otherwise the history would blame a remedy for the count that the autoscaler sets.
    world.scale("news", pods);
}

/// The simulator has no controller for CronJobs.
fn start_cron_run(world: &World, round: u32) {
    let store = world.sim.store();
    let cron = store.get(&CRON_JOBS, "ops", "sync").expect("the CronJob");
    let owner = json!({
        "apiVersion": "batch/v1", "kind": "CronJob", "name": "sync", "uid": cron["metadata"]["uid"], "controller": true,
    });

    let mut spec = cron["spec"]["jobTemplate"]["spec"].clone();
    spec["selector"] = json!({"matchLabels": {"app": "sync"}});
    (spec["completions"], spec["parallelism"]) = (1.into(), 1.into());
    let metadata = json!({"name": format!("sync-{round}"), "namespace": "ops", "ownerReferences": [owner]});
    store.create(&JOBS, json!({"metadata": metadata, "spec": spec})).expect("a Job");
}
