//! Confirmation levels and the permits that a confirmation grants.
//!
//! Every function that changes a cluster or host takes a `Permit`. Permits originate only in this module, which checks
//! the policy again when granting one, so no code path can skip confirmation.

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

/// The confirmation that a request needs, ordered from weakest to strongest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfirmLevel {
    /// The user presses `y`.
    Key,
    /// The user types this text, usually the node name.
    TypeName(String),
    /// The user types this text, which contains the context name.
    TypeContext(String),
}

/// The confirmation that the user gave.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Confirmation {
    /// The user pressed `y` in an armed dialog.
    Key,
    /// The user typed this text.
    Typed(String),
    /// The user passed `--yes` on the command line.
    Flag {
        /// The value of `--context`, if it was passed explicitly.
        context: Option<String>,
    },
}

impl Confirmation {
    /// Returns the name of the confirmation method.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Typed(_) => "typed",
            Self::Flag { .. } => "flag",
        }
    }
}

/// The cluster state against which a request is checked.
#[derive(Debug, Clone, Copy, Default)]
pub struct GuardInput<'a> {
    /// The cluster, or `None` if nothing is known about it.
    pub cluster: Option<&'a ClusterState>,
    /// A description of the conflicting maintenance lock, if one is held.
    pub lock: Option<&'a str>,
}

impl<'a> GuardInput<'a> {
    /// Creates an input with no conflicting lock.
    pub fn of(cluster: &'a ClusterState) -> Self {
        Self { cluster: Some(cluster), lock: None }
    }

    /// Returns the cluster if its nodes have been listed.
    pub(crate) fn listed(self) -> Option<&'a ClusterState> {
        self.cluster.filter(|cluster| cluster.has(KeptTable::Nodes))
    }

    /// Returns the node's row, if it is known.
    pub(super) fn node(self, node: &NodeName) -> Option<&'a NodeRow> {
        self.listed()?.nodes.get(node)
    }

    /// Returns the etcd state, if it is known.
    pub(super) fn etcd(self) -> Option<&'a EtcdView> {
        self.cluster?.etcd.as_ref()
    }
}

/// Authorizes one kind of run on the given nodes. Only this module can construct it.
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

    /// Returns `true` if the permit authorizes `change`.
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

    /// Returns a `Denied` failure unless the permit authorizes `change`.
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

    /// Returns the nodes that the permit applies to.
    pub fn nodes(&self) -> &[NodeName] {
        &self.nodes
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the confirmation for which the permit was granted.
    pub fn confirmation(&self) -> &Confirmation {
        &self.by
    }
}

/// Whether a permit is requested to start, resume or undo a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PermitFor {
    Begin,
    GoOn {
        /// Whether the reboot may already have been requested. Letting it finish is then safer than stopping.
        has_asked: bool,
    },
    PutBack,
}

impl PermitFor {
    /// Returns `true` if the run is starting, or is resuming before its irreversible request was sent.
    pub fn begins(self) -> bool {
        matches!(self, Self::Begin | Self::GoOn { has_asked: false })
    }
}

/// Returns the confirmation needed to start `request`, or a `Denied` failure if it is not allowed.
pub fn demand(policy: &Policy, request: &Request, world: GuardInput<'_>) -> Result<ConfirmLevel, Report> {
    demand_for(PermitFor::Begin, policy, request, world)
}

/// Returns the confirmation needed to start, resume or undo `request`.
///
/// Fails if the request is malformed, violates the read-only policy, is unsafe or conflicts with the maintenance lock.
pub fn demand_for(
    permit_for: PermitFor,
    policy: &Policy,
    request: &Request,
    world: GuardInput<'_>,
) -> Result<ConfirmLevel, Report> {
    // A node that is being replaced is temporarily absent.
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
        // An undo only uncordons or releases the lock.
        return Ok(ConfirmLevel::Key);
    }
    let level = level(request, world);
    if request.lock == LockChoice::Without && rules.goes_in_steps {
        return Ok(without_lock(level));
    }
    Ok(level)
}

/// Allows `--no-drain` only for rebooting a worker or the cluster's only node. On a control-plane node it would take
/// down pods that run nowhere else.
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

/// Fails if `kind` operates on a single node but `nodes` is greater than one.
pub fn may_take(kind: Kind, nodes: usize) -> Result<(), Report> {
    match kind.rules().nodes {
        OnNodes::One(hint) if nodes > 1 => {
            Err(Report::new(FailureKind::Denied, format!("{kind} takes one node at a time")).hint(hint))
        }
        _ => Ok(()),
    }
}

/// Fails if the request has no nodes, too many or an unknown one. A resumed rolling update may include deleted nodes,
/// which it skips.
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

/// Returns the name that the user must type to confirm a remedy, or `None` if a key press is enough.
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
    // Prefer the name of the most critical node.
    let gravest = request.nodes.iter().find(|node| !is_plain_worker(node)).unwrap_or(first);
    // No single node name represents a rolling update of several.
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
    // Any change to a control-plane or etcd node needs a typed name. Unknown nodes count as such.
    let is_grave = rules.asks_name
        || !request.nodes.iter().all(is_plain_worker)
        || rules.drains && (forced || request.blocked);
    if is_grave { typed } else { ConfirmLevel::Key }
}

/// Grants a permit to start `request` if it is allowed and `given` meets the required confirmation level.
pub fn grant(
    policy: &Policy,
    request: &Request,
    world: GuardInput<'_>,
    given: Confirmation,
) -> Result<Permit, Report> {
    grant_for(PermitFor::Begin, policy, request, world, given)
}

/// Grants a permit to start, resume or undo `request`.
///
/// Returns a `Denied` failure if the request is not allowed or `given` does not meet the required confirmation level.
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
        // An outage is accepted with its own flag.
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
