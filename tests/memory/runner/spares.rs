//! Tests that a Job's wait for its journal does not lie between the read of a spare and the eviction.

use super::job::TestJob;
use super::{change_of, journal_writes};
use crate::hazards::spares::{cart_with, ready_carts_on};
use pitstop::domain::RunChange;
use pitstop::sim::api::faults::{Effect, Rule};
use pitstop::sim::store::resources::PODS;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn spare_is_read_again_after_the_wait_for_the_journal() {
    for is_spare_lost in [true, false] {
        let env = cart_with("replicas = 2\nready = '90s'").await;
        let pod = TestJob::scheduled(&env, "nightly", "reboot worker-1").pod_on("cp-1").await;
        let is_evicting = Notify::new();
        let mut drain_step = None;
        let run = pod.run(|event| match change_of(event) {
            RunChange::Planned { plan } => {
                drain_step = plan.steps.iter().position(|step| step.kind == pitstop::domain::StepKind::Drain);
            }
            RunChange::StepStarted { step, .. } if Some(*step) == drain_step => {
                let outage = Rule::always(journal_writes(), Effect::Fail(503));
                env.sim.faults().add(Rule { duration: Some(Duration::from_secs(30)), ..outage });
                is_evicting.notify_one();
            }
            _ => {}
        });

        let meanwhile = async {
            is_evicting.notified().await;
            sleep(Duration::from_secs(20)).await;
            assert_eq!(ready_carts_on(&env, "worker-1"), 1, "the Job waits for its journal");
            let pods = env.sim.store().list(&PODS, Some("shop"));
            for spare in pods.iter().filter(|pod| is_spare_lost && pod["spec"]["nodeName"] == "worker-2") {
                env.sim.store().remove(&PODS, "shop", spare["metadata"]["name"].as_str().unwrap());
            }
            sleep(Duration::from_secs(40)).await;
            ready_carts_on(&env, "worker-1")
        };
        assert_eq!(tokio::join!(Box::pin(run), meanwhile).1, usize::from(is_spare_lost));
    }
}
