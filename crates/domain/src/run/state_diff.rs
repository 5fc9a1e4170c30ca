//! Compares the state before a run with the state after it. Both are read from the cluster.

use super::leftover::ObjectReading;
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::temporary_change::TemporaryChange;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state of one node before or after a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSnapshot {
    /// `metadata.uid`.
    pub uid: String,
    /// `spec.unschedulable`.
    pub cordoned: bool,
    pub is_ready: bool,
    pub boot_id: String,
    /// The kubelet version. Empty in older journals, which did not record it.
    #[serde(default)]
    pub version: String,
    /// The number of pods on the node, or `None` if they were not counted.
    pub pods: Option<usize>,
}

/// The state of a run's nodes and the maintenance lock at one point in time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateSnapshot {
    pub at: Stamp,
    /// The UID of `kube-system`. It is empty if it could not be read, and in journals up to 0.6.0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster_uid: String,
    /// The nodes of the run that exist.
    pub nodes: BTreeMap<NodeName, NodeSnapshot>,
    /// The maintenance lock, or `None` if it was not read.
    pub lock: Option<LockSnapshot>,
}

/// The observed state of the maintenance lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockSnapshot {
    Free,
    /// The lock is held by this `user@host`.
    Held(String),
}

/// The value of one property before and after a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateDiff {
    /// The object and property, such as `cp-1 scheduling`.
    pub what: String,
    /// The value before the run.
    pub found: String,
    /// The value after the run.
    pub left: String,
    /// Whether the run was meant to change the property.
    #[serde(default)]
    pub is_expected: bool,
}

/// The node properties that a run is meant to change.
#[derive(Debug, Clone, Copy, Default)]
pub struct IntendedChanges {
    pub boots: bool,
    pub replaces: bool,
    pub cordons: bool,
    pub upgrades: bool,
    /// Whether it continues the work of another process, and so lifts that one's cordon and takes its lock.
    pub inherits: bool,
}

impl StateDiff {
    fn new(what: impl Into<String>, found: impl Into<String>, left: impl Into<String>) -> Self {
        Self { what: what.into(), found: found.into(), left: left.into(), is_expected: false }
    }

    pub fn is_unchanged(&self) -> bool {
        self.found == self.left
    }

    /// Describes the property with its old and new values.
    pub fn describe(&self) -> String {
        if self.is_unchanged() {
            format!("{}: {} (unchanged)", self.what, self.left)
        } else {
            format!("{}: was {}, now {}", self.what, self.found, self.left)
        }
    }
}

/// The placeholder for a value that could not be read.
const UNKNOWN: &str = "unknown";

/// Compares each property of `nodes` before and after a run. A value that could not be read is shown as unknown
/// instead of being assumed unchanged.
pub fn compare_nodes(
    nodes: &[NodeName],
    found: Option<&StateSnapshot>,
    left: Option<&StateSnapshot>,
    intended: IntendedChanges,
) -> Vec<StateDiff> {
    let mut diffs = Vec::new();
    for name in nodes {
        let before = found.map(|found| found.nodes.get(name));
        let after = left.map(|left| left.nodes.get(name));
        let format_pair = |property: fn(&NodeSnapshot) -> String| {
            let format_node = |node: Option<Option<&NodeSnapshot>>| match node {
                None => UNKNOWN.to_owned(),
                Some(None) => "not found".to_owned(),
                Some(Some(node)) => property(node),
            };
            (format_node(before), format_node(after))
        };

        let is_known = matches!((before, after), (Some(Some(_)), Some(Some(_))));
        let mut add = |what: &str, is_intended: bool, property: fn(&NodeSnapshot) -> String| {
            let (found, left) = format_pair(property);
            let difference = StateDiff::new(format!("{name} {what}"), found, left);
            diffs.push(StateDiff { is_expected: is_intended && is_known, ..difference });
        };

        let is_replaced = matches!((before, after), (Some(Some(a)), Some(Some(b))) if a.uid != b.uid);
        if is_replaced {
            add("object", intended.replaces, |node| format!("uid {}", node.uid));
        }

        let scheduling =
            |node: &NodeSnapshot| if node.cordoned { "cordoned" } else { "schedulable" }.to_owned();
        let is_cordoned = after.flatten().is_some_and(|node| node.cordoned);
        add("scheduling", if is_cordoned { intended.cordons } else { intended.inherits }, scheduling);

        let is_recovered =
            (intended.boots || intended.replaces) && after.flatten().is_some_and(|node| node.is_ready);
        add("condition", is_recovered, |node| if node.is_ready { "Ready" } else { "not Ready" }.to_owned());
        add("boot", intended.boots, |node| node.boot_id.clone());

        let has_version = before.flatten().is_none_or(|node| !node.version.is_empty());
        if has_version {
            add("version", intended.upgrades, |node| node.version.clone());
        }

        let is_counted =
            |node: Option<Option<&NodeSnapshot>>| node.flatten().is_some_and(|node| node.pods.is_some());
        if is_counted(before) || is_counted(after) {
            // The pod count may change, but the change is expected only if both counts are known.
            add("pods", is_counted(before) && is_counted(after), |node| {
                node.pods.map_or_else(|| UNKNOWN.to_owned(), |pods| pods.to_string())
            });
        }
    }
    diffs
}

