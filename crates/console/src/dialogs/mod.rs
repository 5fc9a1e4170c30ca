//! The state of the dialogs shown above the panes. `update` changes it and the view renders it.
//!
//! Only the dialog for a run's next action and the notice of a handover open without a key press. A dialog that can make
//! changes accepts confirmation only after an arming delay, which restarts when its text changes. It starts with Cancel
//! focused, and neither Enter alone nor a repeating key confirms it.

pub mod confirm;
pub mod container_log;
pub mod dead_node;
mod etcd_facts;
mod help;
pub mod host_key;
pub mod message;
pub mod palette;
pub mod passphrase;
pub mod pod_list;
pub mod prompt;
pub mod quit;
pub(crate) mod remedies;
pub mod step;
pub mod text_input;

use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::pages;
use crate::pages::keys::{handle_lock_page_key, is_lock_page_key, is_unfinished_page_key};
use crate::pages::state::{Page, Subject};
use crate::panes::layout::is_large_enough;
use crate::update::msg::Effect;
use crate::widgets::style::FrameStyle;
use confirm::ConfirmDialog;
use confirm::keys::handle_confirm_key;
use container_log::LogViewer;
use help::handle_help_key;
use message::Message;
use palette::PaletteDialog;
use pitstop_domain::{ConfirmLevel, Stamp};
use pod_list::PodBrowser;
use prompt::{Prompt, YesNo, handle_yes_no_key};
use quit::{QuitDialog, quit_now};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use remedies::RemedyMenu;
use serde::{Deserialize, Serialize};
use step::StepDialog;

/// The dialog that is currently open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dialog {
    Confirm(Box<ConfirmDialog>),
    #[serde(rename = "ask")]
    Step(Box<StepDialog>),
    Entry(Box<text_input::InputDialog>),
    Help(usize),
    Palette(PaletteDialog),
    Page(Page),
    #[serde(rename = "ways")]
    Remedies(RemedyMenu),
    DeadNode(dead_node::NodeMenu),
    Pods(Box<PodBrowser>),
    Tail(Box<LogViewer>),
    Message(Message),
    Quit(QuitDialog),
    Passphrase(passphrase::PassphraseDialog),
    Trust(Box<host_key::HostKeyDialog>),
}

impl Dialog {
    /// Returns the prompt, if the dialog has an arming delay.
    pub fn prompt(&self) -> Option<&Prompt> {
        match self {
            Self::Confirm(confirm) => Some(&confirm.prompt),
            Self::Step(step) => Some(&step.prompt),
            Self::Entry(entry) => Some(&entry.prompt),
            Self::Quit(quit) => Some(&quit.prompt),
            Self::Trust(trust) => Some(&trust.prompt),
            Self::Passphrase(_)
            | Self::Help(_)
            | Self::Palette(_)
            | Self::Page(_)
            | Self::Remedies(_)
            | Self::DeadNode(_)
            | Self::Pods(_)
            | Self::Tail(_)
            | Self::Message(_) => None,
        }
    }

    /// Returns the prompt mutably, if the dialog has an arming delay.
    pub fn prompt_mut(&mut self) -> Option<&mut Prompt> {
        match self {
            Self::Confirm(confirm) => Some(&mut confirm.prompt),
            Self::Step(step) => Some(&mut step.prompt),
            Self::Entry(entry) => Some(&mut entry.prompt),
            Self::Quit(quit) => Some(&mut quit.prompt),
            Self::Trust(trust) => Some(&mut trust.prompt),
            Self::Passphrase(_)
            | Self::Help(_)
            | Self::Palette(_)
            | Self::Page(_)
            | Self::Remedies(_)
            | Self::DeadNode(_)
            | Self::Pods(_)
            | Self::Tail(_)
            | Self::Message(_) => None,
        }
    }

    /// Returns whether typed characters go to a text field.
    pub fn accepts_text(&self) -> bool {
        match self {
            Self::Confirm(confirm) => confirm.confirmation_name().is_some(),
            Self::Trust(trust) => trust.level != ConfirmLevel::Key,
            Self::Entry(_) | Self::Palette(_) | Self::Passphrase(_) => true,
            Self::Pods(browser) => browser.is_typing,
            Self::Tail(tail) => tail.is_typing,
            _ => false,
        }
    }

    /// Returns whether the dialog needs confirmation but its arming delay has not passed yet.
    pub fn is_arming(&self, now: Stamp) -> bool {
        self.prompt().is_some_and(|prompt| !prompt.is_armed(now))
    }
}

