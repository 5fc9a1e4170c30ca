//! Contract tests for cordoning: the patch and its annotations, attribution and conflict detection.

use super::fixture::{Fixture, with_fixture};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::cluster::node::{CordonNote, NodeRow};
use pitstop::domain::run::kinds::Kind;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

fn cordon_note() -> CordonNote {
    CordonNote {
        run: Some("contract-run".into()),
        holder: "contract@test".into(),
        since: None,
        reason: Some("contract".into()),
        prior_cordoned: None,
    }
}

async fn fetch_row(fixture: &Fixture) -> NodeRow {
    fixture.cluster.fetch_node(&fixture.node_name()).await.unwrap()
}

async fn fetch_json(fixture: &Fixture) -> Value {
    fixture.get(&format!("/api/v1/nodes/{}", fixture.node)).await.expect_status(200).body
}

#[test]
fn cordon_adds_annotations_and_uncordon_removes_them() {
    with_fixture(|fixture| async move {
        let before = fetch_row(&fixture).await;
        assert!(!before.cordoned);

        let permit = fixture.permit(Kind::Reboot);
        let after = fixture
            .cluster
            .cordon(&before, &cordon_note(), &permit, &CancellationToken::new())
            .await
            .unwrap();
        let note = after.cordon.clone().unwrap();
        assert_eq!((note.run, note.prior_cordoned), (Some("contract-run".into()), Some(false)));

        let stored = fetch_json(&fixture).await;
        assert_eq!(stored["spec"]["unschedulable"], true);
        assert_eq!(stored["metadata"]["annotations"]["pitstop.dev/holder"], "contract@test");
        let uncordoned = fixture.cluster.uncordon(&after, &permit, &CancellationToken::new()).await.unwrap();
        assert!(!uncordoned.cordoned && uncordoned.cordon.is_none());

        let stored = fetch_json(&fixture).await;
        assert!(stored["spec"].get("unschedulable").is_none());
        assert!(!stored["metadata"]["annotations"].to_string().contains("pitstop.dev/"), "{stored}");
    });
}

#[test]
fn attributes_foreign_cordon_to_field_manager() {
    with_fixture(|fixture| async move {
        let path = format!("/api/v1/nodes/{}?fieldManager=kubectl-cordon", fixture.node);
        fixture
            .send(
                "PATCH",
                &path,
                "application/strategic-merge-patch+json",
                Some(&json!({"spec": {"unschedulable": true}})),
            )
            .await
            .expect_status(200);

        let note = fetch_row(&fixture).await.cordon.unwrap();
        assert_eq!((note.holder.as_str(), note.run), ("kubectl-cordon", None));
        assert!(note.since.is_some());
    });
}

#[test]
fn cordon_conflicts_with_concurrent_cordon() {
    with_fixture(|fixture| async move {
        let before = fetch_row(&fixture).await;
        let path = format!("/api/v1/nodes/{}?fieldManager=kubectl-cordon", fixture.node);
        fixture.merge_patch(&path, &json!({"spec": {"unschedulable": true}})).await.expect_status(200);
        let error = fixture
            .cluster
            .cordon(&before, &cordon_note(), &fixture.permit(Kind::Cordon), &CancellationToken::new())
            .await
            .unwrap_err();
        assert_eq!(error.kind, FailureKind::Conflict, "{error}");
        assert!(error.to_string().contains("kubectl-cordon"), "{error}");
    });
}

#[test]
fn cordon_conflicts_with_recreated_node() {
    with_fixture(|fixture| async move {
        let before = fetch_row(&fixture).await;
        fixture.delete(&format!("/api/v1/nodes/{}", fixture.node), &json!({})).await.expect_status(200);
        fixture.create_node(&fixture.node).await;
        let error = fixture
            .cluster
            .cordon(&before, &cordon_note(), &fixture.permit(Kind::Cordon), &CancellationToken::new())
            .await
            .unwrap_err();
        assert_eq!(error.kind, FailureKind::Conflict, "{error}");
        assert!(fetch_json(&fixture).await["spec"].get("unschedulable").is_none());
    });
}

#[test]
fn cordon_records_prior_cordon() {
    with_fixture(|fixture| async move {
        let path = format!("/api/v1/nodes/{}?fieldManager=kubectl-cordon", fixture.node);
        fixture.merge_patch(&path, &json!({"spec": {"unschedulable": true}})).await.expect_status(200);
        let before = fetch_row(&fixture).await;
        let after = fixture
            .cluster
            .cordon(&before, &cordon_note(), &fixture.permit(Kind::Cordon), &CancellationToken::new())
            .await
            .unwrap();
        let note = after.cordon.unwrap();
        assert_eq!((note.holder.as_str(), note.prior_cordoned), ("contract@test", Some(true)));
    });
}
