//! The recommendation for everyday blocks.

use super::fixture::{APP, Fixture, assert_done};
use pitstop::backend::clock::now;
use pitstop::domain::Remedy;
use pitstop::domain::remedy::Recommendation;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, REPLICA_SETS, RESOURCE_QUOTAS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;

const SINGLE: &str = "kind = 'Deployment', port = 80, budget = { min_available = 1 }";

async fn recommend(fixture: &Fixture) -> Recommendation {
    fixture.cordon_node_of("shop", "app");
    tokio::time::sleep(Duration::from_secs(2)).await;
    fixture.diagnose(APP).await.recommendation().expect("a recommendation")
}

#[tokio::test(start_paused = true)]
async fn recommends_the_narrowest_remedy() {
    for (fields, required, expected) in [
        ("kind = 'Deployment'", 1, Remedy::Surge),
        ("kind = 'StatefulSet', claim = true, replicas = 3", 3, Remedy::Relax),
        ("kind = 'StatefulSet', claim = true, crash = true", 1, Remedy::AllowUnhealthy),
        ("kind = 'StatefulSet', crash = true, replicas = 3", 2, Remedy::Capacity),
        ("kind = 'Job', backoff_limit = 0", 1, Remedy::Wait),
        ("kind = 'Pod', owned_by = 'example.net/v1 Cache app'", 1, Remedy::HandOver),
        ("kind = 'StatefulSet', labels = { 'longhorn.io/component' = 'instance-manager' }", 1, Remedy::Wait),
        ("kind = 'StatefulSet', replicas = 3, labels = { 'strimzi.io/cluster' = 'a' }", 3, Remedy::HandOver),
    ] {
        let fixture = Fixture::with_app(&format!("{fields}, budget = {{ min_available = {required} }}"));
        assert_eq!(recommend(&fixture).await.remedy, expected, "{fields}");
    }
}

#[tokio::test(start_paused = true)]
async fn prefers_a_remedy_that_gitops_does_not_revert() {
    let fixture = Fixture::with_app(SINGLE);
    let managers = json!([{"manager": "argocd-controller", "fieldsV1": {"f:spec": {"f:replicas": {}}}}]);
    let store = fixture.env.sim.store();
    store
        .modify(&DEPLOYMENTS, "shop", "app", |it| it["metadata"]["managedFields"] = managers)
        .expect("the owner");
    assert_eq!(recommend(&fixture).await.remedy, Remedy::Restart);
    assert_done(&fixture.run_remedy(APP, Remedy::Restart).await);
}

#[tokio::test(start_paused = true)]
async fn raises_a_quota_to_avoid_downtime() {
    let fixture = Fixture::with_app(SINGLE);
    let quota = json!({"metadata": {"name": "team", "namespace": "shop"}, "spec": {"hard": {"pods": "1"}}});
    fixture.env.sim.store().create(&RESOURCE_QUOTAS, quota).expect("a quota");
    let command =
        r#"kubectl -n shop patch resourcequota team --type merge -p '{"spec":{"hard":{"pods":"2"}}}'"#;
    assert_eq!(recommend(&fixture).await.commands, [command]);
}

#[tokio::test(start_paused = true)]
async fn uncordons_a_node_only_if_the_pod_fits_there_and_its_cordon_is_old() {
    let pinned = ", node_selector = { 'kubernetes.io/hostname' = 'worker-2' }";
    for (fields, minutes, expected, uncordons) in [
        ("", Some(90), Remedy::Capacity, true),
        ("", Some(30), Remedy::Capacity, false),
        ("", None, Remedy::Capacity, false),
        (pinned, Some(90), Remedy::Relax, false),
    ] {
        let fixture = Fixture::with_app(&format!("{SINGLE}{fields}"));
        for number in 1..=4 {
            let node = format!("worker-{number}");
            fixture.cordon(&node);
            let Some(minutes) = minutes else { continue };
            let time = jiff::Timestamp::from_second(now().0 / 1000 - (minutes + number) * 60).unwrap();
            let written = json!([{ "manager": "kubectl-cordon", "operation": "Update", "time": time.to_string(),
                "fieldsV1": { "f:spec": { "f:unschedulable": {} } } }]);
            let date = |node: &mut Value| node["metadata"]["managedFields"] = written;
            fixture.env.sim.store().modify(&NODES, "", &node, date).expect("the node");
        }

        let recommended = recommend(&fixture).await;
        let is_uncordon = recommended.commands[0].starts_with("kubectl uncordon");
        assert_eq!((recommended.remedy, is_uncordon), (expected, uncordons), "{minutes:?} {fields}");
    }
}

#[tokio::test(start_paused = true)]
async fn surge_scales_a_custom_owner_if_the_role_allows_it() {
    let (oncall, _) = with_rollout(Some("oncall"));
    assert_eq!(recommend(&oncall).await.remedy, Remedy::Relax);
    assert!(oncall.diagnose(APP).await.offer(Remedy::Surge).expect("an offer").is_forbidden);

    let (fixture, set) = with_rollout(None);
    // The test takes the place of the Rollout's controller.
    fixture.env.excuse("report/setting");
    assert_eq!(recommend(&fixture).await.remedy, Remedy::Surge);
    let controller = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let store = fixture.env.sim.store();
        store.modify(&REPLICA_SETS, "shop", &set, |set| set["spec"]["replicas"] = json!(2)).expect("the set");
    };
    let (view, ()) = tokio::join!(fixture.run_remedy(APP, Remedy::Surge), controller);
    assert_done(&view);
    assert_eq!(
        fixture.write_requests(),
        [r#"patch scale {"replicas":2}"#, "create eviction", r#"patch scale {"replicas":1}"#]
    );
}

/// Hands the ReplicaSet of a Deployment to an Argo Rollout. Also returns the name of the ReplicaSet.
fn with_rollout(user: Option<&str>) -> (Fixture, String) {
    let scenario = format!(
        "workload = [{{ namespace = 'shop', name = 'app', {SINGLE} }}]\n\
         [[object]]\nkind = 'argoproj.io/v1alpha1 Rollout'\nnamespace = 'shop'\nname = 'app'\n\
         scale = true\nspec = {{ replicas = 1 }}\n"
    );
    let fixture = Fixture { env: TestEnv::with_user(&scenario, user) };
    let store = fixture.env.sim.store();
    let rollouts = store.kinds().find_kind("argoproj.io/v1alpha1", "Rollout").expect("the kind");
    let owners = json!([{
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Rollout", "name": "app", "controller": true,
        "uid": fixture.object(rollouts, APP)["metadata"]["uid"],
    }]);

    let name =
        store.list(&REPLICA_SETS, Some("shop"))[0]["metadata"]["name"].as_str().expect("a name").to_owned();
    store
        .modify(&REPLICA_SETS, "shop", &name, |set| set["metadata"]["ownerReferences"] = owners)
        .expect("the set");
    store.delete(&DEPLOYMENTS, "shop", "app", &DeleteOptions::default()).expect("the Deployment");
    (fixture, name)
}
