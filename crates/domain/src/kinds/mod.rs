//! The kinds of runs: a file each, with all that makes one differ from another.
//!
//! What a kind does step by step stands in `engine/kinds/`. Nothing else may `match` over a [`Kind`]: ask its [`KindRules`].

mod cordon;
mod defrag;
mod drain;
mod move_cluster;
mod power;
mod reboot;
mod replace;
mod resolve;
mod roll;
mod snapshot;
mod uncordon;
mod unlock;

use super::access::AccessRule;
use super::change::Change;
use super::guard::{GuardInput, PermitFor, Request};
use super::report::Report;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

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
}

/// What makes a kind differ from the others. [`PLAIN`] is a single action that touches no node.
pub struct KindRules {
    pub name: &'static str,
    /// For `pitstop run --help`; empty = it has a command of its own only.
    pub about: &'static str,
    /// The question, without its object: `Reboot`.
    pub asks: &'static str,
    pub does: &'static str,
    /// What was done, for a sentence that goes on with "but".
    pub done: &'static str,
    pub consequence: &'static str,
    pub command: &'static str,
    pub result: fn(&Serviced) -> String,
    pub nodes: OnNodes,
    pub rights: &'static [&'static [AccessRule]],
    pub permits: fn(&Change) -> bool,
    pub denies: fn(&Request, GuardInput<'_>, PermitFor) -> Result<(), Report>,
    pub lock: LockUse,
    /// The node's name is typed for a worker too, not only for a control plane.
    pub asks_name: bool,
    /// Each of its steps waits for a confirmation, unless it goes on by itself.
    pub goes_in_steps: bool,
    /// Does not begin by itself outside of a maintenance window, and its end is worth a notice.
    pub heeds_windows: bool,
    pub drains: bool,
    pub reboots: bool,
    pub cuts_power: bool,
    pub leaves_cordoned: bool,
    /// Takes a cordon away whoever made it; the others only their own.
    pub lifts_any_cordon: bool,
    /// A node may be another machine of the same name when it is resumed.
    pub may_replace_nodes: bool,
    /// Whether it may change anything but files of this machine. One that may not is allowed on a read-only context.
    pub changes_cluster: bool,
    pub needs_api: bool,
    pub can_be_rehearsed: bool,
    pub uses_hosts: bool,
}

/// On how many nodes a run may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnNodes {
    /// On none; one that it names may be gone.
    None,
    /// On one; what to do with several, in words.
    One(&'static str),
    Several,
    OfPods,
}

/// What a run has to do with the maintenance lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockUse {
    None,
    /// Does not begin while another holds it; takes it where a control plane is concerned.
    Heeds,
    Takes,
}

const PLAIN: KindRules = KindRules {
    name: "",
    about: "",
    asks: "",
    does: "start",
    done: "done",
    consequence: "",
    command: "",
    result: |_| "all temporary changes were undone".to_owned(),
    nodes: OnNodes::None,
    rights: &[],
    permits: |_| false,
    denies: |_, _, _| Ok(()),
    lock: LockUse::None,
    asks_name: false,
    goes_in_steps: false,
    heeds_windows: true,
    drains: false,
    reboots: false,
    cuts_power: false,
    leaves_cordoned: false,
    lifts_any_cordon: false,
    may_replace_nodes: false,
    changes_cluster: true,
    needs_api: true,
    can_be_rehearsed: false,
    uses_hosts: false,
};

/// The nodes that a run has serviced, and how they are now.
pub struct Serviced {
    /// `w1`, or `2 nodes`.
    pub nodes: String,
    pub is_one: bool,
    /// Whether each is cordoned; `None` = nobody has looked.
    pub cordoned: Vec<Option<bool>>,
    /// What they have got, in words: ` with v1.36.3`.
    pub with: String,
}

impl Serviced {
    fn is(&self) -> &'static str {
        if self.is_one { "is" } else { "are" }
    }

    fn has(&self, cordoned: Option<bool>) -> bool {
        self.cordoned.contains(&cordoned)
    }

    fn back(&self) -> String {
        let takes = if self.is_one { "takes" } else { "take" };
        let state = match self.cordoned.iter().filter(|now| **now == Some(true)).count() {
            0 if self.has(None) => String::new(),
            0 => format!(" and {takes} pods again"),
            all if all == self.cordoned.len() => ", still cordoned as before".to_owned(),
            some => format!(", {some} of them still cordoned as before"),
        };
        format!("{} {} Ready{}{state}", self.nodes, self.is(), self.with)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.rules().name)
    }
}

impl Serialize for Kind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.rules().name)
    }
}

impl<'de> Deserialize<'de> for Kind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let known = Self::ALL.iter().find(|kind| kind.rules().name == name);
        known.copied().ok_or_else(|| serde::de::Error::custom(format!("there is no kind of run {name:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_read_again_as_it_was_stored() {
        for kind in Kind::ALL {
            let stored = serde_json::to_string(kind).expect("a name");
            assert_eq!(serde_json::from_str::<Kind>(&stored).ok(), Some(*kind), "{stored}");
        }
        assert_eq!(serde_json::to_string(&Kind::PowerOff).ok().as_deref(), Some("\"power-off\""));
    }
}
