//! Formats run events as log entries, which the log pane, the CLI and the report share.

use super::{Outcome, RunChange, RunCommand, RunEvent, RunState, RunView, uncordon_reminder};
use crate::base::ids::NodeName;
use crate::base::log::Level;
use crate::base::text::{join, pluralize, prefixed};
use crate::base::time::format_duration;
use crate::cluster::host::{RebootNeed, RebootRequirement};
use crate::cluster::temporary_change::TemporaryChange;
use crate::health::checklist::{ExpectedComponent, regressions, summary};
use crate::health::gate::{Gate, GateGroup, GateId, Verdict};
use crate::health::probe::{ProbeReading, ReportTrigger, compare};
use crate::run::kinds::Kind;
use crate::run::plan::{Plan, Step, StepKind};
use crate::run::result::RunResult;
use crate::run::roll::{ExcludedNode, RollAction};
use crate::run::state_diff::StateDiff;
use crate::run::undo::{describe_deleted_pods, describe_no_leftovers};
use std::time::Duration;

const MAX_LISTED_NODES: usize = 12;

/// One entry of a run's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    pub level: Level,
    /// The index of the related step, or `None` if the entry concerns the whole run.
    pub step: Option<usize>,
    pub text: String,
    pub extra_lines: Vec<String>,
    /// Whether the entry belongs only in a full report because a later entry repeats it.
    pub is_detail: bool,
    /// For a step that succeeded or failed: the text without its outcome label, for views that show a symbol
    /// instead.
    pub unlabeled: Option<String>,
}

impl LogEntry {
    fn new(level: Level, step: Option<usize>, text: impl Into<String>) -> Self {
        Self { level, step, text: text.into(), extra_lines: Vec::new(), is_detail: false, unlabeled: None }
    }

    fn info(text: impl Into<String>) -> Self {
        Self::new(Level::Info, None, text)
    }

    fn warn(text: impl Into<String>) -> Self {
        Self::new(Level::Warn, None, text)
    }

    fn for_step(step: usize, text: impl Into<String>) -> Self {
        Self::new(Level::Info, Some(step), text)
    }

    fn with_lines(mut self, lines: Vec<String>) -> Self {
        self.extra_lines = lines;
        self
    }

    fn into_detail(self) -> Self {
        Self { is_detail: true, ..self }
    }

    fn warn_if(self, is_warning: bool) -> Self {
        if is_warning { Self { level: Level::Warn, ..self } } else { self }
    }

    /// Joins the text and the extra lines with semicolons.
    pub fn to_line(&self) -> String {
        join(std::iter::once(&self.text).chain(&self.extra_lines), "; ")
    }
}

/// Returns the log entries for `event`, which must already have been applied to `run`.
pub fn log_entries(run: &RunView, event: &RunEvent) -> Vec<LogEntry> {
    match &event.change {
        RunChange::Probed { probes } => {
            probes.iter().map(|probe| probe_entry(ReportTrigger::End, probe)).collect()
        }
        RunChange::Measured { moment, probes } => {
            let entry = probes.iter().map(|probe| probe_entry(*moment, probe));
            // The `Held` event already reports these readings.
            let is_detail = matches!(moment, ReportTrigger::Spent | ReportTrigger::Recovered);
            entry.map(|entry| LogEntry { is_detail, ..entry }).collect()
        }
        RunChange::Child { step, child } => {
            let view = run.roll.as_ref().and_then(|roll| roll.node_run(*step)?.child.as_deref());
            view.map(|view| log_entries(view, child)).unwrap_or_default()
        }
        _ => log_entry(run, event).into_iter().collect(),
    }
}

