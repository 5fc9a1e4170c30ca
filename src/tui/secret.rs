//! Holds the text typed into a passphrase field.
//!
//! The text never enters the model, a message or a recording. They only get the number of dots to draw.

use crate::console::dialogs::passphrase::MAX_MASK_LEN;
use crate::console::{Code, Dialog, Key, Model, Msg};
use zeroize::{Zeroize, Zeroizing};

/// Input beyond this length is ignored.
const MAX_PASSPHRASE_BYTES: usize = 1024;

/// The contents of a passphrase field, zeroized on drop.
#[derive(Default)]
pub(super) struct MaskedField(Zeroizing<String>);

impl MaskedField {
    /// Edits the passphrase if its dialog is on top. Returns `None` if the key was not consumed.
    pub(super) fn handle_key(&mut self, model: &Model, key: Key) -> Option<Msg> {
        let Some(Dialog::Passphrase(_)) = model.dialog() else {
            self.0.zeroize();
            return None;
        };

        match key.code {
            Code::Char('u') if key.ctrl => self.0.zeroize(),
            Code::Char(ch) if !key.ctrl => self.push(ch),
            Code::Backspace => drop(self.0.pop()),
            Code::Esc => {
                self.0.zeroize();
                return None;
            }
            _ => return None,
        }
        Some(self.length_message())
    }

    /// Appends pasted text without its trailing newline. Returns `None` if the passphrase dialog is not on
    /// top.
    pub(super) fn handle_paste(&mut self, model: &Model, text: &str) -> Option<Msg> {
        let Some(Dialog::Passphrase(_)) = model.dialog() else { return None };
        text.trim_end_matches(['\r', '\n']).chars().for_each(|ch| self.push(ch));
        Some(self.length_message())
    }

    fn push(&mut self, ch: char) {
        // Reserve up front, because reallocating would leave copies of the passphrase in memory.
        if self.0.capacity() == 0 {
            self.0.reserve(MAX_PASSPHRASE_BYTES);
        }
        if self.0.len() + ch.len_utf8() <= MAX_PASSPHRASE_BYTES {
            self.0.push(ch);
        }
    }

    fn length_message(&self) -> Msg {
        Msg::Masked(u8::try_from(self.0.chars().count()).unwrap_or(u8::MAX).min(MAX_MASK_LEN))
    }

    /// Returns the passphrase and clears the field.
    pub(super) fn take(&mut self) -> Zeroizing<String> {
        std::mem::take(&mut self.0)
    }
}
