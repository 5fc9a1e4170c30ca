//! Pod details that are fetched on demand and not kept in the cluster tables.

use crate::Stamp;
use serde::{Deserialize, Serialize};

/// The status of one container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerDetails {
    pub name: String,
    pub is_init: bool,
    pub image: String,
    pub ready: bool,
    /// The current state, such as `running`, `waiting: CrashLoopBackOff` or `ended with code 1`.
    pub state: String,
    pub since: Option<Stamp>,
    pub restarts: u32,
    /// How the container last terminated, or `None` if it never has.
    pub last: Option<String>,
}

/// A Kubernetes event about a pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodEvent {
    pub at: Option<Stamp>,
    pub is_warning: bool,
    /// The reason, message and count, such as `BackOff: back-off restarting failed container (x5)`.
    pub text: String,
}

/// The containers, conditions and events of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodDetail {
    /// The containers, with init containers first.
    pub containers: Vec<ContainerDetails>,
    /// The container that `kubectl logs` selects by default.
    pub main: String,
    /// Conditions that are not met, such as `Ready: ContainersNotReady: …`.
    pub unmet: Vec<String>,
    pub events: Vec<PodEvent>,
    /// The reason why events could not be fetched, if any.
    pub no_events: Option<String>,
}

impl PodDetail {
    /// Returns the container after `name`, wrapping around, or the first one if `name` is not found.
    pub fn next_container(&self, name: &str) -> Option<&ContainerDetails> {
        let index = self.containers.iter().position(|container| container.name == name);
        self.containers.get(index.map_or(0, |index| (index + 1) % self.containers.len()))
    }
}
