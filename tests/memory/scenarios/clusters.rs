//! Property test that checks drain predictions against real drains on small random clusters.
//!
//! Owners, PDBs, crashing pods, capacity, taints, cordons and volumes are randomized. The simulator has its
//! own implementation of PDB accounting and scheduling.

use pitstop::domain::forecast::drain::{DrainVerdict, Expectation, Forecast, Replacement};
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::progress::{RunState, RunView};
use pitstop::engine::forecast::{DrainForecast, forecast};
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::scenario::drive_run;
use pitstop_testkit::test_case::TestCase;
use proptest::prelude::*;
use proptest::test_runner::{FileFailurePersistence, RngSeed, TestCaseError, TestRunner};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

/// The default number of clusters. Override it with `PROPTEST_CASES`.
const CASES: u32 = 24;

/// The probability that a run drains two nodes.
const TWO_NODE_PROBABILITY: f64 = 0.25;

/// A workload named `app-N` in namespace `a`.
#[derive(Debug, Clone)]
struct WorkloadSpec {
    kind: &'static str,
    replicas: u8,
    crash: bool,
    spread: bool,
    cpu: Option<&'static str>,
    local: bool,
    /// The PDB's field name, its value, and whether unhealthy pods may always be evicted.
    budget: Option<(&'static str, &'static str, bool)>,
    /// Whether a second PDB selects the same pods.
    overlap: bool,
}

#[derive(Debug, Clone)]
struct ClusterSpec {
    /// Each worker's CPU capacity, whether it is cordoned, and whether it is tainted.
    workers: Vec<(&'static str, bool, bool)>,
    workloads: Vec<WorkloadSpec>,
    drain_two_nodes: bool,
}

fn workload_strategy() -> impl Strategy<Value = WorkloadSpec> {
    let kind = prop::sample::select(vec!["Deployment", "Deployment", "StatefulSet", "Pod"]);
    let cpu = prop::sample::select(vec![None, None, Some("300m"), Some("900m")]);
    let amount =
        prop::sample::select(vec!["0", "1", "1", "2", "3", "\"30%\"", "\"50%\"", "\"80%\"", "\"100%\""]);
    let field = prop::sample::select(vec!["min_available", "max_unavailable"]);
    let budget = prop::option::weighted(0.8, (field, amount, prop::bool::weighted(0.2)));
    let rarely = prop::bool::weighted(0.15);

    (kind, 1..=4_u8, rarely, rarely, cpu, rarely, budget, prop::bool::weighted(0.07)).prop_map(
        |(kind, replicas, crash, spread, cpu, local, budget, overlap)| WorkloadSpec {
            kind,
            replicas: if kind == "Pod" { 1 } else { replicas },
            crash,
            spread,
            cpu,
            local: local && kind == "StatefulSet",
            budget,
            overlap: overlap && budget.is_some(),
        },
    )
}

fn cluster_strategy() -> impl Strategy<Value = ClusterSpec> {
    let cpu = prop::sample::select(vec!["8", "8", "1", "2"]);
    let worker = (cpu, prop::bool::weighted(0.1), prop::bool::weighted(0.1));
    let workers = prop::collection::vec(worker, 1..=3);
    (workers, prop::collection::vec(workload_strategy(), 1..=3), prop::bool::weighted(TWO_NODE_PROBABILITY))
        .prop_map(|(mut workers, workloads, drain_two_nodes)| {
            // The node to drain starts out schedulable.
            workers.insert(0, ("8", false, false));
            ClusterSpec { workers, workloads, drain_two_nodes }
        })
}

impl ClusterSpec {
    fn to_scenario_toml(&self) -> String {
        let mut text = format!("[size]\ncontrol_planes = 1\nworkers = {}\n", self.workers.len());
        for (index, (cpu, cordoned, tainted)) in self.workers.iter().enumerate() {
            let taints = if *tainted { "[\"only=others:NoSchedule\"]" } else { "[]" };
            let name = format!("worker-{}", index + 1);
            let _ = writeln!(
                text,
                "[[node]]\nname = \"{name}\"\ncpu = \"{cpu}\"\ncordoned = {cordoned}\ntaints = {taints}"
            );
        }

        for (index, workload) in self.workloads.iter().enumerate() {
            let WorkloadSpec { kind, replicas, crash, spread, local, .. } = workload;
            let _ = writeln!(
                text,
                "[[workload]]\nkind = \"{kind}\"\nnamespace = \"a\"\nname = \"app-{index}\"\nreplicas = {replicas}\n\
                 crash = {crash}\nspread = {spread}\nclaim = {local}\nlocal = {local}"
            );
            if let Some(cpu) = workload.cpu {
                let _ = writeln!(text, "cpu = \"{cpu}\"");
            }
            if let Some((field, amount, always)) = workload.budget {
                let unhealthy = if always { "AlwaysAllow" } else { "IfHealthyBudget" };
                let _ = writeln!(text, "budget = {{ {field} = {amount}, unhealthy = \"{unhealthy}\" }}");
            }

            if workload.overlap {
                let _ = writeln!(
                    text,
                    "[[budget]]\nnamespace = \"a\"\nname = \"more-{index}\"\nselector = {{ app = \"app-{index}\" }}\n\
                     max_unavailable = 1"
                );
            }
        }
        text
    }

