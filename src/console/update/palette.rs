//! Handles keys in the command line and executes the entered commands.

use super::keys::{execute, focus};
use super::{actions, flash, lists, pods, resolve, typing};
use crate::console::dialog::{Dialog, PaletteDialog};
use crate::console::keymap::{Code, Key};
use crate::console::model::{Model, Pane, Theme};
use crate::console::msg::Effect;
use crate::console::palette::{PaletteLine, parse, suggestions};
use crate::domain::ids::OpId;
use crate::domain::log::Level;

/// The number of suggestions that PageUp and PageDown move by.
pub const PAGE: usize = 8;

/// Edits, completes or submits the command line.
pub(super) fn press(model: &mut Model, key: Key) -> Vec<Effect> {
    let offered = match model.dialogs.last() {
        Some(Dialog::Palette(palette)) => suggestions(model, &palette.text),
        _ => Vec::new(),
    };
    let Some(Dialog::Palette(palette)) = model.dialogs.last_mut() else { return Vec::new() };
    palette.notice = None;
    match key.code {
        Code::Esc => {
            model.dialogs.pop();
        }
        Code::Enter if key.repeat => {}
        Code::Enter => return submit(model),
        Code::Tab | Code::Right => {
            let chosen = palette.at.unwrap_or(0);
            if let Some(offer) = offered.get(chosen) {
                palette.text.clone_from(&offer.text);
                palette.at = None;
            }
        }
        Code::Down => {
            palette.at = Some(palette.at.map_or(0, |at| at + 1).min(offered.len().saturating_sub(1)));
        }
        Code::PageDown => {
            palette.at = Some(palette.at.map_or(PAGE, |at| at + PAGE).min(offered.len().saturating_sub(1)));
        }
        Code::Up => palette.at = palette.at.and_then(|at| at.checked_sub(1)),
        Code::PageUp => palette.at = palette.at.and_then(|at| at.checked_sub(PAGE)),
        Code::Backspace => {
            palette.at = None;
            if palette.text.pop().is_none() {
                model.dialogs.pop();
            }
        }
        _ => {
            if typing::edit(&mut palette.text, key) {
                palette.at = None;
            }
        }
    }
    Vec::new()
}

/// Runs the selected suggestion, or else the typed line. Commands that make changes still open their own confirmation
/// dialog.
fn submit(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::Palette(mut palette)) = model.dialogs.pop() else { return Vec::new() };
    if let Some(offer) = palette.at.and_then(|at| suggestions(model, &palette.text).into_iter().nth(at)) {
        palette.text = offer.text;
        palette.at = None;
        if offer.wants_more {
            model.dialogs.push(Dialog::Palette(palette));
            return Vec::new();
        }
    }
    if palette.text.trim().is_empty() {
        return Vec::new();
    }
    match parse(model, &palette.text) {
        Ok(line) => perform(model, line),
        Err(notice) => {
            palette.notice = Some(notice);
            model.dialogs.push(Dialog::Palette(palette));
            Vec::new()
        }
    }
}

fn perform(model: &mut Model, line: PaletteLine) -> Vec<Effect> {
    match line {
        PaletteLine::Command(command) => return execute(model, command, None),
        PaletteLine::On(command, node) => return execute(model, command, Some(node)),
        PaletteLine::Upgrade(to) => actions::ask_upgrade(model, to),
        PaletteLine::Block(key) => return resolve::open(model, key),
        PaletteLine::Filter(text) => match lists::filter(model, model.focus) {
            Some(filter) => *filter = text,
            None => flash(model, Level::Warn, "this pane has no filter"),
        },
        PaletteLine::Sort(word) => {
            if !lists::sort_by(model, &word) {
                flash(model, Level::Warn, format!("this pane cannot be sorted by {word}"));
            }
        }
        PaletteLine::Theme(theme) => set_theme(model, theme),
        PaletteLine::Ascii => model.setup.look.ascii ^= true,
        PaletteLine::Open(op) => open(model, op),
        PaletteLine::Pods(scope) => pods::open(model, scope),
        PaletteLine::Context(context) => return switch(model, context),
        PaletteLine::More(text) => {
            model.dialogs.push(Dialog::Palette(PaletteDialog { text, at: None, notice: None }));
        }
    }
    Vec::new()
}

/// Switches to another context. Active runs stay connected to their own cluster.
fn switch(model: &mut Model, context: String) -> Vec<Effect> {
    if !model.starting.is_empty() {
        flash(model, Level::Warn, "a run is just beginning: retry in a moment");
        return Vec::new();
    }
    flash(model, Level::Info, format!("connecting to {context}"));
    vec![Effect::Switch(context)]
}

fn set_theme(model: &mut Model, theme: Theme) {
    model.setup.look.theme = theme;
    model.setup.asks_background = false;
}

fn open(model: &mut Model, op: OpId) {
    if model.run(op).is_some() {
        model.open = Some(op);
        model.lists.run.selected = None;
        focus(model, Pane::Run);
    } else {
        flash(model, Level::Warn, format!("there is no run {op}"));
    }
}
