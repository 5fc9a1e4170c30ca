//! Arranges the facts of a confirmation so that its verdict, target and obstacles need no scrolling.

use crate::widgets::fact::{COMMAND, CONTEXT, Fact, FactTone, HINT, IMPACT, TARGET};
use crate::widgets::fact_list;
use crate::widgets::style::FrameStyle;
use ratatui::text::Line;

/// How much of a confirmation is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    /// Without dimmed facts, and with short names.
    Essentials,
    Everything,
}

impl Detail {
    pub(crate) fn expanded_if(is_expanded: bool) -> Self {
        if is_expanded { Self::Everything } else { Self::Essentials }
    }
}

/// Renders `facts`. What exceeds `height` can be scrolled to.
pub(crate) fn render<'a>(
    style: &FrameStyle,
    facts: &[Fact],
    detail: Detail,
    max_width: usize,
    height: usize,
) -> Vec<Line<'a>> {
    if detail == Detail::Everything {
        return fact_list::render(style, &sorted(facts, reading_order), max_width);
    }

    let mut facts = sorted(facts, reading_order);
    facts.retain(|fact| fact.tone != FactTone::Dim);
    let text_width = max_width.saturating_sub(fact_list::indent(&facts));
    for fact in facts.iter_mut().filter(|fact| !is_identity(fact)) {
        fact.text = style.names.shorten_in(&fact.text);
    }
    let lines = fact_list::render(style, &facts, max_width);
    if lines.len() <= height {
        return lines;
    }

    // The warnings move up and, if they still do not fit, lose as few rows as they must, starting with the last.
    let mut facts = sorted(&facts, |group| !group.iter().any(is_essential));
    let essential = facts.iter().rposition(is_essential).map_or(0, |last| last + 1);
    for index in (0..essential).rev() {
        let excess =
            (fact_list::render(style, &facts[..essential], max_width).len() + 1).saturating_sub(height);
        if excess == 0 {
            break;
        }
        let fact = &mut facts[index];
        if fact.tone == FactTone::Attention && !fact.is_headline() {
            let rows = style.wrap_sentence(&fact.text, text_width).len();
            fact.text = style.fit_rows(&fact.text, text_width, rows.saturating_sub(excess));
        }
    }
    fact_list::render(style, &facts, max_width)
}

fn is_identity(fact: &Fact) -> bool {
    [CONTEXT, TARGET].contains(&fact.label.as_str())
}

fn is_essential(fact: &Fact) -> bool {
    is_identity(fact) || fact.is_headline() || matches!(fact.tone, FactTone::Bad | FactTone::Attention)
}

fn reading_order(group: &[Fact]) -> u8 {
    match group[0].label.as_str() {
        HINT => 0,
        CONTEXT | TARGET => 1,
        COMMAND => 2,
        IMPACT => 3,
        _ => 4,
    }
}

/// Sorts the labeled facts, each with the unlabeled lines that continue it.
fn sorted<K: Ord>(facts: &[Fact], key: impl Fn(&[Fact]) -> K) -> Vec<Fact> {
    let (verdicts, facts): (Vec<Fact>, Vec<Fact>) =
        facts.iter().cloned().partition(|fact| fact.is_headline());
    let mut groups: Vec<&[Fact]> = facts.chunk_by(|_, next| next.label.is_empty()).collect();
    groups.sort_by_key(|group| key(group));
    [verdicts, groups.concat()].concat()
}
