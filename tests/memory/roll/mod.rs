//! Tests for rolls: node order, concurrency limits, failure handling and undo.

mod brakes;
mod crowding;
mod first_node;
mod interrupted;
mod node_runs;
mod pauses;
mod refused;
mod upgrade;
mod watch;
mod worsening;

use pitstop::domain::base::ids::NodeName;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, Request};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunCommand, RunState, RunView, StepState};
use pitstop::domain::run::roll::{PauseRole, RollAction, RollOptions};
use pitstop::engine::{journal, session};
use pitstop_testkit::driver::describe_run;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::witness::EvictionChecker;
use pitstop_testkit::{RunDriver, User, sized};
use std::ops::{Deref, DerefMut};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use watch::NodeWatcher;

/// A roll in progress, together with a watcher that observes it from the API server's side.
struct WatchedRoll {
    driver: RunDriver,
    stop: CancellationToken,
    watch: tokio::task::JoinHandle<NodeWatcher>,
}

impl Deref for WatchedRoll {
    type Target = RunDriver;

    fn deref(&self) -> &RunDriver {
        &self.driver
    }
}

impl DerefMut for WatchedRoll {
    fn deref_mut(&mut self) -> &mut RunDriver {
        &mut self.driver
    }
}

fn flag_confirmation() -> Confirmation {
    Confirmation::Flag { context: None }
}

impl WatchedRoll {
    async fn start(env: &TestEnv, nodes: &[&str], options: RollOptions, confirmation: Confirmation) -> Self {
        let nodes = nodes.iter().map(|name| NodeName::from(*name)).collect();
        let request = Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) };
        Self::start_request(env, request, confirmation).await
    }

    async fn start_request(env: &TestEnv, request: Request, confirmation: Confirmation) -> Self {
        Self::new(env, User::new(&env.backends).confirming(confirmation).begin(&request).await)
    }

    fn new(env: &TestEnv, driver: RunDriver) -> Self {
        let stop = CancellationToken::new();
        let watch = NodeWatcher::new(env.sim.store()).spawn(stop.clone());
        Self { driver: driver.confirming_undo(), stop, watch }
    }

    /// Runs the roll to its end. Closes the command channel if the roll fails or waits for input, unless it
    /// is being undone.
    async fn finish(mut self) -> (RunView, NodeWatcher) {
        while let Some(event) = self.next_event().await {
            let is_undoing = self.view().steps.iter().any(|step| step.is_undo);
            if matches!(event.change, RunChange::State { state: RunState::Failed | RunState::Waiting, .. })
                && !is_undoing
            {
                self.abandon();
            }
        }
        self.stop.cancel();
        let watch = self.watch.await.expect("the watch");
        (self.driver.view.expect("a plan"), watch)
    }
}

fn no_canary_options() -> RollOptions {
    RollOptions { canary: false, ..RollOptions::default() }
}

#[tokio::test(start_paused = true)]
async fn rolls_two_workers_sequentially() {
    let env = TestEnv::new("default");
    let roll =
        WatchedRoll::start(&env, &["worker-2", "worker-1"], no_canary_options(), flag_confirmation()).await;
    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!((watch.peak_control_planes, watch.peak_workers), (0, 1));
    assert_eq!(watch.order, ["worker-1", "worker-2"]);
    for node in ["worker-1", "worker-2"] {
        assert_eq!(watch.reboots(node), 1, "{node}");
    }
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());
    assert!(view.left.is_empty() && view.temporary_changes.is_empty(), "{:?}", view.left);
    assert!(view.has_completed(StepKind::Components));
}