fn log_entry(run: &RunView, event: &RunEvent) -> Option<LogEntry> {
    let id = &event.run;
    Some(match &event.change {
        RunChange::Planned { plan } => {
            let excluded = plan.roll.iter().flat_map(|roll| &roll.left_alone).map(ExcludedNode::describe);
            let excluded: Vec<String> = excluded.collect();
            let is_warning = !excluded.is_empty();
            LogEntry::info(format!("{}, run {id}", title(plan))).with_lines(excluded).warn_if(is_warning)
        }
        RunChange::State { state, .. } => return state_entry(run, *state),
        RunChange::StepStarted { step, attempt } => {
            let attempt_suffix = if *attempt > 1 { format!(", attempt {attempt}") } else { String::new() };
            let simulated = run.steps.get(*step).and_then(|view| view.step.rehearsed.as_ref());
            let simulated = prefixed("; simulated: ", simulated.map(|simulated| simulated.describe()));
            LogEntry::for_step(*step, format!("started{attempt_suffix}{simulated}"))
        }
        RunChange::Progressed { step, progress } => {
            LogEntry::for_step(*step, &progress.text).with_lines(progress.items.clone())
        }
        RunChange::GateRead { step, gate }
            if run.steps.get(*step).is_some_and(|view| view.awaits_boot(gate, event.at)) =>
        {
            LogEntry::for_step(*step, format!("waiting for {}: {}", gate.name, gate.evidence)).into_detail()
        }
        RunChange::GateRead { step, gate } => gate_entry(*step, gate),
        RunChange::RequestSent { step, is_withdrawn: true } => {
            LogEntry::for_step(*step, "the request was not sent")
        }
        RunChange::RequestSent { step, is_withdrawn: false } => {
            LogEntry::for_step(*step, "sending the request (cannot be undone)").into_detail()
        }
        RunChange::Deleted { step, pods } => {
            LogEntry::for_step(*step, describe_deleted_pods(pods)).into_detail()
        }
        RunChange::DataLost { step, losses } => {
            let losses = crate::base::text::join(losses, "; ");
            LogEntry::for_step(*step, format!("left behind: {losses}")).into_detail()
        }
        RunChange::Noted { step, text, warn, .. } => LogEntry::for_step(*step, text).warn_if(*warn),
        RunChange::StepEnded { step, outcome, took_ms, .. } => step_ended_entry(*step, outcome, *took_ms),
        RunChange::Decided { step, command, by } => {
            let entry =
                LogEntry::for_step(*step, format!("{by} {}", describe_command(command))).warn_if(true);
            // The decisions about a detached run may be those of other users.
            if is_implied_by_later_events(command) && run.contact.is_none() {
                entry.into_detail()
            } else {
                entry
            }
        }
        RunChange::Contact { contact } => {
            LogEntry::warn(contact.describe(event.at)).with_lines(contact.hints(id))
        }
        RunChange::TemporaryChanges { changes } => temporary_changes_entry(run, changes),
        RunChange::Resumed { by, aborts: false, .. } => LogEntry::warn(format!("run {id} resumed by {by}")),
        RunChange::Resumed { by, aborts: true, .. } => {
            LogEntry::warn(format!("run {id} is being aborted by {by}"))
        }
        RunChange::Compared { differences } => comparison_entry(differences),
        RunChange::Held { step, why, is_repeat, .. } => {
            LogEntry { is_detail: *is_repeat, ..LogEntry::new(Level::Warn, Some(*step), why) }
        }
        RunChange::NodeRunStarted { step, run } => LogEntry::for_step(*step, format!("run {run} started")),
        RunChange::Queued { why: reason, .. } if !reason.is_empty() => LogEntry::warn(reason),
        RunChange::Paced { text, brake, .. } if !text.is_empty() => {
            LogEntry::info(text).warn_if(brake.is_some())
        }
        RunChange::Counted { step, components } => checklist_entry(*step, components),
        RunChange::Queried { step, node, need } => need_entry(*step, node, need),
        RunChange::Undoing { steps } if steps.is_empty() => LogEntry::warn("aborted; nothing to undo"),
        RunChange::Undoing { steps } => LogEntry::warn(format!(
            "aborted; undoing: {}",
            join(steps.iter().map(|step| step.kind.label()), ", ")
        )),
        RunChange::Finished { state, left: leftovers, .. } => {
            let mut entry = finished_entry(run, *state, leftovers);
            if let Some(roll) = &run.roll
                && *state != RunState::Done
            {
                entry.extra_lines.insert(0, roll.progress_summary(run));
            }
            entry
        }
        _ => return None,
    })
}

/// Formats the title of a run, such as `reboot of cp-1, 16 steps`.
pub fn title(plan: &Plan) -> String {
    let nodes: Vec<&str> = plan.nodes.iter().map(NodeName::as_str).collect();
    let subject = match &plan.resolve {
        Some(resolution) => format!(" of {} with {}", resolution.budget, resolution.remedy),
        None if nodes.is_empty() => String::new(),
        None if nodes.len() > MAX_LISTED_NODES => format!(" of {} nodes", nodes.len()),
        None => format!(" of {}", nodes.join(", ")),
    };
    let operation = operation_name(plan.kind, plan.roll.as_ref().map(|roll| &roll.options.action));
    format!("{operation}{subject}, {}", pluralize(plan.steps.len(), "step"))
}

