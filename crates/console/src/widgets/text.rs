//! Measures, truncates and wraps text by display width.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};
use std::borrow::Cow;
use textwrap::{Options, WordSplitter};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// Returns the display width of `text` in terminal columns.
pub fn width(text: &str) -> usize {
    text.width()
}

/// Returns the display width of all spans in `line`.
pub fn line_width(line: &Line<'_>) -> usize {
    line.spans.iter().map(|span| span.content.width()).sum()
}

/// Returns the longest prefix of `text` that fits in `columns`, and its width.
fn fitting_prefix(text: &str, columns: usize) -> (&str, usize) {
    let mut end = 0;
    let mut used = 0;
    for (index, ch) in text.char_indices() {
        let item_width = ch.width().unwrap_or(0);
        if used + item_width > columns {
            break;
        }
        used += item_width;
        end = index + ch.len_utf8();
    }
    (&text[..end], used)
}

/// Returns the longest suffix of `text` that fits in `columns`.
fn fitting_suffix(text: &str, columns: usize) -> &str {
    let mut start = text.len();
    let mut used = 0;
    for (index, ch) in text.char_indices().rev() {
        let item_width = ch.width().unwrap_or(0);
        if used + item_width > columns {
            break;
        }
        used += item_width;
        start = index;
    }
    &text[start..]
}

/// Truncates `text` to `columns`, ending it with `ellipsis` if it was shortened.
pub fn truncate<'a>(text: &'a str, columns: usize, ellipsis: &str) -> Cow<'a, str> {
    if width(text) <= columns {
        return Cow::Borrowed(text);
    }
    let available = columns.saturating_sub(width(ellipsis));
    if available == 0 {
        return Cow::Borrowed(fitting_prefix(text, columns).0);
    }
    Cow::Owned(format!("{}{ellipsis}", fitting_prefix(text, available).0))
}

/// Truncates `text` to `columns` by removing its middle, because context, node and pod names differ at both
/// ends.
pub fn truncate_middle<'a>(text: &'a str, columns: usize, ellipsis: &str) -> Cow<'a, str> {
    if width(text) <= columns {
        return Cow::Borrowed(text);
    }
    let available = columns.saturating_sub(width(ellipsis));
    if available < 2 {
        return Cow::Borrowed(fitting_prefix(text, columns).0);
    }
    let (front, used) = fitting_prefix(text, available / 2);
    Cow::Owned(format!("{front}{ellipsis}{}", fitting_suffix(text, available - used)))
}

/// Truncates `line` to `columns`, keeping its styles and ending it with `ellipsis` if it was shortened.
pub fn truncate_line<'a>(line: Line<'a>, columns: usize, ellipsis: &str) -> Line<'a> {
    if line_width(&line) <= columns {
        return line;
    }

    let style = line.style;
    let mut remaining = columns;
    let mut spans = Vec::new();
    let last = line.spans.len().saturating_sub(1);
    for (index, span) in line.spans.into_iter().enumerate() {
        let item_width = width(&span.content);
        // Keep a column for the ellipsis unless this is the last span.
        let fits = if index == last { item_width <= remaining } else { item_width < remaining };
        if fits {
            remaining -= item_width;
            spans.push(span);
            continue;
        }

        let mut text = fitting_prefix(&span.content, remaining.saturating_sub(width(ellipsis))).0.to_owned();
        if remaining > 0 {
            text.push_str(ellipsis);
        }
        spans.push(Span::styled(text, span.style));
        break;
    }
    Line::from(spans).style(style)
}

/// Draws `line` on the first row of `area`, truncated to fit.
pub fn draw_line(buf: &mut Buffer, area: Rect, line: Line<'_>, ellipsis: &str) {
    let area = area.intersection(buf.area);
    if area.is_empty() {
        return;
    }
    let line = truncate_line(line, usize::from(area.width), ellipsis);
    // Reset the cells so that they do not keep their previous style.
    let end = area.x + saturating_u16(line_width(&line)).min(area.width);
    for x in area.x..end {
        if let Some(cell) = buf.cell_mut((x, area.y)) {
            cell.reset();
        }
    }
    buf.set_line(area.x, area.y, &line, area.width);
}

