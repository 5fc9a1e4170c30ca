//! The fixture for the remedy tests: a cluster with blocking PDBs, and helpers that run remedies as the CLI
//! does.

use pitstop::domain::base::ids::{BudgetKey, NodeName};
use pitstop::domain::forecast::options::DrainOptions;
use pitstop::domain::remedy::{Analysis, Remedy, Resolution, Targets};
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunState, RunView, StepState};
use pitstop::engine::Run;
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::store::Resource;
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, POD_DISRUPTION_BUDGETS, PODS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;

pub const SCENARIO: &str = "tight-budgets";
/// The PDB of [`Fixture::with_app`].
pub const APP: &str = "shop/app";

pub fn parse_key(text: &str) -> BudgetKey {
    let (namespace, name) = text.split_once('/').expect("NAMESPACE/NAME");
    BudgetKey { namespace: namespace.into(), name: name.into() }
}

pub struct Fixture {
    pub env: TestEnv,
}

impl Fixture {
    pub fn new() -> Self {
        Self { env: TestEnv::new(SCENARIO) }
    }

    /// Starts four workers with the workload `shop/app`, whose `fields` are those of an inline TOML table.
    pub fn with_app(fields: &str) -> Self {
        let size = "size = { control_planes = 1, workers = 4 }";
        let scenario = format!("{size}\nworkload = [{{ namespace = 'shop', name = 'app', {fields} }}]\n");
        Self { env: TestEnv::new(&scenario) }
    }

