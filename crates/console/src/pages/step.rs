//! The details page for a step of a run.

use super::checks;
use super::rows::Rows;
use super::state::Subject;
use crate::model::Model;
use crate::status::outcome::summarize_run;
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::health::probe::compare;
use pitstop_domain::health::startup::HostLogLines;
use pitstop_domain::run::progress::text::describe_outages;
use pitstop_domain::{GateId, OpId, Outcome, RunView, StepKind, StepState, StepView};

/// Writes a step's page: its state, its checks and then its other details.
pub(super) fn write(out: &mut Rows, model: &Model, op: OpId, index: usize) {
    let details = super::facts(model, &Subject::Step(op, index));
    let Some(view) = model.run(op).and_then(|run| resolve_step(run, index)) else {
        return out.facts(&details);
    };
    let mut summary = result_facts(model, op, index);
    summary.push(Fact::plain("step", view.step.kind.label()));
    summary.extend(state_facts(model, view));

    let is_pending = |name: &&GateId| view.gates.iter().all(|gate| gate.name != **name);
    let pending: Vec<&GateId> = view.step.gates.iter().filter(is_pending).collect();
    if view.gates.is_empty() && pending.is_empty() {
        return out.facts(&[summary, details].concat());
    }

    out.facts(&summary);
    checks::checklist(out, model, &view.gates, &pending, model.now);
    out.gap();
    out.facts(&details);
}

/// The last step of a finished run also has its result, of which the pane may have cut off some lines.
fn result_facts(model: &Model, op: OpId, index: usize) -> Vec<Fact> {
    let is_last = |run: &&RunView| run.state.is_terminal() && index + 1 == run.steps.len();
    let Some(run) = model.run(op).filter(is_last) else { return Vec::new() };
    let lines = summarize_run(model, run).problems.into_iter().chain(describe_outages(run));
    lines.enumerate().map(|(at, line)| Fact::plain(if at == 0 { "result" } else { "" }, line)).collect()
}

/// Returns a step's details other than its state and checks, or `None` if the step does not exist.
pub(super) fn facts(model: &Model, op: OpId, step: usize) -> Option<Vec<Fact>> {
    let view = resolve_step(model.run(op)?, step)?;
    let step = &view.step;
    let mut facts = vec![Fact::plain("action", &*step.what)];
    facts.extend(
        step.not_applicable.iter().map(|reason| Fact::with_tone(FactTone::Dim, "not applicable", &**reason)),
    );
    facts.push(Fact::with_tone(FactTone::Dim, "command", &*step.command));
    facts.push(Fact::plain("undo", step.undo.as_deref().unwrap_or("nothing to undo")));
    facts.push(Fact::plain("skippable", if step.may_skip { "yes" } else { "no" }));

    if !step.timeout.is_zero() {
        facts.push(Fact::plain("timeout", format_duration(step.timeout)));
    }
    facts.extend(labeled_list(FactTone::Dim, "not checked", step.unchecked.iter().cloned()));
    facts.extend(progress_facts(model, view));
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
    if let Some(log) = &progress.host_log {
        facts.extend(labeled_list(FactTone::Plain, "host", HostLogLines::reveal_labeled(log)));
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
