//! Each node's row in the console agrees with `pitstop plan drain` about PDBs, capacity and downtime.

use crate::harness::dice::Dice;
use crate::harness::front_end::policy;
use futures::FutureExt as _;
use pitstop::console::status::obstacles::of_drain;
use pitstop::domain::health::drain_obstacles::{DrainObstacles, ObstacleKind};
use pitstop::domain::{BudgetKey, Expectation, Forecast, Kind, NodeName, Replacement, Request};
use pitstop::engine::{Caller, prepare};
use pitstop_testkit::console::{block_on_paused, run_console_sized};
use pitstop_testkit::env::TestEnv;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const WORKLOADS: [&str; 16] = [
    "kind = 'Deployment'",
    "kind = 'Deployment'\nreplicas = 3",
    "kind = 'Deployment'\nbudget = { min_available = 1 }",
    "kind = 'Deployment'\nreplicas = 4\nbudget = { max_unavailable = 1 }",
    "kind = 'Deployment'\nreplicas = 2\nbudget = { max_unavailable = 0 }",
    "kind = 'Deployment'\nreplicas = 3\nbudget = { min_available = '80%' }",
    "kind = 'Deployment'\nreplicas = 3\nspread = true",
    "kind = 'Deployment'\nreplicas = 2\ncpu = '2500m'",
    "kind = 'Deployment'\nreplicas = 3\ncpu = '1500m'\nbudget = { max_unavailable = 1 }",
    "kind = 'Deployment'\nreplicas = 2\ncrash = true\nbudget = { min_available = 1 }",
    "kind = 'Deployment'\nreplicas = 2\nempty_dir = true",
    "kind = 'Deployment'\nreplicas = 2\nnode_selector = { 'kubernetes.io/hostname' = 'worker-1' }",
    "kind = 'StatefulSet'\nclaim = true",
    "kind = 'StatefulSet'\nreplicas = 3\nclaim = true\nbudget = { max_unavailable = 1 }",
    "kind = 'StatefulSet'\nreplicas = 2\nclaim = true\nlocal = true",
    "kind = 'DaemonSet'",
];
const CHANGES: [Change; 4] = [Change::None, Change::None, Change::Cordon, Change::Scale];

/// What happens while the console is open.
#[derive(Clone, Copy)]
enum Change {
    None,
    Cordon,
    Scale,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Answer {
    pub budgets: BTreeSet<BudgetKey>,
    pub lacks_capacity: bool,
    pub has_downtime: bool,
}

impl Answer {
    fn of_row(row: &DrainObstacles) -> Self {
        Self {
            budgets: row.budgets.clone(),
            lacks_capacity: row.has(ObstacleKind::Capacity) || row.has(ObstacleKind::OnePerNode),
            has_downtime: row.has(ObstacleKind::Downtime),
        }
    }

    fn of_plan(pods: &[Forecast]) -> Self {
        let budget = |pod: &Forecast| match &pod.expectation {
            Expectation::Blocked { budget, .. } => budget.clone(),
            _ => None,
        };
        let has_no_node =
            |pod: &Forecast| matches!(pod.replacement, Replacement::Nowhere { tied_to: None, .. });
        Self {
            budgets: pods.iter().filter_map(budget).collect(),
            lacks_capacity: pods.iter().any(has_no_node),
            has_downtime: pods.iter().any(Forecast::causes_downtime),
        }
    }
}

pub struct ComparedNode {
    pub name: String,
    /// `None` if the row says that it is unknown.
    pub row: Option<Answer>,
    pub plan: Answer,
}

fn start_cluster(dice: &mut Dice) -> TestEnv {
    let mut scenario = format!("size = {{ control_planes = 1, workers = {} }}\n", dice.pick(&[2, 3, 4]));
    for index in 0..2 + dice.up_to(4) {
        let fields = if index == 0 { dice.pick(&WORKLOADS[..9]) } else { dice.pick(&WORKLOADS) };
        scenario += &format!("[[workload]]\nnamespace = 'shop'\nname = 'app{index}'\n{fields}\n");
    }
    TestEnv::new(&scenario)
}

fn apply(change: Change, env: &TestEnv) {
    use pitstop::sim::store::resources::{DEPLOYMENTS, NODES};

    let store = env.sim.store();
    let changed = match change {
        Change::None => return,
        Change::Cordon => {
            store.modify(&NODES, "", "worker-2", |it| it["spec"]["unschedulable"] = true.into())
        }
        Change::Scale => store.modify(&DEPLOYMENTS, "shop", "app0", |it| it["spec"]["replicas"] = 2.into()),
    };
    changed.expect("the object");
}

async fn plan(env: &TestEnv, node: &NodeName) -> Answer {
    let mut request = Request::new(Kind::Drain, vec![node.clone()]);
    // The row looks past a missing flag.
    request.drain.delete_emptydir_data = true;
    let prepared =
        Box::pin(prepare(&env.backends, &policy(), &request, &Caller::Plan)).await.expect("a plan");
    Answer::of_plan(&prepared.forecast.expect("a forecast").nodes[0].pods)
}

pub fn play(seed: u64) -> Vec<ComparedNode> {
    block_on_paused(async {
        let mut dice = Dice::new(seed);
        let env = start_cluster(&mut dice);
        let change = dice.pick(&CHANGES);
        let backends = env.backends.clone();
        let connect = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        let model = Box::pin(run_console_sized((80, 24), connect, env.dir.path(), async |console| {
            tokio::time::sleep(Duration::from_secs(4)).await;
            apply(change, &env);
            tokio::time::sleep(Duration::from_secs(20)).await;
            console.hang_up();
        }))
        .await;

        let mut compared = Vec::new();
        for node in model.known.cluster.nodes.keys() {
            let row = of_drain(&model, node).filter(|row| !row.has(ObstacleKind::Unclear));
            compared.push(ComparedNode {
                name: format!("seed {seed}, {node}"),
                row: row.map(Answer::of_row),
                plan: plan(&env, node).await,
            });
        }
        compared
    })
}
