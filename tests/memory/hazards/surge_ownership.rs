//! Tests that an undone edit leaves an object as its deployment tool expects it, and spares later decisions.

use super::surge::{app, replicas, surging, until_scaled_up};
use super::{cluster_as, drain};
use pitstop::domain::remedy::Targets;
use pitstop::domain::{BudgetKey, GateId, Kind, Remedy, Request, RunCommand, RunState, RunView, StepKind};
use pitstop::engine::journal::History;
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, POD_DISRUPTION_BUDGETS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;
use tower::ServiceExt as _;

pub(super) const WEB: &str = "/apis/apps/v1/namespaces/shop/deployments/web";
const HPA: &str = "/apis/autoscaling/v2/namespaces/shop/horizontalpodautoscalers/web";
const PDB: &str = "/apis/policy/v1/namespaces/shop/poddisruptionbudgets/web";

/// Sends a patch, and returns whether the server has accepted it.
async fn patch(env: &TestEnv, url: String, kind: &str, body: &Value) -> bool {
    let request = http::Request::patch(url).header("content-type", kind);
    let request = request.body(axum::body::Body::from(body.to_string())).unwrap();
    env.sim.router().oneshot(request).await.unwrap().status().is_success()
}

/// Applies `spec` on the server, as Helm 4 does. A conflict makes it return `false`.
pub(super) async fn apply(env: &TestEnv, path: &str, manager: &str, spec: Value) -> bool {
    let (api_version, kind) = match path {
        WEB => ("apps/v1", "Deployment"),
        HPA => ("autoscaling/v2", "HorizontalPodAutoscaler"),
        _ => ("policy/v1", "PodDisruptionBudget"),
    };
    let body = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "web"}, "spec": spec});
    patch(env, format!("{path}?fieldManager={manager}"), "application/apply-patch+yaml", &body).await
}

pub(super) async fn merge(env: &TestEnv, path: &str, manager: &str, body: Value) {
    assert!(
        patch(env, format!("{path}?fieldManager={manager}"), "application/merge-patch+json", &body).await
    );
}

pub(super) async fn scale_manually(env: &TestEnv, count: i32) {
    merge(env, &format!("{WEB}/scale"), "kubectl", json!({"spec": {"replicas": count}})).await;
}

