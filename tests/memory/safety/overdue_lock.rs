//! A lock whose renewal is only overdue is renewed before an irreversible change, instead of being reported
//! as lost.

use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunCommand, RunState, RunView};
use pitstop::engine::service::CommandSpec;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

/// Runs a reboot step by step. Renewals fail from step `from` on, and succeed slowly once step `until` is
/// confirmed.
async fn outcome_with_overdue_lock(stage: &TestEnv, from: StepKind, until: StepKind) -> Outcome {
    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let mut run = User::new(&stage.backends).automatic(false).begin(&request).await.run;
    let mut view = RunView::from_first_event(&run.events.recv().await.expect("an event")).expect("the plan");
    let renewals = |effect| {
        let verbs = vec!["update".to_owned(), "patch".to_owned()];
        Rule::always(
            RequestFilter { verbs, resource: Some("leases".into()), ..RequestFilter::default() },
            effect,
        )
    };

    loop {
        let event = run.events.recv().await.expect("the step ends");
        view.apply(&event);
        match event.change {
            RunChange::State { state: RunState::Waiting, .. } => {
                let index = view.current().expect("a step");
                if view.steps[index].step.kind == from {
                    stage.sim.faults().add(renewals(Effect::Fail(503)));
                    tokio::time::sleep(stage.backends.settings.timing.lease + Duration::from_secs(5)).await;
                }
                if view.steps[index].step.kind == until {
                    stage.sim.faults().clear();
                    stage.sim.faults().add(renewals(Effect::DelayMs(1000)));
                }
                run.commands.send(RunCommand::Confirm(index)).await.expect("the run listens");
            }
            RunChange::StepEnded { step, outcome, .. } if view.steps[step].step.kind == until => {
                return outcome;
            }
            RunChange::State { state: RunState::Failed, .. } => panic!("{view:#?}"),
            _ => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_reboot_renews_an_overdue_lock() {
    let stage = TestEnv::new("default");
    let outcome = outcome_with_overdue_lock(&stage, StepKind::Recheck, StepKind::Reboot).await;
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn the_patch_renews_an_overdue_lock() {
    let mut stage = TestEnv::new("default");
    let patch = CommandSpec { argv: vec!["true".to_owned()], timeout: Duration::from_mins(1) };
    stage.backends.settings.service.patch = Some(patch);
    let outcome = outcome_with_overdue_lock(&stage, StepKind::Patch, StepKind::Patch).await;
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
}
