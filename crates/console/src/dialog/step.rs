//! The confirmation dialog for a run command. It shows what the step does, how to undo it and what it does not check.

use super::confirm::control_plane_down_fact;
use super::{Fact, FactTone, Prompt, StepDialog};
use crate::phase::describe_quorum;
use crate::{Command, Model};
use pitstop_domain::text::pluralize;
use pitstop_domain::time::format_duration;
use pitstop_domain::undo::plan_undo;
use pitstop_domain::{Outcome, RunView, StepKind, StepState, StepView, Verdict};

const MAX_FORECAST_ITEMS: usize = 6;

/// Builds the dialog that confirms `command` for the run's current step.
pub fn build(model: &Model, run: &RunView, command: Command) -> StepDialog {
    let step = run.current();
    let view = step.and_then(|step| run.steps.get(step));
    let name = view.map_or("the next step", |view| view.step.kind.label());
    let number = step.map_or(0, |step| step + 1);
    let (title, facts) = match command {
        Command::Automatic => {
            ("Run the remaining steps automatically?".to_owned(), automatic_facts(run, name))
        }
        Command::Retry => (format!("Retry step {number}, {name}?"), confirmation_facts(model, run, view)),
        Command::Skip => (format!("Skip step {number}, {name}?"), skip_facts(view)),
        Command::Last => (format!("Move {} to the end of the roll?", node_label(view)), step_facts(view)),
        Command::Abort => (format!("Abort {} {}?", run.kind, run.op), abort_facts(run, name)),
        _ => (format!("Run step {number}, {name}?"), confirmation_facts(model, run, view)),
    };
    StepDialog {
        op: run.op,
        step,
        command,
        title,
        facts,
        notice: None,
        prompt: Prompt::new(model.now),
        scroll: 0,
    }
}

fn confirmation_facts(model: &Model, run: &RunView, view: Option<&StepView>) -> Vec<Fact> {
    let mut facts = step_facts(view);
    facts.extend(quorum_fact(model, view));
    let Some(view) = view.filter(|view| matches!(view.step.kind, StepKind::Cordon | StepKind::Drain)) else {
        return facts;
    };
    let mut extra: Vec<Fact> =
        view.step.node.as_ref().and_then(|node| control_plane_down_fact(model, node)).into_iter().collect();
    extra.extend(forecast_facts(run));
    let index = 1.min(facts.len());
    facts.splice(index..index, extra);
    facts
}

fn node_label(view: Option<&StepView>) -> String {
    view.and_then(|view| view.step.node.clone()).map_or_else(|| "the node".to_owned(), |node| node.0.into())
}

fn quorum_fact(model: &Model, view: Option<&StepView>) -> Option<Fact> {
    let node = view?.step.node.as_ref()?;
    let observed = &model.known;
    let is_voter = observed.cluster.etcd.as_ref().is_some_and(|etcd| etcd.has_member_on(node));
    let is_control_plane =
        observed.cluster.nodes.get(node).is_some_and(pitstop_domain::node::NodeRow::is_control_plane);
    (is_voter || is_control_plane).then(|| {
        let text = describe_quorum(model).unwrap_or_else(|| "unknown".to_owned());
        Fact::plain("quorum", text)
    })
}

/// Returns the result of the run's forecast step: the totals and any blockers.
fn forecast_facts(run: &RunView) -> Vec<Fact> {
    let Some(predict) = run.steps.iter().find(|view| view.step.kind == StepKind::Predict) else {
        return Vec::new();
    };
    let (tone, text) = match &predict.state {
        StepState::Ended(Outcome::Done(text), _) => (FactTone::Plain, text.clone()),
        StepState::Ended(Outcome::Warned(text), _) => (FactTone::Attention, text.clone()),
        StepState::Ended(Outcome::Failed(failure), _) => (FactTone::Bad, failure.to_line()),
        _ => (FactTone::Attention, "unavailable; the drain may not finish".to_owned()),
    };
    let mut facts = vec![Fact::with_tone(tone, "forecast", text)];
    let items = predict.progress.as_ref().map_or(&[][..], |progress| &progress.items);
    facts.extend(
        items
            .iter()
            .take(MAX_FORECAST_ITEMS)
            .map(|item| Fact::with_tone(FactTone::Attention, "", item.clone())),
    );
    if items.len() > MAX_FORECAST_ITEMS {
        facts.push(Fact::with_tone(
            FactTone::Attention,
            "",
            format!("and {} more", items.len() - MAX_FORECAST_ITEMS),
        ));
    }
    facts
}

