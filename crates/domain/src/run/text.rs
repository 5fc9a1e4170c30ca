//! Formats run events as log entries, which the log pane, the CLI and the report share.

use super::{Outcome, RunChange, RunCommand, RunEvent, RunState, RunView, StepState, later, told_result};
use crate::change::TemporaryChange;
use crate::checklist::{ExpectedComponent, summary, worse};
use crate::found::LeftDifference;
use crate::gate::{Gate, GateGroup, Verdict};
use crate::ids::NodeName;
use crate::log::Level;
use crate::plan::{Kind, Plan, Step, StepKind};
use crate::probe::{Moment, ProbeReading, compare};
use crate::roll::{LeftAlone, RollAction};
use crate::text::count;
use crate::time::brief;
use crate::undo::gone_for_good;
use std::time::Duration;

const NAMED: usize = 12;

/// One entry of a run's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    pub level: Level,
    /// The index of the related step, or `None` if the entry concerns the whole run.
    pub step: Option<usize>,
    pub text: String,
    pub more: Vec<String>,
    /// Whether the entry belongs only in a full report because a later entry repeats it.
    pub is_detail: bool,
    /// For a step that succeeded or failed: the text without its outcome label, for views that show a symbol instead.
    pub unlabeled: Option<String>,
}

impl LogEntry {
    fn new(level: Level, step: Option<usize>, text: impl Into<String>) -> Self {
        Self { level, step, text: text.into(), more: Vec::new(), is_detail: false, unlabeled: None }
    }

    fn info(text: impl Into<String>) -> Self {
        Self::new(Level::Info, None, text)
    }

    fn warn(text: impl Into<String>) -> Self {
        Self::new(Level::Warn, None, text)
    }

    fn at(step: usize, text: impl Into<String>) -> Self {
        Self::new(Level::Info, Some(step), text)
    }

    fn with(mut self, more: Vec<String>) -> Self {
        self.more = more;
        self
    }

    fn detail(self) -> Self {
        Self { is_detail: true, ..self }
    }

    fn loud(self, is_loud: bool) -> Self {
        if is_loud { Self { level: Level::Warn, ..self } } else { self }
    }

    /// Joins the text and the extra lines with semicolons.
    pub fn line(&self) -> String {
        std::iter::once(&self.text).chain(&self.more).map(String::as_str).collect::<Vec<_>>().join("; ")
    }
}

/// Returns the log entries for `event`, which must already have been applied to `run`.
pub fn tell(run: &RunView, event: &RunEvent) -> Vec<LogEntry> {
    match &event.change {
        RunChange::Probed { probes } => probes.iter().map(|probe| probe_words(Moment::End, probe)).collect(),
        RunChange::Measured { moment, probes } => {
            let told = probes.iter().map(|probe| probe_words(*moment, probe));
            // The `Held` event already reports these readings.
            let is_detail = matches!(moment, Moment::Spent | Moment::Recovered);
            told.map(|told| LogEntry { is_detail, ..told }).collect()
        }
        RunChange::Child { step, child } => {
            let view = run.roll.as_ref().and_then(|roll| roll.turn(*step)?.child.as_deref());
            view.map(|view| tell(view, child)).unwrap_or_default()
        }
        _ => one(run, event).into_iter().collect(),
    }
}

