//! Tests for what happens between node runs: validation, maintenance windows, pauses and postponed nodes.

use super::*;
use pitstop::backend::clock::now;
use pitstop::domain::base::time::Stamp;
use pitstop::domain::run::window::{Window, Windows};
use pitstop::engine::service::CommandSpec;
use pitstop::sim::scenario::{Action, Span};
use pitstop::sim::store::resources::JOBS;

fn drain_only() -> RollOptions {
    RollOptions { action: RollAction::DrainOnly, ..no_canary_options() }
}

fn is_node_step_start(change: &RunChange, view: &RunView, kind: StepKind) -> bool {
    let RunChange::Child { step, child } = change else { return false };
    let RunChange::StepStarted { step: index, .. } = child.change else { return false };
    let node_run = view.roll.as_ref().and_then(|roll| roll.node_run(*step));
    node_run
        .and_then(|node_run| node_run.child.as_ref())
        .is_some_and(|child| child.steps[index].step.kind == kind)
}

impl WatchedRoll {
    /// Consumes events until any node run starts a step of this kind.
    async fn wait_for_step(&mut self, kind: StepKind) {
        loop {
            let event = self
                .next_event()
                .await
                .unwrap_or_else(|| panic!("never begun: {}", describe_run(self.view())));
            if is_node_step_start(&event.change, self.view(), kind) {
                return;
            }
        }
    }
}

/// Returns the journals of the node runs.
fn node_run_records(env: &TestEnv) -> Vec<journal::Record> {
    let records = journal::History::open(&env.backends.settings.state_dir).read_all().into_iter().flatten();
    records.filter(|record| record.header.parent.is_some()).collect()
}

fn outcome(record: &journal::Record, kind: StepKind) -> Option<Outcome> {
    let steps = record.view.iter().flat_map(|view| &view.steps);
    steps.filter(|step| step.step.kind == kind).find_map(|step| match &step.state {
        StepState::Ended(outcome, _) => Some(outcome.clone()),
        _ => None,
    })
}

fn crash(namespace: &str, name: &str) -> Action {
    Action::Crash { namespace: namespace.to_owned(), name: name.to_owned() }
}

