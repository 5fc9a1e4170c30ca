//! The words with which operators commonly name and describe health.

use super::{Level, Scope};

/// The last word of a column or field whose value is a state in words.
const STATE_NAMES: [&str; 4] = ["health", "status", "state", "phase"];
/// The conditions and flags that are true for a healthy system.
const GOOD_IF_TRUE: [&str; 6] =
    ["Ready", "Available", "Healthy", "ClusterReady", "ClusterAvailable", "AllReplicasReady"];
const BAD_IF_TRUE: [&str; 8] =
    ["Degraded", "NotReady", "Unavailable", "Unhealthy", "Failed", "Failure", "Error", "Stalled"];
/// The last word of any other flag that is true for a fault.
const FAULT_FLAGS: [&str; 7] =
    ["degraded", "failed", "failure", "error", "stalled", "unhealthy", "unavailable"];
/// A name with one of these is about the past, an intention or other work than serving.
const OTHER_TOPICS: [&str; 12] = [
    "last",
    "previous",
    "history",
    "desired",
    "target",
    "expected",
    "backup",
    "backups",
    "restore",
    "snapshot",
    "upgrade",
    "maintenance",
];

const HEALTHY: [&str; 8] =
    ["green", "ok", "healthy", "ready", "available", "online", "normal", "operational"];
/// These add nothing to a value, as in `HEALTH_OK` or `Cluster in healthy state`.
const FILLERS: [&str; 15] = [
    "the",
    "all",
    "and",
    "is",
    "are",
    "in",
    "cluster",
    "health",
    "state",
    "status",
    "instances",
    "members",
    "nodes",
    "pods",
    "replicas",
];
const UNSETTLED: [&str; 20] = [
    "unknown",
    "pending",
    "waiting",
    "progress",
    "progressing",
    "initializing",
    "creating",
    "provisioning",
    "deploying",
    "applying",
    "updating",
    "upgrading",
    "expanding",
    "scaling",
    "reconciling",
    "starting",
    "restarting",
    "stopping",
    "recovering",
    "rebalancing",
];
const FAILED: [&str; 7] = ["red", "err", "unavailable", "offline", "critical", "aborted", "faulted"];
/// These also count within a word, as in `syncfailed`.
const FAILED_PARTS: [&str; 5] = ["error", "fail", "unhealthy", "notready", "unready"];
const DEGRADED_PARTS: [&str; 3] = ["yellow", "warn", "degraded"];
/// A key with one of these lists or flags a fault.
const FAULT_KEYS: [&str; 12] = [
    "degraded",
    "down",
    "errors",
    "failed",
    "failing",
    "failure",
    "faults",
    "offline",
    "unavailable",
    "unhealthy",
    "unready",
    "warnings",
];

