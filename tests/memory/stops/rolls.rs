//! A roll cannot show that the next node may start.

use super::*;
use pitstop::domain::RunChange;
use pitstop::sim::store::resources::NODES;

const THREE: &str = "size = { control_planes = 1, workers = 3 }\n";

/// Rolls two workers with a long pause, and follows the roll until the first is done.
async fn roll_first_of_two(env: &TestEnv) -> RunDriver {
    let mut roll = roll_of(RollAction::Reboot, &[NODE, "worker-2"]);
    roll.roll.as_mut().expect("options").node_interval = Duration::from_mins(1);
    let mut run = User::new(&env.backends).begin(&roll).await;
    run.wait_for_step(StepKind::NodeRun).await;
    run.wait_until(|change| matches!(change, RunChange::StepEnded { .. })).await;
    run
}

#[tokio::test(start_paused = true)]
async fn next_node_does_not_start_if_the_cluster_cannot_be_read() {
    for (resource, effect) in
        [("pods", Effect::Fail(400)), ("pods", Effect::Hang), ("nodes", Effect::Fail(400))]
    {
        let env = TestEnv::new(THREE);
        let run = roll_first_of_two(&env).await;
        inject(&env, "list", resource, effect);
        assert_ne!(run.finish().await.0.state, RunState::Done, "{resource}");
        assert_eq!((is_cordoned(&env, "worker-2"), env.reboots("worker-2")), (false, 0), "{resource}");
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_roll_warns_of_a_node_that_has_rebooted_and_is_cordoned() {
    let env = TestEnv::new(THREE);
    let record = interrupt(&env, roll_first_of_two(&env).await).await;
    env.sim.act(Action::Reboot { node: "worker-2".into() }).await;
    sleep(Duration::from_mins(2)).await;
    slow_down(&env, "list", "nodes");
    let mut run = User::new(&env.backends).resume(&record).await.expect("a run");
    run.wait_for_step(StepKind::NodeRun).await;
    env.sim.act(Action::Cordon { node: "worker-2".into() }).await;

    let (view, _) = run.finish().await;
    let turn = view.steps.iter().rfind(|step| step.step.kind == StepKind::NodeRun).expect("a node");
    assert!(matches!(turn.state, StepState::Ended(Outcome::Warned(_), _)), "{}", describe_run(&view));
    assert_eq!(env.reboots("worker-2"), 1);
}

#[tokio::test(start_paused = true)]
async fn node_whose_run_was_aborted_after_its_request_is_not_rebooted_again() {
    let env = TestEnv::new(THREE);
    let mut run = User::new(&env.backends).begin(&roll_of(RollAction::Reboot, &[NODE])).await;
    let is_sent = |change: &RunChange| matches!(change, RunChange::Child { child, .. } if matches!(child.change, RunChange::RequestSent { .. }));
    run.wait_until(is_sent).await;
    run.follow_for(Duration::from_secs(5)).await;
    let record = interrupt(&env, run).await;
    // The journals are now those of an abort that was killed between the node's run and the roll.
    let child = journal::read_node_runs(&record).remove(0);
    let ended =
        std::fs::read_to_string(&child.path).expect("a journal").replace("\"interrupted\"", "\"aborted\"");
    std::fs::write(&child.path, ended).expect("a journal");
    sleep(Duration::from_mins(2)).await;

    let (view, _) = User::new(&env.backends).resume(&record).await.expect("a run").finish().await;
    assert_stop(&view, StepKind::NodeRun, FailureKind::Denied);
    assert_eq!(env.reboots(NODE), 1);
}

#[tokio::test(start_paused = true)]
async fn roll_that_only_drains_stops_if_another_node_fails_afterward() {
    let mut env = TestEnv::new(THREE);
    env.backends.settings.timing.verify_timeout = Duration::from_secs(40);
    let mut run = User::new(&env.backends).begin(&roll_of(RollAction::DrainOnly, &[NODE, "worker-2"])).await;
    while !is_cordoned(&env, NODE) {
        run.follow_for(Duration::from_secs(1)).await;
    }
    let fail = async || {
        let pressure =
            |node: &mut Value| node["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}]);
        env.sim.store().modify(&NODES, "", "worker-3", pressure).expect("the node");
    };
    assert_stop(&finish_despite(run, fail).await, StepKind::NodeRun, FailureKind::Denied);
    assert!(!is_cordoned(&env, "worker-2"));
}

fn query() -> Request {
    let mut roll = roll_of(RollAction::Reboot, &[NODE, "worker-2"]);
    roll.roll.as_mut().expect("options").if_needed = true;
    roll
}

#[tokio::test(start_paused = true)]
async fn query_stops_if_its_host_pods_stay() {
    let env = TestEnv::new(THREE).via_pod();
    let mut run = User::new(&env.backends).begin(&query()).await;
    run.wait_for_step(StepKind::Query).await;
    inject(&env, "delete", "pods", Effect::Fail(503));
    assert_stop(&run.finish().await.0, StepKind::Query, FailureKind::Unreachable);
}

#[tokio::test(start_paused = true)]
async fn query_that_is_stopped_selects_nothing() {
    let env = TestEnv::new(THREE).via_pod();
    env.sim.host(NODE).expect("a host").update_faults(|host| host.reboot_required = true);
    let mut run = User::new(&env.backends).begin(&query()).await;
    run.wait_for_step(StepKind::Query).await;
    run.follow_for(Duration::from_millis(500)).await;
    run.run.cancel.cancel();
    assert_eq!((run.finish().await.0.state, env.reboots(NODE)), (RunState::Interrupted, 0));
}

#[tokio::test(start_paused = true)]
async fn node_without_a_host_pod_is_not_taken_for_current() {
    type Change = fn(&mut Value);
    let not_ready: Change =
        |node| node["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}]);
    let no_shell: Change =
        |node| node["metadata"]["labels"]["eks.amazonaws.com/compute-type"] = json!("fargate");
    for change in [not_ready, no_shell] {
        let env = TestEnv::new(THREE).via_pod();
        slow_down(&env, "list", "nodes");
        let mut run = User::new(&env.backends).begin(&query()).await;
        run.wait_for_step(StepKind::Query).await;
        let alter = async || drop(env.sim.store().modify(&NODES, "", NODE, change));
        let view = finish_despite(run, alter).await;
        assert!(matches!(stop_of(&view), Some((StepKind::Select, _))), "{}", describe_run(&view));
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_roll_holds_if_it_cannot_repeat_the_last_check() {
    for (resource, effect) in
        [("pods", Effect::Fail(400)), ("pods", Effect::Hang), ("nodes", Effect::Fail(400))]
    {
        let mut env = TestEnv::new(super::nodes::SLOW);
        env.backends.settings.timing.verify_timeout = Duration::from_secs(40);
        let mut run = User::new(&env.backends).begin(&roll_of(RollAction::Reboot, &[NODE, "worker-2"])).await;
        while env.reboots(NODE) == 0 {
            run.follow_for(Duration::from_secs(2)).await;
        }
        env.sim.act(Action::Crash { namespace: "shop".into(), name: "web*".into() }).await;
        let (view, _) = run.finish().await;
        sleep(Duration::from_secs(1)).await;

        let record =
            journal::find(&env.backends.settings.state_dir, Some(view.id.as_str())).expect("a journal");
        let run = User::new(&env.backends).resume(&record).await.expect("a run");
        inject(&env, "list", resource, effect);
        assert_ne!(run.finish().await.0.state, RunState::Done, "{resource}");
        assert!(!is_cordoned(&env, "worker-2") && env.reboots("worker-2") == 0, "{resource}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_run_does_not_start_without_its_plan_input() {
    let env = TestEnv::new(THREE);
    slow_down(&env, "list", "nodes");
    let mut run = User::new(&env.backends).begin(&roll_of(RollAction::Reboot, &[NODE])).await;
    run.wait_for_step(StepKind::NodeRun).await;
    inject(&env, "list", "nodes", Effect::Fail(400));
    assert!(
        matches!(stop_of(&run.finish().await.0), Some((StepKind::NodeRun, _))) && !is_cordoned(&env, NODE)
    );
}

#[tokio::test(start_paused = true)]
async fn host_that_never_answers_is_not_taken_for_current() {
    let env = TestEnv::new(THREE).via_pod();
    slow_down(&env, "list", "nodes");
    let mut run = User::new(&env.backends).begin(&query()).await;
    run.wait_for_step(StepKind::Query).await;
    let outage = Rule::always(requests("*", "pods"), Effect::Fail(503));
    env.sim.faults().add(Rule { duration: Some(Duration::from_secs(320)), ..outage });
    assert!(matches!(stop_of(&run.finish().await.0), Some((StepKind::Select, _))));
}

#[tokio::test(start_paused = true)]
async fn node_waits_only_so_long_for_another_that_moves_a_member() {
    use crate::workloads::operator_status::{cluster_with, roll};

    let mut env = cluster_with("green", "port = 80, spread = true", "");
    let timing = &mut env.backends.settings.timing;
    (timing.poll, timing.boot_timeout) = (Duration::from_mins(1), Duration::from_hours(3));
    for node in [NODE, "worker-2"] {
        env.sim
            .machine(node)
            .expect("a machine")
            .set_reboot_outcome(pitstop::sim::machine::RebootOutcome::NeverReturns);
    }
    let mut run = User::new(&env.backends).begin(&roll("2")).await;
    let has_timed_out = |change: &RunChange| matches!(change, RunChange::StepEnded { outcome: Outcome::Failed(failure), .. } if failure.message.contains("still moving"));
    run.wait_until(|change| matches!(change, RunChange::Child { child, .. } if has_timed_out(&child.change)))
        .await;
    assert!(is_cordoned(&env, NODE) != is_cordoned(&env, "worker-2"));
}

#[tokio::test(start_paused = true)]
async fn last_check_of_a_roll_reports_both_a_component_and_an_application() {
    let mut env = TestEnv::new(
        "size = { control_planes = 1, workers = 2 }\nworkload = [{ kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 4 }]\n",
    );
    let timing = &mut env.backends.settings.timing;
    (timing.verify_timeout, timing.poll) = (Duration::from_secs(40), Duration::from_secs(10));
    slow_down(&env, "list", "nodes");
    let mut run = User::new(&env.backends).begin(&roll_of(RollAction::Reboot, &[NODE])).await;
    run.wait_for_step(StepKind::Components).await;
    env.sim.act(Action::Scale { namespace: "kube-system".into(), name: "coredns".into(), replicas: 0 }).await;
    env.sim.act(Action::Crash { namespace: "shop".into(), name: "web*".into() }).await;
    run.abandon();
    run.wait_for_end().await;
    let outcome = run.outcome(StepKind::Components);
    assert!(
        matches!(outcome, Outcome::Warned(text) if text.contains("shop/web") && text.contains("dns")),
        "{outcome:?}"
    );
}
