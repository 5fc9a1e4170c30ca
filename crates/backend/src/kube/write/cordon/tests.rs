//! Tests for cordon and uncordon: preconditions, conflict detection and response checks.

use super::*;
use crate::kube::client::testing::{
    RecordedRequest, RequestLog, error_response, json_response, mock_cluster, permit,
};
use axum::response::Response;
use pitstop_domain::Kind;
use std::sync::{Arc, Mutex};

/// Creates a mock server with one node that applies merge patches, after rejecting the first `conflicts` of
/// them.
fn node_server(node: Value, conflicts: u32) -> (Cluster, RequestLog) {
    let state = Arc::new(Mutex::new((node, conflicts)));
    mock_cluster(move |request: RecordedRequest| {
        let state = state.clone();
        async move { serve(&mut state.lock().unwrap(), &request) }
    })
}

fn serve((node, conflicts): &mut (Value, u32), request: &RecordedRequest) -> Response {
    if request.method == "PATCH" {
        if *conflicts > 0 {
            *conflicts -= 1;
            node["metadata"]["resourceVersion"] = json!("8");
            return error_response(409, "Conflict", "the object has been modified");
        }
        assert_eq!(request.body["metadata"]["resourceVersion"], node["metadata"]["resourceVersion"]);
        json_patch::merge(node, &request.body);
        node["metadata"]["resourceVersion"] = json!("9");
    }
    json_response(200, node)
}

fn node_json() -> Value {
    json!({"metadata": {"name": "w", "uid": "u1", "resourceVersion": "7"}, "spec": {}})
}

fn node_row(node: Value) -> NodeRow {
    serde_json::from_value::<NodeWire>(node).unwrap().into_row().unwrap()
}

fn cordon_note() -> CordonNote {
    CordonNote {
        run: Some("reboot-w".into()),
        holder: "ann@desk".into(),
        since: pitstop_domain::base::time::Stamp::parse("2026-01-02T03:04:05Z"),
        reason: None,
        prior_cordoned: Some(false),
    }
}

#[tokio::test]
async fn cordon_sets_annotations_in_one_patch() {
    let (api, log) = node_server(node_json(), 0);
    let after = api
        .cordon(&node_row(node_json()), &cordon_note(), &permit(Kind::Cordon, "w"), &CancellationToken::new())
        .await
        .unwrap();
    assert!(after.cordoned);
    assert_eq!(after.cordon, Some(cordon_note()));

    let patches: Vec<RecordedRequest> =
        log.all().into_iter().filter(|request| request.method == "PATCH").collect();
    let [patch] = &patches[..] else { panic!("{patches:?}") };

    assert_eq!(patch.uri, "/api/v1/nodes/w?fieldManager=pitstop");
    assert_eq!(patch.content_type, "application/merge-patch+json");
    assert_eq!(
        patch.body,
        json!({
            "metadata": {"uid": "u1", "resourceVersion": "7", "annotations": {
                "pitstop.dev/run": "reboot-w", "pitstop.dev/holder": "ann@desk", "pitstop.dev/reason": null,
                "pitstop.dev/since": "2026-01-02T03:04:05Z", "pitstop.dev/prior": "schedulable"}},
            "spec": {"unschedulable": true}
        })
    );
}

#[tokio::test]
async fn uncordon_removes_annotations() {
    let (api, _) = node_server(node_json(), 0);
    let permit = permit(Kind::Reboot, "w");
    let cordoned =
        api.cordon(&node_row(node_json()), &cordon_note(), &permit, &CancellationToken::new()).await.unwrap();
    let after = api.uncordon(&cordoned, &permit, &CancellationToken::new()).await.unwrap();
    assert!(!after.cordoned && after.cordon.is_none());
    assert_eq!(
        api.uncordon(&after, &permit, &CancellationToken::new()).await.unwrap(),
        after,
        "nothing left to do"
    );
}

#[tokio::test]
async fn retries_after_unrelated_conflict() {
    let (api, log) = node_server(node_json(), 2);
    assert!(
        api.cordon(
            &node_row(node_json()),
            &cordon_note(),
            &permit(Kind::Cordon, "w"),
            &CancellationToken::new()
        )
        .await
        .unwrap()
        .cordoned
    );
    assert_eq!(log.count("PATCH", "/nodes/w"), 3);

    let (api, log) = node_server(node_json(), 99);
    let error = api
        .cordon(&node_row(node_json()), &cordon_note(), &permit(Kind::Cordon, "w"), &CancellationToken::new())
        .await
        .unwrap_err();
    assert_eq!((error.kind, log.count("PATCH", "/nodes/w")), (FailureKind::Conflict, 4));
}

