//! The nodes pane.

use super::{Column, ColumnWidth, PaneSummary, SortKey, short_values};
use crate::model::Model;
use crate::model::usage::{self, Share};
use crate::status::no_etcd::has_no_members;
use crate::status::obstacles::BlockedNodes;
use crate::status::phase::{NodePhase, boot_time, node_phase, overdue_heartbeat_age};
use crate::widgets::cell::{Cell, StatusBadge, Tone, age_cell, text_cell, text_or_placeholder};
use pitstop_domain::base::time::{format_age, format_duration, format_timer};
use pitstop_domain::cluster::host::RebootRequirement;
use pitstop_domain::{MemberRow, NodeName, NodeRow, Source, Stamp, TableKind};
use std::time::Duration;

const REBOOT_CHECK_STALE_AFTER: Duration = Duration::from_mins(10);

/// The names of pools often differ only at their end, as those of nodes do.
const POOL_WIDTH: ColumnWidth = ColumnWidth::name(10, 32).minor(6);

pub(super) type NodeColumn = Column<NodeRow>;

/// Returns the columns of the node table. The CPU and memory titles show whether the figures are usage or
/// requests.
pub fn node_columns(model: &Model) -> &'static [NodeColumn] {
    const USAGE: &[NodeColumn] = &columns("CPU USE", "MEM USE");
    const REQUESTS: &[NodeColumn] = &columns("CPU REQ", "MEM REQ");
    if usage::has_metrics(model) { USAGE } else { REQUESTS }
}

const fn columns(cpu_title: &'static str, memory_title: &'static str) -> [NodeColumn; 17] {
    [
        NodeColumn::new("NAME", ColumnWidth::name(14, 64), |_, row| {
            text_cell(Tone::Strong, row.name.as_str())
        })
        .filter_by(&["name", "node"], |_, row| vec![row.name.to_string()])
        .with_labels(|_, row| Some(&row.labels))
        .sort_by(|_, _| (0, String::new())),
        NodeColumn::new("STATUS", ColumnWidth::fit_content(0).steady(16), |model, row| {
            state_badge(model, row).cell()
        })
        .filter_by(&["state", "status"], state_terms)
        .sort_by(|model, row| (node_phase(model, row).sort_rank().into(), String::new())),
        NodeColumn::new("ROLES", ColumnWidth::flexible(2, 13, 24), |model, row| {
            text_or_placeholder(model.glyphs(), Tone::Text, row.roles.join(","))
        })
        .filter_by(&["roles", "role"], |_, row| row.roles.clone())
        .sort_by(|_, row| ((!row.is_control_plane()).into(), String::new())),
        NodeColumn::new("POOL", POOL_WIDTH, |_, row| label_cell(row.pool()))
            .filter_by(&["pool"], |_, row| Vec::from_iter(row.pool().map(str::to_owned)))
            .sort_by(|_, row| label_key(row.pool())),
        NodeColumn::new("ZONE", ColumnWidth::fit_content(6), |_, row| label_cell(row.zone()))
            .shorten_by(short_values::zones)
            .filter_by(&["zone"], |_, row| Vec::from_iter(row.zone().map(str::to_owned)))
            .sort_by(|_, row| label_key(row.zone())),
        NodeColumn::new("VERSION", ColumnWidth::fit_content(7), |model, row| {
            text_or_placeholder(model.glyphs(), Tone::Text, &*row.version)
        })
        .shorten_by(short_values::versions)
        .filter_by(&["version"], |_, row| {
            vec![row.version.clone(), row.version.trim_start_matches('v').to_owned()]
        })
        .sort_by(|_, row| (0, row.version.clone())),
        NodeColumn::new("ETCD", ColumnWidth::fit_content(1).steady(10), etcd_cell)
            .filter_by(&["etcd"], etcd_terms),
        NodeColumn::new("PODS", ColumnWidth::right_aligned(1).steady(6), pods_cell)
            .filter_by(&["pods"], |_, _| Vec::new())
            .sort_by(|model, row| largest_first_key(pod_count(model, &row.name))),
        NodeColumn::new(cpu_title, ColumnWidth::right_aligned(4), |model, row| {
            share_cell(model, cpu(model, row))
        })
        .filter_by(&["cpu"], |_, _| Vec::new())
        .sort_by(|model, row| largest_first_key(cpu(model, row).map(Share::percent))),
        NodeColumn::new(memory_title, ColumnWidth::right_aligned(4), |model, row| {
            share_cell(model, memory(model, row))
        })
        .filter_by(&["memory", "mem"], |_, _| Vec::new())
        .sort_by(|model, row| largest_first_key(memory(model, row).map(Share::percent))),
        super::forecast_column::COLUMN,
        NodeColumn::new("BOOTED", ColumnWidth::right_aligned(8), |model, row| {
            age_cell(model.glyphs(), boot_time(model, row), model.now)
        })
        .filter_by(&["boot"], |_, _| Vec::new())
        .sort_by(|model, row| newest_first_key(boot_time(model, row))),
        NodeColumn::new("REBOOT", ColumnWidth::fit_content(3), reboot_needed_cell),
        NodeColumn::new("NOTES", ColumnWidth::flexible(3, 16, 90).major().steady(90).wrapping(), notes_cell)
            .filter_by(&["pressure"], |_, row| row.pressure.clone()),
        // Left blank because it would seem to contradict BOOTED. The node's page shows the age.
        NodeColumn::new("AGE", ColumnWidth::right_aligned(8), |_, _| Cell::new())
            .filter_by(&["age"], |_, _| Vec::new())
            .sort_by(|_, row| newest_first_key(row.created)),
        NodeColumn::new("KERNEL", ColumnWidth::flexible(9, 16, 26), |model, row| {
            text_or_placeholder(model.glyphs(), Tone::Muted, &*row.kernel)
        })
        .filter_by(&["kernel"], |_, row| vec![row.kernel.clone()]),
        NodeColumn::new("OS", ColumnWidth::flexible(10, 20, 28), |model, row| {
            text_or_placeholder(model.glyphs(), Tone::Muted, &*row.os_image)
        })
        .filter_by(&["os"], |_, row| vec![row.os_image.clone()]),
    ]
}

