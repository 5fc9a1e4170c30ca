//! What a user with the roles `pitstop-viewer` and `pitstop-oncall` can and cannot do.

use super::Audit;
use crate::resolve::fixture::{Fixture, SCENARIO, assert_done, run_to_end};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::remedy::{Analysis, Remedy};
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunChange, RunState};
use pitstop::engine::{Caller, prepare};
use pitstop::sim::store::resources::{CONFIG_MAPS, DEPLOYMENTS, LEASES};
use pitstop_testkit::env::TestEnv;

fn fixture_for(user: &str) -> Fixture {
    Fixture { env: TestEnv::with_user(SCENARIO, Some(user)) }
}

fn unmet_reason(analysis: &Analysis, remedy: Remedy) -> Option<&str> {
    analysis.offer(remedy).expect("an offer").first_unmet().map(|condition| condition.unmet_reason())
}

#[test]
fn role_covers_every_run_except_replace_and_restart() {
    let mut audit = Audit { is_oncall: true, ..Audit::default() };
    audit.run_every_kind();
    // pitstop tries a POST before it creates its own objects by name.
    assert_eq!(Vec::from_iter(audit.denied), ["create configmaps", "create leases"]);
}

#[tokio::test(start_paused = true)]
async fn first_run_creates_the_lock_and_the_journal_copy() {
    let env = TestEnv::with_user("minimal", Some("oncall"));
    let store = env.sim.store();
    assert!(store.get(&LEASES, "kube-system", "pitstop").is_none());
    Audit::default().run(&env, Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    let lease = store.get(&LEASES, "kube-system", "pitstop").expect("the lock");
    assert!(lease["spec"]["holderIdentity"].is_null(), "{lease}");
    let copies = store.get(&CONFIG_MAPS, "kube-system", "pitstop").expect("the copies");
    assert_eq!(copies["binaryData"].as_object().map(serde_json::Map::len), Some(1));
}

#[tokio::test(start_paused = true)]
async fn role_cannot_run_code_or_create_other_objects() {
    let env = TestEnv::with_user("minimal", Some("oncall"));
    let workloads =
        ["deployments", "replicasets", "statefulsets", "daemonsets"].map(|name| ("apps", name, ""));
    let others = [
        ("batch", "jobs", ""),
        ("batch", "cronjobs", ""),
        ("", "replicationcontrollers", ""),
        ("", "pods", ""),
        ("", "pods", "exec"),
        ("", "pods", "attach"),
        ("", "pods", "portforward"),
        ("", "pods", "ephemeralcontainers"),
        ("", "nodes", "proxy"),
        ("", "serviceaccounts", "token"),
        ("", "secrets", ""),
        ("", "configmaps", ""),
        ("coordination.k8s.io", "leases", ""),
    ];

    for (group, resource, subresource) in workloads.into_iter().chain(others) {
        for verb in ["create", "update", "patch"] {
            let review =
                env.backends.cluster.review_access(verb, group, resource, subresource, "kube-system");
            assert!(review.await.expect("a review").is_some(), "{verb} {resource}/{subresource}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn surge_leaves_the_pod_template_unchanged() {
    let fixture = fixture_for("oncall");
    let before = fixture.object(&DEPLOYMENTS, "billing/invoice-api")["spec"].clone();
    let node = fixture.cordon_node_of("billing", "invoice-api");
    assert_done(&fixture.run_remedy("billing/invoice-api", Remedy::Surge).await);
    assert_eq!(fixture.object(&DEPLOYMENTS, "billing/invoice-api")["spec"], before);
    assert!(fixture.pods("billing", "invoice-api").iter().all(|pod| pod["spec"]["nodeName"] != node));
}

#[tokio::test(start_paused = true)]
async fn restart_is_unavailable_and_stops_before_any_change() {
    let fixture = fixture_for("oncall");
    fixture.cordon_node_of("billing", "ledger");
    let analysis = fixture.diagnose("billing/ledger").await;
    let reason = unmet_reason(&analysis, Remedy::Restart);
    assert_eq!(reason, Some("no permission to patch deployments.apps in namespace billing"));
    assert_eq!(unmet_reason(&analysis, Remedy::Relax), None);

    let mut started = Vec::new();
    let run = fixture.start_resolution(analysis.choose(Remedy::Restart)).await;
    let view = run_to_end(run, |change| {
        if let RunChange::StepStarted { step, .. } = change {
            started.push(*step);
        }
    })
    .await;
    let started: Vec<StepKind> = started.iter().map(|index| view.steps[*index].step.kind).collect();
    assert_eq!((view.state, started), (RunState::Failed, vec![StepKind::Diagnose]));
}

#[tokio::test(start_paused = true)]
async fn viewer_sees_the_missing_permission_of_each_remedy() {
    let fixture = fixture_for("viewer");
    fixture.cordon_node_of("billing", "invoice-api");
    let analysis = fixture.diagnose("billing/invoice-api").await;
    for (remedy, permission) in [
        (Remedy::Surge, "patch deployments/scale.apps"),
        (Remedy::Relax, "patch poddisruptionbudgets.policy"),
        (Remedy::DeleteHealthy, "delete pods"),
        (Remedy::DisableEviction, "delete pods"),
        (Remedy::SkipNode, "patch nodes"),
    ] {
        let reason = unmet_reason(&analysis, remedy);
        assert!(reason.is_some_and(|reason| reason.contains(permission)), "{remedy}: {reason:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn replace_is_refused_before_it_starts() {
    let env =
        TestEnv::with_user("[size]\nworkers = 1\n[[node]]\nname = 'cp-2'\nlost = '7m'\n", Some("oncall"));
    let request = Request::new(Kind::Replace, vec!["cp-2".into()]);
    let prepared = prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.expect("a plan");
    let refusal = prepared.refusals.first().expect("a refusal");
    assert_eq!(refusal.kind, FailureKind::Forbidden);
    assert!(refusal.message.contains("delete nodes"), "{refusal}");
}
