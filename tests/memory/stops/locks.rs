//! The lock, or the time in which a request may be sent, is not the run's.

use super::*;
use pitstop::sim::api::faults::Connection;
use pitstop::sim::store::resources::{LEASES, NAMESPACES};

/// Changes the lock as another process does that resumes the same run.
fn take_over_lock(env: &TestEnv) {
    // The audit does not know the other process, which reports all of this from now on.
    for class in ["report/lock", "report/cordon", "report/setting"] {
        env.excuse(class);
    }
    let now = env.sim.store().now_micro();
    let take = |lease: &mut Value| {
        lease["spec"]["holderIdentity"] = json!("bob@there");
        lease["spec"]["acquireTime"] = json!(now);
    };
    env.sim.store().modify(&LEASES, "kube-system", "pitstop", take).expect("the lock");
}

#[tokio::test(start_paused = true)]
async fn process_whose_run_was_taken_over_changes_nothing_more() {
    for step in [StepKind::Uncordon, StepKind::Unlock] {
        let env = TestEnv::new("minimal");
        let run = begin_until(&env, &request(Kind::Reboot, NODE), step).await;
        take_over_lock(&env);
        assert_ne!(proceed(run).await.state, RunState::Done);
        let lease = env.sim.store().get(&LEASES, "kube-system", "pitstop").expect("the lock");
        assert_eq!(lease["spec"]["holderIdentity"], "bob@there");
        assert_eq!(is_cordoned(&env, NODE), step == StepKind::Uncordon);
    }
}

#[tokio::test(start_paused = true)]
async fn surge_is_left_to_the_process_that_has_taken_its_run_over() {
    let fixture = crate::resolve::fixture::Fixture::with_app(super::edits::STRICT);
    let mut reboot = request(Kind::Reboot, &fixture.app_nodes()[0]);
    reboot.drain.surge = true;
    let mut run = User::new(&fixture.env.backends).begin(&reboot).await;
    run.wait_for_step(StepKind::Drain).await;
    run.follow_for(Duration::from_secs(5)).await;
    take_over_lock(&fixture.env);
    assert_ne!(run.finish().await.0.state, RunState::Done);
    assert_eq!(fixture.replicas("shop/app"), 2);
}

#[tokio::test(start_paused = true)]
async fn unlock_warns_of_the_node_that_the_run_left_cordoned() {
    let env = TestEnv::new("minimal");
    interrupt(&env, begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Drain).await).await;
    let mut run = User::new(&env.backends).begin(&Request::new(Kind::Unlock, Vec::new())).await;
    run.abandon();
    run.wait_for_end().await;
    assert!(matches!(run.outcome(StepKind::Clear), Outcome::Warned(_)), "{}", describe_run(run.view()));
    assert_eq!(env.backends.cluster.fetch_lease("kube-system").await.expect("readable"), None);
    assert!(is_cordoned(&env, NODE));
}

#[tokio::test(start_paused = true)]
async fn long_lock_is_not_cleared_before_it_expires() {
    let env = TestEnv::new("minimal");
    let now = env.sim.store().now_micro();
    let lease = json!({
        "metadata": {"name": "pitstop", "namespace": "kube-system"},
        "spec": {"holderIdentity": "bob@there", "leaseDurationSeconds": 3600, "renewTime": now, "acquireTime": now},
    });
    env.sim.store().create(&LEASES, lease).expect("a lease");
    let run = User::new(&env.backends).begin_despite_refusals(&Request::new(Kind::Unlock, Vec::new())).await;
    assert_stop(&run.finish().await.0, StepKind::Clear, FailureKind::Denied);
    assert!(env.sim.store().get(&LEASES, "kube-system", "pitstop").is_some());
}

