//! Handles keys in the command line and executes the entered commands.

use super::PaletteDialog;
use super::parse::{PaletteAction, PaletteSuggestion, parse, suggestions};
use crate::dialogs::{Dialog, Reply, confirm, pod_list, remedies};
use crate::input::keymap::{Code, Key};
use crate::model::{Model, Pane, Theme};
use crate::panes::navigation;
use crate::update::flash;
use crate::update::keys::{execute, focus};
use crate::update::msg::Effect;
use pitstop_domain::{Level, OpId};

/// The number of suggestions that PageUp and PageDown move by.
pub const PAGE_SIZE: usize = 8;

/// Edits, completes or submits the command line.
pub(crate) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let Some(Dialog::Palette(palette)) = model.dialog() else { return Vec::new() };
    let candidates = suggestions(model, &palette.text);
    let Some(Dialog::Palette(palette)) = model.dialogs.last_mut() else { return Vec::new() };
    palette.on_key(key, &candidates).apply(model, |model, ()| submit(model))
}

impl PaletteDialog {
    fn on_key(&mut self, key: Key, candidates: &[PaletteSuggestion]) -> Reply {
        self.notice = None;
        let last = candidates.len().saturating_sub(1);
        match key.code {
            Code::Esc => return Reply::Close,
            Code::Backspace if self.text.is_empty() => return Reply::Close,
            Code::Enter if key.repeat => {}
            Code::Enter => return Reply::Act(()),
            Code::Tab | Code::Right if key.code == Code::Tab || self.text.is_at_end() => {
                if let Some(suggestion) = candidates.get(self.at.unwrap_or(0)) {
                    self.text = suggestion.text.as_str().into();
                    self.at = None;
                }
            }
            Code::Down => self.at = Some(self.at.map_or(0, |index| index + 1).min(last)),
            Code::PageDown => self.at = Some((self.at.unwrap_or(0) + PAGE_SIZE).min(last)),
            // Moving past the first suggestion returns to the typed text.
            Code::Up => self.at = self.at.unwrap_or(0).checked_sub(1),
            Code::PageUp => self.at = self.at.unwrap_or(0).checked_sub(PAGE_SIZE),
            _ => {
                if self.text.edit(key) {
                    self.at = None;
                }
            }
        }
        Reply::Stay
    }
}

/// Runs the selected suggestion, or else the typed line. Commands that make changes still open their own
/// confirmation dialog.
fn submit(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::Palette(mut palette)) = model.dialogs.pop() else { return Vec::new() };
    if let Some(suggestion) =
        palette.at.and_then(|index| suggestions(model, &palette.text).into_iter().nth(index))
    {
        palette.text = suggestion.text.into();
        palette.at = None;
        if suggestion.needs_argument {
            model.dialogs.push(Dialog::Palette(palette));
            return Vec::new();
        }
    }

    if palette.text.trim().is_empty() {
        return Vec::new();
    }

    match parse(model, &palette.text) {
        Ok(line) => run_line(model, line),
        Err(notice) => {
            palette.notice = Some(notice);
            model.dialogs.push(Dialog::Palette(palette));
            Vec::new()
        }
    }
}

fn run_line(model: &mut Model, line: PaletteAction) -> Vec<Effect> {
    match line {
        PaletteAction::Command(command) => return execute(model, command, None),
        PaletteAction::OnNode(command, node) => return execute(model, command, Some(node)),
        PaletteAction::Upgrade(version) => confirm::open_upgrade(model, version),
        PaletteAction::Block(key) => return remedies::open(model, key),
        PaletteAction::Filter(text) => match navigation::filter_mut(model, model.focus) {
            Some(filter) => *filter = text.into(),
            None => flash(model, Level::Warn, "this pane cannot be filtered"),
        },
        PaletteAction::Sort(column) => {
            if !navigation::sort_by(model, &column) {
                flash(model, Level::Warn, format!("this pane cannot be sorted by {column}"));
            }
        }
        PaletteAction::Theme(theme) => set_theme(model, theme),
        PaletteAction::Ascii => model.setup.appearance.ascii ^= true,
        PaletteAction::Open(op) => open_run(model, op),
        PaletteAction::Pods(scope) => pod_list::open_list(model, scope),
        PaletteAction::Context(context) => return switch_context(model, context),
        PaletteAction::Incomplete(text) => {
            model.dialogs.push(Dialog::Palette(PaletteDialog { text: text.into(), at: None, notice: None }));
        }
    }
    Vec::new()
}

/// Switches to another context. Active runs stay connected to their own cluster.
fn switch_context(model: &mut Model, context: String) -> Vec<Effect> {
    if !model.starting.is_empty() {
        flash(model, Level::Warn, "a run is starting; retry in a moment");
        return Vec::new();
    }
    flash(model, Level::Info, format!("connecting to {context}"));
    vec![Effect::Switch(context)]
}

fn set_theme(model: &mut Model, theme: Theme) {
    model.setup.appearance.theme = theme;
    model.setup.auto_theme = false;
}

fn open_run(model: &mut Model, op: OpId) {
    if model.run(op).is_some() {
        model.open = Some(op);
        model.lists.run.selected = None;
        focus(model, Pane::Run);
    } else {
        flash(model, Level::Warn, format!("run {op} not found"));
    }
}
