//! Notifications for runs that need attention, fail or finish, and the terminal escape sequences that deliver
//! them.
//!
//! All text is sanitized so that it cannot inject control sequences.

use super::plan::StepKind;
use super::progress::{RunChange, RunState, RunView};
use super::result::RunResult;
use crate::base::secret::clean;
use crate::base::text::{abbreviate, join, prefixed, sanitize};
use serde::{Deserialize, Serialize};

/// A reason can list every pod of a node. The run's journal has the rest.
const MAX_REASON_BYTES: usize = 380;

/// The reason for a notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// A run started or resumed in a Job.
    Started,
    NeedsYou,
    Failed,
    Ended,
}

impl Cause {
    /// Returns whether someone has to act.
    pub fn needs_action(self) -> bool {
        matches!(self, Self::NeedsYou | Self::Failed)
    }
}

/// A notification about a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub cause: Cause,
    /// One line with the context, the run and its state.
    pub text: String,
}

/// Formats the warnings about a run's configuration as sentences to append to a notification.
pub fn warning_sentences(warnings: &[String]) -> String {
    warnings.iter().map(|warning| format!(". Warning: {}", clean(warning))).collect()
}

impl Notice {
    pub fn about(run: &RunView, context: &str, cause: Cause, text: &str) -> Self {
        Self { cause, text: clean(&format!("{context}: {text} (run {})", run.id)) }
    }

    /// Adds the warnings about the configuration to a result. A prompt stays short.
    #[must_use]
    pub fn with_warnings(mut self, warnings: &[String]) -> Self {
        if self.cause != Cause::NeedsYou {
            self.text += &warning_sentences(warnings);
        }
        self
    }
}

/// The desktop notification protocol that the terminal supports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Desktop {
    /// Desktop notifications are disabled.
    Off,
    /// OSC 9 (iTerm2, kitty, WezTerm, Ghostty, Windows Terminal).
    #[default]
    Osc9,
    /// OSC 777 (urxvt, foot, Ghostty, VTE).
    Osc777,
}

/// Summarizes the state of a run, such as `reboot cp-1 7/16 drain awaiting confirmation`.
pub fn headline(run: &RunView) -> String {
    let nodes = prefixed(" ", (!run.nodes.is_empty()).then(|| abbreviate(&run.nodes, 1)));
    let subject = format!("{}{nodes}", run.operation_name());
    let step = if is_ended(run) { None } else { run.current() };
    let current = step.and_then(|position| Some((position, run.steps.get(position)?)));
    let position = current
        .map(|(position, view)| format!(" {}/{} {}", position + 1, run.steps.len(), view.step.kind.label()));
    let state = match run.state {
        RunState::Waiting => " awaiting confirmation".to_owned(),
        RunState::Running => String::new(),
        other => format!(" {}", other.label()),
    };
    format!("{subject}{}{state}", position.unwrap_or_default())
}

/// Says in a sentence where a run stands, such as `roll awaits confirmation at cp-2 (1 of 5 nodes done)`.
/// Unlike the [`headline`], it has no step numbers, which mean nothing to someone who does not see the plan.
pub fn situation(run: &RunView) -> String {
    let mut text = run.operation_name();
    let node_runs = run.roll.as_ref().map_or(&[][..], |roll| roll.node_runs.as_slice());
    if node_runs.len() <= 1 && !run.nodes.is_empty() {
        text += &format!(" of {}", abbreviate(&run.nodes, 3));
    }

    text += " ";
    text += match run.state {
        RunState::Waiting => "awaits confirmation",
        RunState::Running => "is waiting",
        other => other.verb_phrase(),
    };

    let current = if matches!(run.state, RunState::Done | RunState::Aborted) { None } else { run.current() };
    if let Some(view) = current.and_then(|position| run.steps.get(position)) {
        text += &match &view.step.node {
            Some(node) if view.step.kind == StepKind::NodeRun => format!(" at {node}"),
            _ => format!(" at step \"{}\"", view.step.kind.label()),
        };
    }

    if node_runs.len() > 1 {
        let is_done = |step: usize| run.steps.get(step).is_some_and(|step| step.state.is_done());
        let done = node_runs.iter().filter(|node_run| is_done(node_run.step)).count();
        text += &format!(" ({done} of {} nodes done)", node_runs.len());
    }
    text
}

