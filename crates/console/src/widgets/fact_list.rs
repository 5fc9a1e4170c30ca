//! Renders labeled facts in two columns, with the text wrapped next to its label.

use super::cell::Tone;
use super::fact::{ANSWER, Fact, FactTone};
use super::style::FrameStyle;
use super::text::{width, wrap};
use crate::pages::fact_tone;
use ratatui::style::Modifier;
use ratatui::text::{Line, Span};

/// The maximum width of the label column.
const MAX_LABEL_WIDTH: usize = 16;

/// Returns the column at which the text of `facts` starts.
pub fn indent(facts: &[Fact]) -> usize {
    let labels = facts.iter().filter(|fact| !fact.is_headline() && !fact.label.is_empty());
    labels.map(|fact| width(&fact.label).min(MAX_LABEL_WIDTH) + 2).max().unwrap_or(0)
}

/// Renders `facts` within `max_width` columns. Verdicts come first, without a label.
pub fn render<'a>(style: &FrameStyle, facts: &[Fact], max_width: usize) -> Vec<Line<'a>> {
    let indent = indent(facts);
    let (verdicts, facts): (Vec<&Fact>, Vec<&Fact>) = facts.iter().partition(|fact| fact.is_headline());
    let label_width = indent.saturating_sub(2);

    let mut lines = Vec::new();
    for fact in &verdicts {
        if fact.label == ANSWER {
            lines.extend(answer_lines(style, fact, max_width));
            continue;
        }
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

fn answer_lines<'a>(style: &FrameStyle, answer: &Fact, max_width: usize) -> Vec<Line<'a>> {
    let glyph = match answer.tone {
        FactTone::Good => style.glyphs.done,
        FactTone::Attention => style.glyphs.warn,
        FactTone::Bad => style.glyphs.bad,
        FactTone::Plain | FactTone::Dim => style.glyphs.unknown,
    };
    let indent = width(glyph) + 1;

    let mut lines = Vec::new();
    for (index, paragraph) in answer.text.lines().enumerate() {
        let tone = if index == 0 { fact_tone(answer.tone) } else { Tone::Text };
        for part in wrap(paragraph, max_width.saturating_sub(indent).max(1)) {
            let prefix = if lines.is_empty() { glyph } else { "" };
            lines.push(style.line(tone, format!("{prefix:indent$}{part}")));
        }
    }
    lines
}
