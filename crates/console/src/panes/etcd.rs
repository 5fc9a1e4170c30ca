//! The etcd members pane.

use super::{Column, ColumnWidth, PaneSummary};
use crate::model::Model;
use crate::status::no_etcd::NoEtcd;
use crate::status::phase::{planned_outage, quorum_summary, quorum_tone};
use crate::widgets::cell::{Cell, StatusBadge, Tone, text_cell};
use pitstop_domain::base::text::{format_bytes, pluralize};
use pitstop_domain::base::time::{format_age, format_duration};
use pitstop_domain::cluster::etcd::history::HealthMark;
use pitstop_domain::{EtcdView, MemberHealth, MemberRow, MemberStatus, Source};
use std::time::Duration;

const STRIP_WIDTH: u32 = 15;

type MemberColumn = Column<MemberRow>;

/// The columns of the member table.
pub const COLUMNS: &[MemberColumn] = &[
    MemberColumn::new("MEMBER", ColumnWidth::name(10, 32), |model, row| {
        text_cell(Tone::Strong, display_name(model, row))
    })
    .filter_by(&["name", "node"], |_, row| {
        row.node.iter().map(ToString::to_string).chain([row.name.clone()]).collect()
    })
    .sort_by(|_, _| (0, String::new())),
    MemberColumn::new("ROLE", ColumnWidth::fit_content(1).steady(6), |model, row| {
        role_cell(cluster_of(model, row).is_some_and(|cluster| cluster.is_led_by(row)), row)
    })
    .filter_by(&["role"], |_, row| {
        let word = match (row.is_leader(), row.learner) {
            (true, _) => "leader",
            (_, true) => "learner",
            _ => "follower",
        };
        vec![word.to_owned()]
    }),
    MemberColumn::new("HEALTH", ColumnWidth::fit_content(0).steady(17), |model, row| {
        health_badge(model, row).cell()
    })
    .filter_by(&["state"], |model, row| vec![health_badge(model, row).label])
    .sort_by(|_, row| {
        let urgency = match &row.health {
            MemberHealth::Silent(_) | MemberHealth::Stopped(_) | MemberHealth::Unstarted => 0,
            MemberHealth::Unhealthy(_) => 1,
            MemberHealth::Healthy if row.is_lagging() => 2,
            MemberHealth::Healthy => 3,
        };
        (urgency, String::new())
    }),
    MemberColumn::new("LAST 5m", ColumnWidth::fit_content(2), history_cell),
    MemberColumn::new("UP", ColumnWidth::right_aligned(4).steady(6), uptime_cell),
    MemberColumn::new("LAG", ColumnWidth::right_aligned(3), |model, row| match row.lag {
        None => text_cell(Tone::Unknown, model.glyphs().unknown),
        Some(lag) => text_cell(if row.is_lagging() { Tone::Warn } else { Tone::Text }, lag.to_string()),
    })
    .filter_by(&["lag"], |_, _| Vec::new())
    .sort_by(|_, row| descending_key(row.lag)),
    MemberColumn::new("DB", ColumnWidth::right_aligned(5), |model, row| {
        status_cell(model, row, |status| format_bytes(status.db_size))
    })
    .filter_by(&["size"], |_, _| Vec::new())
    .sort_by(|_, row| descending_key(row.status.as_ref().map(|status| status.db_size))),
    MemberColumn::new("IN USE", ColumnWidth::right_aligned(6), |model, row| {
        status_cell(model, row, |status| format_bytes(status.db_in_use))
    }),
    MemberColumn::new("TERM", ColumnWidth::right_aligned(8), |model, row| {
        status_cell(
            model,
            row,
            |status| if status.term == 0 { "?".to_owned() } else { status.term.to_string() },
        )
    }),
    MemberColumn::new("LATENCY", ColumnWidth::right_aligned(7), |model, row| {
        status_cell(model, row, |status| format_duration(status.latency))
    })
    .filter_by(&["latency"], |_, _| Vec::new())
    .sort_by(|_, row| {
        descending_key(row.status.as_ref().and_then(|status| u64::try_from(status.latency.as_nanos()).ok()))
    }),
    MemberColumn::new("VERSION", ColumnWidth::fit_content(9), |model, row| {
        status_cell(model, row, |status| status.version.clone())
    })
    .filter_by(&["version"], |_, row| row.status.iter().map(|status| status.version.clone()).collect())
    .sort_by(|_, row| (0, row.status.as_ref().map(|status| status.version.clone()).unwrap_or_default())),
    MemberColumn::new("NOTES", ColumnWidth::flexible(3, 24, 90).steady(90), |model, row| {
        if expected_outage(model, row).is_some() {
            return text_cell(Tone::Muted, "expected");
        }
        let tone = if row.health.is_healthy() { Tone::Warn } else { Tone::Bad };
        text_cell(tone, [row.concerns(), row.advisories()].concat().join("; "))
    }),
];

