//! The keys of the dialog that confirms a run.

use super::content::with_option_toggled;
use super::{Choice, ConfirmDialog, Toggle, bulk, rehearsal, submit};
use crate::dialogs::prompt::{accept_confirm_key, scroll_text};
use crate::dialogs::{Dialog, Reply};
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::update::msg::Effect;
use pitstop_domain::{ConfirmLevel, Request, Stamp};

pub(crate) enum Action {
    Submit,
    ListChecks,
    UndoInstead,
    Toggle(Option<Toggle>),
    /// Declines the offer to resume, in favor of this request.
    StartAnew(Box<Request>),
    /// Runs `pitstop rehearse` with these arguments.
    Simulate(Vec<String>),
    /// A letter has cancelled the dialog. It may be the start of a word, whose other letters must not act as
    /// commands.
    CancelByLetter,
}

impl ConfirmDialog {
    pub(crate) fn on_key(&mut self, key: Key, now: Stamp) -> Reply<Action> {
        let by_line = self.awaits_single_key() && self.choices.is_empty();
        if scroll_text(&mut self.scroll, key, by_line) {
            return Reply::Stay;
        }
        if key.repeat && key.code != Code::Backspace {
            return Reply::Stay;
        }
        if key.code == Code::Tab
            && let Some(request) = self.earlier.as_ref().and_then(|earlier| earlier.instead_of.clone())
        {
            return Reply::Act(Action::StartAnew(request));
        }

        let offers_undo =
            self.earlier.as_ref().is_some_and(|earlier| !earlier.aborts && earlier.instead_of.is_none());
        let is_page_key = |letter: &str| {
            offers_undo && self.prompt.typed.is_empty() && self.name_starting_with(letter).is_none()
        };

        match key.code {
            // These are the keys of the page of unfinished runs, which lies below.
            Code::Char('X') if is_page_key("X") => return Reply::Act(Action::UndoInstead),
            Code::Char('N') if is_page_key("N") => {}
            Code::Esc => return Reply::Close,
            Code::Enter => return self.on_enter(key, now),
            // The confirmation of a run without the lock has two words.
            Code::Char(' ') if self.name_starting_with(&self.prompt.typed.with_insertion(' ')).is_some() => {
                self.edit(key);
            }
            Code::Char(' ') => return Reply::Act(Action::Toggle(self.option_to_toggle())),
            Code::Char(letter) if !key.ctrl && self.is_shortcut(letter) => {
                return self.on_shortcut(letter, key, now);
            }
            Code::Tab if self.at.is_none() && super::reboot::node_of(self).is_some() => {
                return Reply::Act(Action::ListChecks);
            }
            Code::Tab if self.choices.first().is_none_or(Choice::is_decision) => {
                self.prompt.is_expanded ^= true;
            }
            Code::Tab => {
                self.select_next_option();
                self.prompt.is_expanded = self.at.is_some();
            }
            Code::Down => self.select_next_option(),
            Code::BackTab | Code::Up => self.at = previous_choice(self.at, self.choices.len()),
            _ => self.edit(key),
        }
        Reply::Stay
    }

    pub(crate) fn on_paste(&mut self, text: &str) {
        self.prompt.typed.insert(text);
        self.notice = None;
    }

    fn awaits_single_key(&self) -> bool {
        self.level == ConfirmLevel::Key && self.prompt.typed.is_empty()
    }

    /// The name is always accepted, so its first letter is no shortcut. If that letter is `y`, Enter must
    /// follow it.
    fn is_shortcut(&self, letter: char) -> bool {
        self.prompt.typed.is_empty() && self.name_starting_with(&letter.to_string()).is_none()
    }

    fn on_shortcut(&mut self, letter: char, key: Key, now: Stamp) -> Reply<Action> {
        if letter == 'r'
            && self.earlier.is_none()
            && let Some(args) = rehearsal::rehearse_args(&self.request)
        {
            return Reply::Act(Action::Simulate(args));
        }

        if !self.awaits_single_key() {
            self.edit(key);
            return Reply::Stay;
        }

        match letter {
            'y' => self.submit_if_armed(key, now),
            'n' | 'q' => Reply::Act(Action::CancelByLetter),
            _ => {
                self.notice = Some("Press y to confirm, Esc to cancel".to_owned());
                Reply::Stay
            }
        }
    }