    fn to_test_case(&self) -> TestCase {
        let nodes = if self.drain_two_nodes { "\"worker-1\", \"worker-2\"" } else { "\"worker-1\"" };
        toml::from_str(&format!(
            "about = \"\"\nsim = \"\"\nkind = \"drain\"\nnodes = [{nodes}]\n\
             drain = {{ force = true, delete_emptydir_data = true, timeout = \"4m\" }}"
        ))
        .expect("a scenario")
    }
}

/// Returns the pods in namespace `a`, keyed by UID.
fn pods_by_uid(env: &TestEnv) -> BTreeMap<String, Value> {
    let all = env.sim.store().list(&PODS, Some("a"));
    all.iter()
        .map(|pod| (pod["metadata"]["uid"].as_str().unwrap_or_default().to_owned(), (**pod).clone()))
        .collect()
}

/// Returns the number of unscheduled pods per app.
fn count_unscheduled(pods: &BTreeMap<String, Value>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for pod in pods.values().filter(|pod| pod["spec"]["nodeName"].as_str().unwrap_or_default().is_empty()) {
        *counts.entry(app_label(pod)).or_default() += 1;
    }
    counts
}

fn app_label(pod: &Value) -> String {
    pod["metadata"]["labels"]["app"].as_str().unwrap_or_default().to_owned()
}

async fn check_drain(spec: &ClusterSpec) -> Result<(), TestCaseError> {
    let case = spec.to_test_case();
    let env = TestEnv::new(&spec.to_scenario_toml());
    let request = pitstop_testkit::scenario::build_request(&case);
    let prediction =
        forecast(&env.backends.cluster, &request.nodes, &request.drain).await.expect("a forecast");
    let before = pods_by_uid(&env);
    let view = run_drain(&case, &env, &request).await;
    // Give the last replacement pods time to be created and scheduled.
    tokio::time::sleep(Duration::from_secs(30)).await;
    let after = pods_by_uid(&env);
    compare_prediction(&prediction, &view, &before, &after)
}

async fn run_drain(case: &TestCase, env: &TestEnv, request: &Request) -> RunView {
    let run = User::new(&env.backends).begin(request).await.run;
    drive_run("a small cluster", case, env, run).await
}

fn compare_prediction(
    prediction: &DrainForecast,
    view: &RunView,
    before: &BTreeMap<String, Value>,
    after: &BTreeMap<String, Value>,
) -> Result<(), TestCaseError> {
    let verdict = prediction.verdict();
    let steps: Vec<String> =
        view.steps.iter().map(|step| format!("{} {:?}", step.step.kind.name(), step.state)).collect();
    let details =
        || format!("foretold: {}\n{:#?}\n{}", verdict.describe(), prediction.nodes, steps.join("\n"));

    match &verdict {
        DrainVerdict::Finishes | DrainVerdict::Waits { .. } => {
            prop_assert!(view.state == RunState::Done, "{}", details());
        }
        DrainVerdict::Blocked { .. } => prop_assert!(view.state == RunState::Failed, "{}", details()),
        DrainVerdict::Unclear { .. } => {}
    }

    // A drain that would take an application down is refused before its first cordon.
    if prediction.pods().any(|pod| pod.avoided_outage().is_some()) {
        prop_assert!(before.keys().all(|uid| after.contains_key(uid)), "a pod went\n{}", details());
        return Ok(());
    }

    // Nodes after the first blocked one are not attempted.
    let tried = prediction.nodes.iter().take_while(|node| !node.verdict.is_blocked()).count() + 1;
    if prediction.nodes.iter().take(tried).any(|node| matches!(node.verdict, DrainVerdict::Unclear { .. })) {
        return Ok(());
    }

    // Check only the first node. On later nodes its replacement pods, whose names are unknown, compete for
    // the same disruptions.
    for pod in prediction.nodes.iter().take(1).flat_map(|node| &node.pods) {
        let exists = after.contains_key(pod.pod.uid.as_str());
        match &pod.expectation {
            Expectation::Blocked { .. } => prop_assert!(exists, "{} went\n{}", pod.pod, details()),
            Expectation::Moves | Expectation::Waits { .. } => {
                // A pod that has no other place stays while the drain cannot finish.
                let has_no_place = matches!(pod.replacement, Replacement::Nowhere { .. });
                let may_stay = has_no_place && prediction.nodes[0].verdict.is_blocked();
                prop_assert!(!exists || may_stay, "{} stayed\n{}", pod.pod, details());
            }
            Expectation::Unclear { .. } | Expectation::Stays => {}
        }
    }

    if tried <= prediction.nodes.len() && prediction.nodes.len() > 1 {
        return Ok(());
    }
    compare_scheduling(prediction, before, after, &details)
}

/// Checks the prediction of unschedulable replacement pods against the actual result.
fn compare_scheduling(
    prediction: &DrainForecast,
    before: &BTreeMap<String, Value>,
    after: &BTreeMap<String, Value>,
    details: &dyn Fn() -> String,
) -> Result<(), TestCaseError> {
    let apps_where = |predicate: fn(&Replacement) -> bool| -> BTreeSet<String> {
        let pods = prediction.nodes.iter().flat_map(|node| &node.pods);
        // For a pod that has stayed, the forecast shows what would have followed.
        let has_left = |pod: &&Forecast| !after.contains_key(pod.pod.uid.as_str());
        let found = pods.filter(has_left).filter(|pod| predicate(&pod.replacement));
        found.filter_map(|pod| before.get(pod.pod.uid.as_str())).map(app_label).collect()
    };
    let unschedulable = apps_where(|replacement| matches!(replacement, Replacement::Nowhere { .. }));
    let uncertain = apps_where(|replacement| matches!(replacement, Replacement::Unclear { .. }));

    // Which of several competing pods stays unschedulable depends on timing, so check only whether any does.
    let total_unscheduled = |pods: &BTreeMap<String, Value>| count_unscheduled(pods).values().sum::<usize>();
    let has_new_unscheduled = total_unscheduled(after) > total_unscheduled(before);
    prop_assert!(
        !has_new_unscheduled || !unschedulable.is_empty() || !uncertain.is_empty(),
        "no place\n{}",
        details()
    );
    prop_assert!(
        has_new_unscheduled || unschedulable.is_empty(),
        "{:?} found a place\n{}",
        unschedulable,
        details()
    );
    Ok(())
}

#[test]
fn drain_matches_prediction() {
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|text| text.parse().ok()).unwrap_or(CASES);
    let config = ProptestConfig {
        cases,
        max_shrink_iters: 48,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: Some(Box::new(FileFailurePersistence::Direct(
            "tests/memory/scenarios/clusters.seeds",
        ))),
        ..ProptestConfig::default()
    };

    let result = TestRunner::new(config).run(&cluster_strategy(), |spec| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .expect("a runtime");
        runtime.block_on(check_drain(&spec)).map_err(|error| match error {
            TestCaseError::Fail(reason) => {
                TestCaseError::fail(format!("{reason}\n{}", spec.to_scenario_toml()))
            }
            reject @ TestCaseError::Reject(_) => reject,
        })
    });

    if let Err(error) = result {
        panic!("{error}");
    }
}
