//! Describes what a drain of a node would do, for the node's page and the detail pane.

use super::rows::Rows;
use crate::model::Model;
use crate::panes::forecast_column::obstacle_tone;
use crate::status::obstacles::{self, EtcdEffect};
use crate::widgets::cell::Tone;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::NodeRow;
use pitstop_domain::base::text::{abbreviate, capitalize};
use pitstop_domain::health::drain_obstacles::DrainObstacles;
use pitstop_domain::run::summary::Topic;

/// Summarizes the forecast in one fact, with the subject of its first obstacle.
pub(super) fn summary_fact(model: &Model, row: &NodeRow) -> Fact {
    const LABEL: &str = "if drained";

    let mut parts = Vec::from_iter(EtcdEffect::of(model, row).obstacle().map(str::to_owned));
    let Some(drain) = obstacles::of_drain(model, &row.name) else {
        parts.push("no current forecast".to_owned());
        return Fact::plain(LABEL, parts.join("; "));
    };

    for (index, (kind, mut phrase)) in drain.summary().into_iter().enumerate() {
        if index == 0 && kind.is_some() {
            let subjects = drain.found.iter().filter(|it| Some(it.kind) == kind).map(|it| &it.subject);
            phrase.push_str(&format!(" ({})", abbreviate(subjects, 1)));
        }
        parts.push(phrase);
    }
    let tone = if drain.is_blocked() { FactTone::Attention } else { FactTone::Plain };
    Fact::with_tone(tone, LABEL, parts.join("; "))
}

/// Writes the summary of a drain.
pub(super) fn write_obstacles(out: &mut Rows, model: &Model, row: &NodeRow) {
    match EtcdEffect::of(model, row) {
        EtcdEffect::Harmless => {}
        EtcdEffect::LosesQuorum => out.line(Tone::Warn, "A reboot would cost etcd its quorum"),
        EtcdEffect::PlannedOutage => out.line(Tone::Strong, "A reboot stops etcd, which has no spare member"),
        EtcdEffect::Unknown => out.line(Tone::Unknown, "Whether etcd can spare this node is unknown"),
    }

    let Some(drain) = obstacles::of_drain(model, &row.name) else {
        return out.line(Tone::Unknown, "No current forecast for a drain");
    };
    if drain.found.is_empty() {
        return out.line(Tone::Strong, "No obstacle to a drain is known");
    }

    // The first phrase is the one that the node's row starts with.
    if let Some((kind, phrase)) = drain.phrases().into_iter().next() {
        let tone = if obstacle_tone(kind) == Tone::Warn { Tone::Warn } else { Tone::Strong };
        out.line(tone, &capitalize(&phrase));
    }
    for (topic, lines) in &drain.entries {
        out.line(Tone::Muted, topic.label());
        for line in lines {
            out.hanging(vec![(Tone::Text, "  ".to_owned())], Tone::Text, line);
        }
        if *topic == Topic::ShortGap && !model.setup.drain.surge {
            out.line(Tone::Muted, "  D shows whether a surge avoids it");
        }
    }
}

/// Writes the pods that a drain would evict.
pub(super) fn write_moving_pods(out: &mut Rows, drain: &DrainObstacles) {
    let skipped =
        if drain.skipped > 0 { format!("; a drain skips {}", drain.skipped) } else { String::new() };
    out.hanging(vec![(Tone::Strong, capitalize(&drain.describe_moves()))], Tone::Muted, &skipped);
    for pod in &drain.moving {
        out.rows
            .push(vec![(Tone::Muted, format!("  {}/", pod.namespace)), (Tone::Text, pod.name.to_string())]);
    }
}
