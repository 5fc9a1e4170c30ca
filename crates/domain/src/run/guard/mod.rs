//! Confirmation levels and the permits that a confirmation grants.
//!
//! Every function that changes a cluster or host takes a `Permit`. Permits originate only in this module,
//! which checks the policy again when granting one, so no code path can skip confirmation.

mod batch;
mod control;
mod node_run;
mod outage;
mod reboot;
mod request;
mod standing;
mod unlocked;

use super::change::Change;
use super::config::Policy;
use super::kinds::{Kind, LockUse, NodeScope};
use super::roll::RollAction;
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::cluster::etcd::EtcdView;
use crate::cluster::feed::TableKind;
use crate::cluster::lock::LockChoice;
use crate::cluster::node::NodeRow;
use crate::cluster::node::unknown::unknown_node;
use crate::cluster::state::ClusterState;
use crate::cluster::temporary_change::TemporaryChange;
use crate::remedy::{Remedy, Resolution};
pub use batch::{grant_batch, required_batch_level};
pub use control::{grant_control, required_control_level};
pub use node_run::check_node_run;
pub(crate) use outage::deny_api_endpoint;
pub use outage::{
    ACCEPT_OUTAGE_FLAG, OUTAGE_IMPACT, causes_outage, has_no_spare_member, is_outage_unavoidable,
};
pub(crate) use reboot::{deny_if_other_control_plane_down, deny_unsafe_reboot};
pub use request::Request;
use serde::{Deserialize, Serialize};
pub use standing::{StandingPermit, required_standing_level};
use unlocked::without_lock;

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

impl ConfirmLevel {
    /// Returns the text that the user must type, if any.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Key => None,
            Self::TypeName(text) | Self::TypeContext(text) => Some(text),
        }
    }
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
    pub fn from_cluster(cluster: &'a ClusterState) -> Self {
        Self { cluster: Some(cluster), lock: None }
    }

    /// Returns the cluster if its nodes have been listed.
    pub(crate) fn listed_cluster(self) -> Option<&'a ClusterState> {
        self.cluster.filter(|cluster| cluster.was_listed(TableKind::Nodes))
    }

    /// Returns the node's row, if it is known.
    pub(super) fn node(self, node: &NodeName) -> Option<&'a NodeRow> {
        self.listed_cluster()?.nodes.get(node)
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
    /// Whether its drains may raise replica counts and restart rollouts.
    #[serde(skip)]
    surges: bool,
}

impl Permit {
    /// The findings that the user accepted with this confirmation (`--accept`), as name and reason.
    pub fn accepted(&self) -> &std::collections::BTreeMap<String, String> {
        &self.accept
    }

    /// Returns `true` if the permit authorizes `change`.
    pub fn covers(&self, change: &Change) -> bool {
        let is_permitted = match (change, &self.resolve) {
            (Change::TakeLock | Change::ReturnLock | Change::ClearLock | Change::Publish(_), _) => {
                self.kind.rules().changes_cluster
            }
            (Change::Silence(_) | Change::Unsilence(_), _) => {
                self.kind.rules().drains || self.kind.rules().cuts_power
            }
            // etcd's certificates may have to be read on a node that the run does not service.
            (Change::Borrow(temporary) | Change::Return(temporary), None) if temporary.is_host_pod() => {
                self.kind.rules().uses_hosts || self.kind.rules().drains
            }
            (Change::Borrow(temporary), None) if temporary.starts_successors() => {
                self.surges && self.kind.rules().drains
            }
            // Any drain restores the counts that a stopped run has raised for its nodes.
            (Change::Return(temporary), None) if temporary.is_surge() => self.kind.rules().drains,
            (Change::Return(TemporaryChange::Restarting { .. }), None) => {
                self.surges && self.kind.rules().drains
            }
            (Change::ReturnField(temporary), _) => self.covers(&Change::Return(temporary.clone())),
            (Change::Tidy(_), _) => self.kind.rules().removes_stale_marks(),
            (_, Some(resolution)) => resolution.permits(change),
            (_, None) => (self.kind.rules().permits)(change),
        };
        is_permitted && change.is_within(&self.nodes)
    }

