//! Reads one line of a log: its text without the header, and how much it can explain.

use serde_json::Value;

/// What programs print when they exit because of their flags, their configuration or a bug.
const FATAL_PHRASES: [&str; 7] = [
    "flag provided but not defined",
    "unknown flag",
    "invalid value \"",
    "\"command failed\"",
    "level=fatal",
    "Failed at step",
    "Failed to load environment files",
];
const ERROR_TERMS: [&str; 6] = ["error", "failed", "denied", "invalid", "cannot", "refusing"];

/// Healthy components log these too, or they only restate that something else has failed.
const ROUTINE_PHRASES: [&str; 30] = [
    "with CrashLoopBackOff",
    "mirror pod",
    "Unable to write event",
    "Server rejected event",
    "Eviction manager",
    "from lister",
    "exceeds retry count",
    "oom score",
    "ContainerStatus from runtime",
    "RuntimeConfig from runtime",
    "\" not registered",
    "garbage collection failed once",
    "may not have completed yet",
    "DNS limits",
    "Nameserver limits",
    "has been deprecated",
    "Skipping API",
    "Health check error",
    "request stats",
    "took too long",
    "read index response",
    "failed to write status",
    "single port",
    "simple token",
    "closed network connection",
    "context canceled",
    "Handler timeout",
    "not an metav1.Status",
    "Post-timeout activity",
    // The kubelet dumps a whole container with its variables. The next line has the same error.
    "container &Container{",
];
const CONNECTION_PHRASES: [&str; 8] = [
    "connection refused",
    "i/o timeout",
    "deadline exceeded",
    "no route to host",
    "handshake timeout",
    "request canceled",
    "connection reset",
    "connection lost",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Weight {
    /// A request to the API server has failed. All of them do if it is down.
    Symptom,
    Warning,
    Error,
    Fatal,
}

/// Returns the weight and the message of a line, or `None` if it explains no failure.
pub(super) fn weigh(line: &str) -> Option<(Weight, String)> {
    // Usage texts and stack traces are indented.
    if line.starts_with([' ', '\t']) {
        return None;
    }
    let (weight, text) = match serde_json::from_str(line) {
        Ok(entry @ Value::Object(_)) => weigh_json(&entry)?,
        _ => weigh_text(line)?,
    };
    if weight == Weight::Fatal {
        return Some((weight, text));
    }

    let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| line.contains(phrase));
    if has_any(&ROUTINE_PHRASES) {
        return None;
    }
    let is_symptom = has_any(&CONNECTION_PHRASES) && has_any(&["/api/", "/apis/", ":6443"]);
    Some((if is_symptom { Weight::Symptom } else { weight }, text))
}

fn weigh_text(line: &str) -> Option<(Weight, String)> {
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
        // k3s and RKE2 report what they wait for at this level.
        None if ["msg=\"Failed to", "msg=\"Waiting to"].iter().any(|start| text.contains(start)) => {
            Weight::Warning
        }
        None if text.contains("level=info") || !ERROR_TERMS.iter().any(|word| lowercase.contains(word)) => {
            return None;
        }
        // systemd reports that a unit has failed, but not why.
        None if text.contains("Failed with result")
            || (text.starts_with("Failed to start ") && !text.contains(": ")) =>
        {
            return None;
        }
        None if text.contains("level=warn") => Weight::Warning,
        Some(_) | None => Weight::Error,
    };
    Some((weight, plain(text)))
}

/// Reduces `"MESSAGE" err="ERROR" key=value` to its message and its error.
fn plain(text: &str) -> String {
    let quoted = |text: &str| serde_json::Deserializer::from_str(text).into_iter::<String>().next()?.ok();
    let field = |key: &str| quoted(text.split_once(key)?.1);
    let error = field(" err=").or_else(|| field(" error="));

    match (quoted(text).or_else(|| field("msg=")), error) {
        (Some(message), Some(error)) if matches!(message.as_str(), "command failed" | "Unhandled Error") => {
            error
        }
        (Some(message), Some(error)) => format!("{message}: {error}").replace("\\\"", "\""),
        _ => field("msg=").unwrap_or_else(|| text.to_owned()),
    }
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
