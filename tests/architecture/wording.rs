//! Checks user-facing strings against the wording rules in `CONTRIBUTING.md`.

use crate::source::{Literal, Source};

/// Phrases that are hard to read under pressure, each with its replacement.
const BANNED_PHRASES: [(&str, &str); 12] = [
    ("by itself", "automatically"),
    ("not known", "unknown"),
    ("anew", "again"),
    ("put back", "undo"),
    ("puts back", "restores"),
    ("try again", "retry"),
    ("tried again", "retried"),
    ("left out", "skipped"),
    ("go on with", "resume"),
    ("cannot be told", "unknown"),
    ("by now", "now"),
    ("wants", "needs"),
];

/// Run with `cargo test --test architecture wording -- --nocapture` to print every message and its location.
#[test]
fn messages_avoid_banned_phrases() {
    crate::enforce(|source: &Source| {
        let mut found = Vec::new();
        if !source.is_product() || EXEMPT_PATHS.iter().any(|exempt| source.file.starts_with(exempt)) {
            return found;
        }

        for Literal { line, text, .. } in source.literals.iter().filter(|literal| literal.text.contains(' '))
        {
            println!("{}:{line}: {text}", source.file.display());
            for (phrase, replacement) in BANNED_PHRASES {
                if contains_phrase(text, phrase) {
                    found.push(format!("{line}: replace {phrase:?} with {replacement:?}: {text}"));
                }
            }
        }
        found
    });
}

/// Exempt paths, whose strings are written to journals and read back.
const EXEMPT_PATHS: [&str; 4] = [
    "crates/domain/src/cluster/temporary_change",
    "crates/domain/src/run/change",
    "crates/domain/src/run/plan.rs",
    "crates/engine/src/store/journal/legacy.rs",
];

/// Returns whether `text` contains `phrase` as whole words.
fn contains_phrase(text: &str, phrase: &str) -> bool {
    let is_word_char = |ch: Option<char>| ch.is_some_and(|ch| ch.is_alphanumeric() || "_{}".contains(ch));
    text.match_indices(phrase).any(|(pos, _)| {
        !is_word_char(text[..pos].chars().next_back())
            && !is_word_char(text[pos + phrase.len()..].chars().next())
    })
}
