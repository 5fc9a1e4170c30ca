//! What an operator's custom resource reports about the system that it runs.
//!
//! Nothing here knows an operator. A status counts as healthy only if it states that, and nothing else.

mod reader;
#[cfg(test)]
mod tests;
mod vocabulary;

use super::temporary_change::ObjectKey;
use crate::base::text::prefixed;
use crate::cmd;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Of several readings, the last in this order decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OwnerHealth {
    Healthy,
    Unknown,
    Unhealthy,
    /// The resource is deleted.
    Gone,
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

/// What a value means, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    Healthy,
    /// The processes run, which proves nothing about their data.
    Running,
    /// It may be the operator's own word for health.
    Unfamiliar,
    /// A change is in progress, or the operator cannot determine the state.
    Unsettled,
    Degraded,
    Failed,
}

impl Level {
    pub fn is_fault(self) -> bool {
        matches!(self, Self::Degraded | Self::Failed)
    }
}

/// What a statement is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// The whole system, as with `health` or `Ready`. Only this can show health.
    System,
    /// One aspect, as with `quorumStatus`. It can show a fault or a doubt.
    Part,
    /// An entry deeper in the status, such as a member or an alert. It matters only if it changes.
    Detail,
}

/// One column, field or condition that concerns health.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub scope: Scope,
    pub level: Level,
    /// The start of the value, without secrets.
    pub value: String,
    /// Whether it describes an older spec.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stale: bool,
}

impl Statement {
    /// Returns whether this is one word, and `later` is not that word. Counters and messages change freely.
    pub fn has_other_word_than(&self, later: &Self) -> bool {
        let word = vocabulary::state_word(&self.value);
        word.is_some() && word != vocabulary::state_word(&later.value)
    }
}

/// Everything that a resource states about its health at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerStatements {
    pub health: OwnerHealth,
    pub by_name: BTreeMap<String, Statement>,
}

impl OwnerStatements {
    /// Stands for a resource of which only its health was recorded, as in the journals of 0.7.0.
    pub fn healthy() -> Self {
        Self { health: OwnerHealth::Healthy, by_name: BTreeMap::new() }
    }

    pub fn covers_system(&self) -> bool {
        self.by_name.values().any(|statement| statement.scope == Scope::System)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnerContent {
    Stated(OwnerStatements),
    Deleted,
    Unreadable { is_transient: bool },
}

/// The result of reading a custom resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnerReport {
    pub status: OwnerStatus,
    pub content: OwnerContent,
}

impl OwnerReport {
    pub fn deleted(key: ObjectKey, text: &str) -> Self {
        let status = OwnerStatus { key, health: OwnerHealth::Gone, text: text.to_owned() };
        Self { status, content: OwnerContent::Deleted }
    }

    pub fn unreadable(key: ObjectKey, text: String, is_transient: bool) -> Self {
        let status = OwnerStatus { key, health: OwnerHealth::Unknown, text };
        Self { status, content: OwnerContent::Unreadable { is_transient } }
    }

    /// Returns whether the resource was read, and has no statement at all.
    pub fn is_blank(&self) -> bool {
        matches!(&self.content, OwnerContent::Stated(stated) if stated.by_name.is_empty())
    }

    /// Returns whether the resource was read, and leaves the health of the system to another one.
    pub fn defers(&self) -> bool {
        let OwnerContent::Stated(stated) = &self.content else { return false };
        !stated.covers_system() && stated.health != OwnerHealth::Unhealthy
    }

    /// Returns the status that counts among those of one system, which is the least healthy.
    pub fn deciding(reports: Vec<Self>) -> Option<OwnerStatus> {
        let report = reports.into_iter().max_by_key(|report| (!report.defers(), report.status.health))?;
        Some(report.status)
    }
}
