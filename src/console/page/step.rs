//! The details page for a step of a run.

use super::{ago, list};
use crate::console::dialog::{Fact, FactTone};
use crate::console::model::Model;
use crate::domain::gate::{GateId, Verdict};
use crate::domain::ids::OpId;
use crate::domain::plan::StepKind;
use crate::domain::probe::compare;
use crate::domain::run::{Outcome, RunView, StepState, StepView};
use crate::domain::time::brief;

/// Returns the lines of a step's page, or `None` if the step does not exist.
pub(super) fn facts(model: &Model, op: OpId, step: usize) -> Option<Vec<Fact>> {
    let view = at_work(model.run(op)?, step)?;
    let step = &view.step;
    let mut facts = state(model, view);
    facts.extend([Fact::plain("step", step.kind.label()), Fact::plain("what", &*step.what)]);
    facts.extend(step.not_applicable.iter().map(|why| Fact::toned(FactTone::Dim, "not needed", &**why)));
    facts.push(Fact::toned(FactTone::Dim, "command", &*step.command));
    facts.push(Fact::plain("undo", step.undo.as_deref().unwrap_or("nothing to undo")));
    facts.push(Fact::plain("may skip", if step.may_skip { "yes" } else { "no" }));
    if !step.timeout.is_zero() {
        facts.push(Fact::plain("deadline", brief(step.timeout)));
    }
    facts.extend(list(FactTone::Attention, "not checked", step.unchecked.iter().cloned()));
    facts.extend(progress(model, view));
    facts.extend(gates(model, view));
    facts.extend(watched(model, op, view));
    facts.extend(super::lost::facts(model, op, view));
    Some(facts)
}

/// Returns the step at `index`. For a node run in a roll, returns its failed step or else its current one.
fn at_work(run: &RunView, at: usize) -> Option<&StepView> {
    let child = run.roll.as_ref().and_then(|roll| roll.turn(at)).and_then(|turn| turn.child.as_deref());
    let Some(child) = child else { return run.steps.get(at) };
    let failed =
        child.steps.iter().find(|view| matches!(view.state, StepState::Ended(Outcome::Failed(_), _)));
    failed.or_else(|| child.steps.get(child.current()?)).or(child.steps.last())
}

fn state(model: &Model, view: &StepView) -> Vec<Fact> {
    let tried = if view.attempts > 1 { format!(", attempt {}", view.attempts) } else { String::new() };
    match &view.state {
        StepState::Pending => vec![Fact::toned(FactTone::Dim, "state", "not reached")],
        StepState::Running(since) => {
            vec![Fact::plain("state", format!("running for {}{tried}", brief(model.now.since(*since))))]
        }
        StepState::Ended(outcome, took) => {
            let took = brief(*took);
            match outcome {
                Outcome::Done(words) => {
                    vec![Fact::toned(FactTone::Good, "done", format!("{words} ({took}{tried})"))]
                }
                Outcome::Warned(words) => {
                    vec![Fact::toned(FactTone::Attention, "done", format!("{words} ({took}{tried})"))]
                }
                Outcome::Skipped(why) => vec![Fact::toned(FactTone::Dim, "skipped", why.words())],
                Outcome::Aborted => {
                    vec![Fact::toned(FactTone::Attention, "state", format!("stopped by you ({took})"))]
                }
                Outcome::Failed(report) => {
                    let mut facts = vec![Fact::toned(
                        FactTone::Bad,
                        "failed",
                        format!("{} ({took}{tried})", report.message),
                    )];
                    facts.extend(list(FactTone::Bad, "because", report.causes.iter().cloned()));
                    facts.extend(
                        report.hint.iter().map(|hint| Fact::toned(FactTone::Attention, "next", &**hint)),
                    );
                    facts
                }
            }
        }
    }
}

fn progress(model: &Model, view: &StepView) -> Vec<Fact> {
    let Some(progress) = &view.progress else { return Vec::new() };
    let mut text = progress.text.clone();
    if let (Some(done), Some(total)) = (progress.done, progress.total) {
        text.push_str(&format!(" ({done} of {total})"));
    }
    let mut facts = vec![Fact::plain("progress", text)];
    let is_running = matches!(view.state, StepState::Running(_));
    if let Some(deadline) = progress.deadline.filter(|_| is_running) {
        facts.push(Fact::plain("time limit", format!("in {}", brief(deadline.since(model.now)))));
    }
    facts.extend(list(FactTone::Plain, "waits for", progress.items.iter().cloned()));
    facts.extend(list(FactTone::Plain, "ended", progress.ended.iter().cloned()));
    facts
}

fn watched(model: &Model, op: OpId, view: &StepView) -> Vec<Fact> {
    let Some(run) = model.run(op) else { return Vec::new() };
    let mut facts = Vec::new();
    let probes = run.watched.probes.iter().map(|shown| &shown.reading);
    for reading in probes {
        let tone = if reading.verdict.is_worse() { FactTone::Bad } else { FactTone::Plain };
        facts.push(Fact::toned(
            tone,
            "probe",
            format!("{} ({}): {}", reading.name, reading.target, reading.words),
        ));
        let baseline = reading.baseline.iter().map(compare::baseline);
        facts.extend(baseline.map(|words| Fact::toned(FactTone::Dim, "", format!("baseline of {words}"))));
    }
    if matches!(view.step.kind, StepKind::Preflight | StepKind::Settle) {
        for component in &run.watched.components {
            let tone = if component.is_fine() { FactTone::Plain } else { FactTone::Attention };
            facts.push(Fact::toned(tone, "checklist", component.words()));
        }
    }
    facts
}

fn gates(model: &Model, view: &StepView) -> Vec<Fact> {
    let mut facts = Vec::new();
    for gate in &view.gates {
        let (tone, word) = match &gate.verdict {
            Verdict::Passed => (FactTone::Good, "passed".to_owned()),
            Verdict::Failed => (FactTone::Bad, "NOT PASSED".to_owned()),
            Verdict::Unknown => (FactTone::Bad, "UNKNOWN, not passed".to_owned()),
            Verdict::NotApplicable => (FactTone::Dim, "does not apply".to_owned()),
            Verdict::Accepted(why) => (FactTone::Attention, format!("accepted: {why}")),
        };
        facts.push(Fact::toned(tone, "gate", format!("{}: {word}", gate.name)));
        if gate.verdict.is_open() || gate.offenders.is_empty() {
            facts
                .push(Fact::plain("", format!("{}? {} ({})", gate.asks, gate.evidence, ago(model, gate.at))));
            continue;
        }
        facts.push(Fact::plain("", format!("{}? ({})", gate.asks, ago(model, gate.at))));
        facts.extend(list(FactTone::Bad, "offender", gate.offenders.iter().map(|one| one.line(model.now))));
    }
    let read = |name: &GateId| view.gates.iter().any(|gate| gate.name == *name);
    let unread = view.step.gates.iter().filter(|name| !read(name));
    facts.extend(list(FactTone::Dim, "to be read", unread.map(GateId::to_string)));
    facts
}
