//! Formats a run's events as one line per action.
//!
//! Checks and bookkeeping that succeed print nothing. Warnings, failures, blocked pods and remaining changes
//! are always printed. In a roll, each node is one action.

use super::progress::{elapsed, node_run, running_steps, step_label};
use crate::domain::base::text::{and_more, capitalize};
use crate::domain::base::time::format_timer;
use crate::domain::health::gate::check_label;
use crate::domain::run::progress::note::NoteTopic;
use crate::domain::run::progress::phase::{RunPhase, describe_activity};
use crate::domain::run::progress::text::{LogEntry, log_entries};
use crate::domain::run::progress::{BudgetWait, SkipReason};
use crate::domain::run::result::RunResult;
use crate::domain::run::summary::describe_accepted;
use crate::domain::run::undo::describe_deleted_pods;
use crate::domain::{
    BudgetKey, FailureKind, Gate, GateId, Kind, Level, Outcome, PodKey, ProbeReading, ReportTrigger,
    RunChange, RunEvent, RunId, RunState, RunView, Stamp, StepKind, StepView, Verdict, Waiting,
};
use crate::output::status::{Line, Mark};
use crate::output::summary::remedy_command;
use crate::output::text::split_clauses;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long pods can wait for a PDB that is expected to recover before they are reported as blocked.
const ROUTINE_WAIT: Duration = Duration::from_secs(30);
/// How long a drain's warning is held back, so that the next progress report can identify the pods that wait
/// for a PDB.
const WARNING_DELAY: Duration = Duration::from_secs(2);
/// The number of output lines of a command that are shown if its step does not succeed.
const MAX_OUTPUT_LINES: usize = 10;
const MAX_NAMED_PODS: usize = 3;

#[derive(Debug)]
struct Warning {
    at: Stamp,
    step: usize,
    text: String,
    topic: Option<NoteTopic>,
}

/// Converts the events of a run, and of its node runs, to lines.
#[derive(Debug, Default)]
pub(super) struct ActionFormatter {
    /// Whether running actions are visible elsewhere, so that their start needs no line.
    has_live_progress: bool,
    /// Whether the user has just confirmed a plan that describes the host.
    follows_plan: bool,
    has_printed_id: bool,
    /// Set if the details of a forecast's findings are collected here instead of being printed.
    pub(super) omitted: Option<Vec<String>>,
    /// The findings of single applications that the current step has accepted. They share lines at its end.
    accepted: Vec<Gate>,
    /// The informational messages of the current step.
    notes: Vec<String>,
    /// The warnings that the current step has printed.
    warned: BTreeSet<String>,
    /// The warnings that are being held back.
    delayed: Vec<Warning>,
    /// The pods that have waited for a PDB in the current step.
    waiting_pods: BTreeSet<PodKey>,
    /// For each pod without a controller, the message that shows where its manifest was saved.
    manifests: BTreeMap<PodKey, String>,
    /// When each PDB started to delay the drain, or `None` once it has been reported.
    budgets: BTreeMap<BudgetKey, Option<Stamp>>,
    degraded_probes: BTreeSet<String>,
    node_runs: BTreeMap<RunId, Self>,
}

impl ActionFormatter {
    pub(super) fn new(has_live_progress: bool) -> Self {
        Self { has_live_progress, ..Self::default() }
    }

    pub(super) fn following_plan(self, follows_plan: bool) -> Self {
        Self { follows_plan, ..self }
    }

