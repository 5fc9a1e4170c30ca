//! The result of a run. It is the only source of the exit code, the last line, the console's banner, the
//! notification, a Job's termination message and the report's headline, so none of them can drop a warning.

mod lost_volumes;

pub use lost_volumes::LostVolumes;

use super::plan::StepKind;
use super::policy::{Attendance, StopCause};
use super::progress::summary::{final_cordon, summarize};
use super::progress::{Caveat, Outcome, RunState, RunView, StepState, StepView};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::base::text::pluralize;
use crate::health::gate::GateId;

enum_table! {
    /// The exit status of a command.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Exit {
        Done => 0,
        /// The command failed or could not determine a result.
        Error => 1,
        /// There are findings, or a check did not pass.
        Findings => 2,
        Stopped => 3,
        /// A runner left the run to the next pod of its Job.
        HandedOver => 75,
        Interrupted => 130,
    }

    /// Returns the process exit code.
    pub fn code(self) -> u8;
}

impl Exit {
    /// Returns the exit status for a failure. A denial by pitstop itself (a check, a missing confirmation or
    /// a lock) counts as a finding.
    pub fn from_failure(kind: FailureKind) -> Self {
        match kind {
            FailureKind::Denied => Self::Findings,
            FailureKind::Cancelled => Self::Stopped,
            _ => Self::Error,
        }
    }
}

/// How a run has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conclusion {
    Completed,
    /// It ended between or during steps, and can be resumed.
    Stopped,
    /// Holds the kind of the first failure, or `None` if the run failed outside its steps.
    Failed(Option<FailureKind>),
    Aborted,
    /// It was aborted, and a step of the undo has failed.
    AbortFailed,
}

/// Where a warning comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WarningSource {
    Step(StepKind),
    /// A hold that arose too late to stop anything.
    Hold,
    /// A node that was requested and not serviced.
    SkippedNode,
    /// The caveat of a step that succeeded. It does not affect the exit code.
    Caveat(StepKind),
    /// What someone else has done to a finished node. It does not affect the exit code either.
    LaterChange,
    /// Other nodes or applications went down. Nor does that affect the exit code.
    Outage,
    /// Data was lost, as the user had accepted. Nor does that.
    DataLoss,
}

impl WarningSource {
    fn outranks_lost_data(self) -> bool {
        match self {
            Self::Step(_) | Self::Hold | Self::SkippedNode | Self::Outage => true,
            Self::Caveat(_) | Self::LaterChange | Self::DataLoss => false,
        }
    }
}

/// Something that whoever reads the result must know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunWarning {
    pub source: WarningSource,
    pub text: String,
}

/// Why a process has stopped driving or following a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// The run ended normally or on a user's command.
    Ended,
    /// The process aborted a run that another one had left.
    EndedAbort,
    /// The process received a signal, or a runner had to leave its node.
    Signal,
    /// A Job stopped waiting for a command.
    Unanswered(StopCause),
    /// A Job could not take over the run, and has started no step.
    TakeoverFailed,
}

/// The result of a run that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunResult {
    pub conclusion: Conclusion,
    /// What a completed run has achieved.
    summary: String,
    /// The warnings that still apply, most serious first.
    pub warnings: Vec<RunWarning>,
    pub lost: LostVolumes,
    /// Describes the last step that failed, if any.
    pub failure: Option<String>,
    /// Whether the run stopped in a hold that no one decided on.
    is_held: bool,
    /// Whether the run left changes, or had any warning, even one that a user has passed.
    has_remarks: bool,
    /// The warning of a remedy's step that has stopped nothing. It explains why the result is not clean.
    remark: Option<String>,
}

impl RunResult {
    /// Determines the result from the run's own events.
    pub fn of(view: &RunView) -> Self {
        Self::with_cordons(view, |node| final_cordon(view, node))
    }

