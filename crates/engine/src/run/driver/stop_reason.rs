//! Makes a resumed run check again whatever stopped it, and applies the findings that the user accepted on
//! resume.

use super::Driver;
use pitstop_domain::run::resume::OnResume;
use pitstop_domain::{Outcome, RunCommand, RunView, StepKind, StepState};

/// Returns the steps that ended with a warning and must run again before the run continues.
///
/// A check of what the run did to the cluster always runs again. Another repeatable step runs again only if
/// the run stopped right after it, because later steps have changed what it saw.
pub(super) fn warned_steps(view: &RunView) -> Vec<usize> {
    let last_started = view.steps.iter().rposition(|step| step.attempts > 0);
    let must_repeat = |index: usize, kind: StepKind| match kind {
        _ if kind == StepKind::Back || kind.is_final_check() => true,
        StepKind::Backup | StepKind::Drain => last_started == Some(index),
        _ => !kind.is_mutating() && last_started == Some(index),
    };
    let steps = view.steps.iter().enumerate();
    let warned = steps.filter(|(_, step)| matches!(step.state, StepState::Ended(Outcome::Warned(_), _)));
    warned.filter(|(index, step)| must_repeat(*index, step.step.kind)).map(|(index, _)| index).collect()
}

impl Driver {
    /// Prepares a run for its steps. Does nothing to a new run, except that a node of a roll inherits the
    /// accepted findings.
    pub(super) async fn restore_stop_reason(&mut self) {
        if let Some(roll) = &self.shared.roll {
            self.shared.accepted.add_all(&roll.accepted());
        }
        if self.resume_actions.is_empty() {
            return;
        }

        for index in self.shared.events.with_view(warned_steps).unwrap_or_default() {
            if let Some(action) = self.resume_actions.get_mut(index) {
                *action = OnResume::Recheck;
            }
        }
        if self.shared.plan.parent.is_some() {
            return;
        }

        self.accept_on_resume().await;
        // Probes start without samples, which would look like an error budget that is intact.
        if let Some(probes) = &self.probes {
            self.cancel.run_until_cancelled(probes.probes().wait_for_samples()).await;
        }
    }

    /// Journals the findings accepted with this resume, and applies them together with those of earlier
    /// resumes.
    async fn accept_on_resume(&self) {
        let shared = &self.shared;
        let mut added = shared.permit.accepted().clone();
        added.retain(|name, reason| shared.plan.accept.get(name) != Some(&*reason));

        if !added.is_empty()
            && let Err(failure) =
                shared.save(|checkpoint| checkpoint.accepted_on_resume.extend(added.clone()))
        {
            shared.events.warn(0, failure.to_line()).await;
        }

        for (gate, reason) in added {
            self.record_decision(0, RunCommand::Accept { step: 0, gate: gate.as_str().into(), reason }, ())
                .await;
        }
        shared.accepted.add_all(&shared.checkpoint().accepted_on_resume);
    }
}
