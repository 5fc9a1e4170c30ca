//! Property test that checks drain predictions against real drains on small random clusters.
//!
//! Owners, PDBs, crashing pods, capacity, taints, cordons and volumes are randomized. The simulator has its own
//! implementation of PDB accounting and scheduling.

use crate::stage::{self, Stage, follow};
use crate::story::Story;
use pitstop::domain::config::Policy;
use pitstop::domain::forecast::{DrainVerdict, Expectation, Forecast, Replacement};
use pitstop::domain::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::ids::OpId;
use pitstop::domain::run::{RunState, RunView};
use pitstop::engine::forecast::{DrainForecast, forecast};
use pitstop::engine::{PlanInput, plan, start};
use pitstop::sim::store::resources::PODS;
use proptest::prelude::*;
use proptest::test_runner::{FileFailurePersistence, TestCaseError, TestRunner};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

/// The default number of clusters. Override it with `PROPTEST_CASES`.
const CASES: u32 = 24;

/// The probability that a run drains two nodes.
const BOTH: f64 = 0.25;

/// A workload named `app-N` in namespace `a`.
#[derive(Debug, Clone)]
struct Load {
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
struct Small {
    /// Each worker's CPU capacity, whether it is cordoned, and whether it is tainted.
    workers: Vec<(&'static str, bool, bool)>,
    loads: Vec<Load>,
    both: bool,
}

fn load() -> impl Strategy<Value = Load> {
    let kind = prop::sample::select(vec!["Deployment", "Deployment", "StatefulSet", "Pod"]);
    let cpu = prop::sample::select(vec![None, None, Some("300m"), Some("900m")]);
    let amount =
        prop::sample::select(vec!["0", "1", "1", "2", "3", "\"30%\"", "\"50%\"", "\"80%\"", "\"100%\""]);
    let field = prop::sample::select(vec!["min_available", "max_unavailable"]);
    let budget = prop::option::weighted(0.8, (field, amount, prop::bool::weighted(0.2)));
    let odd = prop::bool::weighted(0.15);
    (kind, 1..=4_u8, odd, odd, cpu, odd, budget, prop::bool::weighted(0.07)).prop_map(
        |(kind, replicas, crash, spread, cpu, local, budget, overlap)| Load {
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

fn small() -> impl Strategy<Value = Small> {
    let cpu = prop::sample::select(vec!["8", "8", "1", "2"]);
    let worker = (cpu, prop::bool::weighted(0.1), prop::bool::weighted(0.1));
    let workers = prop::collection::vec(worker, 1..=3);
    (workers, prop::collection::vec(load(), 1..=3), prop::bool::weighted(BOTH)).prop_map(
        |(mut workers, loads, both)| {
            // The node to drain starts out schedulable.
            workers.insert(0, ("8", false, false));
            Small { workers, loads, both }
        },
    )
}

impl Small {
    fn text(&self) -> String {
        let mut text = format!("[size]\ncontrol_planes = 1\nworkers = {}\n", self.workers.len());
        for (at, (cpu, cordoned, tainted)) in self.workers.iter().enumerate() {
            let taints = if *tainted { "[\"only=others:NoSchedule\"]" } else { "[]" };
            let name = format!("worker-{}", at + 1);
            let _ = writeln!(
                text,
                "[[node]]\nname = \"{name}\"\ncpu = \"{cpu}\"\ncordoned = {cordoned}\ntaints = {taints}"
            );
        }
        for (at, load) in self.loads.iter().enumerate() {
            let Load { kind, replicas, crash, spread, local, .. } = load;
            let _ = writeln!(
                text,
                "[[workload]]\nkind = \"{kind}\"\nnamespace = \"a\"\nname = \"app-{at}\"\nreplicas = {replicas}\n\
                 crash = {crash}\nspread = {spread}\nclaim = {local}\nlocal = {local}"
            );
            if let Some(cpu) = load.cpu {
                let _ = writeln!(text, "cpu = \"{cpu}\"");
            }
            if let Some((field, amount, always)) = load.budget {
                let unhealthy = if always { "AlwaysAllow" } else { "IfHealthyBudget" };
                let _ = writeln!(text, "budget = {{ {field} = {amount}, unhealthy = \"{unhealthy}\" }}");
            }
            if load.overlap {
                let _ = writeln!(
                    text,
                    "[[budget]]\nnamespace = \"a\"\nname = \"more-{at}\"\nselector = {{ app = \"app-{at}\" }}\n\
                     max_unavailable = 1"
                );
            }
        }
        text
    }

    fn story(&self) -> Story {
        let nodes = if self.both { "\"worker-1\", \"worker-2\"" } else { "\"worker-1\"" };
        toml::from_str(&format!(
            "about = \"\"\nsim = \"\"\nkind = \"drain\"\nnodes = [{nodes}]\n\
             drain = {{ force = true, delete_emptydir_data = true, timeout = \"4m\" }}"
        ))
        .expect("a story")
    }
}

/// Returns the pods in namespace `a`, keyed by UID.
fn pods(stage: &Stage) -> BTreeMap<String, Value> {
    let all = stage.sim.store().list(&PODS, Some("a"));
    all.iter()
        .map(|pod| (pod["metadata"]["uid"].as_str().unwrap_or_default().to_owned(), (**pod).clone()))
        .collect()
}

/// Returns the number of unscheduled pods per app.
fn unplaced(pods: &BTreeMap<String, Value>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for pod in pods.values().filter(|pod| pod["spec"]["nodeName"].as_str().unwrap_or_default().is_empty()) {
        *counts.entry(app(pod)).or_default() += 1;
    }
    counts
}

fn app(pod: &Value) -> String {
    pod["metadata"]["labels"]["app"].as_str().unwrap_or_default().to_owned()
}

async fn drain(small: &Small) -> Result<(), TestCaseError> {
    let story = small.story();
    let stage = Stage::new(&small.text());
    let request = stage::request(&story);
    let facts = PlanInput::read(&stage.backends).await.expect("facts");
    let told = forecast(&stage.backends.cluster, &request.nodes, &request.drain).await.expect("a forecast");
    let before = pods(&stage);
    let view = run(&story, &stage, &request, &facts).await;
    // Give the last replacement pods time to be created and scheduled.
    tokio::time::sleep(Duration::from_secs(30)).await;
    let after = pods(&stage);
    compare(&told, &view, &before, &after)
}

async fn run(story: &Story, stage: &Stage, request: &Request, facts: &PlanInput) -> RunView {
    let world = GuardInput::of(&facts.cluster);
    let permit =
        grant(&Policy::default(), request, world, Confirmation::Flag { context: None }).expect("a permit");
    let run = start(stage.backends.clone(), plan(request, facts), permit, OpId(1), true);
    follow("a small cluster", story, stage, run).await
}

fn compare(
    told: &DrainForecast,
    view: &RunView,
    before: &BTreeMap<String, Value>,
    after: &BTreeMap<String, Value>,
) -> Result<(), TestCaseError> {
    let verdict = told.verdict();
    let steps: Vec<String> =
        view.steps.iter().map(|step| format!("{} {:?}", step.step.kind.name(), step.state)).collect();
    let why = || format!("foretold: {}\n{:#?}\n{}", verdict.words(), told.nodes, steps.join("\n"));
    match &verdict {
        DrainVerdict::Finishes | DrainVerdict::Waits { .. } => {
            prop_assert!(view.state == RunState::Done, "{}", why());
        }
        DrainVerdict::Blocked { .. } => prop_assert!(view.state == RunState::Failed, "{}", why()),
        DrainVerdict::Unclear { .. } => {}
    }
    // Nodes after the first blocked one are not attempted.
    let tried = told.nodes.iter().take_while(|node| !node.verdict.is_blocked()).count() + 1;
    if told.nodes.iter().take(tried).any(|node| matches!(node.verdict, DrainVerdict::Unclear { .. })) {
        return Ok(());
    }
    // Check only the first node. On later nodes its replacement pods, whose names are unknown, compete for the same
    // disruptions.
    for pod in told.nodes.iter().take(1).flat_map(|node| &node.pods) {
        let is_there = after.contains_key(pod.pod.uid.as_str());
        match &pod.expectation {
            Expectation::Blocked { .. } => prop_assert!(is_there, "{} went\n{}", pod.pod, why()),
            Expectation::Moves | Expectation::Waits { .. } => {
                prop_assert!(!is_there, "{} stayed\n{}", pod.pod, why());
            }
            Expectation::Unclear { .. } | Expectation::Stays => {}
        }
    }
    if tried <= told.nodes.len() && told.nodes.len() > 1 {
        return Ok(());
    }
    compare_places(told, before, after, &why)
}

/// Checks the prediction of unschedulable replacement pods against the actual result.
fn compare_places(
    told: &DrainForecast,
    before: &BTreeMap<String, Value>,
    after: &BTreeMap<String, Value>,
    why: &dyn Fn() -> String,
) -> Result<(), TestCaseError> {
    let of = |wanted: fn(&Replacement) -> bool| -> BTreeSet<String> {
        let pods = told.nodes.iter().flat_map(|node| &node.pods);
        let found = pods.filter(|pod: &&Forecast| wanted(&pod.replacement));
        found.filter_map(|pod| before.get(pod.pod.uid.as_str())).map(app).collect()
    };
    let homeless = of(|replacement| matches!(replacement, Replacement::Nowhere { .. }));
    let doubtful = of(|replacement| matches!(replacement, Replacement::Unclear { .. }));
    // Which of several competing pods stays unschedulable depends on timing, so check only whether any does.
    let all = |pods: &BTreeMap<String, Value>| unplaced(pods).values().sum::<usize>();
    let found_none = all(after) > all(before);
    prop_assert!(!found_none || !homeless.is_empty() || !doubtful.is_empty(), "no place\n{}", why());
    prop_assert!(found_none || homeless.is_empty(), "{:?} found a place\n{}", homeless, why());
    Ok(())
}

#[test]
fn what_is_foretold_comes_true() {
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|text| text.parse().ok()).unwrap_or(CASES);
    let config = ProptestConfig {
        cases,
        max_shrink_iters: 48,
        failure_persistence: Some(Box::new(FileFailurePersistence::Direct("tests/scenarios/clusters.seeds"))),
        ..ProptestConfig::default()
    };
    let result = TestRunner::new(config).run(&small(), |small| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .expect("a runtime");
        runtime.block_on(drain(&small)).map_err(|error| match error {
            TestCaseError::Fail(why) => TestCaseError::fail(format!("{why}\n{}", small.text())),
            reject @ TestCaseError::Reject(_) => reject,
        })
    });
    if let Err(error) = result {
        panic!("{error}");
    }
}