    /// Returns the lines for `event`, which has already been applied to `run`.
    pub(super) fn format_event(&mut self, run: &RunView, event: &RunEvent) -> Vec<Line> {
        match &event.change {
            RunChange::Child { step, child } => self.format_node_event(run, *step, child),
            // A roll with `--if-needed` is planned twice.
            RunChange::Planned { .. } | RunChange::Resumed { .. }
                if std::mem::replace(&mut self.has_printed_id, true) =>
            {
                Vec::new()
            }
            RunChange::Planned { .. } | RunChange::Resumed { .. } => {
                vec![Line::new(Mark::Info, "Run ID", run.id.as_str())]
            }
            RunChange::StepStarted { step, .. } => self.start_step(run, *step),
            RunChange::StepEnded { step, outcome, .. } => {
                let is_finding = is_step(run, *step, StepKind::Predict)
                    && matches!(outcome, Outcome::Failed(failure) if failure.kind == FailureKind::Denied);
                let mut lines = self.release_warnings(run, None);
                if let Some(omitted) = self.omitted.as_mut().filter(|_| is_finding) {
                    omitted.extend(lines.drain(..).map(|line| format!("warning: {}", line.text)));
                }

                let accepted = describe_accepted(&std::mem::take(&mut self.accepted), false).into_iter();
                lines.extend(accepted.map(|text| {
                    Line::new(Mark::Warning, &step_label(run, *step), format!("accepted {text}"))
                }));

                let mut end = self.end_step(run, *step, outcome, event.at);
                if let (Some(omitted), Some(end)) = (&mut self.omitted, &mut end)
                    && is_finding
                {
                    omitted.append(&mut end.details);
                }
                lines.extend(end);
                lines
            }
            RunChange::Progressed { progress, .. } => {
                self.waiting_pods.extend(progress.waits.iter().map(|wait| wait.pod.clone()));
                self.blocked_lines(run, event.at)
            }
            RunChange::Noted { step, text, warn: false, topic, .. } => {
                self.note(run, *step, text, topic.as_ref())
            }
            RunChange::Noted { step, text, warn: true, topic, .. } => self
                .warn(run, Warning { at: event.at, step: *step, text: text.clone(), topic: topic.clone() }),
            // The result names what it has cost.
            RunChange::GateRead { gate, .. } if gate.has_kept_answer => Vec::new(),
            RunChange::GateRead { step, gate } => {
                let Verdict::Accepted(reason) = &gate.verdict else { return Vec::new() };
                let name = check_label(&gate.name);
                let is_new = self.warned.insert(name.to_owned());
                if is_new && matches!(gate.name, GateId::Scoped(_)) && is_step(run, *step, StepKind::Predict)
                {
                    self.accepted.push(gate.clone());
                    return Vec::new();
                }
                let text = format!("accepted {name} ({reason}): {}", gate.evidence);
                is_new.then(|| Line::new(Mark::Warning, &step_label(run, *step), text)).into_iter().collect()
            }
            RunChange::Deleted { step, pods } => {
                let details = pods.iter().filter_map(|pod| self.manifests.remove(pod)).collect();
                let line = Line::new(Mark::Warning, &step_label(run, *step), describe_deleted_pods(pods));
                vec![Line { details, ..line }]
            }
            RunChange::Probed { probes } => {
                probes.iter().filter_map(|probe| self.probe_line(probe)).collect()
            }
            RunChange::Finished { state, .. } => {
                let mut lines = self.release_warnings(run, None);
                lines.push(final_line(run, *state, event));
                lines
            }
            RunChange::State { .. } => Vec::new(),
            change => {
                let is_essential = matches!(
                    change,
                    RunChange::TemporaryChanges { .. }
                        | RunChange::Queried { .. }
                        | RunChange::Measured { moment: ReportTrigger::End, .. }
                );

                let is_shown =
                    |entry: &LogEntry| !entry.is_detail && (is_essential || entry.level != Level::Info);
                log_entries(run, event)
                    .into_iter()
                    .filter(is_shown)
                    .map(|entry| entry_line(run, entry))
                    .collect()
            }
        }
    }

    /// Returns the lines that are due at `now` although no event has arrived.
    pub(super) fn due_lines(&mut self, run: &RunView, now: Stamp) -> Vec<Line> {
        let mut lines = self.release_warnings(run, Some(now));
        lines.extend(self.blocked_lines(run, now));
        for (index, _) in running_steps(run) {
            let Some(child) = node_run(run, index) else { continue };
            let due = self.node_runs.get_mut(&child.id).map(|formatter| formatter.due_lines(child, now));
            lines.extend(attribute_to_node(run, index, due.unwrap_or_default()));
        }
        lines
    }

