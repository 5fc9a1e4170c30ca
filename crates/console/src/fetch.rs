//! Content that a page loads on demand: descriptions, YAML, run reports, the run history and check results.

use crate::history::RunHistory;
use pitstop_domain::cluster::detail::{ObjectDetail, ObjectRef};
use pitstop_domain::{Gate, RunId, Stamp};
use serde::{Deserialize, Serialize};

/// A read-only request for the content of a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FetchRequest {
    Describe(ObjectRef),
    Yaml(ObjectRef),
    Report(RunId),
    HostLog(pitstop_domain::NodeName, pitstop_domain::health::startup::HostLog),
    History,
    /// Evaluates the checks of `pitstop check`. With `hosts`, also logs in to every host.
    Checks {
        hosts: bool,
    },
}

/// The response to a [`FetchRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    Detail(ObjectDetail),
    /// An object's YAML, or a report in Markdown.
    Text(String),
    History(RunHistory),
    /// The evaluated checks, and the API server's time when they were evaluated.
    Checks(Vec<Gate>, Stamp),
}
