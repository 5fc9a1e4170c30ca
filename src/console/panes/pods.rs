//! The columns of the pod list overlay.

use super::{Column, Fit};
use crate::console::cell::{Cell, Shown, Tone, say, since};
use crate::console::model::Model;
use crate::domain::pod::{PodPhase, PodRow};

type Of = Column<PodRow>;

/// The columns of the pod table.
pub const COLUMNS: &[Of] = &[
    Of::new("NAME", Fit::name(38, 70), |_, pod| say(Tone::Text, pod.key.to_string()))
        .found(&["name"], |_, pod| vec![pod.key.name.to_string(), pod.key.to_string()])
        .sorted(|_, pod| (0, pod.key.to_string())),
    Of::new("STATE", Fit::cut(1, 12, 24), |model, pod| shown(model, pod).cell())
        .found(&["state"], |_, pod| vec![state(pod).1.to_owned()])
        .sorted(|_, pod| (state(pod).0.into(), String::new())),
    Of::new("RESTARTS", Fit::right(3), |_, pod| {
        say(if pod.restarts > 0 { Tone::Warn } else { Tone::Muted }, pod.restarts.to_string())
    })
    .found(&["restarts"], |_, _| Vec::new())
    .sorted(|_, pod| (-i64::from(pod.restarts), String::new())),
    Of::new("AGE", Fit::right(2), |model, pod| since(model.glyphs(), pod.created, model.now))
        .found(&["age"], |_, _| Vec::new())
        .sorted(|_, pod| (pod.created.map_or(i64::MAX, |at| -at.0), String::new())),
    Of::new("BUDGET", Fit::cut(4, 20, 40), |model, pod| {
        let Some(budget) = model.known.cluster.budgets_of(pod).next() else { return Cell::new() };
        let tone = if budget.allowed > 0 { Tone::Muted } else { Tone::Warn };
        say(tone, format!("allows {}: {}", budget.allowed, budget.key.name))
    }),
    Of::new("NODE", Fit { middle: true, ..Fit::cut(5, 8, 30) }, |_, pod| say(Tone::Text, node(pod)))
        .found(&["node"], |_, pod| vec![node(pod)])
        .sorted(|_, pod| (0, node(pod))),
    Of::new("OWNER", Fit { middle: true, ..Fit::cut(6, 24, 50) }, |_, pod| {
        say(Tone::Muted, owner(pod).join(" "))
    })
    .found(&["owner"], |_, pod| owner(pod)),
    Of::new("NAMESPACE", Fit::cut(7, 12, 30), |_, _| Cell::new())
        .found(&["namespace", "ns"], |_, pod| vec![pod.key.namespace.to_string()]),
];

fn node(pod: &PodRow) -> String {
    pod.node.as_ref().map(ToString::to_string).unwrap_or_default()
}

fn owner(pod: &PodRow) -> Vec<String> {
    pod.owner.iter().flat_map(|owner| [owner.kind.to_string(), owner.name.to_string()]).collect()
}

/// Returns a pod's urgency and its kubectl-style status. The urgency is 0 for broken, 1 for in transition, 2 for
/// healthy and 3 for completed.
pub fn state(pod: &PodRow) -> (u8, &str) {
    match (pod.deleting, &pod.waiting, pod.phase) {
        (Some(_), ..) => (1, "Terminating"),
        (_, _, PodPhase::Failed) => (0, "Failed"),
        (_, _, PodPhase::Succeeded) => (3, "Completed"),
        (_, _, PodPhase::Unknown) => (0, "Unknown"),
        (_, Some(reason), _) if matches!(&**reason, "ContainerCreating" | "PodInitializing") => (1, reason),
        (_, Some(reason), PodPhase::Running) => (0, reason),
        (_, Some(_), PodPhase::Pending) => (0, "Pending"),
        (_, None, PodPhase::Pending) => (1, "Pending"),
        (_, None, PodPhase::Running) if pod.ready => (2, "Ready"),
        (_, None, PodPhase::Running) => (0, "not Ready"),
    }
}

fn shown(model: &Model, pod: &PodRow) -> Shown {
    let (glyphs, (urgency, word)) = (model.glyphs(), state(pod));
    let (tone, glyph) = match urgency {
        0 => (Tone::Bad, glyphs.bad),
        1 => (Tone::Warn, glyphs.warn),
        2 => (Tone::Good, glyphs.good),
        _ => (Tone::Muted, glyphs.dot),
    };
    Shown::new(glyph, word, tone)
}
