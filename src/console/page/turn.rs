//! The details page for one node's progress in a rolling update, followed by the node's own details.

use super::{ago, list, node};
use crate::console::dialog::{Fact, FactTone};
use crate::console::model::Model;
use crate::domain::ids::NodeName;
use crate::domain::rolling_update::{Track, TurnPhase};
use crate::domain::time::brief;

/// Returns the lines of the page, or `None` if the rolling update does not track the node.
pub(super) fn facts(model: &Model, name: &NodeName) -> Option<Vec<Fact>> {
    let rolling_update = &model.watch.rolling_update;
    let track = rolling_update.track(name)?;
    let now = model.now;
    let tone = match track.phase {
        TurnPhase::Failed => FactTone::Bad,
        TurnPhase::Done => FactTone::Good,
        phase if phase.is_at_work() => FactTone::Attention,
        _ => FactTone::Plain,
    };
    let mut facts = vec![Fact::toned(tone, "phase", state(track, model))];
    let waits = rolling_update.waits_for(track, now);
    if !waits.is_empty() {
        facts.push(Fact::plain(if track.phase == TurnPhase::Done { "changed" } else { "waits" }, waits));
    }
    facts.extend(block(track, model));
    if let Some(entered) = track.entered.filter(|_| track.phase.is_in_turn()) {
        facts.push(Fact::plain("turn began", ago(model, entered)));
    }
    facts.extend(track.took.map(|took| Fact::plain("turn took", brief(took))));
    let usual = |phase: TurnPhase| {
        let usual = rolling_update.usual(phase);
        usual
            .map(|(median, slow)| format!(", usually {}, slow {}", brief(median), brief(slow)))
            .unwrap_or_default()
    };
    let spent = track.spent.iter();
    facts.extend(list(
        FactTone::Plain,
        "took",
        spent.map(|(phase, span)| format!("{phase} {}{}", brief(*span), usual(*phase))),
    ));
    facts.extend(track.replaces.iter().map(|old| Fact::plain("replaces", old.as_str())));
    if track.flaps > 0 {
        let words = format!("{} times not Ready without a reason", track.flaps);
        facts.push(Fact::toned(FactTone::Attention, "flaps", words));
    }
    let lines = rolling_update.timeline.iter().filter(|line| line.node.as_ref() == Some(name));
    facts.extend(list(
        FactTone::Dim,
        "so far",
        lines.map(|line| format!("{}: {}", ago(model, line.at), line.text)),
    ));
    facts.push(Fact::plain("", ""));
    match model.known.cluster.nodes.get(name) {
        Some(row) => facts.extend(node::facts(model, row)),
        None => facts.push(Fact::toned(FactTone::Attention, "node", "its Node object is removed")),
    }
    Some(facts)
}

fn state(track: &Track, model: &Model) -> String {
    let span = brief(track.in_phase(model.now));
    match track.phase {
        TurnPhase::Draining => format!("draining {}/{} for {span}", track.load.gone(), track.load.total),
        TurnPhase::Waiting => "waiting for its turn".to_owned(),
        phase => format!("{phase} for {span}"),
    }
}

fn block(track: &Track, model: &Model) -> Vec<Fact> {
    let Some(block) = &track.load.block else { return Vec::new() };
    let since = ago(model, block.since);
    let mut facts = vec![Fact::toned(FactTone::Bad, "block", format!("{}, since {since}", block.words()))];
    facts.extend(
        block.never.iter().map(|why| Fact::toned(FactTone::Bad, "", format!("Waiting does not help: {why}"))),
    );
    facts.extend(list(FactTone::Attention, "holds", block.pods.iter().map(ToString::to_string)));
    facts.push(Fact::plain("ways out", "B"));
    facts
}