    /// Like [`Self::of`]. `is_cordoned` returns a node's current cordon state, or `None` if it is unknown.
    pub fn with_cordons(view: &RunView, is_cordoned: impl Fn(&NodeName) -> Option<bool>) -> Self {
        let conclusion = match view.state {
            RunState::Done => Conclusion::Completed,
            RunState::Failed => {
                let of_goal = view.goal_failure().map(|failure| failure.kind);
                Conclusion::Failed(of_goal.or_else(|| view.steps.iter().find_map(failure_kind)))
            }
            RunState::Aborted if view.has_failed_undo() => Conclusion::AbortFailed,
            RunState::Aborted => Conclusion::Aborted,
            RunState::Interrupted | RunState::Waiting | RunState::Running | RunState::Paused => {
                Conclusion::Stopped
            }
        };

        let mut warnings = step_warnings(view);
        let hold = view.unanswered.hold.as_ref().filter(|hold| hold.reason.outlasts_run());
        // The hold after a step's warning only repeats it.
        if let Some(hold) = hold
            && warnings.is_empty()
        {
            warnings.push(RunWarning { source: WarningSource::Hold, text: hold.why.clone() });
        }
        warnings.extend(skipped_nodes(view));
        let remarks = view.goal.iter().flat_map(|goal| goal.remarks.clone());
        warnings.extend(remarks.map(|text| RunWarning { source: WarningSource::LaterChange, text }));
        let outage = view.outages.as_ref().and_then(|outages| outages.warning());
        warnings.extend(outage.map(|text| RunWarning { source: WarningSource::Outage, text }));
        // Without that step, the drain's caveat states it. A step that has timed out does so itself.
        if warnings.iter().all(|it| it.source == WarningSource::Outage)
            && view.has_completed(StepKind::WorkloadRecovery)
        {
            let stranded = view.outages.as_ref().and_then(|outages| outages.stranded());
            warnings.extend(stranded.map(|text| RunWarning { source: WarningSource::Outage, text }));
        }
        warnings.extend(caveats(view));

        let lost = LostVolumes::of(&view.lost_data);
        let mut routine_loss = None;
        match &lost.data {
            // A loss that happens in every run by agreement is named, and does not make a result look worse.
            Some(data) if lost.is_routine && warnings.is_empty() => routine_loss = Some(data.clone()),
            Some(data) => {
                let place =
                    warnings.iter().rposition(|it| it.source.outranks_lost_data()).map_or(0, |last| last + 1);
                warnings.insert(
                    place,
                    RunWarning { source: WarningSource::DataLoss, text: format!("the run {data}") },
                );
            }
            None => {}
        }

        // After the run's uncordon, a cordon is either new or shown by a watch that lags. It is not "as before".
        let cordon_of = |node: &NodeName| match (final_cordon(view, node), is_cordoned(node)) {
            (Some(false), Some(true)) => None,
            (_, current) => current,
        };

        Self {
            conclusion,
            summary: summarize(view, cordon_of) + &crate::base::text::prefixed("; ", routine_loss),
            lost,
            failure: view.describe_failure(),
            is_held: view.unanswered.hold.is_some() || view.held.is_some(),
            has_remarks: !view.left.is_empty() || view.steps.iter().any(|step| step.warning().is_some()),
            remark: if view.resolve.is_some() {
                view.steps.iter().rev().find_map(StepView::warning).map(str::to_owned)
            } else {
                None
            },
            warnings,
        }
    }

    /// Returns whether the run has completed with nothing to remark on.
    pub fn is_clean(&self) -> bool {
        self.conclusion == Conclusion::Completed && self.warnings.is_empty() && !self.has_remarks
    }

    /// Describes a completed run in one line, with its first warning and all lost data.
    pub fn headline(&self) -> String {
        let Some((first, others)) = self.warnings.split_first() else {
            return self.summary.clone() + &crate::base::text::prefixed("; note: ", self.remark.as_ref());
        };

        let mut text = format!("{}, but {}", self.summary, first.text);
        let (losses, counted): (Vec<_>, Vec<_>) =
            others.iter().partition(|it| it.source == WarningSource::DataLoss);
        for loss in losses {
            text += &format!(", and {}", loss.text);
        }
        if !counted.is_empty() {
            text += &format!(" (and {})", pluralize(counted.len(), "more warning"));
        }
        text
    }

    /// Returns the lines about lost volumes that follow the first line of a result. Only that of a completed run
    /// names the data itself.
    pub fn lost_lines(&self) -> impl Iterator<Item = String> {
        let data = if self.conclusion == Conclusion::Completed { None } else { self.lost.data.clone() };
        data.into_iter().chain(self.lost.files.clone())
    }

