//! Turns the findings of a pending node's drain forecast into warnings about applications.

use crate::base::ids::NodeName;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::pinned_host;
use crate::cluster::state::ClusterState;
use crate::cluster::update_tool::UpdateTool;
use crate::cluster::workload::apps::Application;
use crate::forecast::drain::{Forecast, Replacement, WarningKind};
use crate::forecast::placement::SchedulingModel;
use crate::observe::impact::workload_of;
use crate::observe::watched_update::NodeTracker;
use crate::observe::watched_update::extent::driver::Driver;
use crate::observe::watched_update::extent::fleet::Fleet;
use serde::{Deserialize, Serialize};

/// An application that the drain of a pending node will harm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedLoss {
    pub app: Application,
    pub node: NodeName,
    /// Whether the pod will stay down after the node's update.
    pub is_lasting: bool,
    /// Whether the application is down only until its replacement is Ready.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_brief: bool,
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

impl NodeFate {
    pub(crate) fn of(fleet: &Fleet, driver: &Driver) -> Self {
        let any = |test: fn(&NodeTracker) -> bool| fleet.tracks.values().any(test);
        if any(|track| track.replaces.is_some() && track.arrival.is_some() || track.is_karpenter_update) {
            Self::Surged
        } else if any(|track| {
            track.updates > 0 && track.replaces.is_none() && !track.is_retired && track.had_cordon
        }) {
            Self::Returns
        } else if fleet.has_surge_evidence {
            Self::Surged
        } else if any(|track| track.is_gone || track.replaces.is_some())
            || driver.has_tool(UpdateTool::replaces_machines)
        {
            Self::Replaced
        } else {
            Self::Unknown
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

/// Returns the finding of a pod's forecast. `successor` is a cluster of only the machine that replaces its node.
pub(super) fn expected_loss(
    cluster: &ClusterState,
    forecast: &Forecast,
    successor: Option<&ClusterState>,
) -> Option<ExpectedLoss> {
    let pod = cluster
        .pods()
        .rows()
        .get(&forecast.pod)
        .filter(|pod| pod.has_ready_condition && pod.needs_eviction() && !pod.is_placeholder())?;
    let node = pod.node.clone()?;
    let lasting = |app, why| ExpectedLoss { app, node: node.clone(), is_lasting: true, is_brief: false, why };
    if pod.owner.is_none() && !pod.is_guard() {
        let app = Application {
            namespace: pod.key.namespace.clone(),
            kind: "Pod".into(),
            name: pod.key.name.clone(),
        };
        return Some(lasting(
            app,
            format!("has no controller, so a drain of {node} stops at it or deletes it permanently"),
        ));
    }

    let app = workload_of(pod)?;
    let temporary = |app, why| ExpectedLoss { is_lasting: false, ..lasting(app, why) };
    Some(match (&forecast.replacement, successor) {
        // This also holds if a PDB keeps the forecast from evicting the pod.
        (_, Some(_)) if has_local_volume(cluster, pod) => {
            lasting(app, format!("will lose its volume when {node} is replaced"))
        }
        (_, None) if has_local_volume(cluster, pod) => {
            temporary(app, format!("will lack a pod until {node} is back: its volume is there"))
        }
        (Replacement::Nowhere { why, .. }, Some(successor)) if !fits(successor, pod) => {
            lasting(app, format!("may have no node when {node} is replaced, not even a new one: {why}"))
        }
        (Replacement::NewNode, Some(successor)) if !fits(successor, pod) => {
            lasting(app, format!("may have no node when {node} is replaced: it does not fit the new ones"))
        }
        // The order in which the tool adds and drains nodes may not have been seen yet.
        (Replacement::Nowhere { why, returns: true, .. }, Some(_)) => {
            temporary(app, format!("will lack a pod unless a new node joins before {node} is drained: {why}"))
        }
        (Replacement::Nowhere { why, returns: true, .. }, None) => {
            temporary(app, format!("will lack a pod until {node} is back: {why}"))
        }
        (lost, _) if lost.is_lasting_loss() => {
            lasting(app, format!("at the drain of {node}: {}", lost.warning()?))
        }
        _ if !forecast.causes_downtime() => return None,
        _ => {
            let why = format!("at the drain of {node}: {}", forecast.warning(WarningKind::Outage)?);
            ExpectedLoss { is_brief: true, ..temporary(app, why) }
        }
    })
}

fn fits(successor: &ClusterState, pod: &PodRow) -> bool {
    // Rules about other pods cannot be judged on an empty node.
    let mut alone = pod.clone();
    if let Some(rules) = alone.rules.as_deref_mut() {
        rules.near.clear();
        rules.spread.clear();
    }
    !SchedulingModel::for_pods(successor, [&alone]).feasible_nodes(&alone).0.is_empty()
}