fn state_terms(model: &Model, row: &NodeRow) -> Vec<String> {
    let phase = node_phase(model, row);
    let also = [(row.cordoned, "cordoned"), (phase.is_down(), "down")];
    let also = also.into_iter().filter(|(is_so, _)| *is_so).map(|(_, word)| word);
    also.chain([phase.label()]).map(str::to_owned).collect()
}

fn etcd_terms(model: &Model, row: &NodeRow) -> Vec<String> {
    let member = model.known.cluster.etcd.as_ref().and_then(|etcd| etcd.member_on(&row.name));
    member.map(|member| if member.is_leader() { "leader" } else { "voter" }.to_owned()).into_iter().collect()
}

fn cpu(model: &Model, row: &NodeRow) -> Option<Share> {
    usage::displayed(model, row).map(|load| load.cpu)
}

fn memory(model: &Model, row: &NodeRow) -> Option<Share> {
    usage::displayed(model, row).map(|load| load.memory)
}

fn share_cell(model: &Model, share: Option<Share>) -> Cell {
    let Some(percent) = share.map(Share::percent) else {
        return text_cell(Tone::Unknown, model.glyphs().unknown);
    };
    text_cell(load_tone(percent), format!("{percent}%"))
}

/// Rates the share of a node's CPU or memory that is in use.
pub fn load_tone(percent: u64) -> Tone {
    match percent {
        90.. => Tone::Bad,
        75.. => Tone::Warn,
        _ => Tone::Text,
    }
}

/// Returns an empty cell if the label is missing, so that the column is hidden in clusters without it.
fn label_cell(value: Option<&str>) -> Cell {
    text_cell(Tone::Text, value.unwrap_or_default())
}

