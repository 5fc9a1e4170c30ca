//! Tests that a capture reproduces the state of its source cluster and contains no secrets.

use pitstop::commands::capture::read_cluster;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, POD_DISRUPTION_BUDGETS, PODS, Resource};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Returns the contents of the file that `pitstop capture` would write.
pub async fn capture_to_string(env: &TestEnv, anonymous: bool) -> String {
    let capture =
        read_cluster(&env.backends.cluster.read_only(), anonymous, Some(&env.backends.settings.state_dir))
            .await
            .expect("a copy");
    capture.lines().map(|line| line + "\n").collect()
}

/// Summarizes each object of `resource` with `row`, keyed by namespace and name. The rows resemble
/// `kubectl get` output without ages and addresses.
fn table(env: &TestEnv, resource: &'static Resource, row: fn(&Value) -> Value) -> BTreeMap<String, Value> {
    let items = env.sim.store().list(resource, None);
    let name = |object: &Value| format!("{}/{}", object["metadata"]["namespace"], object["metadata"]["name"]);
    items.iter().map(|object| (name(object), row(object))).collect()
}

fn ready_status(object: &Value) -> Value {
    let items = object["status"]["conditions"].as_array().expect("conditions");
    items.iter().find(|item| item["type"] == "Ready").map_or(Value::Null, |item| item["status"].clone())
}

fn node_summary(node: &Value) -> Value {
    let info = &node["status"]["nodeInfo"];
    let taints = node["spec"]["taints"].as_array().into_iter().flatten();
    let taints: Vec<String> = taints.map(|taint| format!("{}:{}", taint["key"], taint["effect"])).collect();
    json!([
        ready_status(node),
        node["spec"]["unschedulable"],
        taints,
        node["metadata"]["labels"],
        node["status"]["allocatable"],
        info["kubeletVersion"],
        info["kernelVersion"],
        info["osImage"],
        info["containerRuntimeVersion"]
    ])
}

fn pod_summary(pod: &Value) -> Value {
    let containers = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    let containers: Vec<Value> = containers
        .map(|item| {
            json!([
                item["ready"],
                item["restartCount"],
                item["state"]["waiting"]["reason"],
                item["state"]["running"].is_null()
            ])
        })
        .collect();
    json!([pod["spec"]["nodeName"], pod["status"]["phase"], containers])
}

fn budget_summary(budget: &Value) -> Value {
    let status = &budget["status"];
    json!([
        budget["spec"]["minAvailable"],
        budget["spec"]["maxUnavailable"],
        status["disruptionsAllowed"],
        status["currentHealthy"],
        status["desiredHealthy"],
        status["expectedPods"]
    ])
}

