//! Finds the remedies that have just failed for a PDB, so that they are not recommended again.

use crate::setup::settings::Settings;
use crate::store::journal::History;
use pitstop_backend::clock::now;
use pitstop_domain::{Analysis, FailureKind, Outcome, Stamp, StepKind, StepState, StepView};

/// How long a failure counts, from the start of its run.
const MEMORY_MILLIS: i64 = 45 * 60 * 1000;

/// Marks each remedy whose last run on this machine has failed.
pub fn note_recent_failures(analysis: &mut Analysis, settings: &Settings) {
    let now = now();
    for record in History::open(&settings.state_dir).remedies(Stamp(now.0 - MEMORY_MILLIS), now) {
        let Some(view) = &record.view else { continue };
        let Some(chosen) = &view.resolve else { continue };
        let is_same = record.header.context == settings.context && chosen.budget == analysis.budget;
        if is_same
            && chosen.remedy.is_mutating()
            && let Some(offer) = analysis.offers.iter_mut().find(|offer| offer.remedy == chosen.remedy)
        {
            offer.failed_at = view.steps.iter().any(has_failed).then(|| record.last_activity());
        }
    }
}

/// A refusal before the remedy, as for a missing flag, says nothing about whether it works.
fn has_failed(step: &StepView) -> bool {
    let StepState::Ended(Outcome::Failed(failure), _) = &step.state else { return false };
    step.step.kind == StepKind::Remedy && failure.kind != FailureKind::Cancelled
}
