//! Plans a roll: the action applied to each node, the order, and how many nodes may be unavailable at once.
//!
//! Control-plane nodes go first, one at a time, with etcd followers before the leader. A single worker (the
//! canary) follows, then the remaining workers, spread across zones. A node counts as unavailable from the
//! start of its run until the end of the pause that follows it.

pub mod brakes;
mod excluded;
mod legacy;
mod needed;
mod quota;
mod recovery;
pub mod schedule;
mod skipped;
mod view;
mod wait;

pub use brakes::Brake;
pub use excluded::{ExcludedNode, Exclusion, excluded_nodes, manual_cordon_reason};
pub use needed::Selection;
pub use quota::{QuotaDecision, Unavailable, next_worker, unavailable_workers};
pub use skipped::{order, up_to_date};
pub use view::{NodeRunView, RollView};
pub use wait::Wait;

use crate::base::ids::NodeName;
use crate::base::text::natural_cmp;
use crate::base::text::{join, pluralize};
use crate::cluster::etcd::EtcdView;
use crate::cluster::node::NodeRow;
use crate::cluster::state::ClusterState;
use crate::health::upgrade::Upgrade;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The action that a roll applies to each node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum RollAction {
    #[default]
    Reboot,
    DrainOnly,
    /// Runs all steps of a reboot, but with the named command from the configuration in place of the reboot
    /// itself.
    Command(String),
    Upgrade(Upgrade),
}

impl fmt::Display for RollAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reboot => f.write_str("reboot"),
            Self::DrainOnly => f.write_str("drain-only"),
            Self::Command(name) => write!(f, "command:{name}"),
            Self::Upgrade(upgrade) => upgrade.fmt(f),
        }
    }
}

impl FromStr for RollAction {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            None if text == "reboot" => Ok(Self::Reboot),
            None if text == "drain-only" => Ok(Self::DrainOnly),
            Some(("command", name)) if !name.is_empty() => Ok(Self::Command(name.to_owned())),
            Some((action @ ("upgrade" | "upgrade-reboot"), to)) => {
                Ok(Self::Upgrade(Upgrade { to: to.parse()?, reboots: action == "upgrade-reboot" }))
            }
            _ => Err("must be reboot, drain-only or command:NAME".to_owned()),
        }
    }
}

/// The maximum number of workers that may be unavailable at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum MaxUnavailable {
    Nodes(usize),
    /// A percentage of the roll's workers, rounded down to no less than one.
    Percent(usize),
}

impl Default for MaxUnavailable {
    fn default() -> Self {
        Self::Nodes(1)
    }
}

impl MaxUnavailable {
    /// Returns the limit as a node count for a roll of `workers` workers. The result is at least 1.
    pub fn resolve(self, workers: usize) -> usize {
        match self {
            Self::Nodes(count) => count.max(1),
            Self::Percent(percent) => (workers * percent / 100).max(1),
        }
    }
}

impl fmt::Display for MaxUnavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes(count) => write!(f, "{count}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

impl FromStr for MaxUnavailable {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} must be a positive integer or a percentage from 1% to 100%");
        let (digits, is_percent) = text.strip_suffix('%').map_or((text, false), |digits| (digits, true));
        match digits.parse::<usize>().map_err(|_| invalid())? {
            0 => Err(invalid()),
            101.. if is_percent => Err(invalid()),
            percent if is_percent => Ok(Self::Percent(percent)),
            count => Ok(Self::Nodes(count)),
        }
    }
}

impl_string_conversions!(RollAction, MaxUnavailable);

enum_table! {
    /// The node roles for which the pause between nodes is configured separately.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum PauseRole {
        ControlPlane => "control plane",
        Worker => "workers",
    }

    /// Returns the display name.
    fn label(self) -> &'static str;
}

impl_display!(PauseRole, |role| "{}", role.label());

const DEFAULT_PAUSE: Duration = Duration::from_secs(15);

