//! The parsers of data that pitstop does not trust: journal copies, the published status and matchers.
//!
//! `samples` has the copy and the status of a roll of three simulated workers that a Job paused after the
//! first.

#![expect(clippy::expect_used, clippy::unwrap_used, reason = "a test fails by panicking")]

mod copy;
mod invariants;
mod large;
mod matchers;
mod properties;
mod status;

use serde_json::Value;

fn sample_copy() -> Vec<Value> {
    include_str!("samples/copy.jsonl").lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn sample_status() -> Value {
    serde_json::from_str(include_str!("samples/status.json")).unwrap()
}

fn to_text(lines: &[Value]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// Returns `count` copies of `element` as a JSON array.
fn repeated(element: &str, count: usize) -> String {
    format!("[{}{element}]", format!("{element},").repeat(count - 1))
}