fn one(run: &RunView, event: &RunEvent) -> Option<LogEntry> {
    let id = &event.run;
    Some(match &event.change {
        RunChange::Planned { plan } => {
            let alone = plan.roll.iter().flat_map(|roll| &roll.left_alone).map(LeftAlone::words);
            let alone: Vec<String> = alone.collect();
            let is_loud = !alone.is_empty();
            LogEntry::info(format!("{}, run {id}", title(plan))).with(alone).loud(is_loud)
        }
        RunChange::State { state, .. } => return state_words(run, *state),
        RunChange::StepStarted { step, attempt } => {
            let again = if *attempt > 1 { format!(", attempt {attempt}") } else { String::new() };
            let said = run.steps.get(*step).and_then(|view| view.step.rehearsed.as_ref());
            let said = said.map(|said| format!("; rehearsed: {}", said.words())).unwrap_or_default();
            LogEntry::at(*step, format!("begins{again}{said}"))
        }
        RunChange::Progressed { step, progress } => {
            LogEntry::at(*step, &progress.text).with(progress.items.clone())
        }
        RunChange::GateRead { step, gate } => gate_words(*step, gate),
        RunChange::Asked { step } => LogEntry::at(*step, "sending the request (cannot be undone)").detail(),
        RunChange::Deleted { step, pods } => LogEntry::at(*step, gone_for_good(pods)).detail(),
        RunChange::Noted { step, text, warn } => LogEntry::at(*step, text).loud(*warn),
        RunChange::StepEnded { step, outcome, took_ms } => ended(*step, outcome, *took_ms),
        RunChange::Decided { step, order, by } => {
            let told = LogEntry::at(*step, format!("{by} {}", decision(order))).loud(true);
            if speaks_for_itself(order) { told.detail() } else { told }
        }
        RunChange::Borrowed { borrowed } => borrowed_words(borrowed),
        RunChange::Resumed { by, aborts: false, .. } => LogEntry::warn(format!("run {id} resumed by {by}")),
        RunChange::Resumed { by, aborts: true, .. } => LogEntry::warn(format!("run {id} is undone by {by}")),
        RunChange::Compared { differences } => compared(differences),
        RunChange::Held { step, why } => {
            let told = LogEntry::at(*step, why).loud(true);
            if is_known(run, why) { told.detail() } else { told }
        }
        RunChange::TurnBegan { step, run } => LogEntry::at(*step, format!("run {run} begins")),
        RunChange::Queued { why, .. } if !why.is_empty() => LogEntry::warn(why),
        RunChange::Paced { text, .. } if !text.is_empty() => LogEntry::info(text),
        RunChange::Counted { step, components } => counted(*step, components),
        RunChange::Undoing { steps } => {
            let names: Vec<&str> = steps.iter().map(|step| step.kind.label()).collect();
            let what = if names.is_empty() {
                "nothing to undo".to_owned()
            } else {
                format!("undoing: {}", names.join(", "))
            };
            LogEntry::warn(format!("aborted; {what}"))
        }
        RunChange::Finished { state, left, .. } => {
            let mut told = finished(run, *state, left);
            let standing =
                run.roll.as_ref().filter(|_| *state != RunState::Done).map(|roll| roll.standing(run));
            told.more.splice(..0, standing);
            told
        }
        _ => return None,
    })
}

/// Returns whether the outcome of a step in the run, or in one of its node runs, already contains `reason`.
fn is_known(run: &RunView, why: &str) -> bool {
    let cause = why.split_once(": ").map_or(why, |(_, cause)| cause);
    let nodes = run.roll.iter().flat_map(|roll| &roll.turns).filter_map(|turn| turn.child.as_deref());
    let steps = run.steps.iter().chain(nodes.flat_map(|node| &node.steps));
    let mut ends = steps.filter_map(|view| match &view.state {
        StepState::Ended(outcome, _) => Some(outcome),
        _ => None,
    });
    ends.any(|end| match end {
        Outcome::Warned(words) => words.contains(cause),
        Outcome::Failed(report) => cause.contains(&report.message),
        _ => false,
    })
}

/// Formats the title of a run, such as `reboot of cp-1, 16 steps`.
pub fn title(plan: &Plan) -> String {
    let nodes: Vec<&str> = plan.nodes.iter().map(NodeName::as_str).collect();
    let of = match &plan.resolve {
        Some(chosen) => format!(" of {} by {}", chosen.budget, chosen.remedy),
        None if nodes.is_empty() => String::new(),
        None if nodes.len() > NAMED => format!(" of {} nodes", nodes.len()),
        None => format!(" of {}", nodes.join(", ")),
    };
    let what = doing(plan.kind, plan.roll.as_ref().map(|roll| &roll.options.action));
    format!("{what}{of}, {}", count(plan.steps.len(), "step"))
}

