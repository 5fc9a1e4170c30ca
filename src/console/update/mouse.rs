//! Handles clicks and the scroll wheel.
//!
//! A click selects and focuses, and a double click opens. The mouse can cancel a dialog and toggle its options. It can
//! confirm one only if a key would be enough, never if a name must be typed.

use super::{keys, lists, pods, resolve};
use crate::console::dialog::Dialog;
use crate::console::keymap::{Code, Command, Key};
use crate::console::layout::is_drawn;
use crate::console::model::Model;
use crate::console::mouse::{Gesture, Spot};
use crate::console::msg::Effect;
use std::time::Duration;

/// The longest gap between the clicks of a double click.
const DOUBLE: Duration = Duration::from_millis(400);
const LINES: isize = 3;

/// Handles a mouse gesture on `target`. Does nothing while the terminal is too small to draw.
pub(super) fn gesture(model: &mut Model, gesture: Gesture, spot: Spot) -> Vec<Effect> {
    if !is_drawn(model.size) {
        return Vec::new();
    }
    match gesture {
        Gesture::Click => click(model, spot),
        Gesture::WheelUp => wheel(model, spot, -LINES),
        Gesture::WheelDown => wheel(model, spot, LINES),
    }
}

fn click(model: &mut Model, spot: Spot) -> Vec<Effect> {
    let now = model.now;
    model.editing = None;
    let before = model.clicked.replace((spot, now));
    let is_second = before.is_some_and(|(last, at)| last == spot && now.since(at) < DOUBLE);
    if is_second {
        // A third click starts a new sequence.
        model.clicked = None;
    }
    match spot {
        Spot::Pane(pane) => keys::focus(model, pane),
        Spot::Row(pane, at) => {
            keys::focus(model, pane);
            lists::select(model, pane, at);
            if is_second {
                return keys::execute(model, Command::Details, None);
            }
        }
        Spot::Key(key) => return keys::press(model, key),
        Spot::Choice(at) => {
            if let Some(Dialog::Confirm(confirm)) = model.dialogs.last_mut() {
                confirm.at = Some(at);
                return keys::press(model, Key::char(' '));
            }
        }
        Spot::Item(at) => return pods::clicked(model, at, is_second),
        Spot::Way(at) => return resolve::clicked(model, at, is_second),
        Spot::Dialog => {}
    }
    Vec::new()
}

/// Scrolls the open dialog, or else the pane under the pointer.
fn wheel(model: &mut Model, spot: Spot, by: isize) -> Vec<Effect> {
    if !model.dialogs.is_empty() {
        let code = if by < 0 { Code::Up } else { Code::Down };
        let asks = matches!(model.dialog(), Some(Dialog::Confirm(_) | Dialog::Entry(_)));
        let page = if by < 0 { Code::PageUp } else { Code::PageDown };
        // In these dialogs the arrow keys select options, so scroll by page.
        return keys::press(model, Key::of(if asks { page } else { code }));
    }
    if let Spot::Pane(pane) | Spot::Row(pane, _) = spot {
        lists::step(model, pane, by);
    }
    Vec::new()
}
