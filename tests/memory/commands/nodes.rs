//! `pitstop nodes` prints the console's forecasts.

use crate::printed::printed;
use pitstop::commands::nodes::list;
use pitstop::commands::watch::NodeSelection;
use pitstop::domain::{Exit, FailureKind};
use pitstop::output::Format;
use pitstop::sim::api::faults::RequestFilter;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};

/// `ledger` runs on worker-1, and its PDB allows no eviction. `db` has a volume.
const SCENARIO: &str = "size = { control_planes = 1, workers = 3, zones = 2 }
node = [{ name = 'worker-1', labels = { pool = 'data' } }, { name = 'worker-2', labels = { pool = 'data' } }]
[[workload]]
kind = 'Deployment'
namespace = 'shop'
name = 'ledger'
node_selector = { pool = 'data' }
budget = { min_available = 1 }
[[workload]]
kind = 'StatefulSet'
namespace = 'shop'
name = 'db'
claim = true
";

async fn as_json(env: &TestEnv, selector: &str) -> Value {
    let selection = NodeSelection::parse(Some(selector.to_owned())).unwrap();
    let (exit, lines) = printed(list(&env.backends, selection.as_ref(), Format::Json)).await;
    assert_eq!((exit.unwrap(), lines.len()), (Exit::Done, 1), "{lines:?}");
    serde_json::from_str(&lines[0]).unwrap()
}

fn nodes(output: &Value) -> &[Value] {
    output["nodes"].as_array().unwrap()
}

fn subjects(output: &Value, kind: &str) -> Vec<Value> {
    let obstacles = nodes(output).iter().flat_map(|node| node["obstacles"].as_array().unwrap());
    obstacles.filter(|it| it["kind"] == kind).map(|it| it["subject"].clone()).collect()
}

fn forbid(env: &TestEnv, resource: &str) {
    env.sim.faults().forbid(RequestFilter { resource: Some(resource.into()), ..RequestFilter::default() });
}

#[tokio::test(start_paused = true)]
async fn viewer_lists_a_blocked_node_from_one_list_of_pods() {
    let env = TestEnv::with_user(SCENARIO, Some("viewer"));
    let output = as_json(&env, "").await;

    let blocked: Vec<&Value> = nodes(&output).iter().filter(|node| node["blocked"] == true).collect();
    assert_eq!((nodes(&output).len(), blocked.len()), (4, 1), "{output}");
    assert_eq!((&blocked[0]["pool"], &blocked[0]["status"]), (&json!("data"), &json!("Ready")));
    assert_eq!((subjects(&output, "pdb"), &output["notes"]), (vec![json!("shop/ledger")], &json!([])));

    let counts = env.sim.request_counts();
    let of_pods: Vec<_> = counts.iter().filter(|it| it.resource == "pods").map(|it| it.count).collect();
    assert_eq!(of_pods, [1], "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn selector_limits_the_rows_but_not_where_pods_can_go() {
    let env = TestEnv::new(SCENARIO);
    let all = as_json(&env, "").await;
    for node in nodes(&all) {
        let selected =
            as_json(&env, &format!("kubernetes.io/hostname={}", node["name"].as_str().unwrap())).await;
        assert_eq!(nodes(&selected), std::slice::from_ref(node));
    }
    assert!(nodes(&as_json(&env, "pool=none").await).is_empty());
}

#[tokio::test(start_paused = true)]
async fn configured_surge_is_needed_instead_of_a_remedy() {
    let mut env = TestEnv::new(SCENARIO);
    env.backends.settings.service.surges = true;
    let output = as_json(&env, "").await;
    assert_eq!((subjects(&output, "surge"), subjects(&output, "pdb")), (vec![json!("shop/ledger")], vec![]));
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_read_is_unclear_or_an_error() {
    let env = TestEnv::new(SCENARIO);
    forbid(&env, "persistentvolumes");
    let output = as_json(&env, "").await;
    assert_eq!(subjects(&output, "unclear"), [json!("shop/db-0")]);
    assert_ne!(output["notes"], json!([]));

    for resource in ["nodes", "pods", "poddisruptionbudgets"] {
        let env = TestEnv::new(SCENARIO);
        forbid(&env, resource);
        let (result, lines) = printed(list(&env.backends, None, Format::Json)).await;
        assert_eq!((result.unwrap_err().kind, lines), (FailureKind::Forbidden, vec![]), "{resource}");
    }
}

#[tokio::test(start_paused = true)]
async fn table_omits_empty_columns() {
    let env = TestEnv::new("size = { control_planes = 1, workers = 1 }\n");
    let (_, lines) = printed(list(&env.backends, None, Format::Text)).await;
    let titles: Vec<&str> = lines[0].split_whitespace().collect();
    assert_eq!(titles, ["NAME", "STATUS", "ROLES", "VERSION", "IF", "DRAINED"]);
}
