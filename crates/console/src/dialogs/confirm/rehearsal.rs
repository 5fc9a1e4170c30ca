//! Simulates a requested run on a copy of the cluster: builds the `pitstop rehearse` arguments and summarizes
//! the result.

use crate::model::Model;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::time::format_rounded;
use pitstop_domain::{DrainOptions, Rehearsal, Request, RollAction};

/// Returns the dialog line with the simulation's result, or with the key that starts it.
pub fn simulation_fact(model: &Model, request: &Request) -> Option<Fact> {
    let args = rehearse_args(request)?;
    let cached = model.simulation.as_ref().filter(|(cached, _)| *cached == args);
    Some(match cached.map(|(_, outcome)| outcome) {
        None => Fact::with_tone(FactTone::Dim, "simulate", "press r to simulate this run"),
        Some(None) => Fact::plain("simulate", "running the simulation…"),
        Some(Some(Err(failure))) => Fact::with_tone(FactTone::Attention, "simulated", failure.to_line()),
        Some(Some(Ok(rehearsal))) => result_fact(rehearsal),
    })
}

fn result_fact(rehearsal: &Rehearsal) -> Fact {
    let simulation = &rehearsal.play;
    let duration = format_rounded(rehearsal.median);
    let block = simulation
        .blocks
        .iter()
        .find(|block| !block.ended)
        .map(|block| format!("blocked by PDB {}", block.budget));

    let intervention = simulation.person.first().map(|entry| entry.why.clone());
    let pod =
        simulation.unplaced.iter().find(|pod| !pod.ended).map(|pod| format!("{} is unschedulable", pod.pod));
    let problem = block.or(intervention).or(pod);
    match problem {
        None if simulation.is_smooth() => {
            Fact::with_tone(FactTone::Good, "simulated", format!("{duration}, no blocked pods"))
        }
        problem => {
            let reason = problem.unwrap_or_else(|| "the run failed".to_owned());
            Fact::with_tone(FactTone::Bad, "simulated", format!("will not finish: {reason}"))
        }
    }
}

/// Returns the arguments to `pitstop` that simulate `request`, or `None` if it cannot be simulated.
pub fn rehearse_args(request: &Request) -> Option<Vec<String>> {
    if !request.kind.rules().drains {
        return None;
    }

    let mut args = vec!["rehearse".to_owned(), request.kind.to_string()];
    match request.roll.as_ref().map(|roll| &roll.action) {
        Some(RollAction::Command(_)) => return None,
        Some(RollAction::Upgrade(upgrade)) => {
            args = ["rehearse", "upgrade", "--to"].map(str::to_owned).into();
            args.push(upgrade.to.to_string());
        }
        Some(action @ RollAction::DrainOnly) => args.extend(["--action".to_owned(), action.to_string()]),
        Some(RollAction::Reboot) | None => {}
    }
    args.extend(request.nodes.iter().map(ToString::to_string));

    let plain = DrainOptions { pod_selector: String::new(), wait: None, ..request.drain.clone() };
    args.extend(plain.flags().split_whitespace().map(str::to_owned));
    if !request.drain.pod_selector.is_empty() {
        args.push(format!("--pod-selector={}", request.drain.pod_selector));
    }
    args.extend(request.drain.wait_args(None));

    if request.outage {
        args.push("--accept-outage".to_owned());
    }
    Some(args)
}