    /// Returns a `Denied` failure unless the permit authorizes `change`.
    pub fn check(&self, change: &Change) -> Result<(), Failure> {
        if self.covers(change) {
            return Ok(());
        }
        let nodes: Vec<&str> = self.nodes.iter().map(NodeName::as_str).collect();
        Err(Failure::new(
            FailureKind::Denied,
            format!(
                "not authorized to {}: the confirmation covers {} of {}",
                change.describe(),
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
pub enum PermitPurpose {
    Begin,
    Resume {
        /// Whether the reboot may already have been requested. Letting it finish is then safer than stopping.
        request_sent: bool,
    },
    Undo,
}

impl PermitPurpose {
    /// Returns `true` if the run is starting, or is resuming before its irreversible request was sent.
    pub fn is_before_request(self) -> bool {
        matches!(self, Self::Begin | Self::Resume { request_sent: false })
    }
}

/// Returns the confirmation needed to start `request`, or a `Denied` failure if it is not allowed.
pub fn required_level(
    policy: &Policy,
    request: &Request,
    input: GuardInput<'_>,
) -> Result<ConfirmLevel, Failure> {
    required_level_for(PermitPurpose::Begin, policy, request, input)
}

/// Returns the confirmation needed to start, resume or undo `request`.
///
/// Fails if the request is malformed, violates the read-only policy, is unsafe or conflicts with the
/// maintenance lock.
pub fn required_level_for(
    purpose: PermitPurpose,
    policy: &Policy,
    request: &Request,
    input: GuardInput<'_>,
) -> Result<ConfirmLevel, Failure> {
    // A node that is being replaced is temporarily absent.
    let is_half_replaced =
        request.kind == Kind::Replace && purpose == PermitPurpose::Resume { request_sent: true };
    if purpose != PermitPurpose::Undo && !is_half_replaced {
        validate_nodes(request, input, purpose)?;
    }

    if policy.read_only && request.kind.rules().changes_cluster {
        return Err(Failure::new(
            FailureKind::Denied,
            format!("{} denied: this console is read-only", request.kind),
        )
        .with_hint("restart pitstop without --read-only"));
    }

    if request.drain.skip && purpose.is_before_request() {
        check_no_drain_allowed(request, input)?;
    }

    let rules = request.kind.rules();
    (rules.denies)(request, input, purpose)?;

    let respects_lock = match &request.resolve {
        Some(resolution) => resolution.remedy.is_mutating(),
        None => rules.lock != LockUse::None,
    };
    if let (Some(holder), true) = (input.lock, respects_lock && purpose != PermitPurpose::Undo) {
        return Err(Failure::new(FailureKind::Denied, format!("the maintenance lock is held: {holder}"))
            .with_hint(format!("wait for that run to finish; if it is abandoned, take over the lock (--adopt-lock) or clear it ({})", crate::cmd!("pitstop runs unlock"))));
    }

    let is_high_risk = policy.is_protected() || request.accepts_outage(input);
    if is_high_risk && request.kind.rules().changes_cluster {
        let level = ConfirmLevel::TypeContext(policy.context.clone());
        return Ok(if request.lock == LockChoice::Without { without_lock(level) } else { level });
    }
    if purpose == PermitPurpose::Undo {
        // An undo only uncordons or releases the lock.
        return Ok(ConfirmLevel::Key);
    }

    let level = base_level(request, input);
    if request.lock == LockChoice::Without && rules.confirms_each_step {
        return Ok(without_lock(level));
    }
    Ok(level)
}

/// Allows `--no-drain` only for rebooting a worker or the cluster's only node. On a control-plane node it
/// would take down pods that run nowhere else.
fn check_no_drain_allowed(request: &Request, input: GuardInput<'_>) -> Result<(), Failure> {
    let is_only = input.listed_cluster().is_some_and(|cluster| cluster.nodes.len() == 1);
    let is_worker = |node: &NodeName| {
        input.listed_cluster().is_some_and(|cluster| !cluster.hosts_control_plane_or_etcd(node))
    };
    let is_reboot = request.kind == Kind::Reboot;
    let is_reboot_roll =
        request.roll.as_ref().is_some_and(|roll| roll.action == crate::run::roll::RollAction::Reboot);
    if is_only && (is_reboot || is_reboot_roll) || is_reboot && request.nodes.iter().all(is_worker) {
        return Ok(());
    }

    Err(Failure::new(
        FailureKind::Denied,
        "--no-drain applies only to rebooting a single worker, or a cluster's only node",
    )
    .with_hint("remove --no-drain; the drain lasts only as long as the pods take to stop"))
}

/// Fails if `kind` operates on a single node but `nodes` is greater than one.
pub fn check_node_count(kind: Kind, nodes: usize) -> Result<(), Failure> {
    match kind.rules().nodes {
        NodeScope::One(hint) if nodes > 1 => {
            Err(Failure::new(FailureKind::Denied, format!("{kind} supports only one node at a time"))
                .with_hint(hint))
        }
        _ => Ok(()),
    }
}

/// Fails if the request has no nodes, too many or an unknown one. A resumed roll or drain may include
/// nodes that were deleted since, for example by an autoscaler.
fn validate_nodes(request: &Request, input: GuardInput<'_>, purpose: PermitPurpose) -> Result<(), Failure> {
    let kind = request.kind;
    let scope = request.kind.rules().nodes;
    if scope == NodeScope::None {
        return Ok(());
    }
    if request.nodes.is_empty() && scope != NodeScope::FromPods {
        return Err(Failure::new(FailureKind::Denied, format!("{kind} requires a node name")));
    }

    check_node_count(kind, request.nodes.len())?;
    let may_lack_nodes =
        (kind == Kind::Roll || kind.rules().leaves_cordoned) && purpose != PermitPurpose::Begin;
    if may_lack_nodes {
        return Ok(());
    }
    let Some(cluster) = input.listed_cluster() else { return Ok(()) };
    match request.nodes.iter().find(|node| !cluster.nodes.contains_key(*node)) {
        Some(node) => Err(unknown_node(node, &cluster.nodes)),
        None => Ok(()),
    }
}

/// Returns the name that the user must type to confirm a remedy, or `None` if a key press is enough.
fn name_to_type(resolution: &Resolution) -> Option<String> {
    let target = resolution.targets.first();
    match resolution.remedy {
        Remedy::Wait => None,
        Remedy::DeleteHealthy => target.map(|target| target.pod.name.clone().into()),
        Remedy::DisableEviction | Remedy::OutOfService => target.map(|target| target.node.0.clone().into()),
        remedy if remedy.weakens_protection() || resolution.is_unsure => {
            Some(resolution.budget.name.clone().into())
        }
        _ => None,
    }
}

fn base_level(request: &Request, input: GuardInput<'_>) -> ConfirmLevel {
    if let Some(resolution) = &request.resolve {
        if resolution.remedy == Remedy::Wait {
            return ConfirmLevel::Key;
        }
        if let Some(name) = name_to_type(resolution) {
            return ConfirmLevel::TypeName(name);
        }
    }

    if request.kind == Kind::Query {
        return ConfirmLevel::Key;
    }

    let rules = request.kind.rules();
    let Some(first) = request.nodes.first() else {
        let name = || ConfirmLevel::TypeName(rules.name.to_owned());
        return if rules.requires_typed_name { name() } else { ConfirmLevel::Key };
    };

    let is_plain_worker = |node: &NodeName| {
        input.listed_cluster().is_some_and(|cluster| !cluster.hosts_control_plane_or_etcd(node))
    };

    // Prefer the name of the most critical node.
    let most_critical = request.nodes.iter().find(|node| !is_plain_worker(node)).unwrap_or(first);
    // No single node name represents a rolling update of several.
    let name = match request.roll.as_ref().map(|roll| &roll.action) {
        Some(RollAction::Upgrade(upgrade)) => upgrade.to.to_string(),
        Some(_) if request.nodes.len() > 1 => request.nodes.len().to_string(),
        _ => most_critical.0.clone().into(),
    };
    let typed = ConfirmLevel::TypeName(name);

    let forced = request.drain.force
        || request.drain.delete_emptydir_data
        || request.drain.disable_eviction
        || request.drain.grace_period == 0;
    // Any change to a control-plane or etcd node needs a typed name. Unknown nodes count as such.
    let is_high_risk = rules.requires_typed_name
        || !request.nodes.iter().all(is_plain_worker)
        || rules.drains && (forced || request.blocked);
    if is_high_risk { typed } else { ConfirmLevel::Key }
}

/// Grants a permit to start `request` if it is allowed and `given` meets the required confirmation level.
pub fn grant(
    policy: &Policy,
    request: &Request,
    input: GuardInput<'_>,
    given: Confirmation,
) -> Result<Permit, Failure> {
    grant_for(PermitPurpose::Begin, policy, request, input, given)
}

/// Grants a permit to start, resume or undo `request`.
///
/// Returns a `Denied` failure if the request is not allowed or `given` does not meet the required
/// confirmation level.
pub fn grant_for(
    purpose: PermitPurpose,
    policy: &Policy,
    request: &Request,
    input: GuardInput<'_>,
    given: Confirmation,
) -> Result<Permit, Failure> {
    let level = required_level_for(purpose, policy, request, input)?;
    let is_sufficient = match (&level, &given) {
        (
            ConfirmLevel::TypeName(expected) | ConfirmLevel::TypeContext(expected),
            Confirmation::Typed(text),
        ) => expected == text,
        (ConfirmLevel::Key, _) | (ConfirmLevel::TypeName(_), Confirmation::Flag { .. }) => true,
        // An outage is accepted with its own flag.
        (ConfirmLevel::TypeContext(_), Confirmation::Flag { .. }) if !policy.is_protected() => request.outage,
        (ConfirmLevel::TypeContext(_), Confirmation::Flag { context }) => {
            context.as_ref() == Some(&policy.context)
        }
        (_, Confirmation::Key) => false,
    };

    if is_sufficient {
        let resolve = request.resolve.clone();
        let accept = request.accept.clone();
        let surges = request.drain.surge;
        return Ok(Permit {
            kind: request.kind,
            nodes: request.nodes.clone(),
            resolve,
            by: given,
            accept,
            surges,
        });
    }

    let failure = Failure::new(FailureKind::Denied, format!("{} was not confirmed", request.kind));
    Err(match level {
        ConfirmLevel::TypeContext(context) => failure.with_hint(format!(
            "context {context} is protected; use --context {context} with --yes, or use the console"
        )),
        ConfirmLevel::TypeName(name) => failure.with_hint(format!("type {name}")),
        ConfirmLevel::Key => failure,
    })
}

#[cfg(test)]
mod tests;
