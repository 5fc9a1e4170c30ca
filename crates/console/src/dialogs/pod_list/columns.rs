//! The columns of the pod list overlay.

use crate::model::Model;
use crate::panes::{Column, ColumnWidth};
use crate::widgets::cell::{Cell, StatusBadge, Tone, age_cell, text_cell};
use pitstop_domain::{PodPhase, PodRow};

type PodColumn = Column<PodRow>;

/// The columns of the pod table.
pub const COLUMNS: &[PodColumn] = &[
    PodColumn::new("NAME", ColumnWidth::name(38, 70), |_, pod| text_cell(Tone::Text, pod.key.to_string()))
        .filter_by(&["name"], |_, pod| vec![pod.key.name.to_string(), pod.key.to_string()])
        .with_labels(|_, pod| Some(&*pod.labels))
        .sort_by(|_, pod| (0, pod.key.to_string())),
    PodColumn::new("STATUS", ColumnWidth::flexible(1, 12, 24), |model, pod| status_badge(model, pod).cell())
        .filter_by(&["state"], |_, pod| vec![pod_status(pod).1.to_owned()])
        .sort_by(|_, pod| (pod_status(pod).0 as i64, String::new())),
    PodColumn::new("RESTARTS", ColumnWidth::right_aligned(3), |_, pod| {
        text_cell(if pod.restarts > 0 { Tone::Warn } else { Tone::Muted }, pod.restarts.to_string())
    })
    .filter_by(&["restarts"], |_, _| Vec::new())
    .sort_by(|_, pod| (-i64::from(pod.restarts), String::new())),
    PodColumn::new("AGE", ColumnWidth::right_aligned(2), |model, pod| {
        age_cell(model.glyphs(), pod.created, model.now)
    })
    .filter_by(&["age"], |_, _| Vec::new())
    .sort_by(|_, pod| (pod.created.map_or(i64::MAX, |at| -at.0), String::new())),
    PodColumn::new("PDB", ColumnWidth::flexible(4, 20, 40), |model, pod| {
        let Some(budget) = model.known.cluster.budgets_covering(pod).next() else { return Cell::new() };
        let tone = if budget.allowed > 0 { Tone::Muted } else { Tone::Warn };
        text_cell(tone, format!("allows {}: {}", budget.allowed, budget.key.name))
    }),
    PodColumn::new("NODE", ColumnWidth { holds_names: true, ..ColumnWidth::flexible(5, 8, 30) }, |_, pod| {
        text_cell(Tone::Text, node_name(pod))
    })
    .filter_by(&["node"], |_, pod| vec![node_name(pod)])
    .sort_by(|_, pod| (0, node_name(pod))),
    PodColumn::new(
        "OWNER",
        ColumnWidth { holds_names: true, ..ColumnWidth::flexible(6, 24, 50) },
        |_, pod| text_cell(Tone::Muted, owner_fields(pod).join(" ")),
    )
    .filter_by(&["owner"], |_, pod| owner_fields(pod)),
    PodColumn::new("NAMESPACE", ColumnWidth::flexible(7, 12, 30), |_, _| Cell::new())
        .filter_by(&["namespace", "ns"], |_, pod| vec![pod.key.namespace.to_string()]),
];

fn node_name(pod: &PodRow) -> String {
    pod.node.as_ref().map(ToString::to_string).unwrap_or_default()
}

fn owner_fields(pod: &PodRow) -> Vec<String> {
    pod.owner.iter().flat_map(|owner| [owner.kind.to_string(), owner.name.to_string()]).collect()
}

/// How a pod is doing, in the order in which pods are sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Broken,
    Changing,
    Ready,
    Completed,
}

/// Returns a pod's health and its kubectl-style status.
pub fn pod_status(pod: &PodRow) -> (Health, &str) {
    match (pod.deleting, &pod.waiting, pod.phase) {
        (Some(_), ..) => (Health::Changing, "Terminating"),
        (_, _, PodPhase::Failed) => (Health::Broken, "Failed"),
        (_, _, PodPhase::Succeeded) => (Health::Completed, "Completed"),
        (_, _, PodPhase::Unknown) => (Health::Broken, "Unknown"),
        (_, Some(reason), _) if matches!(&**reason, "ContainerCreating" | "PodInitializing") => {
            (Health::Changing, reason)
        }
        (_, Some(reason), PodPhase::Running) => (Health::Broken, reason),
        (_, Some(_), PodPhase::Pending) => (Health::Broken, "Pending"),
        (_, None, PodPhase::Pending) => (Health::Changing, "Pending"),
        (_, None, PodPhase::Running) if pod.has_ready_condition => (Health::Ready, "Ready"),
        (_, None, PodPhase::Running) => (Health::Broken, "not Ready"),
    }
}

fn status_badge(model: &Model, pod: &PodRow) -> StatusBadge {
    let glyphs = model.glyphs();
    let (health, label) = pod_status(pod);
    let (tone, glyph) = match health {
        Health::Broken => (Tone::Bad, glyphs.bad),
        Health::Changing => (Tone::Warn, glyphs.warn),
        Health::Ready => (Tone::Good, glyphs.good),
        Health::Completed => (Tone::Muted, glyphs.dot),
    };
    StatusBadge::new(glyph, label, tone)
}
