//! Lays out long texts: an object's YAML, and the subset of Markdown that run reports use.

use super::rows::{Rows, split_to_fit};
use crate::widgets::cell::{Cell, Tone};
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

/// Writes headings, list items and tables.
pub(super) fn markdown(out: &mut Rows, text: &str) {
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        if line.starts_with('|') {
            // The second line only separates the header from the rows.
            let body = std::iter::from_fn(|| lines.next_if(|line| line.starts_with('|'))).skip(1);
            let split = |line: &str| {
                line.split(" |").map(|cell| unescape(cell.trim_start_matches('|').trim())).collect()
            };
            let rows: Vec<Vec<String>> =
                std::iter::once(line).chain(body).map(|line| split(line.trim_end_matches(" |"))).collect();
            table(out, &rows);
        } else if line.starts_with("```") {
            // The source of a chart.
            lines.find(|line| line.starts_with("```"));
        } else if line.starts_with('#') {
            out.gap();
            out.line(Tone::Accent, &unescape(line.trim_start_matches('#').trim()));
        } else if let Some(item) = line.strip_prefix("- ") {
            out.hanging(vec![(Tone::Muted, "- ".to_owned())], Tone::Text, &unescape(item));
        } else if !line.is_empty() {
            out.line(Tone::Text, &unescape(line));
        }
    }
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
        let mut cells: Vec<&str> = row.iter().map(String::as_str).collect();
        while cells.iter().any(|rest| !rest.is_empty()) {
            let mut line = Cell::new();
            for (rest, width) in cells.iter_mut().zip(&widths) {
                let (head, tail) = split_to_fit(rest, *width);
                let padding = (width + COLUMN_GAP).saturating_sub(head.width());
                line.push((tone, format!("{head}{:padding$}", "")));
                *rest = tail;
            }
            if let Some((_, last)) = line.last_mut() {
                last.truncate(last.trim_end().len());
            }
            out.rows.push(line);
        }
    }
}

/// Removes backslash escapes, entities and the backticks around code spans.
fn unescape(mut rest: &str) -> String {
    let decode = |text: &str| text.replace("&lt;", "<").replace("&amp;", "&");
    let mut out = String::new();
    while let Some(index) = rest.find(['\\', '`']) {
        out.push_str(&decode(&rest[..index]));
        rest = &rest[index..];
        if let Some(escaped) = rest.strip_prefix('\\') {
            let mut chars = escaped.chars();
            out.extend(chars.next());
            rest = chars.as_str();
        } else {
            let inner = rest.trim_start_matches('`');
            let (code, after) = inner.split_once(&rest[..rest.len() - inner.len()]).unwrap_or((inner, ""));
            out.push_str(code.trim());
            rest = after;
        }
    }
    out + &decode(rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::row_text;

    fn render(write: fn(&mut Rows, &str), text: &str, width: usize) -> Vec<String> {
        let mut out = Rows { width, rows: Vec::new() };
        write(&mut out, text);
        out.rows.iter().map(|row| row_text(row).trim_end().to_owned()).collect()
    }

    #[test]
    fn report_is_unescaped_and_tables_fit() {
        let report = "# drain w\n\n- run: `a\\b` \\[x\\] &lt;1s\n\n## Steps\n\n| step |  | result |\n| --- | --- | --- |\n\
            | drain | 1 | a \\| b was evicted |\n";
        assert_eq!(
            render(markdown, report, 24),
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
        assert_eq!(render(yaml, "k: 日本", 0), ["k: 日", "本"]);
    }
}
