//! Draws the menu of remedies for a node that is down.

use super::NodeMenu;
use crate::dialogs::dead_node;
use crate::dialogs::remedies::menu::menu_line;
use crate::input::keymap::Key;
use crate::input::mouse::MouseTarget;
use crate::model::Model;
use crate::panes::layout::rows;
use crate::widgets::cell::Tone;
use crate::widgets::fact_list;
use crate::widgets::sheet::{Sheet, content_width};
use crate::widgets::style::FrameStyle;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

/// Draws the state of the node above its remedies.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, menu: &NodeMenu) {
    let max_width = content_width(area, 84);
    let body = fact_list::render(style, &dead_node::facts(model, &menu.node), max_width);
    let entries = dead_node::entries(model, &menu.node);
    let keys = || ('1'..='9').take(entries.len());

    let mut bottom = Vec::new();
    for (index, (key, entry)) in keys().zip(&entries).enumerate() {
        let (risk, text) = match &entry.unavailable {
            None => (Some(entry.risk), entry.effect.to_owned()),
            Some(reason) => (None, format!("unavailable: {reason}")),
        };
        bottom.push(menu_line(style, (Some(key), entry.name), risk, &text, index == menu.at, max_width));
    }
    bottom.extend([Line::default(), style.line(Tone::Muted, "1-5 or Enter select   Esc close")]);

    let title = format!("Remedies for {}", menu.node);
    let sheet = Sheet { title, tone: Tone::Accent, body, is_prompt: false, scroll: None, bottom, max_width };
    let layout = sheet.draw(style, buf, area);
    for (row, key) in rows(layout.pinned).zip(keys()) {
        style.add_click_target(row, MouseTarget::Key(Key::char(key)));
    }
}
