//! The nodes that an autoscaler is adding or removing. That is routine, and no fault.

use crate::base::time::Stamp;
use crate::cluster::node::{NodeRow, Readiness};
use std::time::Duration;

/// How long a new node may take from its registration until it is Ready.
pub const NODE_START_TIME: Duration = Duration::from_mins(3);
/// The kubelet writes its first status when it registers, by its own clock.
const REGISTRATION_SLACK: Duration = Duration::from_secs(10);
const REMOVAL_TAINTS: [&str; 3] =
    ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted", "karpenter.sh/disruption"];

/// Returns whether a taint with this key means that an autoscaler has begun to remove its node.
pub(crate) fn is_removal_taint(key: &str) -> bool {
    REMOVAL_TAINTS.contains(&key)
}

impl NodeRow {
    /// Returns whether the node is a worker that has just registered, and has not been Ready yet.
    pub fn is_starting(&self, now: Stamp) -> bool {
        let (Some(created), Some(since)) = (self.created, self.ready_since) else { return false };
        self.readiness == Readiness::NotReady
            && !self.is_control_plane()
            && since.since(created) <= REGISTRATION_SLACK
            && now.since(created) < NODE_START_TIME
    }

    /// Returns whether an autoscaler has begun to remove the node.
    pub fn is_being_removed(&self) -> bool {
        self.taints.iter().filter_map(|taint| taint.split([':', '=']).next()).any(is_removal_taint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_worker_that_was_never_ready_is_starting() {
        let at = |seconds: i64| Stamp(seconds * 1000);
        let new = NodeRow {
            readiness: Readiness::NotReady,
            created: Some(at(0)),
            ready_since: Some(at(1)),
            ..NodeRow::placeholder("w".into())
        };
        assert!(new.is_starting(at(170)) && !new.is_starting(at(180)));
        assert!(!NodeRow { ready_since: Some(at(90)), ..new.clone() }.is_starting(at(100)));
        assert!(!NodeRow { readiness: Readiness::Unknown, ..new.clone() }.is_starting(at(100)));
        assert!(!NodeRow { roles: vec!["control-plane".into()], ..new }.is_starting(at(100)));
    }
}
