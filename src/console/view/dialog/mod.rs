//! Draws dialogs over the panes.

mod confirm;
mod entry;
mod facts;
mod help;
mod host;
mod page;
mod palette;
mod pods;
mod sheet;
mod tail;
mod ways;

pub use sheet::wipe;

use super::look::FrameStyle;
use super::theme::Tone;
use crate::console::dialog::Dialog;
use crate::console::model::Model;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;

/// Draws the topmost dialog, if any.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let Some(dialog) = model.dialog() else { return };
    match dialog {
        Dialog::Confirm(confirm) => confirm::confirm(look, model, buf, area, confirm),
        Dialog::Ask(ask) => confirm::ask(look, model, buf, area, ask),
        Dialog::Entry(entry) => entry::draw(look, model, buf, area, entry),
        Dialog::Quit(quit) => confirm::quit(look, model, buf, area, quit),
        Dialog::Help(scroll) => help::draw(look, model, buf, area, *scroll),
        Dialog::Palette(palette) => palette::draw(look, model, buf, area, palette),
        Dialog::Page(page) => page::page(look, model, buf, area, page),
        Dialog::Passphrase(asked) => host::passphrase(look, buf, area, asked),
        Dialog::Trust(asked) => host::trust(look, model, buf, area, asked),
        Dialog::Ways(shown) => ways::draw(look, model, buf, area, shown),
        Dialog::Pods(browse) => pods::draw(look, model, buf, area, browse),
        Dialog::Tail(tail) => tail::draw(look, model, buf, area, tail),
        Dialog::Message(message) => page::message(look, buf, area, message),
    }
}

fn tone(tone: crate::console::dialog::FactTone) -> Tone {
    use crate::console::dialog::FactTone as Fact;
    match tone {
        Fact::Plain => Tone::Text,
        Fact::Good => Tone::Good,
        Fact::Attention => Tone::Warn,
        Fact::Bad => Tone::Bad,
        Fact::Dim => Tone::Muted,
    }
}
