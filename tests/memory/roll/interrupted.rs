//! Tests for rolls that are interrupted or stopped during a node run, or whose node fails its final check.

use super::*;
use crate::safety::window::{align_to_minute, daily_window};
use pitstop::backend::clock::now;
use pitstop::domain::base::time::Stamp;
use pitstop::domain::health::upgrade::Upgrade;
use pitstop::domain::run::window::{Window, Windows};
use pitstop::engine::Backends;
use pitstop::engine::journal::Record;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::scenario::Action;
use pitstop_testkit::User;
use std::path::PathBuf;

/// The index of the drain step in a node run's plan.
const DRAIN_STEP: usize = 7;

fn node_step_started(index: usize) -> impl Fn(&RunChange) -> bool {
    move |change| {
        matches!(change, RunChange::Child { child, .. }
            if matches!(child.change, RunChange::StepStarted { step, .. } if step == index))
    }
}

fn is_request_sent(change: &RunChange) -> bool {
    matches!(change, RunChange::Child { child, .. } if matches!(child.change, RunChange::RequestSent { .. }))
}

fn is_held(change: &RunChange) -> bool {
    matches!(change, RunChange::Held { .. })
}

fn is_node_run(view: &RunView, step: usize) -> bool {
    view.steps[step].step.kind == StepKind::NodeRun && !view.steps[step].is_undo
}

/// Cancels the roll and returns its journal.
async fn interrupt(env: &TestEnv, roll: WatchedRoll) -> Record {
    roll.run.cancel.cancel();
    let (view, _) = roll.finish().await;
    read_record(env, &view)
}

fn journal_path(env: &TestEnv, run: &str) -> PathBuf {
    journal::directory(&env.backends.settings.state_dir).join(format!("{run}.jsonl"))
}

fn read_record(env: &TestEnv, view: &RunView) -> Record {
    journal::read(&journal_path(env, view.id.as_str())).expect("its journal")
}

async fn resume_roll(env: &TestEnv, backends: &Backends, record: &Record, is_automatic: bool) -> WatchedRoll {
    WatchedRoll::new(env, User::new(backends).automatic(is_automatic).resume(record).await.expect("resumed"))
}

/// Returns backends whose maintenance window opens only in six hours.
fn backends_outside_window(env: &TestEnv) -> Backends {
    let format_time = |millis: i64| {
        let minutes = millis.div_euclid(60_000).rem_euclid(24 * 60);
        format!("{:02}:{:02}", minutes / 60, minutes % 60)
    };
    let Stamp(millis) = now();
    let from = format_time(millis + 6 * 3_600_000);
    let to = format_time(millis + 7 * 3_600_000);
    let mut backends = env.backends.clone();
    backends.settings.timing.windows = Windows(vec![Window::new(&[], &from, &to, "UTC").expect("a window")]);
    backends
}

#[tokio::test(start_paused = true)]
async fn preconfirmed_roll_pauses_when_resumed_outside_window() {
    for is_reboot_requested in [false, true] {
        let env = TestEnv::new("default");
        let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
        if is_reboot_requested {
            roll.wait_until(is_request_sent).await;
        } else {
            roll.wait_until(node_step_started(DRAIN_STEP)).await;
        }

        let record = interrupt(&env, roll).await;
        let mut roll = resume_roll(&env, &backends_outside_window(&env), &record, is_reboot_requested).await;
        let held = roll.wait_until(is_held).await;
        assert!(format!("{held:?}").contains("window closed"), "{held:?}");

        let (view, watch) = roll.finish().await;
        assert_ne!(view.state, RunState::Done, "{}", describe_run(&view));
        assert_eq!(watch.reboots("worker-2") + watch.reboots("worker-3"), 0, "no other node is touched");
        assert!(watch.unrestored_nodes().contains(&"worker-1"), "it is not even made schedulable");
    }
}

