//! A remedy has the protections of a drain, and follows the pod instead of its own mechanism.

use super::fixture::{APP, Fixture, assert_done, run_to_end};
use pitstop::domain::{DrainOptions, Remedy, Request, RunState};
use pitstop::sim::scenario::Action;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{DEPLOYMENTS, POD_DISRUPTION_BUDGETS, PODS};
use pitstop_testkit::User;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const BARE_POD: &str = "kind = 'Pod'";
const JOB: &str = "kind = 'Job', backoff_limit = 0";
const SCRATCH_DATA: &str = "kind = 'Deployment', empty_dir = true";

fn blocked(fields: &str) -> Fixture {
    let fixture = Fixture::with_app(&format!("{fields}, budget = {{ min_available = 1 }}"));
    fixture.cordon_node_of("shop", "app");
    fixture
}

async fn assert_needs_consent(fields: &str) {
    for remedy in [Remedy::Relax, Remedy::DeleteHealthy] {
        let fixture = blocked(fields);
        let view = fixture.run_remedy(APP, remedy).await;
        assert_eq!(fixture.write_requests(), [""; 0], "{remedy}");
        assert_eq!(view.state, RunState::Failed, "{remedy}");

        let node = fixture.app_nodes().remove(0);
        assert_done(&fixture.run_with_consent(APP, remedy).await);
        assert!(!fixture.app_nodes().contains(&node), "{remedy}");
        let manifests = fixture.env.backends.settings.state_dir.join("manifests");
        assert_eq!(manifests.exists(), fields == BARE_POD, "{remedy}");
    }
}

#[tokio::test(start_paused = true)]
async fn bare_pod_needs_force() {
    Box::pin(assert_needs_consent(BARE_POD)).await;
}

#[tokio::test(start_paused = true)]
async fn failing_a_job_needs_acceptance() {
    Box::pin(assert_needs_consent(JOB)).await;
}

#[tokio::test(start_paused = true)]
async fn emptydir_data_needs_its_flag() {
    Box::pin(assert_needs_consent(SCRATCH_DATA)).await;
}

#[tokio::test(start_paused = true)]
async fn grace_period_of_the_drain_applies() {
    for remedy in [Remedy::Relax, Remedy::DeleteHealthy] {
        let fixture = blocked("kind = 'Deployment'");
        let drain = DrainOptions { grace_period: 600, ..DrainOptions::default() };
        let request = Request::from_resolution(fixture.choose(APP, remedy).await).with_drain(&drain);
        assert_done(&run_to_end(User::new(&fixture.env.backends).begin(&request).await.run, |_| {}).await);

        let log = fixture.env.sim.store().audit_log();
        let body = &log.iter().find(|line| line.path.contains("/pods/")).expect("a removal").body;
        assert_eq!(body.get("deleteOptions").unwrap_or(body)["gracePeriodSeconds"], 600, "{remedy}");
    }
}

#[tokio::test(start_paused = true)]
async fn wait_succeeds_if_the_operator_removes_the_pdb_or_the_pod() {
    for resource in [&POD_DISRUPTION_BUDGETS, &PODS] {
        let fixture = blocked("kind = 'Pod', owned_by = 'longhorn.io/v1beta2 InstanceManager app'");
        fixture.env.excuse("report/setting");
        let run = tokio::spawn(run_to_end(fixture.start_remedy(APP, Remedy::Wait).await, |_| {}));
        sleep(Duration::from_secs(12)).await;
        assert!(!run.is_finished());

        fixture.env.sim.store().delete(resource, "shop", "app", &DeleteOptions::default()).expect("deleted");
        assert_done(&run.await.expect("the run"));
    }
}

#[tokio::test(start_paused = true)]
async fn reverted_change_fails_promptly() {
    for (remedy, resource) in [(Remedy::Restart, &DEPLOYMENTS), (Remedy::Relax, &POD_DISRUPTION_BUDGETS)] {
        let fixture = blocked("kind = 'Deployment', port = 80, ready = '60s'");
        let pods = fixture.pods("shop", "app");
        let spec = fixture.object(resource, APP)["spec"].clone();
        fixture.env.sim.act(Action::StallDisruptionController { length: None }).await;
        let run = tokio::spawn(run_to_end(fixture.start_remedy(APP, remedy).await, |_| {}));
        sleep(Duration::from_secs(5)).await;

        let reverted = Instant::now();
        let store = fixture.env.sim.store();
        store.modify(resource, "shop", "app", |object| object["spec"] = json!(spec)).expect("the object");
        assert_eq!(run.await.expect("the run").state, RunState::Failed, "{remedy}");
        assert!(reverted.elapsed() < Duration::from_secs(15), "{remedy}: {:?}", reverted.elapsed());
        assert_eq!(fixture.pods("shop", "app"), pods);
    }
}

#[tokio::test(start_paused = true)]
async fn wait_outlasts_a_pdb_that_opens_only_for_a_moment() {
    let fixture = blocked(JOB);
    fixture.env.excuse("report/setting");
    let run = tokio::spawn(run_to_end(fixture.start_remedy(APP, Remedy::Wait).await, |_| {}));
    for (required, seconds) in [(1, 3), (0, 4), (1, 20)] {
        fixture.modify_budget(APP, |budget| budget["spec"]["minAvailable"] = json!(required));
        sleep(Duration::from_secs(seconds)).await;
    }
    assert!(!run.is_finished());

    fixture.modify_budget(APP, |budget| budget["spec"]["minAvailable"] = json!(0));
    assert_done(&run.await.expect("the run"));
}
