//! The nodes pane.

use super::{About, Column, Fit};
use crate::console::cell::{Cell, Shown, Tone, or_none, say, since};
use crate::console::model::Model;
use crate::console::phase::{NodePhase, booted, late, node_phase};
use crate::domain::etcd::MemberRow;
use crate::domain::feed::{KeptTable, Source};
use crate::domain::host::Need;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::time::{Stamp, age, brief, clock};
use std::time::Duration;

const OLD: Duration = Duration::from_mins(10);

type Of = Column<NodeRow>;

/// The columns of the node table.
pub const COLUMNS: &[Of] = &[
    Of::new("NAME", Fit::name(14, 48), |_, row| say(Tone::Strong, row.name.as_str()))
        .found(&["name", "node"], |_, row| vec![row.name.to_string()])
        .sorted(|_, _| (0, String::new())),
    Of::new("STATE", Fit::whole(0), |model, row| state(model, row).cell())
        .found(&["state"], |model, row| {
            let phase = node_phase(model, row);
            let also = [(row.cordoned, "cordoned"), (phase.is_down(), "down")];
            let also = also.into_iter().filter(|(is_so, _)| *is_so).map(|(_, word)| word);
            also.chain([phase.word()]).map(str::to_owned).collect()
        })
        .sorted(|model, row| (node_phase(model, row).urgency().into(), String::new())),
    Of::new("ROLES", Fit::cut(4, 13, 24), |model, row| {
        or_none(model.glyphs(), Tone::Text, row.roles.join(","))
    })
    .found(&["roles", "role"], |_, row| row.roles.clone())
    .sorted(|_, row| ((!row.is_control_plane()).into(), String::new())),
    Of::new("ETCD", Fit::whole(2), etcd).found(&["etcd"], |model, row| {
        let member = model.known.cluster.etcd.as_ref().and_then(|etcd| etcd.on_node(&row.name));
        member
            .map(|member| if member.is_leader() { "leader" } else { "voter" }.to_owned())
            .into_iter()
            .collect()
    }),
    Of::new("PODS", Fit::right(1), pods).found(&["pods"], |_, _| Vec::new()).sorted(|model, row| {
        let count = pods_on(model, &row.name).and_then(|count| i64::try_from(count).ok());
        (count.map_or(i64::MAX, |count| -count), String::new())
    }),
    Of::new("BOOTED", Fit::right(6), |model, row| since(model.glyphs(), booted(model, row), model.now))
        .found(&["boot"], |_, _| Vec::new())
        .sorted(|model, row| latest(booted(model, row))),
    Of::new("VERSION", Fit::whole(5), |model, row| or_none(model.glyphs(), Tone::Text, &*row.version))
        .found(&["version"], |_, row| {
            vec![row.version.clone(), row.version.trim_start_matches('v').to_owned()]
        })
        .sorted(|_, row| (0, row.version.clone())),
    Of::new("REBOOT", Fit::whole(3), need),
    Of::new("NOTES", Fit::cut(3, 16, 90), notes).found(&["pressure"], |_, row| row.pressure.clone()),
    // Left blank because it would seem to contradict BOOTED. The node's page shows the age.
    Of::new("AGE", Fit::right(8), |_, _| Cell::new())
        .found(&["age"], |_, _| Vec::new())
        .sorted(|_, row| latest(row.created)),
    Of::new("KERNEL", Fit::cut(9, 16, 26), |model, row| or_none(model.glyphs(), Tone::Muted, &*row.kernel))
        .found(&["kernel"], |_, row| vec![row.kernel.clone()]),
    Of::new("OS", Fit::cut(10, 20, 28), |model, row| or_none(model.glyphs(), Tone::Muted, &*row.os_image))
        .found(&["os"], |_, row| vec![row.os_image.clone()]),
];

/// Counts the nodes that are down, cordoned or marked.
pub(super) fn about(model: &Model) -> About<'_> {
    let known = &model.known;
    let count = |is_it: fn(&NodePhase, &NodeRow) -> bool| {
        known.cluster.nodes.values().filter(|row| is_it(&node_phase(model, row), row)).count()
    };
    let mut counts = Vec::new();
    for (number, word, tone) in [
        (count(|phase, _| phase.is_down()), "down", Tone::Bad),
        (count(|_, row| row.cordoned), "cordoned", Tone::Warn),
        (model.lists.nodes.marked.len(), "marked", Tone::Accent),
    ] {
        if number > 0 {
            counts.push((tone, format!("{number} {word}")));
        }
    }
    About {
        source: Source::Api,
        table: Some((KeptTable::Nodes, known.cluster.nodes.len())),
        counts,
        empty: "no nodes",
        below: None,
    }
}

/// Returns a key that sorts the newest times first and unknown times last.
fn latest(at: Option<Stamp>) -> (i64, String) {
    (at.map_or(i64::MAX, |at| -at.0), String::new())
}