/// Interrupts a roll during the final check of its first node, and waits until that node has settled.
async fn interrupt_near_end_of_first_node(env: &TestEnv) -> Record {
    let mut roll = WatchedRoll::start(env, &WORKERS, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(node_step_started(15)).await;
    let record = interrupt(env, roll).await;
    tokio::time::sleep(Duration::from_mins(2)).await;
    // On a paused clock, the remaining steps would take no time at all.
    env.sim.faults().add(Rule::always(RequestFilter::default(), Effect::DelayMs(5)));
    record
}

#[tokio::test(start_paused = true)]
async fn new_process_records_outages_with_another_cause() {
    let env =
        TestEnv::new("[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'cart'\nreplicas = 1\n");
    let record = interrupt_near_end_of_first_node(&env).await;
    let mut roll = resume_roll(&env, &env.restarted(), &record, true).await;

    roll.wait_until(is_request_sent).await;
    roll.follow_for(Duration::from_secs(20)).await;
    env.sim.act(Action::Crash { namespace: "shop".into(), name: "cart*".into() }).await;
    roll.follow_for(Duration::from_secs(20)).await;

    let impact = interrupt(&env, roll).await.checkpoint.impact;
    let apps: Vec<&str> = impact.bystanders.iter().map(|outage| outage.app.name.as_str()).collect();
    assert_eq!(apps, ["cart"]);
    assert!(impact.has_gap, "nothing observed the applications between the two processes");
}

#[tokio::test(start_paused = true)]
async fn remainder_of_resumed_node_is_no_estimate_for_window() {
    let env = TestEnv::new("default");
    let record = interrupt_near_end_of_first_node(&env).await;
    let closes = align_to_minute(Duration::from_mins(1)).await;
    let mut backends = env.backends.clone();
    backends.settings.timing.windows = daily_window(Stamp(closes.0 - 3_600_000), closes);
    let (view, watch) = resume_roll(&env, &backends, &record, true).await.finish().await;
    assert!(matches!(node_outcome(&view, "worker-1"), Outcome::Done(_)), "{}", describe_run(&view));
    assert_eq!(view.state, RunState::Interrupted, "{}", describe_run(&view));
    assert_eq!(watch.reboots("worker-2"), 0, "a whole node does not fit in the window");
}

#[tokio::test(start_paused = true)]
async fn remainder_of_resumed_node_is_not_reported_as_its_duration() {
    let env = TestEnv::new("default");
    let record = interrupt_near_end_of_first_node(&env).await;
    let (view, _) = resume_roll(&env, &env.backends, &record, true).await.finish().await;
    let message = |node: &str| match node_outcome(&view, node) {
        Outcome::Done(message) => message.clone(),
        other => panic!("{node}: {other:?}"),
    };
    assert!(message("worker-1").contains(" after the resume"), "{}", message("worker-1"));
    assert!(message("worker-2").starts_with("rebooted in "), "{}", message("worker-2"));
}

/// A reason not to start another node must not stop the roll from following a kubeadm that is already
/// running.
#[tokio::test(start_paused = true)]
async fn resumed_upgrade_follows_running_kubeadm_before_checks() {
    let env = TestEnv::new("default");
    let upgrade = Upgrade { to: "v1.34.5".parse().expect("a version"), reboots: false };
    let options = RollOptions { action: RollAction::Upgrade(upgrade), ..no_canary_options() };
    let mut roll = WatchedRoll::start(&env, &["cp-1", "cp-2", "cp-3"], options, flag_confirmation()).await;
    let has_note = |change: &RunChange, message: &str| {
        matches!(change, RunChange::Child { child, .. }
            if matches!(&child.change, RunChange::Noted { text, .. } if text.contains(message)))
    };
    roll.wait_until(|change| has_note(change, "Preparing for \"kube-apiserver")).await;

    let record = interrupt(&env, roll).await;
    assert!(record.may_have_sent_request(), "the guards allow it to continue");
    let mut roll = resume_roll(&env, &env.backends, &record, true).await;
    roll.wait_until(|change| has_note(change, "was already started; waiting for it to finish")).await;

    let node_run = roll
        .view()
        .roll
        .as_ref()
        .and_then(|roll| roll.node_runs.iter().find_map(|node_run| node_run.child.as_ref()));
    let preflight = &node_run.expect("the run of the node").steps[0];
    assert_eq!(preflight.attempts, 1, "no check runs first");

    let (view, _) = roll.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
}

/// An abort cannot stop kubeadm, so it waits and reports that the node is partially upgraded.
#[tokio::test(start_paused = true)]
async fn abort_waits_for_kubeadm_before_uncordoning() {
    let env = TestEnv::new("default");
    let upgrade = Upgrade { to: "v1.35.1".parse().expect("a version"), reboots: false };
    let options = RollOptions { action: RollAction::Upgrade(upgrade), ..no_canary_options() };
    let mut roll = WatchedRoll::start(&env, &["cp-2"], options, flag_confirmation()).await;
    let is_preparing = |change: &RunChange| {
        matches!(change, RunChange::Child { child, .. }
            if matches!(&child.change, RunChange::Noted { text, .. } if text.contains("Preparing for \"kube-apiserver")))
    };
    roll.wait_until(is_preparing).await;

    let record = interrupt(&env, roll).await;
    let hosts = env.backends.hosts.clone().expect("SSH");
    let row = env.backends.cluster.fetch_node(&"cp-2".into()).await.expect("cp-2");
    let count_blockers = async || hosts.check_readiness(&row, &[]).await.expect("checked").blocking().count();
    assert_eq!(count_blockers().await, 1, "reboots are blocked during the upgrade");

    let abort = User::new(&env.backends).abort(&record).await.expect("an abort");
    let (view, watch) = WatchedRoll::new(&env, abort).finish().await;
    assert_eq!(count_blockers().await, 0);

    let node_run =
        view.roll.as_ref().and_then(|roll| roll.node_runs[0].child.as_deref()).expect("the run of the node");
    let undone: Vec<_> = node_run.steps.iter().filter(|step| step.is_undo).collect();
    assert_eq!(
        undone.iter().map(|step| step.step.kind).collect::<Vec<_>>(),
        [StepKind::Kubeadm, StepKind::Uncordon]
    );
    assert!(
        matches!(undone[0].state, StepState::Ended(_, took) if took > Duration::from_secs(10)),
        "{undone:?}"
    );
    assert!(super::upgrade::component_versions(&env).1.contains(&"v1.35.1".to_owned()), "kubeadm has ended");
    assert_eq!(view.state, RunState::Aborted, "{}", describe_run(&view));
    assert!(
        view.left.iter().any(|leftover| leftover.contains("cp-2 is partially upgraded to v1.35.1")),
        "{:?}",
        view.left
    );
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());
}

