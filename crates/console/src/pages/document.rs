//! Lays out long texts: an object's YAML, and reports.

use super::rows::Rows;
use crate::widgets::cell::{Cell, Tone};
use crate::widgets::text::wrap;
use pitstop_domain::base::document::{Block, Document};
use pitstop_domain::base::text::{join, sanitize};
use unicode_width::UnicodeWidthStr;

const COLUMN_GAP: usize = 2;

/// Writes YAML with its keys highlighted.
pub(super) fn yaml(out: &mut Rows, text: &str) {
    for line in text.lines() {
        let mut rest = line.trim_start();
        while let Some(item) = rest.strip_prefix("- ") {
            rest = item;
        }
        let indent = &line[..line.len() - rest.len()];
        let first_word = rest.split_inclusive(' ').next().unwrap_or_default();
        let key = if first_word.trim_end().ends_with(':') { first_word } else { "" };
        let prefix = vec![(Tone::Muted, indent.to_owned()), (Tone::Accent, key.to_owned())];
        out.hanging(prefix, Tone::Text, &rest[key.len()..]);
    }
}

/// Writes a report without its diagram.
pub(super) fn report(out: &mut Rows, document: &Document) {
    for block in &document.blocks {
        match block {
            Block::Title(text) | Block::Heading(text) => {
                out.gap();
                out.line(Tone::Accent, &printable(text));
            }
            Block::Item(parts) => {
                let text = join(parts.iter().map(|part| printable(part.as_str())), " ");
                out.hanging(vec![(Tone::Muted, "- ".to_owned())], Tone::Text, &text);
            }
            Block::Table { columns, rows } => {
                let mut all = vec![columns.clone()];
                all.extend(rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()));
                table(out, &all);
            }
            Block::Diagram { .. } => {}
        }
    }
}

fn printable(text: &str) -> String {
    sanitize(text).trim().to_owned()
}

/// Aligns a table whose first row is its header. If it is too wide, the widest columns are wrapped.
fn table(out: &mut Rows, rows: &[Vec<String>]) {
    let widest = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.width()).max();
    let mut widths: Vec<usize> = (0..).map_while(widest).collect();
    let available = out.width.saturating_sub(COLUMN_GAP * widths.len().saturating_sub(1));
    for _ in available..widths.iter().sum() {
        if let Some(width) = widths.iter_mut().max() {
            *width -= 1;
        }
    }

    for (index, row) in rows.iter().enumerate() {
        let tone = if index == 0 { Tone::Muted } else { Tone::Text };
        let cells: Vec<Vec<String>> =
            row.iter().zip(&widths).map(|(cell, width)| wrap(cell, *width)).collect();
        for number in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
            let mut line = Cell::new();
            for (cell, width) in cells.iter().zip(&widths) {
                let part = cell.get(number).map_or("", String::as_str);
                let padding = (width + COLUMN_GAP).saturating_sub(part.width());
                line.push((tone, format!("{part}{:padding$}", "")));
            }
            if let Some((_, last)) = line.last_mut() {
                last.truncate(last.trim_end().len());
            }
            out.rows.push(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::row_text;

    fn render<T: ?Sized>(write: fn(&mut Rows, &T), text: &T, width: usize) -> Vec<String> {
        let mut out = Rows { width, rows: Vec::new() };
        write(&mut out, text);
        out.rows.iter().map(|row| row_text(row).trim_end().to_owned()).collect()
    }

    #[test]
    fn report_is_plain_text_and_tables_fit() {
        let mut page = Document { blocks: vec![Block::Title("drain w".to_owned())] };
        page.labeled(&[("run:", "a\\b [x]\u{1b}[2J <1s")]);
        page.table(
            "Steps",
            &["step", "", "result"],
            [["drain", "1", "a | b was evicted"].map(String::from).to_vec()],
        );

        assert_eq!(
            render(report, &page, 24),
            [
                "drain w",
                "- run: a\\b [x] <1s",
                "",
                "Steps",
                "step      result",
                "drain  1  a | b was",
                "          evicted"
            ]
        );
    }

    #[test]
    fn wrapped_yaml_keeps_its_indentation_and_text() {
        let text = "spec:\n  - id: 0123456789abcdefghij日本語\n";
        assert_eq!(
            render(yaml, text, 20),
            ["spec:", "  - id: 0123456789ab", "        cdefghij日本", "        語"]
        );
        assert_eq!(render(yaml, "k: 日本", 0), ["k:", "日", "本"]);
    }
}
