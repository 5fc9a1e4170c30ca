//! The dialog that lets the console resolve the blocks of another tool's update.

use super::message::show_denial;
use super::prompt::body::Detail;
use super::prompt::view::{Question, WIDTH, button_line, name_field_lines, notice_lines, register_buttons};
use super::prompt::{Prompt, handle_level_key, scroll_text};
use super::{Dialog, Reply};
use crate::input::keymap::Key;
use crate::model::Model;
use crate::update::flash;
use crate::update::msg::Effect;
use crate::widgets::fact::{Fact, FactTone};
use crate::widgets::sheet::content_width;
use crate::widgets::style::FrameStyle;
use pitstop_domain::observe::watched_update::assistance::{AssistanceOffer, Mandate};
use pitstop_domain::run::guard::{StandingPermit, required_standing_level};
use pitstop_domain::{ConfirmLevel, Confirmation, Failure, Level, Stamp};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssistDialog {
    pub level: ConfirmLevel,
    /// `None` while the PDBs are being diagnosed.
    pub offer: Option<AssistanceOffer>,
    pub prompt: Prompt,
    pub notice: Option<String>,
    pub scroll: usize,
}

/// Opens the dialog, or stops resolving blocks.
pub(crate) fn toggle(model: &mut Model) -> Vec<Effect> {
    let assistance = &mut model.watch.update.assistance;
    if assistance.mandate.take().is_some() {
        let rest = if assistance.is_busy() { "; the remedies in progress finish" } else { "" };
        flash(model, Level::Info, format!("No longer resolving blocks{rest}"));
        return Vec::new();
    }

    match required_standing_level(&model.setup.policy) {
        Ok(level) => {
            let dialog =
                AssistDialog { level, offer: None, prompt: Prompt::new(model.now), notice: None, scroll: 0 };
            model.dialogs.push(Dialog::Assist(Box::new(dialog)));
            vec![Effect::OfferAssistance]
        }
        Err(failure) => {
            show_denial(model, &Failure { hint: None, ..failure });
            Vec::new()
        }
    }
}

pub(crate) fn handle_offer(model: &mut Model, result: Result<AssistanceOffer, Failure>) -> Vec<Effect> {
    let now = model.now;
    let Some(Dialog::Assist(dialog)) = model.dialogs.last_mut() else { return Vec::new() };
    match result {
        Ok(offer) => {
            dialog.offer = Some(offer);
            dialog.notice = None;
            dialog.prompt.shown = now;
        }
        Err(failure) => {
            model.dialogs.pop();
            show_denial(model, &failure);
        }
    }
    Vec::new()
}

impl AssistDialog {
    pub(super) fn on_key(&mut self, key: Key, now: Stamp) -> Reply {
        if scroll_text(&mut self.scroll, key, self.level == ConfirmLevel::Key) {
            return Reply::Stay;
        }
        let reply = handle_level_key(&mut self.prompt, &mut self.notice, &self.level, key, now);
        if reply == Reply::Act(()) && self.offer.is_none() {
            self.notice = Some("Wait for the list of workloads".to_owned());
            return Reply::Stay;
        }
        reply
    }
}

pub(super) fn act(model: &mut Model, (): ()) -> Vec<Effect> {
    let Some(Dialog::Assist(dialog)) = model.dialogs.pop() else { return Vec::new() };
    let given = match dialog.level {
        ConfirmLevel::Key => Confirmation::Key,
        _ => Confirmation::Typed(dialog.prompt.typed.as_str().to_owned()),
    };
    match StandingPermit::grant(&model.setup.policy, given) {
        Ok(permit) => {
            let listed = dialog.offer.unwrap_or_default().covered;
            model.watch.update.assistance.mandate = Some(Mandate { listed, covers_unlisted: false });
            *model.watch.permit = Some(permit);
        }
        Err(failure) => show_denial(model, &failure),
    }
    Vec::new()
}

pub(super) fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, dialog: &AssistDialog) {
    let mut facts = Vec::new();
    let mut previous = "";
    for (label, text) in dialog.offer.iter().flat_map(AssistanceOffer::rows) {
        let shown = if std::mem::replace(&mut previous, label) == label { "" } else { label };
        facts.push(Fact::plain(&shown.to_lowercase(), text));
    }
    if dialog.offer.is_none() {
        facts.push(Fact::with_tone(FactTone::Dim, "checking", "the PDBs that would block a drain"));
    }

    let max_width = content_width(area, WIDTH);
    let is_armed = dialog.offer.is_some() && dialog.prompt.is_armed(model.now);
    let mut bottom = notice_lines(style, dialog.notice.as_deref(), max_width);
    if let Some(name) = dialog.level.text() {
        bottom.extend(name_field_lines(style, &dialog.prompt, "context name", name, max_width));
    }
    let is_key = dialog.level == ConfirmLevel::Key;
    bottom.push(button_line(style, is_armed, true, if is_key { "y" } else { "Enter" }, "start"));

    let title = "Start a successor when a PDB blocks a drain?";
    let question =
        Question { title, facts: &facts, detail: Detail::Everything, bottom, scroll: dialog.scroll };
    register_buttons(style, question.draw(style, model, buf, area).pinned, is_key);
}
