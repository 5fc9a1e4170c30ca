//! Simulates a requested run on a copy of the cluster: builds the `pitstop rehearse` arguments and summarizes the
//! result.

use super::{Fact, FactTone};
use crate::console::model::Model;
use crate::domain::config::DrainOptions;
use crate::domain::guard::Request;
use crate::domain::rehearsal::Rehearsal;
use crate::domain::roll::RollAction;
use crate::domain::time::spoken;

/// Returns the dialog line with the simulation's result, or with the key that starts it.
pub fn fact(model: &Model, request: &Request) -> Option<Fact> {
    let words = words(request)?;
    let known = model.rehearsed.as_ref().filter(|(known, _)| *known == words);
    Some(match known.map(|(_, outcome)| outcome) {
        None => Fact::toned(FactTone::Dim, "rehearse", "r try it on a copy of the cluster"),
        Some(None) => Fact::plain("rehearse", "trying it on a copy of the cluster …"),
        Some(Some(Err(report))) => Fact::toned(FactTone::Attention, "rehearsed", report.line()),
        Some(Some(Ok(rehearsal))) => told(rehearsal),
    })
}

fn told(rehearsal: &Rehearsal) -> Fact {
    let play = &rehearsal.play;
    let took = spoken(rehearsal.median);
    let block = play.blocks.iter().find(|block| !block.ended).map(|block| format!("{} blocks", block.budget));
    let person = play.person.first().map(|one| one.why.clone());
    let pod = play.unplaced.iter().find(|pod| !pod.ended).map(|pod| format!("{} never gets a node", pod.pod));
    let trouble = block.or(person).or(pod);
    match trouble {
        None if play.is_smooth() => {
            Fact::toned(FactTone::Good, "rehearsed", format!("{took}, no pod blocks it"))
        }
        trouble => {
            let words = trouble.unwrap_or_else(|| "it failed".to_owned());
            Fact::toned(FactTone::Bad, "rehearsed", format!("stops: {words}"))
        }
    }
}

/// Returns the arguments to `pitstop` that simulate `request`, or `None` if it cannot be simulated.
pub fn words(request: &Request) -> Option<Vec<String>> {
    if !request.kind.rules().drains {
        return None;
    }
    let mut words = vec!["rehearse".to_owned(), request.kind.to_string()];
    match request.roll.as_ref().map(|roll| &roll.action) {
        Some(RollAction::Command(_)) => return None,
        Some(RollAction::Upgrade(upgrade)) => {
            words = ["rehearse", "upgrade", "--to"].map(str::to_owned).into();
            words.push(upgrade.to.to_string());
        }
        Some(action @ RollAction::DrainOnly) => words.extend(["--action".to_owned(), action.to_string()]),
        Some(RollAction::Reboot) | None => {}
    }
    words.extend(request.nodes.iter().map(ToString::to_string));
    let plain = DrainOptions { pod_selector: String::new(), ..request.drain.clone() };
    words.extend(plain.flags().split_whitespace().map(str::to_owned));
    if !request.drain.pod_selector.is_empty() {
        words.push(format!("--pod-selector={}", request.drain.pod_selector));
    }
    if request.outage {
        words.push("--accept-outage".to_owned());
    }
    Some(words)
}
