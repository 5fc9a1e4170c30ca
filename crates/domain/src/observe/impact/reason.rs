//! Explains why the pod of a lost replica is not Ready.

use super::Prospect;
use crate::base::text::prefixed;
use crate::base::time::Stamp;
use crate::cluster::autoscaler::NodeProspect;
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::scheduling::pinned_host;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::outlook::{PodOutlook, Surroundings};

/// `event` is the pod's latest Event, which is read only once its start is overdue.
pub(super) fn explain(
    pod: &PodRow,
    cluster: Option<&ClusterState>,
    event: Option<&str>,
    now: Stamp,
) -> (Prospect, String) {
    if let Some(message) = pod.unschedulable_reason() {
        let node = cluster.map_or(NodeProspect::Absent, |cluster| cluster.node_prospect(pod));
        if node.is_awaited() {
            return (Prospect::Starting, node.describe("it").unwrap_or_default());
        }

        let known =
            cluster.and_then(|cluster| explain_volume(pod, cluster).or_else(|| explain_pin(pod, cluster)));
        let (prospect, reason) = known.unwrap_or_else(|| (Prospect::Failing, scheduler_reasons(message)));
        return (prospect, reason + &prefixed("; ", node.describe("it")));
    }

    let Some(node) = &pod.node else {
        return (Prospect::Starting, pod.waiting.clone().unwrap_or_else(|| "not scheduled yet".to_owned()));
    };
    if let Some(cluster) = cluster {
        match cluster.nodes.get(node) {
            None => return (Prospect::Failing, format!("its node {node} was deleted")),
            Some(row) if !row.is_ready() => {
                return (Prospect::Failing, format!("its node {node} is not Ready"));
            }
            Some(_) => {}
        }
    }

    let prospect = match PodOutlook::of(pod, Surroundings::default(), now) {
        PodOutlook::Failing(_) | PodOutlook::Displaced => Prospect::Failing,
        // Without a visible fault, the pod gets the whole recovery wait.
        PodOutlook::Ready | PodOutlook::Starting { .. } | PodOutlook::Unexplained => Prospect::Starting,
    };
    // Its latest Event is from before the boot, or only says that the sandbox is being created again.
    if pod.has_lost_sandbox {
        return (prospect, format!("no network sandbox on {node}"));
    }

    let is_starting = prospect == Prospect::Starting && pod.phase == PodPhase::Pending;
    let state = if is_starting { "starting" } else { pod.waiting.as_deref().unwrap_or("not Ready") };
    let event = event.map(|event| format!(" ({event})")).unwrap_or_default();
    (prospect, format!("{state} on {node}{event}"))
}

/// Keeps the sentence of the scheduler's message that says why nodes were rejected.
fn scheduler_reasons(message: &str) -> String {
    let Some((_, reasons)) = message.split_once("nodes are available: ") else { return message.to_owned() };
    format!("unschedulable: {}", reasons.split(". ").next().unwrap_or(reasons).trim_end_matches(['.', ' ']))
}

/// Describes a volume that no schedulable node can reach.
fn explain_volume(pod: &PodRow, cluster: &ClusterState) -> Option<(Prospect, String)> {
    if pod.claims.is_empty() {
        return None;
    }

    let mut bound =
        cluster.volumes.values().filter(|volume| !volume.terms.is_empty() && volume.is_claimed_by(pod));
    bound.find_map(|volume| {
        let host = pinned_host(&volume.terms);
        let mut nodes = cluster.nodes.values().filter(|row| volume.is_accessible_from(row));
        match (nodes.next(), nodes.next(), host) {
            (None, _, Some(host)) => {
                Some((Prospect::Stranded, format!("its volume was on {host}, which is gone")))
            }
            (None, _, None) => {
                let requirement = volume.terms.first()?.expressions.first()?;
                let unit = if requirement.key.ends_with("/zone") { "zone " } else { "" };
                let place = requirement.values.join(" or ");
                Some((Prospect::Failing, format!("its volume is in {unit}{place}, which has no node")))
            }
            (Some(row), None, _) if row.cordoned || !row.is_ready() => {
                let state = if row.is_ready() { "cordoned" } else { "not Ready" };
                Some((Prospect::Failing, format!("its volume needs {}, which is {state}", row.name)))
            }
            (Some(_), ..) => None,
        }
    })
}

/// Describes a node selector that no node in service matches.
fn explain_pin(pod: &PodRow, cluster: &ClusterState) -> Option<(Prospect, String)> {
    pod.node_selector.iter().find_map(|(key, value)| {
        let mut nodes = cluster.nodes.values().filter(|row| row.labels.get(key) == Some(value));
        match (nodes.next(), nodes.next()) {
            (None, _) => Some((Prospect::Failing, format!("no node has the label {key}={value}"))),
            (Some(row), None) if row.cordoned || !row.is_ready() => {
                let state = if row.is_ready() { "cordoned" } else { "not Ready" };
                Some((Prospect::Failing, format!("it can only run on {}, which is {state}", row.name)))
            }
            (Some(_), _) => None,
        }
    })
}