fn step_facts(view: Option<&StepView>) -> Vec<Fact> {
    let Some(view) = view else { return Vec::new() };
    let step = &view.step;
    let mut facts = vec![Fact::plain("action", &*step.what)];
    if let StepState::Ended(Outcome::Failed(failure), _) = &view.state {
        facts.push(Fact::with_tone(FactTone::Bad, "failed", failure.to_line()));
    }
    facts.push(Fact::with_tone(FactTone::Dim, "command", &*step.command));
    for (index, name) in step.gates.iter().enumerate() {
        let label = if index == 0 { "checks" } else { "" };
        let evaluated = view.gates.iter().find(|gate| gate.name == *name);
        facts.push(match evaluated {
            None => Fact::plain(label, format!("{name}: checked when the step runs")),
            Some(gate) => {
                let tone = if gate.verdict == Verdict::Passed { FactTone::Good } else { FactTone::Attention };
                Fact::with_tone(tone, label, format!("{name}: {}", gate.evidence))
            }
        });
    }
    facts.push(Fact::plain("undo", step.undo.as_deref().unwrap_or("nothing to undo")));
    if !step.timeout.is_zero() {
        facts.push(Fact::with_tone(FactTone::Dim, "timeout", format_duration(step.timeout)));
    }
    for (index, missing) in step.unchecked.iter().enumerate() {
        facts.push(Fact::with_tone(
            FactTone::Attention,
            if index == 0 { "not checked" } else { "" },
            &**missing,
        ));
    }
    facts
}

fn skip_facts(view: Option<&StepView>) -> Vec<Fact> {
    let mut facts = step_facts(view);
    facts.insert(
        0,
        Fact::with_tone(FactTone::Attention, "skip", "Skip this step and continue with the next one"),
    );
    facts
}

fn automatic_facts(run: &RunView, name: &str) -> Vec<Fact> {
    let is_undoing = run.steps.iter().any(|view| view.is_undo);
    let applies = |view: &&StepView| view.step.not_applicable.is_none() && view.is_undo == is_undoing;
    let is_pending = |view: &&StepView| !matches!(view.state, StepState::Ended(..));
    let remaining: Vec<&StepView> = run.steps.iter().filter(is_pending).filter(applies).collect();
    let changing =
        remaining.iter().filter(|view| view.step.kind.is_mutating()).map(|view| view.step.kind.label());
    let mut changing: Vec<&str> = changing.collect();
    changing.dedup();
    let mut facts = vec![
        Fact::plain(
            "action",
            format!("Run {} without prompting, starting with \"{name}\"", pluralize(remaining.len(), "step")),
        ),
        Fact::plain("changes", if changing.is_empty() { "none".to_owned() } else { changing.join(", ") }),
    ];
    if is_undoing {
        facts.push(Fact::plain("stops", "never; a failed undo step does not stop the others"));
        facts.push(Fact::plain("keys", "P pause after this step"));
    } else {
        facts.push(Fact::plain("stops", "at the first failed step or check"));
        facts.push(Fact::plain("keys", "P pause after this step, X abort"));
    }
    let unchecked =
        remaining.iter().flat_map(|&view| view.step.unchecked.iter().map(move |text| (view, text)));
    for (index, (view, text)) in unchecked.enumerate() {
        let label = if index == 0 { "not checked" } else { "" };
        facts.push(Fact::with_tone(
            FactTone::Attention,
            label,
            format!("{}: {text}", view.step.kind.label()),
        ));
    }
    facts
}

fn abort_facts(run: &RunView, name: &str) -> Vec<Fact> {
    let plan = plan_undo(run);
    let mut facts = vec![Fact::plain("stops", format!("at {name}"))];
    for (index, step) in plan.steps.iter().enumerate() {
        let label = if index == 0 { "undo plan" } else { "" };
        facts.push(Fact::plain(label, format!("{}. {}", index + 1, step.what)));
        facts.push(Fact::with_tone(FactTone::Dim, "", &*step.command));
    }
    if plan.steps.is_empty() {
        facts.push(Fact::plain("undo plan", "nothing to undo"));
    } else {
        facts.push(Fact::plain("keys", "N runs the next step, A all of them, K skips one"));
    }
    for (index, text) in plan.remaining.iter().enumerate() {
        facts.push(Fact::with_tone(FactTone::Attention, if index == 0 { "not undone" } else { "" }, &**text));
    }
    facts
}
