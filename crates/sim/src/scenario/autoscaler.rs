//! The `[autoscaler]` table of a scenario: a pool of workers that grows on demand.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;

use super::node::NodeSpec;
use super::settings::Span;

/// The name of the only node group or NodePool.
pub const POOL: &str = "general";
/// The label that Karpenter puts on its nodes.
pub const POOL_LABEL: &str = "karpenter.sh/nodepool";

/// A node autoscaler. All workers belong to its pool.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AutoscalerSpec {
    pub kind: AutoscalerKind,
    /// The number of workers below which none is removed.
    pub min: u16,
    /// The number of workers above which none is added.
    pub max: u16,
    /// The time between two decisions.
    pub scan: Span,
    /// The time from a request until its machine is powered on.
    pub delay: Span,
    pub failure: Option<LaunchFailure>,
    /// How long a worker must be empty before it is removed. By default, none is.
    pub scale_down: Option<Span>,
    pub status: StatusFormat,
    /// The allocatable CPU of a new node.
    pub cpu: Option<String>,
    pub memory: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// The taints of a new node, as `key=value:Effect`.
    pub taints: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AutoscalerKind {
    ClusterAutoscaler,
    Karpenter,
}

/// Makes every request for a machine fail.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LaunchFailure {
    pub after: Span,
    pub message: String,
}

/// How Cluster Autoscaler writes its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StatusFormat {
    /// As since 1.30.
    Yaml,
    /// As up to 1.29.
    Text,
    None,
}

impl Default for AutoscalerSpec {
    fn default() -> Self {
        Self {
            kind: AutoscalerKind::ClusterAutoscaler,
            min: 1,
            max: 10,
            scan: Span(Duration::from_secs(10)),
            delay: Span(Duration::from_mins(3)),
            failure: None,
            scale_down: None,
            status: StatusFormat::Yaml,
            cpu: None,
            memory: None,
            labels: BTreeMap::new(),
            taints: Vec::new(),
        }
    }
}

impl AutoscalerSpec {
    /// Adds the machines that the pool can launch to `nodes`, and labels the workers as Karpenter does.
    pub(super) fn extend_pool(&self, nodes: &mut Vec<NodeSpec>) {
        nodes.extend((1..=self.max).map(|number| NodeSpec {
            name: format!("{POOL}-{number}"),
            off: true,
            is_on_demand: true,
            cpu: self.cpu.clone(),
            memory: self.memory.clone(),
            labels: self.labels.clone(),
            taints: self.taints.clone(),
            ..NodeSpec::default()
        }));

        if self.kind == AutoscalerKind::Karpenter {
            for node in nodes.iter_mut().filter(|node| !node.control_plane) {
                node.labels.insert(POOL_LABEL.to_owned(), POOL.to_owned());
            }
        }
    }
}
