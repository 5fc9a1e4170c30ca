//! The CPU and memory figures of nodes: usage from the metrics API if it is current, and pod requests
//! otherwise.
//!
//! All nodes use the same source, so that their figures can be compared.

use super::Model;
use pitstop_domain::cluster::usage::NodeUsage;
use pitstop_domain::{NodeRow, TableKind};

/// An amount of a resource, and the node's allocatable amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    pub used: u64,
    pub allocatable: u64,
}

impl Share {
    /// Returns the percentage rounded down, as kubectl does.
    pub fn percent(self) -> u64 {
        self.used.saturating_mul(100) / self.allocatable.max(1)
    }
}

/// A node's CPU in millicores and memory in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeLoad {
    pub cpu: Share,
    pub memory: Share,
}

impl NodeLoad {
    fn new(row: &NodeRow, cpu_milli: u64, memory: u64) -> Option<Self> {
        let total = row.allocatable.as_ref().filter(|total| total.cpu_milli > 0 && total.memory > 0)?;
        Some(Self {
            cpu: Share { used: cpu_milli, allocatable: total.cpu_milli },
            memory: Share { used: memory, allocatable: total.memory },
        })
    }
}

fn samples(model: &Model) -> Option<&[NodeUsage]> {
    model.known.usage.as_ref()?.current(model.now)
}

/// Returns whether the metrics API has supplied current data.
pub fn has_metrics(model: &Model) -> bool {
    samples(model).is_some()
}

/// Returns the node's measured usage, if it is known. A sample is current only if the node has been Ready
/// ever since.
pub fn measured(model: &Model, row: &NodeRow) -> Option<NodeLoad> {
    let read_at = model.known.usage.as_ref().map(|reading| reading.at);
    let samples = samples(model).filter(|_| row.is_ready() && row.ready_since <= read_at)?;
    let sample = samples.get(samples.binary_search_by(|sample| sample.node.cmp(&row.name)).ok()?)?;
    NodeLoad::new(row, sample.cpu_milli, sample.memory)
}

/// Returns the total requests of the node's pods, or `None` if the pods cannot be listed.
pub fn requested(model: &Model, row: &NodeRow) -> Option<NodeLoad> {
    let cluster = &model.known.cluster;
    let used = cluster.is_available(TableKind::Pods).then(|| cluster.pods().load(&row.name).used)?;
    NodeLoad::new(row, used.cpu_milli, used.memory)
}

/// Returns the figures for the node table.
pub fn displayed(model: &Model, row: &NodeRow) -> Option<NodeLoad> {
    if has_metrics(model) { measured(model, row) } else { requested(model, row) }
}
