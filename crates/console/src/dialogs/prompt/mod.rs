//! The arming delay and the keys that all confirmations share.

pub(crate) mod body;
pub mod view;

use super::Reply;
use crate::input::keymap::{Code, Key};
use crate::input::typing::TextField;
use pitstop_domain::{ConfirmLevel, Stamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a dialog must be visible before it can be confirmed.
pub const ARMING_DELAY: Duration = Duration::from_millis(250);

/// The text typed into a dialog, and the time when its current content first appeared.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prompt {
    pub typed: TextField,
    pub shown: Stamp,
    /// The arming delay, if it is not `ARMING_DELAY`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
    /// Whether the user has requested the command and the other details.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_expanded: bool,
}

impl Prompt {
    pub fn new(now: Stamp) -> Self {
        Self { shown: now, ..Self::default() }
    }

    /// Returns the time until the dialog can be confirmed.
    pub fn until_armed(&self, now: Stamp) -> Duration {
        self.delay.unwrap_or(ARMING_DELAY).saturating_sub(now.since(self.shown))
    }

    /// Returns whether the arming delay has passed, so that the dialog can be confirmed.
    pub fn is_armed(&self, now: Stamp) -> bool {
        self.until_armed(now).is_zero()
    }
}

/// Interprets a key in a prompt that is confirmed with `y`.
pub(super) fn handle_yes_no_key(
    prompt: &mut Prompt,
    notice: &mut Option<String>,
    key: Key,
    now: Stamp,
) -> Reply {
    if key.ctrl {
        return Reply::Stay;
    }
    match key.code {
        Code::Esc | Code::Enter | Code::Char('n' | 'q') => Reply::Close,
        Code::Char('y') if accept_confirm_key(prompt, notice, key, now) => Reply::Act(()),
        _ => Reply::Stay,
    }
}

/// Interprets a key in a prompt that has no options, and is confirmed as `level` requires.
pub(super) fn handle_level_key(
    prompt: &mut Prompt,
    notice: &mut Option<String>,
    level: &ConfirmLevel,
    key: Key,
    now: Stamp,
) -> Reply {
    if key.repeat && key.code != Code::Backspace {
        return Reply::Stay;
    }
    let Some(name) = level.text() else { return handle_yes_no_key(prompt, notice, key, now) };

    match key.code {
        Code::Esc => return Reply::Close,
        Code::Enter if name != prompt.typed.as_str() => {
            *notice = Some(format!("Type exactly {name}, or Esc to cancel"));
        }
        Code::Enter => {
            if accept_confirm_key(prompt, notice, key, now) {
                return Reply::Act(());
            }
        }
        _ => {
            if prompt.typed.edit(key) {
                *notice = None;
            }
        }
    }
    Reply::Stay
}

/// Returns `true` if a confirming key counts.
///
/// A key that comes too early restarts the arming delay, so that a stray or held key cannot confirm just by
/// continuing.
pub(super) fn accept_confirm_key(
    prompt: &mut Prompt,
    notice: &mut Option<String>,
    key: Key,
    now: Stamp,
) -> bool {
    if key.repeat {
        return false;
    }
    if !prompt.is_armed(now) {
        prompt.shown = now;
        *notice = Some("Too fast. Review, then press again".to_owned());
        return false;
    }
    true
}

/// Scrolls the text of a prompt, and returns whether the key was consumed.
///
/// Arrows, `j` and `k` scroll only `by_line`, because some dialogs need them for typing or choosing.
pub(super) fn scroll_text(scroll: &mut usize, key: Key, by_line: bool) -> bool {
    let delta = match key.code {
        Code::Down | Code::Char('j') if by_line => 1,
        Code::Up | Code::Char('k') if by_line => -1,
        Code::PageDown => 4,
        Code::PageUp => -4,
        _ => return false,
    };
    *scroll = scroll.saturating_add_signed(delta);
    true
}