/// Draws `line` right-aligned on the first row of `area` and returns its width.
pub fn draw_line_right(buf: &mut Buffer, area: Rect, line: Line<'_>, ellipsis: &str) -> u16 {
    let line = truncate_line(line, usize::from(area.width), ellipsis);
    let item_width = saturating_u16(line_width(&line)).min(area.width);
    draw_line(buf, Rect { x: area.right() - item_width, width: item_width, ..area }, line, ellipsis);
    item_width
}

/// Converts a count of cells to `u16`, saturating on overflow.
pub fn saturating_u16(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

/// Wraps `text` at spaces into lines of at most `columns`, splitting longer words. Always returns at least
/// one line.
pub fn wrap(text: &str, columns: usize) -> Vec<String> {
    wrap_after(text.trim_start(), columns.max(1), 0, 0)
}

/// Like [`wrap`], if the first line begins at column `first` and the others at column `rest`.
pub fn wrap_after(text: &str, columns: usize, first: usize, rest: usize) -> Vec<String> {
    let indents = [first, rest].map(|width| " ".repeat(width));
    let options = Options::new(columns)
        .word_splitter(WordSplitter::NoHyphenation)
        .initial_indent(&indents[0])
        .subsequent_indent(&indents[1]);
    let starts = std::iter::once(first).chain(std::iter::repeat(rest));
    let lines = textwrap::wrap(text, options).into_iter().zip(starts);
    lines.map(|(line, start)| line.get(start..).unwrap_or_default().to_owned()).collect()
}

/// Shortens each word that is a UUID, such as a boot ID, to its first eight characters. Names that only
/// contain a UUID stay complete.
pub fn shorten_uuids(text: &str) -> String {
    let is_uuid = |word: &str| {
        word.split('-').map(str::len).eq([8, 4, 4, 4, 12])
            && word.chars().all(|ch| ch == '-' || ch.is_ascii_hexdigit())
    };
    let shorten = |word: &'_ str| {
        let id = word.trim_end_matches([' ', ',', ';', ':', ')']);
        if is_uuid(id) { format!("{}{}", &id[..8], &word[id.len()..]) } else { word.to_owned() }
    };
    text.split_inclusive(' ').map(shorten).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncates_by_display_width() {
        assert_eq!(truncate("control-plane", 13, "…"), "control-plane");
        assert_eq!(truncate("control-plane", 8, "…"), "control…");
        assert_eq!(truncate("日本語ノード", 6, "…"), "日本…");
        assert_eq!(truncate("abc", 0, "…"), "");
        assert_eq!(truncate("abc", 1, "…"), "a");
    }

    #[test]
    fn truncate_middle_keeps_both_ends() {
        assert_eq!(truncate_middle("gke_acme-prod_europe-west1_cluster-7", 15, "…"), "gke_acm…uster-7");
        assert!(width(&truncate_middle("gke_acme-prod_europe-west1_cluster-7", 15, "…")) <= 15);
        assert_eq!(truncate_middle("abcdef", 2, "…"), "ab");
    }

    #[test]
    fn truncates_line_across_spans() {
        let line = || Line::from(vec![Span::raw("abc"), Span::raw("def"), Span::raw("ghi")]);
        for (columns, text) in
            [(9, "abcdefghi"), (8, "abcdefg…"), (6, "abcde…"), (3, "ab…"), (1, "…"), (0, "")]
        {
            assert_eq!(truncate_line(line(), columns, "…").to_string(), text, "{columns}");
        }
    }

    #[test]
    fn shortens_only_whole_uuids() {
        let id = "0f8fad5b-d9cb-469f-a165-70867728950e";
        let text = format!("(boot {id}) pvc-{id} {id}");
        assert_eq!(shorten_uuids(&text), format!("(boot 0f8fad5b) pvc-{id} 0f8fad5b"));
    }

    #[test]
    fn wraps_at_spaces_and_splits_overlong_text() {
        assert_eq!(wrap("evicts 14 pods, 2 wait", 10), ["evicts 14", "pods, 2", "wait"]);
        assert_eq!(wrap("a verylongnodename b", 6), ["a", "verylo", "ngnode", "name b"]);
        assert_eq!(wrap("", 5), [""]);
    }
}