/// The user-configurable settings of a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollOptions {
    pub action: RollAction,
    pub max_unavailable: MaxUnavailable,
    /// `None` until the roll is planned, unless the user has set it.
    #[serde(rename = "control_plane_interval_seconds", with = "crate::base::time::optional_seconds")]
    pub control_plane_interval: Option<Duration>,
    #[serde(rename = "node_interval_seconds", with = "crate::base::time::seconds")]
    pub node_interval: Duration,
    /// Whether the first worker is serviced alone and verified before the others start.
    pub canary: bool,
    #[serde(rename = "canary_pause_seconds", with = "crate::base::time::seconds")]
    pub canary_pause: Duration,
    pub keep_going: bool,
    /// Whether each control-plane node waits for approval, even in automatic mode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub approve_control_plane: bool,
    /// Whether only the nodes that need a reboot are serviced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub if_needed: bool,
    /// With `if_needed`, whether the roll's nodes are already those that need a reboot, longest-waiting
    /// first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", rename = "selected")]
    pub is_selected: bool,
}

impl Default for RollOptions {
    fn default() -> Self {
        Self {
            action: RollAction::Reboot,
            max_unavailable: MaxUnavailable::default(),
            control_plane_interval: None,
            node_interval: DEFAULT_PAUSE,
            canary: true,
            canary_pause: Duration::from_mins(1),
            keep_going: false,
            approve_control_plane: false,
            if_needed: false,
            is_selected: false,
        }
    }
}

impl RollOptions {
    /// Returns the pause after each node of `role`.
    pub fn interval(&self, role: PauseRole) -> Duration {
        match role {
            PauseRole::ControlPlane => self.control_plane_interval.unwrap_or(DEFAULT_PAUSE),
            PauseRole::Worker => self.node_interval,
        }
    }

    /// Counts the time for which each control-plane node must be `stable` toward the default pause after it.
    pub fn count_stable_time(&mut self, stable: Duration) {
        self.control_plane_interval.get_or_insert(DEFAULT_PAUSE.saturating_sub(stable));
    }

    /// Prepares these options for a comparison with `planned` ones, in which the default pause has been filled in.
    pub fn adopt_default_pause(&mut self, planned: &Self) {
        if self.control_plane_interval.is_none() && planned.interval(PauseRole::ControlPlane) <= DEFAULT_PAUSE
        {
            self.control_plane_interval = planned.control_plane_interval;
        }
    }

    /// Sets the pause after each node of `role`.
    pub fn set_interval(&mut self, role: PauseRole, interval: Duration) {
        match role {
            PauseRole::ControlPlane => self.control_plane_interval = Some(interval),
            PauseRole::Worker => self.node_interval = interval,
        }
    }
}

enum_table! {
    /// The stages of a roll, in execution order.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum RollGroup {
        ControlPlane => "control plane",
        /// The first worker, which is serviced alone.
        Canary => "canary",
        #[default]
        Workers => "workers",
    }

    /// Returns the group's display name.
    pub fn name(self) -> &'static str;
}

impl RollGroup {
    /// Returns the role whose pause applies to this group.
    pub fn role(self) -> PauseRole {
        if self == Self::ControlPlane { PauseRole::ControlPlane } else { PauseRole::Worker }
    }
}

/// A node scheduled in a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollNode {
    pub node: NodeName,
    pub group: RollGroup,
    pub zone: Option<String>,
}

/// The planned nodes and options of a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roll {
    pub options: RollOptions,
    /// The nodes in execution order, one for each node step of the plan.
    #[serde(rename = "turns")]
    pub nodes: Vec<RollNode>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_alone: Vec<ExcludedNode>,
    /// The node's position in the roll. Set only in the plan of a node run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<RollPosition>,
}

/// A node's position in its roll, used to expand placeholders in the custom command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollPosition {
    /// `control-plane` or `worker`.
    pub role: String,
    /// The one-based position of the node.
    pub turn: usize,
    /// Whether the node is the first of its role.
    pub is_first: bool,
}

