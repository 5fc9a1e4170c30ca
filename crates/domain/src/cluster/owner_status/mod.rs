//! What an operator's custom resource reports about the system that it runs.
//!
//! Nothing here knows an operator. A status counts as healthy only if it says so, and says nothing else.

use super::temporary_change::ObjectKey;
use crate::base::text::{abbreviate, prefixed};
use crate::cmd;
use serde::{Deserialize, Serialize};

/// The conditions and columns that are true for a healthy system.
const GOOD_IF_TRUE: [&str; 6] =
    ["Ready", "Available", "Healthy", "ClusterReady", "ClusterAvailable", "AllReplicasReady"];
const BAD_IF_TRUE: [&str; 6] = ["Degraded", "NotReady", "Failed", "Failure", "Error", "Stalled"];
/// The columns and fields whose value is a state in words.
const STATES: [&str; 4] = ["health", "status", "state", "phase"];
const HEALTHY_STATES: [&str; 8] =
    ["green", "ok", "healthy", "ready", "running", "available", "online", "normal"];
const UNHEALTHY_STATES: [&str; 7] = ["red", "yellow", "err", "not", "waiting", "unavailable", "offline"];
/// These also occur within a word, as in `SyncFailed`.
const BAD_PARTS: [&str; 6] = ["warn", "error", "fail", "degraded", "unhealthy", "notready"];
const MAX_QUOTES: usize = 3;

/// Of several readings, the last in this order decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OwnerHealth {
    Healthy,
    Unknown,
    Unhealthy,
    /// The resource is deleted, or has completed its work.
    Gone,
}

/// One statement of a resource about its health, in its own words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signal {
    pub health: OwnerHealth,
    pub text: String,
}

impl Signal {
    /// Returns `None` for a condition about something else, such as a backup.
    pub fn of_condition(kind: &str, status: &str, explanation: &str) -> Option<Self> {
        let health = match status {
            "True" if BAD_IF_TRUE.contains(&kind) => OwnerHealth::Unhealthy,
            _ if !GOOD_IF_TRUE.contains(&kind) => return None,
            "True" => OwnerHealth::Healthy,
            "False" => OwnerHealth::Unhealthy,
            _ => OwnerHealth::Unknown,
        };
        let explanation = Some(explanation).filter(|it| !it.is_empty() && health != OwnerHealth::Healthy);
        Some(Self { health, text: format!("{kind}={status}{}", prefixed(": ", explanation)) })
    }

    /// Reads a printer column, or a field of the status.
    pub fn of_column(name: &str, value: &str) -> Option<Self> {
        let name = name.to_lowercase();
        let lowercase = value.to_lowercase();
        let has_any =
            |words: &[&str]| lowercase.split(|it: char| !it.is_alphanumeric()).any(|it| words.contains(&it));

        let is_flag = GOOD_IF_TRUE.iter().any(|flag| flag.eq_ignore_ascii_case(&name));
        let health = match lowercase.as_str() {
            "true" if is_flag => OwnerHealth::Healthy,
            "false" if is_flag => OwnerHealth::Unhealthy,
            // A count of Ready pods proves nothing about their data.
            _ if value.is_empty() || !STATES.contains(&name.as_str()) => return None,
            "succeeded" | "completed" => OwnerHealth::Gone,
            _ if has_any(&UNHEALTHY_STATES) || BAD_PARTS.iter().any(|part| lowercase.contains(part)) => {
                OwnerHealth::Unhealthy
            }
            _ if has_any(&HEALTHY_STATES) => OwnerHealth::Healthy,
            _ => OwnerHealth::Unknown,
        };
        Some(Self { health, text: format!("{name}: {value}") })
    }
}

/// The state of the custom resource that a pod belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerStatus {
    pub key: ObjectKey,
    pub health: OwnerHealth,
    /// The rest of a sentence that starts with the resource, such as `reports health: red`.
    pub text: String,
}

impl OwnerStatus {
    pub fn new(key: ObjectKey, signals: &[Signal]) -> Self {
        let Some(health) = signals.iter().map(|signal| signal.health).max() else {
            return Self { key, health: OwnerHealth::Unknown, text: "reports no health".to_owned() };
        };
        let deciding = signals.iter().filter(|signal| signal.health == health).map(|signal| &signal.text);
        Self { key, health, text: format!("reports {}", abbreviate(deciding, MAX_QUOTES)) }
    }

    pub fn is_healthy(&self) -> bool {
        self.health == OwnerHealth::Healthy
    }

    /// Returns the command that shows the whole status.
    pub fn command(&self) -> String {
        let ObjectKey { api_version, kind, namespace, name, .. } = &self.key;
        let group = api_version.split_once('/').map(|(group, _)| group);
        cmd!("kubectl -n {} describe {} {}", namespace, kind.to_lowercase() + &prefixed(".", group), name)
    }
}

impl_display!(OwnerStatus, |it| "{} {}/{} {}", it.key.kind, it.key.namespace, it.key.name, it.text);

#[cfg(test)]
mod tests {
    use super::OwnerHealth::{Gone, Healthy, Unhealthy, Unknown};
    use super::Signal;

    #[test]
    fn health_requires_a_known_healthy_state() {
        for (name, value, health) in [
            ("health", "green", Some(Healthy)),
            ("health", "yellow", Some(Unhealthy)),
            ("Health", "HEALTH_OK", Some(Healthy)),
            ("Health", "HEALTH_WARN", Some(Unhealthy)),
            ("Status", "Cluster in healthy state", Some(Healthy)),
            ("Status", "Switchover in progress", Some(Unknown)),
            ("Status", "Not ready", Some(Unhealthy)),
            ("Status", "SyncFailed", Some(Unhealthy)),
            ("Phase", "Succeeded", Some(Gone)),
            ("Ready", "3", None),
            ("Primary", "ready", None),
        ] {
            assert_eq!(Signal::of_column(name, value).map(|it| it.health), health, "{name}: {value}");
        }
    }

    #[test]
    fn absence_of_a_fault_is_no_health() {
        for (kind, status, health) in [
            ("Ready", "Unknown", Some(Unknown)),
            ("Degraded", "True", Some(Unhealthy)),
            ("Degraded", "False", None),
            ("BackupReady", "True", None),
        ] {
            assert_eq!(Signal::of_condition(kind, status, "").map(|it| it.health), health, "{kind}");
        }
    }
}
