//! The kinds of runs and the rules that distinguish them, with one module per kind.
//!
//! The steps of each kind are in `engine/kinds/`. No other code may match on `Kind`. Use `KindRules` instead.

mod cordon;
mod defrag;
mod drain;
mod move_cluster;
mod power;
mod query;
mod reboot;
mod replace;
mod resolve;
mod roll;
mod snapshot;
mod uncordon;
mod unlock;

use super::access::AccessRule;
use super::change::Change;
use super::guard::{GuardInput, PermitPurpose, Request};
use crate::base::failure::Failure;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! kinds {
    ($($kind:ident: $rules:path,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $($kind),*
        }

        impl Kind {
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            pub fn rules(self) -> &'static KindRules {
                match self {
                    $(Self::$kind => &$rules),*
                }
            }
        }
    };
}

kinds! {
    Cordon: cordon::RULES,
    Uncordon: uncordon::RULES,
    Drain: drain::RULES,
    Reboot: reboot::RULES,
    Roll: roll::RULES,
    Resolve: resolve::RULES,
    PowerCycle: power::CYCLE,
    PowerOff: power::OFF,
    Replace: replace::RULES,
    Snapshot: snapshot::RULES,
    Defrag: defrag::RULES,
    Unlock: unlock::RULES,
    Move: move_cluster::RULES,
    Query: query::RULES,
}

/// The properties of one kind of run. The defaults describe a single action that touches no node.
pub struct KindRules {
    pub name: &'static str,
    /// The description in `pitstop run --help`. Empty if the kind is available only as its own command.
    pub about: &'static str,
    /// The confirmation prompt without its object, such as `Reboot`.
    pub prompt: &'static str,
    /// The short label for the action, such as `drain`.
    pub verb: &'static str,
    /// The completed action, phrased so that a clause with "but" can follow.
    pub done: &'static str,
    /// The impact on the cluster, for the confirmation dialog.
    pub consequence: &'static str,
    /// The equivalent command line.
    pub command: &'static str,
    /// Builds the message for a successful run.
    pub result: fn(&NodesOutcome) -> String,
    pub nodes: NodeScope,
    /// The RBAC rules that the run requires, apart from those for the lock.
    pub access_rules: &'static [&'static [AccessRule]],
    /// Returns whether a permit of this kind covers a change.
    pub permits: fn(&Change) -> bool,
    /// Denies a request that is unsafe in the given cluster state.
    pub denies: fn(&Request, GuardInput<'_>, PermitPurpose) -> Result<(), Failure>,
    pub lock: LockUse,
    /// Whether the user must type the node name for workers too, not only for control-plane nodes.
    pub requires_typed_name: bool,
    /// Whether the run waits for further confirmations after it has started, unless it is in automatic mode.
    pub confirms_each_step: bool,
    /// Whether the run starts automatically only within a maintenance window and sends a notification when it
    /// ends.
    pub respects_windows: bool,
    pub drains: bool,
    pub reboots: bool,
    pub cuts_power: bool,
    pub leaves_cordoned: bool,
    /// Whether the run removes a cordon regardless of who set it. Other kinds remove only their own.
    pub lifts_any_cordon: bool,
    /// Whether a node may have been replaced by another machine of the same name when the run resumes.
    pub may_replace_nodes: bool,
    /// Whether the run may change anything other than local files. If not, it is allowed in a read-only
    /// context.
    pub changes_cluster: bool,
    pub needs_api: bool,
    /// Whether the run changes only whether nodes are schedulable, and so needs no pods.
    pub only_schedulability: bool,
    pub can_be_rehearsed: bool,
    pub uses_hosts: bool,
}

impl KindRules {
    /// Returns whether the run removes the marks that earlier runs left behind, which takes the right to
    /// patch nodes.
    pub fn removes_stale_marks(&self) -> bool {
        self.access_rules.contains(&super::access::CORDON)
    }
}

/// The number of nodes that a run operates on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeScope {
    /// No nodes. A node that the request mentions need not exist.
    None,
    /// Exactly one node. Holds the hint shown if several are given.
    One(&'static str),
    Several,
    /// The nodes of the target pods, if any.
    FromPods,
}

/// How a run uses the maintenance lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockUse {
    None,
    /// The run does not start while another holds the lock, and takes it if a control-plane node is involved.
    Respects,
    Takes,
}

const DEFAULT_RULES: KindRules = KindRules {
    name: "",
    about: "",
    prompt: "",
    verb: "start",
    done: "done",
    consequence: "",
    command: "",
    result: |_| "all temporary changes were reverted".to_owned(),
    nodes: NodeScope::None,
    access_rules: &[],
    permits: |_| false,
    denies: |_, _, _| Ok(()),
    lock: LockUse::None,
    requires_typed_name: false,
    confirms_each_step: false,
    respects_windows: true,
    drains: false,
    reboots: false,
    cuts_power: false,
    leaves_cordoned: false,
    lifts_any_cordon: false,
    may_replace_nodes: false,
    changes_cluster: true,
    needs_api: true,
    only_schedulability: false,
    can_be_rehearsed: false,
    uses_hosts: false,
};

/// The nodes of a finished run and their final state, for building the result message.
pub struct NodesOutcome {
    /// The subject of the message, such as `w1` or `2 nodes`.
    pub nodes: String,
    pub is_single: bool,
    /// Whether each node is cordoned, or `None` if it was not checked.
    pub cordoned: Vec<Option<bool>>,
    /// Whether taints keep pods off a node that the run has uncordoned.
    pub is_tainted: bool,
    /// A phrase for what the nodes received, such as ` with v1.36.3`.
    pub suffix: String,
}

impl NodesOutcome {
    fn is_or_are(&self) -> &'static str {
        if self.is_single { "is" } else { "are" }
    }

    fn has_cordon_state(&self, cordoned: Option<bool>) -> bool {
        self.cordoned.contains(&cordoned)
    }

    fn ready_message(&self) -> String {
        let state = match self.cordoned.iter().filter(|now| **now == Some(true)).count() {
            0 if self.is_tainted || self.has_cordon_state(None) => String::new(),
            0 => " and schedulable".to_owned(),
            all if all == self.cordoned.len() => ", still cordoned as before".to_owned(),
            count => format!(", {count} of them still cordoned as before"),
        };
        format!("{} {} Ready{}{state}", self.nodes, self.is_or_are(), self.suffix)
    }
}

impl_display!(Kind, |kind| "{}", kind.rules().name);

impl Serialize for Kind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.rules().name)
    }
}

impl<'de> Deserialize<'de> for Kind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let found = Self::ALL.iter().find(|kind| kind.rules().name == name);
        found.copied().ok_or_else(|| serde::de::Error::custom(format!("unknown run kind {name:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_round_trips_through_json() {
        for kind in Kind::ALL {
            let stored = serde_json::to_string(kind).expect("a name");
            assert_eq!(serde_json::from_str::<Kind>(&stored).ok(), Some(*kind), "{stored}");
        }
        assert_eq!(serde_json::to_string(&Kind::PowerOff).ok().as_deref(), Some("\"power-off\""));
    }
}
