//! The risk of an eviction comes from the members that remain Ready.

use super::fixture::{APP, Fixture, assert_done, outcome};
use pitstop::domain::{Outcome, Remedy, RunState, StepKind};
use pitstop::engine::setup::health_options::HealthCheck;
use serde_json::json;
use std::time::Duration;

const MEMBERS: &str = "replicas = 3, spread = true, budget = { max_unavailable = 0 }";

#[tokio::test(start_paused = true)]
async fn one_member_of_a_healthy_set_can_be_evicted() {
    let fixture = Fixture::with_app(&format!("kind = 'StatefulSet', claim = true, {MEMBERS}"));
    let node = fixture.cordon_node_of("shop", "app");
    assert_done(&fixture.run_remedy(APP, Remedy::Relax).await);
    assert!(!fixture.app_nodes().contains(&node));
    assert_eq!(fixture.budget_spec(APP)["maxUnavailable"], 0);
}

#[tokio::test(start_paused = true)]
async fn result_names_a_successor_that_another_drain_may_keep_evicting() {
    for (kind, keeps_name) in [("StatefulSet", true), ("Deployment", false)] {
        let fixture = Fixture::with_app(&format!("kind = '{kind}', {MEMBERS}"));
        let pod = fixture.pods("shop", "app")[0]["metadata"]["name"].clone();
        fixture.cordon_node_of("shop", "app");

        let view = fixture.run_remedy(APP, Remedy::Relax).await;
        let Outcome::Done(result) = outcome(&view, StepKind::WorkloadRecovery) else { panic!("{view:?}") };
        assert_eq!(result.contains(pod.as_str().expect("a name")), keeps_name, "{result}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_pod_can_be_evicted_if_it_is_already_down() {
    let fixture =
        Fixture::with_app("kind = 'StatefulSet', claim = true, crash = true, budget = { min_available = 1 }");
    let node = fixture.cordon_node_of("shop", "app");
    assert_done(&fixture.run_remedy(APP, Remedy::AllowUnhealthy).await);
    assert!(!fixture.app_nodes().contains(&node));
}

#[tokio::test(start_paused = true)]
async fn eviction_needs_acceptance_while_another_member_is_down() {
    for kind in ["Deployment", "StatefulSet"] {
        let fixture = Fixture::with_app(&format!("kind = '{kind}', {MEMBERS}"));
        let node = fixture.cordon_node_of("shop", "app");
        let name = fixture.pods("shop", "app")[2]["metadata"]["name"].clone();
        let crash = json!({ "do": "crash", "namespace": "shop", "name": name });
        fixture.env.sim.act(serde_json::from_value(crash).expect("an action")).await;
        tokio::time::sleep(Duration::from_mins(1)).await;

        assert_eq!(fixture.run_remedy(APP, Remedy::Relax).await.state, RunState::Failed, "{kind}");
        assert!(fixture.app_nodes().contains(&node));
        assert_eq!(fixture.write_requests(), [""; 0]);

        assert_done(&fixture.run_with_consent(APP, Remedy::Relax).await);
        assert!(!fixture.app_nodes().contains(&node));
    }
}

#[tokio::test(start_paused = true)]
async fn configured_health_check_guards_the_eviction() {
    for (command, expected) in [("false", RunState::Failed), ("true", RunState::Done)] {
        let mut fixture = Fixture::with_app(&format!("kind = 'Deployment', {MEMBERS}"));
        fixture.env.backends.settings.service.health.checks.push(HealthCheck {
            name: "replicated".to_owned(),
            args: vec![command.to_owned()],
            command_timeout: Duration::from_mins(30),
            ..HealthCheck::default()
        });
        let node = fixture.cordon_node_of("shop", "app");
        assert_eq!(fixture.run_remedy(APP, Remedy::Relax).await.state, expected);
        assert_eq!(fixture.app_nodes().contains(&node), expected == RunState::Failed);
    }
}
