//! Renders the model, with one module per region of the screen.
//!
//! Rendering keeps no state between frames and only processes the visible rows.

mod call;
mod dialog;
mod footer;
mod header;
mod listing;
mod log;
mod look;
mod pane;
mod probes;
mod roll;
mod rolling_update;
mod run;
mod source;
mod steps;
mod table;
mod text;
pub mod theme;
mod words;

pub use self::words::title as title_of;

use self::look::FrameStyle;
use self::theme::{Palette, Tone};
use crate::console::glyph;
use crate::console::layout::{self, LEAST, Regions, Wants};
use crate::console::model::{Model, Pane, Theme};
use crate::console::mouse::Spot;
use ratatui::Frame;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};
use std::cell::RefCell;

/// Draws the console into `frame`.
pub fn view(model: &Model, frame: &mut Frame<'_>) {
    let area = frame.area();
    draw(model, frame.buffer_mut(), area);
}

/// Draws the console into `area` of `buf`.
pub fn draw(model: &Model, buf: &mut Buffer, area: Rect) {
    draw_as(&look(model), model, buf, area);
}

/// The clickable areas of the screen, in drawing order.
#[derive(Debug, Default)]
pub struct Spots(Vec<(Rect, Spot)>);

impl Spots {
    /// Collects the click targets by drawing `model` off screen.
    pub fn of(model: &Model) -> Self {
        let area = Rect::new(0, 0, model.size.0, model.size.1);
        let look = FrameStyle { spots: Some(RefCell::default()), ..look(model) };
        draw_as(&look, model, &mut Buffer::empty(area), area);
        Self(look.spots.map(RefCell::into_inner).unwrap_or_default())
    }

    /// Returns the topmost target at the given cell.
    pub fn at(&self, column: u16, line: u16) -> Option<Spot> {
        let is_here = |(place, _): &&(Rect, Spot)| place.contains((column, line).into());
        self.0.iter().rev().find(is_here).map(|(_, spot)| *spot)
    }
}

fn draw_as(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let area = area.intersection(buf.area);
    let regions = layout::regions(area, &Wants::of(model, call::count(look, model)));
    if layout::is_drawn((area.width, area.height)) {
        regions_of(look, model, buf, &regions);
        if !model.dialogs.is_empty() {
            for (_, place) in &regions.panes {
                pane::veil(look, buf, *place);
            }
            look.cover();
            dialog::draw(look, model, buf, area);
        }
        footer::message(look, model, buf, regions.message);
    } else {
        too_small(look, buf, area);
    }
    if model.setup.look.ascii {
        only_ascii(buf, area);
    }
}

fn look(model: &Model) -> FrameStyle {
    let theme = match model.setup.look.theme {
        Theme::Dark => Palette::dark(),
        Theme::Light => Palette::light(),
        Theme::Mono => Palette::mono(),
    };
    FrameStyle { theme, glyphs: model.glyphs(), spots: None }
}

fn regions_of(look: &FrameStyle, model: &Model, buf: &mut Buffer, regions: &Regions) {
    header::draw(look, model, buf, regions.header);
    let has_etcd = regions.panes.iter().any(|(pane, _)| *pane == Pane::Etcd);
    header::status(look, model, buf, regions.status, has_etcd);
    call::draw(look, model, buf, regions.calls);
    if let Some(area) = regions.tabs {
        tabs(look, model, buf, area);
    }
    for (pane, area) in &regions.panes {
        match pane {
            Pane::Nodes | Pane::Etcd | Pane::Budgets => listing::draw(look, model, buf, *area, *pane),
            Pane::Log => log::draw(look, model, buf, *area),
            Pane::Run => run::draw(look, model, buf, *area),
            Pane::RollingUpdate => rolling_update::draw(look, model, buf, *area),
        }
    }
    footer::draw(look, model, buf, regions.footer);
}

/// Draws a tab bar, for layouts in which only one pane fits.
fn tabs(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let mut spans = vec![Span::raw(" ")];
    for pane in Pane::ALL {
        let shown = model.focus == pane;
        let is_there = match pane {
            Pane::Run => model.open.is_some(),
            Pane::RollingUpdate => shown || model.watch.rolling_update.is_roll(),
            _ => true,
        };
        if !is_there {
            continue;
        }
        let word = format!("{} {}", pane::number(pane), pane.word());
        let before: usize = spans.iter().map(|span| text::width(&span.content)).sum();
        let place = Rect { x: area.x + text::columns(before), width: text::columns(word.len() + 2), ..area };
        look.spot(place, Spot::Pane(pane));
        spans.push(if shown {
            look.say(Tone::Accent, format!("[{word}]"))
        } else {
            look.say(Tone::Muted, format!(" {word} "))
        });
        spans.push(Span::raw(" "));
    }
    look.put(buf, area, Line::from(spans));
}

fn too_small(look: &FrameStyle, buf: &mut Buffer, area: Rect) {
    let words = format!(
        "pitstop needs {}x{} columns and lines, this terminal has {}x{}. Keys do nothing until it is larger.",
        LEAST.0, LEAST.1, area.width, area.height
    );
    let lines = text::wrap(&words, usize::from(area.width));
    look.put_all(buf, area, lines.into_iter().map(|line| look.line(Tone::Text, line)));
}

/// Replaces non-ASCII symbols, which can come from cluster data, with ASCII equivalents.
fn only_ascii(buf: &mut Buffer, area: Rect) {
    for y in area.top()..area.bottom() {
        for x in area.left()..area.right() {
            if let Some(cell) = buf.cell_mut((x, y))
                && !cell.symbol().is_ascii()
            {
                let twin = glyph::twin(cell.symbol());
                cell.set_symbol(twin);
            }
        }
    }
}