/// Summarizes the quorum and any cluster-wide problem.
pub(super) fn summarize(model: &Model) -> PaneSummary<'_> {
    let view = model.known.cluster.etcd.as_ref();
    let margin = match NoEtcd::of(model) {
        Some(absence) => Some((Tone::Muted, absence.describe().to_owned())),
        None => quorum_summary(model, false).map(|text| (quorum_tone(model), text)),
    };
    let history = &model.known.etcd_history;
    let count = history.election_count();
    // A single election is routine.
    let tone = if history.unplanned_election_count() > 1 { Tone::Warn } else { Tone::Muted };
    let elections = (count > 0).then(|| (tone, pluralize(count, "election")));
    let access = view.map_or("", |view| view.access.as_str());
    PaneSummary {
        source: Source::Etcd,
        table: None,
        counts: margin.into_iter().chain(elections).collect(),
        empty_message: if access.is_empty() { "no members found" } else { access },
        footnote: view.and_then(|view| view.clusters().find_map(cluster_problem)),
        hint: None,
    }
}

/// Returns the number of rows that the pane needs for all members and any cluster-wide problem, or `None` if
/// there is no etcd to show.
pub fn row_count(model: &Model) -> Option<usize> {
    if NoEtcd::of(model).is_some() {
        return None;
    }
    let Some(view) = &model.known.cluster.etcd else { return Some(0) };
    Some(view.all_members().count() + usize::from(view.clusters().find_map(cluster_problem).is_some()))
}

/// Describes the work that explains why a member is not healthy, unless its outage has cost the quorum.
fn expected_outage(model: &Model, row: &MemberRow) -> Option<&'static str> {
    let is_harmless = !row.health.is_healthy() && !cluster_of(model, row)?.has_lost_quorum();
    planned_outage(model, row.node.as_ref().filter(|_| is_harmless)?)
}

fn cluster_problem(view: &EtcdView) -> Option<String> {
    let alarm = || view.alarms().first().map(|alarm| alarm.describe(&view.member_name(alarm.member)));
    let problem = view.disagreement.clone().or_else(|| view.unseen.clone()).or_else(alarm);
    problem.or_else(|| view.is_leaderless().then(|| "no leader; ! next steps".to_owned()))
}

/// Returns a key that sorts the largest values first and unknown values last.
fn descending_key(number: Option<u64>) -> (i64, String) {
    (number.map_or(i64::MAX, |number| -i64::try_from(number).unwrap_or(i64::MAX)), String::new())
}

fn status_cell(model: &Model, row: &MemberRow, get: fn(&MemberStatus) -> String) -> Cell {
    let tone = if row.is_responsive() { Tone::Text } else { Tone::Muted };
    row.status
        .as_ref()
        .map_or_else(|| text_cell(Tone::Muted, model.glyphs().none), |status| text_cell(tone, get(status)))
}

fn display_name(model: &Model, row: &MemberRow) -> String {
    let cluster = cluster_of(model, row).map(|cluster| cluster.name.as_str()).unwrap_or_default();
    let name = match &row.node {
        Some(node) if node.as_str() == row.name => row.name.clone(),
        Some(node) => format!("{node} ({})", row.label()),
        None => row.label(),
    };
    if cluster.is_empty() { name } else { format!("{cluster} {name}") }
}