    fn format_node_event(&mut self, run: &RunView, step: usize, event: &RunEvent) -> Vec<Line> {
        // The roll reports the node's result and its remaining changes.
        if matches!(event.change, RunChange::Finished { .. }) {
            self.node_runs.remove(&event.run);
            return Vec::new();
        }
        if let RunChange::Noted { text, topic: Some(NoteTopic::Host), .. } = &event.change {
            return vec![Line::new(Mark::Info, &step_label(run, step), format!("Next boot: {text}"))];
        }
        let Some(child) = node_run(run, step) else { return Vec::new() };
        let formatter = self.node_runs.entry(event.run.clone()).or_default();
        attribute_to_node(run, step, formatter.format_event(child, event)).collect()
    }

    fn start_step(&mut self, run: &RunView, index: usize) -> Vec<Line> {
        self.notes.clear();
        self.warned.clear();
        self.waiting_pods.clear();
        self.budgets.clear();
        let is_logged = |view: &&StepView| view.step.kind == StepKind::NodeRun && !self.has_live_progress;
        let step = run.steps.get(index).filter(is_logged);
        step.map(|_| Line::new(Mark::Running, &step_label(run, index), "started")).into_iter().collect()
    }

    fn note(&mut self, run: &RunView, index: usize, text: &str, topic: Option<&NoteTopic>) -> Vec<Line> {
        if topic == Some(&NoteTopic::Host) {
            return Vec::from_iter((!self.follows_plan).then(|| Line::new(Mark::Info, "Next boot", text)));
        }
        if matches!(topic, Some(NoteTopic::Instruction | NoteTopic::Owner | NoteTopic::Surge))
            || is_step(run, index, StepKind::Inspect)
        {
            return vec![Line::new(Mark::Info, &step_label(run, index), text)];
        }
        if let Some(NoteTopic::SavedManifest(pod)) = topic {
            self.manifests.insert(pod.clone(), text.to_owned());
        }
        self.notes.push(text.to_owned());
        Vec::new()
    }

    fn warn(&mut self, run: &RunView, warning: Warning) -> Vec<Line> {
        let is_new = self.warned.insert(warning.text.clone());
        if !is_new {
            return Vec::new();
        }
        let may_be_summarized = self.omitted.is_some() && is_step(run, warning.step, StepKind::Predict);
        if may_be_summarized || is_step(run, warning.step, StepKind::Drain) {
            self.delayed.push(warning);
            return Vec::new();
        }
        vec![Line::new(Mark::Warning, &step_label(run, warning.step), warning.text)]
    }

    /// Returns the held-back warnings that are due at `now`, or all of them. A rejected eviction is dropped
    /// if the pod waits for a PDB, because `blocked_lines` reports those.
    fn release_warnings(&mut self, run: &RunView, now: Option<Stamp>) -> Vec<Line> {
        let mut lines = Vec::new();
        for warning in self
            .delayed
            .extract_if(.., |warning| now.is_none_or(|now| now.since(warning.at) >= WARNING_DELAY))
        {
            if let Some(NoteTopic::Refusal(pod)) = &warning.topic
                && self.waiting_pods.contains(pod)
            {
                continue;
            }
            lines.push(Line::new(Mark::Warning, &step_label(run, warning.step), warning.text));
        }
        lines
    }

