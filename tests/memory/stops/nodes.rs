//! The node, its pods or the API change around a cordon, a drain or a reboot.

use super::*;
use pitstop::domain::forecast::options::DrainOptions;
use pitstop::sim::store::resources::{LEASES, NODES, PODS};

/// The pods take so long to stop that a drain is still running when the test acts.
pub(super) const SLOW: &str = "size = { control_planes = 1, workers = 4 }\n\
    workload = [{ kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 4, spread = true, \
    grace = 60, stop = '25s' }]\n";

#[tokio::test(start_paused = true)]
async fn node_that_is_replaced_during_its_cordon_is_not_drained() {
    for index in 0..2 {
        let env = TestEnv::new("minimal");
        let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Cordon).await;
        slow_down(&env, "get", "nodes");
        run.send(RunCommand::Automatic).await;
        run.follow_for(during_request(index)).await;
        recreate(&env, &NODES, "", NODE);

        let (view, _) = run.finish().await;
        assert!(stop_of(&view).is_some(), "{index}: {:?}", view.state);
        assert_eq!(count_writes(&env, "create", "/eviction"), 0, "{index}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_is_replaced_before_its_uncordon_stays_cordoned() {
    for index in 0..2 {
        let env = TestEnv::new("minimal");
        let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Uncordon).await;
        slow_down(&env, "get", "nodes");
        run.send(RunCommand::Automatic).await;
        run.follow_for(during_request(index)).await;
        recreate(&env, &NODES, "", NODE);

        let (view, _) = run.finish().await;
        assert_stop(&view, StepKind::Uncordon, FailureKind::Identity);
        assert!(is_cordoned(&env, NODE), "{index}");
    }
}

#[tokio::test(start_paused = true)]
async fn pod_without_a_controller_that_appears_after_the_forecast_is_not_evicted() {
    let env = TestEnv::new("minimal");
    let run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Drain).await;
    let pod = json!({
        "metadata": {"name": "debug", "namespace": "default"},
        "spec": {"nodeName": NODE, "containers": [{"name": "main", "image": "i"}]},
    });
    env.sim.store().create(&PODS, pod).expect("a pod");
    assert_stop(&proceed(run).await, StepKind::Drain, FailureKind::Denied);
    assert!(env.sim.store().get(&PODS, "default", "debug").is_some());
}

#[tokio::test(start_paused = true)]
async fn drain_stops_if_a_request_that_it_needs_is_rejected() {
    let cases = [
        ("create", "pods/eviction", 401),
        ("watch", "pods", 401),
        ("list", "nodes", 400),
        ("list", "pods", 400),
    ];
    for (verb, resource, code) in cases {
        let env = TestEnv::new(SLOW);
        let run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Drain).await;
        inject(&env, verb, resource, Effect::Fail(code));
        let stop = stop_of(&proceed(run).await);
        assert!(matches!(stop, Some((StepKind::Drain, _))), "{verb} {resource}: {stop:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_of_several_nodes_has_the_drain_timeout() {
    for (seconds, expected) in [(15, Some((StepKind::Drain, FailureKind::Timeout))), (40, None)] {
        let env = TestEnv::new(SLOW);
        let drain =
            DrainOptions { timeout: Duration::from_secs(seconds), parallel: 2, ..DrainOptions::default() };
        let request = Request { drain, ..Request::new(Kind::Drain, vec![NODE.into(), "worker-2".into()]) };
        let (view, _) = User::new(&env.backends).begin(&request).await.finish().await;
        assert_eq!(stop_of(&view), expected, "{seconds}s");
    }
}

#[tokio::test(start_paused = true)]
async fn lock_that_is_lost_before_the_unlock_is_left_to_its_new_holder() {
    let env = TestEnv::new("minimal");
    // The audit takes any remaining lock for the run's own.
    env.excuse("report/lock");
    let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Unlock).await;
    let take = |lease: &mut Value| {
        lease["spec"]["holderIdentity"] = json!("bob@there");
        lease["metadata"]["annotations"] = json!({"pitstop.dev/run": "reboot-other"});
    };
    env.sim.store().modify(&LEASES, "kube-system", "pitstop", take).expect("the lock");
    run.follow_for(Duration::from_mins(1)).await;

    proceed(run).await;
    let lease = env.sim.store().get(&LEASES, "kube-system", "pitstop").expect("the lock");
    assert_eq!(lease["spec"]["holderIdentity"], "bob@there");
}