/// Returns a key that sorts by a label's value, with unlabeled nodes last.
fn label_key(value: Option<&str>) -> SortKey {
    value.map_or((1, String::new()), |value| (0, value.to_owned()))
}

/// Returns a key that sorts the largest numbers first and unknown ones last.
fn largest_first_key(number: Option<impl TryInto<i64>>) -> SortKey {
    (number.and_then(|number| number.try_into().ok()).map_or(i64::MAX, |number| -number), String::new())
}

/// Counts the nodes that are down, cordoned, marked or blocked.
pub(super) fn summarize(model: &Model) -> PaneSummary<'_> {
    let observed = &model.known;
    let nodes = &observed.cluster.nodes;
    let down =
        model.lists.node_order.count(super::Tally::Down, nodes, |row| node_phase(model, row).is_down());

    let mut counts = Vec::new();
    for (number, label, tone) in [
        (down, "down", Tone::Bad),
        (super::count_cordoned(model), "cordoned", Tone::Warn),
        (model.lists.nodes.marked.len(), "marked", Tone::Accent),
    ] {
        if number > 0 {
            counts.push((tone, format!("{number} {label}")));
        }
    }
    let blocked = BlockedNodes::of(model);
    counts.extend(super::forecast_column::counts(model, blocked));

    PaneSummary {
        source: Source::Api,
        table: Some((TableKind::Nodes, observed.cluster.nodes.len())),
        counts,
        empty_message: "no nodes found",
        footnote: None,
        hint: super::forecast_column::hint(model, blocked),
    }
}

/// Returns a key that sorts the newest times first and unknown times last.
fn newest_first_key(at: Option<Stamp>) -> (i64, String) {
    (at.map_or(i64::MAX, |at| -at.0), String::new())
}

/// Returns the number of pods bound to a node, or `None` if the pods are not loaded. Finished pods are
/// included.
pub fn pod_count(model: &Model, node: &NodeName) -> Option<usize> {
    let observed = &model.known;
    observed.cluster.was_listed(TableKind::Pods).then(|| observed.cluster.pods().on_node(node).len())
}

pub(super) fn state_badge(model: &Model, row: &NodeRow) -> StatusBadge {
    let glyphs = model.glyphs();
    if model.known.nodes_saved_at.is_some() {
        return StatusBadge::new(glyphs.unknown, "unknown", Tone::Unknown);
    }

    let extra = if row.cordoned { ", cordoned" } else { "" };
    let elapsed = |since: Option<Stamp>| {
        since.map(|at| format!(" {}", format_age(model.now.since(at)))).unwrap_or_default()
    };
    match node_phase(model, row) {
        NodePhase::Ready => StatusBadge::new(glyphs.good, "Ready", Tone::Good),
        NodePhase::Cordoned => StatusBadge::new(glyphs.cordoned, "Cordoned", Tone::Warn),
        NodePhase::Starting => StatusBadge::new(glyphs.rebooting, "Starting", Tone::Busy),
        NodePhase::Draining { total: 0, .. } => StatusBadge::new(glyphs.draining, "Draining", Tone::Busy),
        NodePhase::Draining { done, total } => {
            let is_stalled =
                model.run_on(&row.name).is_some_and(|run| model.stalled_drains.contains_key(&run.op));
            let tone = if is_stalled { Tone::Warn } else { Tone::Busy };
            StatusBadge::new(glyphs.draining, format!("Draining {done}/{total}"), tone)
        }
        NodePhase::Rebooting(since) => StatusBadge::new(
            glyphs.rebooting,
            format!("Rebooting {}", format_timer(model.now.since(since))),
            Tone::Busy,
        ),
        NodePhase::NotReady(since) => {
            StatusBadge::new(glyphs.bad, format!("NotReady{}{extra}", elapsed(since)), Tone::Bad)
        }
        NodePhase::Unknown(since) => {
            StatusBadge::new(glyphs.bad, format!("down{}{extra}", elapsed(since)), Tone::Bad)
        }
    }
}