/// Returns the name of the operation, such as `reboot` or `upgrade to v1.36.3`.
pub fn operation_name(kind: Kind, action: Option<&RollAction>) -> String {
    match action {
        Some(RollAction::Upgrade(upgrade)) => format!("upgrade to {}", upgrade.to),
        _ => kind.to_string(),
    }
}

/// Returns a step's display name. The step of a node run is named after its node.
pub fn step_name(step: &Step) -> String {
    match &step.node {
        Some(node) if step.kind == StepKind::NodeRun => node.to_string(),
        _ => step.kind.label().to_owned(),
    }
}

fn state_entry(run: &RunView, state: RunState) -> Option<LogEntry> {
    let step = run.current();
    match state {
        RunState::Waiting => Some(LogEntry::new(Level::Info, step, "awaiting confirmation")),
        RunState::Paused => Some(LogEntry::new(Level::Info, step, "paused before this step")),
        RunState::Failed => Some(LogEntry::new(Level::Error, step, "awaiting your decision")),
        RunState::Running | RunState::Interrupted | RunState::Done | RunState::Aborted => None,
    }
}

/// The step's outcome summarizes the hosts that are not rebooted for a known reason.
fn need_entry(step: usize, node: &NodeName, need: &RebootNeed) -> LogEntry {
    let entry = LogEntry::for_step(step, need.describe(node));
    match need.need {
        RebootRequirement::Unknown(_) => entry.warn_if(true),
        _ if need.is_due() => entry,
        _ => entry.into_detail(),
    }
}

fn gate_entry(step: usize, gate: &Gate) -> LogEntry {
    let name = &gate.name;
    let evidence = &gate.evidence;
    let text = match &gate.verdict {
        Verdict::Passed => format!("check {name} passed: {evidence}"),
        Verdict::Failed => format!("check {name} FAILED: {evidence}"),
        Verdict::Unknown => format!("check {name} is inconclusive (treated as failed): {evidence}"),
        Verdict::NotApplicable => format!("check {name} is not applicable: {evidence}"),
        Verdict::Accepted(reason) => format!("check {name} overridden ({reason}): {evidence}"),
    };

    let has_failed = !gate.verdict.allows_progress();
    let listed = if has_failed { &gate.offenders[..] } else { &[] };
    let offenders = listed.iter().map(|offender| offender.line(gate.at)).collect();
    let entry = LogEntry::for_step(step, text).with_lines(offenders).warn_if(has_failed);
    // The step's outcome repeats these findings.
    let is_detail = has_failed && (gate.name.group() == GateGroup::Finding || gate.may_be_starting());
    if is_detail { entry.into_detail() } else { entry }
}

/// Describes a step's outcome in one line.
pub fn describe_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done(message) => format!("done: {message}"),
        Outcome::Warned(message) => format!("done with a warning: {message}"),
        Outcome::Skipped(reason) => format!("skipped: {}", reason.message()),
        Outcome::Failed(failure) => format!("FAILED: {}", failure.to_line()),
        Outcome::Aborted => "stopped".to_owned(),
    }
}

fn step_ended_entry(step: usize, outcome: &Outcome, took_ms: u64) -> LogEntry {
    let took = format_duration(Duration::from_millis(took_ms));
    let text = format!("{} ({took})", describe_outcome(outcome));
    match outcome {
        Outcome::Done(message) => {
            LogEntry { unlabeled: Some(format!("{message} ({took})")), ..LogEntry::for_step(step, text) }
        }
        Outcome::Skipped(_) => LogEntry::for_step(step, text),
        Outcome::Warned(_) | Outcome::Aborted => LogEntry::new(Level::Warn, Some(step), text),
        Outcome::Failed(failure) => {
            let causes = failure.causes.iter().map(|cause| format!("cause: {cause}"));
            let hint = failure.hint.iter().map(|hint| format!("hint: {hint}"));
            let text = format!("{} ({took})", failure.message);
            let entry = LogEntry::new(Level::Error, Some(step), format!("FAILED: {text}"));
            LogEntry { unlabeled: Some(text), ..entry.with_lines(causes.chain(hint).collect()) }
        }
    }
}

