//! Compares the state before a run with the state after it. Both are read from the cluster.

use super::change::TemporaryChange;
use super::ids::NodeName;
use super::open_change::ObjectReading;
use super::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state of one node before or after a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundNode {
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
pub struct FoundState {
    pub at: Stamp,
    /// The nodes of the run that exist.
    pub nodes: BTreeMap<NodeName, FoundNode>,
    /// The maintenance lock, or `None` if it was not read.
    #[serde(default)]
    pub lock: Option<FoundLock>,
}

/// The observed state of the maintenance lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FoundLock {
    Free,
    /// The lock is held by this `user@host`.
    Held(String),
}

/// The value of one property before and after a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftDifference {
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
}

impl LeftDifference {
    fn new(what: impl Into<String>, found: impl Into<String>, left: impl Into<String>) -> Self {
        Self { what: what.into(), found: found.into(), left: left.into(), is_expected: false }
    }

    pub fn is_same(&self) -> bool {
        self.found == self.left
    }

    /// Describes the property with its old and new values.
    pub fn words(&self) -> String {
        if self.is_same() {
            format!("{}: {}, as found", self.what, self.left)
        } else {
            format!("{}: was {}, is {}", self.what, self.found, self.left)
        }
    }
}

/// The placeholder for a value that could not be read.
const UNKNOWN: &str = "unknown";

/// Compares each property before and after a run. A value that could not be read is shown as unknown instead of being
/// assumed unchanged.
pub fn compare(
    nodes: &[NodeName],
    found: Option<&FoundState>,
    left: Option<&FoundState>,
    purpose: IntendedChanges,
) -> Vec<LeftDifference> {
    let mut list = Vec::new();
    for name in nodes {
        let before = found.map(|found| found.nodes.get(name));
        let after = left.map(|left| left.nodes.get(name));
        let words = |of: fn(&FoundNode) -> String| {
            let say = |node: Option<Option<&FoundNode>>| match node {
                None => UNKNOWN.to_owned(),
                Some(None) => "not there".to_owned(),
                Some(Some(node)) => of(node),
            };
            (say(before), say(after))
        };
        let is_known = matches!((before, after), (Some(Some(_)), Some(Some(_))));
        let mut add = |what: &str, is_meant: bool, of: fn(&FoundNode) -> String| {
            let (found, left) = words(of);
            let difference = LeftDifference::new(format!("{name} {what}"), found, left);
            list.push(LeftDifference { is_expected: is_meant && is_known, ..difference });
        };
        let is_another = matches!((before, after), (Some(Some(a)), Some(Some(b))) if a.uid != b.uid);
        if is_another {
            add("object", purpose.replaces, |node| format!("uid {}", node.uid));
        }
        let scheduling = |node: &FoundNode| if node.cordoned { "cordoned" } else { "schedulable" }.to_owned();
        let is_cordoned = after.flatten().is_some_and(|node| node.cordoned);
        add("scheduling", purpose.cordons && is_cordoned, scheduling);
        add("condition", false, |node| if node.is_ready { "Ready" } else { "not Ready" }.to_owned());
        add("boot", purpose.boots, |node| node.boot_id.clone());
        let is_noted = before.flatten().is_none_or(|node| !node.version.is_empty());
        if is_noted {
            add("version", purpose.upgrades, |node| node.version.clone());
        }
        let is_counted =
            |node: Option<Option<&FoundNode>>| node.flatten().is_some_and(|node| node.pods.is_some());
        if is_counted(before) || is_counted(after) {
            // The pod count may change, but the change is expected only if both counts are known.
            add("pods", is_counted(before) && is_counted(after), |node| {
                node.pods.map_or_else(|| UNKNOWN.to_owned(), |pods| pods.to_string())
            });
        }
    }
    let lock = |found: Option<&FoundState>| match found.and_then(|found| found.lock.as_ref()) {
        None => UNKNOWN.to_owned(),
        Some(FoundLock::Free) => "free".to_owned(),
        Some(FoundLock::Held(holder)) => format!("held by {holder}"),
    };
    if [found, left].into_iter().flatten().any(|found| found.lock.is_some()) {
        list.push(LeftDifference::new("maintenance lock", lock(found), lock(left)));
    }
    list
}