#[tokio::test(start_paused = true)]
async fn runs_checks_twice_after_each_drained_node() {
    let env = TestEnv::new("default");
    // Failures that predate the roll are ignored.
    env.sim.act(crash("kube-system", "kube-proxy-*")).await;
    tokio::time::sleep(Duration::from_mins(1)).await;

    let (view, _) = WatchedRoll::start(&env, &["worker-1", "worker-2"], drain_only(), flag_confirmation())
        .await
        .finish()
        .await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));

    let node_runs = node_run_records(&env);
    assert_eq!(node_runs.len(), 2);

    for node_run in &node_runs {
        let message = match outcome(node_run, StepKind::Components) {
            Some(Outcome::Done(message)) => message,
            other => panic!("{other:?}"),
        };
        assert!(message.contains("passed twice, 1") && message.ends_with("stays cordoned"), "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn stops_and_reports_failure_that_appears_after_drain() {
    let env = TestEnv::new("default");
    let mut roll =
        WatchedRoll::start(&env, &["worker-1", "worker-2"], drain_only(), flag_confirmation()).await;
    roll.wait_for_step(StepKind::Components).await;
    env.sim.act(crash("kube-system", "kube-proxy-*")).await;
    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    let Outcome::Failed(failure) = node_outcome(&view, "worker-1") else { panic!("{}", describe_run(&view)) };
    let message = failure.to_line();
    assert!(message.contains("critical-pods") && message.contains("kube-proxy"), "{message}");
    assert_eq!(watch.order, ["worker-1"], "the second is not touched");
    assert!(view.left.iter().any(|leftover| leftover.contains("worker-1 is cordoned")), "{:?}", view.left);
}

#[tokio::test(start_paused = true)]
async fn validation_fails_while_another_node_flaps() {
    let env = TestEnv::new("default");
    let mut roll =
        WatchedRoll::start(&env, &["worker-1", "worker-2"], drain_only(), flag_confirmation()).await;
    roll.wait_for_step(StepKind::Components).await;
    let every = Span::parse("20s").expect("a span");
    env.sim.act(Action::Unsteady { node: "worker-3".to_owned(), every, times: None }).await;
    let (view, watch) = roll.finish().await;
    let Outcome::Failed(failure) = node_outcome(&view, "worker-1") else { panic!("{}", describe_run(&view)) };
    assert!(failure.to_line().contains("worker-3"), "{failure}");
    assert_eq!((view.state, watch.order.first().map(String::as_str)), (RunState::Failed, Some("worker-1")));
}

#[tokio::test(start_paused = true)]
async fn does_not_repeat_prompt_after_confirmation() {
    let env = TestEnv::new(&blocking_pdb_scenario(""));
    let blocked_node = node_of_pod(&env, "ledger").await;
    let mut roll = WatchedRoll::start(
        &env,
        &[&blocked_node],
        no_canary_options(),
        Confirmation::Typed(blocked_node.clone()),
    )
    .await;

    let mut prompts = 0;
    let mut is_confirmed = false;
    while let Some(event) = roll.next_event().await {
        match event.change {
            RunChange::State { state: RunState::Waiting, .. } => {
                assert!(!is_confirmed, "prompted again: {}", describe_run(roll.view()));
                roll.send(RunCommand::Automatic).await;
                prompts += 1;
                is_confirmed = true;
            }
            RunChange::State { state: RunState::Running, .. } => is_confirmed = false,
            RunChange::State { state: RunState::Failed, .. } => break,
            _ => {}
        }
    }
    assert!(prompts > 1, "{}", describe_run(roll.view()));
}

#[tokio::test(start_paused = true)]
async fn stops_and_names_node_that_flaps_after_reboot() {
    let env = TestEnv::new(
        "description = \"worker-2 is unstable after its reboot\"\n[[node]]\nname = \"worker-2\"\nunsteady = { every = \"40s\" }\n",
    );
    let (view, watch) =
        WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    let Outcome::Failed(failure) = node_outcome(&view, "worker-2") else { panic!("{}", describe_run(&view)) };
    assert!(
        failure.to_line().contains("worker-2") && failure.to_line().contains("verify health"),
        "{failure}"
    );
    assert_eq!(watch.reboots("worker-3"), 0, "the next one is not touched");
    assert!(view.left.iter().any(|leftover| leftover.contains("worker-2 is cordoned")), "{:?}", view.left);
}

/// Returns a cluster and roll options for a custom command that exits immediately.
fn with_command(toml: &str) -> (TestEnv, RollOptions) {
    let mut env = TestEnv::new(toml);
    // The paused clock keeps advancing while the real process runs.
    let command = CommandSpec { argv: vec!["true".to_owned()], timeout: Duration::from_hours(1000) };
    env.backends.settings.service.commands.insert("patch".to_owned(), command);
    (env, RollOptions { action: RollAction::Command("patch".to_owned()), ..no_canary_options() })
}

#[tokio::test(start_paused = true)]
async fn reports_changes_made_by_command() {
    let (env, options) = with_command("default");
    let mut roll = WatchedRoll::start(&env, &["worker-1", "worker-2"], options, flag_confirmation()).await;
    // Simulate the command's effect on the first node, whose kubelet restarts with a new version.
    roll.wait_for_step(StepKind::Verify).await;

    let software = Action::Software {
        node: "worker-1".to_owned(),
        version: Some("v1.36.0".to_owned()),
        kernel: None,
        os: None,
        restart: true,
    };
    env.sim.act(software).await;

    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));

    let message = |node| match node_outcome(&view, node) {
        Outcome::Done(message) => message.clone(),
        other => panic!("{other:?}"),
    };
    assert!(message("worker-1").contains("→ v1.36.0;"), "{}", message("worker-1"));
    assert!(message("worker-2").contains("no change detected"), "{}", message("worker-2"));
    assert!(node_run_records(&env).iter().all(|node_run| matches!(outcome(node_run, StepKind::Verify),
        Some(Outcome::Done(message)) if message.contains("passed twice"))));
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());
}

/// The guard passes until the command has run once, like a provisioner whose state has changed.
#[tokio::test(start_paused = true)]
async fn does_not_run_command_when_guard_fails() {
    let (mut env, options) = with_command("default");
    let dir = tempfile::tempdir().expect("a directory");
    let state = dir.path().join("applied").display().to_string();
    let argv = |args: &[&str]| args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>();
    let service = &mut env.backends.settings.service;
    service.commands.get_mut("patch").expect("the command").argv = argv(&["touch", &state]);
    service.guards.insert("patch".to_owned(), argv(&["test", "!", "-e", &state]));

    let (view, _) = WatchedRoll::start(&env, &["worker-1", "worker-2"], options, flag_confirmation())
        .await
        .finish()
        .await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    assert!(matches!(node_outcome(&view, "worker-1"), Outcome::Done(_)), "{}", describe_run(&view));

    let Outcome::Failed(failure) = node_outcome(&view, "worker-2") else { panic!("{}", describe_run(&view)) };
    assert!(failure.to_line().contains("precondition of patch failed for worker-2"), "{failure}");
    assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true), "it was not even cordoned");
}

