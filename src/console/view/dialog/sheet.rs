//! The box shared by dialogs: a titled frame, a scrollable body and a footer that is always visible.

use crate::console::keymap::{Code, Key};
use crate::console::layout::{inset, split_bottom, split_top};
use crate::console::mouse::Spot;
use crate::console::view::look::FrameStyle;
use crate::console::view::text::{columns, cut_line, line_width};
use crate::console::view::theme::Tone;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::Style;
use ratatui::text::{Line, Span};

/// The contents of a dialog box.
#[derive(Debug)]
pub struct Sheet<'a> {
    pub title: String,
    pub tone: Tone,
    pub body: Vec<Line<'a>>,
    /// The first visible line of the body, or `None` if it cannot be scrolled.
    pub scroll: Option<usize>,
    /// Whether the dialog needs an answer. Prompts show their scroll hint on the body's last row.
    pub asks: bool,
    /// Lines pinned to the bottom, such as input fields and key hints.
    pub bottom: Vec<Line<'a>>,
    /// The text width that the body was wrapped to.
    pub room: usize,
}

/// The number of blank columns between the frame and the text.
const MARGIN: u16 = 2;

/// Returns the width available for a sheet's text in `area`, capped at `max`.
pub fn room(area: Rect, most: u16) -> usize {
    usize::from(area.width.min(most + 2 * (MARGIN + 1)).saturating_sub(2 * (MARGIN + 1)))
}

impl Sheet<'_> {
    /// Draws the sheet centered in `area` and returns its layout.
    pub fn draw(self, look: &FrameStyle, buf: &mut Buffer, area: Rect) -> SheetLayout {
        let bottom = columns(self.bottom.len());
        let gap = u16::from(bottom > 0);
        let wide = (columns(self.room) + 2 * (MARGIN + 1)).min(area.width);
        let tall = columns(self.body.len()).saturating_add(bottom + gap + 4).min(area.height);
        let place = Rect {
            x: area.x + (area.width - wide) / 2,
            y: area.y + (area.height - tall) / 2,
            width: wide,
            height: tall,
        };
        look.spot(place, Spot::Dialog);
        frame(look, buf, place, &self.title, self.tone);
        let inner = Rect {
            x: place.x + 1.min(place.width),
            y: place.y + 1.min(place.height),
            width: place.width.saturating_sub(2),
            height: place.height.saturating_sub(2),
        };
        // When space is short, the blank rows at the top and bottom are dropped first.
        let needed = columns(self.body.len()).saturating_add(bottom + gap);
        let air = u16::from(inner.height >= needed.saturating_add(2));
        let (_, inner) = split_top(inner, air);
        let (inner, _) = split_bottom(inner, air);
        let inner = inset(inner, MARGIN);
        let (body, pinned) = split_bottom(inner, bottom);
        let (body, _) = split_bottom(body, gap.min(body.height.saturating_sub(1)));
        let from = put_body(look, buf, body, self.body, self.scroll, self.asks);
        look.put_all(buf, pinned, self.bottom);
        if !self.asks && bottom > 0 {
            look.spot(Rect { y: pinned.bottom() - 1, height: 1, ..pinned }, Spot::Key(Key::of(Code::Esc)));
        }
        SheetLayout { body, from, pinned }
    }
}

/// The areas of a sheet after it has been drawn.
#[derive(Debug, Clone, Copy)]
pub struct SheetLayout {
    pub body: Rect,
    /// The first visible line of the body.
    pub from: usize,
    pub pinned: Rect,
}

/// Draws the lines that fit, with an indicator if some are hidden. Returns the index of the first visible line.
fn put_body(
    look: &FrameStyle,
    buf: &mut Buffer,
    area: Rect,
    lines: Vec<Line<'_>>,
    scroll: Option<usize>,
    asks: bool,
) -> usize {
    let tall = usize::from(area.height);
    let total = lines.len();
    // In a prompt, the scroll indicator takes up the last row.
    let words = usize::from(asks && total > tall);
    let from = scroll.unwrap_or(0).min((total + words).saturating_sub(tall));
    let below = total.saturating_sub(from + tall);
    look.put_all(buf, area, lines.into_iter().skip(from));
    if tall == 0 || (below == 0 && from == 0) {
        return from;
    }
    let last = Rect { y: area.bottom() - 1, height: 1, ..area };
    if scroll.is_some() && !asks {
        // Draw the position above the body so that it hides no text.
        let words = format!(" {}-{} of {total} ", from + 1, from + tall);
        let above = Rect { y: area.y.saturating_sub(1), height: 1, ..area };
        look.put_right(buf, above, look.line(Tone::Muted, words));
        return from;
    }
    wipe(buf, last);
    let hidden = total.saturating_sub((from + tall).saturating_sub(1));
    let words = match (asks, hidden) {
        (true, 0) => "the end   PgUp back".to_owned(),
        (true, _) => format!("{} {hidden} more: PgDn", look.glyphs.down),
        (false, _) => format!("{} {hidden} more: enlarge the terminal", look.glyphs.down),
    };
    look.put(buf, last, look.line(Tone::Warn, words));
    from
}

/// Clears `rect` and draws a titled border around it.
pub fn frame(look: &FrameStyle, buf: &mut Buffer, place: Rect, title: &str, tone: Tone) {
    wipe(buf, place);
    if place.width < 4 || place.height < 2 {
        return;
    }
    let [top_left, top_right, bottom_left, bottom_right] = look.glyphs.corners;
    let across = look.glyphs.rule.repeat(usize::from(place.width - 2));
    let edge = |left: &str, right: &str| look.line(tone, format!("{left}{across}{right}"));
    look.put(buf, place, edge(top_left, top_right));
    look.put(buf, Rect { y: place.bottom() - 1, ..place }, edge(bottom_left, bottom_right));
    for y in place.y + 1..place.bottom() - 1 {
        for x in [place.x, place.right() - 1] {
            look.put(buf, Rect { x, y, width: 1, height: 1 }, look.line(tone, look.glyphs.bar));
        }
    }
    let title = Line::from(vec![Span::raw(" "), look.say(tone, title.to_owned()), Span::raw(" ")]);
    let title = cut_line(title, usize::from(place.width - 4), look.glyphs.ellipsis);
    let wide = columns(line_width(&title));
    look.put(buf, Rect { x: place.x + 2, width: wide, ..place }, title);
}

/// Resets the content and style of every cell in `rect`.
pub fn wipe(buf: &mut Buffer, place: Rect) {
    let place = place.intersection(buf.area);
    for y in place.top()..place.bottom() {
        for x in place.left()..place.right() {
            if let Some(cell) = buf.cell_mut((x, y)) {
                cell.reset();
            }
        }
    }
    buf.set_style(place, Style::reset());
}