fn cluster_of<'m>(model: &'m Model, row: &MemberRow) -> Option<&'m EtcdView> {
    let mut clusters = model.known.cluster.etcd.iter().flat_map(|etcd| etcd.clusters());
    clusters.find(|cluster| cluster.members.iter().any(|member| member.id == row.id))
}

/// Returns a member's health. For an unreachable member, includes the time since it last responded.
pub(super) fn health_badge(model: &Model, row: &MemberRow) -> StatusBadge {
    let glyphs = model.glyphs();
    if let Some(activity) = expected_outage(model, row) {
        return StatusBadge::new(glyphs.rebooting, activity, Tone::Busy);
    }

    let last_response =
        row.status.as_ref().map(|status| format!(" {}", format_duration(model.now.since(status.at))));
    match &row.health {
        MemberHealth::Healthy if row.is_lagging() => StatusBadge::new(glyphs.warn, "lagging", Tone::Warn),
        MemberHealth::Healthy => match time_since_return(model, row) {
            Some(age) => StatusBadge::new(glyphs.warn, format!("back for {}", format_age(age)), Tone::Warn),
            None => StatusBadge::new(glyphs.good, "healthy", Tone::Good),
        },
        MemberHealth::Unhealthy(_) => StatusBadge::new(glyphs.bad, "unhealthy", Tone::Bad),
        MemberHealth::Silent(_) if row.access_failure().is_some() => {
            StatusBadge::new(glyphs.unknown, "no access", Tone::Unknown)
        }
        MemberHealth::Stopped(_) => {
            StatusBadge::new(glyphs.bad, format!("down{}", last_response.unwrap_or_default()), Tone::Bad)
        }
        MemberHealth::Silent(_) => StatusBadge::new(
            glyphs.bad,
            format!("unreachable{}", last_response.unwrap_or_default()),
            Tone::Bad,
        ),
        MemberHealth::Unstarted => StatusBadge::new(glyphs.bad, "not started", Tone::Bad),
    }
}

/// Returns a cell that shows whether a member is the leader, a learner or a voter.
pub(super) fn role_cell(is_leader: bool, row: &MemberRow) -> Cell {
    match (is_leader, row.learner) {
        (true, _) => text_cell(Tone::Strong, "leader"),
        (_, true) => text_cell(Tone::Warn, "learner"),
        _ => text_cell(Tone::Text, "voter"),
    }
}

fn time_since_return(model: &Model, row: &MemberRow) -> Option<Duration> {
    Some(model.now.since(model.known.cluster.etcd.as_ref()?.recent_return(row)?))
}

/// Draws the member's health and elections during the last minutes.
pub fn history_cell(model: &Model, row: &MemberRow) -> Cell {
    let glyphs = model.glyphs();
    let Some(history) = model.known.etcd_history.of(row) else { return Cell::new() };
    let draw = |mark| match mark {
        None => (Tone::Faint, glyphs.dot),
        Some(HealthMark::Healthy) => (Tone::Good, glyphs.rule),
        Some(HealthMark::Unknown) => (Tone::Unknown, glyphs.unknown),
        Some(HealthMark::Elected) => (Tone::Strong, "L"),
        Some(HealthMark::Serviced) => (Tone::Busy, glyphs.rebooting),
        Some(HealthMark::Down | HealthMark::NoQuorum) => {
            (Tone::Bad, if model.setup.appearance.ascii { "x" } else { "×" })
        }
    };

    history
        .strip(model.now, STRIP_WIDTH)
        .into_iter()
        .map(draw)
        .map(|(tone, glyph)| (tone, glyph.to_owned()))
        .collect()
}

/// Shows how long the member has been healthy. Unless its return is known, that is a lower bound.
fn uptime_cell(model: &Model, row: &MemberRow) -> Cell {
    let etcd = model.known.cluster.etcd.as_ref();
    let Some(recovery) = etcd.and_then(|etcd| etcd.recovery_of(row)) else { return Cell::new() };
    let uptime = model.now.since(recovery.since);
    // As a lower bound, "<1s" says nothing.
    if recovery.is_presumed && uptime.as_secs() == 0 {
        return Cell::new();
    }

    let bound = if recovery.is_presumed { ">" } else { "" };
    text_cell(Tone::Text, format!("{bound}{}", format_age(uptime)))
}
