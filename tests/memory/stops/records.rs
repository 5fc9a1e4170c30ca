//! A run is looked up, resumed or handed over, and its record does not allow that.

use super::*;
use pitstop::domain::run::config::Policy;
use pitstop::engine::remote_runs;
use pitstop::engine::session::{self, Launch, Proposal};
use pitstop::sim::store::resources::NODES;

fn roll(options: RollOptions, nodes: &[&str]) -> Request {
    let roll = Some(Box::new(RollOptions { canary: false, ..options }));
    Request { roll, ..Request::new(Kind::Roll, nodes.iter().map(|node| (*node).into()).collect()) }
}

#[tokio::test(start_paused = true)]
async fn prefix_of_two_runs_selects_neither() {
    let env = TestEnv::new("minimal");
    for node in ["worker-1", "worker-2"] {
        let run = begin_until(&env, &request(Kind::Reboot, node), StepKind::Cordon).await;
        run.send(RunCommand::Abort).await;
        run.finish().await;
    }

    let state = &env.backends.settings.state_dir;
    assert!(journal::find(state, Some("reboot-worker-1")).is_ok());
    assert_eq!(journal::find(state, Some("reboot-")).err().map(|it| it.kind), Some(FailureKind::Local));
    let remote = remote_runs::find(&env.backends, "reboot-").await;
    assert_eq!(remote.err().map(|it| it.kind), Some(FailureKind::Local));
}

#[tokio::test(start_paused = true)]
async fn confirmation_of_an_abort_does_not_resume() {
    let env = TestEnv::new("minimal");
    let run = begin_until(&env, &request(Kind::Reboot, "worker-1"), StepKind::Drain).await;
    let record = interrupt(&env, run).await;
    let proposal = Proposal::abort(&env.backends, &record).expect("a proposal");
    let admitted =
        proposal.grant(&Policy::default(), Confirmation::Flag { context: None }).expect("a permit");
    let launch = Launch::new(pitstop::domain::OpId(2));
    let refusal = session::resume(env.backends.clone(), &record, admitted, launch).err();
    assert_eq!(refusal.map(|it| it.kind), Some(FailureKind::Denied));
}