    /// Submits if the name was typed exactly, cancels if no name is required and nothing was typed, and
    /// otherwise shows a hint.
    fn on_enter(&mut self, key: Key, now: Stamp) -> Reply<Action> {
        let name = self.confirmation_name().unwrap_or_default();
        let typed = self.typed_name();
        let is_key_enough = self.level == ConfirmLevel::Key;
        if (is_key_enough && typed == "y") || (!name.is_empty() && typed == name) {
            return self.submit_if_armed(key, now);
        }

        let is_no = is_key_enough && matches!(typed, "" | "n" | "no");
        if is_no && self.at.is_none() {
            return Reply::Close;
        }

        let name = self.short_name.as_deref().unwrap_or(name);
        self.notice = Some(if is_no {
            "Press y to confirm, Space to toggle the option".to_owned()
        } else if typed.is_empty() {
            format!("Type {name}, or Esc to cancel")
        } else {
            format!("Type exactly {name}, or Esc to cancel")
        });
        Reply::Stay
    }

    fn submit_if_armed(&mut self, key: Key, now: Stamp) -> Reply<Action> {
        if accept_confirm_key(&mut self.prompt, &mut self.notice, key, now) {
            Reply::Act(Action::Submit)
        } else {
            Reply::Stay
        }
    }

    fn edit(&mut self, key: Key) {
        if self.prompt.typed.edit(key) {
            self.notice = None;
        }
    }

    /// The first press jumps to the first required option.
    fn select_next_option(&mut self) {
        let required = self.choices.iter().position(|choice| choice.is_needed);
        self.at = if self.at.is_none() && required.is_some() {
            required
        } else {
            next_choice(self.at, self.choices.len())
        };
    }

    /// Returns the selected option. Without a selection, returns the first required one, or else the only one or
    /// the one that the dialog suggests. So each decision takes a key press of its own.
    pub(super) fn option_to_toggle(&self) -> Option<Toggle> {
        let is_suggested =
            |choice: &&Choice| self.choices.len() == 1 || choice.toggle == Toggle::Surge && choice.matters();
        let choice = match self.at {
            Some(selected) => self.choices.get(selected),
            None => self
                .choices
                .iter()
                .find(|choice| choice.is_needed)
                .or_else(|| self.choices.iter().find(is_suggested)),
        };
        choice.map(|choice| choice.toggle)
    }
}

pub(crate) fn act(model: &mut Model, action: Action) -> Vec<Effect> {
    match action {
        Action::Submit => return submit::submit(model),
        Action::UndoInstead => {
            model.dialogs.pop();
            super::open_takeover(model, true);
        }
        Action::ListChecks => crate::pages::open(model, crate::Subject::Preflight),
        Action::StartAnew(request) => {
            model.dialogs.pop();
            super::show(model, super::content::build(model, *request));
        }
        Action::Simulate(args) => {
            model.simulation = Some((args.clone(), None));
            return vec![Effect::Rehearse(args)];
        }
        Action::Toggle(Some(toggle)) => toggle_option(model, toggle),
        Action::Toggle(None) => {}
        Action::CancelByLetter => {
            model.dialogs.pop();
            model.cancelled_at = Some(model.now);
        }
    }
    Vec::new()
}

/// Toggles the clicked option.
pub(crate) fn handle_click(model: &mut Model, index: usize) -> Vec<Effect> {
    let Some(Dialog::Confirm(confirm)) = model.dialogs.last_mut() else { return Vec::new() };
    confirm.at = Some(index);
    crate::update::keys::handle_key(model, Key::char(' '))
}

fn next_choice(selected: Option<usize>, len: usize) -> Option<usize> {
    match selected {
        None if len > 0 => Some(0),
        Some(selected) if selected + 1 < len => Some(selected + 1),
        _ => None,
    }
}

fn previous_choice(selected: Option<usize>, len: usize) -> Option<usize> {
    match selected {
        None => len.checked_sub(1),
        Some(selected) => selected.checked_sub(1),
    }
}

/// Toggles an option and rebuilds the dialog, which updates its figures and may raise the confirmation level.
fn toggle_option(model: &mut Model, toggle: Toggle) {
    let Some(Dialog::Confirm(confirm)) = model.dialogs.pop() else { return };
    let rebuilt = if toggle == Toggle::SkipPods {
        let rebuilt = bulk::confirm_all(model, !confirm.skips_pods());
        rebuilt.map(|rebuilt| ConfirmDialog { at: confirm.at, ..rebuilt.with_remedy_options_of(&confirm) })
    } else {
        with_option_toggled(model, &confirm, toggle)
    };
    super::show(model, rebuilt);
}
