//! A run succeeds only if the cluster shows its result.

use pitstop::domain::run::progress::uncordon_reminder;
use pitstop::domain::run::result::{Departure, RunResult, WarningSource};
use pitstop::domain::{Attendance, Exit, Kind, Request, RunState, StepKind};
use pitstop::engine::{Record, journal};
use pitstop::sim::Action;
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, PODS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

/// Starts a cluster whose application keeps a run waiting after its last change.
pub fn slow_cluster() -> TestEnv {
    TestEnv::new(
        "[size]\ncontrol_planes = 1\nworkers = 3\n\
         [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 3\nstart = '100s'\n",
    )
}

pub fn drain() -> Request {
    let mut request = Request::new(Kind::Drain, vec!["worker-1".into()]);
    request.drain.wait_for_replacements = true;
    request
}

pub async fn interrupt_at(env: &TestEnv, request: &Request, step: StepKind) -> Record {
    let mut driver = User::new(&env.backends).begin(request).await;
    driver.wait_for_step(step).await;
    driver.run.cancel.cancel();
    assert_eq!(driver.finish().await.0.state, RunState::Interrupted);
    journal::find(&env.backends.settings.state_dir, None).unwrap()
}

pub fn pods_on(env: &TestEnv, node: &str) -> usize {
    env.sim.store().list(&PODS, Some("shop")).iter().filter(|pod| pod["spec"]["nodeName"] == node).count()
}

fn set_cordon(env: &TestEnv, node: &str, cordons: bool) {
    env.sim.store().modify(&NODES, "", node, |node| node["spec"]["unschedulable"] = json!(cordons)).unwrap();
}

/// Uncordons the node, and lets pods arrive on it.
pub async fn return_to_service(env: &TestEnv, node: &str) {
    set_cordon(env, node, false);
    sleep(Duration::from_secs(2)).await;
    env.sim.store().modify(&DEPLOYMENTS, "shop", "web", |web| web["spec"]["replicas"] = json!(6)).unwrap();
    sleep(Duration::from_secs(5)).await;
    assert!(pods_on(env, node) > 0);
}

#[tokio::test(start_paused = true)]
async fn drain_fails_if_its_node_is_in_use_again() {
    for is_cordoned_again in [false, true] {
        let env = slow_cluster();
        let mut driver = User::new(&env.backends).begin(&drain()).await;
        driver.wait_for_step(StepKind::WorkloadRecovery).await;
        return_to_service(&env, "worker-1").await;
        set_cordon(&env, "worker-1", is_cordoned_again);

        assert_eq!(driver.finish().await.0.state, RunState::Failed, "{is_cordoned_again}");
    }
}

#[tokio::test(start_paused = true)]
async fn resume_refuses_a_drain_whose_result_is_gone() {
    let env = slow_cluster();
    let record = interrupt_at(&env, &drain(), StepKind::WorkloadRecovery).await;
    return_to_service(&env, "worker-1").await;

    let (view, _) = User::new(&env.backends).resume(&record).await.unwrap().finish().await;
    assert_eq!(view.state, RunState::Failed);
}

#[tokio::test(start_paused = true)]
async fn drained_node_may_be_removed() {
    let env = slow_cluster();
    let record = interrupt_at(&env, &drain(), StepKind::WorkloadRecovery).await;
    env.sim.machine("worker-1").unwrap().power_off();
    env.sim.act(Action::DeleteNode { node: "worker-1".to_owned() }).await;

    let (view, warnings) = User::new(&env.backends).resume(&record).await.unwrap().finish().await;
    assert_eq!(view.state, RunState::Done, "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn resumed_reboot_fails_if_its_node_has_gone_down_since() {
    let env = slow_cluster();
    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let record = interrupt_at(&env, &request, StepKind::WorkloadRecovery).await;
    env.sim.machine("worker-1").unwrap().power_off();
    sleep(Duration::from_mins(2)).await;

    let (view, _) =
        User::new(&env.backends).accepting(&["applications"]).resume(&record).await.unwrap().finish().await;
    assert_eq!(view.state, RunState::Failed);
}

#[tokio::test(start_paused = true)]
async fn result_does_not_claim_the_state_of_a_deleted_node() {
    let env = slow_cluster();
    let mut driver = User::new(&env.backends).begin(&drain()).await;
    driver.wait_for_step(StepKind::WorkloadRecovery).await;
    env.sim.act(Action::DeleteNode { node: "worker-1".to_owned() }).await;

    let view = driver.finish().await.0;
    assert_eq!(RunResult::of(&view).summary(), "the drain of worker-1 is done");
    assert_eq!(uncordon_reminder(&view), None);
}

#[tokio::test(start_paused = true)]
async fn another_tool_may_cordon_a_node_that_a_roll_has_finished() {
    let env = slow_cluster();
    let roll = Request { roll: Some(Box::default()), ..Request::new(Kind::Roll, vec!["worker-1".into()]) };
    let mut driver = User::new(&env.backends).begin(&roll).await;
    driver.wait_for_step(StepKind::Components).await;
    set_cordon(&env, "worker-1", true);

    let result = RunResult::of(&driver.finish().await.0);
    assert_eq!(result.exit(Attendance::Flag, Departure::Ended), Exit::Done);
    assert!(result.warnings.iter().any(|warning| warning.source == WarningSource::LaterChange));
}

fn accepting(name: Option<&str>, request: Request) -> Request {
    Request {
        accept: name.map(|name| (name.to_owned(), "known".to_owned())).into_iter().collect(),
        ..request
    }
}

#[tokio::test(start_paused = true)]
async fn pod_that_arrives_during_a_drain_fails_it_unless_that_is_accepted() {
    for (accepted, state) in [(None, RunState::Failed), (Some("pods-left"), RunState::Done)] {
        let env = TestEnv::new(
            "size = { control_planes = 1, workers = 3 }\n\
             workload = [{ kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 3, stop = '25s' }]",
        );
        let request = accepting(accepted, Request::new(Kind::Drain, vec!["worker-1".into()]));
        let mut driver = User::new(&env.backends).begin(&request).await;
        driver.wait_for_step(StepKind::Drain).await;
        driver.follow_for(Duration::from_secs(5)).await;

        let pod = json!({
            "metadata": {"name": "debug", "namespace": "shop"},
            "spec": {"nodeName": "worker-1", "containers": [{"name": "main", "image": "i"}]},
            "status": {"phase": "Pending"},
        });
        env.sim.store().create(&PODS, pod).unwrap();

        let view = driver.finish().await.0;
        assert_eq!((view.state, view.goal_failure().is_some()), (state, accepted.is_none()));
    }
}

#[tokio::test(start_paused = true)]
async fn volume_fails_a_drain_only_if_it_is_still_attached_at_the_end_and_not_accepted() {
    for (detach, waits, accepted, state) in [
        ("1h", false, None, RunState::Failed),
        ("1h", false, Some("volumes-attached"), RunState::Done),
        ("90s", true, None, RunState::Done),
    ] {
        let env = TestEnv::new(&format!(
            "size = {{ control_planes = 1, workers = 3 }}\ntimings = {{ detach = '{detach}' }}\n\
             workload = [{{ kind = 'StatefulSet', namespace = 'shop', name = 'db', replicas = 3, claim = true, start = '100s' }}]"
        ));
        let mut request = accepting(accepted, drain());
        request.drain.wait_for_replacements = waits;
        request.drain.timeout = Duration::from_mins(1);

        let view = User::new(&env.backends).begin(&request).await.finish().await.0;
        assert_eq!(view.state, state, "{detach} {accepted:?}");
    }
}