/// Compares `nodes` and the maintenance lock.
pub fn compare(
    nodes: &[NodeName],
    found: Option<&StateSnapshot>,
    left: Option<&StateSnapshot>,
    intended: IntendedChanges,
) -> Vec<StateDiff> {
    let mut diffs = compare_nodes(nodes, found, left, intended);
    let lock = |found: Option<&StateSnapshot>| match found.and_then(|found| found.lock.as_ref()) {
        None => UNKNOWN.to_owned(),
        Some(LockSnapshot::Free) => "free".to_owned(),
        Some(LockSnapshot::Held(holder)) => format!("held by {holder}"),
    };
    if [found, left].into_iter().flatten().any(|found| found.lock.is_some()) {
        // A run that takes over the lock of a stopped one is meant to release it.
        let is_expected = match [found, left].map(|state| state.and_then(|state| state.lock.as_ref())) {
            [Some(LockSnapshot::Held(_)), Some(LockSnapshot::Free)] => true,
            [Some(LockSnapshot::Held(_)), Some(LockSnapshot::Held(_))] => intended.inherits,
            _ => false,
        };
        diffs.push(StateDiff { is_expected, ..StateDiff::new("maintenance lock", lock(found), lock(left)) });
    }
    diffs
}

/// Compares the original value of a temporary change with the current one. `now` is `None` if the object
/// could not be read.
pub fn compare_reverted(change: &TemporaryChange, now: Option<&ObjectReading>) -> StateDiff {
    let now = now.map_or_else(|| UNKNOWN.to_owned(), ObjectReading::describe);
    StateDiff::new(change.title(), change.describe_original(), now)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(cordoned: bool, boot: &str, lock: Option<&str>) -> StateSnapshot {
        let node = NodeSnapshot {
            uid: "u1".into(),
            cordoned,
            is_ready: true,
            boot_id: boot.into(),
            version: "v1.34.2".into(),
            pods: Some(3),
        };
        let held = lock.map_or(LockSnapshot::Free, |holder| LockSnapshot::Held(holder.to_owned()));
        StateSnapshot { nodes: [("cp-1".into(), node)].into(), lock: Some(held), ..StateSnapshot::default() }
    }

    #[test]
    fn separates_changed_from_unchanged_properties() {
        let found = snapshot(false, "b1", None);
        let left = snapshot(false, "b2", None);
        let diffs = compare(&["cp-1".into()], Some(&found), Some(&left), IntendedChanges::default());
        let changed: Vec<String> =
            diffs.iter().filter(|diff| !diff.is_unchanged()).map(StateDiff::describe).collect();
        assert_eq!(changed, ["cp-1 boot: was b1, now b2"]);
        assert!(diffs.iter().any(|diff| diff.describe() == "cp-1 scheduling: schedulable (unchanged)"));
        let boots = IntendedChanges { boots: true, ..IntendedChanges::default() };
        let diffs = compare(&["cp-1".into()], Some(&found), Some(&left), boots);
        assert!(
            diffs.iter().all(|diff| diff.is_unchanged() || diff.is_expected),
            "a reboot is for another boot"
        );
    }

    #[test]
    fn releasing_an_inherited_lock_is_expected() {
        let held = snapshot(false, "b1", Some("ann@desk"));
        let free = snapshot(false, "b1", None);
        let lock = |found, left| compare(&[], Some(found), Some(left), IntendedChanges::default()).remove(0);
        assert!(lock(&held, &free).is_expected);
        assert!(!lock(&free, &held).is_expected);
    }

    #[test]
    fn only_a_run_that_inherits_is_meant_to_lift_a_cordon_or_change_the_holder() {
        let found = snapshot(true, "b1", Some("ann@desk"));
        let left = snapshot(false, "b1", Some("bob@desk"));
        for (inherits, expected) in [(true, 0), (false, 2)] {
            let intended = IntendedChanges { inherits, ..IntendedChanges::default() };
            let diffs = compare(&["cp-1".into()], Some(&found), Some(&left), intended);
            assert_eq!(
                diffs.iter().filter(|diff| !diff.is_unchanged() && !diff.is_expected).count(),
                expected
            );
        }
    }

    #[test]
    fn snapshot_round_trips_through_json() {
        for lock in [None, Some("ann@desk")] {
            let found = snapshot(false, "b1", lock);
            let text = serde_json::to_string(&found).expect("JSON");
            assert_eq!(serde_json::from_str::<StateSnapshot>(&text).expect("a reading"), found, "{text}");
        }
    }

    #[test]
    fn unread_state_is_never_unchanged() {
        let left = snapshot(true, "b1", Some("ann@desk"));
        let all =
            IntendedChanges { boots: true, replaces: true, cordons: true, upgrades: true, inherits: true };
        for (before, after) in [(None, Some(&left)), (Some(&left), None)] {
            let diffs = compare(&["cp-1".into()], before, after, all);
            assert!(diffs.iter().all(|diff| !diff.is_unchanged() && !diff.is_expected), "{diffs:?}");
        }
        let gone = StateSnapshot::default();
        let diffs = compare(&["cp-1".into()], Some(&left), Some(&gone), all);
        assert!(diffs[0].describe().ends_with("now not found"), "{:?}", diffs[0]);
    }

    #[test]
    fn only_intended_changes_are_expected() {
        let found = snapshot(false, "b1", None);
        let node = |change: fn(&mut NodeSnapshot)| {
            let mut left = snapshot(false, "b2", None);
            left.nodes.values_mut().for_each(change);
            left
        };

        let unexpected = |left: &StateSnapshot, intended: IntendedChanges| -> Vec<String> {
            let diffs = compare(&["cp-1".into()], Some(&found), Some(left), intended);
            diffs
                .iter()
                .filter(|diff| !diff.is_unchanged() && !diff.is_expected)
                .map(StateDiff::describe)
                .collect()
        };

        let boots = IntendedChanges { boots: true, ..IntendedChanges::default() };
        assert_eq!(unexpected(&node(|node| node.pods = Some(1)), boots), [""; 0]);
        assert_eq!(unexpected(&node(|node| node.pods = None), boots), ["cp-1 pods: was 3, now unknown"]);
        assert_eq!(
            unexpected(&node(|node| node.is_ready = false), boots),
            ["cp-1 condition: was Ready, now not Ready"]
        );

        let recovery =
            compare(&["cp-1".into()], Some(&node(|node| node.is_ready = false)), Some(&found), boots);
        assert!(recovery.iter().all(|diff| diff.is_unchanged() || diff.is_expected), "{recovery:?}");

        let replaced = unexpected(&node(|node| node.uid = "u2".into()), boots);
        assert_eq!(replaced, ["cp-1 object: was uid u1, now uid u2"]);
        assert_eq!(unexpected(&node(|_| {}), IntendedChanges::default()), ["cp-1 boot: was b1, now b2"]);
    }
}