/// Returns the name of the operation, such as `reboot` or `upgrade to v1.36.3`.
pub fn doing(kind: Kind, action: Option<&RollAction>) -> String {
    match action {
        Some(RollAction::Upgrade(upgrade)) => format!("upgrade to {}", upgrade.to),
        _ => kind.to_string(),
    }
}

/// Returns a step's display name. The step of a node run is named after its node.
pub fn name(step: &Step) -> String {
    match &step.node {
        Some(node) if step.kind == StepKind::Turn => node.to_string(),
        _ => step.kind.label().to_owned(),
    }
}

fn state_words(run: &RunView, state: RunState) -> Option<LogEntry> {
    let step = run.current();
    match state {
        RunState::Waiting => Some(LogEntry::new(Level::Info, step, "waits for your confirmation")),
        RunState::Paused => Some(LogEntry::new(Level::Info, step, "paused before it")),
        RunState::Failed => Some(LogEntry::new(Level::Error, step, "waits for your decision")),
        RunState::Running | RunState::Interrupted | RunState::Done | RunState::Aborted => None,
    }
}

fn gate_words(step: usize, gate: &Gate) -> LogEntry {
    let (name, evidence) = (&gate.name, &gate.evidence);
    let text = match &gate.verdict {
        Verdict::Passed => format!("gate {name} passed: {evidence}"),
        Verdict::Failed => format!("gate {name} is NOT passed: {evidence}"),
        Verdict::Unknown => format!("gate {name} is unknown, which counts as not passed: {evidence}"),
        Verdict::NotApplicable => format!("gate {name} does not apply: {evidence}"),
        Verdict::Accepted(reason) => format!("gate {name} is accepted ({reason}): {evidence}"),
    };
    let is_closed = !gate.verdict.is_open();
    let offenders = gate.offenders.iter().filter(|_| is_closed).map(|one| one.line(gate.at)).collect();
    let told = LogEntry::at(step, text).with(offenders).loud(is_closed);
    // The step's outcome repeats these findings.
    let is_detail = is_closed && (gate.name.group() == GateGroup::Finding || gate.may_just_start());
    if is_detail { told.detail() } else { told }
}

/// Describes a step's outcome in one line.
pub fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done(words) => format!("done: {words}"),
        Outcome::Warned(words) => format!("done with a warning: {words}"),
        Outcome::Skipped(why) => format!("skipped: {}", why.words()),
        Outcome::Failed(report) => format!("FAILED: {}", report.line()),
        Outcome::Aborted => "stopped".to_owned(),
    }
}

fn ended(step: usize, how: &Outcome, took_ms: u64) -> LogEntry {
    let took = brief(Duration::from_millis(took_ms));
    let level = match how {
        Outcome::Done(_) | Outcome::Skipped(_) => Level::Info,
        Outcome::Warned(_) | Outcome::Aborted => Level::Warn,
        Outcome::Failed(_) => Level::Error,
    };
    let Outcome::Failed(report) = how else {
        let unlabeled = if let Outcome::Done(words) = how { Some(format!("{words} ({took})")) } else { None };
        return LogEntry {
            unlabeled,
            ..LogEntry::new(level, Some(step), format!("{} ({took})", outcome(how)))
        };
    };
    let causes = report.causes.iter().map(|cause| format!("because: {cause}"));
    let hint = report.hint.iter().map(|hint| format!("hint: {hint}"));
    let text = format!("{} ({took})", report.message);
    let entry = LogEntry::new(level, Some(step), format!("FAILED: {text}"));
    LogEntry { unlabeled: Some(text), ..entry.with(causes.chain(hint).collect()) }
}