#[tokio::test]
async fn does_not_patch_node_that_changed() {
    let mut other = node_json();
    other["metadata"]["uid"] = json!("u2");

    let mut cordoned = node_json();
    cordoned["spec"]["unschedulable"] = json!(true);
    cordoned["metadata"]["managedFields"] =
        json!([{"manager": "kubectl-cordon", "fieldsV1": {"f:spec": {"f:unschedulable": {}}}}]);

    for (existing, expected) in
        [(other, "the node was replaced"), (cordoned, "kubectl-cordon has since cordoned it")]
    {
        let (api, log) = node_server(existing, 0);
        let error = api
            .cordon(
                &node_row(node_json()),
                &cordon_note(),
                &permit(Kind::Cordon, "w"),
                &CancellationToken::new(),
            )
            .await
            .unwrap_err();

        assert_eq!(error.kind, FailureKind::Conflict);
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(log.count("PATCH", ""), 0);
    }
}

#[tokio::test]
async fn does_not_uncordon_for_another_run() {
    let cordoned_by = |run: &str| {
        let mut node = node_json();
        node["spec"]["unschedulable"] = json!(true);
        node["metadata"]["annotations"] = json!({"pitstop.dev/run": run, "pitstop.dev/holder": "bob@desk"});
        node
    };
    let (api, log) = node_server(cordoned_by("theirs"), 0);
    let error = api
        .uncordon(&node_row(cordoned_by("ours")), &permit(Kind::Uncordon, "w"), &CancellationToken::new())
        .await
        .unwrap_err();
    assert_eq!(error.kind, FailureKind::Conflict);
    assert_eq!(log.count("PATCH", ""), 0);
}

#[tokio::test]
async fn fails_if_response_lacks_change() {
    let (api, _) = mock_cluster(|_| async { json_response(200, &node_json()) });
    let error = api
        .cordon(&node_row(node_json()), &cordon_note(), &permit(Kind::Cordon, "w"), &CancellationToken::new())
        .await
        .unwrap_err();
    assert_eq!(error.kind, FailureKind::Unexpected);
}

#[tokio::test]
async fn reboot_cordon_adds_and_removes_autoscaler_guards() {
    let annotations = |node: &Value| node["metadata"]["annotations"].clone();
    // Someone else has already disabled Karpenter disruption for this node.
    let mut existing = node_json();
    existing["metadata"]["annotations"] = json!({"karpenter.sh/do-not-disrupt": "true"});

    let state = Arc::new(Mutex::new((existing.clone(), 0)));
    let shared = state.clone();
    let (api, _) = mock_cluster(move |request: RecordedRequest| {
        let state = state.clone();
        async move { serve(&mut state.lock().unwrap(), &request) }
    });

    let permit = permit(Kind::Reboot, "w");
    let cordoned = api
        .cordon(&node_row(existing.clone()), &cordon_note(), &permit, &CancellationToken::new())
        .await
        .unwrap();

    let now = annotations(&shared.lock().unwrap().0);
    assert_eq!(now["cluster-autoscaler.kubernetes.io/scale-down-disabled"], "true");
    assert_eq!(
        now["pitstop.dev/kept-from-autoscalers"],
        "cluster-autoscaler.kubernetes.io/scale-down-disabled"
    );

    api.uncordon(&cordoned, &permit, &CancellationToken::new()).await.unwrap();
    assert_eq!(
        annotations(&shared.lock().unwrap().0),
        annotations(&existing),
        "other annotations are preserved"
    );
}

#[tokio::test]
async fn reports_and_removes_guards_left_by_manual_uncordon() {
    let mut leftover = node_json();
    leftover["metadata"]["annotations"] = json!({
        "karpenter.sh/do-not-disrupt": "true", "pitstop.dev/kept-from-autoscalers": "karpenter.sh/do-not-disrupt"
    });
    let locks = node_row(leftover.clone()).foreign_locks;
    assert_eq!(locks[0].clear_command("w").as_deref(), Some("pitstop uncordon w"));
    let (api, log) = node_server(leftover.clone(), 0);
    api.uncordon(&node_row(leftover), &permit(Kind::Uncordon, "w"), &CancellationToken::new()).await.unwrap();
    let patch = log.all().into_iter().find(|request| request.method == "PATCH").unwrap();
    assert!(patch.body["metadata"]["annotations"]["karpenter.sh/do-not-disrupt"].is_null());
    assert!(patch.body.to_string().contains("\"karpenter.sh/do-not-disrupt\":null"), "{}", patch.body);
}
