//! Renders labeled facts in two columns, with the text wrapped next to its label.

use super::tone;
use crate::console::dialog::{Fact, VERDICT};
use crate::console::view::look::FrameStyle;
use crate::console::view::text::{width, wrap};
use crate::console::view::theme::Tone;
use ratatui::style::Modifier;
use ratatui::text::{Line, Span};

/// The maximum width of the label column.
const LABEL: usize = 16;

/// Renders `facts` within `max_width` columns. Verdicts come first, without a label.
pub fn lines<'a>(look: &FrameStyle, facts: &[Fact], room: usize) -> Vec<Line<'a>> {
    let (verdicts, facts): (Vec<&Fact>, Vec<&Fact>) = facts.iter().partition(|fact| fact.label == VERDICT);
    let labels = facts.iter().map(|fact| width(&fact.label)).max().unwrap_or(0).min(LABEL);
    let indent = if labels == 0 { 0 } else { labels + 2 };
    let mut lines = Vec::new();
    for fact in &verdicts {
        let style = look.theme.of(tone(fact.tone)).add_modifier(Modifier::BOLD);
        lines.extend(
            wrap(&fact.text, room.max(1)).into_iter().map(|part| Line::from(Span::styled(part, style))),
        );
    }
    if !verdicts.is_empty() {
        lines.push(Line::default());
    }
    for fact in facts {
        let text = wrap(&fact.text, room.saturating_sub(indent).max(1));
        for (at, part) in text.into_iter().enumerate() {
            let label = if at == 0 { fact.label.as_str() } else { "" };
            let label = super::super::text::cut(label, labels, look.glyphs.ellipsis);
            let padding = " ".repeat(indent.saturating_sub(width(&label)));
            lines.push(Line::from(vec![
                look.say(Tone::Muted, format!("{label}{padding}")),
                look.say(tone(fact.tone), part),
            ]));
        }
    }
    lines
}

/// Renders `facts`, omitting the dimmed ones if the result would exceed `height` lines.
pub fn fitting<'a>(look: &FrameStyle, facts: &[Fact], room: usize, height: usize) -> Vec<Line<'a>> {
    let all = lines(look, facts, room);
    if all.len() <= height {
        return all;
    }
    let kept: Vec<Fact> =
        facts.iter().filter(|fact| fact.tone != crate::console::dialog::FactTone::Dim).cloned().collect();
    lines(look, &kept, room)
}
