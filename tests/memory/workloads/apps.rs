//! Tests for workload recovery: a run waits for each node's evicted workloads to become Ready and stops if
//! they do not.

use pitstop::domain::cluster::state::ClusterState;
use pitstop::domain::forecast::options::DrainOptions;
use pitstop::domain::health::finding::Severity;
use pitstop::domain::health::gate::GateId;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{
    Outcome, RunChange, RunCommand, RunState, RunView, StepState, StepView,
};
use pitstop::domain::run::roll::RollOptions;
use pitstop::engine::gate::{CheckPurpose, GateInput, current_findings, evaluate_checks};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;

/// Simulates a registry outage, in which running pods are unaffected but new ones take hours to start.
const REGISTRY_OUTAGE: &str = r#"
[size]
control_planes = 1
workers = 4
[[workload]]
kind = "Deployment"
namespace = "web"
name = "orders"
replicas = 3
spread = true
port = 8080
start = "3h"
"#;

/// Two Deployments with one pod per worker, each with a PDB that allows one disruption.
const ON_EACH_WORKER: &str = r#"
[size]
control_planes = 1
workers = 3
[[workload]]
kind = "Deployment"
namespace = "guard"
name = "alpha"
replicas = 3
spread = true
budget = { max_unavailable = 1 }
[[workload]]
kind = "Deployment"
namespace = "guard"
name = "beta"
replicas = 3
spread = true
budget = { max_unavailable = 1 }
"#;

fn build_request(kind: Kind, nodes: &[&str]) -> Request {
    let nodes = nodes.iter().map(|name| (*name).into()).collect();
    let options = RollOptions { canary: false, ..RollOptions::default() };
    let roll = (kind == Kind::Roll).then(|| Box::new(options));
    Request { roll, ..Request::new(kind, nodes) }
}

/// Runs `request` as `--yes` would, with no user to respond if the run pauses on a warning or fails.
async fn run_unattended(env: &TestEnv, request: &Request) -> RunView {
    let is_roll = request.kind == Kind::Roll;
    let mut run = User::new(&env.backends).automatic(is_roll).begin(request).await;
    while let Some(event) = run.next_event().await {
        let RunChange::State { state: state @ (RunState::Waiting | RunState::Failed), .. } = event.change
        else {
            continue;
        };
        let view = run.view();
        let is_warned = |step: &StepView| matches!(step.state, StepState::Ended(Outcome::Warned(_), _));
        let should_confirm = state == RunState::Waiting && !is_roll && !view.steps.iter().any(is_warned);
        match view.current().filter(|_| should_confirm) {
            Some(step) => run.send(RunCommand::Confirm(step)).await,
            None => run.abandon(),
        }
    }
    run.view.expect("a plan")
}

fn outcomes(view: &RunView, kind: StepKind) -> Vec<Outcome> {
    let steps = view.steps.iter().filter(|step| step.step.kind == kind);
    steps
        .filter_map(|step| match &step.state {
            StepState::Ended(outcome, _) => Some(outcome.clone()),
            _ => None,
        })
        .collect()
}

/// Counts the Ready pods whose `app` label is `name`.
fn count_ready_pods(env: &TestEnv, name: &str) -> usize {
    let pods = env.sim.store().list(&pitstop::sim::store::resources::PODS, None);
    let is_ready = |pod: &&std::sync::Arc<serde_json::Value>| {
        let conditions = pod["status"]["conditions"].as_array();
        let mut conditions = conditions.into_iter().flatten();
        pod["metadata"]["labels"]["app"] == name
            && conditions.any(|item| item["type"] == "Ready" && item["status"] == "True")
    };
    pods.iter().filter(is_ready).count()
}