/// Returns a maintenance window that closes in `remaining`, and its closing time. Sleeps first so that it
/// closes on a full minute.
async fn window_closing_in(remaining: Duration) -> (Windows, Stamp) {
    let remaining_ms = i64::try_from(remaining.as_millis()).expect("a span of a test");
    let padding = (-(now().0 + remaining_ms)).rem_euclid(60_000);
    tokio::time::sleep(Duration::from_millis(padding.unsigned_abs())).await;
    let closes = Stamp((now().0 + remaining_ms + 30_000) / 60_000 * 60_000);
    let format_time = |millis: i64| {
        let minutes = millis.div_euclid(60_000).rem_euclid(24 * 60);
        format!("{:02}:{:02}", minutes / 60, minutes % 60)
    };
    let from = format_time(closes.0 - 3_600_000);
    let window = Window::new(&[], &from, &format_time(closes.0), "UTC").expect("a window");
    (Windows(vec![window]), closes)
}

#[tokio::test(start_paused = true)]
async fn does_not_start_node_run_that_would_overrun_window() {
    let mut env = TestEnv::new("default");
    // Five minutes are reserved for a worker, which actually takes about one. The estimate gets a 25% margin.
    let (windows, closes) = window_closing_in(Duration::from_secs(400)).await;
    env.backends.settings.timing.windows = windows;

    let options = RollOptions { node_interval: Duration::from_mins(2), ..no_canary_options() };
    let mut roll = WatchedRoll::start(&env, &WORKERS, options, flag_confirmation()).await;
    let held = roll.wait_until(|change| matches!(change, RunChange::Held { .. })).await;
    let RunChange::Held { why: reason, .. } = &held.change else { panic!("{held:?}") };

    assert!(
        reason.contains("would not finish within the maintenance window") && reason.contains("in this roll"),
        "{reason}"
    );
    assert!(held.at < closes);

    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Interrupted, "{}", describe_run(&view));
    assert!((1..3).contains(&watch.order.len()), "some were done, not all: {:?}", watch.order);
    let ended = view.roll.iter().flat_map(|roll| &roll.node_runs).filter_map(|node_run| node_run.ended);
    assert!(ended.into_iter().all(|ended_at| ended_at <= closes), "what was begun ended in the window");
}

#[tokio::test(start_paused = true)]
async fn touches_no_node_if_first_run_would_overrun_window() {
    let mut env = TestEnv::new("default");
    // Five minutes are reserved for a worker that has never been measured.
    env.backends.settings.timing.windows = window_closing_in(Duration::from_mins(3)).await.0;
    let (view, watch) =
        WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Interrupted, "{}", describe_run(&view));
    assert!(
        view.held.as_ref().is_some_and(|reason| reason.contains("default, no previous runs")),
        "{:?}",
        view.held
    );
    assert!(watch.order.is_empty(), "{:?}", watch.order);
}

#[tokio::test(start_paused = true)]
async fn retries_postponed_node_as_soon_as_it_is_unblocked() {
    let env = TestEnv::new(&blocking_pdb_scenario(""));
    let blocked_node = node_of_pod(&env, "ledger").await;
    let mut roll = WatchedRoll::start(&env, &[&blocked_node], no_canary_options(), flag_confirmation()).await;
    roll.wait_until(|change| matches!(change, RunChange::Queued { postponed: Some(_), .. })).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    let scale = Action::Scale { namespace: "shop".to_owned(), name: "ledger".to_owned(), replicas: 2 };
    env.sim.act(scale).await;
    let unblocked_at = now();
    let began = roll.wait_until(|change| matches!(change, RunChange::NodeRunStarted { .. })).await;
    assert!(began.at.since(unblocked_at) < Duration::from_secs(30), "{:?}", began.at.since(unblocked_at));
    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!(watch.reboots(&blocked_node), 1);
}

