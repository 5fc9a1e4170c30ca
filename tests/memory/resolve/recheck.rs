//! Tests that remedies recheck the cluster before acting, handle timeouts and pass skip requests to the right
//! drain.

use super::fixture::{Fixture, assert_done, outcome, run_to_end};
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::remedy::Remedy;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunState};
use pitstop::engine::Run;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

fn fixture_with(workload: &str) -> Fixture {
    let size = "[size]\ncontrol_planes = 1\nworkers = 3\n[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"x\"\n";
    Fixture { env: TestEnv::new(&format!("{size}{workload}\n")) }
}

fn is_ready(pod: &serde_json::Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    conditions.is_some_and(|all| {
        all.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
    })
}

#[tokio::test(start_paused = true)]
async fn waits_for_replacement_to_become_ready() {
    let fixture =
        fixture_with("replicas = 1\nready = \"40s\"\nstop = \"3s\"\nbudget = { min_available = 1 }");
    let node = fixture.cordon_node_of("a", "x");
    let view = fixture.run_remedy("a/x", Remedy::DeleteHealthy).await;
    assert_done(&view);
    let pods = fixture.pods("a", "x");
    assert!(pods.len() == 1 && pods[0]["spec"]["nodeName"] != node.as_str());
    assert!(is_ready(&pods[0]), "{:?}", outcome(&view, StepKind::WorkloadRecovery));
}

/// Chooses `remedy` while the PDB blocks, then runs it after the PDB has started to allow a disruption.
async fn run_after_unblock(remedy: Remedy) -> (Fixture, pitstop::domain::run::progress::RunView) {
    let fixture = fixture_with("replicas = 3\nbudget = { max_unavailable = 0 }");
    fixture.cordon_node_of("a", "x");
    let resolution = fixture.choose("a/x", remedy).await;
    fixture.modify_budget("a/x", |budget| budget["spec"]["maxUnavailable"] = json!(1));
    tokio::time::sleep(Duration::from_secs(2)).await;
    let run = fixture.start_resolution(resolution).await;
    let view = run_to_end(run, |_| {}).await;
    (fixture, view)
}

#[tokio::test(start_paused = true)]
async fn evicts_instead_of_deleting_once_pdb_allows_it() {
    let (fixture, view) = run_after_unblock(Remedy::DeleteHealthy).await;
    // The test itself edits the PDB.
    fixture.env.excuse("report/setting");
    assert_done(&view);
    assert_eq!(fixture.write_requests(), ["create eviction"]);
}

#[tokio::test(start_paused = true)]
async fn skips_restart_and_disable_eviction_once_unblocked() {
    for (remedy, kind) in [(Remedy::Restart, StepKind::Remedy), (Remedy::DisableEviction, StepKind::Drain)] {
        let (fixture, view) = run_after_unblock(remedy).await;
        // The test itself edits the PDB.
        fixture.env.excuse("report/setting");
        assert_done(&view);
        let Outcome::Skipped(reason) = outcome(&view, kind) else { panic!("{remedy}: {view:#?}") };
        let message = reason.message();
        assert!(message.contains("is no longer blocking"), "{message}");
        assert!(fixture.write_requests().is_empty(), "{remedy}: {:?}", fixture.write_requests());
    }
}

#[tokio::test(start_paused = true)]
async fn refuses_deletion_if_replica_failed_after_confirmation() {
    for (remedy, kind) in
        [(Remedy::DeleteHealthy, StepKind::Remedy), (Remedy::DisableEviction, StepKind::Drain)]
    {
        let fixture = fixture_with("replicas = 3\nbudget = { min_available = 3 }");
        let node = fixture.cordon_node_of("a", "x");
        let resolution = fixture.choose("a/x", remedy).await;
        let pods = fixture.pods("a", "x");
        let other = pods.iter().find(|pod| pod["spec"]["nodeName"] != node.as_str()).expect("another");
        let name = other["metadata"]["name"].as_str().expect("a name").to_owned();
        let crash = json!({ "do": "crash", "namespace": "a", "name": name });
        fixture.env.sim.act(serde_json::from_value(crash).expect("an action")).await;
        tokio::time::sleep(Duration::from_secs(5)).await;

        // Not even an acceptance covers a failure that the user has not seen.
        let mut request = Request::from_resolution(resolution);
        request.accept.insert("members-down".to_owned(), "agreed".to_owned());
        let view = run_to_end(User::new(&fixture.env.backends).begin(&request).await.run, |_| {}).await;
        assert_eq!(view.state, RunState::Failed, "{remedy}");

        let Outcome::Failed(failure) = outcome(&view, kind) else { panic!("{remedy}: {view:#?}") };
        assert!(failure.to_string().contains("down from 3"), "{failure}");
        assert!(fixture.write_requests().is_empty(), "{remedy}: {:?}", fixture.write_requests());
    }
}

#[tokio::test(start_paused = true)]
async fn reverts_surge_after_timeout() {
    let fixture = fixture_with(
        "replicas = 1\nport = 8080\nready = \"6m\"\nfinalizer = \"example.net/holds\"\nbudget = { min_available = 1 }",
    );
    fixture.cordon_node_of("a", "x");
    let view = fixture.run_remedy("a/x", Remedy::Surge).await;
    assert_eq!(view.state, RunState::Failed);
    let Outcome::Failed(failure) = outcome(&view, StepKind::Remedy) else { panic!("{view:#?}") };
    assert!(failure.to_string().contains("timed out after 13m"), "{failure}");
    assert_eq!(fixture.replicas("a/x"), 1, "{:?}", fixture.write_requests());
    assert!(view.temporary_changes.is_empty(), "{:?}", view.left);
}

async fn start_drain(fixture: &Fixture, node: &str, op: u64) -> Run {
    let request = Request { blocked: true, ..Request::new(Kind::Drain, vec![NodeName::from(node)]) };
    User::new(&fixture.env.backends).op(op).begin(&request).await.run
}

#[tokio::test(start_paused = true)]
async fn skip_pod_applies_only_to_the_waiting_drain() {
    let fixture = fixture_with("replicas = 1\nbudget = { max_unavailable = 0 }");
    let node = fixture.cordon_node_of("a", "x");
    let without_drain = fixture.run_remedy("a/x", Remedy::SkipPod).await;
    assert_eq!(without_drain.state, RunState::Failed, "there is no drain to notify");

    let first = start_drain(&fixture, &node, 2).await;
    let drained = tokio::spawn(run_to_end(first, |_| {}));
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_done(&fixture.run_remedy("a/x", Remedy::SkipPod).await);

    let view = drained.await.expect("the drain ends");
    assert_eq!(view.state, RunState::Done);
    let Outcome::Warned(message) = outcome(&view, StepKind::Drain) else { panic!("{view:#?}") };
    assert!(message.contains("skipped by user: a/x-"), "{message}");

    let second = start_drain(&fixture, &node, 3).await;
    let cancel = second.cancel.clone();
    let drained = tokio::spawn(run_to_end(second, |_| {}));
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(!drained.is_finished(), "the skip applied only to the first drain");

    cancel.cancel();
    drained.await.expect("the drain ends");
}