    /// Reports each PDB that blocks the drain once, with its pods and the command that lists the remedies.
    fn blocked_lines(&mut self, run: &RunView, now: Stamp) -> Vec<Line> {
        let mut waits: BTreeMap<&BudgetKey, Vec<&BudgetWait>> = BTreeMap::new();
        for wait in
            running_steps(run).flat_map(|(_, view)| &view.progress).flat_map(|progress| &progress.waits)
        {
            waits.entry(&wait.budget).or_default().push(wait);
        }
        self.budgets.retain(|budget, since| since.is_none() || waits.contains_key(budget));

        let mut lines = Vec::new();
        for (budget, waits) in waits {
            let Some(worst) = waits.iter().max_by_key(|wait| wait.waiting) else { continue };
            let since = self.budgets.entry(budget.clone()).or_insert(Some(now));
            if since
                .take_if(|since| worst.waiting != Waiting::Helps || now.since(*since) >= ROUTINE_WAIT)
                .is_none()
            {
                continue;
            }

            let pods: Vec<String> =
                waits.iter().take(MAX_NAMED_PODS).map(|wait| wait.pod.to_string()).collect();
            let more = waits.len() - pods.len();
            let more = and_more(more);

            let reason =
                worst.why.split_once(&format!("{budget}: ")).map_or(&*worst.why, |(_, reason)| reason);
            let details = vec![
                format!("{reason}; {}", worst.waiting),
                format!("for remedies, run {}", remedy_command(budget)),
            ];
            let text = format!("PDB {budget} blocks {}{more}", pods.join(", "));
            lines.push(Line { details, ..Line::new(Mark::Warning, RunPhase::Drain.label(), text) });
        }
        lines
    }

    fn probe_line(&mut self, probe: &ProbeReading) -> Option<Line> {
        let (has_changed, mark) = if probe.verdict.is_worse() {
            (self.degraded_probes.insert(probe.name.clone()), Mark::Warning)
        } else {
            (self.degraded_probes.remove(&probe.name), Mark::Info)
        };
        has_changed.then(|| Line::new(mark, "Probe", probe.line()))
    }

    fn end_step(&self, run: &RunView, index: usize, outcome: &Outcome, at: Stamp) -> Option<Line> {
        let view = run.steps.get(index)?;
        let kind = view.step.kind;
        let (mark, mut rows) = match outcome {
            // The wait for the node prints the line of a reboot.
            Outcome::Done(_) if kind == StepKind::Reboot && self.has_live_progress => return None,
            Outcome::Done(_) if kind == StepKind::Reboot => {
                (Mark::Running, vec![format!("waiting for {} to reboot", view.step.node.as_ref()?)])
            }
            Outcome::Done(message) if view.has_remaining_pods() => (Mark::Warning, split_clauses(message)),
            Outcome::Done(message) if is_action(view) => (Mark::Done, success_rows(run, view, message)),
            Outcome::Skipped(SkipReason::NotNeeded(reason))
                if RunPhase::of_action(kind).is_some() && view.step.not_applicable.is_none() =>
            {
                (Mark::Info, vec![format!("skipped: {reason}")])
            }
            Outcome::Done(_) | Outcome::Skipped(SkipReason::NotNeeded(_)) => return None,
            Outcome::Skipped(SkipReason::LeftOut) => {
                (Mark::Warning, vec![format!("skipped by user: {}", view.step.what)])
            }
            Outcome::Warned(message) => (Mark::Warning, split_clauses(message)),
            Outcome::Aborted => (Mark::Warning, vec![format!("stopped: {}", describe_activity(&view.step))]),
            Outcome::Failed(failure) => {
                let mut rows = vec![format!("FAILED: {}", failure.message)];
                rows.extend(failure.causes.iter().map(|cause| format!("cause: {cause}")));
                rows.extend(failure.hint.iter().map(|hint| format!("hint: {hint}")));
                (Mark::Failed, rows)
            }
        };

        if matches!(outcome, Outcome::Failed(_) | Outcome::Warned(_)) && kind != StepKind::Drain {
            let recent = &self.notes[self.notes.len().saturating_sub(MAX_OUTPUT_LINES)..];
            let output: Vec<&String> =
                recent.iter().filter(|note| !rows.iter().any(|row| row.contains(*note))).collect();
            rows.extend(output.into_iter().map(|note| format!("| {note}")));
        }

        let mut rows = rows.into_iter();
        let line = Line::new(mark, &step_label(run, index), rows.next().unwrap_or_default());
        let took = Some(elapsed(run, index, at)).filter(|_| !matches!(outcome, Outcome::Skipped(_)));
        Some(Line { details: rows.collect(), took, ..line })
    }
}

