//! Tests for temporary changes, against a mock API server.

use super::*;
use crate::kube::client::testing::{error_response, json_response, mock_cluster, permit, pod_key};
use pitstop_domain::FailureKind;
use pitstop_domain::{Amount, BudgetConstraint, BudgetKey, Kind, Remedy, TemporaryChange};

fn budget_json(min: &Value) -> Value {
    json!({
        "metadata": {"name": "web", "namespace": "shop", "uid": "u1", "resourceVersion": "7"},
        "spec": {"minAvailable": min, "selector": {}}, "status": {},
    })
}

fn relax_change(current: &BudgetDetail, relaxed: BudgetSpec) -> Change {
    let budget = current.row.key.clone();
    let uid = current.row.uid.clone();
    Change::Borrow(TemporaryChange::BudgetChanged {
        budget,
        uid,
        before: current.spec,
        ours: relaxed,
        why: String::new(),
        trace: Box::default(),
    })
}

fn budget_key() -> BudgetKey {
    BudgetKey { namespace: "shop".into(), name: "web".into() }
}

#[tokio::test(start_paused = true)]
async fn budget_patch_requires_permit_and_sends_preconditions() {
    let (cluster, log) = mock_cluster(|request| async move {
        let min = if request.method == "PATCH" {
            request.body["spec"]["minAvailable"].clone()
        } else {
            json!("100%")
        };
        json_response(200, &budget_json(&min))
    });

    let current = cluster.fetch_budget(&budget_key()).await.unwrap();
    let relaxed = BudgetSpec { demand: BudgetConstraint::MinAvailable(Amount::Pods(2)), unhealthy: None };
    let permit = crate::kube::client::testing::resolve_permit(budget_key(), Remedy::Relax);
    let wrong_permit = crate::kube::client::testing::resolve_permit(budget_key(), Remedy::Surge);
    let change = relax_change(&current, relaxed);
    assert_eq!(
        cluster.patch_budget(&current, &relaxed, &change, &wrong_permit).await.unwrap_err().kind,
        FailureKind::Denied
    );
    assert_eq!(cluster.patch_budget(&current, &relaxed, &change, &permit).await.unwrap().spec, relaxed);

    let request = log.all();
    assert_eq!(request.len(), 2, "what is denied is not sent");
    assert_eq!(
        request[1].uri,
        "/apis/policy/v1/namespaces/shop/poddisruptionbudgets/web?fieldManager=pitstop"
    );
    assert_eq!(
        request[1].body,
        json!({"metadata": {"uid": "u1", "resourceVersion": "7"}, "spec": {"minAvailable": 2}})
    );
}

#[tokio::test(start_paused = true)]
async fn fails_if_response_lacks_change() {
    let (cluster, _) = mock_cluster(|_| async { json_response(200, &budget_json(&json!(3))) });
    let current = cluster.fetch_budget(&budget_key()).await.unwrap();
    let relaxed = BudgetSpec { demand: BudgetConstraint::MinAvailable(Amount::Pods(2)), unhealthy: None };
    let permit = crate::kube::client::testing::resolve_permit(budget_key(), Remedy::Relax);
    let change = relax_change(&current, relaxed);
    let error = cluster.patch_budget(&current, &relaxed, &change, &permit).await.unwrap_err();
    assert_eq!(error.kind, FailureKind::Unexpected);
}

#[tokio::test(start_paused = true)]
async fn scale_patch_sends_preconditions() {
    let owner = ObjectKey {
        api_version: "apps/v1".into(),
        kind: "Deployment".into(),
        namespace: "shop".into(),
        name: "web".into(),
        uid: "u2".into(),
    };

    let (cluster, log) = mock_cluster(|request| async move {
        let replicas = request.body["spec"]["replicas"].as_i64().unwrap_or(1);
        json_response(
            200,
            &json!({"metadata": {"uid": "u2", "resourceVersion": "9"}, "spec": {"replicas": replicas}}),
        )
    });

    let current = cluster.fetch_scale(&owner).await.unwrap();
    let permit = crate::kube::client::testing::resolve_permit(budget_key(), Remedy::Surge);
    let change = Change::Borrow(TemporaryChange::OwnerScaled {
        owner: owner.clone(),
        before: 1,
        ours: 2,
        trace: Box::default(),
    });
    let after = cluster.set_scale(&owner, &current, 2, &change, &permit).await.unwrap();
    assert_eq!((current.replicas, after.replicas), (1, 2));

    let patch = log.all().pop().unwrap();
    assert_eq!(patch.uri, "/apis/apps/v1/namespaces/shop/deployments/web/scale?fieldManager=pitstop");
    assert_eq!(
        patch.body,
        json!({"metadata": {"uid": "u2", "resourceVersion": "9"}, "spec": {"replicas": 2}})
    );

    let crd = ObjectKey { api_version: "x/v1".into(), ..owner };
    assert!(cluster.fetch_scale(&crd).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn pod_deletion_sends_resource_version_precondition() {
    let (cluster, log) = mock_cluster(|request| async move {
        if request.method == "DELETE" {
            return error_response(409, "Conflict", "the object has been modified");
        }
        json_response(200, &json!({"metadata": {"name": "web-1", "namespace": "shop", "uid": "p1"}}))
    });
    let permit = permit(Kind::Drain, "w1");
    let pod = pod_key("web-1", "p1");
    let error = cluster.delete_pod_if_unchanged(&pod, "41", &"w1".into(), None, &permit).await.unwrap_err();
    assert_eq!(error.kind, FailureKind::Conflict);
    assert_eq!(log.all()[0].body["preconditions"], json!({"uid": "p1", "resourceVersion": "41"}));
}

#[test]
fn autoscaler_that_has_acted_without_a_metric_may_keep_a_pod() {
    let able = json!({"type": "AbleToScale", "status": "True"});
    let active = json!({"type": "ScalingActive", "status": "True"});
    for (conditions, may_keep) in [(json!([able]), true), (json!([able, active]), false), (json!([]), false)]
    {
        let minimum = super::parse_min_replicas(&json!({"status": {"conditions": conditions}}));
        assert_eq!(minimum.why_never_lower.is_some(), may_keep, "{conditions}");
    }
}
