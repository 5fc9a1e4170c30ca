//! What the program says to people, sentence by sentence, held against the words of `docs/contributing.md`.

use super::literals::{Literal, literals, production_files};
use std::fmt::Write as _;

/// Words that are read twice at three in the morning, each with the one that says it. `docs/contributing.md` has the list.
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

/// Every sentence of the program, with its place: `cargo test --test architecture sentences -- --nocapture` prints them.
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

/// What these files say is written into journals and read back.
const STORED: [&str; 4] = [
    "crates/domain/src/change.rs",
    "crates/domain/src/change",
    "crates/domain/src/plan.rs",
    "src/engine/journal/earlier.rs",
];

/// Whether a text has these words, and not only their letters.
fn has(text: &str, words: &str) -> bool {
    let is_part = |ch: Option<char>| ch.is_some_and(|ch| ch.is_alphanumeric() || "_{}".contains(ch));
    text.match_indices(words).any(|(at, _)| {
        !is_part(text[..at].chars().next_back()) && !is_part(text[at + words.len()..].chars().next())
    })
}
