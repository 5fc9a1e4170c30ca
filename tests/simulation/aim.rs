//! Plays a case without faults, and aims its faults at the steps and writes that occurred.
//!
//! A short interval, such as that in which a PDB is relaxed, is then hit as often as a long one.

use crate::case::{
    Case, Cluster, Fault, FrontEnd, Invocation, Mess, ScheduledFault, Target, Trigger, Written,
};
use crate::harness::dice::Dice;
use crate::harness::play::play;
use std::collections::BTreeSet;
use std::time::Duration;

/// The triggers that a process has reached, each with its time.
pub type Trace = Vec<(Trigger, Duration)>;

/// Replaces each [`Trigger::Anywhere`] of `case`.
pub fn aim(mut case: Case) -> Case {
    let mut faults = case.processes.iter().flat_map(|process| &process.faults);
    if !faults.any(|fault| fault.at == Trigger::Anywhere) {
        return case;
    }

    let trace = play(&without_faults(&case)).trace;
    let mut dice = Dice::new(!case.seed);
    for fault in case.processes.iter_mut().flat_map(|process| &mut process.faults) {
        if fault.at == Trigger::Anywhere {
            *fault = schedule(fault.fault, &trace, &mut dice);
        }
    }
    case
}

/// Every front end makes the same steps and changes, and `--yes` is the cheapest to play.
fn without_faults(case: &Case) -> Case {
    let first = &case.processes[0];
    let needs_user = first.command.starts_with("move") || case.cluster.mess == Some(Mess::TightBudget);
    let front_end = if needs_user { first.front_end } else { FrontEnd::Yes };
    let process = Invocation { front_end, faults: Vec::new(), ..first.clone() };
    Case {
        cluster: Cluster { has_twin: false, ..case.cluster.clone() },
        processes: vec![process],
        ..case.clone()
    }
}

fn schedule(fault: Fault, trace: &Trace, dice: &mut Dice) -> ScheduledFault {
    let fails_write = matches!(fault, Fault::Requests { target: Target::Writes, .. });
    if (fails_write || dice.chance(30))
        && let Some(at) = pick_write(trace, dice)
    {
        // A delay of 2ms falls between the request and its response.
        let after_ms = if fails_write { 0 } else { dice.pick(&[0, 2]) };
        return ScheduledFault { at, after_ms, fault };
    }

    let (at, after_ms) = pick_step(trace, dice).unwrap_or((Trigger::Start, 0));
    ScheduledFault { at, after_ms, fault }
}

/// Picks the kind of object first, or the renewals of the lock would outnumber all other writes.
fn pick_write(trace: &Trace, dice: &mut Dice) -> Option<Trigger> {
    let mut writes = Vec::new();
    for (trigger, _) in trace {
        if let Trigger::WriteTo(object, count) = *trigger {
            writes.push((object, count));
        }
    }
    let objects: BTreeSet<Written> = writes.iter().map(|(object, _)| *object).collect();
    if objects.is_empty() {
        return None;
    }

    let object = dice.pick(&Vec::from_iter(objects));
    writes.retain(|(other, _)| *other == object);
    Some(Trigger::WriteTo(object, dice.pick(&writes).1))
}

/// Returns a step, and a delay in milliseconds that falls within it.
fn pick_step(trace: &Trace, dice: &mut Dice) -> Option<(Trigger, u64)> {
    let mut end = trace.last()?.1;
    let mut steps = Vec::new();
    for (step, start) in trace.iter().rev().filter(|(trigger, _)| matches!(trigger, Trigger::Step(..))) {
        steps.push((*step, u64::try_from(end.saturating_sub(*start).as_millis()).expect("a short step")));
        end = *start;
    }
    if steps.is_empty() {
        return None;
    }

    // Half of the faults treat all steps alike, and half treat all moments alike.
    let (step, length) = if dice.chance(50) {
        dice.pick(&steps)
    } else {
        dice.pick_weighted(&steps, |(_, length)| length + 1)
    };
    let delay = if dice.chance(40) { dice.pick(&[0, 4, 20]) } else { dice.up_to(length) };
    Some((step, delay))
}
