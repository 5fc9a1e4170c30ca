//! Rolls with `--if-needed`, over SSH and through pods: which nodes they reboot, in which order, and what
//! they leave.

use super::network::Network;
use super::spec::SMALL;
use super::{RunDriver, bobs_backends, find_record, start_run, take_over};
use pitstop::domain::cluster::node::annotation::REBOOT_INEFFECTIVE;
use pitstop::domain::run::result::RunResult;
use pitstop::domain::{
    FailureKind, Kind, LockChoice, NodeName, Outcome, Policy, Request, RollOptions, RunState, RunView,
    StepKind, StepState,
};
use pitstop::engine::needed::UNDETERMINED;
use pitstop::engine::plan::select::prepare_selected;
use pitstop::engine::prepare::Readiness;
use pitstop::engine::remote_runs::list_runs;
use pitstop::engine::{Backends, Caller, CommandSpec, Prepared};
use pitstop::sim::host::HostFaults;
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::User;
use pitstop_testkit::console::block_on_paused;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

const DAY: u64 = 86_400;

/// Defines a test that runs once over each transport, in a cluster built from the scenario.
macro_rules! over_both_transports {
    ($name:ident, $scenario:expr) => {
        mod $name {
            use super::*;

            #[tokio::test(start_paused = true)]
            async fn over_ssh() {
                Box::pin($name(TestEnv::new($scenario))).await;
            }

            #[tokio::test(start_paused = true)]
            async fn through_pods() {
                Box::pin($name(TestEnv::new($scenario).via_pod())).await;
            }
        }
    };
}

fn node_names(env: &TestEnv) -> Vec<String> {
    env.nodes().iter().map(|node| node["metadata"]["name"].as_str().expect("a name").to_owned()).collect()
}

fn roll_all(env: &TestEnv) -> Request {
    let options = RollOptions { if_needed: true, canary: false, ..RollOptions::default() };
    let nodes = node_names(env).iter().map(|name| NodeName::from(name.as_str())).collect();
    Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) }
}

fn update_host(env: &TestEnv, node: &str, change: impl FnOnce(&mut HostFaults)) {
    env.sim.host(node).expect("a host").update_faults(change);
}

fn mark(env: &TestEnv, node: &str, days_ago: u64) {
    update_host(env, node, |host| (host.reboot_required, host.pending_for) = (true, days_ago * DAY));
}

/// Returns each node once per reboot.
fn reboots(env: &TestEnv) -> Vec<String> {
    let count = |name: &str| env.sim.machine(name).expect("a machine").reboots() as usize;
    node_names(env).into_iter().flat_map(|name| vec![name.clone(); count(&name)]).collect()
}

fn cordon_order(env: &TestEnv) -> Vec<String> {
    let log = env.sim.store().audit_log();
    let cordons = log.iter().filter(|entry| entry.body["spec"]["unschedulable"] == true && entry.code < 300);
    cordons.map(|entry| entry.path.rsplit('/').next().expect("a node").to_owned()).collect()
}

fn created_pods(env: &TestEnv) -> usize {
    let log = env.sim.store().audit_log();
    let created = log.iter().filter(|entry| entry.path.ends_with("/pods") && entry.code == 201);
    created.filter(|entry| !entry.query.contains("dryRun")).count()
}

/// Finishes a run, and asserts its final state and that it left neither a pod nor the lock.
async fn finish(env: &TestEnv, run: RunDriver, expected: RunState) -> (RunView, Vec<String>) {
    let (view, warnings) = run.finish().await;
    let states: Vec<_> = view.steps.iter().map(|step| (step.step.kind, &step.state)).collect();
    assert_eq!(view.state, expected, "{warnings:?} {states:?}");
    assert!(view.left.is_empty() && env.host_pods().is_empty(), "{:?}", view.left);
    assert_eq!(env.backends.cluster.fetch_lease("kube-system").await.expect("readable"), None);
    (view, warnings)
}

/// Runs a roll with an empty state directory, as a Job does.
async fn nightly(env: &TestEnv, expected: RunState) -> (RunView, Vec<String>) {
    let state = tempfile::tempdir().expect("a directory");
    let mut backends = env.backends.clone();
    backends.settings.state_dir = state.path().to_owned();
    finish(env, start_run(&backends, &roll_all(env)).await, expected).await
}

async fn plan(env: &TestEnv, backends: &Backends) -> Prepared {
    prepare_selected(backends, &Policy::default(), &roll_all(env), &Caller::Plan).await.expect("a plan")
}

fn failure_kind(view: &RunView) -> Option<FailureKind> {
    view.steps.iter().find_map(|step| match &step.state {
        StepState::Ended(Outcome::Failed(failure), _) => Some(failure.kind),
        _ => None,
    })
}

/// Adds a pod without a controller, which makes the drain forecast of `node` fail.
fn add_bare_pod(env: &TestEnv, node: &str) {
    let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "busybox:1.37"}]});
    let metadata = json!({"name": "bare", "namespace": "default"});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    env.sim.store().create(&PODS, pod).expect("a pod");
}

