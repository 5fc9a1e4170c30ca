//! Temporary changes that a run must revert, such as a relaxed PDB, a scaled-up workload or a raised
//! autoscaler minimum.
//!
//! A change is journaled before it is sent and removed once its revert is confirmed. A process that is killed
//! in between leaves a list of changes to revert, each with the original value and the value that was set.
//! Only the value that was set is ever reverted.

mod record;
mod trace;

pub use record::{RecordSite, SurgeRecord};
pub use trace::{EditTrace, FIELD_MANAGER, FieldOwner, FieldState, Witness, describe_kept_fields};

use super::budget::{Amount, BudgetConstraint, UnhealthyPolicy};
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::pluralize;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::fmt;

/// The identity of a namespaced object. Objects with the same name but different UIDs are distinct.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectKey {
    /// The `apiVersion`, such as `apps/v1`.
    pub api_version: String,
    /// The kind, such as `Deployment`.
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// `metadata.uid`.
    pub uid: String,
}

impl ObjectKey {
    /// Returns the API group, which is empty for the core group.
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }

    /// Returns the resource type for kubectl. That of a custom kind has its group, because several may share
    /// a name.
    pub fn kubectl_type(&self) -> String {
        let kind = self.kind.to_lowercase();
        if self.as_owner().is_builtin() { kind } else { format!("{kind}.{}", self.group()) }
    }

    /// Returns the reference that a dependent object would have.
    pub fn as_owner(&self) -> crate::cluster::pod::Owner {
        crate::cluster::pod::Owner {
            api_version: self.api_version.as_str().into(),
            kind: self.kind.as_str().into(),
            name: self.name.as_str().into(),
            uid: self.uid.as_str().into(),
        }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind, self.namespace, self.name)
    }
}

/// The fields of a PDB that a run may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BudgetSpec {
    /// `minAvailable` or `maxUnavailable`. The API server accepts at most one of them.
    pub demand: BudgetConstraint,
    /// `unhealthyPodEvictionPolicy`, or `None` if unset, which the API server treats as `IfHealthyBudget`.
    pub unhealthy: Option<UnhealthyPolicy>,
}

impl BudgetSpec {
    /// Builds the merge patch that turns the spec `other` into this one.
    ///
    /// The patch contains only the fields that differ, with `null` for those to remove.
    pub fn patch_from(&self, other: &Self) -> Value {
        let mut fields = Map::new();
        if self.demand != other.demand {
            let (min, max) = match self.demand {
                BudgetConstraint::MinAvailable(amount) => (amount_to_json(amount), Value::Null),
                BudgetConstraint::MaxUnavailable(amount) => (Value::Null, amount_to_json(amount)),
                BudgetConstraint::Nothing => (Value::Null, Value::Null),
            };
            // Omit the null for a field that is already absent.
            if !min.is_null() || matches!(other.demand, BudgetConstraint::MinAvailable(_)) {
                fields.insert("minAvailable".to_owned(), min);
            }
            if !max.is_null() || matches!(other.demand, BudgetConstraint::MaxUnavailable(_)) {
                fields.insert("maxUnavailable".to_owned(), max);
            }
        }

        if self.unhealthy != other.unhealthy {
            let policy = self.unhealthy.map_or(Value::Null, |policy| json!(policy));
            fields.insert("unhealthyPodEvictionPolicy".to_owned(), policy);
        }
        Value::Object(fields)
    }
}

impl fmt::Display for BudgetSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.demand)?;
        match self.unhealthy {
            Some(UnhealthyPolicy::AlwaysAllow) => f.write_str(", AlwaysAllow"),
            Some(UnhealthyPolicy::IfHealthyBudget) => f.write_str(", IfHealthyBudget"),
            None => Ok(()),
        }
    }
}

fn amount_to_json(amount: Amount) -> Value {
    match amount {
        Amount::Pods(count) => json!(count),
        Amount::Percent(_) => json!(amount.to_string()),
    }
}

