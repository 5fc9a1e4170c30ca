//! Renders labeled facts in two columns, with the text wrapped next to its label.

use super::cell::Tone;
use super::fact::{Fact, VERDICT};
use super::style::FrameStyle;
use super::text::{width, wrap};
use crate::pages::fact_tone;
use ratatui::style::Modifier;
use ratatui::text::{Line, Span};

/// The maximum width of the label column.
const MAX_LABEL_WIDTH: usize = 16;

/// Returns the column at which the text of `facts` starts.
pub fn indent(facts: &[Fact]) -> usize {
    let labels = facts.iter().filter(|fact| fact.label != VERDICT && !fact.label.is_empty());
    labels.map(|fact| width(&fact.label).min(MAX_LABEL_WIDTH) + 2).max().unwrap_or(0)
}

/// Renders `facts` within `max_width` columns. Verdicts come first, without a label.
pub fn render<'a>(style: &FrameStyle, facts: &[Fact], max_width: usize) -> Vec<Line<'a>> {
    let indent = indent(facts);
    let (verdicts, facts): (Vec<&Fact>, Vec<&Fact>) = facts.iter().partition(|fact| fact.label == VERDICT);
    let label_width = indent.saturating_sub(2);

    let mut lines = Vec::new();
    for fact in &verdicts {
        let verdict_style = style.theme.style(fact_tone(fact.tone)).add_modifier(Modifier::BOLD);
        lines.extend(
            wrap(&fact.text, max_width.max(1))
                .into_iter()
                .map(|part| Line::from(Span::styled(part, verdict_style))),
        );
    }

    if !verdicts.is_empty() {
        lines.push(Line::default());
    }

    for fact in facts {
        let text = wrap(&fact.text, max_width.saturating_sub(indent).max(1));
        for (index, part) in text.into_iter().enumerate() {
            let label = if index == 0 { fact.label.as_str() } else { "" };
            let label = super::text::truncate(label, label_width, style.glyphs.ellipsis);
            let padding = " ".repeat(indent.saturating_sub(width(&label)));
            lines.push(Line::from(vec![
                style.span(Tone::Muted, format!("{label}{padding}")),
                style.span(fact_tone(fact.tone), part),
            ]));
        }
    }
    lines
}
