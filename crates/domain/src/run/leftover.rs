//! The current state of changes that a run left behind, as read from the cluster instead of the journal.

use crate::base::ids::NodeName;
use crate::cluster::temporary_change::{BudgetSpec, SCHEDULED_TAINT, TemporaryChange};
use serde::{Deserialize, Serialize};

/// Whether a leftover change is still in effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeftoverState {
    /// The change is still in effect.
    Still,
    /// The original value is back, so there is nothing to undo.
    PutBack,
    /// Someone else has since set a different value, described here.
    Changed(String),
    /// The state could not be read, for this reason.
    Unknown(String),
}

impl LeftoverState {
    /// Formats the state for display.
    pub fn describe(&self) -> String {
        match self {
            Self::Still => "not reverted".to_owned(),
            Self::PutBack => "already reverted".to_owned(),
            Self::Changed(details) => format!("modified after the run: {details}"),
            Self::Unknown(reason) => format!("unknown: {reason}"),
        }
    }
}

/// A change that a run left behind, with its current state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftoverChange {
    pub what: String,
    /// The current state, or `None` if there is nothing to look up, as for evicted pods.
    pub now: Option<LeftoverState>,
}

impl LeftoverChange {
    /// Returns whether the change is in effect, or could not be read.
    pub fn may_be_in_effect(&self) -> bool {
        matches!(self.now, Some(LeftoverState::Still | LeftoverState::Unknown(_)))
    }

    /// Formats the change, prefixed with its state if there is one.
    pub fn line(&self) -> String {
        match &self.now {
            None => self.what.clone(),
            Some(now) => format!("[{}] {}", now.describe(), self.what),
        }
    }
}

/// The current value of an object that a temporary change modified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectReading {
    Budget(BudgetSpec),
    /// A replica count. An unset autoscaler minimum counts as 1, as it does on the server.
    Count(i32),
    Rollout {
        is_complete: bool,
    },
    /// The nodes that carry the taint.
    Marked(Vec<NodeName>),
    /// The value is the one that the run set, but someone has chosen it since.
    Claimed {
        value: Box<ObjectReading>,
        why: String,
    },
    /// The object was replaced by another with the same name.
    Replaced,
    /// An object that the run created exists.
    Present,
    Gone,
}

impl ObjectReading {
    /// Formats the value for display, in the same way as `describe_original`.
    pub fn describe(&self) -> String {
        match self {
            Self::Budget(spec) => spec.to_string(),
            Self::Count(count) => count.to_string(),
            Self::Rollout { is_complete: true } => "complete".to_owned(),
            Self::Rollout { is_complete: false } => "incomplete".to_owned(),
            Self::Marked(nodes) if nodes.is_empty() => "on no nodes".to_owned(),
            Self::Marked(nodes) => {
                let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
                format!("on {}", names.join(", "))
            }
            Self::Claimed { value, why } => format!("{} ({why})", value.describe()),
            Self::Replaced => "a different object with the same name".to_owned(),
            Self::Present => "present".to_owned(),
            Self::Gone => "absent".to_owned(),
        }
    }
}

impl TemporaryChange {
    /// Names the changed object or field, such as `PDB shop/web`.
    pub fn title(&self) -> String {
        match self {
            Self::BudgetChanged { budget, .. } => format!("PDB {budget}"),
            Self::OwnerScaled { owner, .. } => format!("{owner} replicas"),
            Self::HpaRaised { autoscaler, .. } => format!("{autoscaler} minReplicas"),
            Self::Restarting { owner, .. } => format!("{owner} rollout"),
            Self::NodesMarked { .. } => format!("taint {SCHEDULED_TAINT}"),
            Self::HostPod { namespace, name, .. } => format!("host pod {namespace}/{name}"),
        }
    }

    fn original_value(&self) -> ObjectReading {
        match self {
            Self::BudgetChanged { before, .. } => ObjectReading::Budget(*before),
            Self::OwnerScaled { before, .. } => ObjectReading::Count(*before),
            Self::HpaRaised { before, .. } => ObjectReading::Count(before.unwrap_or(1)),
            Self::NodesMarked { .. } => ObjectReading::Marked(Vec::new()),
            Self::HostPod { .. } => ObjectReading::Gone,
            Self::Restarting { .. } => ObjectReading::Rollout { is_complete: true },
        }
    }

    pub(crate) fn applied_value(&self) -> ObjectReading {
        match self {
            Self::BudgetChanged { ours, .. } => ObjectReading::Budget(*ours),
            Self::OwnerScaled { ours, .. } | Self::HpaRaised { ours, .. } => ObjectReading::Count(*ours),
            Self::NodesMarked { nodes } => ObjectReading::Marked(nodes.clone()),
            Self::HostPod { .. } => ObjectReading::Present,
            Self::Restarting { .. } => ObjectReading::Rollout { is_complete: false },
        }
    }

    /// Formats the value from before the change.
    pub fn describe_original(&self) -> String {
        self.original_value().describe()
    }

    /// Classifies the current value as the original one, the one that the run set, or neither.
    pub fn state_for(&self, now: &ObjectReading) -> LeftoverState {
        if *now == self.original_value() {
            LeftoverState::PutBack
        } else if *now == self.applied_value() || matches!(now, ObjectReading::Marked(_)) {
            LeftoverState::Still
        } else {
            LeftoverState::Changed(format!("now {}", now.describe()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::budget::{Amount, BudgetConstraint};

    fn spec(count: i32) -> BudgetSpec {
        BudgetSpec { demand: BudgetConstraint::MinAvailable(Amount::Pods(count)), unhealthy: None }
    }

    #[test]
    fn distinguishes_applied_reverted_and_foreign_values() {
        let change = TemporaryChange::BudgetChanged {
            budget: crate::base::ids::BudgetKey { namespace: "shop".into(), name: "web".into() },
            uid: "u".into(),
            before: spec(3),
            ours: spec(2),
            why: String::new(),
            trace: Box::default(),
        };
        assert_eq!(change.state_for(&ObjectReading::Budget(spec(2))), LeftoverState::Still);
        assert_eq!(change.state_for(&ObjectReading::Budget(spec(3))), LeftoverState::PutBack);

        for other in [ObjectReading::Budget(spec(1)), ObjectReading::Replaced, ObjectReading::Gone] {
            assert!(matches!(change.state_for(&other), LeftoverState::Changed(_)), "{other:?}");
        }

        let line =
            LeftoverChange { what: "x".into(), now: Some(LeftoverState::Unknown("no answer".into())) }.line();
        assert_eq!(line, "[unknown: no answer] x");
    }
}
