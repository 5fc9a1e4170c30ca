//! Holds one cluster still, and asks every command and the console the same questions. They may say less than each
//! other, but never the opposite.

use crate::harness::dice::Dice;
use crate::harness::front_end::policy;
use futures::FutureExt as _;
use pitstop::backend::Cluster;
use pitstop::backend::clock::now;
use pitstop::backend::kube::KubeOptions;
use pitstop::console::model::Model;
use pitstop::console::panes::budgets::lasting_block;
use pitstop::console::status::obstacles::of_drain;
use pitstop::domain::health::drain_obstacles::{DrainObstacles, ObstacleKind};
use pitstop::domain::observe::watched_update::DrainProgress;
use pitstop::domain::remedy::Targets;
use pitstop::domain::{
    BudgetKey, ClusterState, DrainOptions, Expectation, GateId, Kind, NodeName, Request, Waiting,
};
use pitstop::engine::check::node_survey::survey;
use pitstop::engine::gate::{GateInput, evaluate_checks};
use pitstop::engine::resolve::diagnose_budget;
use pitstop::engine::{Backends, Caller, prepare};
use pitstop_testkit::console::{block_on_paused, run_console_sized};
use pitstop_testkit::env::TestEnv;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const WORKLOADS: [&str; 14] = [
    "kind = 'Deployment'",
    "kind = 'Deployment'\nbudget = { min_available = 1 }",
    "kind = 'Deployment'\nreplicas = 4\nready = '70s'\nbudget = { max_unavailable = 1 }",
    "kind = 'Deployment'\nreplicas = 2\nbudget = { max_unavailable = 0 }",
    "kind = 'Deployment'\nreplicas = 2\ncrash = true\nbudget = { min_available = 1 }",
    "kind = 'Deployment'\nreplicas = 3\nspread = true\nbudget = { min_available = 2 }",
    "kind = 'Deployment'\nreplicas = 0\nbudget = { max_unavailable = 0 }",
    "kind = 'Deployment'\nnode_selector = { pool = 'none' }\nbudget = { min_available = 1 }",
    "kind = 'DaemonSet'\nbudget = { max_unavailable = 1 }",
    "kind = 'DaemonSet'\nbudget = { min_available = '100%' }",
    "kind = 'StatefulSet'\nclaim = true\nlocal = true",
    "kind = 'StatefulSet'\nclaim = true\nlocal = true\nbudget = { min_available = 1 }",
    "kind = 'StatefulSet'\nreplicas = 3\nclaim = true\nbudget = { max_unavailable = 1 }",
    "kind = 'StatefulSet'\nreplicas = 2\nclaim = true\nlocal = true\nbudget = { max_unavailable = 1 }",
];

/// The kinds of comparison, of which each must occur.
pub const COMPARISONS: [&str; 4] = ["lasting block", "PDB without a block", "downtime", "diagnosis"];

#[derive(Default)]
pub struct Compared {
    pub disagreements: Vec<String>,
    pub reached: Vec<&'static str>,
}

/// What the plan of a node's drain says about one PDB, in order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Block {
    None,
    Passes,
    Unclear,
    /// It ends only if something else happens.
    Conditional,
    Lasting,
}

struct PlanAnswer {
    /// Has each PDB that covers a pod which the drain evicts.
    blocks: BTreeMap<BudgetKey, Block>,
    /// The applications that go down, as `NAMESPACE/NAME`.
    down: BTreeSet<String>,
}

async fn ask_plan(backends: &Backends, state: &ClusterState, node: &NodeName) -> PlanAnswer {
    let mut request = Request::new(Kind::Drain, vec![node.clone()]);
    // The other answers look past a missing flag.
    (request.drain.delete_emptydir_data, request.drain.force) = (true, true);
    let prepared = Box::pin(prepare(backends, &policy(), &request, &Caller::Plan)).await.expect("a plan");

    let mut answer = PlanAnswer { blocks: BTreeMap::new(), down: BTreeSet::new() };
    for pod in &prepared.forecast.expect("a forecast").nodes[0].pods {
        let Some(row) = state.pods().rows().get(&pod.pod) else { continue };
        let block = match &pod.expectation {
            Expectation::Stays => continue,
            Expectation::Moves => Block::None,
            Expectation::Waits { .. } => Block::Passes,
            Expectation::Unclear { .. } | Expectation::Blocked { budget: None, .. } => Block::Unclear,
            Expectation::Blocked { helps: Some(_), .. } => Block::Conditional,
            Expectation::Blocked { helps: None, .. } => Block::Lasting,
        };
        for budget in state.budgets_covering(row) {
            let known = answer.blocks.entry(budget.key.clone()).or_insert(block);
            *known = block.max(*known);
        }
        if pod.causes_downtime() {
            answer.down.insert(format!("{}/{}", row.key.namespace, row.application()));
        }
    }
    answer
}

impl Compared {
    fn expect(&mut self, agrees: bool, describe: impl FnOnce() -> String) {
        if !agrees {
            self.disagreements.push(describe());
        }
    }

    /// Compares a node's row in `pitstop nodes` or in the console.
    fn compare_row(&mut self, who: &str, node: &NodeName, row: &DrainObstacles, plan: &PlanAnswer) {
        for (budget, block) in &plan.blocks {
            let is_opposite = if row.budgets.contains(budget) {
                *block <= Block::Passes
            } else {
                *block >= Block::Conditional && !row.has(ObstacleKind::Unclear)
            };
            self.expect(!is_opposite, || {
                format!("{who} on {node}: {:?} block, but {budget} is {block:?}", row.budgets)
            });
        }

        let downtime = row.found.iter().filter(|it| it.kind == ObstacleKind::Downtime);
        let down: BTreeSet<String> = downtime.map(|it| it.subject.clone()).collect();
        self.reached.extend(down.iter().map(|_| "downtime"));
        self.expect(down == plan.down, || format!("{who} on {node}: {down:?} go down, not {:?}", plan.down));
    }

