//! Predicts which applications will have no node or no volume when the update reaches their node.

use super::{NodeTracker, WatchedUpdate};
use crate::base::ids::NodeName;
use crate::cluster::apps::Application;
use crate::cluster::node::NodeRow;
use crate::cluster::node::pool::POOL_LABELS;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::ResourceAmounts;
use crate::cluster::state::ClusterState;
use crate::forecast::drain::{Forecast, Replacement};
use crate::observe::impact::pinned_host;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The tools that never reuse a machine.
const REPLACING_TOOLS: [&str; 3] = ["kops", "Cluster API", "Karpenter"];

/// An application whose pod on a pending node will not start elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedLoss {
    pub app: Application,
    pub node: NodeName,
    /// Whether the pod will stay down after the node's update.
    pub is_lasting: bool,
    /// What will happen, such as `will lose its volume when worker-4 is replaced`.
    pub why: String,
}

impl_display!(ExpectedLoss, |loss| "{} {}", loss.app.path(), loss.why);

/// What an update does with a drained node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeFate {
    Unknown,
    Returns,
    Replaced,
    /// Its replacement joins before it is drained.
    Surged,
}

impl WatchedUpdate {
    pub(super) fn node_fate(&self) -> NodeFate {
        let any = |test: fn(&NodeTracker) -> bool| self.tracks.values().any(test);
        if any(|track| track.replaces.is_some() && track.arrival.is_some() || track.is_disrupted) {
            NodeFate::Surged
        } else if any(|track| {
            track.updates > 0 && track.replaces.is_none() && !track.is_retired && track.had_cordon
        }) {
            NodeFate::Returns
        } else if self.has_surge_evidence {
            NodeFate::Surged
        } else if any(|track| track.is_gone || track.replaces.is_some())
            || REPLACING_TOOLS.iter().any(|tool| self.is_driven_by(tool))
        {
            NodeFate::Replaced
        } else {
            NodeFate::Unknown
        }
    }
}

/// Returns whether one of the pod's volumes exists on a single machine.
pub(super) fn has_local_volume(cluster: &ClusterState, pod: &PodRow) -> bool {
    !pod.claims.is_empty()
        && cluster
            .volumes
            .values()
            .any(|volume| volume.is_claimed_by(pod) && pinned_host(&volume.terms).is_some())
}

/// Returns why the pod would not run on the newer nodes of its pool, even if they were empty.
fn flaw_of_newer_nodes(cluster: &ClusterState, pod: &PodRow) -> Option<String> {
    let own = cluster.nodes.get(pod.node.as_ref()?)?;
    let is_in_pool =
        |row: &&NodeRow| POOL_LABELS.iter().all(|key| row.labels.get(key) == own.labels.get(key));
    let newer: Vec<&NodeRow> =
        cluster.nodes.values().filter(|row| row.created > own.created).filter(is_in_pool).collect();
    if newer.is_empty() {
        return None;
    }

    // Karpenter sizes each node for its pods.
    let is_too_small = |row: &&NodeRow| {
        let lacks_room = |size: &ResourceAmounts| {
            size.memory < pod.requests.memory || size.cpu_milli < pod.requests.cpu_milli
        };
        row.allocatable.as_ref().is_some_and(lacks_room) && !row.labels.contains_key("karpenter.sh/nodepool")
    };
    if newer.iter().all(is_too_small) {
        return Some("are too small for its requests".to_owned());
    }

    // A pool that spans zones may still add a node in this one.
    let zones: BTreeSet<_> = newer.iter().map(|row| row.labels.get("topology.kubernetes.io/zone")).collect();
    let mut volumes = cluster.volumes.values().filter(|volume| volume.is_claimed_by(pod));
    if newer.len() > 1
        && zones.len() == 1
        && volumes.any(|volume| !newer.iter().any(|row| volume.is_accessible_from(row)))
    {
        return Some("cannot reach its volume".to_owned());
    }

    // Zones and machine types differ within a pool.
    let mut custom = pod
        .node_selector
        .iter()
        .filter(|(key, _)| !key.contains("kubernetes.io/") && !key.starts_with("karpenter."));
    let (key, value) = custom.find(|(key, _)| newer.iter().all(|row| row.labels.get(key).is_none()))?;
    Some(format!("lack the label {key}={value}"))
}

/// Judges the forecast of one pod.
pub(super) fn expected_loss(
    cluster: &ClusterState,
    forecast: &Forecast,
    fate: NodeFate,
) -> Option<ExpectedLoss> {
    let pod = cluster
        .pods()
        .rows()
        .get(&forecast.pod)
        .filter(|pod| pod.ready && pod.needs_eviction() && !pod.is_placeholder())?;
    let node = pod.node.clone()?;
    if pod.owner.is_none() && !pod.is_guard() {
        let app = Application {
            namespace: pod.key.namespace.clone(),
            kind: "Pod".into(),
            name: pod.key.name.clone(),
        };
        let why = format!("has no controller, so a drain of {node} stops at it or deletes it permanently");
        return Some(ExpectedLoss { app, node, is_lasting: true, why });
    }

    let is_replaced = matches!(fate, NodeFate::Replaced | NodeFate::Surged);
    let has_volume = has_local_volume(cluster, pod);
    let is_pinned = pod.node_selector.contains_key("kubernetes.io/hostname");

    let (is_lasting, why) = match &forecast.replacement {
        _ if has_volume && is_replaced => (true, format!("will lose its volume when {node} is replaced")),
        _ if is_pinned && is_replaced => {
            (true, format!("will have no node when {node} is replaced: it is pinned there"))
        }
        _ if has_volume => (false, format!("will lack a pod until {node} is back: its volume is there")),
        Replacement::CannotStart { why } => (true, format!("will not start after it leaves {node}: {why}")),
        Replacement::Nowhere { .. } if is_replaced && let Some(flaw) = flaw_of_newer_nodes(cluster, pod) => {
            (true, format!("may have no node when {node} is replaced: the newer nodes {flaw}"))
        }
        // A new node may have the capacity or the labels that are missing now.
        Replacement::Nowhere { returns: true, .. } if fate == NodeFate::Surged => return None,
        Replacement::Nowhere { why, returns: true, .. } => {
            let end = if is_replaced { "replaced" } else { "back" };
            (false, format!("will lack a pod until {node} is {end}: {why}"))
        }
        Replacement::Nowhere { why, .. } => {
            (true, format!("will have no node after it leaves {node}: {why}"))
        }
        _ => return None,
    };
    Some(ExpectedLoss { app: Application::from_pod(pod)?, node, is_lasting, why })
}