#[tokio::test(start_paused = true)]
async fn resumed_roll_leaves_a_node_that_has_rebooted_meanwhile() {
    for is_cordoned in [false, true] {
        let env = TestEnv::new("size = { control_planes = 1, workers = 3 }\n");
        let options = RollOptions { node_interval: Duration::from_mins(2), ..RollOptions::default() };
        let mut run = User::new(&env.backends).begin(&roll(options, &["worker-1", "worker-2"])).await;
        while env.reboots("worker-1") == 0 {
            run.follow_for(Duration::from_secs(5)).await;
        }
        let record = interrupt(&env, run).await;
        env.sim.act(Action::Reboot { node: "worker-2".into() }).await;
        sleep(Duration::from_mins(2)).await;
        if is_cordoned {
            env.sim.act(Action::Cordon { node: "worker-2".into() }).await;
        }

        let (view, _) = User::new(&env.backends).resume(&record).await.expect("a run").finish().await;
        assert_eq!((view.state == RunState::Done, env.reboots("worker-2")), (!is_cordoned, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn approvals_are_refused_without_the_lock_that_carries_them() {
    let env = TestEnv::new("default");
    let options = RollOptions { approve_control_plane: true, ..RollOptions::default() };
    let request = Request { lock: LockChoice::Without, ..roll(options, &["cp-1"]) };
    let refusal = User::new(&env.backends).try_begin(&request).await.err();
    assert_eq!(refusal.map(|it| it.kind), Some(FailureKind::Denied));
}

#[tokio::test(start_paused = true)]
async fn worker_that_has_become_a_control_plane_node_is_not_rebooted_without_a_backup() {
    let env = TestEnv::new("default");
    let user = User::new(&env.backends);
    let prepared = user.prepare(&request(Kind::Reboot, "worker-1")).await.expect("a plan");
    let promote =
        |node: &mut Value| node["metadata"]["labels"]["node-role.kubernetes.io/control-plane"] = json!("");
    env.sim.store().modify(&NODES, "", "worker-1", promote).expect("the node");
    sleep(Duration::from_mins(1)).await;
    let (view, _) = user.begin_prepared(&prepared).await.expect("a run").finish().await;
    assert_stop(&view, StepKind::Preflight, FailureKind::Denied);
}

#[tokio::test(start_paused = true)]
async fn handover_succeeds_only_with_a_run_that_can_be_resumed() {
    use pitstop::engine::handover::hand_over;

    let permit = pitstop_testkit::permits::permit(Kind::Reboot, &["worker-1"]);
    let reboot = request(Kind::Reboot, "worker-1");
    let unlocked = Request { lock: LockChoice::Without, ..reboot.clone() };
    let cases = [
        (&reboot, None, None),
        (&reboot, Some(RunCommand::Abort), Some(FailureKind::Denied)),
        (&unlocked, None, Some(FailureKind::Denied)),
    ];
    for (request, command, expected) in cases {
        let env = TestEnv::new("minimal");
        let mut run = begin_until(&env, request, StepKind::Drain).await;
        if let Some(command) = command {
            run.send(command).await;
            run.abandon();
            run.wait_for_end().await;
        }
        let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
        let handover = hand_over(&env.backends, &record, &permit, |_| {});
        let (result, ()) = tokio::join!(handover, run.follow_for(Duration::from_secs(30)));
        assert_eq!(result.err().map(|it| it.kind), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn handover_fails_if_the_journal_cannot_be_copied() {
    let env = TestEnv::new("minimal");
    let run = begin_until(&env, &request(Kind::Reboot, "worker-1"), StepKind::Drain).await;
    let record = interrupt(&env, run).await;
    inject(&env, "patch", "configmaps", Effect::Forbid);
    let permit = pitstop_testkit::permits::permit(Kind::Reboot, &["worker-1"]);
    let result = pitstop::engine::handover::hand_over(&env.backends, &record, &permit, |_| {}).await;
    assert_eq!(result.err().map(|it| it.kind), Some(FailureKind::Denied));
}

#[tokio::test(start_paused = true)]
async fn idle_cluster_has_no_run_to_follow_or_to_approve() {
    let env = TestEnv::new("minimal");
    for prefix in [None, Some("roll-")] {
        let found = pitstop::engine::attach::find_run(&env.backends, prefix).await;
        assert_eq!(found.err().map(|it| it.kind), Some(FailureKind::NotFound));
    }
    let permit = pitstop_testkit::permits::permit(Kind::Reboot, &["cp-1"]);
    let approval =
        pitstop::engine::brakes::approve(&env.backends, &"roll-1".into(), &"cp-1".into(), &permit).await;
    assert_eq!(approval.err().map(|it| it.kind), Some(FailureKind::Denied));
}

#[tokio::test(start_paused = true)]
async fn journal_without_a_plan_is_neither_resumed_nor_restored() {
    let env = TestEnv::new("minimal");
    let record =
        interrupt(&env, begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Cordon).await).await;
    let text = std::fs::read_to_string(&record.path).expect("a journal");
    std::fs::write(&record.path, text.split_inclusive('\n').next().expect("a header")).expect("a journal");
    let record = journal::read(&record.path).expect("a journal");
    assert_eq!(
        User::new(&env.backends).resume(&record).await.err().map(|it| it.kind),
        Some(FailureKind::Denied)
    );
    assert_eq!(
        pitstop::engine::plan::restore::review(&env.backends, &record, false).err().map(|it| it.kind),
        Some(FailureKind::Local)
    );
}

#[tokio::test(start_paused = true)]
async fn journal_that_cannot_be_read_is_not_taken_for_missing() {
    let env = TestEnv::new("minimal");
    std::fs::create_dir(env.dir.path().join("roll-1.jsonl")).expect("a directory in the file's place");
    let read = |id: &str| {
        journal::read_node_run(env.dir.path(), &id.into())
            .map(|record| record.is_some())
            .map_err(|it| it.kind)
    };
    assert_eq!(
        [read("roll-2"), read("roll-1"), read("../roll-1")],
        [Ok(false), Err(FailureKind::Local), Err(FailureKind::Denied)]
    );

    let record =
        interrupt(&env, begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Drain).await).await;
    let unreadable = Err(pitstop::domain::Failure::new(FailureKind::Local, "damaged"));
    let found =
        remote_runs::prepare_takeover(&env.backends, record.header.run.as_str(), unreadable, drop).await;
    assert_eq!(found.err().map(|it| it.kind), Some(FailureKind::Local));
}
