//! Shell-style line editing for names, reasons, filters and commands.

use super::keymap::{Code, Key};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Deref;
use tui_input::{Input, InputRequest};

/// A line of text and its cursor. Only the text is stored.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct TextField(Input);

impl TextField {
    pub fn as_str(&self) -> &str {
        self.0.value()
    }

    pub fn clear(&mut self) {
        self.0.reset();
    }

    /// Returns the text before the cursor, and the rest.
    pub(crate) fn split_at_cursor(&self) -> (&str, &str) {
        let offset = self.char_indices().nth(self.0.cursor()).map_or(self.len(), |(offset, _)| offset);
        self.split_at(offset)
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.split_at_cursor().1.is_empty()
    }

    /// Returns the text as it would be after inserting `text`.
    pub(crate) fn with_insertion(&self, text: impl fmt::Display) -> String {
        let (before, after) = self.split_at_cursor();
        format!("{before}{text}{after}")
    }

    pub(crate) fn insert(&mut self, text: &str) {
        let cursor = self.0.cursor() + text.chars().count();
        self.0 = Input::new(self.with_insertion(text)).with_cursor(cursor);
    }

    /// Applies an editing key. Returns `false` if `key` is not one.
    pub(crate) fn edit(&mut self, key: Key) -> bool {
        let request = match (key.code, key.ctrl) {
            (Code::Char(ch), false) if !key.repeat => InputRequest::InsertChar(ch),
            (Code::Left, false) => InputRequest::GoToPrevChar,
            (Code::Right, false) => InputRequest::GoToNextChar,
            (Code::Left, true) => InputRequest::GoToPrevWord,
            (Code::Right, true) => InputRequest::GoToNextWord,
            (Code::Home, _) | (Code::Char('a'), true) => InputRequest::GoToStart,
            (Code::End, _) | (Code::Char('e'), true) => InputRequest::GoToEnd,
            (Code::Backspace, _) | (Code::Char('h'), true) => InputRequest::DeletePrevChar,
            (Code::Delete, _) => InputRequest::DeleteNextChar,
            (Code::Char('u'), true) => InputRequest::DeleteFromStart,
            (Code::Char('k'), true) => InputRequest::DeleteTillEnd,
            (Code::Char('w'), true) => {
                self.delete_argument();
                return true;
            }
            _ => return false,
        };
        self.0.handle(request);
        true
    }

    /// Deletes back to a space, as a shell does. The library's words also end at the dash in a node's name.
    fn delete_argument(&mut self) {
        let (before, after) = self.split_at_cursor();
        let kept = before.trim_end().trim_end_matches(|ch: char| !ch.is_whitespace());
        self.0 = Input::new(format!("{kept}{after}")).with_cursor(kept.chars().count());
    }

    /// Like [`Self::edit`], for the filter of a dialog. Enter and Tab end the typing, and Esc also clears the filter.
    pub(crate) fn edit_filter(&mut self, is_typing: &mut bool, key: Key) -> bool {
        if key.code == Code::Esc {
            self.clear();
        }
        if matches!(key.code, Code::Esc | Code::Enter | Code::Tab) {
            *is_typing = false;
        }
        self.edit(key)
    }
}

impl Deref for TextField {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl From<String> for TextField {
    fn from(text: String) -> Self {
        Self(Input::new(text))
    }
}

impl From<&str> for TextField {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<TextField> for String {
    fn from(field: TextField) -> Self {
        field.0.into()
    }
}

impl PartialEq for TextField {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for TextField {}

impl fmt::Display for TextField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_edit_at_the_cursor() {
        let [left, home, delete, backspace] =
            [Code::Left, Code::Home, Code::Delete, Code::Backspace].map(Key::new);
        let cases: [(&str, &[Key], (&str, &str)); 10] = [
            ("drain worker-1 ", &[Key::ctrl('w')], ("drain ", "")),
            ("drain\u{3000}wörker\u{a0}", &[Key::ctrl('w')], ("drain\u{3000}", "")),
            ("drain w1 -y", &[left, left, left, Key::ctrl('w')], ("drain ", " -y")),
            ("cp-1", &[Key::ctrl('u')], ("", "")),
            ("cp-1", &[left, Key::ctrl('u')], ("", "1")),
            ("cp-1", &[left, Key::ctrl('k')], ("cp-", "")),
            ("wrkér", &[left, left, left, left, Key::char('o')], ("wo", "rkér")),
            ("xcp", &[home, left, backspace, delete], ("", "cp")),
            ("cp", &[home, Key::new(Code::Right), Key::new(Code::End), delete], ("cp", "")),
            ("cafe\u{301}", &[backspace], ("caf", "")),
        ];
        for (text, keys, expected) in cases {
            let mut field = TextField::from(text);
            assert!(keys.iter().all(|key| field.edit(*key)), "{text}");
            assert_eq!(field.split_at_cursor(), expected, "{text}");
        }
    }

    #[test]
    fn paste_goes_to_the_cursor() {
        let mut field = TextField::from("drain  -y");
        for _ in 0..3 {
            field.edit(Key::new(Code::Left));
        }
        field.insert("wörker-1");
        assert_eq!(field.split_at_cursor(), ("drain wörker-1", " -y"));
    }

    #[test]
    fn enter_and_held_letters_do_not_edit() {
        let mut field = TextField::default();
        assert!(!field.edit(Key::new(Code::Enter)) && !field.edit(Key::char('x').repeated()));
    }
}