#[tokio::test(start_paused = true)]
async fn requeues_node_whose_run_had_not_started() {
    let env = TestEnv::new("default");
    let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
    loop {
        let event = roll.next_event().await.expect("a node run starts");
        if matches!(event.change, RunChange::StepStarted { step, .. } if is_node_run(roll.view(), step)) {
            break;
        }
    }

    let record = interrupt(&env, roll).await;
    let queue = &record.view.as_ref().and_then(|view| view.roll.as_ref()).expect("a roll").queue;
    assert_eq!(queue.len(), 2, "the first has begun");

    let (view, watch) = resume_roll(&env, &env.backends, &record, true).await.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!(watch.order, WORKERS);
    assert!(WORKERS.iter().all(|node| watch.reboots(node) == 1));
}

/// The nodes had all started and failed before their reboots, so they are retried one at a time.
#[tokio::test(start_paused = true)]
async fn resumes_failed_control_plane_nodes_sequentially() {
    let env = TestEnv::new("default");
    let options = RollOptions { keep_going: true, ..no_canary_options() };
    let nodes = ["cp-1", "cp-2", "cp-3"];
    let mut roll = WatchedRoll::start(&env, &nodes, options, flag_confirmation()).await;
    roll.wait_until(|change| matches!(change, RunChange::StepEnded { step: 4, .. })).await;

    let cordon = RequestFilter {
        verbs: vec!["patch".to_owned()],
        resource: Some("nodes".to_owned()),
        ..RequestFilter::default()
    };
    env.sim.faults().forbid(cordon);

    let (view, _) = roll.finish().await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    assert!(nodes.iter().all(|node| matches!(node_outcome(&view, node), Outcome::Failed(_))));
    env.sim.faults().clear();

    let record = read_record(&env, &view);
    let (view, watch) = resume_roll(&env, &env.backends, &record, true).await.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!(watch.peak_control_planes, 1, "one after the other");
    assert!(nodes.iter().all(|node| watch.reboots(node) == 1));
}