#[tokio::test(start_paused = true)]
async fn run_is_not_resumed_on_a_deleted_node() {
    let env = TestEnv::new("minimal");
    let run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Reboot).await;
    run.run.cancel.cancel();
    run.finish().await;
    env.sim.act(Action::DeleteNode { node: NODE.into() }).await;
    sleep(Duration::from_secs(1)).await;

    let record = pitstop::engine::journal::find(&env.backends.settings.state_dir, None).expect("a journal");
    if let Ok(run) = User::new(&env.backends).resume(&record).await {
        assert_ne!(run.finish().await.0.state, RunState::Done);
    }
    assert_eq!(env.reboots(NODE), 0);
}

#[tokio::test(start_paused = true)]
async fn reboot_needs_a_snapshot_of_the_last_hour() {
    let env = TestEnv::new(HA);
    let mut run = begin_until(&env, &request(Kind::Reboot, "cp-2"), StepKind::Recheck).await;
    run.follow_for(Duration::from_mins(61)).await;
    assert_stop(&proceed(run).await, StepKind::Recheck, FailureKind::Denied);
    assert_eq!(env.reboots("cp-2"), 0);
}

#[tokio::test(start_paused = true)]
async fn leader_is_not_moved_without_a_majority() {
    let env = TestEnv::new(HA);
    let run = begin_until(&env, &request(Kind::Reboot, "cp-1"), StepKind::MoveLeader).await;
    env.set_member_stopped("cp-2", true);
    env.set_member_stopped("cp-3", true);
    sleep(Duration::from_secs(10)).await;
    let stop = stop_of(&proceed(run).await);
    assert!(matches!(stop, Some((StepKind::MoveLeader, _))), "{stop:?}");
    assert_eq!(env.reboots("cp-1"), 0);
}

#[tokio::test(start_paused = true)]
async fn reboot_is_not_sent_on_checks_that_have_expired() {
    let env = TestEnv::new("minimal");
    let run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Reboot).await;
    for verb in ["get", "list"] {
        for resource in ["nodes", "pods"] {
            inject(&env, verb, resource, Effect::DelayMs(9_500));
        }
    }
    assert_stop(&proceed(run).await, StepKind::Reboot, FailureKind::Timeout);
    assert_eq!(env.reboots(NODE), 0);
}

#[tokio::test(start_paused = true)]
async fn wait_for_marked_work_ends_if_the_node_is_uncordoned() {
    let env = TestEnv::new(SLOW);
    for pod in env.sim.store().list(&PODS, Some("shop")) {
        let mark =
            |pod: &mut Value| pod["metadata"]["annotations"]["karpenter.sh/do-not-disrupt"] = json!("true");
        env.sim
            .store()
            .modify(&PODS, "shop", pod["metadata"]["name"].as_str().expect("a name"), mark)
            .expect("the pod");
    }
    let mut request = request(Kind::Drain, NODE);
    request.drain.wait = Some(pitstop::domain::forecast::pod_wait::PodWait::auto());
    let mut run = User::new(&env.backends).begin(&request).await;
    run.wait_for_step(StepKind::WaitForPods).await;
    run.follow_for(Duration::from_secs(10)).await;
    env.sim.act(Action::Uncordon { node: NODE.into() }).await;
    assert_stop(&run.finish().await.0, StepKind::WaitForPods, FailureKind::Conflict);
    assert_eq!(count_writes(&env, "create", "/eviction"), 0);
}

#[tokio::test(start_paused = true)]
async fn drain_stops_if_its_node_is_replaced_meanwhile() {
    let env = TestEnv::new(SLOW);
    let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Drain).await;
    run.send(RunCommand::Automatic).await;
    run.follow_for(Duration::from_secs(10)).await;
    // The watch misses the deletion, and then lists the new node.
    env.sim.faults().set_connection_for(pitstop::sim::api::faults::Connection::Down, Duration::from_secs(5));
    sleep(Duration::from_secs(1)).await;
    recreate(&env, &NODES, "", NODE);
    env.sim
        .faults()
        .add(Rule { times: Some(4), ..Rule::always(requests("watch", "nodes"), Effect::Fail(410)) });
    assert_stop(&run.finish().await.0, StepKind::Drain, FailureKind::Identity);
}

#[tokio::test(start_paused = true)]
async fn node_that_times_out_keeps_the_queued_ones_from_starting() {
    let env = TestEnv::new(SLOW);
    let drain = DrainOptions { timeout: Duration::from_secs(15), parallel: 2, ..DrainOptions::default() };
    let request = Request {
        drain,
        ..Request::new(Kind::Drain, [NODE, "worker-2", "worker-3"].map(Into::into).to_vec())
    };
    assert_stop(
        &User::new(&env.backends).begin(&request).await.finish().await.0,
        StepKind::Drain,
        FailureKind::Timeout,
    );
    assert_eq!(count_writes(&env, "create", "/shop/pods/"), 2);
}
