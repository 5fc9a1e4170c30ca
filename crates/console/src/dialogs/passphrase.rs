//! The prompt for the passphrase of an SSH key.
//!
//! The passphrase itself never reaches this module. The shell keeps it and reports only that something was
//! typed.

use super::prompt::view::{WIDTH, button_line, notice_lines, register_buttons};
use super::{Dialog, Reply};
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::update::msg::Effect;
use crate::update::{feeds, probes};
use crate::widgets::cell::Tone;
use crate::widgets::fact::Fact;
use crate::widgets::fact_list;
use crate::widgets::sheet::{Sheet, content_width};
use crate::widgets::style::FrameStyle;
use pitstop_domain::{Failure, Level};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};
use serde::{Deserialize, Serialize};

/// The maximum number of mask characters shown, so that the length of the passphrase stays hidden.
pub const MAX_MASK_LEN: u8 = 8;

/// A dialog that prompts for the passphrase of an SSH key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassphraseDialog {
    pub path: String,
    /// The number of mask characters to show, at most `MAX_MASK_LEN`.
    pub dots: u8,
    /// Whether the key is being decrypted.
    pub is_opening: bool,
    pub notice: Option<String>,
}

/// Updates the number of dots in the passphrase dialog. The model never holds the passphrase itself.
pub(crate) fn set_passphrase_length(model: &mut Model, dots: u8) -> Vec<Effect> {
    if let Some(Dialog::Passphrase(pending)) = model.dialogs.last_mut() {
        pending.dots = dots.min(MAX_MASK_LEN);
        pending.notice = None;
    }
    Vec::new()
}

impl PassphraseDialog {
    /// Handles Enter and Esc. The action is the path of the key to unlock.
    pub(super) fn on_key(&mut self, key: Key) -> Reply<String> {
        match key.code {
            Code::Esc => return Reply::Close,
            Code::Enter if self.is_opening || key.repeat => {}
            Code::Enter if self.dots == 0 => {
                self.notice = Some("Type the passphrase, or Esc to cancel".to_owned());
            }
            Code::Enter => {
                self.is_opening = true;
                self.dots = 0;
                return Reply::Act(self.path.clone());
            }
            _ => {}
        }
        Reply::Stay
    }
}

pub(super) fn act(_: &mut Model, path: String) -> Vec<Effect> {
    vec![Effect::Unlock(path)]
}

/// Closes the passphrase dialog and retries failed probes if the key was unlocked, or shows the error.
pub(crate) fn handle_unlock_result(
    model: &mut Model,
    path: &str,
    result: Result<(), Failure>,
) -> Vec<Effect> {
    match result {
        Ok(()) => {
            model
                .dialogs
                .retain(|dialog| !matches!(dialog, Dialog::Passphrase(pending) if pending.path == path));
            feeds::push_log(model, Level::Info, None, format!("key {path} unlocked until you quit"));
            probes::retry_failed(model)
        }
        Err(failure) => {
            let pending = model.dialogs.iter_mut().find_map(|dialog| match dialog {
                Dialog::Passphrase(pending) if pending.path == path => Some(pending),
                _ => None,
            });
            if let Some(pending) = pending {
                pending.is_opening = false;
                pending.notice = Some(failure.to_line());
            }
            Vec::new()
        }
    }
}

/// Draws the passphrase prompt with its input masked.
pub fn draw(style: &FrameStyle, buf: &mut Buffer, area: Rect, dialog: &PassphraseDialog) {
    let max_width = content_width(area, WIDTH);
    let facts = [
        Fact::plain("key", &*dialog.path),
        Fact::plain("cached", "in memory until you quit; the passphrase is not stored"),
    ];

    let mut bottom = notice_lines(style, dialog.notice.as_deref(), max_width);
    let dots = "*".repeat(usize::from(dialog.dots));
    let more = if dialog.dots >= MAX_MASK_LEN { style.glyphs.ellipsis } else { "" };
    let field = style.theme.field();
    bottom.push(style.line(Tone::Text, "Enter passphrase:"));
    bottom.push(Line::from(vec![
        Span::styled(format!("{dots}{more}"), style.theme.style(Tone::Strong).patch(field)),
        Span::styled(" ", style.theme.style(Tone::Call)),
        Span::styled(" ".repeat(20), field),
    ]));

    bottom.push(Line::default());
    bottom.push(if dialog.is_opening {
        style.line(Tone::Busy, "unlocking the key")
    } else {
        button_line(style, dialog.dots > 0, true, "Enter", "unlock")
    });

    let body = fact_list::render(style, &facts, max_width);
    let title = "SSH key passphrase required".to_owned();
    let sheet = Sheet { title, tone: Tone::Accent, body, scroll: None, is_prompt: true, bottom, max_width };
    register_buttons(style, sheet.draw(style, buf, area).pinned, false);
}