#[tokio::test(start_paused = true)]
async fn resume_changes_nothing_while_the_holder_of_the_lock_is_unknown() {
    for is_stopped in [false, true] {
        let env = TestEnv::new("minimal");
        let record =
            interrupt(&env, begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Drain).await).await;
        let mut run = User::new(&env.backends).resume(&record).await.expect("a run");
        inject(&env, "get", "leases", Effect::Hang);
        if is_stopped {
            run.follow_for(Duration::from_secs(20)).await;
            run.run.cancel.cancel();
        }
        assert_ne!(run.finish().await.0.state, RunState::Done);
        assert_eq!(count_writes(&env, "create", "/eviction"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn resume_stops_if_the_node_is_deleted_after_its_confirmation() {
    let env = TestEnv::new("minimal");
    let record =
        interrupt(&env, begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Drain).await).await;
    let run = User::new(&env.backends).resume(&record).await.expect("a run");
    env.sim.act(Action::DeleteNode { node: NODE.into() }).await;
    assert_ne!(run.finish().await.0.state, RunState::Done);
    assert_eq!(env.reboots(NODE), 0);
}

#[tokio::test(start_paused = true)]
async fn resume_that_waited_for_the_api_server_verifies_the_cluster() {
    for is_rebuilt in [false, true] {
        let env = TestEnv::new("minimal");
        let record =
            interrupt(&env, begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Drain).await).await;
        if is_rebuilt {
            recreate(&env, &NAMESPACES, "", "kube-system");
        }
        env.sim.faults().set_connection_for(Connection::Down, Duration::from_mins(1));
        let proposal =
            pitstop::engine::session::Proposal::resume(&env.restarted(), &record, Vec::new(), |_| {}).await;
        assert_eq!(proposal.err().map(|it| it.kind), is_rebuilt.then_some(FailureKind::Identity));
    }
}

#[tokio::test(start_paused = true)]
async fn reboot_is_withdrawn_before_its_step_times_out() {
    let env = TestEnv::new("minimal");
    let shorten = |plan: &mut Plan, _: &mut Backends| {
        let step = plan.steps.iter_mut().find(|step| step.kind == StepKind::Reboot).expect("a step");
        step.timeout = Duration::from_secs(20);
    };
    slow_down(&env, "get", "nodes");
    inject(&env, "patch", "nodes", Effect::DelayMs(6000));
    let (view, _) = begin_altered(&env, &request(Kind::Reboot, NODE), shorten).await.finish().await;
    assert_stop(&view, StepKind::Reboot, FailureKind::Timeout);
    assert_eq!((view.steps.iter().any(|step| step.request_sent), env.reboots(NODE)), (false, 0));
}

#[tokio::test(start_paused = true)]
async fn host_that_someone_reboots_during_a_withdrawn_request_gets_no_other() {
    let env = TestEnv::new("minimal");
    let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Reboot).await;
    inject(&env, "patch", "nodes", Effect::DelayMs(4000));
    run.send(RunCommand::Automatic).await;
    run.follow_for(Duration::from_secs(2)).await;
    env.sim.act(Action::Uncordon { node: NODE.into() }).await;
    env.sim.act(Action::Reboot { node: NODE.into() }).await;
    assert_stop(&run.finish().await.0, StepKind::Reboot, FailureKind::Conflict);
    sleep(Duration::from_mins(2)).await;
    assert_eq!(env.reboots(NODE), 1);
}

#[tokio::test(start_paused = true)]
async fn lock_that_was_taken_over_during_an_outage_is_not_released() {
    let env = TestEnv::new("minimal");
    let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Unlock).await;
    inject(&env, "*", "leases", Effect::Fail(503));
    run.follow_for(Duration::from_secs(91)).await;
    take_over_lock(&env);
    env.sim.faults().clear();
    assert_ne!(proceed(run).await.state, RunState::Done);
    assert!(
        env.backends
            .cluster
            .fetch_lease("kube-system")
            .await
            .expect("readable")
            .is_some_and(|lock| lock.holder == "bob@there")
    );
}

#[tokio::test(start_paused = true)]
async fn handover_fails_if_the_run_is_resumed_or_leaves_no_final_copy() {
    for is_resumed in [true, false] {
        let env = TestEnv::new(super::nodes::SLOW);
        let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Drain).await;
        run.send(RunCommand::Automatic).await;
        run.follow_for(Duration::from_secs(2)).await;
        let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
        let permit = pitstop_testkit::permits::permit(Kind::Reboot, &[NODE]);
        let interfere = |_| {
            if is_resumed {
                take_over_lock(&env);
            } else {
                inject(&env, "patch", "configmaps", Effect::Forbid);
            }
        };
        let handover = pitstop::engine::handover::hand_over(&env.backends, &record, &permit, interfere);
        assert_eq!(tokio::join!(handover, run.finish()).0.err().map(|it| it.kind), Some(FailureKind::Denied));
    }
}

#[tokio::test(start_paused = true)]
async fn reboot_is_not_sent_if_each_renewal_outdates_its_checks() {
    let mut env = TestEnv::new("minimal");
    env.backends.settings.timing.lease = Duration::from_secs(3);
    let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Reboot).await;
    let lock = RequestFilter { name: Some("pitstop".into()), ..requests("*", "leases") };
    env.sim.faults().add(Rule::always(lock, Effect::DelayMs(2500)));
    inject(&env, "get", "nodes", Effect::DelayMs(900));
    run.follow_for(Duration::from_secs(10)).await;
    assert_stop(&proceed(run).await, StepKind::Reboot, FailureKind::Timeout);
    assert_eq!(env.reboots(NODE), 0);
}
