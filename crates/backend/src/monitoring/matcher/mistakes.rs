//! Detects matchers that are well-formed but would not match what their author meant.
//!
//! A matcher that never matches disables a safeguard without any sign of it. Each rule therefore refuses the
//! usual mistake, and leaves a way to write the rare value that only looks like one.

use super::Term;
use pitstop_domain::base::text::is_unprintable;
use pitstop_domain::base::typo::closest_matches;

/// The labels that nearly every alert has. Their values are single words.
const COMMON_LABELS: [&str; 2] = ["alertname", "severity"];
const COMMON_SEVERITIES: [&str; 2] = ["critical", "warning"];

pub(super) fn invisible(ch: char) -> String {
    format!("it contains the invisible character U+{:04X}; retype it", u32::from(ch))
}

fn is_invisible(ch: char) -> bool {
    // The rest of Unicode's default-ignorable code points, and the blank Braille pattern.
    let is_ignorable = matches!(
        ch,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}'..='\u{1160}' | '\u{17b4}'..='\u{17b5}' | '\u{180b}'..='\u{180f}'
            | '\u{2060}'..='\u{206f}' | '\u{2800}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}' | '\u{ffa0}'
            | '\u{fff0}'..='\u{fffd}' | '\u{1bca0}'..='\u{1bca3}' | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}'
    );
    is_ignorable || is_unprintable(ch) && !ch.is_whitespace()
}

/// Refuses the characters that a word processor, chat or web page substitutes or inserts.
pub(super) fn check_characters(text: &str) -> Result<(), String> {
    let mut previous = ' ';
    for ch in text.chars() {
        let is_foreign = |ch: char| matches!(ch, '\u{370}'..='\u{52f}');
        let is_mixed = is_foreign(ch) && previous.is_ascii_alphabetic()
            || is_foreign(previous) && ch.is_ascii_alphabetic();
        match ch {
            _ if is_invisible(ch) => return Err(invisible(ch)),
            '\u{2018}'..='\u{201f}' | '«' | '»' | '‹' | '›' | '′' | '″' | '´' | '「' | '」' => {
                return Err(format!("{ch} is a typographic quote; use a straight one (\")"));
            }
            '\u{2010}'..='\u{2015}'
            | '−'
            | '…'
            | '∼'
            | '˜'
            | '≠'
            | '\u{fb00}'..='\u{fb06}'
            | '\u{ff01}'..='\u{ff5e}' => {
                return Err(format!("{ch} (U+{:04X}) only resembles ASCII text; retype it", u32::from(ch)));
            }
            _ if is_mixed => {
                return Err(format!("{previous}{ch} mixes Latin with Greek or Cyrillic letters; retype it"));
            }
            _ => previous = ch,
        }
    }
    Ok(())
}

/// Refuses a near miss of a common label. A label in quotes is not checked.
pub(super) fn check_label_spelling(label: &str) -> Result<(), String> {
    // Anything longer cannot be a near miss.
    let candidates =
        COMMON_LABELS.into_iter().chain(["namespace"]).filter(|known| known.len().abs_diff(label.len()) < 2);
    match closest_matches(label, candidates).first() {
        Some(known) if *known != label => {
            Err(format!("did you mean the label {known}? If not, put {label} in double quotes"))
        }
        _ => Ok(()),
    }
}

/// Refuses a value without quotes that has swallowed a stray character.
pub(super) fn check_bare_value(value: &str, is_regex: bool) -> Result<(), String> {
    let punctuation = if is_regex { "_-.:/@+*?|()[]{}^$\\" } else { "_-.:/@+*|" };
    let has_stray_brace = value.matches('{').count() != value.matches('}').count();
    match value.chars().find(|ch| !ch.is_alphanumeric() && !punctuation.contains(*ch)) {
        _ if has_stray_brace => Err("remove the stray brace".to_owned()),
        Some(ch) => Err(format!("unexpected {ch:?}; remove it, or put the value in double quotes")),
        None if value.is_empty() => Err("the value is missing".to_owned()),
        None if is_regex && value.starts_with('/') => {
            Err("put a regular expression in double quotes, not between slashes".to_owned())
        }
        None => Ok(()),
    }
}

