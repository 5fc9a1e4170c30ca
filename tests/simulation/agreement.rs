//! On an unchanged cluster, the plan, the dialog, a remedy's diagnosis and the run give the same answer.

use crate::harness::dice::Dice;
use crate::harness::front_end::{options, policy};
use crate::harness::play::in_virtual_time;
use pitstop::backend::clock::now;
use pitstop::commands::plan::{PreviewOptions, plan};
use pitstop::commands::run::run;
use pitstop::domain::forecast::drain::{ForecastInput, forecast};
use pitstop::domain::health::drain_findings::{app_findings, findings};
use pitstop::domain::remedy::Targets;
use pitstop::domain::{ClusterState, Exit, Kind, Request, RunEvent, Severity};
use pitstop::engine::resolve::diagnose_budget;
use pitstop::engine::{Caller, prepare};
use pitstop::output::Format;
use pitstop::output::embedding::{Embedder, embed};
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::{POD_DISRUPTION_BUDGETS, STATEFUL_SETS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const STATUSES: [&str; 7] = [
    "health = 'green'",
    "health = 'yellow'",
    "health = 'red'",
    "health = 'red'",
    "phase = 'Serving'",
    "conditions = [{ type = 'Ready', status = 'False' }]",
    "",
];
const APPLICATIONS: [&str; 8] = [
    "replicas = 3",
    "replicas = 4\nbudget = { max_unavailable = 1 }",
    "replicas = 3\nbudget = { min_available = 3 }",
    "replicas = 3\nempty_dir = true",
    "port = 443\nwebhook = true",
    "port = 443\nwebhook = true\nnode_selector = { 'kubernetes.io/os' = 'linux' }",
    "replicas = 3\nport = 443\nwebhook = true",
    "replicas = 2\ncrash = true",
];

#[derive(Default)]
struct Terminal {
    text: parking_lot::Mutex<String>,
    interrupts: Notify,
}

impl Embedder for Terminal {
    fn print(&self, line: &str) {
        self.text.lock().push_str(line);
    }

    fn observe(&self, _: &RunEvent) {}

    fn interrupts(&self) -> &Notify {
        &self.interrupts
    }
}

pub struct Compared {
    pub violations: Vec<String>,
    pub exit: Exit,
    /// Whether a diagnosis has stated something about an owner.
    pub has_owner: bool,
}

fn start_cluster(dice: &mut Dice) -> TestEnv {
    let budget = dice.pick(&["", "budget = { max_unavailable = 1 }", "budget = { max_unavailable = 1 }"]);
    let mut scenario = format!(
        "size = {{ control_planes = 1, workers = 3 }}\n\
         [[object]]\nnamespace = 'data'\nkind = 'example.org/v1 Ring'\nname = 'db'\nstatus = {{ {} }}\n\
         [[workload]]\nkind = 'StatefulSet'\nnamespace = 'data'\nname = 'db'\nreplicas = {}\n{budget}\n\
         [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'app'\n{}\n",
        dice.pick(&STATUSES),
        dice.pick(&[1, 3, 3]),
        dice.pick(&APPLICATIONS),
    );
    if dice.chance(15) {
        let code = dice.pick(&[403, 429]);
        scenario +=
            &format!("[[webhook]]\nname = 'guard.example.org'\ncode = {code}\nlabels = {{ app = 'app' }}\n");
    }

    let mut env = TestEnv::new(&scenario);
    // The run is dropped at its cordon, so there is no ending to audit.
    env.auditor = None;
    let store = env.sim.store();
    let rings = store.kinds().find_kind("example.org/v1", "Ring").expect("the kind");
    let uid = store.get(rings, "data", "db").expect("the ring")["metadata"]["uid"].clone();
    let reference = json!([{"apiVersion": "example.org/v1", "kind": "Ring", "name": "db", "uid": uid}]);

    let owned = if !budget.is_empty() && dice.chance(40) { &POD_DISRUPTION_BUDGETS } else { &STATEFUL_SETS };
    store.modify(owned, "data", "db", |it| it["metadata"]["ownerReferences"] = reference).expect("an object");
    if dice.chance(15) {
        env.sim
            .faults()
            .forbid(RequestFilter { resource: Some("rings".to_owned()), ..RequestFilter::default() });
    }
    env
}

fn choose_request(dice: &mut Dice) -> Request {
    let kind = dice.pick(&[Kind::Drain, Kind::Reboot, Kind::Reboot, Kind::Roll]);
    let mut request = Request::new(kind, vec![dice.pick(&["worker-1", "worker-2", "worker-3"]).into()]);
    request.roll = (kind == Kind::Roll).then(Box::default);
    if dice.chance(25) {
        let name =
            dice.pick(&["operator-health", "operator-health:data/db", "cannot-start", "drain-blocked"]);
        request.accept.insert(name.to_owned(), "known".to_owned());
    }
    request
}

async fn read_state(env: &TestEnv) -> ClusterState {
    let cluster = &env.backends.cluster;
    let mut state = ClusterState::from_nodes(cluster.list_nodes().await.expect("the nodes"));
    state.set_pods(cluster.list_pods().await.expect("the pods"));
    state.set_budgets(cluster.list_budgets().await.expect("the PDBs"));
    state
}

/// Returns the findings of the dialog's preflight and of its live forecast that are not accepted.
async fn findings_of_dialog(env: &TestEnv, request: &Request, state: &ClusterState) -> BTreeSet<String> {
    let caller = Caller::Console(Box::new(state.clone()));
    let prepared = Box::pin(prepare(&env.backends, &policy(), request, &caller)).await.expect("a preflight");
    let failing = prepared.checks.iter().filter(|gate| !gate.verdict.allows_progress());
    let mut names: BTreeSet<String> = failing.map(|gate| gate.name.to_string()).collect();

    let mut input = ForecastInput::from_state(state, now());
    input.inspection.evictions.pods.extend(prepared.evictions.objections());
    prepared.pod_findings.add_to(&mut input.inspection, state.pods().rows());
    let live = forecast(&input, &request.nodes, &request.drain);
    let of_apps = app_findings(&live).into_iter().map(|finding| finding.id);
    for name in findings(&live).into_iter().map(|(name, _)| name).chain(of_apps) {
        if name.weight() == Severity::StopsUnlessAccepted && !request.accept.contains_key(name.as_str()) {
            names.insert(name.to_string());
        }
    }
    names
}

/// Returns whether `--yes` gets as far as the cordon.
async fn passes_preflight(env: &TestEnv, request: &Request) -> bool {
    let is_cordoned = || env.nodes().iter().any(|node| node["spec"]["unschedulable"] == true);
    let cordon = async {
        while !is_cordoned() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };

    let (policy, options) = (policy(), options());
    let run = Box::pin(run(env.backends.clone(), &policy, request.clone(), &options));
    tokio::select! {
        exit = embed(Arc::new(Terminal::default()), run) => is_cordoned() || matches!(exit, Ok(Exit::Done)),
        () = cordon => true,
    }
}

async fn compare(dice: &mut Dice) -> Compared {
    let env = start_cluster(dice);
    let request = choose_request(dice);
    tokio::time::sleep(Duration::from_mins(1)).await;

    let terminal = Arc::new(Terminal::default());
    let options =
        PreviewOptions { format: Format::Json, is_verbose: false, is_strict: true, arguments: Vec::new() };
    let exit = embed(terminal.clone(), Box::pin(plan(&env.backends, &policy(), &request, options))).await;
    let exit = exit.expect("a plan");
    let planned: Value = serde_json::from_str(&terminal.text.lock()).expect("JSON");
    let mut violations = Vec::new();

    let state = read_state(&env).await;
    let gates = planned["gates"].as_array().into_iter().flatten();
    let failing = gates.filter(|gate| gate["verdict"] == "failed" || gate["verdict"] == "unknown");
    let of_plan: BTreeSet<String> =
        failing.filter_map(|gate| Some(gate["name"].as_str()?.to_owned())).collect();
    let of_dialog = findings_of_dialog(&env, &request, &state).await;
    if of_plan != of_dialog {
        violations.push(format!("agreement/dialog: {of_dialog:?}, but the plan has {of_plan:?}"));
    }

    let mut has_owner = false;
    let node = &request.nodes[0];
    let budgets = state.pods().on_node(node).iter().flat_map(|pod| state.budgets_covering(pod));
    for budget in budgets.filter(|budget| budget.key.namespace == "data") {
        let analysis =
            diagnose_budget(&env.backends.cluster, &budget.key, &Targets::OnNode(node.clone())).await;
        let Some(owner) = analysis.expect("a diagnosis").owner else { continue };
        has_owner = true;
        if !planned.to_string().contains(&owner.text) {
            violations.push(format!("agreement/owner: the plan omits that {owner}"));
        }
    }

    let is_unclear = planned["result"] == "unknown";
    if !is_unclear && passes_preflight(&env, &request).await != (exit == Exit::Done) {
        violations.push(format!("agreement/run: the plan exits {exit:?} with {}", planned["reasons"]));
    }
    Compared { violations, exit, has_owner }
}

pub fn play(seed: u64) -> Compared {
    let compared = in_virtual_time(seed, || async { Box::pin(compare(&mut Dice::new(seed))).await });
    let mut compared = compared.unwrap_or_else(|_| panic!("seed {seed} has panicked"));
    for violation in &mut compared.violations {
        violation.insert_str(0, &format!("seed {seed}: "));
    }
    compared
}
