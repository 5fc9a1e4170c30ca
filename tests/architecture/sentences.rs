//! Checks user-facing strings against the wording rules in `docs/contributing.md`.

use super::literals::{Literal, literals, production_files};
use std::fmt::Write as _;

/// Phrases that are hard to read under pressure, each with its replacement. The list comes from `docs/contributing.md`.
const TWICE: [(&str, &str); 12] = [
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
fn sentences_are_plain() {
    let mut report = String::new();
    for (file, source) in production_files() {
        for Literal { line, text: sentence, .. } in
            literals(&source).into_iter().filter(|one| one.text.contains(' '))
        {
            println!("{}:{line}: {sentence}", file.display());
            let is_stored = STORED.iter().any(|stored| file.starts_with(stored));
            for (word, plain) in TWICE.iter().filter(|(word, _)| !is_stored && has(&sentence, word)) {
                writeln!(report, "{}:{line}: {word:?}, say {plain:?}: {sentence}", file.display()).unwrap();
            }
        }
    }
    assert!(report.is_empty(), "\n{report}");
}

/// Exempt paths, whose strings are written to journals and read back.
const STORED: [&str; 4] = [
    "crates/domain/src/change.rs",
    "crates/domain/src/change",
    "crates/domain/src/plan.rs",
    "src/engine/journal/earlier.rs",
];

/// Returns whether `text` contains `phrase` as whole words.
fn has(text: &str, words: &str) -> bool {
    let is_part = |ch: Option<char>| ch.is_some_and(|ch| ch.is_alphanumeric() || "_{}".contains(ch));
    text.match_indices(words).any(|(at, _)| {
        !is_part(text[..at].chars().next_back()) && !is_part(text[at + words.len()..].chars().next())
    })
}
