//! The dialogs shown above the panes, with one module for each dialog's state, keys and drawing.
//!
//! A dialog's `on_key` changes only its own state and returns a [`Reply`]. Its `act` then performs what
//! concerns the model.
//!
//! Only the dialog for a run's next action and the notice of a handover open without a key press. A dialog
//! that can make changes accepts confirmation only after an arming delay, which restarts when its text
//! changes. It starts with Cancel focused, and neither Enter alone nor a repeating key confirms it.

pub mod assist;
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
mod reply;
pub mod step;
pub mod text_input;

use crate::input::keymap::Key;
use crate::model::Model;
use crate::pages;
use crate::pages::state::Page;
use crate::panes::layout::{is_large_enough, page_height};
use crate::update::msg::Effect;
use crate::widgets::style::FrameStyle;
use confirm::ConfirmDialog;
use container_log::LogViewer;
use message::Message;
use palette::PaletteDialog;
use pitstop_domain::{ConfirmLevel, Stamp};
use pod_list::PodBrowser;
use prompt::Prompt;
use quit::QuitDialog;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use remedies::RemedyMenu;
use reply::{Reply, no_action};
use serde::{Deserialize, Serialize};
use step::StepDialog;

/// The dialog that is currently open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dialog {
    Confirm(Box<ConfirmDialog>),
    #[serde(rename = "ask")]
    Step(Box<StepDialog>),
    #[serde(rename = "entry")]
    TextInput(Box<text_input::InputDialog>),
    Help(usize),
    Palette(PaletteDialog),
    Page(Page),
    #[serde(rename = "ways")]
    Remedies(RemedyMenu),
    DeadNode(dead_node::NodeMenu),
    #[serde(rename = "pods")]
    PodList(Box<PodBrowser>),
    #[serde(rename = "tail")]
    ContainerLog(Box<LogViewer>),
    Message(Message),
    Quit(QuitDialog),
    Assist(Box<assist::AssistDialog>),
    Passphrase(passphrase::PassphraseDialog),
    #[serde(rename = "trust")]
    HostKey(Box<host_key::HostKeyDialog>),
}

impl Dialog {
    /// Returns the prompt, if the dialog has an arming delay.
    pub fn prompt(&self) -> Option<&Prompt> {
        match self {
            Self::Confirm(confirm) => Some(&confirm.prompt),
            Self::Step(step) => Some(&step.prompt),
            Self::TextInput(entry) => Some(&entry.prompt),
            Self::Quit(quit) => Some(&quit.prompt),
            Self::Assist(assist) => Some(&assist.prompt),
            Self::HostKey(trust) => Some(&trust.prompt),
            Self::Passphrase(_)
            | Self::Help(_)
            | Self::Palette(_)
            | Self::Page(_)
            | Self::Remedies(_)
            | Self::DeadNode(_)
            | Self::PodList(_)
            | Self::ContainerLog(_)
            | Self::Message(_) => None,
        }
    }

    /// Returns the prompt mutably, if the dialog has an arming delay.
    pub fn prompt_mut(&mut self) -> Option<&mut Prompt> {
        match self {
            Self::Confirm(confirm) => Some(&mut confirm.prompt),
            Self::Step(step) => Some(&mut step.prompt),
            Self::TextInput(entry) => Some(&mut entry.prompt),
            Self::Quit(quit) => Some(&mut quit.prompt),
            Self::Assist(assist) => Some(&mut assist.prompt),
            Self::HostKey(trust) => Some(&mut trust.prompt),
            Self::Passphrase(_)
            | Self::Help(_)
            | Self::Palette(_)
            | Self::Page(_)
            | Self::Remedies(_)
            | Self::DeadNode(_)
            | Self::PodList(_)
            | Self::ContainerLog(_)
            | Self::Message(_) => None,
        }
    }

    /// Returns whether typed characters go to a text field.
    pub fn accepts_text(&self) -> bool {
        match self {
            Self::Confirm(confirm) => confirm.confirmation_name().is_some(),
            Self::Assist(assist) => assist.level != ConfirmLevel::Key,
            Self::HostKey(trust) => trust.level != ConfirmLevel::Key,
            Self::TextInput(_) | Self::Palette(_) | Self::Passphrase(_) => true,
            Self::PodList(browser) => browser.is_typing,
            Self::ContainerLog(tail) => tail.is_typing,
            _ => false,
        }
    }

    /// Returns whether the arrow keys select options instead of scrolling.
    pub fn has_options(&self) -> bool {
        matches!(self, Self::Confirm(_) | Self::TextInput(_))
    }

