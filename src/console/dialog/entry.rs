//! Text input dialogs for the open run: the wait before its final check, and the reason for accepting a failed check.

use super::{Fact, FactTone, Prompt};
use crate::console::model::Model;
use crate::domain::gate::{Gate, GateId, Verdict};
use crate::domain::ids::OpId;
use crate::domain::plan::StepKind;
use crate::domain::roll::PauseRole;
use crate::domain::run::{RunView, StepState};
use crate::domain::time::brief;
use serde::{Deserialize, Serialize};

/// The value that a text input dialog collects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuestionPurpose {
    /// The wait before the final check, or between the nodes of a roll.
    Settle,
    /// The reason for accepting a check. Holds the checks that can be accepted and the index of the selected one.
    Accept { gates: Vec<GateId>, at: usize },
}

/// A dialog that prompts for text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextQuestion {
    pub op: OpId,
    pub step: usize,
    pub purpose: QuestionPurpose,
    pub title: String,
    pub facts: Vec<Fact>,
    pub notice: Option<String>,
    pub prompt: Prompt,
    /// The index of the first visible line.
    pub scroll: usize,
}

/// Builds the dialog for the wait before the final check or between nodes. Returns `None` if no such wait remains.
pub fn settle(model: &Model, run: &RunView) -> Option<TextQuestion> {
    has_quiet_ahead(run).then(|| {
        if let Some(role) = role_ahead(run) {
            return pause(model, run, role);
        }
        let what = run.steps.iter().find(|view| view.step.kind == StepKind::Settle);
        let what = what.map_or("", |view| view.step.what.as_str());
        let facts = vec![
            Fact::plain("planned", what),
            Fact::plain("now", "type the waiting time before the last check: 90s, 5m; 0 = none"),
            Fact::toned(
                FactTone::Dim,
                "counts",
                "for this run only; the configuration has one for each role",
            ),
        ];
        let title = format!("How long should {} {} wait before its last check?", run.kind, run.op);
        entry(model, run, QuestionPurpose::Settle, title, facts)
    })
}

/// Returns the role of the node that a roll is working on or will work on next.
pub fn role_ahead(run: &RunView) -> Option<PauseRole> {
    let roll = run.roll.as_ref()?;
    let ahead = roll.under_way(run).next().or_else(|| roll.turn(*roll.queue.first()?));
    ahead.map(|turn| turn.group.role())
}

fn pause(model: &Model, run: &RunView, role: PauseRole) -> TextQuestion {
    let now = run.roll.as_ref().map(|roll| brief(roll.options.interval(role))).unwrap_or_default();
    let facts = vec![
        Fact::plain("is", now),
        Fact::plain("now", "type the time from the end of a node's turn on: 90s, 5m; 0 = no pause"),
        Fact::toned(FactTone::Dim, "counts", "for this roll only, from now on"),
    ];
    let title = format!("How long should {} pause after each node ({role})?", run.op);
    entry(model, run, QuestionPurpose::Settle, title, facts)
}

/// Builds the dialog that prompts for a reason to accept a check. Returns `None` if no check can be accepted.
pub fn accept(model: &Model, run: &RunView) -> Option<TextQuestion> {
    let whole = run;
    let (run, _) = run.at_gates();
    let (at, closed) = run.findings()?;
    let gates: Vec<GateId> = acceptable(run).map(|gate| gate.name.clone()).collect();
    if gates.is_empty() {
        return None;
    }
    let mut facts = Vec::new();
    for gate in closed {
        let tone = if gate.verdict == Verdict::Unknown { FactTone::Attention } else { FactTone::Bad };
        facts.push(Fact::toned(tone, "gate", format!("{}: {}", gate.name, gate.evidence)));
        if !gates.contains(&gate.name) {
            facts.push(Fact::toned(FactTone::Dim, "", "this one cannot be accepted"));
        }
    }
    facts.push(Fact::toned(
        FactTone::Attention,
        "accepting",
        "It counts as passed in this run; the report says who accepted it and why",
    ));
    let title = format!("Accept a gate of {}?", run.steps[at].step.kind.label());
    let turn = whole.roll.iter().flat_map(|roll| &roll.turns).find(|turn| turn.run.as_ref() == Some(&run.id));
    let entry = entry(model, whole, QuestionPurpose::Accept { gates, at: 0 }, title, facts);
    Some(TextQuestion { step: turn.map_or(entry.step, |turn| turn.step), ..entry })
}

fn entry(
    model: &Model,
    run: &RunView,
    purpose: QuestionPurpose,
    title: String,
    facts: Vec<Fact>,
) -> TextQuestion {
    let step = run.current().unwrap_or(0);
    let prompt = Prompt::new(model.now);
    TextQuestion { op: run.op, step, purpose, title, facts, notice: None, prompt, scroll: 0 }
}

/// Returns whether the run still has a wait before its final check or between nodes.
pub fn has_quiet_ahead(run: &RunView) -> bool {
    role_ahead(run).is_some_and(|_| !run.state.is_over())
        || run.steps.iter().any(|view| {
            view.step.kind == StepKind::Settle
                && matches!(view.state, StepState::Pending | StepState::Running(_))
        })
}

/// Returns the checks that did not pass and can be accepted.
pub fn acceptable(run: &RunView) -> impl Iterator<Item = &Gate> {
    let found = run.findings().filter(|_| !run.state.is_over());
    found.into_iter().flat_map(|(at, gates)| {
        let after = run.steps[at].step.kind.is_after_reboot();
        let may_be = move |gate: &&Gate| !gate.is_final() && gate.name.unacceptable(after).is_none();
        gates.into_iter().filter(may_be)
    })
}