    /// Returns what a completed run has achieved, for a caller that shows all of `warnings` beside it.
    pub fn summary(&self) -> &str {
        &self.summary
    }

    /// Describes the failure or the step's warning that a person has to look at, if there is one.
    pub fn problem(&self) -> Option<&str> {
        let warning = self.warnings.iter().find(|warning| matches!(warning.source, WarningSource::Step(_)));
        self.failure.as_deref().or(warning.map(|warning| warning.text.as_str()))
    }

    /// Describes a warning from the checks after a node. A new run would take what it found for the normal
    /// state.
    pub fn warning_after_node(&self) -> Option<&str> {
        let is_after_node = |warning: &&RunWarning| {
            let WarningSource::Step(step) = warning.source else { return false };
            step.is_final_check() || step == StepKind::NodeRun
        };
        self.warnings.iter().find(is_after_node).map(|warning| warning.text.as_str())
    }

    /// Returns whether a warning about the run's own work still applies, whoever has attended it.
    pub fn has_open_findings(&self) -> bool {
        self.warnings.iter().any(|warning| match warning.source {
            WarningSource::Step(_) | WarningSource::Hold | WarningSource::SkippedNode => true,
            WarningSource::Caveat(_)
            | WarningSource::LaterChange
            | WarningSource::Outage
            | WarningSource::DataLoss => false,
        })
    }

    fn has_findings(&self, who: Attendance) -> bool {
        self.warnings.iter().any(|warning| match warning.source {
            // A user has seen these as they occurred.
            WarningSource::Step(_) | WarningSource::Hold => who.is_unattended(),
            WarningSource::SkippedNode => true,
            WarningSource::Caveat(_)
            | WarningSource::LaterChange
            | WarningSource::Outage
            | WarningSource::DataLoss => false,
        })
    }

    /// Returns the exit status of the process that `who` attended. A completed run has the same one for
    /// `--yes` and a Job.
    pub fn exit(&self, who: Attendance, departure: Departure) -> Exit {
        match self.conclusion {
            Conclusion::Completed if self.has_findings(who) => Exit::Findings,
            Conclusion::Completed => Exit::Done,
            _ if who.is_job() => self.exit_of_job(departure),
            Conclusion::Stopped if departure == Departure::Signal => Exit::Interrupted,
            Conclusion::Stopped if self.is_held || self.has_findings(who) => Exit::Findings,
            Conclusion::Aborted if departure == Departure::EndedAbort => Exit::Done,
            Conclusion::Stopped | Conclusion::Aborted => Exit::Stopped,
            Conclusion::Failed(Some(kind)) => Exit::from_failure(kind),
            Conclusion::Failed(None) | Conclusion::AbortFailed => Exit::Error,
        }
    }

    /// Kubernetes acts on a Job's exit code: 0 and 2 end the Job, and any other starts a new pod. So a run
    /// that a person or the window has stopped exits 0, and a failure that a new pod would only repeat
    /// exits 2.
    fn exit_of_job(&self, departure: Departure) -> Exit {
        let has_problem = match (self.conclusion, departure) {
            (Conclusion::Stopped | Conclusion::Failed(_), Departure::Signal) => return Exit::HandedOver,
            (Conclusion::Failed(_), Departure::TakeoverFailed) => return Exit::Error,
            (_, Departure::Unanswered(cause)) => {
                matches!(cause, StopCause::Problem | StopCause::Refusal) || self.problem().is_some()
            }
            (Conclusion::Failed(_) | Conclusion::AbortFailed, _) => true,
            (Conclusion::Completed | Conclusion::Stopped | Conclusion::Aborted, _) => false,
        };
        if has_problem { Exit::Findings } else { Exit::Done }
    }
}

fn failure_kind(step: &StepView) -> Option<FailureKind> {
    let StepState::Ended(Outcome::Failed(failure), _) = &step.state else { return None };
    Some(failure.kind)
}

impl StepView {
    /// Returns the message of the step if it ended with a warning.
    pub fn warning(&self) -> Option<&str> {
        let StepState::Ended(Outcome::Warned(message), _) = &self.state else { return None };
        Some(message)
    }
}

impl RunView {
    /// Returns the failure of a run whose result the cluster does not show.
    pub fn goal_failure(&self) -> Option<&Failure> {
        self.goal.as_ref()?.failure.as_ref()
    }