fn is_step(run: &RunView, index: usize, kind: StepKind) -> bool {
    run.steps.get(index).is_some_and(|view| view.step.kind == kind)
}

/// Returns whether a step gets a line when it succeeds.
fn is_action(view: &StepView) -> bool {
    use StepKind as S;
    let kind = view.step.kind;
    view.is_undo
        || RunPhase::of_action(kind).is_some()
        || matches!(kind, S::Back | S::Join | S::Verify | S::WorkloadRecovery | S::MoveLeader | S::Restore)
        || matches!(kind, S::Before | S::After | S::WaitForPods)
        || matches!(kind, S::BeforeNode | S::AfterNode | S::Health | S::HealthAfter)
}

/// Shortens the message of a successful step to its result.
fn success_rows(run: &RunView, view: &StepView, message: &str) -> Vec<String> {
    let first = |separator: &str, text: &str| text.split(separator).next().unwrap_or_default().to_owned();
    match (view.step.kind, &view.step.node, &run.roll) {
        (StepKind::Backup, ..) if run.kind != Kind::Snapshot => vec![first(": ", &first("; ", message))],
        (StepKind::Drain, ..) => {
            // Other runs wait for the replacements in a later step.
            let caveat = view.caveat.iter().filter(|_| run.kind.rules().leaves_cordoned);
            std::iter::once(first("; ", message)).chain(caveat.map(ToString::to_string)).collect()
        }
        (StepKind::Cordon, ..) => vec![first("; ", message)],
        (StepKind::Back, Some(node), _) => vec![format!("{node} is Ready with a new boot ID")],
        (StepKind::NodeRun, _, Some(roll)) if !view.is_undo => {
            let (done, total) = roll.progress(run, None);
            vec![format!("[{done}/{total}] {message}")]
        }
        _ => split_clauses(message),
    }
}

/// Keeps the warnings and failures of the node run at step `index`, labeled with the node.
fn attribute_to_node(run: &RunView, index: usize, lines: Vec<Line>) -> impl Iterator<Item = Line> {
    lines.into_iter().filter(|line| matches!(line.mark, Mark::Warning | Mark::Failed)).map(move |line| {
        let text = if line.label.is_empty() { line.text } else { format!("{}: {}", line.label, line.text) };
        Line { label: step_label(run, index), text, ..line }
    })
}

fn entry_line(run: &RunView, entry: LogEntry) -> Line {
    let mark = if entry.level == Level::Info { Mark::Info } else { Mark::Warning };
    let label = entry.step.map(|index| step_label(run, index)).unwrap_or_default();
    Line { details: entry.extra_lines, ..Line::new(mark, &label, entry.text) }
}

/// Formats the result of the run, followed by everything that it leaves changed.
fn final_line(run: &RunView, state: RunState, event: &RunEvent) -> Line {
    let details = log_entries(run, event).into_iter().flat_map(|entry| entry.extra_lines).collect();
    let (mark, text) = match state {
        RunState::Done => {
            let took = format_timer(event.at.since(run.started));
            let completed = format!("{} completed in {took}", capitalize(&run.operation_name()));
            let result = RunResult::of(run);
            let mark = if result.is_clean() { Mark::Done } else { Mark::Warning };
            // The summary describes the nodes.
            if run.nodes.is_empty() && result.warnings.is_empty() {
                (mark, completed)
            } else {
                (mark, format!("{completed}: {}", result.headline()))
            }
        }
        _ if state == RunState::Failed || run.goal_failure().is_some() => {
            let reason =
                crate::domain::base::text::prefixed(": ", run.goal_failure().map(|failure| &failure.message));
            (Mark::Failed, format!("Run {} {}{reason}", run.id, state.verb_phrase()))
        }
        _ => (Mark::Warning, format!("Run {} {}", run.id, state.verb_phrase())),
    };
    Line { details, ..Line::new(mark, "", text) }
}

#[cfg(test)]
mod tests;
