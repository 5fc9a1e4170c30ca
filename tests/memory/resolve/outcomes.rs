//! A remedy that is available completes with the impact that it states, and one that stalls says why and is
//! undone.

use super::fixture::{Fixture, assert_done, run_to_end};
use pitstop::domain::{Remedy, RunChange, RunState};
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, RESOURCE_QUOTAS};
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const APP: &str = "shop/app";

/// Returns a cluster with three workers, in which a PDB blocks the drain of the returned node.
async fn blocked(kind: &str, replicas: u8, fields: &str) -> (Fixture, String) {
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 3 }}\n[[workload]]\nkind = '{kind}'\nnamespace = 'shop'\nname = 'app'\nreplicas = {replicas}\nbudget = {{ min_available = {replicas} }}\n{fields}"
    );
    let fixture = Fixture { env: TestEnv::new(&scenario) };
    let node = fixture.cordon_node_of("shop", "app");
    sleep(Duration::from_secs(5)).await;
    (fixture, node)
}

async fn available(fixture: &Fixture) -> Vec<Remedy> {
    let analysis = fixture.diagnose(APP).await;
    [Remedy::Surge, Remedy::Restart, Remedy::Relax]
        .into_iter()
        .filter(|remedy| analysis.offer(*remedy).is_some_and(|offer| offer.is_runnable()))
        .collect()
}

fn limit_to_one_pod(fixture: &Fixture) {
    let quota = json!({"metadata": {"name": "team", "namespace": "shop"}, "spec": {"hard": {"pods": "1"}}});
    fixture.env.sim.store().create(&RESOURCE_QUOTAS, quota).expect("a quota");
}

#[tokio::test(start_paused = true)]
async fn sole_replica_with_a_disk_moves_with_stated_downtime() {
    for kind in ["Deployment", "StatefulSet"] {
        let (fixture, node) = blocked(kind, 1, "claim = true").await;
        assert_eq!(available(&fixture).await, [Remedy::Relax], "{kind}");
        assert!(fixture.diagnose(APP).await.offer(Remedy::Relax).is_some_and(|offer| offer.downtime));
        assert_done(&fixture.run_remedy(APP, Remedy::Relax).await);
        assert_ne!(fixture.pods("shop", "app")[0]["spec"]["nodeName"], node);
    }
}

#[tokio::test(start_paused = true)]
async fn full_quota_leaves_only_the_remedy_that_adds_no_pod() {
    let (fixture, _) = blocked("Deployment", 1, "").await;
    limit_to_one_pod(&fixture);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(available(&fixture).await, [Remedy::Relax]);
    assert_done(&fixture.run_remedy(APP, Remedy::Relax).await);
}

#[tokio::test(start_paused = true)]
async fn remedy_does_not_wait_for_a_pod_that_needs_the_uncordon() {
    for remedy in [Remedy::Relax, Remedy::DeleteHealthy, Remedy::DisableEviction] {
        let (fixture, _) =
            blocked("Deployment", 1, "node_selector = { 'kubernetes.io/hostname' = 'worker-2' }").await;
        let started = Instant::now();
        assert_done(&fixture.run_remedy(APP, remedy).await);
        assert!(started.elapsed() < Duration::from_mins(1), "{remedy}");
        assert!(fixture.pods("shop", "app")[0]["spec"]["nodeName"].is_null());
    }
}

#[tokio::test(start_paused = true)]
async fn every_remedy_that_moves_a_pod_names_its_emptydir() {
    let (fixture, _) = blocked("Deployment", 1, "empty_dir = true").await;
    let analysis = fixture.diagnose(APP).await;
    for remedy in
        [Remedy::Surge, Remedy::Restart, Remedy::Relax, Remedy::DeleteHealthy, Remedy::DisableEviction]
    {
        assert!(
            analysis.offer(remedy).is_some_and(|offer| offer.effect.contains("discards emptyDir")),
            "{remedy}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_remedy_names_the_cause_within_30s_and_is_undone() {
    let cordon_all: fn(&Fixture) = |fixture| {
        for node in ["worker-1", "worker-2", "worker-3"] {
            fixture
                .env
                .sim
                .store()
                .modify(&NODES, "", node, |node| node["spec"]["unschedulable"] = json!(true))
                .expect("the node");
        }
    };

    for remedy in [Remedy::Surge, Remedy::Restart] {
        for (obstruct, cause) in [(cordon_all, "FailedScheduling"), (limit_to_one_pod, "exceeded quota")] {
            let (fixture, _) = blocked("Deployment", 1, "port = 80").await;
            let pods = fixture.pods("shop", "app");
            let started = Instant::now();
            let mut told = None;
            let view = run_to_end(fixture.start_remedy(APP, remedy).await, |change| match change {
                RunChange::StepEnded { step: 0, .. } => obstruct(&fixture),
                RunChange::Noted { text, .. } if text.contains(cause) => {
                    told = told.or(Some(started.elapsed()));
                }
                _ => {}
            })
            .await;

            assert!(
                told.is_some_and(|after| after <= Duration::from_secs(30)),
                "{remedy}, {cause}: {told:?}"
            );
            sleep(Duration::from_secs(5)).await;

            let status = &fixture.object(&DEPLOYMENTS, APP)["status"];
            assert_eq!(
                (view.state, &status["replicas"], &status["updatedReplicas"]),
                (RunState::Failed, &json!(1), &json!(1))
            );
            assert_eq!(fixture.pods("shop", "app"), pods);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn result_repeats_the_command_that_resumes_argo_cd() {
    for (fields, is_reminded) in [("managed_by = 'argocd-controller'", true), ("", false)] {
        let (fixture, _) = blocked("Deployment", 2, fields).await;
        let view = fixture.run_with_consent(APP, Remedy::Surge).await;
        let mut notes = view.goal.iter().flat_map(|goal| &goal.notes);
        assert_eq!(notes.any(|note| note.contains("--self-heal ")), is_reminded, "{:?}", view.goal);
    }
}
