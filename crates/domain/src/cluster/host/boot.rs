//! Detects pod statuses that date from before a reboot.
//!
//! A kubelet reports its new boot ID before it updates its pods, so they can still look Ready. Start times
//! are only compared with each other for equality, which makes the result independent of clock skew and of a
//! clock that is reset at boot.

use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The container start times of a node's pods during one boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerStarts {
    /// The boot during which the times were read.
    pub boot_id: String,
    /// [`PodRow::started`] by pod UID.
    pods: BTreeMap<String, Stamp>,
}

impl ContainerStarts {
    /// Records the start times of those `pods` that run on `node`. Returns `None` if the node reports no boot
    /// ID.
    pub fn record<'a>(node: &NodeRow, pods: impl Iterator<Item = &'a PodRow>) -> Option<Self> {
        let on_node = pods.filter(|pod| pod.node.as_ref() == Some(&node.name));
        let pods = on_node.filter_map(|pod| Some((pod.key.uid.to_string(), pod.started?))).collect();
        (!node.boot_id.is_empty()).then(|| Self { boot_id: node.boot_id.clone(), pods })
    }

    /// Whether the pod's status still shows a container that was running in the recorded boot.
    pub fn is_unchanged(&self, pod: &PodRow) -> bool {
        self.pods.get(pod.key.uid.as_str()).is_some_and(|before| pod.started == Some(*before))
    }
}
