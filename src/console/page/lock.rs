//! The details page for the maintenance lock: its holder, the run's progress and the available actions.

use super::{ago, list};
use crate::console::dialog::{Fact, FactTone};
use crate::console::model::Model;
use crate::domain::feed::KeptTable;
use crate::domain::lock::{LeaseRow, LockChoice};
use crate::domain::run::text::outcome;
use crate::domain::run::{StepState, StepView};
use crate::domain::text::count;
use crate::domain::time::brief;

/// Returns the lines of the lock's page.
pub(super) fn facts(model: &Model) -> Vec<Fact> {
    let mut facts: Vec<Fact> = match &model.known.cluster.lock {
        Some(lock) => held(model, lock),
        None => vec![free(model)],
    };
    facts.extend(notes(model));
    facts
}

/// Describes a lock that is free or whose state is unknown.
fn free(model: &Model) -> Fact {
    match model.known.cluster.trouble(KeptTable::Lock) {
        Some(report) => Fact::toned(FactTone::Bad, "lock", format!("unknown: {}", report.line())),
        None if !model.known.cluster.has(KeptTable::Nodes) => {
            Fact::toned(FactTone::Attention, "lock", "not loaded yet")
        }
        None => Fact::toned(FactTone::Good, "lock", "free"),
    }
}

fn held(model: &Model, lock: &LeaseRow) -> Vec<Fact> {
    let is_ours = lock.run.as_ref().is_some_and(|id| model.runs.iter().any(|run| run.id == *id));
    let mut facts = vec![Fact::plain("holder", &*lock.holder)];
    facts.extend(lock.run.iter().map(|run| Fact::plain("run", run.as_str())));
    facts.extend(lock.node.iter().map(|node| Fact::plain("node", node.as_str())));
    facts.extend(lock.step.iter().map(|step| Fact::plain("step", &**step)));
    facts.extend(lock.since.map(|since| Fact::plain("since", ago(model, since))));
    let renewed = lock.renewed.map_or("never".to_owned(), |at| ago(model, at));
    let lasts = format!("{renewed}; valid for {}", brief(lock.lasts));
    let is_alive = !lock.is_stale(model.now) && lock.failure_note.is_none();
    facts.push(Fact::toned(if is_alive { FactTone::Good } else { FactTone::Attention }, "renewed", lasts));
    facts.extend(lock.failure_note.iter().map(|why| Fact::toned(FactTone::Bad, "left behind", &**why)));
    let ways: &[&str] = if is_ours {
        &["This console holds it: 5 open"]
    } else if is_alive {
        &["In use: wait for that run, or ask its holder", "You cannot clear it here"]
    } else {
        &["A adopt: your next drain or reboot takes it over", "C clear; what that run changed stays"]
    };
    facts.extend(list(FactTone::Attention, "options", ways.iter().map(|way| (*way).to_owned())));
    if model.lock_choice == LockChoice::Adopt {
        facts.push(Fact::toned(FactTone::Good, "chosen", "Your next drain or reboot adopts it; A cancel"));
    }
    facts.extend(steps(model, lock));
    facts
}

/// Describes the progress of another console's run and how to take it over.
fn steps(model: &Model, lock: &LeaseRow) -> Vec<Fact> {
    let theirs = model.known.theirs.as_deref().filter(|run| lock.run.as_ref() == Some(&run.id));
    let Some(run) = theirs else { return Vec::new() };
    let line = |view: &StepView| {
        let how = match &view.state {
            StepState::Pending => return None,
            StepState::Running(since) => format!("under way since {}", ago(model, *since)),
            StepState::Ended(ended, _) => outcome(ended),
        };
        let node = view.step.node.as_ref().filter(|_| run.nodes.len() > 1);
        let node = node.map(|node| format!(" {node}")).unwrap_or_default();
        Some(format!("{}{node}: {how}", view.step.kind.label()))
    };
    let to_come = run.steps.iter().filter(|view| view.state == StepState::Pending).count();
    let mut facts = list(FactTone::Plain, "steps", run.steps.iter().filter_map(line));
    facts.push(Fact::toned(FactTone::Dim, "", format!("{} to come", count(to_come, "step"))));
    facts.push(Fact::toned(
        FactTone::Dim,
        "typed",
        format!("{} asks for it", crate::cmd!("pitstop runs handover {}", run.id)),
    ));
    facts.push(Fact::toned(
        FactTone::Dim,
        "",
        format!("{} once it is silent", crate::cmd!("pitstop runs resume {}", run.id)),
    ));
    facts
}

/// Lists the nodes that runs have cordoned, according to their annotations.
fn notes(model: &Model) -> Vec<Fact> {
    let noted = model.known.cluster.nodes.values().filter_map(|row| {
        let note = row.cordon.as_ref().filter(|note| note.run.is_some())?;
        let run = note.run.as_ref().map(|run| format!(", run {run}")).unwrap_or_default();
        let since = note.since.map(|since| format!(", {}", ago(model, since))).unwrap_or_default();
        let why = note.reason.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        Some(format!("{} cordoned by {}{run}{since}{why}", row.name, note.holder))
    });
    list(FactTone::Plain, "nodes", noted)
}
