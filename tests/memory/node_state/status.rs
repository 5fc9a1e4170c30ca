//! Events and conditions show a maintenance on its node, and those of other tools count as their marks.

use super::*;
use pitstop::domain::health::gate::Verdict;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::EVENTS;
use tokio::time::Instant;

/// Returns the maintenance conditions of worker-1, each with its reason.
fn conditions(env: &TestEnv) -> Vec<String> {
    let node = node(env, NODE);
    let all = node["status"]["conditions"].as_array().expect("conditions");
    assert!(all.iter().any(|one| one["type"] == "Ready"));
    let shown = all.iter().filter(|one| one["type"] == "MaintenanceInProgress" || one["type"] == "Drained");
    let mut shown: Vec<String> =
        shown.map(|one| format!("{} {}", one["type"], one["reason"]).replace('"', "")).collect();
    shown.sort();
    shown
}

fn event_reasons(env: &TestEnv) -> Vec<String> {
    let events = env.sim.store().list(&EVENTS, Some("default"));
    let own = events
        .iter()
        .filter(|one| one["source"]["component"] == "pitstop" && one["involvedObject"]["uid"] == NODE);
    let mut reasons: Vec<String> = own.filter_map(|one| one["reason"].as_str().map(str::to_owned)).collect();
    reasons.sort();
    reasons
}

fn status_requests() -> [RequestFilter; 2] {
    [("create", "events"), ("patch", "nodes/status")].map(|(verb, resource)| RequestFilter {
        verbs: vec![verb.into()],
        resource: Some(resource.into()),
        ..RequestFilter::default()
    })
}

#[tokio::test(start_paused = true)]
async fn reboot_publishes_each_action_and_clears_its_conditions() {
    let env = cluster();
    let mut seen = Vec::new();
    let on_step = |kind: StepKind| {
        if kind == StepKind::Verify {
            seen = conditions(&env);
        }
        false
    };

    follow(begin(&env, &request(Kind::Reboot, &[NODE])).await, on_step).await;
    assert_eq!(seen, ["Drained PitstopDrainCompleted", "MaintenanceInProgress PitstopMaintenance"]);
    assert_eq!(conditions(&env), Vec::<String>::new());

    let expected =
        ["Cordoned", "DrainCompleted", "DrainStarted", "HealthVerified", "RebootRequested", "Uncordoned"];
    assert_eq!(event_reasons(&env), expected);
}

#[tokio::test(start_paused = true)]
async fn conditions_of_a_drain_last_until_pitstop_uncordons() {
    let env = cluster();
    complete(&env, Kind::Drain).await;
    assert_eq!(check(&env, "locks").await.verdict, Verdict::Passed, "they are not another tool's marks");
    complete(&env, Kind::Reboot).await;
    assert_eq!(conditions(&env).len(), 2, "the node is still drained");
    set_cordon(&env, false);
    assert_eq!(check(&env, "cordons").await.verdict, Verdict::Passed);
    complete(&env, Kind::Uncordon).await;
    assert_eq!(conditions(&env), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn abort_clears_the_conditions() {
    for was_cordoned in [false, true] {
        let env = cluster();
        set_cordon(&env, was_cordoned);
        let run = begin(&env, &request(Kind::Reboot, &[NODE])).await;
        let (view, _) = follow(run, |kind| kind == StepKind::Drain).await;
        assert!(!conditions(&env).is_empty());
        assert_eq!(take_over(&env.backends, &view, None).await.state, RunState::Aborted);
        assert_eq!(conditions(&env), Vec::<String>::new());
        assert!(event_reasons(&env).contains(&"MaintenanceAborted".to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn resume_after_the_uncordon_clears_the_conditions() {
    let env = cluster();
    let on_step = |kind: StepKind| {
        if kind == StepKind::Verify {
            let [_, status] = status_requests();
            env.sim.faults().add(Rule::always(status, Effect::Fail(503)));
        }
        kind == StepKind::Settle
    };
    let (view, _) = follow(begin(&env, &request(Kind::Reboot, &[NODE])).await, on_step).await;
    assert!(view.open.contains(&Some(pitstop::domain::Change::Tidy(NODE.into()))), "{:?}", view.left);
    env.sim.faults().clear();
    assert_eq!(take_over(&env.backends, &view, Some(&[])).await.state, RunState::Done);
    assert_eq!(conditions(&env), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn missing_permissions_cost_a_roll_one_line() {
    let env = cluster();
    for filter in status_requests() {
        env.sim.faults().forbid(filter);
    }
    let (view, mut warnings) =
        follow(begin(&env, &request(Kind::Roll, &[NODE, "worker-2"])).await, |_| false).await;
    assert_eq!(view.state, RunState::Done);
    warnings.retain(|text| text.contains("permission"));
    assert!(
        matches!(&warnings[..], [line] if line.contains("no permission to create events or patch nodes/status")),
        "{warnings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn unanswered_requests_do_not_hold_a_run() {
    let env = cluster();
    for filter in status_requests() {
        env.sim.faults().add(Rule::always(filter, Effect::Hang));
    }
    let started = Instant::now();
    complete(&env, Kind::Cordon).await;
    assert!(started.elapsed() < Duration::from_secs(4), "{:?}", started.elapsed());
    complete(&env, Kind::Drain).await;
}

#[tokio::test(start_paused = true)]
async fn conditions_of_other_tools_are_marks_and_are_left_alone() {
    let old = "2020-01-01T00:00:00Z";
    for (status, is_old, is_cordoned, blocks) in [
        ("True", false, false, true),
        ("True", true, true, true),
        ("True", true, false, false),
        ("False", false, true, false),
    ] {
        let env = cluster();
        set_cordon(&env, is_cordoned);

        let since = if is_old { old.to_owned() } else { env.sim.store().now() };
        let kind = "MaintenanceInProgress";
        add_condition(
            &env,
            json!({"type": kind, "status": status, "reason": "AdminRequested", "lastTransitionTime": since}),
        );

        let locks = check(&env, "locks").await;
        assert_eq!(locks.verdict == Verdict::Failed, blocks, "{locks:?}");

        if is_old && !blocks {
            complete(&env, Kind::Reboot).await;
            assert_eq!(conditions(&env), ["MaintenanceInProgress AdminRequested"]);
        }
    }
}