/// Compares the original value of a temporary change with the current one. `now` is `None` if the object could not be
/// read.
pub fn returned(change: &TemporaryChange, now: Option<&ObjectReading>) -> LeftDifference {
    LeftDifference::new(
        change.title(),
        change.found(),
        now.map_or_else(|| UNKNOWN.to_owned(), ObjectReading::words),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(cordoned: bool, boot: &str, lock: Option<&str>) -> FoundState {
        let node = FoundNode {
            uid: "u1".into(),
            cordoned,
            is_ready: true,
            boot_id: boot.into(),
            version: "v1.34.2".into(),
            pods: Some(3),
        };
        let held = lock.map_or(FoundLock::Free, |holder| FoundLock::Held(holder.to_owned()));
        FoundState { at: Stamp(0), nodes: [("cp-1".into(), node)].into(), lock: Some(held) }
    }

    #[test]
    fn what_is_as_found_is_told_apart_from_what_is_not() {
        let (found, left) = (reading(false, "b1", None), reading(false, "b2", None));
        let list = compare(&["cp-1".into()], Some(&found), Some(&left), IntendedChanges::default());
        let changed: Vec<String> =
            list.iter().filter(|one| !one.is_same()).map(LeftDifference::words).collect();
        assert_eq!(changed, ["cp-1 boot: was b1, is b2"]);
        assert!(list.iter().any(|one| one.words() == "cp-1 scheduling: schedulable, as found"));
        let boots = IntendedChanges { boots: true, ..IntendedChanges::default() };
        let list = compare(&["cp-1".into()], Some(&found), Some(&left), boots);
        assert!(list.iter().all(|one| one.is_same() || one.is_expected), "a reboot is for another boot");
    }

    #[test]
    fn a_reading_is_read_back_from_the_journal_as_it_was() {
        for lock in [None, Some("ann@desk")] {
            let found = reading(false, "b1", lock);
            let text = serde_json::to_string(&found).expect("JSON");
            assert_eq!(serde_json::from_str::<FoundState>(&text).expect("a reading"), found, "{text}");
        }
    }

    #[test]
    fn what_was_not_read_is_never_the_same() {
        let left = reading(true, "b1", Some("ann@desk"));
        let all = IntendedChanges { boots: true, replaces: true, cordons: true, upgrades: true };
        for (before, after) in [(None, Some(&left)), (Some(&left), None)] {
            let list = compare(&["cp-1".into()], before, after, all);
            assert!(list.iter().all(|one| !one.is_same() && !one.is_expected), "{list:?}");
        }
        let gone = FoundState::default();
        let list = compare(&["cp-1".into()], Some(&left), Some(&gone), all);
        assert!(list[0].words().ends_with("is not there"), "{:?}", list[0]);
    }

    #[test]
    fn only_what_the_run_was_made_for_is_expected() {
        let found = reading(false, "b1", None);
        let node = |change: fn(&mut FoundNode)| {
            let mut left = reading(false, "b2", None);
            left.nodes.values_mut().for_each(change);
            left
        };
        let surprises = |left: &FoundState, purpose: IntendedChanges| -> Vec<String> {
            let list = compare(&["cp-1".into()], Some(&found), Some(left), purpose);
            list.iter().filter(|one| !one.is_same() && !one.is_expected).map(LeftDifference::words).collect()
        };
        let boots = IntendedChanges { boots: true, ..IntendedChanges::default() };
        assert_eq!(surprises(&node(|node| node.pods = Some(1)), boots), [""; 0]);
        assert_eq!(surprises(&node(|node| node.pods = None), boots), ["cp-1 pods: was 3, is unknown"]);
        let another = surprises(&node(|node| node.uid = "u2".into()), boots);
        assert_eq!(another, ["cp-1 object: was uid u1, is uid u2"]);
        assert_eq!(surprises(&node(|_| {}), IntendedChanges::default()), ["cp-1 boot: was b1, is b2"]);
    }
}
