//! Tests for parsing owners, autoscalers and field managers.

use super::*;
use pitstop_domain::BudgetConstraint;
use pitstop_domain::remedy::managers::DeployTool;
use serde_json::json;

#[test]
fn budget_spec_distinguishes_unset_from_default_policy() {
    let object = json!({
        "metadata": {"name": "web", "namespace": "shop", "uid": "u", "resourceVersion": "7"},
        "spec": {"minAvailable": "100%", "selector": {}}, "status": {},
    });
    let parsed = parse_budget_detail(&object).unwrap();
    assert_eq!(
        parsed.spec,
        BudgetSpec { demand: BudgetConstraint::MinAvailable(Amount::Percent(100)), unhealthy: None }
    );
    assert_eq!(
        (parsed.resource_version.as_str(), parsed.row.unhealthy),
        ("7", UnhealthyPolicy::IfHealthyBudget)
    );

    let mut object = object;
    object["spec"]["unhealthyPodEvictionPolicy"] = "IfHealthyBudget".into();
    assert_eq!(parse_budget_detail(&object).unwrap().spec.unhealthy, Some(UnhealthyPolicy::IfHealthyBudget));
}

#[test]
fn parses_field_managers_and_trackers() {
    let object = json!({"metadata": {
        "annotations": {"argocd.argoproj.io/tracking-id": "shop:apps/Deployment:shop/web"},
        "ownerReferences": [{"apiVersion": "x/v1", "kind": "App", "name": "web", "uid": "a", "controller": true}],
        "managedFields": [
            {"manager": "argocd-controller", "fieldsV1": {"f:spec": {"f:replicas": {}, "f:template": {"f:spec": {}}}}},
            {"manager": "kubectl-rollout", "fieldsV1": {"f:spec": {"f:template": {"f:metadata": {"f:annotations":
                {"f:kubectl.kubernetes.io/restartedAt": {}}}}}}},
        ],
    }});

    let parsed = parse_management(&object);
    assert_eq!(parsed.managers["spec.replicas"], ["argocd-controller"]);
    assert!(!parsed.managers.contains_key("spec.template"));
    assert_eq!(parsed.trackers[&DeployTool::ArgoCd], "shop");
    assert_eq!(parsed.operator().unwrap().kind, "App");
}

#[test]
fn only_a_declaration_reverts_a_restart() {
    let is_reverted = |restarter: Option<&str>, template: Value| {
        let manifest = json!({"spec": {"template": {"metadata": template}}}).to_string();
        let applied = "kubectl.kubernetes.io/last-applied-configuration";
        let mut entries = vec![json!({"manager": "argocd-controller", "operation": "Update",
            "fieldsV1": {"f:metadata": {"f:annotations": {format!("f:{applied}"): {}}}}})];
        entries.extend(restarter.map(|operation| {
            json!({"manager": "argocd-server", "operation": operation, "fieldsV1": {"f:spec": {"f:template":
                {"f:metadata": {"f:annotations": {"f:kubectl.kubernetes.io/restartedAt": {}}}}}}})
        }));
        let object = json!({"metadata": {"annotations": {applied: manifest}, "managedFields": entries}});
        parse_management(&object).reverter_of("spec.template").is_some()
    };

    assert!(!is_reverted(Some("Update"), json!({})));
    assert!(is_reverted(Some("Apply"), json!({})));
    assert!(is_reverted(None, json!({"annotations": null})));
    assert!(!is_reverted(None, json!({"annotations": {}})));
}

#[test]
fn matches_autoscaler_by_scale_target() {
    let hpa = |api_version: &str, kind: &str, name: &str| {
        json!({"metadata": {"name": "hpa", "uid": "h"}, "spec": {"minReplicas": 2, "maxReplicas": 4,
               "scaleTargetRef": {"apiVersion": api_version, "kind": kind, "name": name}}})
    };

    let target = ObjectKey {
        api_version: "apps/v1".into(),
        kind: "Deployment".into(),
        namespace: "shop".into(),
        name: "web".into(),
        uid: "u".into(),
    };

    let parsed = parse_autoscaler(&hpa("apps/v1", "Deployment", "web"), &target).unwrap();
    assert_eq!((parsed.min, parsed.max, parsed.key.name.as_str()), (Some(2), 4, "hpa"));
    assert!(
        parse_autoscaler(&hpa("apps/v1beta2", "Deployment", "web"), &target).is_some(),
        "the group decides"
    );
    assert!(parse_autoscaler(&hpa("apps/v1", "Deployment", "api"), &target).is_none());
    assert!(parse_autoscaler(&hpa("apps/v1", "StatefulSet", "web"), &target).is_none());
}

#[test]
fn parses_workload_strategy_and_rollout() {
    let key = |kind: &str| ObjectKey {
        api_version: "apps/v1".into(),
        kind: kind.into(),
        namespace: "shop".into(),
        name: "web".into(),
        uid: "u".into(),
    };

    let object = json!({
        "metadata": {"generation": 3},
        "spec": {"replicas": 2, "template": {"spec": {
            "containers": [{"name": "a", "readinessProbe": {"httpGet": {}}}, {"name": "b"}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}}},
        "status": {"observedGeneration": 3, "replicas": 2, "updatedReplicas": 2, "availableReplicas": 1,
                   "conditions": [{"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}]},
    });

    let parse = |kind: &str| parse_workload(key(kind), &object, Ownership::default(), Ok(None), Vec::new());
    let web = parse("Deployment");
    let quarter = Amount::Percent(25);
    assert_eq!(web.strategy, Strategy::Rolling { surge: quarter, unavailable: quarter });
    assert!(!web.has_probe && web.is_scalable);
    assert_eq!((web.rollout.available, web.rollout.failure.as_deref()), (1, Some("exceeded quota")));
    assert_eq!((parse("StatefulSet").strategy, parse("StatefulSet").is_scalable), (Strategy::InPlace, false));
}
