//! Tests that a capture reproduces the state of its source cluster and contains no secrets.

use crate::stage::Stage;
use pitstop::capture::read;
use pitstop::sim::api::faults::{Effect, Matching, Rule};
use pitstop::sim::store::Deletion;
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, POD_DISRUPTION_BUDGETS, PODS, Resource};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Returns the contents of the file that `pitstop capture` would write.
pub async fn file_of(stage: &Stage, anonymous: bool) -> String {
    let copy = read(&stage.backends.cluster.read_only(), anonymous, Some(&stage.backends.settings.state_dir))
        .await
        .expect("a copy");
    copy.lines().map(|line| line + "\n").collect()
}

/// Summarizes each object of `resource` with `row`, keyed by namespace and name. The rows resemble `kubectl get` output
/// without ages and addresses.
fn table(stage: &Stage, resource: &'static Resource, row: fn(&Value) -> Value) -> BTreeMap<String, Value> {
    let all = stage.sim.store().list(resource, None);
    let name = |object: &Value| format!("{}/{}", object["metadata"]["namespace"], object["metadata"]["name"]);
    all.iter().map(|object| (name(object), row(object))).collect()
}

fn ready(object: &Value) -> Value {
    let all = object["status"]["conditions"].as_array().expect("conditions");
    all.iter().find(|one| one["type"] == "Ready").map_or(Value::Null, |one| one["status"].clone())
}

fn node(node: &Value) -> Value {
    let info = &node["status"]["nodeInfo"];
    let taints = node["spec"]["taints"].as_array().into_iter().flatten();
    let taints: Vec<String> = taints.map(|taint| format!("{}:{}", taint["key"], taint["effect"])).collect();
    json!([
        ready(node),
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

fn pod(pod: &Value) -> Value {
    let containers = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    let containers: Vec<Value> = containers
        .map(|one| {
            json!([
                one["ready"],
                one["restartCount"],
                one["state"]["waiting"]["reason"],
                one["state"]["running"].is_null()
            ])
        })
        .collect();
    json!([pod["spec"]["nodeName"], pod["status"]["phase"], containers])
}

fn budget(budget: &Value) -> Value {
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
async fn a_copy_tells_the_same() {
    for scenario in ["default", "tight-budgets", "ailing", "lost-master", "fleet"] {
        let stage = Stage::new(scenario);
        let copy = Stage::new(&file_of(&stage, false).await);
        for (resource, row) in
            [(&NODES, node as fn(&Value) -> Value), (&PODS, pod), (&POD_DISRUPTION_BUDGETS, budget)]
        {
            let (a, b) = (table(&stage, resource, row), table(&copy, resource, row));
            let found = differences(&a, &b);
            assert!(
                found.is_empty(),
                "{scenario}: {} {}:\n{}",
                found.len(),
                resource.plural,
                found.join("\n")
            );
            assert!(!a.is_empty());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_holds_no_secrets() {
    const PLANTED: &str = "hunter2-planted";
    let stage = Stage::new("default");
    let store = stage.sim.store();
    let plant = |object: &mut Value| {
        object["metadata"]["annotations"]["vault.example.net/token"] = PLANTED.into();
        object["metadata"]["managedFields"] = json!([{ "manager": PLANTED }]);
    };
    for resource in [&PODS, &DEPLOYMENTS, &NODES, &POD_DISRUPTION_BUDGETS] {
        for object in store.list(resource, None) {
            let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
            let changed = store.modify(resource, &text("namespace"), &text("name"), |object| {
                plant(object);
                let spec = if *resource == DEPLOYMENTS {
                    plant(&mut object["spec"]["template"]);
                    &mut object["spec"]["template"]["spec"]
                } else {
                    &mut object["spec"]
                };
                for container in spec["containers"].as_array_mut().into_iter().flatten() {
                    container["env"] = json!([{ "name": "PASSWORD", "value": PLANTED }]);
                    container["args"] = json!(["--token", PLANTED]);
                    container["command"] = json!(["sh", "-c", PLANTED]);
                    container["livenessProbe"] = json!({ "exec": { "command": [PLANTED] } });
                }
                if *resource == PODS {
                    object["status"]["message"] = PLANTED.into();
                }
            });
            changed.expect("planted");
        }
    }
    let text = file_of(&stage, false).await;
    assert!(text.contains("\"coredns\""), "there is something in it");
    assert!(!text.contains(PLANTED));
}

#[tokio::test(start_paused = true)]
async fn a_viewer_may_read_all_of_it_and_what_others_may_not_is_named() {
    let viewer = Stage::acting("default", Some("viewer"));
    let copy = read(&viewer.backends.cluster, false, None).await.expect("a copy");
    assert_eq!(copy.header.unknown, []);
    let stage = Stage::new("default");
    let matching = Matching { resource: Some("storageclasses".to_owned()), ..Matching::default() };
    stage.sim.faults().add(Rule::always(matching, Effect::Forbid));
    let copy = read(&stage.backends.cluster, false, None).await.expect("a copy");
    let unknown: Vec<&str> = copy.header.unknown.iter().map(|one| one.what.as_str()).collect();
    assert_eq!(unknown, ["storage classes"]);
}

/// The capture contains only the operator's pods, so the simulator has to recreate them itself.
#[tokio::test(start_paused = true)]
async fn pods_of_operators_come_back_under_their_names() {
    let copy = Stage::new(&file_of(&Stage::new("tight-budgets"), false).await);
    let store = copy.sim.store();
    let before = store.get(&PODS, "data", "orders-1").expect("a pod of an operator");
    store.delete(&PODS, "data", "orders-1", &Deletion::default()).expect("it goes");
    tokio::time::sleep(Duration::from_secs(30)).await;
    let after = store.get(&PODS, "data", "orders-1").expect("it is back");
    assert_ne!(before["metadata"]["uid"], after["metadata"]["uid"]);
    assert_eq!(ready(&after), "True");
}

#[tokio::test(start_paused = true)]
async fn names_are_replaced_and_everything_still_fits() {
    let stage = Stage::new("tight-budgets");
    let text = file_of(&stage, true).await;
    for namespace in ["billing", "ingress"] {
        assert!(!text.contains(namespace), "{namespace}");
    }
    let copy = Stage::new(&text);
    let sorted = |stage: &Stage, resource, row| {
        let mut rows: Vec<String> = table(stage, resource, row).values().map(Value::to_string).collect();
        rows.sort();
        rows
    };
    assert_eq!(
        sorted(&stage, &POD_DISRUPTION_BUDGETS, budget),
        sorted(&copy, &POD_DISRUPTION_BUDGETS, budget)
    );
    assert_eq!(table(&stage, &PODS, pod).len(), table(&copy, &PODS, pod).len());
}
