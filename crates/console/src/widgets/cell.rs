//! Table cells as text spans with semantic tones. The view maps each tone to a style.

use super::glyph::Glyphs;
use pitstop_domain::Stamp;
use pitstop_domain::base::time::format_age;
use serde::{Deserialize, Serialize};

/// The semantic style of a span of text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tone {
    Text,
    /// Emphasized text, such as names.
    Strong,
    Muted,
    Faint,
    /// The accent color, used for focus, keys and selection.
    Accent,
    Good,
    Busy,
    Warn,
    Bad,
    /// A value that is unknown or stale.
    Unknown,
    /// A highlight for urgent banners, runs that await input, and the text cursor.
    Call,
}

/// The contents of a table cell, as a sequence of styled spans.
pub type Cell = Vec<(Tone, String)>;

/// Creates a cell with a single span.
pub fn text_cell(tone: Tone, text: impl Into<String>) -> Cell {
    vec![(tone, text.into())]
}

/// Creates a cell with `text`, or with the placeholder glyph if `text` is empty.
pub fn text_or_placeholder(glyphs: &Glyphs, tone: Tone, text: impl Into<String>) -> Cell {
    let text = text.into();
    if text.is_empty() { text_cell(Tone::Muted, glyphs.none) } else { text_cell(tone, text) }
}

/// Creates a cell with the time since `at`, formatted like a kubectl age.
pub fn age_cell(glyphs: &Glyphs, at: Option<Stamp>, now: Stamp) -> Cell {
    text_or_placeholder(glyphs, Tone::Text, at.map(|at| format_age(now.since(at))).unwrap_or_default())
}

/// A status with its glyph, label and tone. It must never appear healthier than it is known to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusBadge {
    pub glyph: &'static str,
    pub label: String,
    pub tone: Tone,
}

impl StatusBadge {
    pub fn new(glyph: &'static str, label: impl Into<String>, tone: Tone) -> Self {
        Self { glyph, label: label.into(), tone }
    }

    /// Renders the badge. A healthy status colors only its glyph, so that exceptions stand out.
    pub fn cell(&self) -> Cell {
        let tone = if self.tone == Tone::Good { Tone::Text } else { self.tone };
        vec![(self.tone, self.glyph.to_owned()), (tone, format!(" {}", self.label))]
    }
}
