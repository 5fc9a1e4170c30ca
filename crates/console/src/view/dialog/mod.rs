//! Draws dialogs over the panes.

mod confirm;
mod dead_node;
mod facts;
mod help;
mod host;
mod page;
mod palette;
mod pods;
mod remedies;
mod sheet;
mod tail;
mod text_prompt;

pub use sheet::clear_area;

use super::style::FrameStyle;
use crate::page::fact_tone;
use crate::{Dialog, Model};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;

/// Draws the topmost dialog, if any.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let Some(dialog) = model.dialog() else { return };
    match dialog {
        Dialog::Confirm(confirm) => confirm::draw_confirm(style, model, buf, area, confirm),
        Dialog::Step(question) => confirm::draw_step_prompt(style, model, buf, area, question),
        Dialog::Entry(entry) => text_prompt::draw(style, model, buf, area, entry),
        Dialog::Quit(quit) => confirm::draw_quit(style, model, buf, area, quit),
        Dialog::Help(scroll) => help::draw(style, model, buf, area, *scroll),
        Dialog::Palette(palette) => palette::draw(style, model, buf, area, palette),
        Dialog::Page(page) => page::draw_page(style, model, buf, area, page),
        Dialog::Passphrase(asked) => host::draw_passphrase(style, buf, area, asked),
        Dialog::Trust(asked) => host::draw_trust(style, model, buf, area, asked),
        Dialog::Remedies(shown) => remedies::draw(style, model, buf, area, shown),
        Dialog::DeadNode(menu) => dead_node::draw(style, model, buf, area, menu),
        Dialog::Pods(browse) => pods::draw(style, model, buf, area, browse),
        Dialog::Tail(viewer) => tail::draw(style, model, buf, area, viewer),
        Dialog::Message(message) => page::draw_message(style, buf, area, message),
    }
}