    /// Returns the node of each scheduled pod of `shop/app`, in the order of their names.
    pub fn app_nodes(&self) -> Vec<String> {
        let pods = self.pods("shop", "app");
        pods.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str().map(str::to_owned)).collect()
    }

    pub fn cordon(&self, node: &str) {
        let store = self.env.sim.store();
        store.modify(&NODES, "", node, |node| node["spec"]["unschedulable"] = json!(true)).expect("the node");
    }

    pub fn object(&self, resource: &'static Resource, text: &str) -> Value {
        let key = parse_key(text);
        let found = self.env.sim.store().get(resource, &key.namespace, &key.name);
        Value::clone(&found.unwrap_or_else(|| panic!("{text} is not there")))
    }

    pub fn budget_spec(&self, text: &str) -> Value {
        self.object(&POD_DISRUPTION_BUDGETS, text)["spec"].clone()
    }

    pub fn modify_budget(&self, text: &str, change: impl FnOnce(&mut Value)) {
        let key = parse_key(text);
        let store = self.env.sim.store();
        store.modify(&POD_DISRUPTION_BUDGETS, &key.namespace, &key.name, change).expect("the budget");
    }

    pub fn replicas(&self, text: &str) -> Value {
        self.object(&DEPLOYMENTS, text)["spec"]["replicas"].clone()
    }

    /// Returns the pods with this `app` label that are not terminating.
    pub fn pods(&self, namespace: &str, app: &str) -> Vec<Value> {
        let pods = self.env.sim.store().list(&PODS, Some(namespace));
        let is_match = |pod: &&std::sync::Arc<Value>| {
            pod["metadata"]["labels"]["app"] == app && pod["metadata"]["deletionTimestamp"].is_null()
        };
        pods.iter().filter(is_match).map(|pod| Value::clone(pod)).collect()
    }

    /// Cordons the node of the application's first pod and returns the node's name.
    pub fn cordon_node_of(&self, namespace: &str, app: &str) -> String {
        let pod = self.pods(namespace, app).into_iter().next().expect("a pod");
        let node = pod["spec"]["nodeName"].as_str().expect("placed").to_owned();
        self.cordon(&node);
        node
    }

    pub async fn diagnose(&self, budget: &str) -> Analysis {
        diagnose_budget(&self.env.backends.cluster, &parse_key(budget), &Targets::Inferred)
            .await
            .expect("a diagnosis")
    }

    /// Diagnoses `budget` and starts `remedy`, as the CLI does.
    pub async fn start_remedy(&self, budget: &str, remedy: Remedy) -> Run {
        let resolution = self.choose(budget, remedy).await;
        self.start_resolution(resolution).await
    }

    pub async fn choose(&self, budget: &str, remedy: Remedy) -> Resolution {
        let analysis = self.diagnose(budget).await;
        let offer = analysis.offer(remedy).unwrap_or_else(|| panic!("{remedy} is not offered"));
        assert!(offer.is_runnable(), "{remedy}: {:?}", offer.first_unmet());
        analysis.choose(remedy)
    }

    pub async fn start_resolution(&self, resolution: Resolution) -> Run {
        let remedy = resolution.remedy;
        let mut nodes: Vec<NodeName> = resolution.targets.iter().map(|target| target.node.clone()).collect();
        nodes.dedup();
        let disable_eviction = remedy == Remedy::DisableEviction;
        let request = Request {
            drain: DrainOptions { disable_eviction, ..DrainOptions::default() },
            resolve: Some(resolution),
            ..Request::new(Kind::Resolve, nodes)
        };
        User::new(&self.env.backends).begin(&request).await.run
    }

    /// Runs `remedy` to completion with the drain options and the accepted findings that its offer lists.
    pub async fn run_with_consent(&self, budget: &str, remedy: Remedy) -> RunView {
        let analysis = self.diagnose(budget).await;
        let needs = &analysis.offer(remedy).expect("an offer").needs;
        let mut request = Request::from_resolution(analysis.choose(remedy));
        request.drain.force = needs.force;
        request.drain.delete_emptydir_data = needs.delete_emptydir_data;
        request.accept.extend(needs.risks.iter().map(|risk| (risk.finding.to_string(), "agreed".to_owned())));
        run_to_end(User::new(&self.env.backends).begin(&request).await.run, |_| {}).await
    }

    /// Runs `remedy` to completion.
    pub async fn run_remedy(&self, budget: &str, remedy: Remedy) -> RunView {
        let run = self.start_remedy(budget, remedy).await;
        run_to_end(run, |_| {}).await
    }

    /// Returns the successful writes to the API server, each as its verb, its resource or subresource, and
    /// the `spec` of its body. Patches of metadata alone are omitted.
    pub fn write_requests(&self) -> Vec<String> {
        let history = self.env.sim.store().audit_log();
        history
            .iter()
            .filter(|line| line.code < 300 && !(line.verb == "patch" && line.body["spec"].is_null()))
            .map(|line| {
                let segments: Vec<&str> = line.path.rsplit('/').take(2).collect();
                let is_subresource = matches!(segments[0], "eviction" | "scale");
                let target = if is_subresource { segments[0].to_owned() } else { segments[1].to_owned() };
                let spec = if line.body["spec"].is_null() {
                    String::new()
                } else {
                    format!(" {}", line.body["spec"])
                };
                format!("{} {target}{spec}", line.verb)
            })
            .collect()
    }
}

/// Consumes a run's events until it ends, passing each change to `on_change`. A failed run is neither retried
/// nor aborted.
pub async fn run_to_end(mut run: Run, mut on_change: impl FnMut(&RunChange)) -> RunView {
    let mut view: Option<RunView> = None;
    loop {
        let event = tokio::time::timeout(Duration::from_hours(1), run.events.recv()).await;
        let Some(event) = event.unwrap_or_else(|_| panic!("the run hangs: {view:?}")) else { break };
        match &mut view {
            Some(view) => view.apply(&event),
            None => view = RunView::from_first_event(&event),
        }
        on_change(&event.change);
        if matches!(event.change, RunChange::State { state: RunState::Failed, .. }) {
            run.commands = tokio::sync::mpsc::channel(1).0;
        }
    }
    view.expect("a run")
}

pub fn outcome(view: &RunView, kind: StepKind) -> &Outcome {
    let step = view.steps.iter().find(|step| step.step.kind == kind).expect("the step");
    match &step.state {
        StepState::Ended(outcome, _) => outcome,
        state => panic!("{kind:?} is {state:?}"),
    }
}

pub fn assert_done(view: &RunView) {
    assert_eq!(view.state, RunState::Done, "{:#?}", view.steps);
    assert!(view.left.is_empty() && view.temporary_changes.is_empty(), "{:?}", view.left);
}
