//! Checks the manifests and the parsed sources against the rules in `docs/architecture.md`.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod commands;
mod files;
mod kinds;
mod layers;
mod readiness;
mod source;
mod wording;

use source::Source;

/// Fails with every message that `rule` returns for any file of the repository.
fn enforce(rule: impl Fn(&Source) -> Vec<String>) {
    let mut report = String::new();
    for source in source::all() {
        for violation in rule(source) {
            report.push_str(&format!("{}:{violation}\n", source.file.display()));
        }
    }
    assert!(report.is_empty(), "\n{report}");
}