/// Returns the managers of the spec of `web`, and the fields of each.
pub(super) fn owners(env: &TestEnv, resource: &'static pitstop::sim::Resource) -> Vec<(Value, Value)> {
    let object = env.sim.store().get(resource, "shop", "web").unwrap();
    let entries = object["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    entries.iter().map(|entry| (entry["manager"].clone(), entry["fieldsV1"]["f:spec"].clone())).collect()
}

pub(super) async fn finish(env: &TestEnv, request: &Request) -> RunView {
    let mut running = User::new(&env.backends).automatic(true).begin(request).await;
    running.abandon();
    running.finish().await.0
}

/// Returns what the result says about the surges.
pub(super) fn surge_result(view: &RunView) -> String {
    let gates = view.steps.iter().flat_map(|step| &step.gates);
    gates.filter(|gate| gate.name == GateId::Successor).map(|gate| gate.evidence.clone()).collect()
}

async fn apply_remedy(env: &TestEnv, remedy: Remedy) {
    finish(env, &Request::new(Kind::Cordon, vec!["worker-1".into()])).await;
    let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
    let analysis = diagnose_budget(&env.backends.cluster, &budget, &Targets::Inferred).await.unwrap();
    let view = finish(env, &Request::from_resolution(analysis.choose(remedy))).await;
    assert_eq!(view.state, RunState::Done, "{view:#?}");
}

#[tokio::test(start_paused = true)]
async fn release_can_change_the_count_after_a_surge() {
    let autoscaled = "autoscale = { min = 1, max = 3 }";
    for (extra, path, resource, field) in
        [("", WEB, &DEPLOYMENTS, "replicas"), (autoscaled, HPA, &HORIZONTAL_POD_AUTOSCALERS, "minReplicas")]
    {
        let env = cluster_as(None, &app("web", extra)).await;
        assert!(apply(&env, path, "helm", json!({field: 1})).await);
        let before = owners(&env, resource);

        assert_eq!(finish(&env, &surging(drain())).await.state, RunState::Done);
        assert_eq!(owners(&env, resource), before);
        assert!(apply(&env, path, "helm", json!({field: 3})).await);
    }
}

#[tokio::test(start_paused = true)]
async fn release_can_change_what_a_remedy_has_edited() {
    let strict = json!({"minAvailable": 1, "unhealthyPodEvictionPolicy": "IfHealthyBudget"});
    for (remedy, extra) in
        [(Remedy::Surge, ""), (Remedy::Relax, ""), (Remedy::AllowUnhealthy, "crash = true")]
    {
        let env = cluster_as(None, &app("web", &format!("budget = {{ min_available = 1 }}\n{extra}"))).await;
        assert!(apply(&env, WEB, "helm", json!({"replicas": 1})).await);
        assert!(apply(&env, PDB, "helm", strict.clone()).await);
        sleep(Duration::from_secs(5)).await;
        let all_owners = || (owners(&env, &DEPLOYMENTS), owners(&env, &POD_DISRUPTION_BUDGETS));
        let before = all_owners();

        apply_remedy(&env, remedy).await;
        assert_eq!(all_owners(), before, "{remedy}");
    }
}

#[tokio::test(start_paused = true)]
async fn abort_returns_only_the_edited_field() {
    let env = cluster_as(None, &app("web", "ready = '5m'")).await;
    assert!(apply(&env, WEB, "helm", json!({"replicas": 1})).await);
    let mut running =
        User::new(&env.backends).automatic(true).begin(&surging(drain())).await.confirming_undo();
    running.wait_for_step(StepKind::Drain).await;
    running.follow_for(Duration::from_secs(10)).await;

    merge(&env, WEB, "colleague", json!({"spec": {"revisionHistoryLimit": 3}})).await;
    running.send(RunCommand::Abort).await;
    assert_eq!(running.wait_for_end().await, RunState::Aborted);

    let mut found = owners(&env, &DEPLOYMENTS);
    found.sort_by_key(|(manager, _)| manager.to_string());
    let expected = [
        (json!("colleague"), json!({"f:revisionHistoryLimit": {}})),
        (json!("helm"), json!({"f:replicas": {}})),
    ];
    assert_eq!((found, replicas(&env, "web")), (expected.to_vec(), json!(1)));
}

#[tokio::test(start_paused = true)]
async fn result_names_the_workload_whose_field_cannot_be_returned() {
    for may_patch in [true, false] {
        let env = cluster_as(None, &app("web", "")).await;
        assert!(apply(&env, WEB, "helm", json!({"replicas": 1})).await);
        if !may_patch {
            let resource = Some("deployments".into());
            env.sim.faults().forbid(RequestFilter {
                resource,
                verbs: vec!["patch".into()],
                ..Default::default()
            });
        }

        let view = finish(&env, &surging(drain())).await;
        assert_eq!((view.state, view.left.len(), replicas(&env, "web")), (RunState::Done, 0, json!(1)));
        assert_eq!(surge_result(&view).contains("--force-conflicts"), !may_patch);
    }
}

#[tokio::test(start_paused = true)]
async fn count_that_a_release_has_declared_meanwhile_stays() {
    for (declared, expected) in [(Some(2), 2), (None, 1)] {
        let env = cluster_as(None, &app("web", "ready = '40s'")).await;
        assert!(apply(&env, WEB, "helm", json!({"replicas": 1})).await);
        let release = async {
            until_scaled_up(&env, "web").await;
            let spec =
                declared.map_or(json!({"revisionHistoryLimit": 3}), |count| json!({"replicas": count}));
            assert!(apply(&env, WEB, "helm", spec).await);
        };

        let request = surging(drain());
        let (view, ()) = tokio::join!(finish(&env, &request), release);
        assert_eq!((view.state, replicas(&env, "web")), (RunState::Done, json!(expected)));
        assert!(apply(&env, WEB, "helm", json!({"replicas": 4})).await);
    }
}

#[tokio::test(start_paused = true)]
async fn shared_field_returns_to_all_its_managers() {
    let env = cluster_as(None, &app("web", "")).await;
    for manager in ["helm", "kapp"] {
        assert!(apply(&env, WEB, manager, json!({"replicas": 1})).await);
    }
    let before = owners(&env, &DEPLOYMENTS);
    assert_eq!(finish(&env, &surging(drain())).await.state, RunState::Done);
    assert_eq!(owners(&env, &DEPLOYMENTS), before);
}

#[tokio::test(start_paused = true)]
async fn field_that_another_tool_has_taken_does_not_return_to_the_earlier_one() {
    let env = cluster_as(None, &app("web", "ready = '40s'")).await;
    assert!(apply(&env, WEB, "helm", json!({"replicas": 1})).await);
    let release = async {
        until_scaled_up(&env, "web").await;
        assert!(apply(&env, WEB, "kapp", json!({"replicas": 2})).await);
    };

    let request = surging(drain());
    tokio::join!(finish(&env, &request), release);
    assert!(apply(&env, WEB, "kapp", json!({"replicas": 4})).await);
}

#[tokio::test(start_paused = true)]
async fn interrupted_surge_returns_the_field_or_leaves_that_to_an_abort() {
    for is_lasting in [false, true] {
        let env = cluster_as(None, &app("web", "ready = '5m'")).await;
        assert!(apply(&env, WEB, "helm", json!({"replicas": 1})).await);
        let before = owners(&env, &DEPLOYMENTS);
        let mut running = User::new(&env.backends).begin(&surging(drain())).await;
        running.wait_for_step(StepKind::Drain).await;
        running.follow_for(Duration::from_secs(10)).await;

        // Scaling back uses the subresource, so this hits only the return of the field.
        let resource = Some("deployments".into());
        let patches = RequestFilter { resource, verbs: vec!["patch".into()], ..RequestFilter::default() };
        let times = (!is_lasting).then_some(1);
        env.sim.faults().add(Rule { times, ..Rule::always(patches, Effect::Fail(409)) });
        running.run.cancel.cancel();
        assert_eq!(running.finish().await.0.state, RunState::Interrupted);
        assert_eq!(owners(&env, &DEPLOYMENTS) == before, !is_lasting);

        env.sim.faults().clear();
        let record = History::open(&env.backends.settings.state_dir).unsettled().remove(0);
        User::new(&env.backends).abort(&record).await.unwrap().confirming_undo().wait_for_end().await;
        assert_eq!((owners(&env, &DEPLOYMENTS), replicas(&env, "web")), (before, json!(1)));
    }
}