    /// Returns whether the dialog needs confirmation but its arming delay has not passed yet.
    pub fn is_arming(&self, now: Stamp) -> bool {
        self.prompt().is_some_and(|prompt| !prompt.is_armed(now))
    }
}

/// Passes a key to the topmost dialog.
pub(crate) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let now = model.now;
    let page_height = page_height(model);
    let Some(dialog) = model.dialogs.last_mut() else { return Vec::new() };
    match dialog {
        Dialog::Confirm(dialog) => dialog.on_key(key, now).apply(model, confirm::keys::act),
        Dialog::Step(dialog) => dialog.on_key(key, now, model.setup.preset).apply(model, step::keys::act),
        Dialog::TextInput(dialog) => dialog.on_key(key).apply(model, text_input::keys::act),
        Dialog::Help(scroll) => help::on_key(scroll, &mut model.searching, key).apply(model, no_action),
        Dialog::Palette(_) => palette::keys::handle_key(model, key),
        Dialog::Page(_) => pages::keys::handle_key(model, key),
        Dialog::Remedies(menu) => {
            menu.on_key(key, model.analyses.get(&menu.budget)).apply(model, remedies::keys::act)
        }
        Dialog::DeadNode(menu) => menu.on_key(key).apply(model, dead_node::keys::act),
        Dialog::PodList(list) => {
            list.on_key(key, page_height, model.known.cluster.pods()).apply(model, pod_list::keys::act)
        }
        Dialog::ContainerLog(viewer) => {
            viewer.on_key(key, page_height, &model.tail).apply(model, container_log::keys::act)
        }
        Dialog::Message(_) => message::on_key(key).apply(model, no_action),
        Dialog::Quit(dialog) => dialog.on_key(key, now).apply(model, quit::act),
        Dialog::Assist(dialog) => dialog.on_key(key, now).apply(model, assist::act),
        Dialog::Passphrase(dialog) => dialog.on_key(key).apply(model, passphrase::act),
        Dialog::HostKey(dialog) => dialog.on_key(key, now).apply(model, host_key::act),
    }
}

/// Appends pasted text to the text field of the topmost dialog. A paste never confirms.
pub(crate) fn handle_paste(model: &mut Model, text: &str) {
    let Some(dialog) = model.dialogs.last_mut() else { return };
    match dialog {
        Dialog::Page(_) => pages::keys::handle_paste(model, text),
        _ if !dialog.accepts_text() => {}
        Dialog::Confirm(dialog) => dialog.on_paste(text),
        Dialog::TextInput(dialog) => dialog.prompt.typed.insert(text),
        Dialog::HostKey(dialog) => dialog.prompt.typed.insert(text),
        Dialog::Assist(dialog) => dialog.prompt.typed.insert(text),
        Dialog::Palette(palette) => palette.text.insert(text),
        Dialog::ContainerLog(viewer) => viewer.filter.insert(text),
        Dialog::PodList(list) => {
            list.list.query.filter.insert(text);
            pod_list::refresh(model);
        }
        _ => {}
    }
}

/// Handles a terminal resize.
///
/// The topmost prompt restarts its arming delay because it is redrawn. If the terminal is too small to draw
/// prompts, they are closed so that no key can confirm them unseen.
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

/// Draws the topmost dialog, if any.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let Some(dialog) = model.dialog() else { return };
    match dialog {
        Dialog::Confirm(confirm) => confirm::view::draw(style, model, buf, area, confirm),
        // The run pane draws it.
        Dialog::Step(_) => {}
        Dialog::TextInput(entry) => text_input::view::draw(style, model, buf, area, entry),
        Dialog::Quit(quit) => quit::draw(style, model, buf, area, quit),
        Dialog::Assist(dialog) => assist::draw(style, model, buf, area, dialog),
        Dialog::Help(scroll) => help::draw(style, model, buf, area, *scroll),
        Dialog::Palette(palette) => palette::view::draw(style, model, buf, area, palette),
        Dialog::Page(page) => pages::view::draw(style, model, buf, area, page),
        Dialog::Passphrase(dialog) => passphrase::draw(style, buf, area, dialog),
        Dialog::HostKey(dialog) => host_key::draw(style, model, buf, area, dialog),
        Dialog::Remedies(shown) => remedies::view::draw(style, model, buf, area, shown),
        Dialog::DeadNode(menu) => dead_node::view::draw(style, model, buf, area, menu),
        Dialog::PodList(browse) => pod_list::view::draw(style, model, buf, area, browse),
        Dialog::ContainerLog(viewer) => container_log::view::draw(style, model, buf, area, viewer),
        Dialog::Message(message) => message::draw(style, buf, area, message),
    }
}
