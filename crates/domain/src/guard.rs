//! The confirmation ladder, and the permit that only it gives.
//!
//! Everything that changes a cluster or a host takes a [`Permit`]; the only way to one is [`grant`], which asks the
//! policy again. So no code path can forget to ask.

mod listed;
mod outage;
mod reboot;
mod request;
mod turn;
mod unlocked;

pub use listed::{demand_listed, grant_listed};
pub use outage::{ACCEPT, AWAY, is_outage, is_planned};
pub(crate) use reboot::{deny_unsafe_reboot, deny_while_another_is_away};
pub use request::Request;
pub use turn::may_turn;
use unlocked::without_lock;

use super::change::Change;
use super::cluster::ClusterState;
use super::config::Policy;
use super::etcd::EtcdView;
use super::feed::KeptTable;
use super::ids::NodeName;
use super::kinds::{Kind, LockUse, OnNodes};
use super::lock::LockChoice;
use super::node::NodeRow;
use super::remedy::{Remedy, Resolution};
use super::report::{FailureKind, Report};
use super::roll::RollAction;
use super::typo::unknown_node;
use serde::{Deserialize, Serialize};

/// How much confirmation is needed; a later level includes the earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfirmLevel {
    /// The key `y`.
    Key,
    /// The node's name, typed; or what else names the matter.
    TypeName(String),
    TypeContext(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Confirmation {
    /// The key `y` in an armed dialog.
    Key,
    Typed(String),
    /// `--yes` on the command line; with the context when `--context` was given by hand.
    Flag {
        /// The value of an explicit `--context`.
        context: Option<String>,
    },
}

impl Confirmation {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Typed(_) => "typed",
            Self::Flag { .. } => "flag",
        }
    }
}

/// What is known when the question is asked.
#[derive(Debug, Clone, Copy, Default)]
pub struct GuardInput<'a> {
    /// The cluster; `None` = nothing is known of it.
    pub cluster: Option<&'a ClusterState>,
    pub lock: Option<&'a str>,
}

impl<'a> GuardInput<'a> {
    pub fn of(cluster: &'a ClusterState) -> Self {
        Self { cluster: Some(cluster), lock: None }
    }

    pub(crate) fn listed(self) -> Option<&'a ClusterState> {
        self.cluster.filter(|cluster| cluster.has(KeptTable::Nodes))
    }

    pub(super) fn node(self, node: &NodeName) -> Option<&'a NodeRow> {
        self.listed()?.nodes.get(node)
    }

    pub(super) fn etcd(self) -> Option<&'a EtcdView> {
        self.cluster?.etcd.as_ref()
    }
}

/// Leave to change something: which kind of run, on which nodes. Cannot be made outside this file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Permit {
    kind: Kind,
    nodes: Vec<NodeName>,
    resolve: Option<Resolution>,
    by: Confirmation,
    #[serde(skip)]
    accept: std::collections::BTreeMap<String, String>,
}

impl Permit {
    /// The findings that the user accepted with this confirmation (`--accept`), as name and reason.
    pub fn accepted(&self) -> &std::collections::BTreeMap<String, String> {
        &self.accept
    }

    pub fn covers(&self, change: &Change) -> bool {
        let is_permitted = match (change, &self.resolve) {
            (Change::TakeLock | Change::ReturnLock | Change::ClearLock, _) => {
                self.kind.rules().changes_cluster
            }
            (_, Some(chosen)) => chosen.permits(change),
            (_, None) => (self.kind.rules().permits)(change),
        };
        is_permitted && change.is_on(&self.nodes)
    }

    /// The same as a check: an error that names the change.
    pub fn check(&self, change: &Change) -> Result<(), Report> {
        if self.covers(change) {
            return Ok(());
        }
        let nodes: Vec<&str> = self.nodes.iter().map(NodeName::as_str).collect();
        Err(Report::new(
            FailureKind::Denied,
            format!(
                "no permit to {}: it was given for {} of {}",
                change.words(),
                self.kind,
                nodes.join(", ")
            ),
        ))
    }

