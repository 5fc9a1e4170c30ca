//! What a runner's metrics show during a run.

use super::job::TestJob;
use super::{CLUSTER, change_of, is_reboot_accepted};
use pitstop::commands::runner::observe::{Tracker, render_metrics};
use pitstop::domain::run::attention::Obstacle;
use pitstop::domain::{Exit, RunChange, RunEvent};
use pitstop::sim::store::resources::{NAMESPACES, POD_DISRUPTION_BUDGETS};
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

/// Runs a detached Job. Returns its exit status, and each distinct result of `sample` in order.
async fn observe<T: PartialEq + Send>(
    env: &TestEnv,
    args: &'static str,
    mut sample: impl FnMut(&Tracker, &RunEvent) -> Option<T> + Send,
) -> (Exit, Vec<T>) {
    let mut tracker = Tracker::default();
    let mut samples = Vec::new();
    let mut pod = TestJob::detached(env, "roll-1", args).pod_on("cp-1").await;
    pod.runner.wait = Duration::from_secs(5);
    let run = pod.run(|event| {
        tracker.apply(event);
        samples.extend(sample(&tracker, event));
    });
    let exit = run.await.exit;
    samples.dedup();
    (exit, samples)
}

fn assert_samples(metrics: &str, expected: &[&str]) {
    for sample in expected {
        assert!(metrics.lines().any(|line| line == format!("pitstop_{sample}")), "{sample}\n{metrics}");
    }
}

#[tokio::test(start_paused = true)]
async fn metrics_follow_the_nodes_that_need_a_reboot() {
    let env = TestEnv::new(CLUSTER);
    env.sim.host("worker-1").expect("a host").update_faults(|host| host.reboot_required = true);
    env.sim.host("worker-3").expect("a host").update_faults(|host| host.reboot_required = true);

    let (exit, metrics) =
        observe(&env, "roll --all --if-needed --no-canary --node-interval 0", |tracker, event| {
            assert_eq!(tracker.attention(), None);
            is_reboot_accepted(event).then(|| {
                assert_eq!(tracker.last_progress(), event.at);
                render_metrics(tracker)
            })
        })
        .await;

    assert_eq!((exit, metrics.len()), (Exit::Done, 2));
    assert_samples(
        &metrics[1],
        &[
            r#"run_nodes{run="roll-1",state="done"} 1"#,
            r#"run_nodes{run="roll-1",state="running"} 1"#,
            r#"run_nodes{run="roll-1",state="pending"} 0"#,
            r#"run_current_step{run="roll-1",node="worker-3",step="down"} 1"#,
            r#"run_blocked{run="roll-1"} 0"#,
            r#"node_reboot_required{node="worker-1"} 0"#,
            r#"node_reboot_required{node="worker-3"} 1"#,
        ],
    );
}

#[tokio::test(start_paused = true)]
async fn drain_that_becomes_blocked_is_one_stop_despite_retries() {
    let mut env = TestEnv::new(CLUSTER);
    env.backends.settings.timing.ready_timeout = Duration::from_mins(1);

    let (exit, stops) = observe(&env, "roll worker-1 --timeout 90s", |tracker, event| {
        // The forecast has passed by the time of the cordon.
        let is_step_start = matches!(change_of(event), RunChange::StepStarted { .. });
        if is_step_start && render_metrics(tracker).contains(r#"step="cordon""#) {
            let block = |budget: &mut serde_json::Value| budget["spec"]["maxUnavailable"] = 0.into();
            env.sim.store().modify(&POD_DISRUPTION_BUDGETS, "default", "web", block).expect("the PDB");
        }

        let attention = tracker.attention();
        if let Some(attention) = attention.filter(|attention| attention.obstacle == Obstacle::Blocked) {
            assert!(
                attention.reason.as_ref().unwrap().contains("blocked by PDB default/web"),
                "{attention:?}"
            );
            assert_samples(&render_metrics(tracker), &[r#"run_blocked{run="roll-1"} 1"#]);
        }
        Some(attention.map(|attention| attention.obstacle))
    })
    .await;

    assert_eq!(exit, Exit::Findings);
    let count = |obstacle| stops.iter().filter(|stop| **stop == Some(obstacle)).count();
    assert_eq!((count(Obstacle::Blocked), count(Obstacle::Postponed)), (1, 1), "{stops:?}");
}

#[tokio::test(start_paused = true)]
async fn node_that_is_postponed_for_a_pdb_is_shown_as_blocked() {
    let mut env = TestEnv::new(CLUSTER);
    env.backends.settings.timing.ready_timeout = Duration::from_mins(1);
    let block = |budget: &mut serde_json::Value| budget["spec"]["maxUnavailable"] = 0.into();
    env.sim.store().modify(&POD_DISRUPTION_BUDGETS, "default", "web", block).expect("the PDB");
    let (_, reasons) = observe(&env, "roll worker-1", |tracker, _| {
        let attention = tracker.attention().filter(|attention| attention.obstacle == Obstacle::Postponed)?;
        assert_samples(&render_metrics(tracker), &[r#"run_blocked{run="roll-1"} 1"#]);
        attention.reason.clone()
    })
    .await;
    assert!(reasons.first().is_some_and(|reason| reason.contains("PDB default/web")), "{reasons:?}");
}

#[tokio::test(start_paused = true)]
async fn pause_annotation_is_shown_as_paused() {
    let env = TestEnv::new(CLUSTER);
    let (_, metrics) =
        observe(&env, "roll worker-1 worker-2 --no-canary --node-interval 0", |tracker, event| {
            if is_reboot_accepted(event) {
                let pause = |namespace: &mut serde_json::Value| {
                    namespace["metadata"]["annotations"] = json!({"pitstop.dev/paused": "incident"});
                };
                env.sim.store().modify(&NAMESPACES, "", "kube-system", pause).expect("the namespace");
            }
            tracker.attention().map(|_| render_metrics(tracker))
        })
        .await;
    assert_samples(&metrics[0], &[r#"run_paused{run="roll-1"} 1"#, r#"run_waiting{run="roll-1"} 0"#]);
}
