//! Reports a run that is refused before its first change, with everything that it lacks and the command that
//! would start it.

use super::RunOptions;
use crate::cli::{DetachFlags, StartFlags};
use crate::commands::plan::reason_lines;
use crate::domain::health::gate::explain_hint;
use crate::domain::run::summary::Topic;
use crate::domain::{
    Exit, Failure, FailureKind, Kind, Outcome, Policy, Request, RunState, RunView, StepKind, StepState,
    StepView,
};
use crate::engine::plan::select::prepare_selected;
use crate::engine::prepare::{find_first_stop, find_way, needs_outage};
use crate::engine::{Backends, Caller, Prepared};
use crate::output::summary::Summary;
use crate::output::{Format, closing, print_error, print_notice};

/// Returns the arguments with which the user would repeat the run.
pub(super) fn arguments(start: &StartFlags, detach: &DetachFlags) -> Vec<String> {
    let mut arguments = detach.job_args.clone();
    arguments.extend(detach.detach.then(|| "--detach".to_owned()));
    arguments.extend(detach.cronjob.iter().map(|key| format!("--cronjob={}/{}", key.namespace, key.name)));
    arguments.extend(start.yes.then(|| "--yes".to_owned()));
    arguments
}

/// Returns why the run must not start, if that is known.
pub(super) async fn find(backends: &Backends, prepared: &Prepared, is_unattended: bool) -> Option<Failure> {
    if let Some(refusal) = prepared.refusals.first() {
        return Some(refusal.clone());
    }

    // No confirmation releases the pods of these findings, so the forecast step would fail.
    let is_final =
        |topic| matches!(topic, Topic::NoCapacity | Topic::LastPod | Topic::DataLeft | Topic::FilesLeft);
    let is_doomed = prepared.summary.entries().iter().any(|entry| entry.is_required && is_final(entry.topic));
    if is_doomed && prepared.plan.kind != Kind::Roll {
        let mut findings = prepared.summarized.iter().filter(|(finding, _)| finding.general() != *finding);
        return findings.next().map(|(_, failure)| failure.clone());
    }
    find_first_stop(backends, prepared, is_unattended).await
}

/// Returns whether `run` has stopped at a finding of its forecast or backup, before it has touched a node.
pub(super) fn has_stopped_at_finding(run: &RunView) -> bool {
    let has_finding = |step: &StepView| {
        let is_stop = match &step.state {
            StepState::Ended(Outcome::Failed(failure), _) => failure.kind == FailureKind::Denied,
            StepState::Ended(Outcome::Warned(_), _) => true,
            _ => false,
        };
        is_stop && matches!(step.step.kind, StepKind::Predict | StepKind::Backup)
    };
    let has_stopped = matches!(run.state, RunState::Failed | RunState::Interrupted);
    has_stopped && run.kind.rules().drains && run.has_touched_no_node() && run.steps.iter().any(has_finding)
}

/// A request for a new run, which can be evaluated as a whole once it has been refused.
pub(super) struct Refusal {
    pub backends: Backends,
    pub policy: Policy,
    pub request: Request,
    pub options: RunOptions,
}

impl Refusal {
    /// Reports the `failure` that keeps the run of `prepared` from starting.
    pub(super) async fn report(&self, failure: Failure, prepared: &Prepared) -> Result<Exit, Failure> {
        if self.options.format != Format::Text {
            return Err(failure);
        }

        // Any other refusal has to be resolved first, and a whole plan would only delay its message.
        let is_evaluated = prepared.forecast.is_some();
        let may_need_consent = is_evaluated
            || prepared.refusals.is_empty()
            || prepared.summary.needs_decision()
            || needs_outage(prepared).is_some();
        let lines = match (may_need_consent, is_evaluated) {
            (false, _) => None,
            (true, true) => self.explain(prepared, &Caller::Prompt).await,
            (true, false) => self.evaluate().await,
        };

        if let Some(lines) = lines {
            let is_summarized = prepared.summarized.iter().any(|(_, known)| *known == failure);
            let message = if is_summarized {
                format!("the {} needs a decision", self.request.kind)
            } else {
                failure.message
            };
            print_error(&Failure::new(failure.kind, message));
            for line in &lines {
                print_notice(line);
            }
            return Ok(Exit::from_failure(failure.kind));
        }

        let Some(hint) = explain_hint(&prepared.checks) else { return Err(failure) };
        print_error(&failure);
        print_notice(&hint);
        Ok(Exit::from_failure(failure.kind))
    }

    /// Plans the request, and explains what it lacks. Returns `None` if no consent would help.
    pub(super) async fn evaluate(&self) -> Option<Vec<String>> {
        let caller = Caller::Plan;
        let prepared =
            Box::pin(prepare_selected(&self.backends, &self.policy, &self.request, &caller)).await.ok()?;
        self.explain(&prepared, &caller).await
    }

    async fn explain(&self, prepared: &Prepared, caller: &Caller) -> Option<Vec<String>> {
        let way = Box::pin(find_way(&self.backends, &self.policy, prepared, caller)).await;
        let checked = way.amended.as_deref().unwrap_or(prepared);
        let closing =
            closing::lines(&way, &self.request, &self.options.arguments, !checked.limits.is_empty());
        if closing.is_empty() && way.summary.find(Topic::LastPod).is_none() {
            return None;
        }

        let mut summary = Summary::titled(&self.backends, prepared);
        summary.add_entries(&way.summary);
        let mut lines: Vec<String> =
            way.reasons.iter().chain(&checked.limits).flat_map(reason_lines).collect();
        lines.extend(summary.lines(crate::output::text::width()));
        lines.extend(explain_hint(&checked.checks));
        lines.extend(closing::kept_answer_lines(&way, &self.backends.settings));
        lines.extend(closing);
        Some(lines)
    }
}
