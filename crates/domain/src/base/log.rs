//! Entries of the log pane: operations, events and errors.

use super::ids::{NodeName, OpId};
use super::time::Stamp;
use serde::{Deserialize, Serialize};

/// The severity of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Info,
    Warn,
    Error,
}

/// The source of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    Operation,
    Event,
    System,
}

/// One entry in the log pane.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    pub at: Stamp,
    pub level: Level,
    pub origin: Origin,
    pub op: Option<OpId>,
    pub node: Option<NodeName>,
    pub text: String,
}