fn differences(a: &BTreeMap<String, Value>, b: &BTreeMap<String, Value>) -> Vec<String> {
    let names: std::collections::BTreeSet<&String> = a.keys().chain(b.keys()).collect();
    let differ = |name: &&&String| a.get(**name) != b.get(**name);
    names
        .iter()
        .filter(differ)
        .map(|name| format!("{name}: {:?}, copied {:?}", a.get(*name), b.get(*name)))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn capture_reproduces_nodes_pods_and_pdbs() {
    for scenario in ["default", "tight-budgets", "ailing", "lost-master", "fleet"] {
        let env = TestEnv::new(scenario);
        let capture = TestEnv::new(&capture_to_string(&env, false).await);
        for (resource, row) in [
            (&NODES, node_summary as fn(&Value) -> Value),
            (&PODS, pod_summary),
            (&POD_DISRUPTION_BUDGETS, budget_summary),
        ] {
            let a = table(&env, resource, row);
            let b = table(&capture, resource, row);
            let diffs = differences(&a, &b);
            assert!(
                diffs.is_empty(),
                "{scenario}: {} {}:\n{}",
                diffs.len(),
                resource.plural,
                diffs.join("\n")
            );
            assert!(!a.is_empty());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn capture_omits_secrets() {
    const SECRET: &str = "hunter2-planted";

    let env = TestEnv::new("default");
    let store = env.sim.store();
    let add_secret = |object: &mut Value| {
        object["metadata"]["annotations"]["vault.example.net/token"] = SECRET.into();
        object["metadata"]["managedFields"] = json!([{ "manager": SECRET }]);
    };

    for resource in [&PODS, &DEPLOYMENTS, &NODES, &POD_DISRUPTION_BUDGETS] {
        for object in store.list(resource, None) {
            let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
            let changed = store.modify(resource, &text("namespace"), &text("name"), |object| {
                add_secret(object);
                let spec = if *resource == DEPLOYMENTS {
                    add_secret(&mut object["spec"]["template"]);
                    &mut object["spec"]["template"]["spec"]
                } else {
                    &mut object["spec"]
                };

                for container in spec["containers"].as_array_mut().into_iter().flatten() {
                    container["env"] = json!([{ "name": "PASSWORD", "value": SECRET }]);
                    container["args"] = json!(["--token", SECRET]);
                    container["command"] = json!(["sh", "-c", SECRET]);
                    container["livenessProbe"] = json!({ "exec": { "command": [SECRET] } });
                }
                if *resource == PODS {
                    object["status"]["message"] = SECRET.into();
                }
            });
            changed.expect("planted");
        }
    }

    let text = capture_to_string(&env, false).await;
    assert!(text.contains("\"coredns\""), "there is something in it");
    assert!(!text.contains(SECRET));
}

#[tokio::test(start_paused = true)]
async fn viewer_role_can_capture_and_forbidden_resources_are_listed() {
    let viewer = TestEnv::with_user("default", Some("viewer"));
    let capture = read_cluster(&viewer.backends.cluster, false, None).await.expect("a copy");
    assert_eq!(capture.header.unknown, []);
    let env = TestEnv::new("default");
    let matching = RequestFilter { resource: Some("storageclasses".to_owned()), ..RequestFilter::default() };
    env.sim.faults().add(Rule::always(matching, Effect::Forbid));
    let capture = read_cluster(&env.backends.cluster, false, None).await.expect("a copy");
    let unknown: Vec<&str> = capture.header.unknown.iter().map(|item| item.what.as_str()).collect();
    assert_eq!(unknown, ["StorageClasses"]);
}

/// The capture contains only the operator's pods, so the simulator has to recreate them itself.
#[tokio::test(start_paused = true)]
async fn operator_pods_are_recreated_under_same_name() {
    let capture = TestEnv::new(&capture_to_string(&TestEnv::new("tight-budgets"), false).await);
    let store = capture.sim.store();
    let before = store.get(&PODS, "data", "orders-1").expect("a pod of an operator");
    store.delete(&PODS, "data", "orders-1", &DeleteOptions::default()).expect("deleted");
    tokio::time::sleep(Duration::from_secs(30)).await;
    let after = store.get(&PODS, "data", "orders-1").expect("it is back");
    assert_ne!(before["metadata"]["uid"], after["metadata"]["uid"]);
    assert_eq!(ready_status(&after), "True");
}

#[tokio::test(start_paused = true)]
async fn anonymized_capture_hides_names_and_preserves_state() {
    let env = TestEnv::new("tight-budgets");
    let text = capture_to_string(&env, true).await;
    for namespace in ["billing", "ingress"] {
        assert!(!text.contains(namespace), "{namespace}");
    }

    let capture = TestEnv::new(&text);
    let sorted = |env: &TestEnv, resource, row| {
        let mut rows: Vec<String> = table(env, resource, row).values().map(Value::to_string).collect();
        rows.sort();
        rows
    };
    assert_eq!(
        sorted(&env, &POD_DISRUPTION_BUDGETS, budget_summary),
        sorted(&capture, &POD_DISRUPTION_BUDGETS, budget_summary)
    );
    assert_eq!(table(&env, &PODS, pod_summary).len(), table(&capture, &PODS, pod_summary).len());
}
