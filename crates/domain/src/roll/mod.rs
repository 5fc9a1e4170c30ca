//! Rolling: what is done to many nodes one after the other, in which order, and how many may be away at a time.
//!
//! The control plane comes first, one node at a time, etcd followers before the leader; then one worker alone (the canary);
//! then the other workers, spread over their zones. A node counts as away from the beginning of its turn until the pause
//! after it is over.

mod alone;
mod room;
mod skipped;
mod view;

pub use alone::{LeftAlone, cordoned, left_alone};
pub use room::{QuotaRoom, Unavailable, room, unavailable};
pub use skipped::{order, up_to_date};
pub use view::{RollView, TurnView};

use super::cluster::ClusterState;
use super::etcd::EtcdView;
use super::ids::NodeName;
use super::node::NodeRow;
use super::text::count;
use super::upgrade::Upgrade;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

pub const ZONE: &str = "topology.kubernetes.io/zone";
/// The same in clusters older than Kubernetes 1.17.
const OLD_ZONE: &str = "failure-domain.beta.kubernetes.io/zone";

/// What is done to each node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum RollAction {
    #[default]
    Reboot,
    DrainOnly,
    /// The whole way of a reboot, with a command of the configuration instead of the reboot.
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
            Some((what @ ("upgrade" | "upgrade-reboot"), to)) => {
                Ok(Self::Upgrade(Upgrade { to: to.parse()?, reboots: what == "upgrade-reboot" }))
            }
            _ => Err("the actions are reboot, drain-only and command:NAME".to_owned()),
        }
    }
}

/// How many workers may be away at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Quota {
    Nodes(usize),
    /// So many in a hundred of the roll's workers, rounded down, but one at least.
    Percent(usize),
}

impl Default for Quota {
    fn default() -> Self {
        Self::Nodes(1)
    }
}

impl Quota {
    pub fn of(self, workers: usize) -> usize {
        match self {
            Self::Nodes(count) => count.max(1),
            Self::Percent(percent) => (workers * percent / 100).max(1),
        }
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes(count) => write!(f, "{count}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

impl FromStr for Quota {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is neither a number from 1 nor a percentage from 1% to 100%");
        let (digits, is_percent) = text.strip_suffix('%').map_or((text, false), |digits| (digits, true));
        match digits.parse::<usize>().map_err(|_| wrong())? {
            0 => Err(wrong()),
            101.. if is_percent => Err(wrong()),
            percent if is_percent => Ok(Self::Percent(percent)),
            count => Ok(Self::Nodes(count)),
        }
    }
}

macro_rules! as_text {
    ($($name:ident),*) => {$(
        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }

        impl TryFrom<String> for $name {
            type Error = String;

            fn try_from(text: String) -> Result<Self, String> {
                text.parse()
            }
        }
    )*};
}

as_text!(RollAction, Quota);

/// The two roles that have pauses of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PauseRole {
    ControlPlane,
    Worker,
}

impl fmt::Display for PauseRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::ControlPlane { "control plane" } else { "workers" })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollOptions {
    pub action: RollAction,
    pub max_unavailable: Quota,
    #[serde(rename = "control_plane_interval_seconds", with = "super::time::seconds")]
    pub control_plane_interval: Duration,
    #[serde(rename = "node_interval_seconds", with = "super::time::seconds")]
    pub node_interval: Duration,
    /// Whether the first worker goes alone, and is looked at before the others begin.
    pub canary: bool,
    #[serde(rename = "canary_pause_seconds", with = "super::time::seconds")]
    pub canary_pause: Duration,
    pub keep_going: bool,
}

impl Default for RollOptions {
    fn default() -> Self {
        Self {
            action: RollAction::Reboot,
            max_unavailable: Quota::default(),
            control_plane_interval: Duration::from_secs(15),
            node_interval: Duration::from_secs(15),
            canary: true,
            canary_pause: Duration::from_mins(1),
            keep_going: false,
        }
    }
}

impl RollOptions {
    pub fn interval(&self, role: PauseRole) -> Duration {
        match role {
            PauseRole::ControlPlane => self.control_plane_interval,
            PauseRole::Worker => self.node_interval,
        }
    }

    pub fn set_interval(&mut self, role: PauseRole, quiet: Duration) {
        match role {
            PauseRole::ControlPlane => self.control_plane_interval = quiet,
            PauseRole::Worker => self.node_interval = quiet,
        }
    }
}

/// The groups, in the order in which they come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RollGroup {
    ControlPlane,
    /// The first worker, alone.
    Canary,
    Workers,
}

impl RollGroup {
    pub fn role(self) -> PauseRole {
        if self == Self::ControlPlane { PauseRole::ControlPlane } else { PauseRole::Worker }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::ControlPlane => "control plane",
            Self::Canary => "canary",
            Self::Workers => "workers",
        }
    }
}

