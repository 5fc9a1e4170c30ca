//! Draws a frame: the header, the banner and the footer, around the panes and the topmost dialog.

pub(crate) mod banner;
mod demo_tips;
mod footer;
mod header;
pub mod title;

use crate::dialogs;
use crate::input::mouse::MouseTarget;
use crate::model::{Model, Pane, Theme};
use crate::panes::layout::{self, LayoutInput, MIN_SIZE, Regions};
use crate::panes::{detail, frame, listing, log, run, watched_update};
use crate::widgets::cell::Tone;
use crate::widgets::names::{Names, ShortNodeNames};
use crate::widgets::style::FrameStyle;
use crate::widgets::theme::Palette;
use crate::widgets::{glyph, text};
use ratatui::Frame;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};
use std::cell::RefCell;

/// Most steps need no more, so the panes below stay in place from one step to the next.
const MIN_RUN_HEIGHT: u16 = 6;

/// Draws the console into `frame`.
pub fn view(model: &Model, frame: &mut Frame<'_>) {
    let area = frame.area();
    draw(model, frame.buffer_mut(), area);
}

/// Draws the console into `area` of `buf`.
pub fn draw(model: &Model, buf: &mut Buffer, area: Rect) {
    draw_with_style(&frame_style(model), model, buf, area);
}

/// The clickable areas of the screen, in drawing order.
#[derive(Debug, Default)]
pub struct ClickTargets(Vec<(Rect, MouseTarget)>);

impl ClickTargets {
    /// Collects the click targets by drawing `model` off screen.
    pub fn collect(model: &Model) -> Self {
        let area = Rect::new(0, 0, model.size.0, model.size.1);
        let style = FrameStyle { click_targets: Some(RefCell::default()), ..frame_style(model) };
        draw_with_style(&style, model, &mut Buffer::empty(area), area);
        Self(style.click_targets.map(RefCell::into_inner).unwrap_or_default())
    }

    /// Returns the topmost target at the given cell.
    pub fn hit_test(&self, column: u16, line: u16) -> Option<MouseTarget> {
        let contains_cell = |(rect, _): &&(Rect, MouseTarget)| rect.contains((column, line).into());
        self.0.iter().rev().find(contains_cell).map(|(_, target)| *target)
    }
}

fn draw_with_style(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let area = area.intersection(buf.area);
    let mut input = LayoutInput::from_model(model);
    if input.has_open_run && layout::is_large_enough((area.width, area.height)) {
        input.run_height = run::needed_height(&frame_style(model), model, area.width).max(MIN_RUN_HEIGHT);
    }

    let single_pane = input.single_pane(area);
    let banners = banner::collect(style, model, single_pane, area.width);
    let status = header::status_line(style, model, single_pane, area.width.into());
    let input =
        LayoutInput { banners: text::saturating_u16(banners.len()), has_status: status.is_some(), ..input };
    let regions = layout::compute_regions(area, &input);

    if layout::is_large_enough((area.width, area.height)) {
        banner::draw(style, buf, regions.banners, banners);
        style.draw_lines(buf, regions.status, status);
        draw_regions(style, model, buf, &regions);
        if !model.dialogs.is_empty() && model.step_prompt().is_none() {
            for rect in regions.panes.iter().map(|area| area.rect).chain(regions.detail) {
                frame::dim(style, buf, rect);
            }
            style.clear_click_targets();
            dialogs::draw(style, model, buf, area);
        }
        footer::draw_flash(style, model, buf, regions.message);
    } else {
        draw_too_small(style, buf, area);
    }

    if model.setup.appearance.ascii {
        replace_non_ascii(buf, area);
    }
}

fn frame_style(model: &Model) -> FrameStyle {
    let theme = match model.setup.appearance.theme {
        Theme::Dark => Palette::dark(),
        Theme::Light => Palette::light(),
        Theme::Mono => Palette::mono(),
    };

    // A watched update also shows the nodes that it has removed.
    let nodes = &model.known.cluster.nodes;
    let short_names = model.lists.node_names.get(nodes.key_set_id(), || {
        let tracked = model.watch.update.counted_nodes().map(|track| &track.name);
        ShortNodeNames::new(nodes.keys().chain(tracked).map(|node| node.as_str()))
    });
    FrameStyle { theme, glyphs: model.glyphs(), names: Names(short_names), click_targets: None }
}

fn draw_regions(style: &FrameStyle, model: &Model, buf: &mut Buffer, regions: &Regions) {
    header::draw(style, model, buf, regions.header);
    if let Some(area) = regions.tabs {
        draw_tabs(style, model, buf, area);
    }

    for area in &regions.panes {
        match area.pane {
            Pane::Nodes | Pane::Etcd | Pane::Budgets => listing::draw(style, model, buf, *area),
            Pane::Log if demo_tips::apply(model) => demo_tips::draw(style, model, buf, *area),
            Pane::Log => log::view::draw(style, model, buf, *area),
            Pane::Run => run::draw(style, model, buf, *area),
            Pane::WatchedUpdate => watched_update::view::draw(style, model, buf, *area),
        }
    }
    if let Some(area) = regions.detail {
        detail::draw(style, model, buf, area);
    }
    footer::draw(style, model, buf, regions.footer);
}

/// Draws a tab bar, for layouts in which only one pane fits.
fn draw_tabs(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let mut spans = vec![Span::raw(" ")];
    for pane in Pane::ALL {
        let is_focused = model.focus == pane;
        let is_available = match pane {
            Pane::Run => model.open.is_some(),
            Pane::WatchedUpdate => is_focused || model.watch.update.is_recognized(),
            _ => true,
        };
        if !is_available {
            continue;
        }

        let label = format!("{} {}", frame::number(pane), pane.label());
        let offset: usize = spans.iter().map(|span| text::width(&span.content)).sum();
        let rect = Rect {
            x: area.x + text::saturating_u16(offset),
            width: text::saturating_u16(label.len() + 2),
            ..area
        };
        style.add_click_target(rect, MouseTarget::Pane(pane));

        spans.push(if is_focused {
            style.span(Tone::Accent, format!("[{label}]"))
        } else {
            style.span(Tone::Muted, format!(" {label} "))
        });
        spans.push(Span::raw(" "));
    }
    style.draw_line(buf, area, Line::from(spans));
}

fn draw_too_small(style: &FrameStyle, buf: &mut Buffer, area: Rect) {
    let message = format!(
        "Terminal too small (need {}x{}, have {}x{}). Input is disabled until you enlarge it.",
        MIN_SIZE.0, MIN_SIZE.1, area.width, area.height
    );
    let lines = text::wrap(&message, usize::from(area.width));
    style.draw_lines(buf, area, lines.into_iter().map(|line| style.line(Tone::Text, line)));
}

/// Replaces non-ASCII symbols, which can come from cluster data, with ASCII equivalents.
fn replace_non_ascii(buf: &mut Buffer, area: Rect) {
    for y in area.top()..area.bottom() {
        for x in area.left()..area.right() {
            if let Some(cell) = buf.cell_mut((x, y))
                && !cell.symbol().is_ascii()
            {
                let replacement = glyph::to_ascii(cell.symbol());
                cell.set_symbol(replacement);
            }
        }
    }
}
