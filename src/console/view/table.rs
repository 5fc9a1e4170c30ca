//! Draws a table from its visible rows, dropping columns by rank when space is short.

use super::look::FrameStyle;
use super::text::{columns, cut_middle, line_width, width};
use super::theme::Tone;
use crate::console::layout::{first_row, rows};
use crate::console::panes::Fit;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

/// The number of blank cells between columns.
const GAP: u16 = 2;
const GUTTER: u16 = 3;

/// A column's title and sizing rules.
pub type Head = (&'static str, Fit);

/// One visible row of a table.
#[derive(Debug, Clone)]
pub struct TableRow<'a> {
    pub cells: Vec<Line<'a>>,
    pub selected: bool,
    pub marked: bool,
}

/// Distributes `max_width` among the columns by rank. Returns each column's width, or `None` if it is dropped.
pub fn fit(all: &[Head], natural: &[u16], room: u16) -> Vec<Option<u16>> {
    let mut kept = vec![None; all.len()];
    let mut order: Vec<usize> = (0..all.len()).collect();
    order.sort_by_key(|&at| all[at].1.rank);
    let wish = |at: usize| natural[at].min(all[at].1.max);
    let mut left = room;
    for &at in &order {
        // Drop optional columns that are empty.
        if natural[at] == 0 && all[at].1.rank > 0 {
            continue;
        }
        let gap = if kept.iter().any(Option::is_some) { GAP } else { 0 };
        let least = wish(at).min(all[at].1.min);
        if least + gap <= left {
            kept[at] = Some(least);
            left -= least + gap;
        } else if all[at].1.rank == 0 && left > gap {
            kept[at] = Some(left - gap);
            left = 0;
        }
    }
    for &at in &order {
        if let Some(given) = &mut kept[at] {
            let more = wish(at).saturating_sub(*given).min(left);
            *given += more;
            left -= more;
        }
    }
    kept
}

/// Draws the header and the visible rows. `sorted` holds the title of the sort column and whether the order is
/// descending.
pub fn draw(
    look: &FrameStyle,
    buf: &mut Buffer,
    area: Rect,
    all: &[Head],
    body: &[TableRow<'_>],
    focused: bool,
    sorted: Option<(&str, bool)>,
) {
    let title = |(own, _): &Head| match sorted {
        Some((title, false)) if title == *own => format!("{title}{}", look.glyphs.down),
        Some((title, true)) if title == *own => format!("{title}{}", look.glyphs.up),
        _ => (*own).to_owned(),
    };
    let natural: Vec<u16> = all
        .iter()
        .enumerate()
        .map(|(at, column)| {
            let cells = body.iter().filter_map(|row| row.cells.get(at)).map(line_width).max().unwrap_or(0);
            if cells == 0 { 0 } else { columns(cells.max(width(&title(column)))) }
        })
        .collect();
    let widths = fit(all, &natural, area.width.saturating_sub(GUTTER));
    let (heading, below) = first_row(area);
    let titles: Vec<Line<'_>> = all.iter().map(|column| look.line(Tone::Muted, title(column))).collect();
    draw_cells(look, buf, heading, all, &widths, &titles);
    for (place, row) in rows(below).zip(body) {
        draw_cells(look, buf, place, all, &widths, &row.cells);
        let cursor = if row.selected { look.glyphs.selected } else { " " };
        let mark = if row.marked { look.glyphs.marked } else { " " };
        let gutter = Line::from(vec![look.say(Tone::Accent, cursor), look.say(Tone::Warn, mark)]);
        look.put(buf, Rect { width: GUTTER.min(place.width), ..place }, gutter);
        if row.selected {
            look.select(buf, place, focused);
        }
    }
}

fn draw_cells(
    look: &FrameStyle,
    buf: &mut Buffer,
    place: Rect,
    all: &[Head],
    widths: &[Option<u16>],
    cells: &[Line<'_>],
) {
    let mut x = place.x.saturating_add(GUTTER);
    for (((_, fit), wide), cell) in all.iter().zip(widths).zip(cells) {
        let Some(wide) = *wide else { continue };
        let spot = Rect { x, width: wide, ..place }.intersection(place);
        let mut cell = cell.clone();
        if fit.middle {
            for span in &mut cell.spans {
                let cut = cut_middle(&span.content, usize::from(wide), look.glyphs.ellipsis).into_owned();
                span.content = cut.into();
            }
        }
        if fit.right {
            look.put_right(buf, spot, cell);
        } else {
            look.put(buf, spot, cell);
        }
        x = x.saturating_add(wide + GAP);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: [Head; 4] = [
        ("NAME", Fit::cut(0, 8, 40)),
        ("STATE", Fit::whole(0)),
        ("VERSION", Fit::cut(2, 7, 12)),
        ("KERNEL", Fit::cut(3, 10, 30)),
    ];

    #[test]
    fn columns_go_by_rank_and_name_and_state_stay() {
        let natural = [20, 15, 8, 30];
        assert_eq!(fit(&COLUMNS, &natural, 100), [Some(20), Some(15), Some(8), Some(30)]);
        assert_eq!(fit(&COLUMNS, &natural, 50), [Some(12), Some(15), Some(7), Some(10)]);
        assert_eq!(fit(&COLUMNS, &natural, 45), [Some(19), Some(15), Some(7), None]);
        assert_eq!(fit(&COLUMNS, &natural, 30), [Some(13), Some(15), None, None]);
        assert_eq!(fit(&COLUMNS, &natural, 12), [Some(8), Some(2), None, None]);
    }

    #[test]
    fn widths_never_exceed_the_room() {
        for room in 0..120 {
            let widths = fit(&COLUMNS, &[33, 15, 8, 30], room);
            let shown = widths.iter().flatten().count();
            let gaps = GAP * columns(shown.saturating_sub(1));
            assert!(widths.iter().flatten().sum::<u16>() + gaps <= room, "{room}: {widths:?}");
        }
    }
}
