//! The CPU and memory usage of nodes, as reported by the metrics API (`metrics.k8s.io`).

use crate::base::failure::Failure;
use crate::base::ids::NodeName;
use crate::base::shared::Shared;
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The interval between requests to the metrics API, which matches the usual resolution of metrics-server.
pub const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// A reading expires if it has not been replaced within this time.
const READING_TTL: Duration = Duration::from_secs(45);

/// The resources that one node is using.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeUsage {
    pub node: NodeName,
    pub cpu_milli: u64,
    /// The working set in bytes.
    pub memory: u64,
}

/// The result of one request to the metrics API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageReading {
    /// When the response arrived, by the local clock.
    pub at: Stamp,
    /// The nodes that have a recent sample, sorted by name.
    pub nodes: Result<Shared<Vec<NodeUsage>>, Failure>,
}

impl UsageReading {
    /// Returns the samples, or `None` if the request failed or the reading has expired.
    pub fn current(&self, now: Stamp) -> Option<&[NodeUsage]> {
        let nodes = self.nodes.as_ref().ok()?;
        (now.since(self.at) <= READING_TTL).then_some(nodes.as_slice())
    }
}
