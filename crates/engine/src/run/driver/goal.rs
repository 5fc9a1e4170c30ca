//! Lets a run succeed, or build on the steps of an earlier process, only if the cluster shows their results.

use super::Driver;
use crate::check::goal::{self, RecordedRun};
use crate::context::host_access;
use pitstop_domain::base::text::and_more;
use pitstop_domain::run::goal::{Deviation, GoalReport};
use pitstop_domain::run::resume::OnResume;
use pitstop_domain::{Failure, FailureKind, RunState, StepKind, StepView, cmd};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a signal waits for the reading, so that it rarely costs a run its success.
const SIGNAL_GRACE: Duration = Duration::from_secs(2);
const MAX_LISTED: usize = 10;

impl Driver {
    /// Returns the final state of a run whose steps have all finished. Nothing else lets a run end as done.
    pub(super) async fn verify_goal(&mut self) -> RunState {
        let Some(report) = self.compare_results(|_| true).await else { return RunState::Interrupted };
        let end = if report.failure.is_some() { RunState::Failed } else { RunState::Done };
        self.goal = report;
        end
    }

    /// Returns the final state of a resumed drain if a cordon or a drain that it would not repeat is gone. A
    /// reboot repeats both.
    pub(super) async fn refuse_if_undone(&mut self) -> Option<RunState> {
        if !self.shared.plan.kind.rules().leaves_cordoned && !self.shared.leaves_nodes_cordoned() {
            return None;
        }
        let actions = self.resume_actions.clone();
        let is_kept = move |index: usize| actions.get(index) == Some(&OnResume::Keep);
        let Some(report) = self.compare_results(is_kept).await else { return Some(RunState::Interrupted) };

        self.goal.failure = Some(report.failure?);
        Some(RunState::Failed)
    }

    /// Returns `None` if the run is interrupted first.
    async fn compare_results(&self, is_included: impl Fn(usize) -> bool) -> Option<GoalReport> {
        let shared = &self.shared;
        let view = shared.events.view()?;
        let checkpoint = shared.checkpoint();
        let read = async {
            // Reading etcd's alarms can take a host pod, which a resumed run does not have yet.
            let is_disarmed = |step: &StepView| step.step.kind == StepKind::Disarm && step.state.is_done();
            let disarm = view.steps.iter().position(is_disarmed).and_then(|index| shared.step_context(index));
            if let Some(ctx) = disarm {
                Box::pin(host_access::prepare_step(&ctx)).await?;
            }
            let run = RecordedRun { plan: &shared.plan, view: &view, checkpoint: &checkpoint };
            goal::compare(&shared.backends, run, is_included).await
        };
        let interrupted = async {
            self.cancel.cancelled().await;
            tokio::time::sleep(SIGNAL_GRACE).await;
        };

        let deviations = tokio::select! {
            biased;
            deviations = Box::pin(read) => deviations,
            () = interrupted => return None,
        };
        Some(match deviations {
            Ok(deviations) => report(deviations, !checkpoint.naming_node.is_empty()),
            Err(error) => self.report_unknown(&error),
        })
    }

    fn report_unknown(&self, error: &Failure) -> GoalReport {
        let resume = cmd!("pitstop runs resume {}", self.shared.lock_owner());
        let failure = Failure::new(error.kind, "the result of the run could not be read")
            .with_cause(error.to_line())
            .with_hint(format!("to read it again without repeating a finished step, run {resume}"));
        GoalReport { failure: Some(failure), ..GoalReport::default() }
    }
}

fn report(deviations: BTreeSet<Deviation>, has_returning_pods: bool) -> GoalReport {
    let mut unmet = Vec::new();
    let mut remarks = Vec::new();
    let mut lost = BTreeSet::new();
    for deviation in deviations {
        match deviation {
            Deviation::Unmet(text) => unmet.push(text),
            Deviation::Superseded(text) | Deviation::Remark(text) => remarks.push(text),
            Deviation::Lost(node, text) => {
                lost.insert(node);
                remarks.push(text);
            }
        }
    }

    let failure = (!unmet.is_empty()).then(|| {
        let hint = if has_returning_pods {
            "a pod whose template sets nodeName always returns; to leave it, add --accept pods-left=\"REASON\"".to_owned()
        } else {
            format!("look for the cause with {}; to do the work again, start a new run", cmd!("pitstop check"))
        };
        Failure::new(FailureKind::Denied, shortened(unmet).join("; ")).with_hint(hint)
    });
    GoalReport { failure, remarks: shortened(remarks), lost }
}

fn shortened(mut lines: Vec<String>) -> Vec<String> {
    let omitted = lines.len().saturating_sub(MAX_LISTED);
    lines.truncate(MAX_LISTED);
    if let Some(last) = lines.last_mut() {
        *last += &and_more(omitted);
    }
    lines
}