#[tokio::test(start_paused = true)]
async fn stops_when_canary_ends_with_warning() {
    let mut env = TestEnv::new("default");
    env.backends.settings.timing.settle = Duration::from_mins(3);

    let options = RollOptions { max_unavailable: "3".parse().expect("three"), ..RollOptions::default() };
    let mut roll = WatchedRoll::start(&env, &WORKERS, options, flag_confirmation()).await;
    roll.wait_until(node_step_started(15)).await;
    env.sim.machine("worker-3").expect("a machine").power_off();

    let held = roll.wait_until(is_held).await;
    assert!(format!("{held:?}").contains("worker-1 finished with a warning"), "{held:?}");

    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Interrupted, "{}", describe_run(&view));
    assert!(
        matches!(node_outcome(&view, "worker-1"), Outcome::Warned(message) if message.contains("worker-3"))
    );
    assert_eq!(watch.reboots("worker-2"), 0, "the canary is not released");

    let record = read_record(&env, &view);
    let mut roll = resume_roll(&env, &env.backends, &record, true).await;
    let held = roll.wait_until(is_held).await;
    assert!(format!("{held:?}").contains("worker-3"), "{held:?}");
}

/// The node is postponed during its drain, and uncordoning it fails.
#[tokio::test(start_paused = true)]
async fn reports_failed_undo_of_postponed_node() {
    let env = TestEnv::new("default");
    let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(node_step_started(DRAIN_STEP)).await;

    let matching = RequestFilter {
        verbs: vec!["patch".to_owned()],
        resource: Some("nodes".to_owned()),
        ..RequestFilter::default()
    };
    let rule =
        Rule { matching, effect: Effect::Fail(500), times: None, duration: Some(Duration::from_mins(5)) };
    env.sim.faults().add(rule);

    let step = roll.view().steps.iter().position(|step| step.step.kind == StepKind::NodeRun).expect("a step");
    roll.send(RunCommand::Postpone(step)).await;

    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    assert!(
        matches!(node_outcome(&view, "worker-1"), Outcome::Failed(failure) if failure.message.contains("could not undo")),
        "{}",
        describe_run(&view)
    );
    assert_eq!(watch.order, ["worker-1"]);
    assert!(view.left.iter().any(|leftover| leftover.contains("worker-1 is cordoned")), "{:?}", view.left);

    // On resume, the undo finishes first and the node is then rolled from the start.
    tokio::time::sleep(Duration::from_mins(5)).await;

    let record = read_record(&env, &view);
    let (view, watch) = resume_roll(&env, &env.backends, &record, true).await.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert!(WORKERS.iter().all(|node| watch.reboots(node) == 1));
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());
}

