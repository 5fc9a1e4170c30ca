//! The words with which operators commonly name and describe health.
//!
//! A status has three kinds of entries, each with its own lists: *flags* such as `Ready: True`, *states* such as
//! `health: yellow`, and *keys* whose presence is a fault, such as `failedMembers`.
//!
//! Add words with care: `Failed` stops a reboot before it takes a Ready member, whereas `Degraded` only makes a
//! roll wait if it is new.

use super::{Level, Scope};

/// The last word of a column or field whose value is a state in words.
const STATE_NAMES: [&str; 4] = ["health", "status", "state", "phase"];
/// The flags that are about the whole system, and true if it is healthy.
const GOOD_SYSTEM_FLAGS: [&str; 6] =
    ["Ready", "Available", "Healthy", "ClusterReady", "ClusterAvailable", "AllReplicasReady"];
/// Those that are true for a fault.
const BAD_SYSTEM_FLAGS: [&str; 8] =
    ["Degraded", "NotReady", "Unavailable", "Unhealthy", "Failed", "Failure", "Error", "Stalled"];
/// The last word of any other flag that is true for a fault.
const BAD_FLAG_ENDINGS: [&str; 7] =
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

const HEALTHY_STATES: [&str; 8] =
    ["green", "ok", "healthy", "ready", "available", "online", "normal", "operational"];