/// Describes a command in the past tense, to follow the user's name.
pub fn describe_command(command: &RunCommand) -> String {
    match command {
        RunCommand::Confirm(_) => "confirmed".to_owned(),
        RunCommand::Named { name, .. } => format!("confirmed by typing {name}"),
        RunCommand::Automatic => "enabled automatic mode".to_owned(),
        RunCommand::Pause => "paused".to_owned(),
        RunCommand::PauseAfterNode => "paused the roll after the current node".to_owned(),
        RunCommand::Resume { .. } => "resumed".to_owned(),
        RunCommand::Unblock { node, reason } => format!("unblocked {node} with {reason}"),
        RunCommand::Retry => "retried".to_owned(),
        RunCommand::Skip => "skipped".to_owned(),
        RunCommand::SkipPod(pod) => format!("skipped pod {pod}"),
        RunCommand::Abort => "aborted".to_owned(),
        RunCommand::Accept { gate, reason, .. } => format!("overrode check {gate}: {reason}"),
        RunCommand::Settle(duration) => format!("set the wait time to {}", format_duration(*duration)),
        RunCommand::Extend { by, .. } => format!("extended the timeout by {}", format_duration(*by)),
        RunCommand::Interval { role, quiet: duration } => {
            format!("set the pause after each node ({role}) to {}", format_duration(*duration))
        }
        RunCommand::Postpone(_) => "postponed the node".to_owned(),
        RunCommand::HandOver => "started a handover".to_owned(),
        RunCommand::ForNode { command, .. } => {
            format!("in the node run, {}", describe_command(command))
        }
    }
}

fn is_implied_by_later_events(command: &RunCommand) -> bool {
    use RunCommand::{Accept, Extend, HandOver, Interval, Postpone, Settle};
    !matches!(
        command,
        RunCommand::SkipPod(_)
            | Accept { .. }
            | Settle(_)
            | Extend { .. }
            | Interval { .. }
            | Postpone(_)
            | HandOver
    )
}

fn temporary_changes_entry(run: &RunView, changes: &[TemporaryChange]) -> LogEntry {
    // A roll removes its node taints one at a time. The report and the run list show any that remain.
    let reported = changes.iter().filter(|change| !matches!(change, TemporaryChange::NodesMarked { .. }));
    // The steps log the host pods that they start, and a drain logs each of its surges.
    let is_logged =
        |change: &TemporaryChange| change.is_host_pod() || run.drain.surge && change.starts_successors();
    let reported = reported.filter(|change| !is_logged(change));
    let descriptions: Vec<String> = reported.map(TemporaryChange::describe_with_command).collect();

    match descriptions.as_slice() {
        [] if changes.is_empty() => LogEntry::info("all temporary changes reverted").into_detail(),
        [] if changes.iter().any(is_logged) => {
            let summaries: Vec<String> = changes.iter().map(TemporaryChange::summary).collect();
            LogEntry::info(summaries.join(", ")).into_detail()
        }
        [] => LogEntry::info("temporary node markers applied").into_detail(),
        descriptions => LogEntry::info(format!("temporary changes: {}", descriptions.join("; "))),
    }
}

/// Formats the before-and-after comparison. Unexpected differences are logged as a warning.
fn comparison_entry(differences: &[StateDiff]) -> LogEntry {
    let changed = differences.iter().filter(|difference| !difference.is_unchanged());
    let (expected, unexpected): (Vec<_>, Vec<_>) = changed.partition(|difference| difference.is_expected);
    let describe = |list: Vec<&StateDiff>| list.into_iter().map(StateDiff::describe).collect();
    match (expected.is_empty(), unexpected.is_empty()) {
        (_, false) => {
            LogEntry::warn("unexpected changes since the run started").with_lines(describe(unexpected))
        }
        (true, true) => LogEntry::info("nodes and lock are unchanged").into_detail(),
        (false, true) => LogEntry::info("changed as expected").with_lines(describe(expected)),
    }
}

/// Describes a probe reading, or its statistics if it is the baseline.
pub fn describe_probe(moment: ReportTrigger, reading: &ProbeReading) -> String {
    match (moment, &reading.baseline) {
        (ReportTrigger::Baseline, Some(digest)) => {
            let baseline = compare::describe_baseline(digest);
            format!("probe {} ({}): baseline {baseline}", reading.name, reading.target)
        }
        _ => reading.line(),
    }
}

fn probe_entry(moment: ReportTrigger, reading: &ProbeReading) -> LogEntry {
    let is_worse = moment != ReportTrigger::Baseline && reading.verdict.is_worse();
    LogEntry::info(describe_probe(moment, reading)).warn_if(is_worse)
}

