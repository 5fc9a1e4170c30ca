//! Compatibility with released versions: stored formats, JSON output, and the names of commands and flags.
//!
//! Additions pass. Removing or renaming something, or changing its type, fails. Message wording is not
//! pinned. `tests/released/README.md` describes the samples and the files in `pinned/`.

#![expect(clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod command_line;
mod output;
mod samples;
mod shape;
mod stored;