/// These add nothing to a value, as in `HEALTH_OK` or `Cluster in healthy state`.
const STATE_FILLERS: [&str; 15] = [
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
const UNSETTLED_STATES: [&str; 20] = [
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
const FAILED_STATES: [&str; 7] = ["red", "err", "unavailable", "offline", "critical", "aborted", "faulted"];
/// These also count within a word, as in `syncfailed`.
const FAILED_STATE_FRAGMENTS: [&str; 5] = ["error", "fail", "unhealthy", "notready", "unready"];
const DEGRADED_STATE_FRAGMENTS: [&str; 3] = ["yellow", "warn", "degraded"];
/// A key with one of these lists or flags a fault.
const FAULT_KEY_TERMS: [&str; 12] = [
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
fn tokenize(text: &str) -> Vec<String> {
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
    has_any(&tokenize(name), &OTHER_TOPICS)
}

/// Returns the scope of a column or field whose value is a state in words.
pub(super) fn scope_of_state(name: &str) -> Option<Scope> {
    let words = tokenize(name);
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
fn is_false_fault(first: &str, second: &str) -> bool {
    match first {
        "no" | "without" => true,
        "not" => BAD_FLAG_ENDINGS.contains(&second),
        // Only a plural shows that this is a count, and not the end of a name, as in `db-0 failed`.
        "0" => matches!(second, "errors" | "failures" | "warnings"),
        "errors" | "failures" | "warnings" => second == "0",
        "failover" => {
            matches!(second, "complete" | "completed" | "succeeded" | "ready" | "enabled" | "disabled")
        }
        _ => false,
    }
}

/// Replaces each such pair with a word that is in no list. The value is then neither a fault nor health.
fn mask_false_faults(words: Vec<String>) -> Vec<String> {
    let mut masked = Vec::new();
    let mut words = words.into_iter().peekable();
    while let Some(word) = words.next() {
        if words.next_if(|next| is_false_fault(&word, next)).is_some() {
            masked.push("masked".to_owned());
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
    let mut words = mask_false_faults(tokenize(value));
    let has_fragment = |list: &[&str]| words.iter().any(|word| list.iter().any(|it| word.contains(it)));

    // `NotReady` is always a failure. `NotConfigured` is one for a system, but not for an optional part.
    let is_system = scope == Scope::System;
    let names_health = has_any(&words, &HEALTHY_STATES) || has_any(&words, &["running"]);
    let is_negated = has_any(&words, &["not"]) && (is_system || names_health);
    // With other words, as in `ScalingDown`, it names no fault.
    let is_down = words == ["down"];
    if is_negated || is_down || has_any(&words, &FAILED_STATES) || has_fragment(&FAILED_STATE_FRAGMENTS) {
        return Level::Failed;
    }

    // A whole system that waits lacks something, such as its members.
    let is_waiting_system = is_system && has_any(&words, &["waiting"]);
    if has_fragment(&DEGRADED_STATE_FRAGMENTS) || is_waiting_system {
        return Level::Degraded;
    }
    if has_any(&words, &UNSETTLED_STATES) {
        return Level::Unsettled;
    }

    words.retain(|word| !STATE_FILLERS.contains(&word.as_str()));
    let has_only_health_words =
        words.iter().all(|word| word == "running" || HEALTHY_STATES.contains(&word.as_str()));
    if !names_health || !has_only_health_words {
        Level::Unfamiliar
    } else if has_any(&words, &HEALTHY_STATES) {
        Level::Healthy
    } else {
        Level::Running
    }
}

/// What it means if a flag is true.
#[derive(Clone, Copy)]
enum Polarity {
    Good,
    Bad,
}

fn is_listed(name: &str, list: &[&str]) -> bool {
    list.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Returns `None` for a flag that is about something else, or only denies a fault.
fn polarity(name: &str) -> Option<Polarity> {
    // These are compared whole, because a column such as `NOTREADY` does not split into words.
    if is_listed(name, &GOOD_SYSTEM_FLAGS) {
        return Some(Polarity::Good);
    }
    if is_listed(name, &BAD_SYSTEM_FLAGS) {
        return Some(Polarity::Bad);
    }
    if is_other_topic(name) {
        return None;
    }

    // The longer endings must come first.
    let words = tokenize(name);
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [.., "not", "ready" | "available" | "healthy"] => Some(Polarity::Bad),
        [.., "update" | "updates" | "version", "available"] => None,
        // Any other negation can mean either, as `NoErrors` and `NoReplicasAvailable` show.
        _ if has_any(&words, &["no", "not"]) => None,
        [.., "ready" | "available" | "healthy"] => Some(Polarity::Good),
        [.., last] if BAD_FLAG_ENDINGS.contains(&last) => Some(Polarity::Bad),
        _ => None,
    }
}

/// Reads a condition or a flag. Returns `None` unless it shows health, a fault or a doubt.
pub(super) fn read_flag(name: &str, value: &str) -> Option<(Scope, Level)> {
    let polarity = polarity(name)?;
    let is_system = is_listed(name, &GOOD_SYSTEM_FLAGS) || is_listed(name, &BAD_SYSTEM_FLAGS);
    let scope = if is_system { Scope::System } else { Scope::Part };

    // A part may be optional, so its flag never stops a reboot.
    let is_outage = is_system && !name.eq_ignore_ascii_case("Degraded");
    let fault = if is_outage { Level::Failed } else { Level::Degraded };

    let level = match (polarity, value.to_lowercase().as_str()) {
        (Polarity::Good, "true" | "yes") => Level::Healthy,
        (Polarity::Good, "false" | "no") | (Polarity::Bad, "true" | "yes") => fault,
        // Some operators put a state in words where a flag is expected. That can show a fault, but only a true
        // flag proves health.
        (Polarity::Good, text) if text.starts_with(char::is_alphabetic) => {
            match level_of_state(value, Scope::Part) {
                Level::Failed => fault,
                Level::Degraded => Level::Degraded,
                Level::Healthy | Level::Running | Level::Unfamiliar | Level::Unsettled => Level::Unsettled,
            }
        }
        // Neither a count such as `3/3` nor the absence of one fault proves that the data is safe.
        (Polarity::Good | Polarity::Bad, _) => return None,
    };
    Some((scope, level))
}

/// Returns whether an entry under `key` is a fault, as under `failedMembers` but not under `scaleDown`.
pub(super) fn names_fault(key: &str) -> bool {
    let words = tokenize(key);
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [.., "not", "ready" | "available" | "healthy"] => true,
        [.., "scale" | "scaled" | "scaling" | "cool", "down"] => false,
        _ => has_any(&words, &FAULT_KEY_TERMS) && !has_any(&words, &["no", "not"]),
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