/// Reboots each node exactly once, in a 50-node cluster.
#[tokio::test(start_paused = true)]
async fn fleet_roll_respects_unavailability_limits() {
    let env = TestEnv::new("fleet");
    let mut nodes: Vec<String> = (1..=3).map(|number| format!("cp-{number}")).collect();
    nodes.extend((1..=sized(7, 47)).map(|number| format!("worker-{number}")));

    let names: Vec<&str> = nodes.iter().map(String::as_str).collect();
    let options = RollOptions { max_unavailable: "3".parse().expect("a quota"), ..RollOptions::default() };
    let stop = CancellationToken::new();
    let witness = EvictionChecker::new(env.sim.store()).spawn(stop.clone());
    let roll = WatchedRoll::start(&env, &names, options, flag_confirmation()).await;
    let (view, watch) = roll.finish().await;
    stop.cancel();
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));

    witness.await.expect("the checker").verify("fleet", &nodes, true);
    for node in &nodes {
        assert_eq!(watch.reboots(node), 1, "{node}");
    }
    assert_eq!((watch.peak_control_planes, watch.peak_workers, watch.peak_per_zone), (1, 3, 1));
    assert!(!watch.roles_overlapped, "no worker starts while the control plane is serviced");

    let first: Vec<&str> = watch.order.iter().take(4).map(String::as_str).collect();
    assert_eq!(first, ["cp-2", "cp-3", "cp-1", "worker-1"], "the leader is the last of its group");
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());
}

fn node_outcome<'v>(view: &'v RunView, node: &str) -> &'v Outcome {
    let is_node_run = |step: &&pitstop::domain::run::progress::StepView| {
        step.step.kind == StepKind::NodeRun
            && !step.is_undo
            && step.step.node.as_ref().is_some_and(|name| name.as_str() == node)
    };
    match &view.steps.iter().find(is_node_run).expect("a node run").state {
        StepState::Ended(outcome, _) => outcome,
        other => panic!("{node} is {other:?}: {}", describe_run(view)),
    }
}

/// A cluster whose second worker never returns from a reboot.
const LOST_WORKER: &str = r#"
description = "worker-2 never returns"
[[node]]
name = "worker-2"
reboot = "never-returns"
"#;

const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];

#[tokio::test(start_paused = true)]
async fn stops_when_node_does_not_return() {
    let env = TestEnv::new(LOST_WORKER);
    let (view, watch) =
        WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    assert!(matches!(node_outcome(&view, "worker-1"), Outcome::Done(_)));
    assert!(
        matches!(node_outcome(&view, "worker-2"), Outcome::Failed(failure) if failure.message.contains("wait for Ready"))
    );
    assert_eq!(watch.order, ["worker-1", "worker-2"], "the third is not touched");
    assert!(view.left.iter().any(|leftover| leftover.contains("worker-2 is cordoned")), "{:?}", view.left);
    assert!(view.left.iter().any(|leftover| leftover.contains("pitstop.dev/scheduled")), "{:?}", view.left);
    assert!(view.left.iter().any(|leftover| leftover.contains("lock")), "{:?}", view.left);
}

#[tokio::test(start_paused = true)]
async fn keep_going_rolls_other_nodes_within_max_unavailable() {
    let env = TestEnv::new(LOST_WORKER);
    let options =
        RollOptions { keep_going: true, max_unavailable: "2".parse().expect("two"), ..no_canary_options() };
    let (view, watch) = WatchedRoll::start(&env, &WORKERS, options, flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    assert_eq!((watch.reboots("worker-1"), watch.reboots("worker-2"), watch.reboots("worker-3")), (1, 0, 1));
    assert_eq!(watch.peak_workers, 2, "the one that is lost counts");
    assert_eq!(watch.unrestored_nodes(), ["worker-2"]);
}

/// Returns a scenario in which a PDB blocks the eviction of its only pod. `extra` is appended, for example to
/// scale up the owner later.
fn blocking_pdb_scenario(extra: &str) -> String {
    format!(
        r#"
description = "a budget blocks one worker"
[[workload]]
kind = "Deployment"
namespace = "shop"
name = "ledger"
replicas = 1
budget = {{ min_available = 1 }}
{extra}
"#
    )
}

async fn node_of_pod(env: &TestEnv, name: &str) -> String {
    let pods = env.backends.cluster.list_pods().await.expect("pods");
    let pod = pods.all().find(|pod| pod.key.name.starts_with(name)).expect("the pod");
    pod.node.clone().expect("placed").0.into()
}

#[tokio::test(start_paused = true)]
async fn postpones_blocked_node_until_pdb_allows_eviction() {
    let extra = r#"
[[event]]
at = "7m"
action = { do = "scale", namespace = "shop", name = "ledger", replicas = 2 }
"#;
    let env = TestEnv::new(&blocking_pdb_scenario(extra));
    let blocked_node = node_of_pod(&env, "ledger").await;
    let (view, watch) =
        WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));

    let roll = view.roll.as_ref().expect("a roll");
    let node_run =
        roll.node_runs.iter().find(|node_run| node_run.node.as_str() == blocked_node).expect("its run");
    assert_eq!(node_run.postponed, 1, "{blocked_node}");
    assert_eq!(watch.order.last(), Some(&blocked_node), "{:?}", watch.order);
    assert!(WORKERS.iter().all(|node| watch.reboots(node) == 1));
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());
}

