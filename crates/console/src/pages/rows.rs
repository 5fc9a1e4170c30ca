//! Lays out pages as screen rows. Key handling and drawing share this, so that scrolling and searching are
//! exact.

use super::fetch::Content;
use super::state::Subject;
use super::{checks, document, facts, step};
use crate::model::Model;
use crate::widgets::cell::{Cell, Tone};
use crate::widgets::fact::{Fact, FactTone, VERDICT};
use crate::widgets::text::wrap_after;
use std::borrow::Cow;
use unicode_width::UnicodeWidthStr;

/// The maximum width of a page that does not fill the screen.
const MAX_BOX_WIDTH: u16 = 106;

/// Returns the outer width of a page. Pages that load content fill the screen, so that they do not resize
/// when it arrives.
pub fn frame_width(subject: &Subject, columns: u16) -> u16 {
    if subject.request().is_some() { columns } else { columns.min(MAX_BOX_WIDTH) }
}

/// Returns the number of text rows that fit between the borders and the key hints.
pub fn body_height(lines: u16) -> usize {
    lines.saturating_sub(3).into()
}

/// Returns the width of a page's text on a screen that is `columns` wide.
pub fn text_width(subject: &Subject, columns: u16) -> usize {
    frame_width(subject, columns).saturating_sub(4).into()
}

/// Returns the rows of the page for `subject`, wrapped to `width`.
pub fn rows<'m>(model: &'m Model, subject: &Subject, width: usize) -> Cow<'m, [Cell]> {
    let cached = model.page.fetch_for(subject).and_then(|fetch| fetch.wrapped.as_ref());
    if let Some((_, rows)) = cached.filter(|(cached_width, _)| *cached_width == width) {
        return Cow::Borrowed(rows);
    }

    let mut out = Rows { width, rows: Vec::new() };
    match (subject, model.page.content(subject)) {
        (Subject::Yaml(_), Some(Ok(Content::Text(text)))) => document::yaml(&mut out, text),
        (Subject::Report(_), Some(Ok(Content::Report { document, .. }))) => {
            document::report(&mut out, document);
        }
        // A recording has a placeholder for the report.
        (Subject::Report(_), Some(Ok(Content::Text(text)))) => out.line(Tone::Text, text),
        (Subject::Checks { hosts }, Some(Ok(Content::Checks(gates, at)))) => {
            checks::cluster(&mut out, model, gates, *at, *hosts);
        }
        (Subject::Preflight, _) => checks::preflight(&mut out, model),
        (Subject::Problems, _) => out = super::problem_list::ProblemRows::new(model, width).rows,
        (Subject::Evidence(open), content) => super::evidence::write(&mut out, model, open, content),
        (Subject::Startup(node), _) => super::problems::startup(&mut out, model, node),
        (Subject::HostLog(node, _), Some(Ok(Content::Text(text)))) => {
            super::problems::host_log(&mut out, model, node, text);
        }
        (Subject::Step(op, index), _) => step::write(&mut out, model, *op, *index),
        (Subject::Member(id), _) => super::etcd::write(&mut out, model, *id),
        (Subject::Node(name), _) => {
            if let Some(row) = model.known.cluster.nodes.get(name) {
                super::forecast::write_obstacles(&mut out, model, row);
                out.gap();
            }
            out.facts(&facts(model, subject));
        }
        _ => out.facts(&facts(model, subject)),
    }
    Cow::Owned(out.rows)
}

/// Returns the text of a row without its tones.
pub fn row_text(row: &Cell) -> String {
    row.iter().map(|(_, text)| text.as_str()).collect()
}

/// Returns the tone in which a fact is drawn.
pub fn fact_tone(tone: FactTone) -> Tone {
    match tone {
        FactTone::Plain => Tone::Text,
        FactTone::Good => Tone::Good,
        FactTone::Attention => Tone::Warn,
        FactTone::Bad => Tone::Bad,
        FactTone::Dim => Tone::Muted,
    }
}

/// Collects the wrapped rows of a page.
pub(super) struct Rows {
    pub width: usize,
    pub rows: Vec<Cell>,
}

impl Rows {
    /// Appends `prefix` followed by `text`. Wrapped rows are indented to the end of the prefix, unless it is
    /// long.
    pub fn hanging(&mut self, prefix: Cell, tone: Tone, text: &str) {
        let used = row_text(&prefix).width();
        let indent = used.min(self.width * 2 / 5);
        let mut row = prefix;
        for line in wrap_after(text, self.width, used, indent) {
            row.push((tone, line));
            self.rows.push(row);
            row = vec![(Tone::Text, " ".repeat(indent))];
        }
    }

    /// Appends a line without a prefix.
    pub fn line(&mut self, tone: Tone, text: &str) {
        self.hanging(Cell::new(), tone, text);
    }

    /// Appends an empty row, unless the page is empty or already ends with one.
    pub fn gap(&mut self) {
        if self.rows.last().is_some_and(|row| !row.is_empty()) {
            self.rows.push(Cell::new());
        }
    }

    /// Appends labeled facts in two columns. A verdict spans both.
    pub fn facts(&mut self, facts: &[Fact]) {
        let labels = facts.iter().filter(|fact| fact.label != VERDICT).map(|fact| fact.label.width());
        let indent = labels.max().filter(|width| *width > 0).map_or(0, |width| width + 2);
        for fact in facts {
            if fact.label == VERDICT {
                self.line(fact_tone(fact.tone), &fact.text);
                self.gap();
            } else {
                let label = vec![(Tone::Muted, format!("{:indent$}", fact.label))];
                self.hanging(label, fact_tone(fact.tone), &fact.text);
            }
        }
    }
}