/// Splits text into lowercase words, at punctuation and where a capital starts a word.
fn words(text: &str) -> Vec<String> {
    let chars: Vec<char> = text.chars().collect();
    let mut spaced = String::new();
    for (index, &current) in chars.iter().enumerate() {
        let follows_lowercase = index > 0 && chars[index - 1].is_lowercase();
        let precedes_lowercase = chars.get(index + 1).is_some_and(|next| next.is_lowercase());
        if current.is_uppercase() && (follows_lowercase || precedes_lowercase) {
            spaced.push(' ');
        }
        spaced.push(if current.is_alphanumeric() { current } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_lowercase).collect()
}

fn has_any(words: &[String], list: &[&str]) -> bool {
    words.iter().any(|word| list.contains(&word.as_str()))
}

pub(super) fn is_other_topic(name: &str) -> bool {
    has_any(&words(name), &OTHER_TOPICS)
}

/// Returns the scope of a column or field whose value is a state in words.
pub(super) fn scope_of_state(name: &str) -> Option<Scope> {
    let words = words(name);
    if !STATE_NAMES.contains(&words.last()?.as_str()) {
        return None;
    }

    if words.len() == 1 {
        Some(Scope::System)
    } else if is_other_topic(name) {
        None
    } else {
        Some(Scope::Part)
    }
}

/// Returns whether two adjacent words only look like a fault, as `NoWarnings` and `FailoverCompleted` do.
fn is_denial(first: &str, second: &str) -> bool {
    match first {
        "no" | "without" => true,
        "not" => FAULT_FLAGS.contains(&second),
        // Only a plural shows that this is a count, and not the end of a name, as in `db-0 failed`.
        "0" => matches!(second, "errors" | "failures" | "warnings"),
        "errors" | "failures" | "warnings" => second == "0",
        "failover" => {
            matches!(second, "complete" | "completed" | "succeeded" | "ready" | "enabled" | "disabled")
        }
        _ => false,
    }
}

/// Replaces each denial with a word in no list. The value is then neither a fault nor health.
fn mask_denials(words: Vec<String>) -> Vec<String> {
    let mut masked = Vec::new();
    let mut words = words.into_iter().peekable();
    while let Some(word) = words.next() {
        if words.next_if(|next| is_denial(&word, next)).is_some() {
            masked.push("denial".to_owned());
            // It extends to the alternatives, as in `no errors or warnings`.
            while words.next_if(|next| next == "or").is_some() {
                words.next();
            }
        } else {
            masked.push(word);
        }
    }
    masked
}

/// Reads a state in words. A fault can be anywhere in it, but health must be all of it.
pub(super) fn level_of_state(value: &str, scope: Scope) -> Level {
    let mut words = mask_denials(words(value));
    let has_part = |parts: &[&str]| words.iter().any(|word| parts.iter().any(|part| word.contains(part)));

    // An optional part may well be `NotConfigured`, or be waiting for work.
    let is_system = scope == Scope::System;
    let names_health = has_any(&words, &HEALTHY) || has_any(&words, &["running"]);
    let is_negated = has_any(&words, &["not"]) && (is_system || names_health);
    // With other words, as in `ScalingDown`, it names no fault.
    let is_down = words == ["down"];
    if is_negated || is_down || has_any(&words, &FAILED) || has_part(&FAILED_PARTS) {
        return Level::Failed;
    }

    // A whole system that waits lacks something, such as its members.
    let is_waiting_system = is_system && has_any(&words, &["waiting"]);
    if has_part(&DEGRADED_PARTS) || is_waiting_system {
        return Level::Degraded;
    }
    if has_any(&words, &UNSETTLED) {
        return Level::Unsettled;
    }

    words.retain(|word| !FILLERS.contains(&word.as_str()));
    let is_whole = words.iter().all(|word| word == "running" || HEALTHY.contains(&word.as_str()));
    if !names_health || !is_whole {
        Level::Unfamiliar
    } else if has_any(&words, &HEALTHY) {
        Level::Healthy
    } else {
        Level::Running
    }
}

/// Reads a condition or a flag. Returns `None` if it is about something else, or only denies a fault.
pub(super) fn read_flag(name: &str, value: &str) -> Option<(Scope, Level)> {
    let words = words(name);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let is_system = GOOD_IF_TRUE.iter().chain(&BAD_IF_TRUE).any(|known| known.eq_ignore_ascii_case(name));
    if !is_system && is_other_topic(name) {
        return None;
    }

    let offers_update = matches!(words[..], [.., "update" | "updates" | "version", "available"]);
    let denies_fault = matches!(words[..], [.., "no" | "not", _]);
    let is_good_if_true = match words[..] {
        [.., "not", "ready" | "available" | "healthy"] => false,
        _ if offers_update || denies_fault => return None,
        [.., "ready" | "available" | "healthy"] => true,
        [.., last] if FAULT_FLAGS.contains(&last) => false,
        // A printer column may be in one case throughout.
        _ if is_system => GOOD_IF_TRUE.iter().any(|known| known.eq_ignore_ascii_case(name)),
        _ => return None,
    };

    let is_outage = is_system && words != ["degraded"];
    let fault = if is_outage { Level::Failed } else { Level::Degraded };
    let level = match (value.to_lowercase().as_str(), is_good_if_true) {
        ("true" | "yes", true) => Level::Healthy,
        ("true" | "yes", false) | ("false" | "no", true) => fault,
        // Some operators put a state in words where a flag is expected.
        (other, true) if other.starts_with(char::is_alphabetic) => match level_of_state(value, Scope::Part) {
            Level::Failed => fault,
            Level::Degraded => Level::Degraded,
            Level::Healthy | Level::Running | Level::Unfamiliar | Level::Unsettled => Level::Unsettled,
        },
        // This includes counts such as `3/3`, because Ready pods prove nothing about their data.
        _ => return None,
    };
    Some((if is_system { Scope::System } else { Scope::Part }, level))
}

pub(super) fn names_fault(key: &str) -> bool {
    let words = words(key);
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [.., "not", "ready" | "available" | "healthy"] => true,
        [.., "scale" | "scaled" | "scaling" | "cool", "down"] => false,
        _ => has_any(&words, &FAULT_KEYS) && !has_any(&words, &["no", "not"]),
    }
}

/// Returns whether `key` has the form of an alert's code, such as `DISK_FULL`.
pub(super) fn is_code(key: &str) -> bool {
    key.contains('_') && key.chars().all(|it| it.is_ascii_uppercase() || it.is_ascii_digit() || it == '_')
}

/// Returns the word that starts a value, without its numbers, or `None` if the value is a message.
pub(super) fn state_word(value: &str) -> Option<String> {
    let head = value.split([':', '(', ',', ';']).next()?.trim();
    if head.contains(' ') {
        return None;
    }
    Some(head.chars().filter(|it| it.is_alphabetic()).flat_map(char::to_lowercase).collect())
}
