//! Text input dialogs for the open run: the wait before its final check, and the reason for accepting a
//! failed check.

pub(super) mod keys;
pub(super) mod view;

use super::Dialog;
use super::prompt::Prompt;
use crate::input::keymap::Command;
use crate::model::Model;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::remote::RunPosition;
use pitstop_domain::run::roll::PauseRole;
use pitstop_domain::{Gate, GateId, OpId, RunCommand, RunView, StepKind, StepState, Verdict};
use serde::{Deserialize, Serialize};

/// The value that a text input dialog collects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InputPurpose {
    /// The wait before the final check, or between the nodes of a roll.
    Settle,
    /// The reason for accepting a check. Holds the checks that can be accepted and the index of the selected
    /// one.
    Accept { gates: Vec<GateId>, at: usize },
    /// The name of a protected context, before this command is sent to a detached run.
    Context { position: RunPosition, command: RunCommand },
}

/// A dialog that prompts for text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputDialog {
    pub op: OpId,
    pub step: usize,
    pub purpose: InputPurpose,
    pub title: String,
    pub facts: Vec<Fact>,
    pub notice: Option<String>,
    pub prompt: Prompt,
    /// The index of the first visible line.
    pub scroll: usize,
}

/// Builds the dialog for the wait before the final check or between nodes. Returns `None` if no such wait
/// remains.
pub fn settle_dialog(model: &Model, run: &RunView) -> Option<InputDialog> {
    has_pending_wait(run).then(|| {
        if let Some(role) = next_pause_role(run) {
            return interval_dialog(model, run, role);
        }

        let description = run.steps.iter().find(|view| view.step.kind == StepKind::Settle);
        let description = description.map_or("", |view| view.step.what.as_str());
        let facts = vec![
            Fact::plain("planned", description),
            Fact::plain("new", "Enter the wait before the final check (90s, 5m; 0 for none)"),
            Fact::with_tone(
                FactTone::Dim,
                "scope",
                "This run only; set per-role defaults in the configuration",
            ),
        ];
        let title = format!("Set the wait before the final check of {} {}", run.kind, run.op);
        input_dialog(model, run, InputPurpose::Settle, title, facts)
    })
}

/// Returns the role of the node that a roll is working on or will work on next.
pub fn next_pause_role(run: &RunView) -> Option<PauseRole> {
    let roll = run.roll.as_ref()?;
    let next = roll.running(run).next().or_else(|| roll.node_run(*roll.queue.first()?));
    next.map(|node_run| node_run.group.role())
}

fn interval_dialog(model: &Model, run: &RunView, role: PauseRole) -> InputDialog {
    let interval =
        run.roll.as_ref().map(|roll| format_duration(roll.options.interval(role))).unwrap_or_default();
    let facts = vec![
        Fact::plain("current", interval),
        Fact::plain("new", "Enter the pause after each node run (90s, 5m; 0 for none)"),
        Fact::with_tone(FactTone::Dim, "scope", "The rest of this roll only"),
    ];
    let title = format!("Set the pause between nodes for {} ({role})", run.op);
    input_dialog(model, run, InputPurpose::Settle, title, facts)
}

/// Builds the dialog that prompts for a reason to accept a check. Returns `None` if no check can be accepted.
pub fn accept_dialog(model: &Model, run: &RunView) -> Option<InputDialog> {
    let parent = run;
    let (run, _) = run.check_target();
    let (index, failed) = run.failed_checks()?;
    let gates: Vec<GateId> = acceptable_checks(run).map(|gate| gate.name.clone()).collect();
    if gates.is_empty() {
        return None;
    }

    let mut facts = Vec::new();
    facts.extend(run.single_node().map(|node| Fact::plain(crate::widgets::fact::TARGET, node.as_str())));
    for gate in failed {
        let tone = if gate.verdict == Verdict::Unknown { FactTone::Attention } else { FactTone::Bad };
        facts.push(Fact::with_tone(tone, "check", format!("{}: {}", gate.name, gate.evidence)));
        if !gates.contains(&gate.name) {
            facts.push(Fact::with_tone(FactTone::Dim, "", "this check cannot be accepted"));
        }
    }

    facts.push(Fact::with_tone(
        FactTone::Attention,
        "effect",
        "Treated as passed for this run; the report records who accepted it and why",
    ));

    let title = format!("Accept a failed check ({})?", run.steps[index].step.kind.label());
    let node_run = parent
        .roll
        .iter()
        .flat_map(|roll| &roll.node_runs)
        .find(|node_run| node_run.run.as_ref() == Some(&run.id));
    let dialog = input_dialog(model, parent, InputPurpose::Accept { gates, at: 0 }, title, facts);
    Some(InputDialog { step: node_run.map_or(dialog.step, |node_run| node_run.step), ..dialog })
}

fn input_dialog(
    model: &Model,
    run: &RunView,
    purpose: InputPurpose,
    title: String,
    facts: Vec<Fact>,
) -> InputDialog {
    let step = run.current().unwrap_or(0);
    let prompt = Prompt::new(model.now);
    InputDialog { op: run.op, step, purpose, title, facts, notice: None, prompt, scroll: 0 }
}

/// Returns whether the run still has a wait before its final check or between nodes.
pub fn has_pending_wait(run: &RunView) -> bool {
    next_pause_role(run).is_some_and(|_| !run.state.is_terminal())
        || run.steps.iter().any(|view| {
            view.step.kind == StepKind::Settle
                && matches!(view.state, StepState::Pending | StepState::Running(_))
        })
}

/// Returns the checks that did not pass and can be accepted.
pub fn acceptable_checks(run: &RunView) -> impl Iterator<Item = &Gate> {
    let findings = run.failed_checks().filter(|_| !run.state.is_terminal());
    findings.into_iter().flat_map(|(index, gates)| {
        let is_after_reboot = run.steps[index].step.kind.is_after_reboot();
        let is_acceptable =
            move |gate: &&Gate| !gate.is_final() && gate.name.unacceptable(is_after_reboot).is_none();
        gates.into_iter().filter(is_acceptable)
    })
}

/// Opens the text prompt for `command` on the open run, if it applies.
pub(crate) fn open(model: &mut Model, command: Command) {
    let Some(run) = model.open_run() else { return };
    let entry = match command {
        Command::Settle => settle_dialog(model, run),
        _ => accept_dialog(model, run),
    };
    if let Some(entry) = entry {
        model.dialogs.push(Dialog::TextInput(Box::new(entry)));
    }
}
