//! Who has set the field that a temporary change edits. Its value alone shows neither whom the field must be
//! returned to, nor whether someone has since chosen the same value.

use super::{ObjectKey, RESTARTED_AT, RecordSite, TemporaryChange};
use crate::cluster::budget::BudgetConstraint;
use serde::{Deserialize, Serialize};

/// The field manager name that pitstop uses for its writes.
pub const FIELD_MANAGER: &str = "pitstop";

/// Identifies an entry of `metadata.managedFields`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FieldOwner {
    pub manager: String,
    /// `Apply` or `Update`.
    pub operation: String,
    pub api_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subresource: String,
}

impl FieldOwner {
    pub fn is_pitstop(&self) -> bool {
        self.manager == FIELD_MANAGER
    }

    /// Returns whether a server-side apply has declared the field.
    pub fn is_applier(&self) -> bool {
        self.operation == "Apply"
    }
}

/// What an object shows about one of its fields. Values are JSON text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FieldState {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<FieldOwner>,
    /// The value in the manifest of the last client-side apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declared: Option<String>,
    /// The object's `metadata.generation`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<i64>,
}

impl FieldState {
    pub fn is_owned_by_pitstop(&self) -> bool {
        self.owners.iter().any(FieldOwner::is_pitstop)
    }

    /// Returns the owners other than pitstop.
    pub fn other_owners(&self) -> impl Iterator<Item = &FieldOwner> {
        self.owners.iter().filter(|owner| !owner.is_pitstop())
    }
}

/// What a run knows about an edit besides its values. Journals up to 0.8.0 have none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EditTrace {
    /// The field before the edit.
    pub found: FieldState,
    /// For a restart, the digest of the rest of the pod template.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub release: String,
    /// For an autoscaler, its workload and the replica count that it had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<(ObjectKey, i32)>,
    /// Where the cluster records a raised count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<RecordSite>,
}

/// How closely a process has followed an edit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Witness {
    /// It has made the edit, and checked it since.
    Continuous,
    /// It knows the edit only from a record.
    Later,
}

/// The changes of a spec that it takes to raise a count, lower it and raise it again.
const WRITES_TO_SET_AGAIN: i64 = 3;

impl TemporaryChange {
    /// Returns the path of the field that the change edits, if it edits one.
    pub fn field(&self) -> Option<&'static [&'static str]> {
        Some(match self {
            Self::OwnerScaled { .. } => &["spec", "replicas"],
            Self::HpaRaised { .. } => &["spec", "minReplicas"],
            Self::Restarting { .. } => &["spec", "template", "metadata", "annotations", RESTARTED_AT],
            Self::BudgetChanged { before, ours, .. } => match ours.demand {
                _ if before.demand == ours.demand => &["spec", "unhealthyPodEvictionPolicy"],
                BudgetConstraint::MaxUnavailable(_) => &["spec", "maxUnavailable"],
                BudgetConstraint::MinAvailable(_) | BudgetConstraint::Nothing => &["spec", "minAvailable"],
            },
            Self::NodesMarked { .. } | Self::HostPod { .. } => return None,
        })
    }

    /// Names the edited field and its object, such as `replicas of Deployment shop/web`.
    pub fn describe_field(&self) -> String {
        let name = self.field().and_then(<[_]>::last).copied().unwrap_or_default();
        match self {
            Self::OwnerScaled { owner: object, .. }
            | Self::Restarting { owner: object, .. }
            | Self::HpaRaised { autoscaler: object, .. } => format!("{name} of {object}"),
            Self::BudgetChanged { budget, .. } => format!("{name} of PDB {budget}"),
            Self::NodesMarked { .. } | Self::HostPod { .. } => self.title(),
        }
    }

    pub fn trace(&self) -> Option<&EditTrace> {
        match self {
            Self::BudgetChanged { trace, .. }
            | Self::OwnerScaled { trace, .. }
            | Self::HpaRaised { trace, .. }
            | Self::Restarting { trace, .. } => Some(trace),
            Self::NodesMarked { .. } | Self::HostPod { .. } => None,
        }
    }

    /// Returns the change with the state that its field has before the edit.
    #[must_use]
    pub fn with_found(mut self, found: FieldState) -> Self {
        if let Self::BudgetChanged { trace, .. }
        | Self::OwnerScaled { trace, .. }
        | Self::HpaRaised { trace, .. }
        | Self::Restarting { trace, .. } = &mut self
        {
            trace.found = found;
        }
        self
    }

    /// For a field that has the value which the run set, describes the evidence that someone has chosen that
    /// value since.
    pub fn later_decision(&self, now: &FieldState, witness: Witness) -> Option<String> {
        let found = &self.trace()?.found;
        // A custom kind can keep its count in another field.
        if let Self::OwnerScaled { ours, .. } = self
            && now.value != Some(ours.to_string())
        {
            return None;
        }

        // The edit took the field from all its owners, so any other has come later.
        if let Some(owner) = now.other_owners().next() {
            return Some(format!("{} has set that value", owner.manager));
        }

        // A client-side apply of the current value writes nothing but its annotation.
        if now.declared.is_some() && now.declared == now.value && now.declared != found.declared {
            return Some("its manifest now declares that value".to_owned());
        }

        // The API server records no owner for a count that had none, as if its manifest omits it.
        let writes = now.generation?.saturating_sub(found.generation?);
        if now.owners.is_empty() && witness == Witness::Later && writes >= WRITES_TO_SET_AGAIN {
            return Some("it was edited since, so that value may be intended".to_owned());
        }
        None
    }
}

/// Says what the next apply may need, if pitstop remains the manager of the `fields`.
pub fn describe_kept_fields(fields: &str) -> String {
    format!(
        "pitstop remains the field manager of {fields}, so a server-side apply (as in Helm 4) that changes it \
         needs --force-conflicts"
    )
}
