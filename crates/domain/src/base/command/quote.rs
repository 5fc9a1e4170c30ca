//! Shell quoting for text that is both displayed and pasted.

use crate::base::text::is_unprintable;
use std::fmt::Display;

/// Quotes a value as one POSIX shell word that fits on one line and contains no control characters.
///
/// Unlike [`crate::base::shell::quote`], which quotes for execution, this spells out characters that a
/// terminal would interpret.
pub fn quote(value: impl Display) -> String {
    let text = value.to_string();
    let is_plain = |ch: char| ch.is_ascii_alphanumeric() || "_@%+:,./-=".contains(ch);
    // zsh expands a leading `=`.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text;
    }
    if !text.contains(is_unprintable) {
        return crate::base::shell::quote(text);
    }

    // Command substitution strips trailing newlines, and dash has no `$'\n'`. The default IFS ends with a
    // newline.
    let body = text.trim_end_matches('\n');
    let newlines = "${IFS#??}".repeat(text.len() - body.len());
    let escape = |byte: u8| match byte {
        b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | b' ' | b'.' | b'/' => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    };
    format!("\"$(printf '{}'){newlines}\"", body.bytes().map(escape).collect::<String>())
}