#[tokio::test(start_paused = true)]
async fn roll_stops_while_workload_is_under_replicated() {
    let env = TestEnv::new(REGISTRY_OUTAGE);
    let view =
        run_unattended(&env, &build_request(Kind::Roll, &["worker-1", "worker-2", "worker-3", "worker-4"]))
            .await;
    assert_ne!(view.state, RunState::Done);
    assert_eq!(count_ready_pods(&env, "orders"), 2, "the other pods keep running");

    let reason = view.held.expect("a reason for stopping");
    assert!(reason.contains("Deployment web/orders has 2/3 pods Ready"), "{reason}");
    assert!(reason.contains("describe pod orders-"), "includes a hint: {reason}");

    let input = GateInput::fetch(&env.backends, None, CheckPurpose::Check).await;
    let gates = evaluate_checks(&input);
    let told = gates.iter().find(|gate| gate.name == "applications").expect("a gate");
    assert!(told.evidence.contains("web/orders has 2/3 pods Ready"), "{}", told.evidence);

    let cluster = &env.backends.cluster;
    let nodes = cluster.list_nodes().await.expect("nodes");
    let pods = cluster.list_pods().await.expect("pods");
    let watched = ClusterState::from_rows(nodes, pods.all().cloned(), Vec::new());
    let (findings, _) = current_findings(
        &watched,
        &pitstop::engine::gate::PolledChecks::default(),
        &env.backends.settings,
        input.clock,
    );

    assert!(
        findings.iter().any(|item| item.offender.name == "orders"),
        "the console reports it too: {findings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn drain_stops_on_under_replicated_workload_unless_accepted() {
    let nodes = ["worker-1", "worker-2", "worker-3"];
    let env = TestEnv::new(REGISTRY_OUTAGE);
    let view = run_unattended(&env, &build_request(Kind::Drain, &nodes)).await;
    assert_eq!(view.state, RunState::Interrupted);
    assert_eq!(count_ready_pods(&env, "orders"), 2);
    assert!(matches!(&outcomes(&view, StepKind::WorkloadRecovery)[..], [.., Outcome::Warned(_)]));

    let env = TestEnv::new(REGISTRY_OUTAGE);
    let accept = [("applications".to_owned(), "a test cluster".to_owned())].into();
    let view = run_unattended(&env, &Request { accept, ..build_request(Kind::Drain, &nodes) }).await;
    assert_eq!(view.state, RunState::Done);
    assert!(count_ready_pods(&env, "orders") < 2);

    let accepted = view.steps.iter().flat_map(|step| &step.gates).any(|gate| {
        matches!(&gate.verdict, pitstop::domain::health::gate::Verdict::Accepted(reason) if reason == "a test cluster")
    });
    assert!(accepted, "the reason is reported");
}

#[tokio::test(start_paused = true)]
async fn run_continues_when_pdb_allows_disruption_and_pods_recover() {
    let env = TestEnv::new(ON_EACH_WORKER);
    for request in
        [build_request(Kind::Reboot, &["worker-3"]), build_request(Kind::Roll, &["worker-1", "worker-2"])]
    {
        let view = run_unattended(&env, &request).await;
        assert_eq!(
            (view.state, &view.held),
            (RunState::Done, &None),
            "{:?}",
            outcomes(&view, StepKind::Predict)
        );
        assert_eq!((count_ready_pods(&env, "alpha"), count_ready_pods(&env, "beta")), (3, 3));
    }
}

/// A single-replica Deployment whose PDB never allows an eviction.
const BLOCKING_PDB: &str = r#"
[size]
control_planes = 1
workers = 2
[[workload]]
kind = "Deployment"
namespace = "data"
name = "ledger"
node_selector = { "kubernetes.io/hostname" = "worker-1" }
budget = { max_unavailable = 0 }
"#;

#[tokio::test(start_paused = true)]
async fn blocked_drain_stops_every_run_kind_before_cordon() {
    assert_eq!(GateId::DrainBlocked.weight(), Severity::StopsUnlessAccepted);
    for kind in [Kind::Drain, Kind::Reboot, Kind::Roll] {
        let env = TestEnv::new(BLOCKING_PDB);
        let view = run_unattended(&env, &build_request(kind, &["worker-1"])).await;
        assert_ne!(view.state, RunState::Done, "{kind}");
        let node = env.nodes().into_iter().find(|node| node["metadata"]["name"] == "worker-1").expect("it");
        assert_eq!(node["spec"]["unschedulable"], serde_json::Value::Null, "{kind}: nothing is touched");
    }
}

#[tokio::test(start_paused = true)]
async fn waits_for_workloads_after_last_node_and_parallel_drains() {
    let single = REGISTRY_OUTAGE.replace("replicas = 3\nspread = true", "replicas = 1");
    for parallel in [1, 2] {
        let env = TestEnv::new(&single);
        let pods = env.sim.store().list(&pitstop::sim::store::resources::PODS, None);
        let pod = pods.iter().find(|pod| pod["metadata"]["labels"]["app"] == "orders").expect("its pod");
        let last = pod["spec"]["nodeName"].as_str().expect("its node");
        let first = if last == "worker-1" { "worker-2" } else { "worker-1" };
        let drain = DrainOptions { parallel, ..DrainOptions::default() };
        let view =
            run_unattended(&env, &Request { drain, ..build_request(Kind::Drain, &[first, last]) }).await;
        let outcomes = outcomes(&view, StepKind::WorkloadRecovery);
        let Some(Outcome::Warned(reason)) = outcomes.last() else { panic!("{parallel}: {outcomes:?}") };
        assert!(reason.contains("Deployment web/orders has 0/1 pods Ready"), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn workload_pinned_to_drained_node_is_reported_without_blocking() {
    let env = TestEnv::new(&BLOCKING_PDB.replace("budget = { max_unavailable = 0 }", ""));
    let view = run_unattended(&env, &build_request(Kind::Drain, &["worker-2", "worker-1"])).await;
    let outcomes = outcomes(&view, StepKind::WorkloadRecovery);
    assert_eq!(view.state, RunState::Done, "{outcomes:?}");
    let Some(Outcome::Done(message)) = outcomes.last() else { panic!("{outcomes:?}") };
    assert!(message.contains("Deployment data/ledger (0/1 pods Ready)"), "{message}");
}
