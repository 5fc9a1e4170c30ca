//! Picks the lines of a component's log that explain its failure.

use serde_json::Value;

const MAX_LINES: usize = 3;
/// What Go programs print when they exit because of their flags, their configuration or a bug.
const FATAL_PHRASES: [&str; 5] =
    ["flag provided but not defined", "unknown flag", "invalid value", "\"command failed\"", "level=fatal"];
const ERROR_TERMS: [&str; 5] = ["error", "failed", "denied", "invalid", "cannot"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// systemd reports that a unit has failed, but not why.
    Supervisor,
    Warning,
    Error,
    Fatal,
}

/// Returns the most serious lines of `log`, newest first and without their headers. If there are none, returns its last line.
pub fn error_lines(log: &[String]) -> Vec<String> {
    let weighed: Vec<(Weight, String)> = log.iter().rev().filter_map(|line| weigh(line)).collect();
    let Some(worst) = weighed.iter().map(|(weight, _)| *weight).max() else {
        return log.last().cloned().into_iter().collect();
    };
    let mut lines = Vec::new();
    for (weight, text) in weighed {
        if weight == worst && lines.len() < MAX_LINES && !lines.contains(&text) {
            lines.push(text);
        }
    }
    lines
}

fn weigh(line: &str) -> Option<(Weight, String)> {
    // Usage texts and stack traces are indented.
    if line.starts_with([' ', '\t']) {
        return None;
    }
    if let Ok(entry @ Value::Object(_)) = serde_json::from_str(line) {
        return weigh_json(&entry);
    }
    let (severity, text) = split_klog(line);
    let lowercase = text.to_lowercase();
    let is_fatal = text.starts_with("Error: ")
        || text.starts_with("panic: ")
        || FATAL_PHRASES.iter().any(|phrase| text.contains(phrase));
    let weight = match severity {
        Some('I') => return None,
        Some('F') => Weight::Fatal,
        _ if is_fatal => Weight::Fatal,
        Some('W') => Weight::Warning,

        None if text.contains("level=info") || !ERROR_TERMS.iter().any(|word| lowercase.contains(word)) => {
            return None;
        }
        None if text.contains(".service") && !text.contains("Failed at step") => Weight::Supervisor,
        Some(_) | None => Weight::Error,
    };
    let cause = text.strip_prefix("\"command failed\" err=\"").and_then(|rest| rest.strip_suffix('"'));
    Some((weight, cause.map_or_else(|| text.to_owned(), |cause| cause.replace("\\\"", "\""))))
}

/// Reads the JSON formats of etcd and of Kubernetes.
fn weigh_json(entry: &Value) -> Option<(Weight, String)> {
    let error = entry["error"].as_str().or(entry["err"].as_str());
    let weight = match entry["level"].as_str() {
        Some("fatal" | "panic") => Weight::Fatal,
        Some("error") => Weight::Error,
        Some("warn") => Weight::Warning,
        None if error.is_some() => Weight::Error,
        _ => return None,
    };
    Some((weight, format!("{}{}", entry["msg"].as_str()?, crate::base::text::prefixed(": ", error))))
}

/// Splits `E0102 15:04:05.000000 1 file.go:7] text` into its severity and its text.
fn split_klog(line: &str) -> (Option<char>, &str) {
    let has_date = line.get(1..5).is_some_and(|date| date.bytes().all(|byte| byte.is_ascii_digit()));
    match line.split_once("] ") {
        Some((header, text)) if has_date && header.starts_with(['I', 'W', 'E', 'F']) => {
            (header.chars().next(), text)
        }
        _ => (None, line),
    }
}
