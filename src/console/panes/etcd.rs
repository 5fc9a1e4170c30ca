//! The etcd members pane.

use super::{About, Column, Fit};
use crate::console::cell::{Cell, Shown, Tone, say};
use crate::console::model::Model;
use crate::console::phase::{quorum_summary, quorum_tone};
use crate::domain::etcd::{EtcdView, MemberHealth, MemberRow, MemberStatus};
use crate::domain::feed::Source;
use crate::domain::text::bytes;
use crate::domain::time::brief;

type Of = Column<MemberRow>;

/// The columns of the member table.
pub const COLUMNS: &[Of] = &[
    Of::new("MEMBER", Fit::name(10, 32), |model, row| say(Tone::Strong, name(model, row)))
        .found(&["name", "node"], |_, row| {
            row.node.iter().map(ToString::to_string).chain([row.name.clone()]).collect()
        })
        .sorted(|_, _| (0, String::new())),
    Of::new("ROLE", Fit::whole(1), |model, row| {
        role(cluster(model, row).is_some_and(|cluster| cluster.is_led_by(row)), row)
    })
    .found(&["role"], |_, row| {
        let word = match (row.is_leader(), row.learner) {
            (true, _) => "leader",
            (_, true) => "learner",
            _ => "follower",
        };
        vec![word.to_owned()]
    }),
    Of::new("HEALTH", Fit::whole(0), |model, row| health(model, row).cell())
        .found(&["state"], |model, row| vec![health(model, row).word])
        .sorted(|_, row| {
            let urgency = match &row.health {
                MemberHealth::Silent(_) | MemberHealth::Unstarted => 0,
                MemberHealth::Unhealthy(_) => 1,
                MemberHealth::Healthy if row.is_behind() => 2,
                MemberHealth::Healthy => 3,
            };
            (urgency, String::new())
        }),
    Of::new("LAG", Fit::right(3), |model, row| match row.lag {
        None => say(Tone::Unknown, model.glyphs().unknown),
        Some(lag) => say(if row.is_behind() { Tone::Warn } else { Tone::Text }, lag.to_string()),
    })
    .found(&["lag"], |_, _| Vec::new())
    .sorted(|_, row| most(row.lag)),
    Of::new("DB", Fit::right(5), |model, row| told(model, row, |status| bytes(status.db_size)))
        .found(&["size"], |_, _| Vec::new())
        .sorted(|_, row| most(row.status.as_ref().map(|status| status.db_size))),
    Of::new("IN USE", Fit::right(6), |model, row| told(model, row, |status| bytes(status.db_in_use))),
    Of::new("TERM", Fit::right(8), |model, row| {
        told(model, row, |status| if status.term == 0 { "?".to_owned() } else { status.term.to_string() })
    }),
    Of::new("ANSWERS", Fit::right(7), |model, row| told(model, row, |status| brief(status.latency)))
        .found(&["latency"], |_, _| Vec::new())
        .sorted(|_, row| {
            most(row.status.as_ref().and_then(|status| u64::try_from(status.latency.as_nanos()).ok()))
        }),
    Of::new("VERSION", Fit::whole(9), |model, row| told(model, row, |status| status.version.clone()))
        .found(&["version"], |_, row| row.status.iter().map(|status| status.version.clone()).collect())
        .sorted(|_, row| (0, row.status.as_ref().map(|status| status.version.clone()).unwrap_or_default())),
    Of::new("NOTES", Fit::cut(2, 24, 90), |_, row| {
        let tone = if row.health.is_healthy() { Tone::Warn } else { Tone::Bad };
        say(tone, [row.concerns(), row.advice()].concat().join("; "))
    }),
];

/// Summarizes the quorum and any cluster-wide problem.
pub(super) fn about(model: &Model) -> About<'_> {
    let view = model.known.cluster.etcd.as_ref();
    let margin = quorum_summary(model, false).map(|words| (quorum_tone(model), words));
    let access = view.map_or("", |view| view.access.as_str());
    About {
        source: Source::Etcd,
        table: None,
        counts: margin.into_iter().collect(),
        empty: if access.is_empty() { "no members found" } else { access },
        below: view.and_then(|view| view.clusters().find_map(trouble)),
    }
}

fn trouble(view: &EtcdView) -> Option<String> {
    let alarm = || view.alarms().first().map(|alarm| alarm.words(&view.name_of(alarm.member)));
    let is_leaderless = !view.members.is_empty() && !view.is_silent() && view.leader().is_none();
    let known = view.disagreement.clone().or_else(|| view.unseen.clone()).or_else(alarm);
    known.or_else(|| is_leaderless.then(|| view.leaderless()))
}

/// Returns a key that sorts the largest values first and unknown values last.
fn most(number: Option<u64>) -> (i64, String) {
    (number.map_or(i64::MAX, |number| -i64::try_from(number).unwrap_or(i64::MAX)), String::new())
}

fn told(model: &Model, row: &MemberRow, get: fn(&MemberStatus) -> String) -> Cell {
    let tone = if row.speaks() { Tone::Text } else { Tone::Muted };
    row.status.as_ref().map_or_else(|| say(Tone::Muted, model.glyphs().none), |status| say(tone, get(status)))
}

fn name(model: &Model, row: &MemberRow) -> String {
    let cluster = cluster(model, row).map(|cluster| cluster.name.as_str()).unwrap_or_default();
    let name = match &row.node {
        Some(node) if node.as_str() == row.name => row.name.clone(),
        Some(node) => format!("{node} ({})", row.label()),
        None => row.label(),
    };
    if cluster.is_empty() { name } else { format!("{cluster} {name}") }
}

fn cluster<'m>(model: &'m Model, row: &MemberRow) -> Option<&'m EtcdView> {
    let mut clusters = model.known.cluster.etcd.iter().flat_map(|etcd| etcd.clusters());
    clusters.find(|cluster| cluster.members.iter().any(|member| member.id == row.id))
}

/// Returns a member's health. For an unreachable member, includes the time since it last responded.
pub(super) fn health(model: &Model, row: &MemberRow) -> Shown {
    let glyphs = model.glyphs();
    let answered = row.status.as_ref().map(|status| format!(" {}", brief(model.now.since(status.at))));
    match &row.health {
        MemberHealth::Healthy if row.is_behind() => Shown::new(glyphs.warn, "behind", Tone::Warn),
        MemberHealth::Healthy => Shown::new(glyphs.good, "healthy", Tone::Good),
        MemberHealth::Unhealthy(_) => Shown::new(glyphs.bad, "unhealthy", Tone::Bad),
        MemberHealth::Silent(_) => {
            Shown::new(glyphs.bad, format!("silent{}", answered.unwrap_or_default()), Tone::Bad)
        }
        MemberHealth::Unstarted => Shown::new(glyphs.bad, "not started", Tone::Bad),
    }
}

/// Returns a cell that shows whether a member is the leader, a learner or a voter.
pub(super) fn role(leads: bool, row: &MemberRow) -> Cell {
    match (leads, row.learner) {
        (true, _) => say(Tone::Strong, "leader"),
        (_, true) => say(Tone::Warn, "learner"),
        _ => say(Tone::Text, "voter"),
    }
}