/// A change that a run makes and later reverts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "debt", rename_all = "snake_case")]
pub enum TemporaryChange {
    BudgetChanged {
        budget: BudgetKey,
        uid: String,
        before: BudgetSpec,
        /// The spec that the run set.
        ours: BudgetSpec,
        why: String,
        #[serde(default)]
        trace: Box<EditTrace>,
    },
    OwnerScaled {
        owner: ObjectKey,
        /// The original `spec.replicas`.
        before: i32,
        /// The replica count that the run set.
        ours: i32,
        #[serde(default)]
        trace: Box<EditTrace>,
    },
    HpaRaised {
        autoscaler: ObjectKey,
        /// The original `spec.minReplicas`, or `None` if unset, which the API server treats as 1.
        before: Option<i32>,
        /// The minimum that the run set.
        ours: i32,
        #[serde(default)]
        trace: Box<EditTrace>,
    },
    /// A restart, which stays in effect once its rollout is complete.
    Restarting {
        owner: ObjectKey,
        /// The template's original `restartedAt` annotation.
        before: Option<String>,
        ours: String,
        #[serde(default)]
        trace: Box<EditTrace>,
    },
    /// The nodes of a rolling update are tainted so that the scheduler prefers other nodes.
    NodesMarked { nodes: Vec<NodeName> },
    /// A privileged pod gives the run access to the host of `node`.
    HostPod { node: NodeName, namespace: String, name: String },
}

/// The key of the `PreferNoSchedule` taint that steers pods toward other nodes without excluding any.
pub const SCHEDULED_TAINT: &str = "pitstop.dev/scheduled";

/// The annotation on a pod template whose change restarts a rollout.
pub const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// Returns the merge patch of a Deployment's spec that sets or removes [`RESTARTED_AT`].
pub fn restart_patch(value: Option<&str>) -> Value {
    json!({"template": {"metadata": {"annotations": {RESTARTED_AT: value}}}})
}

/// Formats `nodes` as the subject of a sentence: `worker-1 is` or `3 nodes are`.
fn subject_phrase(nodes: &[NodeName]) -> String {
    match nodes {
        [node] => format!("{node} is"),
        many => format!("{} are", pluralize(many.len(), "node")),
    }
}

impl TemporaryChange {
    /// Returns whether it raises a replica count, directly or through an autoscaler.
    pub fn is_surge(&self) -> bool {
        matches!(self, Self::OwnerScaled { .. } | Self::HpaRaised { .. })
    }

    /// Returns whether `--surge` can make it.
    pub fn starts_successors(&self) -> bool {
        self.is_surge() || matches!(self, Self::Restarting { .. })
    }

