//! The parts of a node, pod or PDB description that come from the API server on demand.

use super::fetch::Content;
use super::format_ago;
use super::state::Subject;
use crate::model::Model;
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::cluster::detail::{Condition, ObjectDetail, ObjectEvent};

/// Returns the object's conditions and Events, or a line that explains why they are missing.
pub(super) fn status_facts(model: &Model, subject: &Subject) -> Vec<Fact> {
    let detail = match model.page.content(subject) {
        Some(Ok(Content::Detail(detail))) => detail,
        Some(Err(failure)) => {
            return vec![Fact::with_tone(
                FactTone::Bad,
                "conditions",
                format!("unknown: {}", failure.to_line()),
            )];
        }
        _ => return vec![Fact::with_tone(FactTone::Dim, "conditions", "loading")],
    };
    conditions_and_events(model, detail)
}

pub(super) fn conditions_and_events(model: &Model, detail: &ObjectDetail) -> Vec<Fact> {
    let width = detail.conditions.iter().map(|condition| condition.kind.len()).max().unwrap_or(0);
    let mut conditions = Vec::new();
    for condition @ Condition { kind, status, reason, message, since } in &detail.conditions {
        let age = since.map(|since| format!(" ({})", format_ago(model, since))).unwrap_or_default();
        let cause = format!("{reason}{age}");
        let tone = if condition.is_abnormal() { FactTone::Attention } else { FactTone::Plain };
        conditions.push((tone, format!("{kind:width$}  {status:7}  {}", cause.trim_start())));
        // The message of a normal condition adds nothing.
        if condition.is_abnormal() && !message.is_empty() {
            conditions.push((FactTone::Dim, format!("  {message}")));
        }
    }

    let mut facts = section("conditions", conditions);
    let event = |event: &ObjectEvent| {
        let age = event.at.map(|at| format!("{}: ", format_ago(model, at))).unwrap_or_default();
        let (tone, kind) =
            if event.is_warning { (FactTone::Attention, "Warning ") } else { (FactTone::Plain, "") };
        (tone, format!("{age}{kind}{}", event.text))
    };

    facts.extend(match &detail.events {
        Ok(events) => section("events", events.iter().map(event).collect()),
        Err(reason) => section("events", vec![(FactTone::Attention, format!("unknown: {reason}"))]),
    });
    facts.push(Fact::plain("", ""));
    facts
}

/// Lists lines under `label`, after an empty line.
fn section(label: &str, lines: Vec<(FactTone, String)>) -> Vec<Fact> {
    let mut facts = vec![Fact::plain("", "")];
    for (index, (tone, text)) in lines.into_iter().enumerate() {
        facts.push(Fact::with_tone(tone, if index == 0 { label } else { "" }, text));
    }
    if facts.len() == 1 {
        facts.push(Fact::with_tone(FactTone::Dim, label, "none"));
    }
    facts
}

/// Returns the object's annotations and other fields, once they have been loaded.
pub(super) fn field_facts(model: &Model, subject: &Subject) -> Vec<Fact> {
    let Some(Ok(Content::Detail(detail))) = model.page.content(subject) else { return Vec::new() };
    let fields = detail.fields.iter();
    fields.flat_map(|(label, lines)| labeled_list(FactTone::Plain, label, lines.iter().cloned())).collect()
}
