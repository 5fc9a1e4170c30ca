//! Draws the remedies: the recommendation first, then the alternatives, with the harmful and the unavailable
//! ones folded into a line each.

use crate::dialogs::confirm::resolve::risk;
use crate::widgets::cell::Tone;
use crate::widgets::fact::FactTone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::width;
use pitstop_domain::base::text::{capitalize, join};
use pitstop_domain::remedy::reconciler::Reconciler;
use pitstop_domain::remedy::{Met, Offer, Recommendation};
use pitstop_domain::{Analysis, Remedy};
use ratatui::text::Line;

/// The columns before the text of a menu entry.
const MENU_INDENT: usize = 23;

/// The parts of the menu, from top to bottom.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    Recommended,
    Alternative,
    Harmful,
    Unavailable,
}

impl Section {
    pub(super) fn of(analysis: &Analysis, offer: &Offer, recommended: Option<Remedy>) -> Self {
        if recommended == Some(offer.remedy) {
            Self::Recommended
        } else if offer.first_unmet().is_some() {
            Self::Unavailable
        } else if risk(offer) == FactTone::Bad || analysis.advises_against(offer) {
            Self::Harmful
        } else {
            Self::Alternative
        }
    }
}

/// The lines of the menu, and where each remedy with a row of its own is among them.
pub(super) struct Menu<'a> {
    pub lines: Vec<Line<'a>>,
    /// The index of a line, and that of its offer.
    pub rows: Vec<(usize, usize)>,
    style: &'a FrameStyle,
    max_width: usize,
}

impl<'a> Menu<'a> {
    /// Renders the offers, which are sorted by their section. A folded section opens once it has the selection.
    pub(super) fn new(style: &'a FrameStyle, analysis: &Analysis, selected: usize, max_width: usize) -> Self {
        let mut menu = Self { lines: Vec::new(), rows: Vec::new(), style, max_width };
        let recommendation = analysis.recommendation();
        let recommended = recommendation.as_ref().map(|it| it.remedy);
        let section_of = |offer: &Offer| Section::of(analysis, offer, recommended);

        let mut first = 0;
        for offers in analysis.offers.chunk_by(|a, b| section_of(a) == section_of(b)) {
            let indexes = first..first + offers.len();
            first = indexes.end;
            let section = section_of(&offers[0]);
            if section >= Section::Harmful && !indexes.contains(&selected) {
                menu.add_folded(section, offers);
                continue;
            }

            for (index, offer) in indexes.zip(offers) {
                match &recommendation {
                    Some(recommendation) if section == Section::Recommended => {
                        menu.add_recommendation(recommendation, offer, index, selected);
                    }
                    _ => menu.add_row(offer, &describe(analysis, offer), index, selected),
                }
            }
        }

        if let Some(offer) = analysis.offers.get(selected) {
            menu.add_details(offer);
        }
        menu
    }

    fn add_text(&mut self, indent: usize, tone: Tone, text: &str) {
        for part in self.style.wrap_sentence(text, self.max_width.saturating_sub(indent).max(1)) {
            self.lines.push(self.style.line(tone, format!("{:indent$}{part}", "")));
        }
    }

    fn add_row(&mut self, offer: &Offer, text: &str, index: usize, selected: usize) {
        let size = offer.surge.map(|delta| format!(" +{delta}")).unwrap_or_default();
        let name = format!("{}{size}", offer.remedy);
        let risk = offer.is_runnable().then(|| risk(offer));

        self.rows.push((self.lines.len(), index));
        self.lines.push(menu_line(self.style, (None, &name), risk, text, index == selected, self.max_width));
    }

    fn add_recommendation(&mut self, advice: &Recommendation, offer: &Offer, index: usize, selected: usize) {
        // The action can be more specific than the remedy, as in "start the drain, and wait".
        let action = if advice.action == offer.remedy.name() { &offer.title } else { &advice.action };
        let action = capitalize(action);
        let fits = MENU_INDENT + width(&action) <= self.max_width;
        self.add_row(offer, if fits { &action } else { "" }, index, selected);
        if !fits {
            self.add_text(6, Tone::Strong, &action);
        }
        self.add_text(6, Tone::Accent, &format!("Recommended: {}", advice.reason));

        let manual = if offer.remedy.is_automated() { &[][..] } else { &advice.commands };
        let resume = offer.reconciler.as_ref().map(Reconciler::resume_command);
        for command in manual.iter().chain(&offer.suspend_command).chain(&resume) {
            self.add_text(6, Tone::Text, &format!("$ {command}"));
        }
    }

    fn add_folded(&mut self, section: Section, offers: &[Offer]) {
        let text = if section == Section::Harmful {
            format!("Harmful: {}", join(offers.iter().map(|offer| offer.remedy), ", "))
        } else {
            format!("Not possible now: {}", join(offers.iter().map(|offer| offer.remedy), ", "))
        };
        self.add_text(2, Tone::Muted, &text);
    }

    /// Describes the selected remedy.
    fn add_details(&mut self, offer: &Offer) {
        self.lines.push(Line::default());
        self.add_text(0, if offer.downtime { Tone::Bad } else { Tone::Text }, &offer.effect);
        if let Some(missing) = offer.first_unmet() {
            self.add_text(0, Tone::Warn, &format!("Unavailable: {}", missing.unmet_reason()));
        }
        for risk in &offer.needs.risks {
            self.add_text(0, Tone::Bad, &format!("Needs a reason: {}", risk.evidence));
        }
        if let Some(undo) = offer.undo() {
            self.add_text(0, Tone::Muted, &format!("Afterwards, {undo}"));
        }

        for condition in offer.conditions.iter().filter(|condition| condition.met == Met::Unknown) {
            self.add_text(0, Tone::Warn, &format!("Warning: {}", condition.describe_doubt()));
        }
    }
}

/// Says what a remedy does, after whatever speaks against it.
fn describe(analysis: &Analysis, offer: &Offer) -> String {
    if let Some(missing) = offer.first_unmet() {
        format!("Unavailable: {}", missing.unmet_reason())
    } else if !offer.remedy.is_automated() {
        format!("Manual: {}", offer.title)
    } else if offer.downtime {
        format!("DOWNTIME: {}", offer.title)
    } else if analysis.advises_against(offer) {
        format!("Not advised: {}", offer.title)
    } else {
        capitalize(&offer.title)
    }
}

/// Renders a menu entry with a glyph and color for its risk. An entry that cannot run has no risk and is
/// dimmed.
pub(crate) fn menu_line<'a>(
    style: &FrameStyle,
    (key, name): (Option<char>, &str),
    risk: Option<FactTone>,
    text: &str,
    is_selected: bool,
    max_width: usize,
) -> Line<'a> {
    let glyphs = style.glyphs;
    let (glyph, tone, text_tone) = match risk {
        None => (" ", Tone::Muted, Tone::Muted),
        Some(FactTone::Bad) => (glyphs.bad, Tone::Bad, Tone::Bad),
        Some(FactTone::Attention) => (glyphs.warn, Tone::Warn, Tone::Warn),
        Some(_) => (glyphs.good, Tone::Good, Tone::Text),
    };

    let key = key.map(|key| format!("{key} ")).unwrap_or_default();
    let cursor = format!("{} {key}", if is_selected { glyphs.selected } else { " " });
    let head = format!("{glyph} {name:<17}");
    let rest = max_width.saturating_sub(width(&cursor) + width(&head));
    Line::from(vec![
        style.span(if is_selected { Tone::Strong } else { Tone::Muted }, cursor),
        style.span(tone, head),
        style.span(text_tone, style.names.fit_sentence(text, rest)),
    ])
}