/// Returns the number of pods bound to a node, or `None` if the pods are not loaded. Finished pods are included.
pub fn pods_on(model: &Model, node: &NodeName) -> Option<usize> {
    let known = &model.known;
    known.cluster.has(KeptTable::Pods).then(|| known.cluster.pods().on(node).len())
}

fn state(model: &Model, row: &NodeRow) -> Shown {
    let glyphs = model.glyphs();
    let also = if row.cordoned { ", cordoned" } else { "" };
    let span =
        |since: Option<Stamp>| since.map(|at| format!(" {}", age(model.now.since(at)))).unwrap_or_default();
    match node_phase(model, row) {
        NodePhase::Ready => Shown::new(glyphs.good, "Ready", Tone::Good),
        NodePhase::Cordoned => Shown::new(glyphs.cordoned, "Cordoned", Tone::Warn),
        NodePhase::Draining { total: 0, .. } => Shown::new(glyphs.draining, "Draining", Tone::Busy),
        NodePhase::Draining { done, total } => {
            let is_held = model.run_on(&row.name).is_some_and(|run| model.held.contains_key(&run.op));
            let tone = if is_held { Tone::Warn } else { Tone::Busy };
            Shown::new(glyphs.draining, format!("Draining {done}/{total}"), tone)
        }
        NodePhase::Rebooting(since) => {
            Shown::new(glyphs.rebooting, format!("Rebooting {}", clock(model.now.since(since))), Tone::Busy)
        }
        NodePhase::NotReady(since) => {
            Shown::new(glyphs.bad, format!("NotReady{}{also}", span(since)), Tone::Bad)
        }
        NodePhase::Unknown(since) => Shown::new(glyphs.bad, format!("down{}{also}", span(since)), Tone::Bad),
    }
}

fn pods(model: &Model, row: &NodeRow) -> Cell {
    match (pods_on(model, &row.name), row.pod_capacity) {
        (None, _) => say(Tone::Unknown, model.glyphs().unknown),
        (Some(count), Some(most)) => say(Tone::Text, format!("{count}/{most}")),
        (Some(count), None) => say(Tone::Text, count.to_string()),
    }
}

/// Shows the role of the node's etcd member, or its health if it has a problem. Empty if the node has no member.
fn etcd(model: &Model, row: &NodeRow) -> Cell {
    let Some(view) = &model.known.cluster.etcd else {
        return if row.is_control_plane() { say(Tone::Unknown, model.glyphs().unknown) } else { Cell::new() };
    };
    let members = || view.clusters().filter_map(|cluster| Some((cluster, cluster.on_node(&row.name)?)));
    let is_ill = |member: &MemberRow| !member.health.is_healthy() || member.is_behind();
    let ill = members().find(|(_, member)| is_ill(member));
    match ill.or_else(|| members().next()) {
        Some((_, member)) if is_ill(member) => super::etcd::health(model, member).cell(),
        Some((cluster, member)) => super::etcd::role(cluster.is_led_by(member), member),
        None => Cell::new(),
    }
}

/// Shows whether the host needs a reboot. Empty until a check has been requested.
fn need(model: &Model, row: &NodeRow) -> Cell {
    let (known, glyphs) = (&model.known, model.glyphs());
    if known.asked_need.contains(&row.name) {
        return say(Tone::Unknown, "asking");
    }
    let Some(told) = known.needs.get(&row.name) else {
        let is_asked = !known.needs.is_empty() || !known.asked_need.is_empty();
        return if is_asked { say(Tone::Unknown, glyphs.unknown) } else { Cell::new() };
    };
    let age = model.now.since(told.at);
    let old = if age >= OLD { format!(" {}", brief(age)) } else { String::new() };
    match &told.need {
        Need::Needed(_) => say(Tone::Warn, format!("{} needed{old}", glyphs.warn)),
        Need::NotNeeded => say(Tone::Text, format!("no{old}")),
        Need::Unknown(_) => say(Tone::Unknown, format!("{} unknown{old}", glyphs.unknown)),
    }
}

fn notes(model: &Model, row: &NodeRow) -> Cell {
    let glyphs = model.glyphs();
    let mut notes = Vec::new();
    if !row.pressure.is_empty() {
        notes.push((Tone::Warn, format!("{} {} pressure", glyphs.warn, row.pressure.join(", "))));
    }
    if let Some(note) = &row.cordon {
        let since =
            note.since.map(|since| format!(" {} ago", age(model.now.since(since)))).unwrap_or_default();
        let reason = note.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        notes.push((Tone::Text, format!("by {}{since}{reason}", note.holder)));
    }
    for mark in &row.foreign_locks {
        notes.push((if mark.meaning.is_in_use() { Tone::Warn } else { Tone::Muted }, mark.to_string()));
    }
    // Report a late heartbeat even while the node is still Ready.
    if let Some(age) = late(model, row) {
        notes.push((Tone::Unknown, format!("{} no heartbeat for {}", glyphs.unknown, brief(age))));
    }
    let gaps = notes.len().saturating_sub(1);
    notes.iter_mut().take(gaps).for_each(|(_, text)| text.push_str("  "));
    notes
}