fn is_ended(run: &RunView) -> bool {
    run.ended.is_some() || run.state.is_terminal()
}

/// Builds the notification if `change` ends the run. Single actions notify only on failure.
pub fn for_result(run: &RunView, context: &str, change: &RunChange) -> Option<Notice> {
    let RunChange::Finished { state, left, .. } = change else { return None };
    let cause = match state {
        RunState::Failed | RunState::Interrupted => Cause::Failed,
        // There was nothing to do.
        RunState::Done if run.is_query() => return None,
        _ if run.kind.rules().respects_windows => Cause::Ended,
        _ => return None,
    };

    let left = (!left.is_empty()).then(|| format!("not reverted: {}", left.join("; ")));
    let result = RunResult::of(run);
    let details = if *state == RunState::Done {
        result.headline() + &prefixed("; ", left)
    } else if let Some(failure) = run.goal_failure() {
        failure.message.clone() + &prefixed("; ", result.lost.data) + &prefixed("; ", left)
    } else {
        let left = left.unwrap_or_else(|| "all temporary changes were reverted".to_owned());
        join(result.lost.data.into_iter().chain([left]), "; ")
    };
    Some(Notice::about(run, context, cause, &format!("{}: {details}", situation(run))))
}

/// Drops the last clauses of a long line. It never cuts within a clause, which may contain a command.
pub fn shorten(line: &str) -> String {
    let mut ends = line.match_indices("; ").map(|(end, _)| end);
    if line.len() <= MAX_REASON_BYTES {
        return line.to_owned();
    }
    let Some(first) = ends.next() else { return line.to_owned() };
    let end = ends.take_while(|end| *end <= MAX_REASON_BYTES).last().unwrap_or(first);
    format!("{}; and more", &line[..end])
}

/// Returns the escape sequences that show a desktop notification and optionally ring the bell.
pub fn notification_sequence(notice: &Notice, bell: bool, desktop: Desktop) -> String {
    let text = to_plain_text(&notice.text);
    let out = match desktop {
        Desktop::Off => String::new(),
        // ConEmu interprets text that starts with a digit as a different command.
        Desktop::Osc9 => format!("\x1b]9;pitstop: {text}\x1b\\"),
        Desktop::Osc777 => format!("\x1b]777;notify;pitstop;{}\x1b\\", text.replace(';', ",")),
    };
    if bell { out + "\x07" } else { out }
}

/// Returns the escape sequence that sets the terminal title.
pub fn title_sequence(text: &str) -> String {
    format!("\x1b]2;{}\x1b\\", to_plain_text(text))
}

/// Removes control characters that could end an escape sequence, and truncates to 240 characters.
fn to_plain_text(text: &str) -> String {
    sanitize(text).chars().filter(|ch| !ch.is_control()).take(240).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_terminate_escape_sequence() {
        let notice = Notice { cause: Cause::Failed, text: "a\x1b\\\x07\u{9c}b;c\n".to_owned() };
        assert_eq!(notification_sequence(&notice, true, Desktop::Osc9), "\x1b]9;pitstop: a\\b;c \x1b\\\x07");
        assert_eq!(
            notification_sequence(&notice, false, Desktop::Osc777),
            "\x1b]777;notify;pitstop;a\\b,c \x1b\\"
        );
        assert_eq!(notification_sequence(&notice, false, Desktop::Off), "");
        assert_eq!(title_sequence("x\x1b[2J\x07y"), "\x1b]2;xy\x1b\\");
        let long = Notice { cause: Cause::Ended, text: "x".repeat(5000) };
        assert!(notification_sequence(&long, false, Desktop::Osc9).len() < 300);
    }
}
