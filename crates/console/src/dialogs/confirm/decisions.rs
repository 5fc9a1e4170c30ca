//! The checkboxes with which the user accepts the harm that a drain would otherwise stop for.

use super::{Choice, ConfirmDialog, Toggle};
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::wrap;
use pitstop_domain::Request;
use pitstop_domain::run::summary::{Consent, Entry, Topic};
use ratatui::text::Line;

/// The reason that the journal records.
pub(super) const REASON: &str = "accepted in the console";

/// The columns of the cursor and the checkbox.
const INDENT: usize = 5;

fn label(topic: Topic) -> &'static str {
    match topic {
        Topic::DataLost => "Erase data",
        Topic::FilesLost => "Erase files",
        Topic::DataLeft => "Abandon host data",
        Topic::FilesLeft => "Abandon host files",
        Topic::NoCapacity | Topic::LastPod => "Accept an outage",
        Topic::JobFails => "Fail a Job",
        other => other.label(),
    }
}

/// Returns the text of a checkbox, which begins with its label. The lines about volumes begin with their noun.
fn describe(choice: &Choice) -> String {
    let Choice { flag, description, .. } = choice;
    match choice.toggle {
        _ if choice.consents.is_empty() => format!("{flag}: {description}"),
        Toggle::Decide(Topic::DataLost | Topic::FilesLost) => format!("Erase {description}"),
        Toggle::Decide(Topic::DataLeft | Topic::FilesLeft) => format!("Abandon {description}"),
        _ => format!("{flag}: {description}"),
    }
}

/// Returns one checkbox for each topic of `entries`. It is checked only if `request` has all of its consents.
pub(super) fn choices(entries: &[Entry], request: &Request) -> Vec<Choice> {
    let to_choice = |group: &[Entry]| {
        let topic = group[0].topic;
        let consents: Vec<Consent> = group.iter().flat_map(|entry| entry.consents.clone()).collect();
        let on = consents.iter().all(|consent| consent.is_given_in(request));
        let lines: Vec<&str> = group.iter().flat_map(|entry| &entry.lines).map(String::as_str).collect();
        Choice {
            toggle: Toggle::Decide(topic),
            flag: label(topic).to_owned(),
            description: lines.join("\n"),
            on,
            is_needed: !on && group.iter().any(|entry| entry.is_required),
            helps: false,
            consents,
        }
    };
    entries.chunk_by(|first, second| first.topic == second.topic).map(to_choice).collect()
}

/// Returns the acceptances of `request`, each with the wildcard that `entries` have for it.
pub(super) fn given(entries: &[Entry], request: &Request) -> Vec<Consent> {
    let offered = || entries.iter().flat_map(|entry| &entry.consents);
    let to_consent = |name: &String| {
        let own =
            offered().find(|it| matches!(it, Consent::Accept { finding, .. } if *finding == name.as_str()));
        own.cloned().unwrap_or_else(|| Consent::accept(name.into()))
    };
    request.accept.keys().map(to_consent).collect()
}

/// Withdraws the acceptances that no checkbox stands for anymore.
pub(super) fn drop_outdated(entries: &[Entry], request: &mut Request) {
    let given = std::mem::take(&mut request.accept);
    for consent in entries.iter().flat_map(|entry| &entry.consents) {
        if matches!(consent, Consent::Accept { finding, .. } if given.contains_key(finding.as_str())) {
            consent.set_in(request, Some(REASON));
        }
    }
}

impl ConfirmDialog {
    /// Keeps the rows of `shown` in their places, and the cursor on its row, so that a change of the cluster does
    /// not move another row under a key press.
    #[must_use]
    pub(super) fn in_place_of(mut self, shown: &Self) -> Self {
        let mut fresh = std::mem::take(&mut self.choices);
        for old in &shown.choices {
            let mut choice = match fresh.iter().position(|choice| choice.toggle == old.toggle) {
                Some(index) => fresh.remove(index),
                None => Choice {
                    description: "no longer needed".to_owned(),
                    on: old.on && !old.is_decision(),
                    is_needed: false,
                    consents: Vec::new(),
                    ..old.clone()
                },
            };
            choice.helps |= old.helps || old.is_needed;
            self.choices.push(choice);
        }
        self.choices.extend(fresh);
        self.choices.sort_by_key(|choice| !choice.is_decision());

        let selected = shown.at.and_then(|at| shown.choices.get(at));
        self.at = selected.and_then(|old| self.choices.iter().position(|choice| choice.toggle == old.toggle));
        self.prompt.is_expanded = shown.prompt.is_expanded;
        self
    }
}

/// Renders the decisions, each line with the index of its checkbox. Nothing is cut.
pub(super) fn lines<'a>(
    style: &FrameStyle,
    confirm: &ConfirmDialog,
    max_width: usize,
) -> Vec<(usize, Line<'a>)> {
    // Without a selection, the cursor shows what Space would check.
    let cursor_at = confirm.at.or_else(|| confirm.choices.iter().position(|choice| choice.is_needed));
    let mut lines = Vec::new();
    for (index, choice) in confirm.choices.iter().enumerate().filter(|(_, choice)| choice.is_decision()) {
        let text = describe(choice);
        let rows = text.lines().flat_map(|line| wrap(line, max_width.saturating_sub(INDENT).max(1)));
        for (number, row) in rows.enumerate() {
            let mut spans = vec![style.span(Tone::Text, " ".repeat(INDENT))];
            let mut rest = row.as_str();
            if number == 0 {
                let cursor = if cursor_at == Some(index) { style.glyphs.selected } else { " " };
                let switch = if choice.on { "[x] " } else { "[ ] " };
                spans = vec![style.span(Tone::Accent, cursor), style.span(Tone::Warn, switch)];
                if let Some(after) = rest.strip_prefix(&choice.flag) {
                    spans.push(style.span(Tone::Strong, choice.flag.clone()));
                    rest = after;
                }
            }
            spans.push(style.span(Tone::Text, rest.to_owned()));
            lines.push((index, Line::from(spans)));
        }
    }
    lines
}
