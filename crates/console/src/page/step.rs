//! The details page for a step of a run.

use super::{format_ago, labeled_list};
use crate::{Fact, FactTone, Model};
use pitstop_domain::probe::compare;
use pitstop_domain::time::format_duration;
use pitstop_domain::{GateId, OpId, Outcome, RunView, StepKind, StepState, StepView, Verdict};

/// Returns the lines of a step's page, or `None` if the step does not exist.
pub(super) fn facts(model: &Model, op: OpId, step: usize) -> Option<Vec<Fact>> {
    let view = resolve_step(model.run(op)?, step)?;
    let step = &view.step;
    let mut facts = state_facts(model, view);
    facts.extend([Fact::plain("step", step.kind.label()), Fact::plain("action", &*step.what)]);
    facts.extend(
        step.not_applicable.iter().map(|reason| Fact::with_tone(FactTone::Dim, "not applicable", &**reason)),
    );
    facts.push(Fact::with_tone(FactTone::Dim, "command", &*step.command));
    facts.push(Fact::plain("undo", step.undo.as_deref().unwrap_or("nothing to undo")));
    facts.push(Fact::plain("skippable", if step.may_skip { "yes" } else { "no" }));
    if !step.timeout.is_zero() {
        facts.push(Fact::plain("timeout", format_duration(step.timeout)));
    }
    facts.extend(labeled_list(FactTone::Attention, "not checked", step.unchecked.iter().cloned()));
    facts.extend(progress_facts(model, view));
    facts.extend(check_facts(model, view));
    facts.extend(probe_facts(model, op, view));
    facts.extend(super::lost_node::facts(model, op, view));
    Some(facts)
}

/// Returns the step at `index`. For a node run in a roll, returns its failed step or else its current one.
fn resolve_step(run: &RunView, index: usize) -> Option<&StepView> {
    let child = run
        .roll
        .as_ref()
        .and_then(|roll| roll.node_run(index))
        .and_then(|node_run| node_run.child.as_deref());
    let Some(child) = child else { return run.steps.get(index) };
    let failed =
        child.steps.iter().find(|view| matches!(view.state, StepState::Ended(Outcome::Failed(_), _)));
    failed.or_else(|| child.steps.get(child.current()?)).or(child.steps.last())
}

fn state_facts(model: &Model, view: &StepView) -> Vec<Fact> {
    let attempt = if view.attempts > 1 { format!(", attempt {}", view.attempts) } else { String::new() };
    match &view.state {
        StepState::Pending => vec![Fact::with_tone(FactTone::Dim, "state", "not started")],
        StepState::Running(since) => {
            vec![Fact::plain(
                "state",
                format!("running for {}{attempt}", format_duration(model.now.since(*since))),
            )]
        }
        StepState::Ended(outcome, took) => {
            let took = format_duration(*took);
            match outcome {
                Outcome::Done(text) => {
                    vec![Fact::with_tone(FactTone::Good, "done", format!("{text} ({took}{attempt})"))]
                }
                Outcome::Warned(text) => {
                    vec![Fact::with_tone(FactTone::Attention, "done", format!("{text} ({took}{attempt})"))]
                }
                Outcome::Skipped(reason) => vec![Fact::with_tone(FactTone::Dim, "skipped", reason.message())],
                Outcome::Aborted => {
                    vec![Fact::with_tone(FactTone::Attention, "state", format!("stopped by user ({took})"))]
                }
                Outcome::Failed(failure) => {
                    let mut facts = vec![Fact::with_tone(
                        FactTone::Bad,
                        "failed",
                        format!("{} ({took}{attempt})", failure.message),
                    )];
                    facts.extend(labeled_list(FactTone::Bad, "cause", failure.causes.iter().cloned()));
                    facts.extend(
                        failure.hint.iter().map(|hint| Fact::with_tone(FactTone::Attention, "hint", &**hint)),
                    );
                    facts
                }
            }
        }
    }
}

fn progress_facts(model: &Model, view: &StepView) -> Vec<Fact> {
    let Some(progress) = &view.progress else { return Vec::new() };
    let mut text = progress.text.clone();
    if let (Some(done), Some(total)) = (progress.done, progress.total) {
        text.push_str(&format!(" ({done} of {total})"));
    }
    let mut facts = vec![Fact::plain("progress", text)];
    let is_running = matches!(view.state, StepState::Running(_));
    if let Some(deadline) = progress.deadline.filter(|_| is_running) {
        facts.push(Fact::plain("times out", format!("in {}", format_duration(deadline.since(model.now)))));
    }
    facts.extend(labeled_list(FactTone::Plain, "waiting for", progress.items.iter().cloned()));
    facts.extend(labeled_list(FactTone::Plain, "finished", progress.ended.iter().cloned()));
    facts
}

fn probe_facts(model: &Model, op: OpId, view: &StepView) -> Vec<Fact> {
    let Some(run) = model.run(op) else { return Vec::new() };
    let mut facts = Vec::new();
    let probes = run.watched.probes.iter().map(|probe| &probe.reading);
    for reading in probes {
        let tone = if reading.verdict.is_worse() { FactTone::Bad } else { FactTone::Plain };
        facts.push(Fact::with_tone(
            tone,
            "probe",
            format!("{} ({}): {}", reading.name, reading.target, reading.message),
        ));
        let baseline = reading.baseline.iter().map(compare::describe_baseline);
        facts.extend(baseline.map(|text| Fact::with_tone(FactTone::Dim, "", format!("baseline: {text}"))));
    }
    if matches!(view.step.kind, StepKind::Preflight | StepKind::Settle) {
        for component in &run.watched.components {
            let tone = if component.is_acceptable() { FactTone::Plain } else { FactTone::Attention };
            facts.push(Fact::with_tone(tone, "checklist", component.describe()));
        }
    }
    facts
}

fn check_facts(model: &Model, view: &StepView) -> Vec<Fact> {
    let mut facts = Vec::new();
    for gate in &view.gates {
        let (tone, verdict) = match &gate.verdict {
            Verdict::Passed => (FactTone::Good, "passed".to_owned()),
            Verdict::Failed => (FactTone::Bad, "FAILED".to_owned()),
            Verdict::Unknown => (FactTone::Bad, "UNKNOWN (counts as failed)".to_owned()),
            Verdict::NotApplicable => (FactTone::Dim, "not applicable".to_owned()),
            Verdict::Accepted(reason) => (FactTone::Attention, format!("accepted: {reason}")),
        };
        facts.push(Fact::with_tone(tone, "check", format!("{}: {verdict}", gate.name)));
        if gate.verdict.allows_progress() || gate.offenders.is_empty() {
            facts.push(Fact::plain(
                "",
                format!("{}? {} ({})", gate.condition, gate.evidence, format_ago(model, gate.at)),
            ));
            continue;
        }
        facts.push(Fact::plain("", format!("{}? ({})", gate.condition, format_ago(model, gate.at))));
        facts.extend(labeled_list(
            FactTone::Bad,
            "affected",
            gate.offenders.iter().map(|offender| offender.line(model.now)),
        ));
    }
    let is_evaluated = |name: &GateId| view.gates.iter().any(|gate| gate.name == *name);
    let pending = view.step.gates.iter().filter(|name| !is_evaluated(name));
    facts.extend(labeled_list(FactTone::Dim, "pending checks", pending.map(GateId::to_string)));
    facts
}
