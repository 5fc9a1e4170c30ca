//! Shell-style line editing for names, reasons, filters and commands.

use super::keymap::{Code, Key};

/// Applies an editing key to `line`. Returns `false` if `key` is not an editing key.
pub(crate) fn edit(line: &mut String, key: Key) -> bool {
    match key.code {
        Code::Char('u') if key.ctrl => line.clear(),
        Code::Char('w') if key.ctrl => {
            let end = line.trim_end().trim_end_matches(|ch: char| !ch.is_whitespace()).len();
            line.truncate(end);
        }
        Code::Char('h') if key.ctrl => drop(line.pop()),
        Code::Char(ch) if !key.ctrl && !key.repeat => line.push(ch),
        Code::Backspace => drop(line.pop()),
        _ => return false,
    }
    true
}

/// Like [`edit`], for the filter of a dialog. Enter and Tab end the typing, and Esc also clears the filter.
pub(crate) fn edit_filter(filter: &mut String, is_typing: &mut bool, key: Key) -> bool {
    if key.code == Code::Esc {
        filter.clear();
    }
    if matches!(key.code, Code::Esc | Code::Enter | Code::Tab) {
        *is_typing = false;
    }
    edit(filter, key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn word_is_deleted_after_any_kind_of_space() {
        for space in [' ', '\u{a0}', '\u{3000}'] {
            let mut line = format!("drain{space}wörker{space}");
            assert!(edit(&mut line, Key::ctrl('w')));
            assert_eq!(line, format!("drain{space}"));
        }
    }

    #[test]
    fn supports_shell_editing_keys() {
        let mut line = "drain worker-1 ".to_owned();
        assert!(edit(&mut line, Key::ctrl('w')));
        assert_eq!(line, "drain ");
        assert!(edit(&mut line, Key::new(Code::Backspace)) && edit(&mut line, Key::char('x')));
        assert_eq!(line, "drainx");
        assert!(edit(&mut line, Key::ctrl('w')) && line.is_empty());
        line.push_str("cp-1");
        assert!(edit(&mut line, Key::ctrl('u')) && line.is_empty());
        assert!(!edit(&mut line, Key::new(Code::Enter)) && !edit(&mut line, Key::char('x').repeated()));
    }
}
