//! A run is looked up, resumed or handed over, and its record does not allow that.

use super::*;
use pitstop::domain::run::config::Policy;
use pitstop::domain::{RollOptions, RunState};
use pitstop::engine::session::{self, Launch, Proposal};
use pitstop::engine::{Record, journal, remote_runs};
use pitstop::sim::scenario::Action;
use pitstop::sim::store::resources::NODES;
use tokio::time::sleep;

async fn interrupt(env: &TestEnv, run: RunDriver) -> Record {
    run.run.cancel.cancel();
    let (view, _) = run.finish().await;
    sleep(Duration::from_secs(1)).await;
    journal::find(&env.backends.settings.state_dir, Some(view.id.as_str())).expect("a journal")
}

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