fn pods_cell(model: &Model, row: &NodeRow) -> Cell {
    match (pod_count(model, &row.name), row.pod_capacity) {
        (None, _) => text_cell(Tone::Unknown, model.glyphs().unknown),
        (Some(count), Some(capacity)) => text_cell(Tone::Text, format!("{count}/{capacity}")),
        (Some(count), None) => text_cell(Tone::Text, count.to_string()),
    }
}

/// Shows the role of the node's etcd member, or its health if it has a problem. Empty if the node has no
/// member.
fn etcd_cell(model: &Model, row: &NodeRow) -> Cell {
    let Some(view) = &model.known.cluster.etcd else {
        return if row.is_control_plane() && !has_no_members(model) {
            text_cell(Tone::Unknown, model.glyphs().unknown)
        } else {
            Cell::new()
        };
    };

    let members = || view.clusters().filter_map(|cluster| Some((cluster, cluster.member_on(&row.name)?)));
    let is_unhealthy = |member: &MemberRow| !member.health.is_healthy() || member.is_lagging();
    let unhealthy = members().find(|(_, member)| is_unhealthy(member));
    match unhealthy.or_else(|| members().next()) {
        Some((_, member)) if is_unhealthy(member) => super::etcd::health_badge(model, member).cell(),
        Some((cluster, member)) => super::etcd::role_cell(cluster.is_led_by(member), member),
        None => Cell::new(),
    }
}

/// Shows whether the host needs a reboot. Empty until a check has been requested.
fn reboot_needed_cell(model: &Model, row: &NodeRow) -> Cell {
    let observed = &model.known;
    let glyphs = model.glyphs();
    if observed.pending_reboot_checks.contains(&row.name) {
        return text_cell(Tone::Unknown, "checking");
    }

    let Some(check) = crate::status::needs::current(model, row) else {
        let was_requested = !observed.reboot_needs.is_empty() || !observed.pending_reboot_checks.is_empty();
        return if was_requested { text_cell(Tone::Unknown, glyphs.unknown) } else { Cell::new() };
    };

    let age = model.now.since(check.at);
    let age_suffix =
        if age >= REBOOT_CHECK_STALE_AFTER { format!(" {}", format_duration(age)) } else { String::new() };
    match &check.need {
        RebootRequirement::Needed(_) if check.is_persistent => {
            text_cell(Tone::Warn, format!("{} persists{age_suffix}", glyphs.warn))
        }
        RebootRequirement::Needed(_) => text_cell(Tone::Warn, format!("{} needed{age_suffix}", glyphs.warn)),
        RebootRequirement::NotNeeded => text_cell(Tone::Text, format!("no{age_suffix}")),
        RebootRequirement::Unknown(_) => {
            text_cell(Tone::Unknown, format!("{} unknown{age_suffix}", glyphs.unknown))
        }
    }
}

fn notes_cell(model: &Model, row: &NodeRow) -> Cell {
    let glyphs = model.glyphs();
    let mut notes = Vec::new();
    if !row.pressure.is_empty() {
        notes.push((Tone::Warn, format!("{} {} pressure", glyphs.warn, row.pressure.join(", "))));
    }

    if let Some(note) = &row.cordon {
        let since = note
            .since
            .map(|since| format!(" {} ago", format_age(model.now.since(since))))
            .unwrap_or_default();
        let reason = note.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        notes.push((Tone::Text, format!("by {}{since}{reason}", note.holder)));
    }

    for mark in &row.foreign_locks {
        notes.push((if mark.meaning.is_in_use() { Tone::Warn } else { Tone::Muted }, mark.to_string()));
    }
    // Report a late heartbeat even while the node is still Ready.
    if let Some(age) = overdue_heartbeat_age(model, row) {
        notes.push((Tone::Unknown, format!("{} no heartbeat for {}", glyphs.unknown, format_duration(age))));
    }

    let gaps = notes.len().saturating_sub(1);
    notes.iter_mut().take(gaps).for_each(|(_, text)| text.push_str("  "));
    notes
}
