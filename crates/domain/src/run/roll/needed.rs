//! Selects and orders the nodes of a roll with `--if-needed`.

use super::{ExcludedNode, Exclusion, RollGroup, RollNode, RollOptions, zone};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, natural_cmp, pluralize};
use crate::cluster::etcd::EtcdView;
use crate::cluster::host::{RebootNeed, RebootRequirement};
use crate::cluster::state::ClusterState;
use crate::run::guard::Request;

const MAX_LISTED_NODES: usize = 8;

impl ExcludedNode {
    /// Skips a control-plane node whose snapshot would not outlast the Job. `fix` says what to configure.
    pub fn without_snapshot(node: NodeName, fix: &str) -> Self {
        let why = format!("it needs a reboot, but the Job has no place for the etcd snapshot; {fix}");
        Self { node, why, reason: Exclusion::NoSnapshot }
    }
}

impl RollOptions {
    /// Returns whether the roll has yet to determine which of its nodes need a reboot.
    pub fn awaits_selection(&self) -> bool {
        self.if_needed && !self.is_selected
    }
}

/// The nodes of a roll, grouped by whether they need a reboot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// The nodes to reboot, longest-waiting first.
    pub needed: Vec<NodeName>,
    /// The nodes whose need could not be determined.
    pub unknown: Vec<ExcludedNode>,
    /// The nodes whose last reboot did not clear the need.
    pub persistent: Vec<NodeName>,
    /// The number of hosts that were queried.
    pub total: usize,
}

impl Selection {
    /// Groups the results of the hosts.
    pub fn new<'a>(results: impl IntoIterator<Item = (&'a NodeName, &'a RebootNeed)>) -> Self {
        let mut results: Vec<_> = results.into_iter().collect();
        let waiting = |need: &RebootNeed| need.since.map_or(i64::MAX, |since| since.0);
        results.sort_by(|a, b| {
            waiting(a.1).cmp(&waiting(b.1)).then_with(|| natural_cmp(a.0.as_str(), b.0.as_str()))
        });

        let mut selection = Self { total: results.len(), ..Self::default() };
        for (node, result) in results {
            match &result.need {
                RebootRequirement::Needed(_) if result.is_persistent => {
                    selection.persistent.push(node.clone());
                }
                RebootRequirement::Needed(_) => selection.needed.push(node.clone()),
                RebootRequirement::NotNeeded => {}
                RebootRequirement::Unknown(reason) => {
                    let why = format!("unknown whether it needs a reboot: {reason}");
                    selection.unknown.push(ExcludedNode::new(node, Exclusion::UnknownNeed, why));
                }
            }
        }
        selection
    }

    /// Limits the roll in `request` to the nodes that need a reboot.
    pub fn narrow(&self, request: &Request) -> Request {
        let options = request.roll.as_deref().cloned().unwrap_or_default();
        let roll = Some(Box::new(RollOptions { if_needed: true, is_selected: true, ..options }));
        Request { nodes: self.needed.clone(), roll, ..request.clone() }
    }

    /// Summarizes the result in one line.
    pub fn summary(&self) -> String {
        let total = self.total;
        let needed = abbreviate(&self.needed, MAX_LISTED_NODES);
        let mut parts = vec![match self.needed.len() {
            0 if self.unknown.is_empty() && self.persistent.is_empty() => {
                format!("no node needs a reboot ({total} checked)")
            }
            0 => format!("no node to reboot ({total} checked)"),
            1 => format!("1 of {} needs a reboot: {needed}", pluralize(total, "node")),
            count => format!("{count} of {total} nodes need a reboot: {needed}"),
        }];

        if !self.persistent.is_empty() {
            let nodes = abbreviate(&self.persistent, MAX_LISTED_NODES);
            parts.push(format!("skipping {nodes} because the last reboot did not help"));
        }
        if !self.unknown.is_empty() {
            let nodes = abbreviate(self.unknown.iter().map(|entry| &entry.node), MAX_LISTED_NODES);
            parts.push(format!("unknown for {nodes}"));
        }
        parts.join("; ")
    }

    /// Fails if there is no node to reboot but some are unknown, so that this is not taken for "nothing to
    /// do".
    pub fn ensure_conclusive(&self) -> Result<(), Failure> {
        if !self.needed.is_empty() || self.unknown.is_empty() {
            return Ok(());
        }
        let count = self.unknown.len();
        let total = pluralize(self.total, "node");
        let message = format!("no node to reboot, but the result is unknown for {count} of {total}");
        Err(Failure::new(FailureKind::Denied, message)
            .with_causes(self.unknown.iter().take(MAX_LISTED_NODES).map(ExcludedNode::describe))
            .with_hint("fix the cause, or select the other nodes by name or with -l"))
    }
}

/// Orders the nodes as given, except that the control plane goes first, with the etcd leader last.
pub(super) fn order_by_waiting(nodes: &[NodeName], cluster: &ClusterState, canary: bool) -> Vec<RollNode> {
    let leader = cluster.etcd.as_ref().and_then(EtcdView::leader).and_then(|member| member.node.as_ref());
    let entry = |node: &NodeName| {
        let is_control_plane = cluster.hosts_control_plane_or_etcd(node);
        let group = if is_control_plane { RollGroup::ControlPlane } else { RollGroup::Workers };
        RollNode { node: node.clone(), group, zone: cluster.nodes.get(node).and_then(zone) }
    };
    let mut ordered: Vec<RollNode> = nodes.iter().map(entry).collect();
    ordered.sort_by_key(|entry| (entry.group, Some(&entry.node) == leader));
    if let Some(first) = ordered.iter_mut().find(|entry| canary && entry.group == RollGroup::Workers) {
        first.group = RollGroup::Canary;
    }
    ordered
}
