//! The labeled lines that dialogs and pages consist of.

use serde::{Deserialize, Serialize};

/// The severity of a fact, which determines its style.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FactTone {
    Plain,
    Good,
    Attention,
    Bad,
    Dim,
}

/// The label of a dialog's verdict, which is shown first on its own line.
pub const VERDICT: &str = "verdict";

/// The label of one of several verdicts. Its tone is also shown as a glyph, and further lines explain it.
pub const ANSWER: &str = "answer";

/// A labeled line in a dialog or page. An empty label continues the previous one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fact {
    pub label: String,
    pub text: String,
    pub tone: FactTone,
}

impl Fact {
    /// Creates a fact with the plain tone.
    pub fn plain(label: &str, text: impl Into<String>) -> Self {
        Self::with_tone(FactTone::Plain, label, text)
    }

    /// Returns whether the fact is shown above the others, without its label.
    pub fn is_headline(&self) -> bool {
        self.label == VERDICT || self.label == ANSWER
    }

    /// Creates a fact with the given tone.
    pub fn with_tone(tone: FactTone, label: &str, text: impl Into<String>) -> Self {
        Self { label: label.to_owned(), text: text.into(), tone }
    }
}

/// The labels of the facts that have a fixed place in a dialog.
pub const HINT: &str = "hint";

pub const CONTEXT: &str = "context";
pub const TARGET: &str = "node";
pub const IMPACT: &str = "impact";

pub const COMMAND: &str = "command";

/// Creates one fact per line, with the label only on the first.
pub fn labeled_list(tone: FactTone, label: &str, lines: impl IntoIterator<Item = String>) -> Vec<Fact> {
    let label = |index: usize| if index == 0 { label } else { "" };
    lines.into_iter().enumerate().map(|(index, text)| Fact::with_tone(tone, label(index), text)).collect()
}
