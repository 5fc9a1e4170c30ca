//! Follows a run inside a Job, and hands it over on SIGTERM.

use super::postponed::describe_postponed;
use super::{Ending, Pod};
use crate::run::driver::Run;
use crate::session::Attendant;
use crate::step::node::own_node::has_vacated;
use crate::store::remote_runs;
use pitstop_domain::run::policy::StopCause;
use pitstop_domain::run::result::Departure;
use pitstop_domain::{Exit, RunChange, RunEvent, RunState};
use std::time::Duration;

/// How long the current step may continue after SIGTERM. The rest of the pod's grace period is for marking
/// the lock and storing the journal.
const HANDOVER_GRACE: Duration = Duration::from_mins(1);
const HISTORY_TIMEOUT: Duration = Duration::from_secs(10);

impl Pod<'_> {
    /// Follows `run` to its end. `had_job` is whether the Job existed when this pod started.
    pub(super) async fn follow(
        &self,
        run: Run,
        had_job: bool,
        observe: &mut (dyn FnMut(&RunEvent) + Send),
    ) -> Ending {
        let settings = &self.backends.settings;
        let who = self.identity.attendance();
        let mut attendant =
            Attendant::new(run, who).with_patience(self.wait, settings.timing.windows.clone());
        let mut first_warning = None;
        loop {
            tokio::select! {
                biased;
                () = self.terminate.cancelled(), if !attendant.is_leaving() => attendant.hand_over(HANDOVER_GRACE),
                event = attendant.next_event() => {
                    let Some(event) = event else { break };
                    if let RunChange::Noted { text, warn: true, .. } = &event.change {
                        first_warning.get_or_insert_with(|| text.clone());
                    }
                    observe(&event);
                }
            }
        }

        let Some(view) = attendant.view().filter(|view| view.ended.is_some()) else {
            return Ending::new(Exit::Error, "the run ended without a result");
        };

        let is_unfinished = matches!(view.state, RunState::Interrupted | RunState::Failed);
        let departure = if is_unfinished && has_vacated(settings, view) {
            Departure::Signal
        } else {
            attendant.departure()
        };

        // A takeover that fails starts no step, and reports its cause as a warning.
        let cause = attendant.unanswered().map(|stop| stop.reason.clone()).or(first_warning);
        let mut ending = Ending::of_run(view, who, departure, &cause.unwrap_or_default());
        if ending.exit == Exit::HandedOver
            && let Some(loss) = Box::pin(self.find_loss(had_job)).await
        {
            let cause = format!("{loss}, so no other pod continues it");
            ending = Ending::of_run(view, who, Departure::Unanswered(StopCause::Problem), &cause);
        }

        let has_postponed = view.roll.iter().flat_map(|roll| &roll.node_runs).any(|it| it.postponed > 0);
        if self.identity.is_scheduled && has_postponed && ending.exit != Exit::HandedOver {
            let listed =
                tokio::time::timeout(HISTORY_TIMEOUT, Box::pin(remote_runs::list_runs(self.backends))).await;
            let records: Vec<_> = listed.ok().and_then(Result::ok).into_iter().flatten().flatten().collect();
            ending.add_lines(describe_postponed(view, &records));
        }
        ending
    }
}
