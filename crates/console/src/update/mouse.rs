//! Handles clicks and the scroll wheel.
//!
//! A click selects and focuses, and a double click opens. The mouse can cancel a dialog and toggle its
//! options. It can confirm one only if a key would be enough, never if a name must be typed.

use super::keys;
use super::msg::Effect;
use crate::dialogs::{Dialog, confirm, pod_list, remedies};
use crate::input::keymap::{Code, Command, Key};
use crate::input::mouse::{Gesture, MouseTarget};
use crate::model::Model;
use crate::panes::layout::is_large_enough;
use crate::panes::navigation;
use std::time::Duration;

/// The longest gap between the clicks of a double click.
const DOUBLE_CLICK_TIME: Duration = Duration::from_millis(400);
const WHEEL_LINES: isize = 3;

/// Handles a mouse gesture on `target`. Does nothing while the terminal is too small to draw.
pub(super) fn handle_gesture(model: &mut Model, gesture: Gesture, target: MouseTarget) -> Vec<Effect> {
    if !is_large_enough(model.size) {
        return Vec::new();
    }
    // The keys after a gesture in another pane are meant for that pane.
    if let MouseTarget::Pane(pane) | MouseTarget::Row(pane, _) = target
        && pane != crate::model::Pane::Run
        && model.step_prompt().is_some()
    {
        model.dialogs.clear();
    }

    match gesture {
        Gesture::Click => handle_click(model, target),
        Gesture::WheelUp => handle_wheel(model, target, -WHEEL_LINES),
        Gesture::WheelDown => handle_wheel(model, target, WHEEL_LINES),
    }
}

fn handle_click(model: &mut Model, target: MouseTarget) -> Vec<Effect> {
    let now = model.now;
    model.editing = None;
    let previous = model.clicked.replace((target, now));
    let is_double =
        previous.is_some_and(|(last, index)| last == target && now.since(index) < DOUBLE_CLICK_TIME);
    if is_double {
        // A third click starts a new sequence.
        model.clicked = None;
    }

    match target {
        MouseTarget::Pane(pane) => keys::focus(model, pane),
        MouseTarget::Row(pane, index) => {
            keys::focus(model, pane);
            navigation::select(model, pane, index);
            if is_double {
                return keys::execute(model, Command::Details, None);
            }
        }
        MouseTarget::Key(key) => return keys::handle_key(model, key),
        MouseTarget::Choice(index) => return confirm::keys::handle_click(model, index),
        MouseTarget::Item(index) if matches!(model.dialog(), Some(Dialog::Page(_))) => {
            crate::pages::keys::handle_click(model, index, is_double);
        }
        MouseTarget::Item(index) => return pod_list::keys::handle_click(model, index, is_double),
        MouseTarget::Remedy(index) => return remedies::keys::handle_click(model, index, is_double),
        MouseTarget::Dialog => {}
    }
    Vec::new()
}

/// Scrolls the open dialog, or else the pane under the pointer.
fn handle_wheel(model: &mut Model, target: MouseTarget, delta: isize) -> Vec<Effect> {
    if !model.dialogs.is_empty() {
        let code = if delta < 0 { Code::Up } else { Code::Down };
        let has_choices = model.dialog().is_some_and(Dialog::has_options);
        let page = if delta < 0 { Code::PageUp } else { Code::PageDown };
        // In these dialogs the arrow keys select options, so scroll by page.
        return keys::handle_key(model, Key::new(if has_choices { page } else { code }));
    }
    if let MouseTarget::Pane(pane) | MouseTarget::Row(pane, _) = target {
        navigation::move_selection(model, pane, delta);
    }
    Vec::new()
}