    /// Describes the missing result or the last step that failed, if any.
    pub fn describe_failure(&self) -> Option<String> {
        if let Some(failure) = self.goal_failure() {
            return Some(failure.to_line());
        }
        self.steps.iter().rev().find_map(|view| {
            let StepState::Ended(Outcome::Failed(failure), _) = &view.state else { return None };
            if view.step.kind == StepKind::NodeRun {
                return Some(failure.to_line());
            }
            let on = view.step.node.as_ref().map(|node| format!(" of {node}")).unwrap_or_default();
            Some(format!("{}{on} failed: {failure}", view.step.kind.label()))
        })
    }
}

/// Returns the findings of steps that no one has passed. A decision does not change what a final check has
/// found.
fn step_warnings(view: &RunView) -> Vec<RunWarning> {
    let mut warnings = Vec::new();
    for (index, step) in view.steps.iter().enumerate().filter(|(_, step)| view.counts_warning_of(step)) {
        let Some(message) = step.warning() else { continue };
        let kind = step.step.kind;
        let is_open = match kind {
            _ if kind.is_final_check() => true,
            // The drain has shown what the forecast only predicted.
            StepKind::Predict if view.has_completed(StepKind::Drain) => false,
            StepKind::NodeRun => !is_node_settled(view, index),
            _ => view.unanswered.warnings.contains(&index),
        };

        if is_open {
            let node = if kind == StepKind::NodeRun { step.step.node.as_ref() } else { None };
            let subject = node.map_or(kind.label(), NodeName::as_str);
            let text = format!("{subject} finished with a warning: {message}");
            warnings.push(RunWarning { source: WarningSource::Step(kind), text });
        }
    }
    warnings
}

/// Returns whether a roll has passed the warning of the node at `index`: after a decision, it has started
/// another node or repeated the checks successfully. With `--keep-going` it does not stop for warnings, so
/// neither counts.
fn is_node_settled(view: &RunView, index: usize) -> bool {
    let Some(roll) = view.roll.as_ref().filter(|roll| !roll.options.keep_going) else { return false };
    if view.unanswered.warnings.contains(&index) {
        return false;
    }

    let ended = roll.node_run(index).and_then(|node_run| node_run.ended);
    let is_rechecked = |step: &StepView| {
        let has_passed =
            |name: &GateId| step.gates.iter().any(|it| it.name == *name && it.verdict.allows_progress());
        has_passed(&GateId::Applications) && has_passed(&GateId::LastCheck)
    };
    // The repeated checks cover all nodes, and are recorded on the last one that warned.
    roll.node_runs.iter().any(|other| {
        let has_started_since = other.step != index && other.began >= ended;
        has_started_since || other.ended >= ended && view.steps.get(other.step).is_some_and(is_rechecked)
    })
}

fn skipped_nodes(view: &RunView) -> impl Iterator<Item = RunWarning> {
    let excluded = view.roll.iter().flat_map(|roll| &roll.left_alone);
    excluded.filter(|node| node.reason.needs_attention()).map(|node| RunWarning {
        source: WarningSource::SkippedNode,
        text: format!("{} was skipped: {}", node.node, node.why),
    })
}

fn caveats(view: &RunView) -> impl Iterator<Item = RunWarning> {
    view.steps.iter().filter(|step| !step.is_undo).filter_map(|step| {
        let caveat = step.caveat.as_ref()?;
        let applies = match caveat {
            // That step has waited for the replacements.
            Caveat::ReplacementsNotReady { .. } => {
                view.kind.rules().leaves_cordoned && !view.has_completed(StepKind::WorkloadRecovery)
            }
            // Other runs only return the node to the state in which they found it.
            Caveat::Tainted { .. } => view.kind.rules().lifts_any_cordon,
        };

        let text = match caveat {
            Caveat::ReplacementsNotReady { count: 1, .. } => "1 pod has no Ready replacement yet".to_owned(),
            Caveat::ReplacementsNotReady { count, .. } => {
                format!("{count} pods have no Ready replacement yet")
            }
            Caveat::Tainted { .. } => caveat.to_string(),
        };
        applies.then_some(RunWarning { source: WarningSource::Caveat(step.step.kind), text })
    })
}

#[cfg(test)]
mod tests;
