//! Compares the drain prediction for a run with the actual outcome.

use super::Stage;
use pitstop::domain::forecast::DrainVerdict;
use pitstop::domain::guard::Request;
use pitstop::domain::plan::{Kind, StepKind};
use pitstop::domain::run::{Outcome, RunView, StepState};
use pitstop::engine::forecast::{DrainForecast, forecast};

/// Returns the prediction for a drain or reboot request, and asserts that computing it writes nothing.
pub async fn before(stage: &Stage, request: &Request) -> Option<DrainForecast> {
    if !matches!(request.kind, Kind::Drain | Kind::Reboot) {
        return None;
    }
    let written = writes(stage);
    let told = forecast(&stage.backends.cluster, &request.nodes, &request.drain).await;
    assert_eq!(writes(stage), written, "a forecast wrote something");
    told.ok()
}

/// Returns the number of write requests so far.
fn writes(stage: &Stage) -> usize {
    let is_read = |verb: &str| matches!(verb.to_ascii_lowercase().as_str(), "get" | "list" | "watch");
    stage.sim.store().history().iter().filter(|line| !is_read(&line.verb)).count()
}

/// Asserts that the run's drains match the prediction. If faults were injected, only a successful drain is compared.
pub fn after(name: &str, told: Option<&DrainForecast>, view: &RunView, was_disturbed: bool) {
    let Some(told) = told else { return };
    let verdict = told.verdict();
    let drains: Vec<&StepState> = view
        .steps
        .iter()
        .filter(|step| step.step.kind == StepKind::Drain && !step.is_undo)
        .map(|step| &step.state)
        .collect();
    let is_done = |state: &&StepState| {
        matches!(state, StepState::Ended(Outcome::Done(_) | Outcome::Warned(_) | Outcome::Skipped(_), _))
    };
    let failed = drains.iter().find_map(|state| match state {
        StepState::Ended(Outcome::Failed(report), _) => Some(report.line()),
        _ => None,
    });
    if drains.iter().all(is_done) {
        assert!(!verdict.is_blocked(), "{name}: drained, but foretold: {}", verdict.words());
        return;
    }
    if was_disturbed {
        return;
    }
    let refused = view.steps.iter().any(|step| {
        step.step.kind == StepKind::Predict && matches!(step.state, StepState::Ended(Outcome::Failed(_), _))
    });
    if refused {
        let is_refusal =
            matches!(&verdict, DrainVerdict::Blocked { by } if by.iter().any(|block| block.refused));
        assert!(is_refusal, "{name}: refused, but foretold: {}", verdict.words());
    } else if let Some(words) = failed {
        // Rejections by a webhook or by RBAC cannot be predicted from the cluster's objects.
        let is_foreseeable = words.contains("took longer than") && !words.contains("webhook");
        if !is_foreseeable {
            return;
        }
        let DrainVerdict::Blocked { by } = &verdict else {
            assert!(
                matches!(verdict, DrainVerdict::Unclear { .. }),
                "{name}: blocked, but foretold: {}",
                verdict.words()
            );
            return;
        };
        for budget in by.iter().filter_map(|block| block.budget.as_ref()) {
            assert!(words.contains(budget.name.as_str()), "{name}: {budget} is not in {words:?}");
        }
    }
}
