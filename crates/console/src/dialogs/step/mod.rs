//! The dialog that confirms a command for an active run, such as its next action. The run pane draws it.
//!
//! A dialog that opens without a key press must not be confirmed by a key that was meant for something else.
//! It therefore opens only while the run pane has the focus, and needs a pause in typing that is longer than
//! a keyboard's auto-repeat delay. An irreversible action has a key of its own.

pub mod content;
pub(super) mod keys;
pub mod view;

use super::Dialog;
use super::prompt::Prompt;
use crate::input::keymap::{Command, rejection_reason};
use crate::model::{Model, Pane};
use crate::panes::layout::is_large_enough;
use crate::widgets::fact::Fact;
use pitstop_domain::OpId;
use pitstop_domain::run::progress::RunState;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The dialog that confirms a command for an active run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepDialog {
    pub op: OpId,
    /// The step that the dialog was opened for. The confirmation applies only to this step.
    pub step: Option<usize>,
    /// One of `Confirm`, `Automatic`, `Retry`, `Skip`, `Last` or `Abort`.
    pub command: Command,
    /// The title, such as `Drain cp-2?`.
    pub title: String,
    /// The label of the confirming key, such as `drain`.
    #[serde(default)]
    pub verb: String,
    #[serde(default)]
    pub is_irreversible: bool,
    /// Whether the confirming key is not offered, because the final check would fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_withdrawn: bool,
    /// The step's description, command, checks, undo action and unchecked conditions, or the undo plan for an
    /// abort.
    pub facts: Vec<Fact>,
    pub notice: Option<String>,
    /// Tracks the arming delay. No text is typed, because one key confirms.
    pub prompt: Prompt,
    /// The index of the first visible line.
    pub scroll: usize,
}

impl StepDialog {
    /// Returns the confirming key: `y`, or the capital initial of the verb if the action is irreversible.
    pub fn key(&self) -> char {
        self.verb
            .chars()
            .next()
            .filter(|_| self.is_irreversible)
            .map_or('y', |initial| initial.to_ascii_uppercase())
    }
}

/// The arming delay of a dialog that opens automatically. A held key starts to repeat after at most 660ms by
/// default.
const AUTOMATIC_ARMING_DELAY: Duration = Duration::from_millis(750);

/// Updates the dialog for the open run's next step, closes it if the run has moved on, and opens it once per
/// step.
pub(crate) fn refresh(model: &mut Model) {
    update_open_dialog(model);
    open_once_per_step(model);
}

/// Shows the latest facts in a dialog that confirms or retries a step. Closes it if its key would now do
/// something else.
fn update_open_dialog(model: &mut Model) {
    let Some(Dialog::Step(shown)) = model.dialog() else { return };
    if !matches!(shown.command, Command::Confirm | Command::Retry) {
        return;
    }
    let Some(fresh) = rebuild(model, shown) else {
        model.dialogs.pop();
        return;
    };

    // The prompt is kept, because it holds the time at which the dialog is armed.
    if let Some(Dialog::Step(shown)) = model.dialogs.last_mut() {
        shown.title = fresh.title;
        shown.facts = fresh.facts;
        if shown.is_withdrawn != fresh.is_withdrawn {
            // A key that was pressed for the previous state must not confirm the new one.
            shown.is_withdrawn = fresh.is_withdrawn;
            shown.prompt.shown = fresh.prompt.shown;
            shown.notice = None;
        }
    }
}

/// Builds `shown` again from the run's current state. Returns `None` if the run has moved on.
fn rebuild(model: &Model, shown: &StepDialog) -> Option<StepDialog> {
    if rejection_reason(model, shown.command).is_some() {
        return None;
    }
    let fresh = content::build(model, model.run(shown.op)?, shown.command);
    if fresh.step == shown.step && fresh.verb == shown.verb { Some(fresh) } else { None }
}

/// Opens the dialog for the step that awaits confirmation, unless the user has already seen it.
fn open_once_per_step(model: &mut Model) {
    let can_confirm = rejection_reason(model, Command::Confirm).is_none();
    let Some(run) = model.open_run().filter(|run| can_confirm && run.state == RunState::Waiting) else {
        model.prompted = None;
        return;
    };

    let waiting = run.current().map(|step| (run.op, step));
    let is_watching = model.focus == Pane::Run && model.dialogs.is_empty() && model.editing.is_none();
    let may_open = model.setup.confirms_actions && is_watching && is_large_enough(model.size);
    if may_open && model.prompted != waiting {
        let mut dialog = content::build(model, run, Command::Confirm);
        dialog.prompt.delay = Some(AUTOMATIC_ARMING_DELAY);
        model.dialogs.push(Dialog::Step(Box::new(dialog)));
    }

    // A dialog that the user opened counts too. After a look at another pane, the question returns.
    if model.step_prompt().is_some() {
        model.prompted = waiting;
    } else if model.focus != Pane::Run {
        model.prompted = None;
    }
}