/// Describes a command in the past tense, to follow the user's name.
pub fn decision(order: &RunCommand) -> String {
    match order {
        RunCommand::Confirm(_) => "confirmed".to_owned(),
        RunCommand::Named { name, .. } => format!("confirmed by typing {name}"),
        RunCommand::Automatic => "let the rest run automatically".to_owned(),
        RunCommand::Pause => "paused".to_owned(),
        RunCommand::Retry => "retried".to_owned(),
        RunCommand::Skip => "skipped".to_owned(),
        RunCommand::Abort => "aborted".to_owned(),
        RunCommand::Accept { gate, reason, .. } => format!("accepted gate {gate}: {reason}"),
        RunCommand::Settle(quiet) => format!("set the waiting time to {}", brief(*quiet)),
        RunCommand::Extend { by, .. } => format!("gave it {} more", brief(*by)),
        RunCommand::Interval { role, quiet } => {
            format!("set the pause after each node ({role}) to {}", brief(*quiet))
        }
        RunCommand::Postpone(_) => "put it last".to_owned(),
        RunCommand::HandOver => "handed the run over".to_owned(),
        RunCommand::Turn { order, .. } => format!("told the run of the node: {}", decision(order)),
    }
}

fn speaks_for_itself(order: &RunCommand) -> bool {
    !matches!(
        order,
        RunCommand::Accept { .. }
            | RunCommand::Settle(_)
            | RunCommand::Extend { .. }
            | RunCommand::Interval { .. }
            | RunCommand::Postpone(_)
            | RunCommand::HandOver
    )
}

fn borrowed_words(borrowed: &[TemporaryChange]) -> LogEntry {
    // A roll removes its node taints one at a time. The report and the run list show any that remain.
    let told = borrowed.iter().filter(|one| !matches!(one, TemporaryChange::NodesMarked { .. }));
    let words: Vec<String> = told.map(TemporaryChange::words).collect();
    match words.as_slice() {
        [] if borrowed.is_empty() => LogEntry::info("all temporary changes are undone").detail(),
        [] => LogEntry::info("nodes are marked temporarily").detail(),
        words => LogEntry::info(format!("temporarily changed: {}", words.join("; "))),
    }
}

/// Formats the before-and-after comparison. Unexpected differences are logged as a warning.
fn compared(differences: &[LeftDifference]) -> LogEntry {
    let (expected, others): (Vec<&LeftDifference>, Vec<&LeftDifference>) =
        differences.iter().filter(|one| !one.is_same()).partition(|one| one.is_expected);
    let words = |list: Vec<&LeftDifference>| list.into_iter().map(LeftDifference::words).collect();
    match (expected.is_empty(), others.is_empty()) {
        (_, false) => LogEntry::warn("changed since the run started").with(words(others)),
        (true, true) => LogEntry::info("nodes and lock are as they were before the run"),
        (false, true) => {
            LogEntry::info("as it was before the run, except for what it changes").with(words(expected))
        }
    }
}

/// Describes a probe reading, or its statistics if it is the baseline.
pub fn probe(moment: Moment, reading: &ProbeReading) -> String {
    match (moment, &reading.baseline) {
        (Moment::Baseline, Some(digest)) => {
            format!("probe {} ({}): baseline of {}", reading.name, reading.target, compare::baseline(digest))
        }
        _ => reading.line(),
    }
}

fn probe_words(moment: Moment, reading: &ProbeReading) -> LogEntry {
    let is_worse = moment != Moment::Baseline && reading.verdict.is_worse();
    LogEntry::info(probe(moment, reading)).loud(is_worse)
}

/// Formats the component checklist, listing the components that have degraded.
fn counted(step: usize, components: &[ExpectedComponent]) -> LogEntry {
    let worse = worse(components);
    if worse.is_empty() {
        return LogEntry::at(step, format!("checklist: {}", summary(components)));
    }
    LogEntry::at(step, "checklist: fewer than before").with(worse).loud(true)
}

fn finished(run: &RunView, state: RunState, left: &[String]) -> LogEntry {
    let mut more: Vec<String> = left.iter().map(|left| format!("left: {left}")).collect();
    match state {
        RunState::Done => more.extend(later(run)),
        _ if more.is_empty() => more.push("nothing is left changed".to_owned()),
        _ => {}
    }
    let result = if state == RunState::Done { format!(": {}", told_result(run)) } else { String::new() };
    LogEntry::info(format!("run {} {}{result}", run.id, state.verb()))
        .with(more)
        .loud(state != RunState::Done || !left.is_empty())
}