#[tokio::test(start_paused = true)]
async fn waits_for_externally_cordoned_worker_to_be_uncordoned() {
    let env = TestEnv::new("default");
    let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(|change| matches!(change, RunChange::NodeRunStarted { .. })).await;
    env.sim.act(Action::Cordon { node: "worker-3".to_owned() }).await;
    let is_waiting = |text: &str| text.starts_with("worker-3 unavailable");
    roll.wait_until(|change| matches!(change, RunChange::Paced { text, .. } if is_waiting(text))).await;
    env.sim.act(Action::Uncordon { node: "worker-3".to_owned() }).await;
    let (view, _) = roll.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    let mut node_runs = view.roll.expect("a roll").node_runs;
    node_runs.sort_by_key(|node_run| node_run.began);
    assert_eq!(node_runs.iter().map(|node_run| node_run.node.as_str()).collect::<Vec<_>>(), WORKERS);
}

/// The node is already drained by then, and is uncordoned until the roll can afford to take it down.
#[tokio::test(start_paused = true)]
async fn postpones_node_while_another_node_is_down() {
    let slow = "[[workload]]\nkind = \"Deployment\"\nnamespace = \"shop\"\nname = \"web\"\nreplicas = 3\nspread = true\n\
        stop = \"90s\"\ngrace = 120\n";
    let env = TestEnv::new(slow);
    let mut roll = WatchedRoll::start(&env, &WORKERS[..2], no_canary_options(), flag_confirmation()).await;
    roll.wait_for_step(StepKind::Drain).await;
    env.sim.act(Action::MachineOff { node: "worker-3".to_owned() }).await;
    roll.wait_until(|change| matches!(change, RunChange::Queued { postponed: Some(_), .. })).await;
    env.sim.act(Action::MachineOn { node: "worker-3".to_owned() }).await;
    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!((watch.reboots("worker-1"), watch.reboots("worker-2")), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn waits_for_job_that_eviction_would_fail() {
    let job = "[[workload]]\nkind = \"Job\"\nnamespace = \"batch\"\nname = \"migrate\"\nruns = \"6m\"\nbackoff_limit = 0\n";
    let env = TestEnv::new(job);
    let (view, watch) =
        WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert!(WORKERS.iter().all(|node| watch.reboots(node) == 1));
    let jobs = env.sim.store().list(&JOBS, Some("batch"));
    assert_eq!(jobs[0]["status"]["succeeded"], 1, "{}", jobs[0]["status"]);
}

/// A two-member etcd cluster cannot lose a member, either before or after the roll.
#[tokio::test(start_paused = true)]
async fn rolls_worker_in_cluster_with_two_control_planes() {
    let env = TestEnv::new("[size]\ncontrol_planes = 2\nworkers = 2\n");
    let (view, _) = WatchedRoll::start(&env, &["worker-1"], no_canary_options(), flag_confirmation())
        .await
        .finish()
        .await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert!(!describe_run(&view).contains("Warned"), "{}", describe_run(&view));
}

#[tokio::test(start_paused = true)]
async fn applies_canary_pause_only_after_canary() {
    let env = TestEnv::new("default");
    let canary_pause = Duration::from_mins(4);
    let options = RollOptions { canary_pause, ..RollOptions::default() };
    let (view, _) = WatchedRoll::start(&env, &WORKERS, options, flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));

    let roll = view.roll.as_ref().expect("a roll");
    let span_of = |number: usize| {
        (roll.node_runs[number].began.expect("begun"), roll.node_runs[number].ended.expect("over"))
    };
    let first = span_of(0);
    let second = span_of(1);
    let third = span_of(2);

    // Timestamps have millisecond precision.
    let pause = second.0.since(first.1) + Duration::from_millis(1);
    assert!(pause >= canary_pause, "{pause:?}");
    assert!(third.0.since(second.1) < canary_pause, "the others have their own");
}

#[tokio::test(start_paused = true)]
async fn control_plane_failure_stops_roll_before_workers() {
    let env = TestEnv::new(
        "description = \"cp-2 never returns\"\n[[node]]\nname = \"cp-2\"\nreboot = \"never-returns\"\n",
    );
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let (view, watch) =
        WatchedRoll::start(&env, &nodes, no_canary_options(), flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    assert!(watch.order.iter().all(|node| node.starts_with("cp-")), "{:?}", watch.order);
    assert_eq!((watch.peak_control_planes, watch.reboots("worker-1")), (1, 0));
}
