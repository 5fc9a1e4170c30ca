//! The rules for following and controlling a run that a Job drives.

use super::plan::StepKind;
use super::progress::{RunCommand, RunState, RunView};
use super::roll::{Brake, NodeRunView};
use crate::base::ids::{NodeName, RunId};
use crate::base::time::{Stamp, format_age};
use crate::cmd;
use crate::health::gate::GateId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The longest wait or extension that a remote command may set.
const MAX_DURATION: Duration = Duration::from_hours(24);

/// Returns the namespace and name of the Job if `holder` is one.
pub fn job_of_holder(holder: &str) -> Option<(&str, &str)> {
    holder.strip_prefix("job/")?.split_once('/')
}

/// How current the view of a run in another process is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum Contact {
    Live,
    /// The runner has exited, and its Job is expected to start another one.
    HandingOver,
    /// The process is alive, but only its journal copy is available. Commands cannot be sent.
    JournalOnly {
        reason: String,
    },
    /// The process has stopped reporting.
    Silent {
        since: Stamp,
        holder: String,
    },
    /// The cluster cannot be read.
    Unreachable {
        since: Stamp,
        reason: String,
    },
}

impl Contact {
    /// Returns whether the run may no longer be in the state that its view shows.
    pub fn is_stale(&self) -> bool {
        !matches!(self, Self::Live | Self::JournalOnly { .. })
    }

    /// Returns a few words for a title.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Live => "detached",
            Self::HandingOver => "changing runner",
            Self::JournalOnly { .. } => "journal only",
            Self::Silent { .. } => "runner silent",
            Self::Unreachable { .. } => "state unknown",
        }
    }

    /// Describes the contact in one line.
    pub fn describe(&self, now: Stamp) -> String {
        let age = |since: &Stamp| format_age(now.since(*since));
        match self {
            Self::Live => "the runner is reporting".to_owned(),
            Self::HandingOver => "the runner has exited; waiting for the next pod of its Job".to_owned(),
            Self::JournalOnly { reason } => format!("following the journal copy, without commands: {reason}"),
            Self::Silent { since, .. } => format!("no report from the runner for {}", age(since)),
            Self::Unreachable { since, reason } => {
                format!("the run's state has been unknown for {}: {reason}", age(since))
            }
        }
    }

    /// Returns what the user can do about a silent runner.
    pub fn hints(&self, run: &RunId) -> Vec<String> {
        let Self::Silent { holder, .. } = self else { return Vec::new() };
        let inspect = job_of_holder(holder).map(|(namespace, job)| {
            format!(
                "to check its pod, run {}",
                cmd!("kubectl -n {} describe pods -l job-name={}", namespace, job)
            )
        });
        let take_over = format!("to continue from this machine, run {}", cmd!("pitstop runs resume {}", run));
        inspect.into_iter().chain([take_over]).collect()
    }
}

/// The step and attempt that a command is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunPosition {
    /// The run that the step belongs to, which in a roll may be a node run.
    pub run: RunId,
    pub step: Option<usize>,
    pub attempt: u32,
    /// Whether the step was waiting for a decision.
    pub is_stopped: bool,
}

impl RunView {
    /// Returns the step and attempt that a decision now applies to.
    pub fn position(&self) -> RunPosition {
        let (run, step) = self.decision_target();
        let attempt = step.and_then(|step| run.steps.get(step)).map_or(0, |view| view.attempts);
        RunPosition { run: run.id.clone(), step, attempt, is_stopped: self.state != RunState::Running }
    }

    /// Returns the contact with the process that drives this run, if the run is unfinished and its view is
    /// not live.
    pub fn degraded_contact(&self) -> Option<&Contact> {
        self.contact.as_ref().filter(|contact| **contact != Contact::Live && self.ended.is_none())
    }

    /// Returns the nodes that the run has tried or is about to drain, and has not drained yet. Postponed
    /// nodes come last.
    pub fn nodes_awaiting_drain(&self) -> Vec<&NodeName> {
        let is_drained = |run: &Self| {
            let mut drains = run.steps.iter().filter(|view| view.step.kind == StepKind::Drain);
            drains.all(|view| view.state.is_done_or_skipped() && !view.has_remaining_pods())
        };
        let Some(roll) = &self.roll else {
            return if is_drained(self) { Vec::new() } else { self.single_node().into_iter().collect() };
        };
        let is_open = |node_run: &&NodeRunView| !node_run.child.as_deref().is_some_and(is_drained);
        let is_postponed = |node_run: &&NodeRunView| {
            node_run.put_off.is_some() && node_run.began.is_none() && node_run.ended.is_none()
        };
        let postponed = roll.node_runs.iter().filter(is_postponed);
        roll.running(self).filter(is_open).chain(postponed).map(|node_run| &node_run.node).collect()
    }

