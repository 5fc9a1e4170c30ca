//! The details page for one node's progress in a rolling update, followed by the node's own details.

use super::{format_ago, node};
use crate::model::Model;
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::observe::watched_update::NodePhase;
use pitstop_domain::{NodeName, NodeTracker};

/// Returns the lines of the page, or `None` if the rolling update does not track the node.
pub(super) fn facts(model: &Model, name: &NodeName) -> Option<Vec<Fact>> {
    let rolling_update = &model.watch.update;
    let track = rolling_update.track(name)?;
    let now = model.now;
    let tone = match track.phase {
        NodePhase::Failed => FactTone::Bad,
        NodePhase::Done => FactTone::Good,
        phase if phase.is_active() => FactTone::Attention,
        _ => FactTone::Plain,
    };

    let mut facts = vec![Fact::with_tone(tone, "phase", describe_phase(track, model))];
    let waits = rolling_update.status_detail(track, now);
    if !waits.is_empty() {
        facts
            .push(Fact::plain(if track.phase == NodePhase::Done { "changed" } else { "waiting for" }, waits));
    }
    facts.extend(block_facts(track, model));

    if let Some(entered) = track.entered.filter(|_| track.phase.is_unfinished()) {
        facts.push(Fact::plain("started", format_ago(model, entered)));
    }
    facts.extend(track.took.map(|took| Fact::plain("duration", format_duration(took))));

    let typical = |phase: NodePhase| {
        let typical = rolling_update.timings.phase_duration(phase);
        typical
            .map(|(median, slow)| {
                format!(", typically {}, slow {}", format_duration(median), format_duration(slow))
            })
            .unwrap_or_default()
    };

    let spent = track.spent.iter();
    facts.extend(labeled_list(
        FactTone::Plain,
        "phases",
        spent.map(|(phase, duration)| format!("{phase} {}{}", format_duration(*duration), typical(*phase))),
    ));
    facts.extend(track.replaces.iter().map(|old| Fact::plain("replaces", format!("probably {old}"))));

    if track.flaps > 0 {
        let text = format!("unexpectedly NotReady {} times", track.flaps);
        facts.push(Fact::with_tone(FactTone::Attention, "flaps", text));
    }

    let lines = rolling_update.timeline.iter().filter(|line| line.node.as_ref() == Some(name));
    facts.extend(labeled_list(
        FactTone::Dim,
        "timeline",
        lines.map(|line| format!("{}: {}", format_ago(model, line.at), line.text)),
    ));
    facts.push(Fact::plain("", ""));

    match model.known.cluster.nodes.get(name) {
        Some(row) => facts.extend(node::facts(model, row)),
        None => facts.push(Fact::with_tone(FactTone::Attention, "node", "Node object deleted")),
    }
    Some(facts)
}

fn describe_phase(track: &NodeTracker, model: &Model) -> String {
    let duration = format_duration(track.time_in_phase(model.now));
    match track.phase {
        NodePhase::Draining => {
            format!("draining {}/{} for {duration}", track.load.evicted(), track.load.total)
        }
        NodePhase::Waiting => "pending".to_owned(),
        phase => format!("{phase} for {duration}"),
    }
}

fn block_facts(track: &NodeTracker, model: &Model) -> Vec<Fact> {
    let Some(block) = &track.load.block else { return Vec::new() };
    let since = format_ago(model, block.since);
    let mut facts =
        vec![Fact::with_tone(FactTone::Bad, "blocked", format!("{} (since {since})", block.describe()))];
    facts.extend(
        block
            .permanent_reason
            .iter()
            .map(|reason| Fact::with_tone(FactTone::Bad, "", format!("Waiting will not help: {reason}"))),
    );

    facts.extend(labeled_list(
        FactTone::Attention,
        "blocked pods",
        block.pods.iter().map(ToString::to_string),
    ));
    facts.push(Fact::plain("remedies", "B"));
    facts
}