#[tokio::test(start_paused = true)]
async fn does_not_touch_node_that_stays_blocked() {
    let env = TestEnv::new(&blocking_pdb_scenario(""));
    let blocked_node = node_of_pod(&env, "ledger").await;
    let (view, watch) =
        WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await.finish().await;
    assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
    assert!(
        matches!(node_outcome(&view, &blocked_node), Outcome::Failed(failure) if failure.message.contains("shop/ledger"))
    );
    let done = WORKERS.iter().filter(|node| watch.reboots(node) == 1).count();
    assert_eq!((done, watch.reboots(&blocked_node)), (2, 0), "the others are done");
    assert!(!watch.order.contains(&blocked_node), "it is not even cordoned");
}

#[tokio::test(start_paused = true)]
async fn abort_reverts_current_node_and_all_markers() {
    let env = TestEnv::new("default");
    let mut roll = WatchedRoll::start(&env, &WORKERS, no_canary_options(), flag_confirmation()).await;
    roll.wait_until(|change| {
        matches!(change, RunChange::Child { child, .. } if matches!(child.change,
        RunChange::StepStarted { step: 7, .. }))
    })
    .await;
    roll.send(RunCommand::Abort).await;

    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Aborted, "{}", describe_run(&view));
    assert_eq!(watch.order, ["worker-1"]);
    assert!(WORKERS.iter().all(|node| watch.reboots(node) == 0));
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());
    assert_eq!(
        view.left.iter().filter(|leftover| !leftover.contains("move back")).count(),
        0,
        "{:?}",
        view.left
    );
}

#[tokio::test(start_paused = true)]
async fn drain_only_roll_leaves_nodes_cordoned_unless_aborted() {
    let env = TestEnv::new("default");
    let options = RollOptions { action: RollAction::DrainOnly, ..no_canary_options() };
    let mut roll =
        WatchedRoll::start(&env, &["worker-1", "worker-2"], options.clone(), flag_confirmation()).await;
    roll.wait_until(|change| {
        matches!(change, RunChange::StepEnded { outcome: Outcome::Done(message), .. }
        if message.starts_with("drained"))
    })
    .await;
    roll.send(RunCommand::Abort).await;
    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Aborted, "{}", describe_run(&view));
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());

    let (view, watch) = WatchedRoll::start(&env, &["worker-1", "worker-2"], options, flag_confirmation())
        .await
        .finish()
        .await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!(watch.unrestored_nodes(), ["worker-1", "worker-2"]);
    assert!(watch.reboots("worker-1") + watch.reboots("worker-2") == 0);
}