    /// Returns why a command from another machine, sent for `position`, must not be applied now.
    pub fn remote_refusal(&self, command: &RunCommand, position: &RunPosition) -> Option<String> {
        use RunCommand as C;

        let current = self.position();
        // These mean the same at every step. While the run advances, the others name their step or decide
        // nothing.
        let is_general =
            matches!(command, C::Pause | C::Abort | C::Settle(_) | C::Interval { .. } | C::Unblock { .. });

        // A pod of the same name may be on the next node of a roll. A single run may still be on its way to
        // the drain.
        let is_for_one_drain = matches!(command, C::SkipPod(_))
            && (self.roll.is_some() || current.step == position.step && position.attempt > 0);
        let has_advanced =
            (current.is_stopped || position.is_stopped || is_for_one_drain) && current != *position;
        let reason = match command {
            _ if self.ended.is_some() => "the run has ended",
            C::HandOver | C::PauseAfterNode => "a detached run does not support this command",
            C::ForNode { command, .. } if !matches!(**command, C::Accept { .. }) => {
                "a node run does not support this command"
            }
            C::Settle(time) | C::Interval { quiet: time, .. } | C::Extend { by: time, .. }
                if *time > MAX_DURATION =>
            {
                "the duration must be at most 24h"
            }
            C::Pause | C::Abort if self.is_aborting() => "the run is aborting",
            C::Pause => return None,
            _ if self.is_handing_over() => "the run is changing runners; retry in a moment",
            _ if has_advanced && !is_general => "the run has advanced; review it and decide again",
            C::Confirm(_) | C::Named { .. }
                if !matches!(self.state, RunState::Waiting | RunState::Paused) =>
            {
                "no step is awaiting confirmation"
            }
            C::Retry if self.state != RunState::Failed => "no step has failed",
            C::Automatic if self.state == RunState::Failed => "a step failed; retry, skip or abort",
            C::Skip if !current.is_stopped => "a step is in progress",
            C::Unblock { node, .. } if !self.nodes_awaiting_drain().contains(&node) => {
                "the run is not waiting to drain that node"
            }
            C::Resume { .. } if self.roll.as_ref().is_some_and(|roll| roll.brake == Some(Brake::Paused)) => {
                "an annotation pauses all rolls"
            }
            C::Resume { accept } => {
                return accept.iter().find_map(|(name, reason)| acceptance_error(name, reason));
            }
            _ => return None,
        };
        Some(reason.to_owned())
    }

    /// Records who paused the run, until a decision continues it.
    pub(super) fn track_pause(&mut self, command: &RunCommand, by: &str) {
        let is_single = self.roll.is_none() && self.parent.is_none();
        match command {
            RunCommand::PauseAfterNode => self.paused_by = Some(by.to_owned()),
            RunCommand::Pause if is_single => self.paused_by = Some(by.to_owned()),
            RunCommand::Automatic | RunCommand::Resume { .. } | RunCommand::Abort => self.paused_by = None,
            RunCommand::Confirm(_) | RunCommand::Named { .. } | RunCommand::Unblock { .. } if is_single => {
                self.paused_by = None;
            }
            _ => {}
        }
    }

    /// Returns whether every step index in a view from outside refers to one of its steps.
    pub fn is_consistent(&self) -> bool {
        let Some(roll) = &self.roll else { return true };
        let steps = roll.node_runs.iter().map(|node_run| &node_run.step);
        let mut children = roll.node_runs.iter().filter_map(|node_run| node_run.child.as_deref());
        steps.chain(&roll.queue).chain(&roll.next).all(|step| *step < self.steps.len())
            && children.all(|child| child.roll.is_none())
    }
}

fn acceptance_error(name: &str, reason: &str) -> Option<String> {
    if reason.trim().is_empty() {
        return Some(format!("a reason is required to accept {name}"));
    }
    let gate = GateId::from(name);
    let error = gate.unacceptable(true).and(gate.unacceptable(false))?;
    Some(format!("{name} cannot be accepted: {}", error.message()))
}
