//! Draws the command line and its suggestions.

use super::PaletteDialog;
use super::parse::suggestions;
use crate::model::Model;
use crate::model::list::visible_range;
use crate::panes::layout::{inset, rows, split_bottom};
use crate::widgets::cell::Tone;
use crate::widgets::field;
use crate::widgets::sheet::draw_frame;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::saturating_u16;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

const MAX_SUGGESTIONS: usize = 8;

/// Draws the command line at the bottom of `area`.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, palette: &PaletteDialog) {
    let candidates = suggestions(model, &palette.text);
    let visible = candidates.len().min(MAX_SUGGESTIONS).min(usize::from(area.height.saturating_sub(4)));
    let range = visible_range(Some(palette.at.unwrap_or(0)), candidates.len(), visible);
    let height = saturating_u16(visible) + 3 + u16::from(palette.notice.is_some());
    let (_, outer) = split_bottom(area, height);
    let title = match candidates.len() {
        total if total > visible => format!("Command ({}-{} of {total}, PgDn)", range.start + 1, range.end),
        _ => "Command".to_owned(),
    };
    draw_frame(style, buf, outer, &title, Tone::Accent);

    let inner = Rect { y: outer.y + 1, height: outer.height.saturating_sub(2), ..outer };
    let text_width =
        candidates.iter().map(|candidate| crate::widgets::text::width(&candidate.text)).max().unwrap_or(0);
    let mut lines = Vec::new();
    for (index, candidate) in candidates.iter().enumerate().skip(range.start).take(visible) {
        let is_selected = palette.at == Some(index);
        let cursor = if is_selected { style.glyphs.selected } else { " " };
        let tone = if is_selected { Tone::Strong } else { Tone::Text };
        lines.push(Line::from(vec![
            style.span(Tone::Accent, format!("{cursor} ")),
            style.span(tone, format!("{:text_width$}", candidate.text)),
            style.span(Tone::Muted, format!("  {}", candidate.help)),
        ]));
    }

    if let Some(notice) = &palette.notice {
        lines.push(style.line(Tone::Warn, format!("{} {notice}", style.glyphs.warn)));
    }

    lines.push(field::line(
        style,
        ":",
        &palette.text,
        "   Tab complete, Enter run, Esc close",
        inset(inner, 2).width.into(),
    ));

    for (row, line) in rows(inset(inner, 2)).zip(lines) {
        style.draw_line(buf, row, line);
    }
    for (row, index) in rows(inset(inner, 1)).zip(range) {
        if palette.at == Some(index) {
            style.highlight_row(buf, row);
        }
    }
}