/// Refuses a value that does not fit its label or operator.
pub(super) fn check_term(term: &Term) -> Result<(), String> {
    let label = term.label.as_str();
    let value = term.value.as_str();
    let is_quote = |ch: char| matches!(ch, '"' | '\'' | '`');
    let is_word = COMMON_LABELS.contains(&label);
    let problem = if matches!(label, "alertstate" | "__name__") {
        format!("alerts have no label {label}; remove that matcher")
    } else if value.starts_with(is_quote) && value.ends_with(is_quote) {
        "the value is quoted twice; use one pair of double quotes".to_owned()
    } else if value.trim() != value || value.contains(" |") || value.contains("| ") {
        "remove the space from the start or end of the value".to_owned()
    } else if let Some(placeholder) = find_placeholder(value) {
        format!("{placeholder} is not replaced; only silence has placeholders, {{node}} and {{address}}")
    } else if value.starts_with('~') {
        "put the ~ of the operator before the quote".to_owned()
    } else if is_word && value.contains(',') && !(term.is_regex && value.contains(['{', '['])) {
        "to match one of several values, use =~\"a|b\"".to_owned()
    } else if term.is_regex {
        return check_regex(value, is_word);
    } else if value.contains('|') || value.contains(".*") || value.contains(".+") || value.ends_with('*') {
        "= and != compare plain text; use =~ or !~, where a backslash makes | or * literal".to_owned()
    } else if is_word && value.contains(['*', '{', '}', '[', ']', '^', '$', ';', '\\']) {
        format!("{label} is a word; remove the punctuation, or use =~ for a regular expression")
    } else {
        return if label == "severity" { check_severity(value) } else { Ok(()) };
    };
    Err(problem)
}

/// Finds a word in braces, such as `{node}`. A brace after `\p` or `\x` belongs to a regular expression.
fn find_placeholder(value: &str) -> Option<&str> {
    value.match_indices('{').find_map(|(start, _)| {
        let placeholder = &value[start..=start + value[start..].find('}')?];
        let name = placeholder.trim_matches(['{', '}', ' ', '.']);
        let is_escaped = value[..start].chars().rev().take(2).any(|ch| ch == '\\');
        (!is_escaped && !name.is_empty() && name.chars().all(|ch| ch.is_ascii_alphabetic() || ch == '_'))
            .then_some(placeholder)
    })
}

fn check_regex(pattern: &str, is_word: bool) -> Result<(), String> {
    let is_plain = |ch: char| ch.is_alphanumeric() || matches!(ch, '-' | '_');
    let is_glob =
        |part: &str| part.strip_suffix('*').is_some_and(|text| text.len() > 1 && text.chars().all(is_plain));
    if let Some(part) = pattern.split(['|', '(', ')']).find(|part| is_glob(part)) {
        return Err(format!("{part} repeats only its last character; for any text, use .*"));
    }
    if is_word && pattern.starts_with('/') {
        return Err("remove the slashes around the regular expression".to_owned());
    }
    if is_word && pattern.matches('{').count() != pattern.matches('}').count() {
        return Err("remove the stray brace".to_owned());
    }

    if is_word
        && pattern.starts_with('[')
        && pattern.find(']') == Some(pattern.len() - 1)
        && pattern.contains(['|', ','])
    {
        return Err(
            "square brackets match one character; to match one of several values, use =~\"a|b\"".to_owned()
        );
    }
    Ok(())
}

/// Refuses a near miss of a common severity. Some teams capitalize theirs, so case is not checked.
fn check_severity(value: &str) -> Result<(), String> {
    let candidates = COMMON_SEVERITIES.into_iter().filter(|known| known.len().abs_diff(value.len()) < 2);
    match closest_matches(value, candidates).first() {
        Some(known) if !known.eq_ignore_ascii_case(value) => {
            Err(format!("did you mean {known}? If not, use =~ instead of ="))
        }
        _ => Ok(()),
    }
}
