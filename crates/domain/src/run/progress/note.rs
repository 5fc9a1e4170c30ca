//! The topics of the messages that a front end treats differently from the rest of a step's log.

use crate::base::ids::PodKey;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoteTopic {
    /// The first request to evict or delete the pod was refused.
    Refusal(PodKey),
    /// The first request to evict or delete a pod is being sent. Its result gets a note too.
    Request,
    /// The manifest of a pod without a controller was saved.
    SavedManifest(PodKey),
    /// The user has to run a command.
    Instruction,
    /// What was checked on a host, or what has changed on it since its boot.
    Host,
    /// What an operator's custom resource reports.
    Owner,
    /// A replica count that a drain has raised.
    Surge,
}