    pub fn nodes(&self) -> &[NodeName] {
        &self.nodes
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    pub fn confirmation(&self) -> &Confirmation {
        &self.by
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PermitFor {
    Begin,
    GoOn {
        /// Its reboot may have been asked for: to let it finish is safer than to leave it so.
        has_asked: bool,
    },
    PutBack,
}

impl PermitFor {
    pub fn begins(self) -> bool {
        matches!(self, Self::Begin | Self::GoOn { has_asked: false })
    }
}

pub fn demand(policy: &Policy, request: &Request, world: GuardInput<'_>) -> Result<ConfirmLevel, Report> {
    demand_for(PermitFor::Begin, policy, request, world)
}

pub fn demand_for(
    permit_for: PermitFor,
    policy: &Policy,
    request: &Request,
    world: GuardInput<'_>,
) -> Result<ConfirmLevel, Report> {
    // a node that is being replaced is gone for a while
    let is_half_replaced = request.kind == Kind::Replace && permit_for == PermitFor::GoOn { has_asked: true };
    if permit_for != PermitFor::PutBack && !is_half_replaced {
        deny_malformed(request, world, permit_for)?;
    }
    if policy.read_only && request.kind.rules().changes_cluster {
        return Err(Report::new(
            FailureKind::Denied,
            format!("{} is denied: this console is read-only", request.kind),
        )
        .hint("start pitstop without --read-only"));
    }
    if request.drain.skip && permit_for == PermitFor::Begin {
        deny_undrained(request, world)?;
    }
    let rules = request.kind.rules();
    (rules.denies)(request, world, permit_for)?;
    let heeds_lock = match &request.resolve {
        Some(chosen) => chosen.remedy.changes(),
        None => rules.lock != LockUse::None,
    };
    if let (Some(holder), true) = (world.lock, heeds_lock && permit_for != PermitFor::PutBack) {
        return Err(Report::new(FailureKind::Denied, format!("the maintenance lock is held: {holder}"))
            .hint(format!("wait for that run to end; when it is dead, the lock can be taken over (--adopt-lock) or cleared ({})", crate::cmd!("pitstop runs unlock"))));
    }
    let is_grave = policy.is_protected() || request.accepts_outage(world);
    if is_grave && request.kind.rules().changes_cluster {
        let level = ConfirmLevel::TypeContext(policy.context.clone());
        return Ok(if request.lock == LockChoice::Without { without_lock(level) } else { level });
    }
    if permit_for == PermitFor::PutBack {
        // an uncordon, or the lock
        return Ok(ConfirmLevel::Key);
    }
    let level = level(request, world);
    if request.lock == LockChoice::Without && rules.goes_in_steps {
        return Ok(without_lock(level));
    }
    Ok(level)
}

/// Only a worker is rebooted with its pods on it, or the only node that there is: what runs on a control plane alone would be away
/// with it.
fn deny_undrained(request: &Request, world: GuardInput<'_>) -> Result<(), Report> {
    let is_only = world.listed().is_some_and(|cluster| cluster.nodes.len() == 1);
    let is_worker =
        |node: &NodeName| world.listed().is_some_and(|cluster| !cluster.hosts_control_plane_or_etcd(node));
    if request.kind == Kind::Reboot && (is_only || request.nodes.iter().all(is_worker)) {
        return Ok(());
    }
    Err(Report::new(FailureKind::Denied, "--no-drain is for the reboot of one worker")
        .hint("remove it: the drain takes as long as the pods need"))
}

pub fn may_take(kind: Kind, nodes: usize) -> Result<(), Report> {
    match kind.rules().nodes {
        OnNodes::One(hint) if nodes > 1 => {
            Err(Report::new(FailureKind::Denied, format!("{kind} takes one node at a time")).hint(hint))
        }
        _ => Ok(()),
    }
}

/// A request that names no node, too many, or one that is not there. A roll that goes on passes over nodes that were deleted.
fn deny_malformed(request: &Request, world: GuardInput<'_>, permit_for: PermitFor) -> Result<(), Report> {
    let (kind, on) = (request.kind, request.kind.rules().nodes);
    if on == OnNodes::None {
        return Ok(());
    }
    if request.nodes.is_empty() && on != OnNodes::OfPods {
        return Err(Report::new(FailureKind::Denied, format!("{kind} needs the name of a node")));
    }
    may_take(kind, request.nodes.len())?;
    let goes_on = kind == Kind::Roll && permit_for != PermitFor::Begin;
    let Some(cluster) = world.listed().filter(|_| !goes_on) else { return Ok(()) };
    match request.nodes.iter().find(|node| !cluster.nodes.contains_key(*node)) {
        Some(node) => Err(unknown_node(node, &cluster.nodes)),
        None => Ok(()),
    }
}

/// The name that a remedy asks for; `None` = the key is enough.
fn name_for(chosen: &Resolution) -> Option<String> {
    let target = chosen.targets.first();
    match chosen.remedy {
        Remedy::Wait => None,
        Remedy::DeleteHealthy => target.map(|target| target.pod.name.clone().into()),
        Remedy::DisableEviction | Remedy::OutOfService => target.map(|target| target.node.0.clone().into()),
        remedy if remedy.weakens() || chosen.is_unsure => Some(chosen.budget.name.clone().into()),
        _ => None,
    }
}

fn level(request: &Request, world: GuardInput<'_>) -> ConfirmLevel {
    if let Some(chosen) = &request.resolve {
        if chosen.remedy == Remedy::Wait {
            return ConfirmLevel::Key;
        }
        if let Some(name) = name_for(chosen) {
            return ConfirmLevel::TypeName(name);
        }
    }
    let rules = request.kind.rules();
    let Some(first) = request.nodes.first() else {
        let name = || ConfirmLevel::TypeName(rules.name.to_owned());
        return if rules.asks_name { name() } else { ConfirmLevel::Key };
    };
    let is_plain_worker =
        |node: &NodeName| world.listed().is_some_and(|cluster| !cluster.hosts_control_plane_or_etcd(node));
    // the name that asks most of whoever types it
    let gravest = request.nodes.iter().find(|node| !is_plain_worker(node)).unwrap_or(first);
    // of several nodes no single one is what is asked about
    let name = match request.roll.as_ref().map(|roll| &roll.action) {
        Some(RollAction::Upgrade(upgrade)) => upgrade.to.to_string(),
        Some(_) if request.nodes.len() > 1 => request.nodes.len().to_string(),
        _ => gravest.0.clone().into(),
    };
    let typed = ConfirmLevel::TypeName(name);
    let forced = request.drain.force
        || request.drain.delete_emptydir_data
        || request.drain.disable_eviction
        || request.drain.grace_period == 0;
    // "anything on a control-plane or etcd node", and unknown nodes count as such
    let is_grave = rules.asks_name
        || !request.nodes.iter().all(is_plain_worker)
        || rules.drains && (forced || request.blocked);
    if is_grave { typed } else { ConfirmLevel::Key }
}

pub fn grant(
    policy: &Policy,
    request: &Request,
    world: GuardInput<'_>,
    given: Confirmation,
) -> Result<Permit, Report> {
    grant_for(PermitFor::Begin, policy, request, world, given)
}

pub fn grant_for(
    permit_for: PermitFor,
    policy: &Policy,
    request: &Request,
    world: GuardInput<'_>,
    given: Confirmation,
) -> Result<Permit, Report> {
    let level = demand_for(permit_for, policy, request, world)?;
    let enough = match (&level, &given) {
        (ConfirmLevel::TypeName(want) | ConfirmLevel::TypeContext(want), Confirmation::Typed(text)) => {
            want == text
        }
        (ConfirmLevel::Key, _) | (ConfirmLevel::TypeName(_), Confirmation::Flag { .. }) => true,
        // an outage is accepted by a flag of its own
        (ConfirmLevel::TypeContext(_), Confirmation::Flag { .. }) if !policy.is_protected() => request.outage,
        (ConfirmLevel::TypeContext(_), Confirmation::Flag { context }) => {
            context.as_ref() == Some(&policy.context)
        }
        (_, Confirmation::Key) => false,
    };
    if enough {
        let (resolve, accept) = (request.resolve.clone(), request.accept.clone());
        return Ok(Permit { kind: request.kind, nodes: request.nodes.clone(), resolve, by: given, accept });
    }
    let report = Report::new(FailureKind::Denied, format!("{} was not confirmed", request.kind));
    Err(match level {
        ConfirmLevel::TypeContext(context) => report.hint(format!(
            "context {context} is protected: add --context {context} to --yes, or use the console"
        )),
        ConfirmLevel::TypeName(name) => report.hint(format!("type {name}")),
        ConfirmLevel::Key => report,
    })
}

#[cfg(test)]
#[path = "guard_tests.rs"]
mod tests;
