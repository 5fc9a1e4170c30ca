//! The keys that scroll a list or a text.

use super::keymap::{Code, Key};

/// Returns the number of rows that a navigation key moves by, down if positive.
pub(crate) fn scroll_delta(key: Key, page: isize) -> Option<isize> {
    Some(match key.code {
        Code::Down => 1,
        Code::Up => -1,
        Code::Char('j') if !key.ctrl => 1,
        Code::Char('k') if !key.ctrl => -1,
        Code::Char('d') if key.ctrl => (page / 2).max(1),
        Code::Char('u') if key.ctrl => -(page / 2).max(1),
        Code::PageDown => page,
        Code::PageUp => -page,
        Code::Char('f') if key.ctrl => page,
        Code::Char('b') if key.ctrl => -page,
        Code::Home | Code::Char('g') => isize::MIN,
        Code::End | Code::Char('G') => isize::MAX,
        _ => return None,
    })
}
