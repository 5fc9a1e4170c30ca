//! Keeps the documentation true: generates the reference pages, runs the examples and checks the links.
//!
//! `UPDATE_DOCS=1 cargo test --test docs` rewrites the generated pages and any example output that no longer
//! matches.

#![expect(clippy::expect_used, clippy::unwrap_used, reason = "a test fails by panicking")]

mod examples;
mod explain;
mod figures;
mod links;
mod markdown;
mod output;
mod reference;

use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn is_updating() -> bool {
    std::env::var_os("UPDATE_DOCS").is_some()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_default()
}

/// Lists the files under `dir` with one of `extensions`, relative to the repository. Build output and links
/// are skipped.
fn files(dir: &str, extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(root().join(dir)).unwrap().map(Result::unwrap) {
        let path = Path::new(dir).join(entry.file_name());
        let kind = entry.file_type().unwrap();
        let name = entry.file_name().into_string().unwrap();
        if kind.is_dir() && name != "target" && !name.starts_with('.') {
            found.extend(files(path.to_str().unwrap(), extensions));
        } else if kind.is_file() && extensions.iter().any(|wanted| path.extension() == Some(wanted.as_ref()))
        {
            found.push(path);
        }
    }

    found.sort();
    found
}

#[track_caller]
fn assert_no_problems(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}