/// Formats the component checklist, listing the components that have degraded.
fn checklist_entry(step: usize, components: &[ExpectedComponent]) -> LogEntry {
    let degraded = regressions(components);
    if degraded.is_empty() {
        // The step's result has the same summary.
        return LogEntry::for_step(step, format!("checklist: {}", summary(components))).into_detail();
    }
    LogEntry::for_step(step, "system workloads with too few Ready pods").with_lines(degraded).warn_if(true)
}

fn finished_entry(run: &RunView, state: RunState, leftovers: &[String]) -> LogEntry {
    let mut lines: Vec<String> =
        leftovers.iter().map(|leftovers| format!("remaining: {leftovers}")).collect();
    let notes = run.goal.iter().flat_map(|goal| goal.notes.clone());
    match state {
        RunState::Done => {
            lines.extend(notes);
            lines.extend(uncordon_reminder(run));
        }
        _ => {
            if lines.is_empty() {
                lines.push(describe_no_leftovers(run).to_owned());
            }
            lines.extend(notes);
        }
    }

    lines.splice(..0, describe_outages(run));

    let result = RunResult::of(run);
    lines.splice(..0, result.lost_lines());
    let mut headline = prefixed(": ", (state == RunState::Done).then(|| result.headline()));
    if let Some(failure) = run.goal_failure() {
        headline = format!(": {}", failure.message);
        let causes = failure.causes.iter().map(|cause| format!("cause: {cause}"));
        lines.splice(..0, causes.chain(failure.hint.iter().map(|hint| format!("hint: {hint}"))));
    }
    LogEntry::info(format!("run {} {}{headline}", run.id, state.verb_phrase()))
        .with_lines(lines)
        .warn_if(state != RunState::Done || !leftovers.is_empty() || !result.warnings.is_empty())
}

const MAX_LISTED: usize = 8;

/// Lists the workloads that `--surge` has covered and excluded, for each node.
fn describe_surges(run: &RunView) -> Vec<String> {
    let mut lines = Vec::new();
    for step in &run.steps {
        let node = step.step.node.as_ref().map(|node| format!("{node}: ")).unwrap_or_default();
        let results =
            step.gates.iter().filter(|it| it.name == GateId::Successor && it.verdict == Verdict::Passed);
        lines.extend(results.map(|gate| format!("{node}{}", gate.evidence)));
    }

    if lines.len() > MAX_LISTED {
        lines.truncate(MAX_LISTED);
        lines.push(format!("for the other surges, run {}", crate::cmd!("pitstop runs show {}", run.id)));
    }
    lines
}

/// Lists what a reboot has cost, what went down, and what a surge has kept up. A roll does that for its node runs.
pub fn describe_outages(run: &RunView) -> Vec<String> {
    if run.parent.is_some() {
        return Vec::new();
    }
    let Some(outages) = &run.outages else { return describe_surges(run) };

    let mut lines = outages.statements();
    if lines.len() > MAX_LISTED || outages.is_truncated {
        lines.truncate(MAX_LISTED);
        lines.push(format!("for the other outages, run {}", crate::cmd!("pitstop runs report {}", run.id)));
    }
    if let Some(node) = run.single_node() {
        lines.splice(..0, outages.describe_reboot(node));
    }
    lines.extend(crate::observe::impact::describe_unobserved(&outages.unobserved));
    lines.extend(describe_surges(run));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::OpId;
    use crate::base::time::Stamp;
    use crate::run::progress::{StepState, StepView, sample};

    #[test]
    fn hold_is_a_detail_only_if_marked_as_a_repeat() {
        let step = serde_json::json!({
            "kind": "drain", "what": "", "command": "", "gates": [], "timeout_seconds": 0, "may_skip": false,
            "unchecked": [],
        });
        let mut view = StepView::new(serde_json::from_value(step).unwrap(), false);
        view.state = StepState::Ended(Outcome::Warned("the window is closed".into()), Duration::ZERO);

        let run = sample(Kind::Reboot, vec![view]);
        for is_repeat in [false, true] {
            let change = RunChange::Held {
                step: 1,
                why: "the window is closed".into(),
                reason: crate::run::progress::HoldReason::Window,
                is_repeat,
            };
            let event = RunEvent { op: OpId(1), run: run.id.clone(), at: Stamp(0), change };
            assert_eq!(log_entries(&run, &event)[0].is_detail, is_repeat);
        }
    }
}