#[tokio::test(start_paused = true)]
async fn resumes_roll_interrupted_during_node_undo() {
    for skips_node in [false, true] {
        let env = TestEnv::new("default");
        let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
        roll.wait_until(node_step_started(DRAIN_STEP)).await;

        let step =
            roll.view().steps.iter().position(|step| step.step.kind == StepKind::NodeRun).expect("a step");
        let abort = RunCommand::ForNode { step, command: Box::new(RunCommand::Abort) };
        roll.send(if skips_node { abort } else { RunCommand::Postpone(step) }).await;
        roll.wait_until(|change| {
            matches!(change, RunChange::Child { child, .. } if matches!(child.change, RunChange::Undoing { .. }))
        })
        .await;

        let record = interrupt(&env, roll).await;
        let (view, watch) = resume_roll(&env, &env.backends, &record, true).await.finish().await;
        assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
        assert_eq!(watch.reboots("worker-1"), usize::from(!skips_node), "{}", describe_run(&view));
        assert_eq!(watch.reboots("worker-2") + watch.reboots("worker-3"), 2);
        assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());
    }
}

#[tokio::test(start_paused = true)]
async fn does_not_repeat_node_with_unreadable_journal() {
    let env = TestEnv::new("default");
    let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(is_request_sent).await;

    let record = interrupt(&env, roll).await;
    let node_run = &record.view.as_ref().and_then(|view| view.roll.as_ref()).expect("a roll").node_runs[0];
    let path = journal_path(&env, node_run.run.as_ref().expect("its run").as_str());
    let text = std::fs::read_to_string(&path).expect("its journal");
    std::fs::write(&path, text.replacen("\"line\":\"event\"", "\"line\":\"evemt\"", 1)).expect("damaged");

    let damaged = journal::read(&record.path).expect("the roll's is whole");
    assert!(damaged.may_have_sent_request(), "a damaged journal cannot rule out a request");
    let (view, watch) = resume_roll(&env, &env.backends, &damaged, true).await.finish().await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));

    let name = path.file_name().expect("a name").to_string_lossy().into_owned();
    assert!(
        matches!(node_outcome(&view, "worker-1"), Outcome::Failed(failure) if failure.message.contains(&name))
    );
    assert!(WORKERS[1..].iter().all(|node| watch.reboots(node) == 0));
}

#[tokio::test(start_paused = true)]
async fn handles_abort_before_node_run_starts() {
    let env = TestEnv::new("default");
    let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(|change| matches!(change, RunChange::StepEnded { step: 4, .. })).await;

    let matching = RequestFilter {
        verbs: vec!["list".to_owned()],
        resource: Some("nodes".to_owned()),
        ..RequestFilter::default()
    };
    env.sim.faults().add(Rule::always(matching, Effect::DelayMs(5_000)));

    loop {
        let event = roll.next_event().await.expect("a node run starts");
        if matches!(event.change, RunChange::StepStarted { step, .. } if is_node_run(roll.view(), step)) {
            break;
        }
    }

    roll.send(RunCommand::Abort).await;
    loop {
        let Some(event) = roll.next_event().await else { break };
        assert!(!matches!(event.change, RunChange::NodeRunStarted { .. }), "{}", describe_run(roll.view()));
    }
    assert_eq!(roll.view().state, RunState::Aborted, "{}", describe_run(roll.view()));
}

/// Aborting an automatic roll requires confirmation of each undo step.
#[tokio::test(start_paused = true)]
async fn abort_in_automatic_mode_is_carried_out_and_starts_no_other_node() {
    let env = TestEnv::new("default");
    let confirmation = Confirmation::Typed("3".to_owned());
    let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), confirmation).await;
    roll.wait_until(node_step_started(DRAIN_STEP)).await;
    roll.send(RunCommand::Abort).await;
    let (view, watch) = roll.finish().await;
    let node_runs = view.steps.iter().filter(|step| step.step.kind == StepKind::NodeRun && !step.is_undo);
    assert_eq!(node_runs.filter(|step| step.attempts > 0).count(), 1, "{}", describe_run(&view));
    assert_eq!(view.state, RunState::Aborted, "{}", describe_run(&view));
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());
}