/// One node's place in a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    pub node: NodeName,
    pub group: RollGroup,
    pub zone: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roll {
    pub options: RollOptions,
    /// The nodes in the order in which they come, one for each turn of the plan.
    pub turns: Vec<Turn>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_alone: Vec<LeftAlone>,
    /// In the plan of one node's run: which place it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<RollPosition>,
}

/// The place of a node in its roll, for the command that is run for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollPosition {
    /// `control-plane` or `worker`.
    pub role: String,
    /// The how manieth it is, from 1 on.
    pub turn: usize,
    pub is_first: bool,
}

impl RollPosition {
    /// The words of a command with `{role}`, `{turn}` and `{first}` filled in.
    pub fn fill(&self, argv: &[String]) -> Vec<String> {
        let (turn, first) = (self.turn.to_string(), self.is_first.to_string());
        let fill = |word: &String| {
            word.replace("{role}", &self.role).replace("{turn}", &turn).replace("{first}", &first)
        };
        argv.iter().map(fill).collect()
    }
}

impl Roll {
    pub fn place_of(&self, node: &NodeName) -> Option<RollPosition> {
        let at = self.turns.iter().position(|turn| turn.node == *node)?;
        let is_master = |turn: &Turn| turn.group == RollGroup::ControlPlane;
        let own = is_master(&self.turns[at]);
        Some(RollPosition {
            role: if own { "control-plane" } else { "worker" }.to_owned(),
            turn: at + 1,
            is_first: !self.turns[..at].iter().any(|turn| is_master(turn) == own),
        })
    }

    /// `3 control-plane nodes and 47 workers`
    pub fn counted(&self) -> String {
        let masters = self.turns.iter().filter(|turn| turn.group == RollGroup::ControlPlane).count();
        let parts = [(masters, "control-plane node"), (self.turns.len() - masters, "worker")];
        let words: Vec<String> =
            parts.iter().filter(|(many, _)| *many > 0).map(|(many, what)| count(*many, what)).collect();
        words.join(" and ")
    }
}

/// The zone of a node; `None` = it has no label that says so.
pub fn zone(row: &NodeRow) -> Option<String> {
    row.labels.get(ZONE).or_else(|| row.labels.get(OLD_ZONE)).cloned()
}

/// Names with numbers in them in the order of the numbers: `worker-2` before `worker-10`.
fn natural(name: &str) -> Vec<(String, u64)> {
    let mut parts: Vec<(String, u64)> = vec![(String::new(), 0)];
    let mut was_digit = false;
    for letter in name.chars() {
        if let (Some(digit), Some((_, number))) = (letter.to_digit(10), parts.last_mut()) {
            *number = number.saturating_mul(10).saturating_add(u64::from(digit));
            was_digit = true;
            continue;
        }
        if was_digit {
            parts.push((String::new(), 0));
            was_digit = false;
        }
        if let Some((text, _)) = parts.last_mut() {
            text.push(letter);
        }
    }
    parts
}

/// The order: etcd followers before the leader, then the workers, one zone after the other in turn. `is_master` says which
/// nodes belong to the control plane or host etcd.
pub fn sequence(nodes: &[NodeName], cluster: &ClusterState, canary: bool) -> Vec<Turn> {
    let zone_of = |node: &NodeName| cluster.nodes.get(node).and_then(zone);
    let leader = cluster.etcd.as_ref().and_then(EtcdView::leader).and_then(|member| member.node.clone());
    let (mut masters, mut workers): (Vec<&NodeName>, Vec<&NodeName>) =
        nodes.iter().partition(|node| cluster.hosts_control_plane_or_etcd(node));
    masters.sort_by_key(|node| (Some(*node) == leader.as_ref(), natural(node.as_str())));
    workers.sort_by_key(|node| natural(node.as_str()));
    // the first of each zone, then the second of each, …
    let mut seen: BTreeMap<Option<String>, usize> = BTreeMap::new();
    let mut ranked: Vec<(usize, &NodeName)> = Vec::new();
    for node in workers {
        let rank = seen.entry(zone_of(node)).or_default();
        ranked.push((*rank, node));
        *rank += 1;
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let turn = |node: &NodeName, group| Turn { node: node.clone(), group, zone: zone_of(node) };
    let mut turns: Vec<Turn> = masters.into_iter().map(|node| turn(node, RollGroup::ControlPlane)).collect();
    for (at, (_, node)) in ranked.into_iter().enumerate() {
        turns.push(turn(node, if canary && at == 0 { RollGroup::Canary } else { RollGroup::Workers }));
    }
    turns
}

#[cfg(test)]
mod tests;