    async fn compare_diagnoses(&mut self, backends: &Backends, node: &NodeName, plan: &PlanAnswer) {
        for (budget, block) in &plan.blocks {
            let targets = Targets::OnNode(node.clone());
            let analysis = diagnose_budget(&backends.cluster, budget, &targets).await.expect("a diagnosis");
            let waiting = analysis.findings.first().map(|finding| finding.waiting);
            self.reached.push("diagnosis");

            // A diagnosis is about the next eviction, so it may not see a block that follows that.
            let is_opposite = match waiting {
                None => false,
                Some(Waiting::Helps) => *block == Block::Lasting,
                Some(Waiting::MayHelp) => *block == Block::None,
                Some(Waiting::Never) => *block <= Block::Passes,
            };
            self.expect(!is_opposite, || {
                format!("resolve on {node}: {waiting:?} for {budget}, which is {block:?}")
            });
        }
    }

    fn compare_watch(&mut self, state: &ClusterState, node: &NodeName, plan: &PlanAnswer) {
        let Some(seen) = DrainProgress::default().refreshed(node, now(), state).block else { return };
        let block = plan.blocks.get(&seen.budget).copied().unwrap_or(Block::None);
        let least = if seen.permanent_reason.is_some() { Block::Unclear } else { Block::Passes };
        self.expect(block >= least, || format!("watch on {node}: {}, which is {block:?}", seen.describe()));
    }

    /// Compares `check` and the console's PDB pane with the plans of all nodes.
    async fn compare_budgets(&mut self, backends: &Backends, model: &Model, plans: &[PlanAnswer]) {
        let gates = evaluate_checks(&GateInput::fetch_for_check(backends, None).await);
        let findings =
            gates.iter().filter(|gate| gate.name == GateId::Budgets).flat_map(|gate| &gate.offenders);
        let findings: BTreeSet<String> = findings.map(|offender| offender.title()).collect();

        for budget in model.known.cluster.budgets().values() {
            let key = &budget.key;
            let worst = plans.iter().filter_map(|plan| plan.blocks.get(key).copied()).max();
            let is_finding = findings.iter().any(|title| title.ends_with(&key.to_string()));
            self.reached.extend(worst.is_none().then_some("PDB without a block"));
            self.expect(!is_finding || worst.is_some(), || {
                format!("check: {key} is a finding, but guards no pod")
            });

            if lasting_block(model, budget).is_some() {
                self.reached.push("lasting block");
                self.expect(worst >= Some(Block::Unclear), || {
                    format!("console: {key} always blocks, not {worst:?}")
                });
                self.expect(is_finding, || format!("check: {key} is no finding, but always blocks"));
            }
        }
    }
}

async fn compare(backends: &Backends, dir: &Path) -> Compared {
    let connected = backends.clone();
    let connect = Arc::new(move |_| std::future::ready(Ok(connected.clone())).boxed());
    let model = Box::pin(run_console_sized((80, 24), connect, dir, async |console| {
        tokio::time::sleep(Duration::from_secs(8)).await;
        console.hang_up();
    }))
    .await;

    let state = &model.known.cluster;
    let table = survey(&backends.cluster, None, &DrainOptions::default()).await.expect("the nodes");
    let mut compared = Compared::default();
    let mut plans = Vec::new();
    for (row, obstacles) in &table.nodes {
        let node = &row.name;
        let plan = ask_plan(backends, state, node).await;
        compared.compare_row("nodes", node, obstacles, &plan);
        if let Some(obstacles) = of_drain(&model, node) {
            compared.compare_row("console", node, obstacles, &plan);
        }
        Box::pin(compared.compare_diagnoses(backends, node, &plan)).await;
        compared.compare_watch(state, node, &plan);
        plans.push(plan);
    }
    Box::pin(compared.compare_budgets(backends, &model, &plans)).await;
    compared
}

pub fn play(seed: u64) -> Compared {
    block_on_paused(async {
        let mut dice = Dice::new(seed);
        let mut scenario = format!("size = {{ control_planes = 1, workers = {} }}\n", dice.pick(&[2, 3]));
        for index in 0..3 + dice.up_to(3) {
            scenario += &format!(
                "[[workload]]\nnamespace = 'shop'\nname = 'app{index}'\n{}\n",
                dice.pick(&WORKLOADS)
            );
        }

        let env = TestEnv::new(&scenario);
        let mut compared = Box::pin(compare(&env.backends, env.dir.path())).await;
        for text in &mut compared.disagreements {
            text.insert_str(0, &format!("seed {seed}: "));
        }
        compared
    })
}

/// Compares the answers about the real cluster of `kubeconfig`, which is only read.
pub fn ask_cluster(kubeconfig: &Path) -> Compared {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let env = TestEnv::new("size = { control_planes = 1, workers = 0 }\n");
        let options = KubeOptions { kubeconfig: Some(kubeconfig.to_owned()), ..KubeOptions::default() };
        let cluster = Cluster::connect(&options).await.expect("a connection");
        let backends = Backends { cluster, etcd: None, hosts: None, ..env.backends.clone() };
        Box::pin(compare(&backends, env.dir.path())).await
    })
}
