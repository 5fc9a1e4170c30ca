//! Tests for a requested handover, in which the run stops after its current step and can be resumed elsewhere
//! immediately.

use super::{Driven, begin, bob, check_world, found, take_over};
use crate::stage::Stage;
use pitstop::domain::config::Policy;
use pitstop::domain::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::plan::{Kind, StepKind};
use pitstop::domain::roll::RollOptions;
use pitstop::domain::run::{Outcome, RunCommand, RunState, StepState};
use std::time::Duration;
use tokio::time::Instant;

async fn note(stage: &Stage) -> String {
    let lock = stage.backends.cluster.lease_read("kube-system").await.expect("readable");
    lock.and_then(|lock| lock.failure_note).expect("the lock is marked")
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_handed_over_ends_its_step_and_goes_on_elsewhere_at_once() {
    for asks_by_lock in [false, true] {
        let stage = Stage::new("default");
        let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
        let mut first = begin(&stage.backends, &request).await;
        first.until(StepKind::Drain).await;
        let (bob, id) = (bob(&stage), first.run.id.to_string());
        if asks_by_lock {
            let given = Confirmation::Flag { context: None };
            let permit = grant(&Policy::default(), &request, GuardInput::default(), given).expect("a permit");
            bob.cluster.lease_ask(&first.run.id, "bob@laptop", &permit).await.expect("asked");
        } else {
            first.run.commands.send(RunCommand::HandOver).await.expect("it listens");
        }
        while first.next().await.is_some() {}
        let view = first.view();
        assert_eq!(view.state, RunState::Interrupted, "{view:#?}");
        let drain = view.steps.iter().find(|step| step.step.kind == StepKind::Drain).expect("a drain");
        assert!(matches!(drain.state, StepState::Ended(Outcome::Done(_), _)), "{drain:?}");
        assert!(note(&stage).await.starts_with("handed over at "));
        let began = Instant::now();
        let record = found(&bob, &id).await.expect("its copy");
        assert!(began.elapsed() < Duration::from_secs(5), "nobody has to be watched");
        let (view, warnings) = take_over(&bob, &record, false).await.expect("taken over").finished().await;
        assert_eq!(view.state, RunState::Done, "{warnings:?}");
        check_world(&stage, "worker-1", 1, &id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_roll_that_is_handed_over_begins_no_other_node_and_goes_on_elsewhere() {
    let stage = Stage::new("default");
    let nodes = ["worker-1", "worker-2", "worker-3"];
    let request = Request {
        roll: Some(Box::new(RollOptions { canary: false, ..RollOptions::default() })),
        ..Request::new(Kind::Roll, nodes.map(Into::into).to_vec())
    };
    let mut first: Driven = begin(&stage.backends, &request).await;
    first.until(StepKind::Turn).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    first.run.commands.send(RunCommand::HandOver).await.expect("it listens");
    while first.next().await.is_some() {}
    assert_eq!(first.view().state, RunState::Interrupted, "{:#?}", first.view());
    let begun = first.view().roll.iter().flat_map(|roll| &roll.turns).filter(|turn| turn.run.is_some());
    assert_eq!(begun.count(), 1);
    let bob = bob(&stage);
    let record = found(&bob, first.run.id.as_str()).await.expect("its copy");
    let (view, warnings) = take_over(&bob, &record, false).await.expect("taken over").finished().await;
    assert_eq!(view.state, RunState::Done, "{warnings:?} {view:#?}");
    for node in nodes {
        check_world(&stage, node, 1, node).await;
    }
}