    /// Returns `true` if both changes apply to the same object.
    pub fn has_same_target(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::BudgetChanged { budget: left, .. }, Self::BudgetChanged { budget: right, .. }) => {
                left == right
            }
            (Self::OwnerScaled { owner: left, .. }, Self::OwnerScaled { owner: right, .. })
            | (Self::Restarting { owner: left, .. }, Self::Restarting { owner: right, .. })
            | (Self::HpaRaised { autoscaler: left, .. }, Self::HpaRaised { autoscaler: right, .. }) => {
                left == right
            }
            (Self::NodesMarked { .. }, Self::NodesMarked { .. }) => true,
            (Self::HostPod { .. }, Self::HostPod { .. }) => self == other,
            _ => false,
        }
    }

    /// Returns `true` if the change is a host pod.
    pub fn is_host_pod(&self) -> bool {
        matches!(self, Self::HostPod { .. })
    }

    /// Describes the changed state, with the current and original values.
    pub fn describe(&self) -> String {
        match self {
            Self::BudgetChanged { budget, before, ours, .. } => {
                format!("PDB {budget} has {ours} instead of {before}")
            }
            Self::OwnerScaled { owner, before, ours, .. } => {
                format!("{owner} is scaled to {ours} instead of {before}")
            }
            Self::HpaRaised { autoscaler, before, ours, .. } => {
                let before = before.map_or_else(|| "its default".to_owned(), |count| count.to_string());
                format!("{autoscaler} has minReplicas {ours} instead of {before}")
            }
            Self::Restarting { owner, .. } => format!("{owner} has an incomplete rollout"),
            Self::NodesMarked { nodes } => {
                format!("{} tainted with {SCHEDULED_TAINT}", subject_phrase(nodes))
            }
            Self::HostPod { node, namespace, name } => {
                format!("privileged pod {namespace}/{name} exists on {node}")
            }
        }
    }

    /// Describes the changed state without values.
    pub fn summary(&self) -> String {
        match self {
            Self::BudgetChanged { budget, .. } => format!("PDB {budget} is relaxed"),
            Self::OwnerScaled { owner, .. } => format!("{owner} is scaled up"),
            Self::HpaRaised { autoscaler, .. } => format!("{autoscaler} minReplicas is raised"),
            Self::Restarting { owner, .. } => format!("{owner} is restarting"),
            Self::NodesMarked { nodes } => format!("{} tainted", subject_phrase(nodes)),
            Self::HostPod { node, .. } => format!("{node} has a host pod"),
        }
    }

    /// Returns the journal key of the action that makes the change.
    pub(crate) fn describe_apply(&self) -> String {
        match self {
            Self::BudgetChanged { budget, ours, .. } => format!("change budget {budget} to {ours}"),
            Self::OwnerScaled { owner, before, ours, .. } => format!("scale {owner} from {before} to {ours}"),
            Self::HpaRaised { autoscaler, ours, .. } => {
                format!("raise minReplicas of {autoscaler} to {ours}")
            }
            Self::Restarting { owner, .. } => format!("restart the rollout of {owner}"),
            Self::NodesMarked { nodes } => format!("mark {}", pluralize(nodes.len(), "node")),
            Self::HostPod { node, namespace, name } => {
                format!("create host pod {namespace}/{name} on {node}")
            }
        }
    }

    /// Returns the journal key of the action that reverts the change.
    pub(crate) fn describe_revert(&self) -> String {
        match self {
            Self::BudgetChanged { budget, before, .. } => format!("put budget {budget} back to {before}"),
            Self::OwnerScaled { owner, before, .. } => format!("scale {owner} back to {before}"),
            Self::HpaRaised { autoscaler, before, .. } => {
                let before = before.map_or_else(|| "its default".to_owned(), |count| count.to_string());
                format!("put minReplicas of {autoscaler} back to {before}")
            }
            Self::Restarting { owner, .. } => format!("roll back the restart of {owner}"),
            Self::NodesMarked { nodes } => format!("unmark {}", pluralize(nodes.len(), "node")),
            Self::HostPod { namespace, name, .. } => format!("delete host pod {namespace}/{name}"),
        }
    }

    /// Returns the `kubectl` command that reverts the change.
    pub fn revert_command(&self) -> String {
        match self {
            Self::BudgetChanged { budget, before, ours, .. } => crate::cmd!(
                "kubectl -n {} patch pdb {} --type merge -p {}",
                budget.namespace,
                budget.name,
                json!({"spec": before.patch_from(ours)})
            ),
            Self::OwnerScaled { owner, before, ours, .. } => crate::cmd!(
                "kubectl -n {} scale {}/{} --current-replicas={} --replicas={}",
                owner.namespace,
                owner.kubectl_type(),
                owner.name,
                ours,
                before
            ),
            Self::HpaRaised { autoscaler, before, .. } => crate::cmd!(
                "kubectl -n {} patch hpa {} --type merge -p {}",
                autoscaler.namespace,
                autoscaler.name,
                json!({"spec": {"minReplicas": before}})
            ),
            Self::Restarting { owner, before, .. } => crate::cmd!(
                "kubectl -n {} patch deployment {} --type merge -p {}",
                owner.namespace,
                owner.name,
                json!({"spec": restart_patch(before.as_deref())})
            ),
            Self::NodesMarked { nodes } => {
                let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
                crate::cmd!("kubectl taint nodes {} {}:PreferNoSchedule-", ..names, SCHEDULED_TAINT)
            }
            Self::HostPod { namespace, name, .. } => {
                crate::cmd!("kubectl -n {} delete pod {}", namespace, name)
            }
        }
    }

    /// Describes the changed state, followed by the command that reverts it.
    pub fn describe_with_command(&self) -> String {
        format!("{}: {}", self.describe(), self.revert_command())
    }
}

#[cfg(test)]
mod tests;
