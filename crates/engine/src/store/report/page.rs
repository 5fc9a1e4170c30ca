//! Builds a Markdown document from headings, lists and tables of escaped text.

use super::escape;
use pitstop_domain::base::text::join;
use std::fmt::Write;

#[derive(Default)]
pub(super) struct Markdown {
    pub(super) text: String,
}

impl Markdown {
    pub(super) fn item(&mut self, text: &str) {
        self.line(&format!("- {}", escape::text(text)));
    }

    /// Writes Markdown as it is. Text from the run must be escaped first.
    pub(super) fn line(&mut self, text: &str) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.text, "{text}");
    }

    pub(super) fn list(&mut self, title: &str, lines: impl IntoIterator<Item = String>) {
        let mut lines = lines.into_iter().peekable();
        if lines.peek().is_none() {
            return;
        }
        self.line(&format!("\n## {title}\n"));
        for line in lines {
            self.item(&line);
        }
    }

    pub(super) fn table(
        &mut self,
        title: &str,
        columns: &[&str],
        rows: impl IntoIterator<Item = Vec<String>>,
    ) {
        let mut rows = rows.into_iter().peekable();
        if rows.peek().is_none() {
            return;
        }
        self.line(&format!("\n## {title}\n"));
        self.line(&format!("| {} |", columns.join(" | ")));
        self.line(&format!("|{}", " --- |".repeat(columns.len())));
        for row in rows {
            self.line(&format!("| {} |", join(row.iter().map(|text| escape::text(text)), " | ")));
        }
    }
}
