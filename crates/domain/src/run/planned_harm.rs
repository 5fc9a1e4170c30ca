//! What a plan has shown for the applications on a node. The drain does no more harm than that.

use crate::cluster::workload::apps::Application;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What the forecast has shown for the applications on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlannedHarm {
    /// Those that may be down until the node is back.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stranded: BTreeSet<Application>,
    /// Those that may be down until a new node has joined.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub requesting: BTreeSet<Application>,
    /// Those that get a successor.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub surged: BTreeSet<Application>,
    /// Those with a pod that cannot move, and that no other pod can replace. It leaves last.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub pinned: BTreeSet<Application>,
    /// Whether the drain counts on a new node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_node: bool,
}
