//! Compares the drain prediction for a run with the actual outcome.

use crate::env::TestEnv;
use pitstop::domain::forecast::drain::DrainVerdict;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunView, StepState};
use pitstop::engine::forecast::{DrainForecast, forecast};

/// Returns the prediction for a drain or reboot request, and asserts that computing it writes nothing.
pub async fn predict(env: &TestEnv, request: &Request) -> Option<DrainForecast> {
    if !matches!(request.kind, Kind::Drain | Kind::Reboot) {
        return None;
    }
    let writes_before = write_count(env);
    let prediction = forecast(&env.backends.cluster, &request.nodes, &request.drain).await;
    assert_eq!(write_count(env), writes_before, "a forecast wrote something");
    prediction.ok()
}

/// Returns the number of write requests so far.
fn write_count(env: &TestEnv) -> usize {
    let is_read = |verb: &str| matches!(verb.to_ascii_lowercase().as_str(), "get" | "list" | "watch");
    env.sim.store().audit_log().iter().filter(|entry| !is_read(&entry.verb)).count()
}

/// Asserts that the run's drains match the prediction. If faults were injected, only a successful drain is
/// compared.
pub fn assert_matches_run(
    name: &str,
    prediction: Option<&DrainForecast>,
    view: &RunView,
    was_disturbed: bool,
) {
    let Some(prediction) = prediction else { return };
    let verdict = prediction.verdict();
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
        StepState::Ended(Outcome::Failed(failure), _) => Some(failure.to_line()),
        _ => None,
    });

    if drains.iter().all(is_done) {
        assert!(!verdict.is_blocked(), "{name}: drained, but predicted: {}", verdict.describe());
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
        assert!(is_refusal, "{name}: refused, but predicted: {}", verdict.describe());
    } else if let Some(message) = failed {
        // Rejections by a webhook or by RBAC cannot be predicted from the cluster's objects.
        let is_foreseeable = message.contains("timed out after") && !message.contains("webhook");
        if !is_foreseeable {
            return;
        }

        let DrainVerdict::Blocked { by } = &verdict else {
            assert!(
                matches!(verdict, DrainVerdict::Unclear { .. }),
                "{name}: blocked, but predicted: {}",
                verdict.describe()
            );
            return;
        };

        for budget in by.iter().filter_map(|block| block.budget.as_ref()) {
            assert!(message.contains(budget.name.as_str()), "{name}: {budget} is not in {message:?}");
        }
    }
}
