//! Compares a workload with its state before an update, if no outage of it is attributed to that update.

use super::fault::{Fault, Link};
use super::surveys::Surveys;
use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, pluralize};
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::{AppPods, Application, under_replicated, unready_since};
use crate::cluster::workload::outlook::has_failed;
use crate::health::record::{Health, WorkloadHealth};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy)]
pub struct UpdatedNode<'a> {
    pub name: &'a NodeName,
    /// Whether its machine was chosen for its pods, as by Karpenter. It may rightly need other agents.
    pub is_made_to_fit: bool,
}

/// Nodes by their own names, and by those of the nodes that they have replaced.
pub type UpdatedNodes<'a> = BTreeMap<&'a NodeName, UpdatedNode<'a>>;

/// A workload before the update, and now.
pub struct Workload<'a> {
    pub app: &'a Application,
    pub before: WorkloadHealth,
    /// Where its pods ran. That is unknown to a watch which continues an earlier one, if it has found none.
    pub nodes: Option<&'a BTreeSet<NodeName>>,
    pub pods: AppPods<'a>,
    /// Whether a pod has a template that did not exist before.
    pub is_released: bool,
}

pub struct Worse {
    pub fault: Fault,
    /// Since when a pod has visibly failed, or `None` if its pods are only starting or missing.
    pub failing_since: Option<Stamp>,
}

pub struct WorkloadCheck<'a> {
    pub cluster: &'a ClusterState,
    pub updated: UpdatedNodes<'a>,
    pub surveys: &'a Surveys,
    pub now: Stamp,
}

impl WorkloadCheck<'_> {
    /// Returns the fault of a workload with fewer Ready pods than before. It is known to want `wanted` pods.
    pub fn check_readiness(&self, workload: Workload<'_>, wanted: usize) -> Option<Worse> {
        let Workload { app, before, nodes, pods, is_released } = workload;
        let existing = pods.all().count();
        // `check_size` counts the pods of a DaemonSet.
        let desired = if before.is_per_node { existing } else { wanted.max(existing) };
        let health = WorkloadHealth::of(app, &pods, Some(desired));
        if !health.trend_since(&before).is_worse_or_unknown() {
            return None;
        }

        // A node that is down has a fault of its own, which explains its pods.
        let node_of = |pod: &PodRow| self.cluster.node_of(pod);
        let is_node_up = |pod: &&PodRow| pod.node.is_none() || node_of(pod).is_some_and(|row| row.is_ready());
        let broken: Vec<&PodRow> = pods.unready.iter().copied().filter(is_node_up).collect();
        if broken.is_empty() && desired == existing {
            return None;
        }

        let is_touched = if before.is_per_node {
            broken.iter().filter_map(|pod| node_of(pod)).any(|row| self.updated.contains_key(&row.name))
        } else {
            nodes.is_none_or(|nodes| nodes.iter().any(|node| self.updated.contains_key(node)))
        };
        let link = if is_released {
            Link::Released
        } else if is_touched {
            Link::Unexplained
        } else {
            Link::Unrelated
        };

        let offender = under_replicated(app, &pods, desired, None);
        let fault = Fault::of_app(app, link, format!("{app} {}", offender.what), offender.hint);
        Some(Worse { fault, failing_since: broken.iter().filter_map(|pod| self.failing_since(pod)).min() })
    }

    fn failing_since(&self, pod: &PodRow) -> Option<Stamp> {
        // Each crash of a loop renews the time in the pod's condition.
        if pod.has_crashed_repeatedly() {
            return Some(Stamp::default());
        }

        let has_no_node =
            pod.unschedulable_reason().is_some() && !self.cluster.node_prospect(pod).is_awaited();
        if has_no_node || has_failed(pod, None, self.now) {
            Some(unready_since(pod).unwrap_or_default())
        } else {
            None
        }
    }

    /// Returns the fault of a DaemonSet that has no pods left, or has lost those of updated nodes. Its status is
    /// of no use here, because that counts a deleted Node for another minute.
    pub fn check_size(&self, workload: &Workload<'_>) -> Option<Fault> {
        let Workload { app, nodes, pods, .. } = workload;
        let had = workload.before.ready;
        let existing = pods.all().count();
        if existing >= had {
            return None;
        }

        let present: BTreeSet<&NodeName> =
            pods.all().filter_map(|pod| Some(&self.cluster.node_of(pod)?.name)).collect();
        let mut vacated: Vec<&UpdatedNode<'_>> =
            nodes.iter().copied().flatten().filter_map(|node| self.updated.get(node)).collect();
        vacated.retain(|node| !present.contains(node.name));
        if vacated.is_empty() && existing > 0 {
            return None;
        }

        let (opening, closing) = self.surveys.both();
        let placement = closing.and_then(|survey| survey.placement_of(app));
        if placement.is_none() && closing.is_some_and(|survey| survey.daemon_sets.is_some()) {
            return Some(Fault::of_app(app, Link::Unrelated, format!("{app} was deleted"), None));
        }

        let mut rows = vacated.iter().filter_map(|node| self.cluster.nodes.get(node.name));
        let is_touched = nodes.is_none() || vacated.iter().any(|node| existing == 0 || !node.is_made_to_fit);
        let link = match (opening.placement_of(app), placement) {
            _ if workload.is_released => Link::Released,
            (_, Some(now)) if rows.any(|row| now.includes(row)) => Link::Update,
            (Some(before), Some(now)) if before != now => Link::Released,
            _ if is_touched => Link::Unexplained,
            _ => Link::Unrelated,
        };

        let text = if existing == 0 {
            format!("{app} has no pods, and had {had}")
        } else {
            let names = abbreviate(vacated.iter().map(|node| node.name), 3);
            format!("{app} has {}, and had {had}; none is on {names}", pluralize(existing, "pod"))
        };
        let next = crate::cmd!("kubectl -n {} describe daemonset {}", app.namespace, app.name);
        Some(Fault::of_app(app, link, text, Some(next)))
    }
}
