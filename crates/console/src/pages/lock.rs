//! The details page for the maintenance lock: its holder, the run's progress and the available actions.

use super::format_ago;
use crate::model::Model;
use crate::status::handover;
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone, VERDICT};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::progress::text::describe_outcome;
use pitstop_domain::{LeaseRow, LockChoice, StepState, StepView, TableKind};

/// Returns the lines of the lock's page.
pub(super) fn facts(model: &Model) -> Vec<Fact> {
    let mut facts: Vec<Fact> = match &model.known.cluster.lock {
        Some(lock) => held_lock_facts(model, lock),
        None => vec![free_lock_fact(model)],
    };
    facts.extend(cordoned_node_facts(model));
    facts
}

/// Describes a lock that is free or whose state is unknown.
fn free_lock_fact(model: &Model) -> Fact {
    match model.known.cluster.failure(TableKind::Lock) {
        Some(failure) => Fact::with_tone(FactTone::Bad, "lock", format!("unknown: {}", failure.to_line())),
        None if !model.known.cluster.was_listed(TableKind::Nodes) => {
            Fact::with_tone(FactTone::Attention, "lock", "not loaded yet")
        }
        None => Fact::with_tone(FactTone::Good, "lock", "free"),
    }
}

fn held_lock_facts(model: &Model, lock: &LeaseRow) -> Vec<Fact> {
    let is_ours = lock.run.as_ref().is_some_and(|id| model.live_runs().any(|run| run.id == *id));
    let mut facts = vec![Fact::plain("holder", &*lock.holder)];
    facts.extend(lock.run.iter().map(|run| Fact::plain("run", run.as_str())));
    facts.extend(lock.node.iter().map(|node| Fact::plain("node", node.as_str())));
    facts.extend(lock.step.iter().map(|step| Fact::plain("step", step.to_string())));
    facts.extend(lock.since.map(|since| Fact::plain("acquired", format_ago(model, since))));

    let renewed = lock.renewed.map_or("never".to_owned(), |at| format_ago(model, at));
    let renewal = format!("{renewed}; valid for {}", format_duration(lock.lasts));
    let is_alive = !lock.is_stale(model.now) && lock.failure_note.is_none();
    facts.push(Fact::with_tone(
        if is_alive { FactTone::Good } else { FactTone::Attention },
        "renewed",
        renewal,
    ));

    let handover = handover::describe_lock(model);
    facts.extend(match &handover {
        Some(text) => Some(Fact::with_tone(FactTone::Attention, VERDICT, text)),
        None => lock.failure_note.as_ref().map(|reason| Fact::with_tone(FactTone::Bad, "abandoned", reason)),
    });

    let options: &[&str] = if is_ours {
        &["Held by this console; press 5 to open the run"]
    } else if is_alive {
        &["In use; wait for the run or contact the holder", "An active lock cannot be cleared"]
    } else if handover.is_some() {
        &[]
    } else {
        &["A adopt the lock for your next drain or reboot", "C clear the lock; the run's changes remain"]
    };

    let resumable = handover::run_behind_lock(model).filter(|run| !is_alive && run.obstacle.is_none());
    let takeover =
        resumable.into_iter().flat_map(|_| ["N resume the run", "X abort it and undo its changes"]);
    let options = takeover.chain(options.iter().copied()).map(str::to_owned);
    facts.extend(labeled_list(FactTone::Attention, "options", options));

    if model.lock_choice == LockChoice::Adopt {
        facts.push(Fact::with_tone(
            FactTone::Good,
            "selected",
            "Your next drain or reboot adopts the lock; A cancel",
        ));
    }

    facts.extend(foreign_run_facts(model, lock));
    if let Some(failure) = crate::status::service::colleagues_run(model)
        .and_then(|run| run.decision_target().0.describe_failure())
    {
        facts.insert(0, Fact::with_tone(FactTone::Bad, VERDICT, failure));
    }
    facts
}

/// Describes the progress of another console's run and how to take it over.
fn foreign_run_facts(model: &Model, lock: &LeaseRow) -> Vec<Fact> {
    let foreign_run = model.known.foreign_run.as_deref().filter(|run| lock.run.as_ref() == Some(&run.id));
    let Some(run) = foreign_run else { return Vec::new() };
    let line = |view: &StepView| {
        let status = match &view.state {
            StepState::Pending => return None,
            StepState::Running(since) => format!("in progress (started {})", format_ago(model, *since)),
            StepState::Ended(ended, _) => describe_outcome(ended),
        };
        let node = view.step.node.as_ref().filter(|_| run.nodes.len() > 1);
        let node = node.map(|node| format!(" {node}")).unwrap_or_default();
        Some(format!("{}{node}: {status}", view.step.kind.label()))
    };

    let pending = run.steps.iter().filter(|view| view.state == StepState::Pending).count();
    let mut facts = labeled_list(FactTone::Plain, "steps", run.steps.iter().filter_map(line));
    facts.push(Fact::with_tone(FactTone::Dim, "", format!("{} remaining", pluralize(pending, "step"))));
    facts.push(Fact::with_tone(
        FactTone::Dim,
        "take over",
        format!("{} requests a handover", pitstop_domain::cmd!("pitstop runs handover {}", run.id)),
    ));

    facts.push(Fact::with_tone(
        FactTone::Dim,
        "",
        format!("{} if the holder is gone", pitstop_domain::cmd!("pitstop runs resume {}", run.id)),
    ));
    facts
}

/// Lists the nodes that runs have cordoned, according to their annotations.
fn cordoned_node_facts(model: &Model) -> Vec<Fact> {
    let lines = model.known.cluster.nodes.values().filter_map(|row| {
        let note = row.cordon.as_ref().filter(|note| note.run.is_some())?;
        let run = note.run.as_ref().map(|run| format!(", run {run}")).unwrap_or_default();
        let since = note.since.map(|since| format!(", {}", format_ago(model, since))).unwrap_or_default();
        let reason = note.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        Some(format!("{} cordoned by {}{run}{since}{reason}", row.name, note.holder))
    });
    labeled_list(FactTone::Plain, "nodes", lines)
}