#[tokio::test(start_paused = true)]
async fn decision_is_shown_for_the_failed_node_before_a_waiting_one() {
    let env = TestEnv::new("default");
    let options = RollOptions { max_unavailable: "2".parse().expect("a limit"), ..no_canary_options() };
    let mut roll = WatchedRoll::start(&env, &WORKERS, options, flag_confirmation()).await;
    let started = |view: &RunView| {
        view.roll.iter().flat_map(|roll| &roll.node_runs).filter(|node| node.child.is_some()).count()
    };
    while roll.view.as_ref().map_or(0, started) < 2 {
        roll.next_event().await.expect("two node runs");
    }

    let mut view = roll.view().clone();
    let node_runs =
        view.roll.iter_mut().flat_map(|roll| &mut roll.node_runs).filter(|node| node.child.is_some());
    let mut failed = None;
    for (node_run, state) in node_runs.zip([RunState::Waiting, RunState::Failed]) {
        node_run.child.as_mut().expect("a run").state = state;
        failed = Some(node_run.step);
    }
    assert_eq!(view.current(), failed);
}

#[tokio::test(start_paused = true)]
async fn queued_node_with_an_interrupted_run_is_not_postponed() {
    let env = TestEnv::new("default");
    let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(node_step_started(DRAIN_STEP)).await;

    let record = interrupt(&env, roll).await;
    let mut roll = resume_roll(&env, &env.backends, &record, false).await;
    let step = loop {
        roll.wait_until(|change| matches!(change, RunChange::State { state: RunState::Waiting, .. })).await;
        let step = roll.view().current().expect("a step");
        if is_node_run(roll.view(), step) {
            break step;
        }
        roll.send(RunCommand::Confirm(step)).await;
    };
    roll.send(RunCommand::Postpone(step)).await;

    let is_answer = |change: &RunChange| matches!(change, RunChange::Noted { .. } | RunChange::Queued { .. });
    let answer = roll.wait_until(is_answer).await;
    assert!(format!("{answer:?}").contains("worker-1 cannot be postponed"), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn abort_takes_only_the_reboots_of_the_run_for_expected() {
    for has_finished_node in [false, true] {
        let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 3\n");
        let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
        roll.wait_until(is_request_sent).await;
        if has_finished_node {
            roll.wait_until(|change| matches!(change, RunChange::Paced { until: Some(_), .. })).await;
        } else {
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        let record = interrupt(&env, roll).await;
        env.sim.machine("worker-3").expect("a machine").reboot();
        tokio::time::sleep(Duration::from_mins(3)).await;

        let (view, _) = User::new(&env.backends).abort(&record).await.expect("an abort").finish().await;
        let unexpected = view.compared.iter().filter(|diff| !diff.is_unchanged() && !diff.is_expected);
        let boots: Vec<&str> = unexpected.filter_map(|diff| diff.what.strip_suffix(" boot")).collect();
        assert_eq!(boots, ["worker-3"], "{has_finished_node}");
    }
}

#[tokio::test(start_paused = true)]
async fn outage_of_a_pinned_pod_ends_after_a_resume() {
    let env = TestEnv::new(
        "size = { control_planes = 1, workers = 2 }\n[[workload]]\nkind = 'StatefulSet'\nnamespace = 'data'\n\
         name = 'pg'\nclaim = true\nlocal = true\nreplicas = 2\nspread = true",
    );
    let nodes = ["worker-1", "worker-2"];
    let mut roll = WatchedRoll::start(&env, &nodes, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(is_request_sent).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    let record = interrupt(&env, roll).await;
    tokio::time::sleep(Duration::from_mins(3)).await;

    let mut roll = resume_roll(&env, &env.restarted(), &record, true).await;
    roll.wait_until(|change| matches!(change, RunChange::Paced { until: Some(_), .. })).await;
    roll.run.cancel.cancel();
    let (view, _) = roll.finish().await;
    let outages = view.outages.expect("a report").applications;
    assert!(outages.iter().all(|outage| outage.is_over), "{outages:?}");
}
