//! Tests each remedy for a blocked eviction against the simulated cluster. Checks the API requests, their
//! order and that temporary changes are reverted.

mod blocks;
pub(crate) mod fixture;
mod leftovers;
mod members;
mod outcomes;
mod policies;
mod protections;
mod recheck;
mod recommended;
mod safety;
mod tenants;
mod webhooks;

use fixture::{Fixture, assert_done, outcome, run_to_end};
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::forecast::options::DrainOptions;
use pitstop::domain::remedy::{BlockClass, Remedy};
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunState};
use pitstop::sim::store::resources::{DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, PODS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn classifies_each_blocking_pdb() {
    let fixture = Fixture::new();
    for (budget, class, app) in [
        ("billing/invoice-api", BlockClass::StructuralZero, "invoice-api"),
        ("billing/ledger", BlockClass::StructuralZero, "ledger"),
        ("billing/receipts", BlockClass::StructuralZero, "receipts"),
        ("search/ranker", BlockClass::AppUnhealthy, "ranker"),
        ("search/shards", BlockClass::NoCapacity, "shards"),
        ("search/indexer", BlockClass::Overlap, "indexer"),
        ("default/proxy", BlockClass::Uncomputed, "proxy"),
        ("data/orders-primary", BlockClass::OperatorOwned, "orders-1"),
        ("media/render", BlockClass::WideSelector, "compositor"),
        ("data/licences", BlockClass::PinnedPod, "licences"),
        ("ingress-nginx/ingress-nginx-controller", BlockClass::StructuralZero, "ingress-nginx-controller"),
    ] {
        let analysis = fixture.diagnose(budget).await;
        let classes: Vec<BlockClass> = analysis.findings.iter().map(|finding| finding.class).collect();
        assert!(classes.contains(&class), "{budget} ({app}): {classes:?}");
        assert!(
            !analysis.summary.is_empty() && !analysis.summary.contains("(D"),
            "{budget}: {}",
            analysis.summary
        );
    }

    assert!(!fixture.diagnose("data/kafka").await.is_blocked);
    assert!(
        fixture.write_requests().is_empty(),
        "a diagnosis changes nothing: {:?}",
        fixture.write_requests()
    );
}

#[tokio::test(start_paused = true)]
async fn surge_scales_up_evicts_and_scales_down() {
    let fixture = Fixture::new();
    let node = fixture.cordon_node_of("billing", "invoice-api");
    let before = fixture.pods("billing", "invoice-api");
    let view = fixture.run_remedy("billing/invoice-api", Remedy::Surge).await;
    assert_done(&view);
    assert_eq!(
        fixture.write_requests(),
        [r#"patch scale {"replicas":2}"#, "create eviction", r#"patch scale {"replicas":1}"#]
    );
    assert_eq!(fixture.replicas("billing/invoice-api"), 1);
    let after = fixture.pods("billing", "invoice-api");
    assert!(after.iter().all(|pod| pod["spec"]["nodeName"] != node.as_str()), "{after:?}");
    assert_ne!(before[0]["metadata"]["uid"], after[0]["metadata"]["uid"]);
}

#[tokio::test(start_paused = true)]
async fn surge_adds_two_replicas_when_percentage_rounds_up() {
    let fixture = Fixture::new();
    fixture.cordon_node_of("billing", "receipts");
    assert_eq!(
        fixture.diagnose("billing/receipts").await.offer(Remedy::Surge).expect("offered").surge,
        Some(2)
    );
    assert!(fixture.diagnose("billing/ledger").await.offer(Remedy::Surge).is_none(), "no number helps");
}

#[tokio::test(start_paused = true)]
async fn surge_raises_and_restores_hpa_min_replicas() {
    let fixture = Fixture::new();
    // The autoscaler scales the Deployment, in its own time.
    fixture.env.excuse("report/setting");
    let name = "ingress-nginx/ingress-nginx-controller";
    fixture.cordon_node_of("ingress-nginx", "ingress-nginx-controller");

    let view = fixture.run_remedy(name, Remedy::Surge).await;
    assert_done(&view);
    assert_eq!(
        fixture.write_requests(),
        [
            r#"patch horizontalpodautoscalers {"minReplicas":3}"#,
            "create eviction",
            r#"patch horizontalpodautoscalers {"minReplicas":2}"#
        ]
    );
    assert_eq!(fixture.object(&HORIZONTAL_POD_AUTOSCALERS, name)["spec"]["minReplicas"], 2);

    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!(fixture.replicas(name), 2, "the autoscaler scales back down");
}

#[tokio::test(start_paused = true)]
async fn rollout_restart_moves_pods_off_node() {
    let fixture = Fixture::new();
    let node = fixture.cordon_node_of("billing", "ledger");
    let spec = fixture.budget_spec("billing/ledger");
    let view = fixture.run_remedy("billing/ledger", Remedy::Restart).await;
    assert_done(&view);
    let requests = fixture.write_requests();
    assert_eq!(requests.len(), 1, "{requests:?}");
    assert!(requests[0].contains("restartedAt"), "{requests:?}");
    assert!(fixture.pods("billing", "ledger").iter().all(|pod| pod["spec"]["nodeName"] != node.as_str()));
    assert_eq!(fixture.budget_spec("billing/ledger"), spec);
}

#[tokio::test(start_paused = true)]
async fn relax_restores_pdb_after_one_eviction() {
    let fixture = Fixture::new();
    fixture.cordon_node_of("billing", "ledger");

    let spec = fixture.budget_spec("billing/ledger");
    let view = fixture.run_remedy("billing/ledger", Remedy::Relax).await;
    assert_done(&view);
    assert_eq!(
        fixture.write_requests(),
        [
            r#"patch poddisruptionbudgets {"maxUnavailable":1}"#,
            "create eviction",
            r#"patch poddisruptionbudgets {"maxUnavailable":0}"#
        ]
    );
    assert_eq!(fixture.budget_spec("billing/ledger"), spec);
    assert_eq!(fixture.pods("billing", "ledger").len(), 3);
}

#[tokio::test(start_paused = true)]
async fn relax_evicts_multiple_pods_one_at_a_time() {
    let fixture = Fixture::new();
    let node = fixture.cordon_node_of("billing", "ledger");
    let is_on_other_node = |pod: &&Value| pod["spec"]["nodeName"] != node.as_str();
    let pods = fixture.pods("billing", "ledger");
    let name =
        pods.iter().find(is_on_other_node).and_then(|pod| pod["metadata"]["name"].as_str()).expect("another");
    let store = fixture.env.sim.store();
    store.modify(&PODS, "billing", name, |pod| pod["spec"]["nodeName"] = json!(node)).expect("the pod");

    let resolution = fixture.diagnose("billing/ledger").await.choose_all(Remedy::Relax);
    assert_eq!(resolution.targets.len(), 2);
    let spec = fixture.budget_spec("billing/ledger");
    assert_done(&run_to_end(fixture.start_resolution(resolution).await, |_| {}).await);

    let round = [
        r#"patch poddisruptionbudgets {"maxUnavailable":1}"#,
        "create eviction",
        r#"patch poddisruptionbudgets {"maxUnavailable":0}"#,
    ];
    assert_eq!(fixture.write_requests(), [round, round].concat());
    assert_eq!(fixture.budget_spec("billing/ledger"), spec);

    let remaining = fixture.pods("billing", "ledger");
    assert!(remaining.len() == 3 && remaining.iter().all(|pod| is_on_other_node(&pod)), "{remaining:?}");
}

#[tokio::test(start_paused = true)]
async fn allow_unhealthy_sets_and_restores_eviction_policy() {
    let fixture = Fixture::new();
    fixture.cordon_node_of("search", "ranker");

    let spec = fixture.budget_spec("search/ranker");
    let view = fixture.run_remedy("search/ranker", Remedy::AllowUnhealthy).await;
    assert_done(&view);
    assert_eq!(
        fixture.write_requests(),
        [
            r#"patch poddisruptionbudgets {"unhealthyPodEvictionPolicy":"AlwaysAllow"}"#,
            "create eviction",
            r#"patch poddisruptionbudgets {"unhealthyPodEvictionPolicy":null}"#
        ]
    );
    assert_eq!(fixture.budget_spec("search/ranker"), spec, "the field was not set before, and is not now");
}

#[tokio::test(start_paused = true)]
async fn delete_unready_uses_uid_and_version_preconditions() {
    let fixture = Fixture::new();
    fixture.cordon_node_of("search", "ranker");
    let view = fixture.run_remedy("search/ranker", Remedy::DeleteUnready).await;
    assert_done(&view);
    let history = fixture.env.sim.store().audit_log();
    let delete = history.iter().find(|line| line.verb == "delete").expect("deleted");
    assert!(delete.body["preconditions"]["uid"].is_string());
    assert!(delete.body["preconditions"]["resourceVersion"].is_string());
    assert_eq!(history.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn delete_healthy_replaces_pod_on_another_node() {
    let fixture = Fixture::new();
    let node = fixture.cordon_node_of("billing", "invoice-api");
    let view = fixture.run_remedy("billing/invoice-api", Remedy::DeleteHealthy).await;
    assert_done(&view);
    let pods = fixture.pods("billing", "invoice-api");
    assert!(pods.len() == 1 && pods[0]["spec"]["nodeName"] != node.as_str());
    assert_eq!(fixture.write_requests(), ["delete pods"]);
}

#[tokio::test(start_paused = true)]
async fn disable_eviction_deletes_remaining_pods() {
    let env = TestEnv::new(
        "[size]\ncontrol_planes = 1\nworkers = 2\n[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"x\"\n\
         replicas = 2\nbudget = { max_unavailable = 0 }\n",
    );
    let fixture = Fixture { env };
    let node = fixture.cordon_node_of("a", "x");

    let view = fixture.run_remedy("a/x", Remedy::DisableEviction).await;
    assert_done(&view);
    assert!(fixture.pods("a", "x").iter().all(|pod| pod["spec"]["nodeName"] != node.as_str()));
    assert!(
        fixture.write_requests().iter().all(|line| line == "delete pods"),
        "{:?}",
        fixture.write_requests()
    );
}

#[tokio::test(start_paused = true)]
async fn wait_ends_when_pdb_allows_disruption() {
    let fixture = Fixture::new();
    fixture.cordon_node_of("data", "kafka");
    let pod = fixture.pods("data", "kafka").pop().expect("a pod");
    let name = pod["metadata"]["name"].as_str().expect("a name");
    let store = fixture.env.sim.store();
    store.delete(&PODS, "data", name, &pitstop::sim::store::DeleteOptions::default()).expect("deleted");
    tokio::time::sleep(Duration::from_secs(2)).await;
    let analysis = fixture.diagnose("data/kafka").await;
    assert!(analysis.is_blocked, "{}", analysis.summary);
    let view = fixture.run_remedy("data/kafka", Remedy::Wait).await;
    assert_done(&view);
    assert!(fixture.write_requests().is_empty(), "{:?}", fixture.write_requests());
}

#[tokio::test(start_paused = true)]
async fn relax_restores_pdb_when_eviction_is_denied() {
    let fixture = Fixture::new();
    fixture.cordon_node_of("billing", "ledger");
    let spec = fixture.budget_spec("billing/ledger");
    let webhook = json!({ "name": "guard.example.net", "message": "not now" });
    let webhook = serde_json::from_value(webhook).expect("a webhook");
    fixture.env.sim.act(pitstop::sim::scenario::Action::Webhook(webhook)).await;
    let view = fixture.run_remedy("billing/ledger", Remedy::Relax).await;
    assert_eq!(view.state, RunState::Failed);
    let Outcome::Failed(failure) = outcome(&view, StepKind::Remedy) else { panic!("{view:#?}") };
    assert!(failure.to_string().contains("reverted to maxUnavailable 0"), "{failure}");
    assert_eq!(fixture.budget_spec("billing/ledger"), spec);
    assert!(view.left.is_empty(), "{:?}", view.left);
}

#[tokio::test(start_paused = true)]
async fn surge_fails_without_rescaling_after_external_scale_down() {
    let fixture = Fixture::new();
    fixture.cordon_node_of("billing", "invoice-api");

    let run = fixture.start_remedy("billing/invoice-api", Remedy::Surge).await;
    let store = fixture.env.sim.store().clone();
    let view = run_to_end(run, |change| {
        if matches!(change, RunChange::TemporaryChanges { changes: borrowed } if !borrowed.is_empty()) {
            let store = store.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let set = |object: &mut Value| object["spec"]["replicas"] = json!(1);
                store.modify(&DEPLOYMENTS, "billing", "invoice-api", set).expect("the owner");
            });
        }
    })
    .await;
    assert_eq!(view.state, RunState::Failed);

    let Outcome::Failed(failure) = outcome(&view, StepKind::Remedy) else { panic!("{view:#?}") };
    assert!(
        failure.to_string().contains("another user or tool set") && failure.to_string().contains(" to 1"),
        "{failure}"
    );

    let scales = fixture.write_requests().iter().filter(|line| line.starts_with("patch scale")).count();
    assert_eq!(scales, 1, "scaled once, and not again: {:?}", fixture.write_requests());
}

#[tokio::test(start_paused = true)]
async fn concurrent_drain_does_not_use_relaxed_disruption() {
    let fixture = Fixture::new();
    let node = fixture.cordon_node_of("billing", "ledger");
    let drain = Request {
        drain: DrainOptions { force: true, delete_emptydir_data: true, ..DrainOptions::default() },
        blocked: true,
        ..Request::new(Kind::Drain, vec![NodeName::from(node.as_str())])
    };
    let drain = User::new(&fixture.env.backends).op(2).begin(&drain).await.run;
    let cancel = drain.cancel.clone();
    let drained = tokio::spawn(run_to_end(drain, |_| {}));
    tokio::time::sleep(Duration::from_secs(20)).await;

    let view = fixture.run_remedy("billing/ledger", Remedy::Relax).await;
    assert_done(&view);

    let history = fixture.env.sim.store().audit_log();
    let is_ledger_write =
        |line: &&pitstop::sim::store::AuditEntry| line.path.contains("/ledger") && line.code < 300;
    let changes: Vec<(&str, bool)> = history
        .iter()
        .filter(is_ledger_write)
        .map(|line| (line.verb.as_str(), line.path.ends_with("/eviction")))
        .collect();
    assert_eq!(
        changes,
        [("patch", false), ("create", true), ("patch", false), ("patch", false)],
        "one eviction between the edit and its undo, and then the return of the field"
    );

    cancel.cancel();
    drained.await.expect("the drain ends");
}

#[tokio::test(start_paused = true)]
async fn out_of_service_replaces_pods_of_powered_off_node() {
    for budget in ["budget = { max_unavailable = 1 }", ""] {
        assert_out_of_service_replaces_pods(budget).await;
    }
}

async fn assert_out_of_service_replaces_pods(budget: &str) {
    let scenario = "[size]\ncontrol_planes = 1\nworkers = 3\n\
        [[workload]]\nkind = \"StatefulSet\"\nnamespace = \"data\"\nname = \"ledger\"\nreplicas = 2\nspread = true\n";
    let fixture = Fixture { env: TestEnv::new(&format!("{scenario}{budget}\n")) };
    let node = fixture.cordon_node_of("data", "ledger");
    assert!(fixture.diagnose("data/ledger").await.offer(Remedy::OutOfService).is_none(), "{node} lives");
    fixture.env.sim.machine(&node).expect("a machine").power_off();
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_done(&fixture.run_remedy("data/ledger", Remedy::OutOfService).await);
    let after = fixture.pods("data", "ledger");
    assert!(
        after.len() == 2 && after.iter().all(|pod| pod["spec"]["nodeName"] != node.as_str()),
        "{after:?}"
    );
}