/// Passes a key to the topmost dialog.
pub(crate) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let now = model.now;
    if scroll_prompt(model, key) {
        return Vec::new();
    }
    match model.dialogs.last_mut() {
        None => Vec::new(),
        Some(Dialog::Confirm(_)) => handle_confirm_key(model, key),
        Some(Dialog::Step(_)) => step::keys::handle_key(model, key),
        Some(Dialog::DeadNode(_)) => dead_node::keys::handle_key(model, key),
        Some(Dialog::Quit(dialog)) => {
            match handle_yes_no_key(&mut dialog.prompt, &mut dialog.notice, key, now) {
                YesNo::Yes => quit_now(model),
                answer => close_on_no(model, &answer),
            }
        }
        Some(Dialog::Entry(_)) => text_input::keys::handle_key(model, key),
        Some(Dialog::Palette(_)) => palette::keys::handle_key(model, key),
        Some(Dialog::Passphrase(_)) => passphrase::handle_key(model, key),
        Some(Dialog::Trust(_)) => host_key::handle_key(model, key),
        Some(Dialog::Help(_)) => {
            handle_help_key(model, key);
            Vec::new()
        }
        Some(Dialog::Remedies(_)) => remedies::keys::handle_key(model, key),
        Some(Dialog::Pods(_)) => pod_list::keys::handle_list_key(model, key),
        Some(Dialog::Tail(_)) => container_log::keys::handle_key(model, key),
        Some(Dialog::Page(Page { subject: Subject::Unfinished, .. })) if is_unfinished_page_key(key) => {
            match key.code {
                Code::Tab => {
                    model.unfinished_at = (model.unfinished_at + 1) % model.known.unfinished.len().max(1);
                }
                Code::Char('N') => confirm::open_takeover(model, false),
                _ => confirm::open_takeover(model, true),
            }
            Vec::new()
        }
        Some(Dialog::Page(Page { subject: Subject::Lock, .. })) if is_lock_page_key(key) => {
            handle_lock_page_key(model, key)
        }
        Some(Dialog::Page(_)) => pages::keys::handle_key(model, key),
        Some(Dialog::Message(_)) => {
            if matches!(key.code, Code::Esc | Code::Enter | Code::Char('q')) && !key.repeat {
                model.dialogs.pop();
            }
            Vec::new()
        }
    }
}

/// Handles a terminal resize.
///
/// The topmost prompt restarts its arming delay because it is redrawn. If the terminal is too small to draw prompts,
/// they are closed so that no key can confirm them unseen.
pub(crate) fn handle_resize(model: &mut Model, size: (u16, u16)) {
    model.size = size;
    let now = model.now;
    if !is_large_enough(size) {
        model.dialogs.retain(|dialog| dialog.prompt().is_none());
    }
    if let Some(prompt) = model.dialogs.last_mut().and_then(Dialog::prompt_mut) {
        prompt.shown = now;
    }
}

/// Scrolls the text of the topmost prompt. Returns `true` if the key was consumed.
fn scroll_prompt(model: &mut Model, key: Key) -> bool {
    // Arrows, `j` and `k` also scroll, unless the dialog needs them for typing or choosing.
    let scrolls_by_line = match model.dialogs.last() {
        Some(Dialog::Confirm(confirm)) => {
            confirm.level == ConfirmLevel::Key
                && confirm.choices.is_empty()
                && confirm.prompt.typed.is_empty()
        }
        Some(Dialog::Step(_)) => !key.ctrl,
        _ => false,
    };
    let scroll = match model.dialogs.last_mut() {
        Some(Dialog::Confirm(confirm)) => &mut confirm.scroll,
        Some(Dialog::Step(dialog)) => &mut dialog.scroll,
        Some(Dialog::Entry(entry)) => &mut entry.scroll,
        _ => return false,
    };
    match key.code {
        Code::Down | Code::Char('j') if scrolls_by_line => *scroll = scroll.saturating_add(1),
        Code::Up | Code::Char('k') if scrolls_by_line => *scroll = scroll.saturating_sub(1),
        Code::PageDown => *scroll = scroll.saturating_add(4),
        Code::PageUp => *scroll = scroll.saturating_sub(4),
        _ => return false,
    }
    true
}

fn close_on_no(model: &mut Model, answer: &YesNo) -> Vec<Effect> {
    if matches!(answer, YesNo::No) {
        model.dialogs.pop();
    }
    Vec::new()
}

/// Draws the topmost dialog, if any.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let Some(dialog) = model.dialog() else { return };
    match dialog {
        Dialog::Confirm(confirm) => confirm::view::draw_confirm(style, model, buf, area, confirm),
        Dialog::Step(question) => step::view::draw(style, model, buf, area, question),
        Dialog::Entry(entry) => text_input::view::draw(style, model, buf, area, entry),
        Dialog::Quit(quit) => quit::draw(style, model, buf, area, quit),
        Dialog::Help(scroll) => help::draw(style, model, buf, area, *scroll),
        Dialog::Palette(palette) => palette::view::draw(style, model, buf, area, palette),
        Dialog::Page(page) => pages::view::draw_page(style, model, buf, area, page),
        Dialog::Passphrase(asked) => passphrase::draw(style, buf, area, asked),
        Dialog::Trust(asked) => host_key::draw(style, model, buf, area, asked),
        Dialog::Remedies(shown) => remedies::view::draw(style, model, buf, area, shown),
        Dialog::DeadNode(menu) => dead_node::view::draw(style, model, buf, area, menu),
        Dialog::Pods(browse) => pod_list::view::draw(style, model, buf, area, browse),
        Dialog::Tail(viewer) => container_log::view::draw(style, model, buf, area, viewer),
        Dialog::Message(message) => message::draw(style, buf, area, message),
    }
}
