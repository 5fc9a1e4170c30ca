//! Adds the commit hash to `--version`. Only release builds include it, so that committing does not trigger a
//! rebuild during development.

use std::path::Path;
use std::process::Command;

/// Runs git and returns its stdout, or `None` if it fails.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let env_var = |name| std::env::var(name).unwrap_or_default();
    let mut version = env_var("CARGO_PKG_VERSION");
    // The prefix line is empty only at the root of a checkout. A source archive unpacked inside another
    // repository must not report that repository's commit.
    let commit =
        git(&["rev-parse", "--show-prefix", "--short", "HEAD"]).filter(|_| env_var("PROFILE") == "release");

    if let Some(commit) = commit.as_deref().and_then(|lines| lines.strip_prefix('\n')) {
        version = format!("{version} ({})", commit.trim());
        if let Some(log) =
            git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|log| Path::new(log.trim()).exists())
        {
            println!("cargo::rerun-if-changed={}", log.trim());
        }
    }
    println!("cargo::rustc-env=PITSTOP_VERSION={version}");
}
