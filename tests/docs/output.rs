//! Compares an example's output with the text on the page, ignoring the values that differ between runs.

/// Returns whether `actual` matches `expected`, in which a line `...` matches any lines, and `…` or `[..]`
/// any part of a line.
pub fn matches(expected: &[&str], actual: &str) -> bool {
    match_lines(&normalize(expected.iter().copied()), &normalize(actual.lines()))
}

fn match_lines(expected: &[String], actual: &[String]) -> bool {
    match expected.split_first() {
        None => actual.is_empty(),
        Some((first, rest)) if first == "..." => {
            (0..=actual.len()).any(|at| match_lines(rest, &actual[at..]))
        }
        Some((first, rest)) => actual
            .split_first()
            .is_some_and(|(line, others)| match_line(first, line) && match_lines(rest, others)),
    }
}

fn match_line(pattern: &str, line: &str) -> bool {
    let pattern = pattern.replace("[..]", "…");
    let Some((prefix, rest)) = pattern.split_once('…') else { return pattern == line };
    line.strip_prefix(prefix).is_some_and(|line| {
        (0..=line.len()).filter_map(|at| line.get(at..)).any(|tail| match_line(rest, tail))
    })
}

/// Collapses spaces and masks variable values. Drops blank lines, and progress lines, which depend on the
/// machine's speed.
fn normalize<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    let lines = lines.filter(|line| !line.trim().is_empty() && !line.starts_with('▶'));
    lines.map(|line| line.split_whitespace().map(mask_word).collect::<Vec<_>>().join(" ")).collect()
}

fn mask_word(word: &str) -> String {
    let word = word.trim_start_matches('<');
    let bare = word.trim_start_matches(['(', '"', '\'']);
    if (bare.starts_with('/') || bare.starts_with("~/")) && !word.contains("[..]") {
        return "<path>".to_owned();
    }
    if let Some((user, _)) = word.split_once('@') {
        return format!("{user}@<host>");
    }

    let is_separator = |ch: char| !ch.is_alphanumeric() && !".:".contains(ch);
    let mut masked = String::new();
    let mut follows_stamp = false;
    for piece in word.split_inclusive(is_separator) {
        let value = piece.trim_end_matches(|ch: char| !ch.is_alphanumeric());
        // Generated names end in consonants and digits. Everything after the date in a run ID is variable.
        let is_suffix = masked.ends_with('-')
            && (follows_stamp
                || value.len() >= 5 && value.chars().all(|ch| "bcdfghjklmnpqrstvwxz2456789".contains(ch)));
        let is_masked = !value.is_empty() && (is_suffix || is_variable(value));
        follows_stamp = is_masked;
        masked += &if is_masked { piece.replacen(value, "#", 1) } else { piece.to_owned() };
    }
    masked
}

/// Recognizes durations, times, addresses, sizes, hashes and large numbers. Small counts and versions must
/// match.
fn is_variable(value: &str) -> bool {
    let consists_of = |letters: &str| value.chars().all(|ch| ch.is_ascii_digit() || letters.contains(ch));
    let is_number = value.starts_with(|ch: char| ch.is_ascii_digit());
    is_number && (consists_of(".:TZ") && value.len() > 2 || consists_of(".hmsµ") && !consists_of(""))
        || value.len() >= 7 && consists_of("abcdef")
}

#[test]
fn variable_values_are_ignored() {
    let page = "run reboot-cp-2-20261120-031244-ab12 by ann@desk: shop/web-6d4cf56db6-x7k2p in 1m3s to ~/a (10.0.0.1:6443)";
    let real = "run reboot-cp-2-20270101-120000-9f00 by ann@ci:  shop/web-7f9c8b5d44-bbbbb in 4ms to /tmp/b (127.0.0.1:80)";
    assert!(matches(&[page], real));
    assert!(matches(&["2026-12-26 05:56Z <1s ago"], "2027-01-05 11:02Z 2s ago"));
    for (from, to) in [("cp-2", "cp-3"), ("shop/web", "shop/api"), (" by ", " from ")] {
        assert!(!matches(&[page], &real.replace(from, to)), "{to}");
    }
    assert!(!matches(&["18 of 19 at v1.35.1"], "17 of 19 at v1.35.1") && !matches(&["v1.35.1"], "v1.35.2"));
}

#[test]
fn wildcards_match_lines_and_parts_of_lines() {
    assert!(matches(&["a", "...", "d [..] f"], "a\nb\nc\nd e f"));
    assert!(!matches(&["a", "d [..] f"], "a\nb\nd e f") && !matches(&["a"], "a\nb"));
    assert!(matches(&["a; …"], "a; b c") && !matches(&["a; …"], "b; c"));
    assert!(!matches(&["a[..]c"], "a\nc") && !matches(&["...", "z"], "a\nb"));
}