#[tokio::test(start_paused = true)]
async fn interactive_roll_pauses_after_canary() {
    let env = TestEnv::new("default");
    let confirmation = Confirmation::Typed(WORKERS.len().to_string());
    let mut roll = WatchedRoll::start(&env, &WORKERS, RollOptions::default(), confirmation).await;
    let held = roll.wait_until(|change| matches!(change, RunChange::Held { .. })).await;
    assert!(matches!(held.change, RunChange::Held { why: reason, .. } if reason.contains("canary worker-1")));
    roll.wait_until(|change| matches!(change, RunChange::State { state: RunState::Waiting, .. })).await;
    let next = tokio::time::timeout(Duration::from_mins(10), roll.next_event()).await;
    assert!(next.is_err(), "nothing begins: {next:?}");
    roll.send(RunCommand::Automatic).await;
    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", self::describe_run(&view));
    assert_eq!(watch.order, WORKERS);
}

#[tokio::test(start_paused = true)]
async fn node_interval_can_change_during_roll() {
    let env = TestEnv::new("default");
    let options = RollOptions { node_interval: Duration::from_hours(5), ..no_canary_options() };
    let mut roll = WatchedRoll::start(&env, &WORKERS, options, flag_confirmation()).await;
    roll.wait_until(|change| matches!(change, RunChange::Paced { until: Some(_), .. })).await;
    let before = tokio::time::Instant::now();
    roll.send(RunCommand::Interval { role: PauseRole::Worker, quiet: Duration::from_secs(7) }).await;
    let (view, watch) = roll.finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert!(before.elapsed() < Duration::from_hours(1), "{:?}", before.elapsed());
    assert_eq!(watch.order.len(), 3);
    let roll = view.roll.expect("a roll");
    assert_eq!(roll.options.node_interval, Duration::from_secs(7));
}

/// The process stops mid-roll. Another one resumes both the roll and the node run that was in progress.
#[tokio::test(start_paused = true)]
async fn resumes_interrupted_roll() {
    let env = TestEnv::new("default");
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2", "worker-3"];
    let mut roll = WatchedRoll::start(&env, &nodes, RollOptions::default(), flag_confirmation()).await;
    // Wait until the second node's reboot has been requested.
    let mut reboot_requests = 0;
    while reboot_requests < 2 {
        let event = roll.next_event().await.expect("an event");
        reboot_requests += usize::from(matches!(&event.change, RunChange::Child { child, .. }
            if matches!(child.change, RunChange::RequestSent { .. })));
    }

    // That event precedes the request, which a stop can withdraw until its step has ended.
    roll.wait_until(|change| {
        matches!(change, RunChange::Child { child, .. } if matches!(child.change, RunChange::StepEnded { .. }))
    })
    .await;
    roll.run.cancel.cancel();

    let (view, _) = roll.finish().await;
    assert_eq!(view.state, RunState::Interrupted, "{}", describe_run(&view));
    assert!(view.left.iter().any(|leftover| leftover.contains("cp-3")), "{:?}", view.left);

    let path = journal::directory(&env.backends.settings.state_dir).join(format!("{}.jsonl", view.id));
    let record = journal::read(&path).expect("its journal");
    assert!(record.may_have_sent_request());

    let run = User::new(&env.backends).resume(&record).await.expect("resumed");
    let (view, watch) = WatchedRoll::new(&env, run).finish().await;
    assert_eq!(view.state, RunState::Done, "{}", describe_run(&view));
    assert_eq!((watch.peak_control_planes, watch.peak_workers, watch.roles_overlapped), (1, 1, false));

    let reboots = |node: &str| watch.reboots(node);
    assert_eq!(reboots("cp-2"), 0, "it was done before");
    assert!(reboots("cp-3") <= 1, "the node in progress is not rebooted twice");

    for node in ["cp-1", "worker-1", "worker-2", "worker-3"] {
        assert_eq!(reboots(node), 1, "{node}");
    }
    assert_eq!(watch.unrestored_nodes(), Vec::<&str>::new());

    // A node run cannot be resumed on its own.
    let child = journal::History::open(&env.backends.settings.state_dir)
        .read_all()
        .into_iter()
        .flatten()
        .find(|record| record.header.parent.is_some())
        .expect("a run of a node");
    let failure = session::Proposal::abort(&env.backends, &child).expect_err("refused");
    assert!(failure.message.contains("is part of roll-"), "{failure}");
}