impl RollPosition {
    /// Replaces `{role}`, `{turn}` and `{first}` in each argument.
    pub fn expand_placeholders(&self, argv: &[String]) -> Vec<String> {
        let position = self.turn.to_string();
        let first = self.is_first.to_string();
        crate::base::shell::placeholder::fill_all(
            argv,
            &[("role", &self.role), ("turn", &position), ("first", &first)],
        )
    }
}

impl Roll {
    /// Returns whether the exclude label has left the roll without nodes.
    pub fn is_all_excluded(&self) -> bool {
        self.nodes.is_empty() && self.left_alone.iter().any(ExcludedNode::is_labeled)
    }

    /// Returns the position of `node`, or `None` if it is not part of the roll.
    pub fn position_of(&self, node: &NodeName) -> Option<RollPosition> {
        let index = self.nodes.iter().position(|entry| entry.node == *node)?;
        let is_control_plane = |entry: &RollNode| entry.group == RollGroup::ControlPlane;
        let on_control_plane = is_control_plane(&self.nodes[index]);
        Some(RollPosition {
            role: if on_control_plane { "control-plane" } else { "worker" }.to_owned(),
            turn: index + 1,
            is_first: !self.nodes[..index].iter().any(|entry| is_control_plane(entry) == on_control_plane),
        })
    }

    /// Formats the node counts, such as `3 control-plane nodes and 47 workers`.
    pub fn describe_node_counts(&self) -> String {
        let control_plane = self.nodes.iter().filter(|entry| entry.group == RollGroup::ControlPlane).count();
        let parts = [(control_plane, "control-plane node"), (self.nodes.len() - control_plane, "worker")];
        let present = parts.into_iter().filter(|(number, _)| *number > 0);
        join(present.map(|(number, noun)| pluralize(number, noun)), " and ")
    }
}

/// Returns the node's zone, or `None` if it has no zone label.
pub fn zone(row: &NodeRow) -> Option<String> {
    row.zone().map(str::to_owned)
}

/// Orders the nodes for a roll: control-plane and etcd nodes with the etcd leader last, then the workers
/// round-robin across zones.
pub fn order_nodes(nodes: &[NodeName], cluster: &ClusterState, canary: bool) -> Vec<RollNode> {
    let zone_of = |node: &NodeName| cluster.nodes.get(node).and_then(zone);
    let leader = cluster.etcd.as_ref().and_then(EtcdView::leader).and_then(|member| member.node.clone());
    let (mut control_plane, mut workers): (Vec<&NodeName>, Vec<&NodeName>) =
        nodes.iter().partition(|node| cluster.hosts_control_plane_or_etcd(node));
    control_plane.sort_by(|a, b| natural_cmp(a.as_str(), b.as_str()));
    control_plane.sort_by_key(|node| Some(*node) == leader.as_ref());
    workers.sort_by(|a, b| natural_cmp(a.as_str(), b.as_str()));

    // Take the first node of each zone, then the second of each, and so on.
    let mut seen: BTreeMap<Option<String>, usize> = BTreeMap::new();
    let mut ranked: Vec<(usize, &NodeName)> = Vec::new();
    for node in workers {
        let rank = seen.entry(zone_of(node)).or_default();
        ranked.push((*rank, node));
        *rank += 1;
    }
    ranked.sort_by_key(|(rank, _)| *rank);

    let roll_node = |node: &NodeName, group| RollNode { node: node.clone(), group, zone: zone_of(node) };
    let mut ordered: Vec<RollNode> =
        control_plane.into_iter().map(|node| roll_node(node, RollGroup::ControlPlane)).collect();
    for (index, (_, node)) in ranked.into_iter().enumerate() {
        ordered
            .push(roll_node(node, if canary && index == 0 { RollGroup::Canary } else { RollGroup::Workers }));
    }
    ordered
}

#[cfg(test)]
mod tests;
