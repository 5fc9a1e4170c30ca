//! Tests for a requested handover, in which the run stops after its current step and can be resumed elsewhere
//! immediately.

use super::{RunDriver, assert_final_state, bobs_backends, find_record, start_run, take_over};
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunCommand, RunState, StepState};
use pitstop::domain::run::roll::RollOptions;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::Instant;

async fn fetch_lock_note(env: &TestEnv) -> String {
    let lock = env.backends.cluster.fetch_lease("kube-system").await.expect("readable");
    lock.and_then(|lock| lock.failure_note).expect("the lock is marked")
}

#[tokio::test(start_paused = true)]
async fn handover_finishes_current_step_and_resumes_elsewhere_immediately() {
    for via_lock in [false, true] {
        let env = TestEnv::new("default");
        let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
        let mut first = start_run(&env.backends, &request).await;
        first.wait_for_step(StepKind::Drain).await;

        let bob = bobs_backends(&env);
        let id = first.run.id.to_string();
        if via_lock {
            let confirmation = Confirmation::Flag { context: None };
            let permit =
                grant(&Policy::default(), &request, GuardInput::default(), confirmation).expect("a permit");
            bob.cluster.request_handover(&first.run.id, "bob@laptop", &permit).await.expect("sent");
        } else {
            first.run.commands.send(RunCommand::HandOver).await.expect("it listens");
        }
        while first.next_event().await.is_some() {}

        let view = first.view();
        assert_eq!(view.state, RunState::Interrupted, "{view:#?}");
        let drain = view.steps.iter().find(|step| step.step.kind == StepKind::Drain).expect("a drain");
        assert!(matches!(drain.state, StepState::Ended(Outcome::Done(_), _)), "{drain:?}");
        assert!(fetch_lock_note(&env).await.starts_with("handed over at "));

        let started_at = Instant::now();
        let record = find_record(&bob, &id).await.expect("its copy");
        assert!(started_at.elapsed() < Duration::from_secs(5), "a handed-over lock needs no liveness wait");
        let (view, warnings) = take_over(&bob, &record, false).await.expect("taken over").finish().await;
        assert_eq!(view.state, RunState::Done, "{warnings:?}");
        assert_final_state(&env, "worker-1", 1, &id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn roll_handover_starts_no_new_node_and_resumes_elsewhere() {
    let env = TestEnv::new("default");
    let nodes = ["worker-1", "worker-2", "worker-3"];
    let request = Request {
        roll: Some(Box::new(RollOptions { canary: false, ..RollOptions::default() })),
        ..Request::new(Kind::Roll, nodes.map(Into::into).to_vec())
    };
    let mut first: RunDriver = start_run(&env.backends, &request).await;
    first.wait_for_step(StepKind::NodeRun).await;

    tokio::time::sleep(Duration::from_secs(20)).await;
    first.run.commands.send(RunCommand::HandOver).await.expect("it listens");
    while first.next_event().await.is_some() {}
    assert_eq!(first.view().state, RunState::Interrupted, "{:#?}", first.view());

    let started =
        first.view().roll.iter().flat_map(|roll| &roll.node_runs).filter(|node_run| node_run.run.is_some());
    assert_eq!(started.count(), 1);

    let bob = bobs_backends(&env);
    let record = find_record(&bob, first.run.id.as_str()).await.expect("its copy");
    let (view, warnings) = take_over(&bob, &record, false).await.expect("taken over").finish().await;
    assert_eq!(view.state, RunState::Done, "{warnings:?} {view:#?}");

    for node in nodes {
        assert_final_state(&env, node, 1, node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn handover_through_the_lock_ends_a_wait_within_two_seconds() {
    let env = TestEnv::new("default");
    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let mut first = start_run(&env.backends, &request).await;
    first.wait_for_step(StepKind::Verify).await;
    // Let the renewal that announces the step pass.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let confirmation = Confirmation::Flag { context: None };
    let permit = grant(&Policy::default(), &request, GuardInput::default(), confirmation).expect("a permit");
    bobs_backends(&env).cluster.request_handover(&first.run.id, "bob@laptop", &permit).await.expect("sent");
    let requested = Instant::now();
    while first.next_event().await.is_some() {}
    assert!(first.view().is_handed_over());
    assert!(requested.elapsed() <= Duration::from_secs(2), "{:?}", requested.elapsed());
}

#[tokio::test(start_paused = true)]
async fn handover_is_attributed_to_the_user_who_requested_it() {
    let roll = Request {
        roll: Some(Box::new(RollOptions { canary: false, ..RollOptions::default() })),
        ..Request::new(Kind::Roll, vec!["worker-1".into(), "worker-2".into()])
    };

    let reboot = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    for (request, step) in [(reboot, StepKind::Drain), (roll, StepKind::NodeRun)] {
        for via_lock in [false, true] {
            let env = TestEnv::new("default");
            let mut first = start_run(&env.backends, &request).await;
            first.wait_for_step(step).await;

            let requester = if via_lock {
                let confirmation = Confirmation::Flag { context: None };
                let permit = grant(&Policy::default(), &request, GuardInput::default(), confirmation)
                    .expect("a permit");
                let bob = bobs_backends(&env);
                bob.cluster.request_handover(&first.run.id, "bob@laptop", &permit).await.expect("sent");
                "bob@laptop"
            } else {
                first.run.commands.send(RunCommand::HandOver).await.expect("it listens");
                &env.backends.settings.holder
            };

            let mut authors = Vec::new();
            while let Some(event) = first.next_event().await {
                if let RunChange::Decided { command: RunCommand::HandOver, by, .. } = event.change {
                    authors.push(by);
                }
            }
            assert_eq!(authors, [requester], "{:?}", request.kind);
        }
    }
}
