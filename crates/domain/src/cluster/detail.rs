//! Details of nodes, pods and PDBs that are fetched on demand and not kept in the cluster tables.

use crate::base::ids::{BudgetKey, NodeName, PodKey};
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The label of the field that holds the annotations, each as `key=value`.
pub const ANNOTATIONS: &str = "annotations";

/// Identifies an object that can be described or shown as YAML.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ObjectRef {
    Node(NodeName),
    Pod(PodKey),
    Budget(BudgetKey),
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(name) => write!(f, "Node {name}"),
            Self::Pod(key) => write!(f, "Pod {key}"),
            Self::Budget(key) => write!(f, "PDB {key}"),
        }
    }
}

/// An entry of `status.conditions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The condition's `type`, such as `Ready`.
    pub kind: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    pub reason: String,
    pub message: String,
    pub since: Option<Stamp>,
}

impl Condition {
    /// Returns whether the status is abnormal. For an unfamiliar type, only `Unknown` is.
    pub fn is_abnormal(&self) -> bool {
        match self.kind.as_str() {
            "Ready" | "ContainersReady" | "Initialized" | "PodScheduled" | "DisruptionAllowed" => {
                self.status != "True"
            }
            "MemoryPressure" | "DiskPressure" | "PIDPressure" | "NetworkUnavailable" | "DisruptionTarget" => {
                self.status != "False"
            }
            _ => self.status == "Unknown",
        }
    }
}

/// A Kubernetes Event about an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectEvent {
    pub at: Option<Stamp>,
    pub is_warning: bool,
    /// The reason, message and count, such as `BackOff: back-off restarting failed container (x5)`.
    pub text: String,
}

/// The parts of an object's description that its table row does not hold. Secrets are redacted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectDetail {
    pub conditions: Vec<Condition>,
    /// The Events, newest first, or the reason why they could not be listed.
    pub events: Result<Vec<ObjectEvent>, String>,
    /// Other fields, such as the annotations, each with a label and one or more lines.
    pub fields: Vec<(String, Vec<String>)>,
}

/// The description of each node, or the reason why it could not be read.
pub type NodeDetails = std::collections::BTreeMap<NodeName, Result<ObjectDetail, String>>;

/// The status of one container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerDetails {
    pub name: String,
    pub is_init: bool,
    pub image: String,
    pub ready: bool,
    /// The current state, such as `running` or `waiting: CrashLoopBackOff`.
    pub state: String,
    pub since: Option<Stamp>,
    pub restarts: u32,
    /// How the container last terminated, or `None` if it never has.
    pub last: Option<String>,
}

/// The containers of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodDetail {
    /// The containers, with init containers first.
    pub containers: Vec<ContainerDetails>,
    /// The container that `kubectl logs` selects by default.
    pub main: String,
}

impl PodDetail {
    /// Returns the container after `name`, wrapping around, or the first one if `name` is not found.
    pub fn next_container(&self, name: &str) -> Option<&ContainerDetails> {
        let index = self.containers.iter().position(|container| container.name == name);
        self.containers.get(index.map_or(0, |index| (index + 1) % self.containers.len()))
    }
}
