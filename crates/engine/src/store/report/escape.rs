//! Escapes text for Markdown, so that it renders as itself and never as markup, HTML or a link.
//!
//! Reports are also read unrendered, so only what a standard or GitHub renderer would interpret is escaped.

use pitstop_domain::base::text::sanitize;

/// Escapes text for a table cell, a heading or a list item.
pub(super) fn text(raw: &str) -> String {
    let cleaned = sanitize(raw);
    let mut rest = cleaned.trim();
    let mut out = String::new();
    if let Some(at) = block_marker(rest) {
        out = format!("{}\\{}", &rest[..at], &rest[at..=at]);
        rest = &rest[at + 1..];
    }

    while let Some(first) = rest.chars().next() {
        let length = rest.find(ends_word).unwrap_or(rest.len()).max(first.len_utf8());
        let (word, after) = rest.split_at(length);
        // Backslashes do not prevent autolinks in every renderer, but a code span does.
        if is_autolink(word) {
            out += &code(word);
        } else {
            escape_word(word, &mut out);
        }
        rest = after;
    }
    out
}

/// Wraps text in a code span that it cannot close. In a table, the text must not contain `|`.
pub(super) fn code(raw: &str) -> String {
    let text = sanitize(raw);
    let longest_run = text.split(|ch| ch != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest_run + 1);
    let padding = if longest_run > 0 || text.is_empty() { " " } else { "" };
    format!("{fence}{padding}{text}{padding}{fence}")
}

/// Returns the position of a character that would start a heading, a quote, a list or a rule.
fn block_marker(line: &str) -> Option<usize> {
    let rest = line.trim_start_matches(|ch: char| ch.is_ascii_digit());
    let digits = line.len() - rest.len();
    let is_marker = if digits == 0 {
        rest.starts_with(['#', '>', '+', '-'])
    } else {
        matches!(rest.as_bytes(), [b'.' | b')'] | [b'.' | b')', b' ', ..])
    };
    is_marker.then_some(digits)
}

fn ends_word(ch: char) -> bool {
    ch.is_whitespace() || "`|\\<>[]()\"'".contains(ch)
}

/// Returns true for a URL, an email address or a mention.
fn is_autolink(word: &str) -> bool {
    let is_address = |(at, _): (usize, &str)| {
        !word[..at].ends_with(|ch: char| ch.is_ascii_alphanumeric()) || word[at..].contains('.')
    };
    word.contains("://")
        || word.to_ascii_lowercase().contains("www.")
        || word.match_indices('@').any(is_address)
}

fn escape_word(word: &str, out: &mut String) {
    for (at, ch) in word.char_indices() {
        let before = &word[..at];
        let after = &word[at + ch.len_utf8()..];
        match ch {
            '<' => out.push_str("&lt;"),
            '&' if after.contains(';') => out.push_str("&amp;"),
            '_' if before.ends_with(char::is_alphanumeric) && after.starts_with(char::is_alphanumeric) => {
                out.push(ch);
            }
            '\\' | '`' | '*' | '_' | '~' | '[' | ']' | '|' | '$' => out.extend(['\\', ch]),
            _ => out.push(ch),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_is_escaped() {
        for (raw, escaped) in [
            ("<img src=https://example.org/x.png>", "&lt;img `src=https://example.org/x.png`>"),
            ("![approve](//example.org/a)", r"!\[approve\](//example.org/a)"),
            ("WWW.example.org ann@example.org @team", "`WWW.example.org` `ann@example.org` `@team`"),
            ("*a* _b_ ~c~ `d` $e$ &lt; a|b\\", r"\*a\* \_b\_ \~c\~ \`d\` \$e\$ &amp;lt; a\|b\\"),
            ("    # heading\n```", r"\# heading \`\`\`"),
            ("12. item", r"12\. item"),
            ("> quote", r"\> quote"),
            ("a\u{1b}[2Jb\u{202e}", "ab"),
        ] {
            assert_eq!(text(raw), escaped);
        }
    }

    #[test]
    fn ordinary_text_is_unchanged() {
        for plain in ["2026-12-26 01:02:03Z ann@desk: max_age 3.5 -> 3.6 (ü) && --force #1", "1.5s", ""] {
            assert_eq!(text(plain), plain);
        }
    }

    #[test]
    fn code_span_cannot_be_closed() {
        assert_eq!(code("sim"), "`sim`");
        assert_eq!(code("a`` <b>\n`"), "``` a`` <b> ` ```");
    }
}