over_both_transports!(reboots_the_longest_waiting_first_and_the_leader_last, SMALL);
async fn reboots_the_longest_waiting_first_and_the_leader_last(env: TestEnv) {
    for (node, days_ago) in [("cp-1", 9), ("cp-2", 1), ("cp-3", 2), ("worker-1", 3)] {
        mark(&env, node, days_ago);
    }
    update_host(&env, "worker-2", |host| (host.reboot_hint, host.pending_for) = (true, 20 * DAY));
    let (view, _) = nightly(&env, RunState::Done).await;
    assert_eq!(cordon_order(&env), ["cp-3", "cp-2", "cp-1", "worker-2", "worker-1"]);
    assert!(view.has_completed(StepKind::Backup));
    nightly(&env, RunState::Done).await;
    assert_eq!(reboots(&env), ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2"]);
}

over_both_transports!(nothing_to_do_leaves_nothing, SMALL);
async fn nothing_to_do_leaves_nothing(mut env: TestEnv) {
    add_bare_pod(&env, "worker-1");
    update_host(&env, "worker-2", |host| host.installed_kernels = Some(Vec::new()));
    let argv = vec!["false".to_owned()];
    env.backends.settings.service.before = Some(CommandSpec { argv, timeout: Duration::from_hours(1000) });
    let (view, warnings) = nightly(&env, RunState::Done).await;
    assert_eq!(RunResult::of(&view).summary(), "no node needs a reboot (5 checked)");
    assert!(warnings.is_empty() && reboots(&env).is_empty(), "{warnings:?}");
    let log = env.sim.store().audit_log();
    let patches =
        log.iter().filter(|entry| entry.path.starts_with("/api/v1/nodes/") && !entry.body.is_null());
    assert_eq!(patches.count(), 0);
    assert!(!env.backends.settings.snapshot_dir.exists());
    assert!(list_runs(&env.backends).await.expect("readable").is_empty());
}

over_both_transports!(nodes_that_need_nothing_cannot_refuse_the_roll, "minimal");
async fn nodes_that_need_nothing_cannot_refuse_the_roll(env: TestEnv) {
    // Neither this pod nor the only control-plane node can be part of a roll without further flags.
    add_bare_pod(&env, "worker-1");
    mark(&env, "worker-2", 1);
    let prepared = plan(&env, &env.backends).await;
    assert_eq!(prepared.readiness(), Readiness::Ready, "{:?}", prepared.refusals);
    let (view, _) = nightly(&env, RunState::Done).await;
    assert!(!view.has_completed(StepKind::Backup));
    mark(&env, "cp-1", 1);
    let (view, _) = nightly(&env, RunState::Failed).await;
    assert_eq!(failure_kind(&view), Some(FailureKind::Denied), "the outage was not accepted");
    assert_eq!(reboots(&env), ["worker-2"]);
}

over_both_transports!(unknown_is_neither_needed_nor_hidden, SMALL);
async fn unknown_is_neither_needed_nor_hidden(env: TestEnv) {
    update_host(&env, "worker-1", |host| host.installed_kernels = Some(vec!["9.9.0-custom".to_owned()]));
    mark(&env, "worker-2", 1);
    let (view, warnings) = nightly(&env, RunState::Done).await;
    let skipped = &view.roll.as_ref().expect("a roll").left_alone;
    assert!(matches!(&skipped[..], [entry] if entry.node.as_str() == "worker-1"), "{skipped:?}");
    assert!(
        warnings.iter().any(|text| text.contains("worker-1") && text.contains("unknown")),
        "{warnings:?}"
    );
    let (view, _) = nightly(&env, RunState::Failed).await;
    assert_eq!(failure_kind(&view), Some(FailureKind::Denied));
    assert_eq!(reboots(&env), ["worker-2"]);
}

over_both_transports!(a_need_that_outlasts_the_reboot_is_reported_once, SMALL);
async fn a_need_that_outlasts_the_reboot_is_reported_once(env: TestEnv) {
    update_host(&env, "worker-1", |host| {
        host.kernel = Some("6.8.0-40-generic".to_owned());
        host.installed_kernels = Some(vec!["6.8.0-40-generic".to_owned(), "6.8.0-41-generic".to_owned()]);
    });
    let is_annotated =
        || env.nodes().iter().any(|node| node["metadata"]["annotations"][REBOOT_INEFFECTIVE].is_string());
    let (view, warnings) = nightly(&env, RunState::Done).await;
    assert!(RunResult::of(&view).summary().ends_with("still needed on worker-1"), "{warnings:?}");
    assert!(is_annotated());

    let (view, warnings) = nightly(&env, RunState::Done).await;
    assert!(RunResult::of(&view).summary().contains("skipping worker-1") && warnings.is_empty());
    assert_eq!(reboots(&env), ["worker-1"]);

    mark(&env, "worker-1", 0);
    update_host(&env, "worker-1", |host| host.installed_kernels = None);
    nightly(&env, RunState::Done).await;
    assert_eq!(reboots(&env), ["worker-1", "worker-1"], "a new reason");
    assert!(!is_annotated());
}

over_both_transports!(a_resume_elsewhere_continues_the_same_list, SMALL);
async fn a_resume_elsewhere_continues_the_same_list(env: TestEnv) {
    mark(&env, "worker-1", 1);
    mark(&env, "worker-2", 2);
    let mut first = start_run(&env.backends, &roll_all(&env)).await;
    first.wait_for_step(StepKind::NodeRun).await;

    while reboots(&env).is_empty() {
        first.next_event().await.expect("it reboots a node");
    }
    first.run.cancel.cancel();

    let (view, _) = first.finish().await;
    mark(&env, "cp-2", 5);
    let bob = bobs_backends(&env);
    let record = find_record(&bob, view.id.as_str()).await.expect("the copy");
    finish(&env, take_over(&bob, &record, false).await.expect("taken over"), RunState::Done).await;
    assert_eq!(reboots(&env), ["worker-1", "worker-2"]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_someone_else_has_rebooted_is_skipped() {
    let env = TestEnv::new(SMALL);
    mark(&env, "worker-1", 2);
    mark(&env, "worker-2", 1);
    let mut first = start_run(&env.backends, &roll_all(&env)).await;
    first.wait_for_step(StepKind::Taint).await;
    first.run.cancel.cancel();
    let (view, _) = first.finish().await;
    env.sim.machine("worker-2").expect("a machine").reboot();
    tokio::time::sleep(Duration::from_mins(5)).await;
    let record = find_record(&env.backends, view.id.as_str()).await.expect("the journal");
    finish(&env, take_over(&env.backends, &record, false).await.expect("taken over"), RunState::Done).await;
    assert_eq!(reboots(&env), ["worker-1", "worker-2"]);
}

/// Starts a roll through pods and freezes its process once it has created one. Returns the run and its
/// network.
async fn freeze_during_the_query(env: &TestEnv) -> (RunDriver, Network) {
    let mut network = Network::default();
    network.suspend_after_write = Some("/pods");
    let mut ann = env.backends.clone();
    ann.cluster = network.cluster(&env.sim);
    ann.hosts = None;
    ann.apply_host_access();
    // Admission tries a host pod as a dry run, which would already suspend the network.
    let prepared = User::new(&env.backends).prepare(&roll_all(env)).await.expect("a plan");
    let run = User::new(&ann).begin_prepared(&prepared).await.expect("a run");
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(!env.host_pods().is_empty());
    (run, network)
}

#[test]
fn the_pods_of_a_killed_query_are_removed_by_a_resume_an_abort_or_the_next_roll() {
    for aborts in [Some(false), Some(true), None] {
        block_on_paused(Box::pin(async {
            let env = TestEnv::new(SMALL).via_pod();
            mark(&env, "worker-2", 1);

            let (first, _network) = freeze_during_the_query(&env).await;
            let bob = bobs_backends(&env);
            let run = if let Some(aborts) = aborts {
                let record = find_record(&bob, first.run.id.as_str()).await.expect("the copy");
                take_over(&bob, &record, aborts).await.expect("taken over")
            } else {
                start_run(&bob, &Request { lock: LockChoice::Adopt, ..roll_all(&env) }).await
            };

            let is_aborted = aborts == Some(true);
            finish(&env, run, if is_aborted { RunState::Aborted } else { RunState::Done }).await;
            assert_eq!(reboots(&env).len(), usize::from(!is_aborted), "{aborts:?}");
        }));
    }
}

#[tokio::test(start_paused = true)]
async fn a_plan_creates_no_pod_and_a_run_only_a_few_at_a_time() {
    let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 12\n").via_pod();
    mark(&env, "worker-2", 1);

    let read_only = Backends { cluster: env.backends.cluster.read_only(), ..env.backends.clone() };
    for backends in [&env.backends, &read_only] {
        assert_eq!(plan(&env, backends).await.selection, [UNDETERMINED]);
    }
    assert_eq!(created_pods(&env), 0);

    let mut run = start_run(&env.backends, &roll_all(&env)).await;
    let mut peak = 0;
    while run.view.as_ref().is_none_or(RunView::is_query) {
        run.next_event().await.expect("it selects a node");
        peak = peak.max(env.host_pods().len());
    }
    assert!((2..=5).contains(&peak), "{peak}");
    assert_eq!(run.view().nodes, [NodeName::from("worker-2")]);
}

#[tokio::test(start_paused = true)]
async fn a_plan_over_ssh_lists_the_nodes() {
    let env = TestEnv::new(SMALL);
    assert!(plan(&env, &env.backends).await.has_nothing_to_do());
    mark(&env, "worker-1", 1);
    mark(&env, "worker-2", 2);
    let prepared = plan(&env, &env.backends).await;
    assert_eq!(NodeName::list(&prepared.plan.nodes), "worker-2 worker-1");
    assert!(prepared.forecast.is_some() && prepared.selection[1].contains("/run/reboot-required"));
    let without_ssh = Backends { hosts: None, ..env.backends.clone() };
    let refusals = plan(&env, &without_ssh).await.refusals;
    assert!(refusals.iter().any(|refusal| refusal.to_line().contains("--via pod")), "{refusals:?}");
}
