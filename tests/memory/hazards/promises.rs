//! A plan promises that waiting helps only on evidence, and leads with the cause that explains its other rows.

use super::surge::app;
use super::{cluster_as, deny_new_pods, drain};
use pitstop::domain::run::summary::Topic;
use pitstop::domain::{DrainVerdict, Policy};
use pitstop::engine::{Caller, Prepared, prepare};
use pitstop_testkit::env::TestEnv;

async fn plan(env: &TestEnv) -> Prepared {
    Box::pin(prepare(&env.backends, &Policy::default(), &drain(), &Caller::Plan)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn refusal_means_a_wait_only_if_a_known_operator_can_move_the_pod() {
    // The pod's label, whether its machine can migrate, its strategy, and the verdict.
    for (label, migrates, strategy, expected) in [
        ("virt-launcher", "True", "LiveMigrate", "waits"),
        ("virt-launcher", "False", "LiveMigrate", "blocked"),
        ("virt-launcher", "False", "External", "unclear"),
        ("other", "True", "LiveMigrate", "unclear"),
    ] {
        let scenario = format!(
            "[[object]]\nkind = 'kubevirt.io/v1 VirtualMachineInstance'\nnamespace = 'shop'\nname = 'erp'\n\
             spec = {{ evictionStrategy = '{strategy}' }}\n\
             status = {{ conditions = [{{ type = 'LiveMigratable', status = '{migrates}' }}] }}\n\
             [[workload]]\nkind = 'Pod'\nnamespace = 'shop'\nname = 'launcher'\nbudget = {{ min_available = 1 }}\n\
             owned_by = 'kubevirt.io/v1 VirtualMachineInstance erp'\nlabels = {{ 'kubevirt.io' = '{label}' }}\n\
             [[webhook]]\nname = 'evictions.example.org'\ncode = 429\nlabels = {{ 'kubevirt.io' = '{label}' }}"
        );
        let env = cluster_as(None, &scenario).await;
        let verdict = match plan(&env).await.forecast.unwrap().verdict() {
            DrainVerdict::Finishes => "finishes",
            DrainVerdict::Waits { .. } => "waits",
            DrainVerdict::Blocked { .. } => "blocked",
            DrainVerdict::Unclear { .. } => "unclear",
        };
        assert_eq!(verdict, expected, "{label} {migrates} {strategy}");
    }
}

#[tokio::test(start_paused = true)]
async fn webhook_that_denies_every_pod_replaces_its_symptoms() {
    let workloads = app("web", "replicas = 3\nbudget = { max_unavailable = 1 }") + &app("cart", "");
    let env = cluster_as(None, &workloads).await;
    let topics =
        async || plan(&env).await.summary.entries().iter().map(|entry| entry.topic).collect::<Vec<_>>();
    assert!(!topics().await.contains(&Topic::NoNewPods));

    deny_new_pods(&env, "the registry is not trusted");
    let topics = topics().await;
    assert_eq!(topics[0], Topic::NoNewPods);
    for symptom in [Topic::Blocked, Topic::Remedies, Topic::Downtime, Topic::ShortGap] {
        assert!(!topics.contains(&symptom), "{topics:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn pod_with_a_scheduling_group_or_an_eviction_responder_is_unclear() {
    for (field, value, is_unclear) in [
        ("schedulingGroup", serde_json::json!({"podGroupName": "gang"}), true),
        ("evictionResponders", serde_json::json!([{"name": "example.org/mover"}]), true),
        ("evictionResponders", serde_json::json!([]), false),
    ] {
        let env = cluster_as(None, &app("cart", "")).await;
        let store = env.sim.store();
        let pods = &pitstop::sim::store::resources::PODS;
        let name = store.list(pods, Some("shop"))[0]["metadata"]["name"].as_str().unwrap().to_owned();
        store.modify(pods, "shop", &name, |pod| pod["spec"][field] = value).unwrap();

        let verdict = plan(&env).await.forecast.unwrap().verdict();
        assert_eq!(matches!(verdict, DrainVerdict::Unclear { .. }), is_unclear, "{field}: {verdict:?}");
    }
}
