//! A drain keeps the last backend of a webhook that would have to admit its replacement.

use super::{accepting, cluster_as, dialog, drain, plan, pods_on, run};
use pitstop::domain::forecast::drain::WarningKind;
use pitstop::domain::remedy::Targets;
use pitstop::domain::{BudgetKey, Remedy};
use pitstop::engine::Caller;
use pitstop::engine::prepare::Readiness;
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{MUTATING_WEBHOOKS, NAMESPACES, VALIDATING_WEBHOOKS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};

async fn policy(fields: &str) -> TestEnv {
    let workload = "[[workload]]\nkind = 'Deployment'\nnamespace = 'policy'\nname = 'policy'\nport = 443\n";
    cluster_as(None, &format!("{workload}webhook = true\n{fields}")).await
}

#[tokio::test(start_paused = true)]
async fn last_backend_stays_until_that_is_accepted() {
    let env = policy("").await;
    assert_eq!(plan(&env, &Caller::Plan).await.readiness(), Readiness::Stops);
    assert!(dialog(&env).await.stops[0].message.contains("webhook policy.policy.svc"));
    assert!(run(&env, &drain()).await.is_err());
    assert_eq!(pods_on(&env, "policy", "worker-1"), 1);

    assert_eq!(run(&env, &accepting("cannot-start")).await, Ok(()));
    assert_eq!(pods_on(&env, "policy", "worker-1"), 0);
}

#[tokio::test(start_paused = true)]
async fn two_backends_on_the_node_leave_one_after_the_other() {
    let env = policy("replicas = 2").await;
    assert_eq!(run(&env, &drain()).await, Ok(()));
    assert_eq!(pods_on(&env, "policy", "worker-1"), 0);
}

#[tokio::test(start_paused = true)]
async fn only_a_webhook_that_covers_its_own_pod_stops_a_drain() {
    let except = |key: &str, value: &str| json!({"matchExpressions": [{"key": key, "operator": "NotIn", "values": [value]}]});
    let rule = |operation: &str, resource: &str| json!([{"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": [resource]}]);
    let cases = [
        ("failurePolicy", json!("Ignore"), Readiness::Ready),
        ("namespaceSelector", except("kubernetes.io/metadata.name", "policy"), Readiness::Ready),
        ("namespaceSelector", except("kubernetes.io/metadata.name", "kube-system"), Readiness::Stops),
        ("namespaceSelector", except("tier", "platform"), Readiness::Ready),
        ("namespaceSelector", except("tier", "other"), Readiness::Stops),
        ("objectSelector", except("app", "policy"), Readiness::Ready),
        ("rules", rule("UPDATE", "pods"), Readiness::Ready),
        ("rules", rule("CREATE", "pods/exec"), Readiness::Ready),
        ("rules", rule("*", "*/*"), Readiness::Stops),
        ("matchConditions", json!([{"name": "some", "expression": "true"}]), Readiness::Ready),
    ];

    for (field, value, expected) in cases {
        let env = policy("").await;
        let store = env.sim.store();
        store
            .modify(&NAMESPACES, "", "policy", |it| it["metadata"]["labels"]["tier"] = json!("platform"))
            .unwrap();
        let edit = |it: &mut Value| it["webhooks"][0][field] = value.clone();
        store.modify(&VALIDATING_WEBHOOKS, "", "policy", edit).unwrap();

        let prepared = plan(&env, &Caller::Plan).await;
        assert_eq!(prepared.readiness(), expected, "{field}: {value}");
        let forecast = prepared.forecast.unwrap();
        let warns = |kind| forecast.pods().any(|pod| pod.warning(kind).is_some());
        assert_eq!(warns(WarningKind::Doubt), field == "matchConditions");
        let is_exempt = field.ends_with("Selector") && expected == Readiness::Ready;
        assert_eq!(warns(WarningKind::Dependents), is_exempt, "{field}: {value}");
    }
}

#[tokio::test(start_paused = true)]
async fn surge_is_still_recommended_for_the_last_backend() {
    let env = policy("budget = { min_available = 1 }").await;
    let budget = BudgetKey { namespace: "policy".into(), name: "policy".into() };
    let targets = Targets::OnNode("worker-1".into());
    let analysis = diagnose_budget(&env.backends.cluster, &budget, &targets).await.unwrap();
    assert_eq!(analysis.recommendation().map(|it| it.remedy), Some(Remedy::Surge));
}

#[tokio::test(start_paused = true)]
async fn last_backend_of_a_mutating_webhook_stays_too() {
    let env = policy("").await;
    let store = env.sim.store();
    let webhooks = store.get(&VALIDATING_WEBHOOKS, "", "policy").unwrap()["webhooks"].clone();
    store.delete(&VALIDATING_WEBHOOKS, "", "policy", &DeleteOptions::default()).unwrap();
    store.create(&MUTATING_WEBHOOKS, json!({"metadata": {"name": "policy"}, "webhooks": webhooks})).unwrap();
    assert_eq!(plan(&env, &Caller::Plan).await.readiness(), Readiness::Stops);
}
