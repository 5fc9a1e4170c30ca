//! String helpers for sanitizing untrusted text, glob matching, sorting and formatting.

use std::fmt::Display;

/// Removes characters that could control a terminal or forge a log line.
///
/// This covers control characters (C0, DEL, C1), line and paragraph separators and bidirectional overrides.
/// Tabs and line breaks become one space. The input is truncated after 4,096 characters.
pub fn sanitize(raw: &str) -> String {
    sanitize_up_to(raw, 4096)
}

/// Like [`sanitize`], but truncates after `limit` characters.
pub(super) fn sanitize_up_to(raw: &str, limit: usize) -> String {
    let mut out = String::with_capacity(raw.len().min(limit));
    let mut chars = raw.chars();
    let mut taken = 0;
    while let Some(ch) = chars.next() {
        if taken >= limit {
            out.push('…');
            break;
        }

        taken += 1;
        // Skip a CSI sequence (colors, cursor movement) up to its final byte.
        if ch == '\u{9b}' || ch == '\u{1b}' && chars.as_str().starts_with('[') {
            chars.by_ref().skip(usize::from(ch == '\u{1b}')).find(|ch| ('@'..='~').contains(ch));
            continue;
        }

        match ch {
            '\t' | '\n' | '\r' if out.ends_with(' ') => {}
            '\t' | '\n' | '\r' => out.push(' '),
            ch if is_unprintable(ch) => {}
            ch => out.push(ch),
        }
    }
    out
}

/// Returns true for characters that can control a terminal or hide text: control characters, line and
/// paragraph separators, zero-width characters and bidirectional overrides.
pub fn is_unprintable(ch: char) -> bool {
    ch.is_control()
        || matches!(ch, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200b}'..='\u{200f}' | '\u{feff}')
}

/// Returns whether `text` matches `pattern`, in which `*` matches any number of characters and `?` exactly
/// one.
pub fn matches_glob(pattern: &str, text: &str) -> bool {
    wildmatch::WildMatch::new(pattern).matches(text)
}

/// Compares two names, treating runs of digits as numbers, so that `worker-2` precedes `worker-10`.
pub fn natural_cmp(a: &str, b: &str) -> std::cmp::Ordering {
    // Names often share a long prefix. Skip it, except for a number that may continue after it.
    let common = a.bytes().zip(b.bytes()).take_while(|(lhs, rhs)| lhs == rhs && lhs.is_ascii()).count();
    let start = a[..common].trim_end_matches(|ch: char| ch.is_ascii_digit()).len();
    let mut a_rest = &a[start..];
    let mut b_rest = &b[start..];
    loop {
        let a_digits = leading_digits(a_rest);
        let b_digits = leading_digits(b_rest);
        if !a_digits.is_empty() && !b_digits.is_empty() {
            let lhs = a_digits.trim_start_matches('0');
            let rhs = b_digits.trim_start_matches('0');
            let ordering = lhs.len().cmp(&rhs.len()).then_with(|| lhs.cmp(rhs));
            if ordering.is_ne() {
                return ordering;
            }
            a_rest = &a_rest[a_digits.len()..];
            b_rest = &b_rest[b_digits.len()..];
            continue;
        }

        let mut a_chars = a_rest.chars();
        let mut b_chars = b_rest.chars();
        match (a_chars.next(), b_chars.next()) {
            (Some(lhs), Some(rhs)) if lhs == rhs => {
                a_rest = a_chars.as_str();
                b_rest = b_chars.as_str();
            }
            (None, None) => return a.cmp(b),
            (lhs, rhs) => return lhs.cmp(&rhs),
        }
    }
}

fn leading_digits(text: &str) -> &str {
    &text[..text.find(|ch: char| !ch.is_ascii_digit()).unwrap_or(text.len())]
}

/// Formats a size in binary units with one decimal, such as `20.4 MiB`.
pub fn format_bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut scaled = count;
    let mut unit = 0;
    let mut rest = 0;
    while scaled >= 1024 && unit < UNITS.len() - 1 {
        rest = scaled % 1024;
        scaled /= 1024;
        unit += 1;
    }
    if unit == 0 { format!("{count} B") } else { format!("{scaled}.{} {}", rest * 10 / 1024, UNITS[unit]) }
}

/// Formats `items` with `separator` between them.
pub fn join(items: impl IntoIterator<Item: Display>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// Lists the first `limit` items and counts the rest, such as `a, b and 3 more`.
pub fn abbreviate(items: impl IntoIterator<Item: Display>, limit: usize) -> String {
    let mut items = items.into_iter();
    let listed = join(items.by_ref().take(limit), ", ");
    listed + &and_more(items.count())
}

/// Returns the end of a list that omits `count` items, which is empty if it omits none.
pub fn and_more(count: usize) -> String {
    if count == 0 { String::new() } else { format!(" and {count} more") }
}

pub fn capitalize(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect()
}

/// Formats an optional clause: `prefix` followed by `value`, or an empty string if there is no value.
pub fn prefixed(prefix: &str, value: Option<impl Display>) -> String {
    value.map_or_else(String::new, |value| format!("{prefix}{value}"))
}

/// Formats a number with its noun, such as `1 pod` or `2 pods`.
pub fn pluralize(number: usize, noun: &str) -> String {
    let suffix = match number {
        1 => "",
        _ if noun.ends_with("ss") => "es",
        _ => "s",
    };
    format!("{number} {noun}{suffix}")
}

/// Abbreviates a boot ID to the first eight characters of its UUID. Other text is returned unchanged.
pub fn short_boot_id(id: &str) -> &str {
    id.split_once('-').filter(|(start, _)| id.len() == 36 && start.len() == 8).map_or(id, |(start, _)| start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_control_sequences() {
        assert_eq!(sanitize("a\x1b[31mb\x07\u{9b}2Jc\nd\r\n e\u{202e}f"), "abc d  ef");
    }

    #[test]
    fn sorts_embedded_numbers_by_value() {
        let mut names = ["worker-10", "worker-2", "cp-1", "worker-02", "worker", "worker-2a"];
        names.sort_by(|a, b| natural_cmp(a, b));
        assert_eq!(names, ["cp-1", "worker", "worker-02", "worker-2", "worker-2a", "worker-10"]);
    }

    #[test]
    fn abbreviates_only_uuid_boot_ids() {
        assert_eq!(short_boot_id("b7e1c2d3-0a1b-4c2d-8e3f-0123456789ab"), "b7e1c2d3");
        assert_eq!(short_boot_id("boot-worker-1"), "boot-worker-1");
    }

    #[test]
    fn pluralizes_nouns() {
        assert_eq!([pluralize(1, "address"), pluralize(2, "address")], ["1 address", "2 addresses"]);
        assert_eq!(pluralize(0, "pod"), "0 pods");
    }

    #[test]
    fn matches_wildcards() {
        assert!(matches_glob("*prod*", "eu-prod-1") && matches_glob("a?c", "abc") && matches_glob("*", ""));
        assert!(!matches_glob("prod*", "eu-prod") && !matches_glob("a?c", "ac"));
    }

    #[test]
    fn formats_binary_units() {
        assert_eq!(format_bytes(1023), "1023 B");
        assert_eq!(format_bytes(21_390_000), "20.3 MiB");
    }
}
