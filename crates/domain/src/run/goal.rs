//! What the finished steps of a run claim about a node, and whether the node shows it.

use crate::base::failure::Failure;
use crate::base::ids::{NodeName, PodKey, RunId};
use crate::base::text::{abbreviate, pluralize};
use crate::base::time::Stamp;
use crate::base::version::Version;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::{PodClass, classify};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const MAX_NAMED_PODS: usize = 3;

/// How the cluster differed from a run's goal when the run ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GoalReport {
    /// Why the run has failed although none of its steps has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// What others have done since to the nodes that the run had finished.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
    /// Those of these nodes that are deleted or down.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<NodeName>,
    /// What the user should know, although it is no warning, such as what an autoscaler has done to the nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The nodes that were deleted from a cluster with an autoscaler.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub scaled_down: BTreeSet<NodeName>,
}

/// A way in which the cluster differs from what a step has left.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Deviation {
    /// The result is gone, or has never existed.
    Unmet(String),
    /// Someone has replaced or serviced a node that a roll had finished. That roll has done its part, but a
    /// new request cannot count on it.
    Superseded(String),
    /// The result still counts.
    Remark(String),
    /// Like `Remark`, for a node that is deleted or down, whose state the result must not claim.
    Lost(NodeName, String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeClaim {
    /// Every other claim includes this one.
    SameMachine,
    Cordoned,
    /// It runs no pod that the drain should have removed.
    Empty,
    /// Like `Empty`, for a drain that may have been allowed to leave pods. An unbroken cordon is sufficient.
    NoNewPods,
    Schedulable,
    /// It does not have this run's cordon.
    Released,
    Ready,
    BootedSince(String),
    Runs(Version),
}

/// What a run has recorded about one of its nodes.
pub struct NodeGoal<'a> {
    pub name: &'a NodeName,
    /// `None` if it is unknown, or if the run may have replaced the node.
    pub uid: Option<&'a str>,
    /// The node before the run.
    pub initial: Option<&'a super::state_diff::NodeSnapshot>,
    /// The run and its node runs.
    pub runs: &'a BTreeSet<RunId>,
    /// Whether a node run has already verified the node, and its roll has continued with others.
    pub is_finished_by_roll: bool,
}

impl NodeGoal<'_> {
    /// Compares `claim` with the Node object. For its pods, see [`Self::needs_pods`].
    pub fn judge(&self, claim: &NodeClaim, row: Option<&NodeRow>) -> Option<Deviation> {
        let name = self.name;
        let lost = |text: &str| Some(Deviation::Lost(name.clone(), format!("{name} {text}")));
        // An autoscaler removes an empty node.
        let Some(row) = row else { return lost("has since been deleted") };
        if self.uid.is_some_and(|uid| uid != row.uid) {
            let text = format!("{name} has been replaced by a new node with the same name");
            return Some(if self.is_finished_by_roll {
                Deviation::Superseded(text)
            } else {
                Deviation::Unmet(text)
            });
        }

        let unmet = |text: &str| Some(Deviation::Unmet(format!("{name} {text}")));
        let remark = |text: &str| Some(Deviation::Remark(format!("{name} {text}")));
        match claim {
            NodeClaim::Cordoned if !row.cordoned && self.is_finished_by_roll && self.is_serviced(row) => {
                Some(Deviation::Superseded(format!("{name} has since been serviced and is schedulable")))
            }
            NodeClaim::Cordoned if !row.cordoned => unmet("is no longer cordoned"),
            NodeClaim::Schedulable if row.cordoned => unmet("is cordoned again"),
            // The user may have skipped the uncordon of a node run, which the roll lists as remaining.
            NodeClaim::Released if self.has_own_cordon(row) && self.is_finished_by_roll => None,
            NodeClaim::Released if self.has_own_cordon(row) => unmet("is still cordoned by this run"),
            NodeClaim::Released if row.cordoned && !self.was_cordoned() => {
                remark("has since been cordoned by another user or tool")
            }
            NodeClaim::Ready if !row.is_ready() && self.is_finished_by_roll => lost("is not Ready now"),
            NodeClaim::Ready if !row.is_ready() => unmet("is not Ready"),
            NodeClaim::BootedSince(boot) if row.boot_id == *boot => unmet("still has its old boot ID"),
            NodeClaim::Runs(target)
                if Version::parse_lenient(&row.version).is_none_or(|now| now < *target) =>
            {
                unmet(&format!("runs {} instead of {target}", row.version))
            }
            NodeClaim::SameMachine
            | NodeClaim::Cordoned
            | NodeClaim::Empty
            | NodeClaim::NoNewPods
            | NodeClaim::Schedulable
            | NodeClaim::Released
            | NodeClaim::Ready
            | NodeClaim::BootedSince(_)
            | NodeClaim::Runs(_) => None,
        }
    }

    /// Returns whether `claim` must also be compared with the node's pods. Without the cordon, that is the
    /// deviation.
    pub fn needs_pods(&self, claim: &NodeClaim, row: &NodeRow) -> bool {
        let is_unbroken = self.has_own_cordon(row) || self.was_cordoned();
        row.cordoned && (*claim == NodeClaim::Empty || *claim == NodeClaim::NoNewPods && !is_unbroken)
    }

    fn was_cordoned(&self) -> bool {
        self.initial.is_some_and(|initial| initial.cordoned)
    }

    fn has_own_cordon(&self, row: &NodeRow) -> bool {
        let note = row.cordon.as_ref().filter(|note| row.cordoned && note.prior_cordoned != Some(true));
        note.and_then(|note| note.run.as_ref()).is_some_and(|run| self.runs.contains(run))
    }

    fn is_serviced(&self, row: &NodeRow) -> bool {
        self.initial.is_some_and(|initial| {
            initial.boot_id != row.boot_id || !initial.version.is_empty() && initial.version != row.version
        })
    }
}

/// Returns the deviation if `node` runs a pod that a drain with `options` removes, and the user has not skipped.
pub fn judge_pods(
    node: &NodeName,
    pods: &[PodRow],
    options: &DrainOptions,
    skipped: &BTreeSet<PodKey>,
    now: Stamp,
) -> Option<Deviation> {
    let must_leave = |pod: &&PodRow| {
        // The drain has measured the time by the cluster's clock.
        let is_not_awaited = pod.deleting.is_some() && !options.skip_wait_for_delete.is_zero();
        let may_return = pod.is_daemon() || pod.is_pitstop() || pod.tolerates_cordon;
        if is_not_awaited || may_return || pod.is_finished() || skipped.contains(&pod.key) {
            return false;
        }
        !matches!(classify(pod, options, true, now), PodClass::Skip(_))
    };

    let keys: Vec<&PodKey> = pods.iter().filter(must_leave).map(|pod| &pod.key).collect();
    if keys.is_empty() {
        return None;
    }
    let count = pluralize(keys.len(), "pod");
    Some(Deviation::Unmet(format!(
        "{node} is not empty, and runs {count} ({})",
        abbreviate(keys, MAX_NAMED_PODS)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::node::{self, CordonNote, Readiness};
    use crate::cluster::pod::{PodPhase, sample};
    use crate::run::state_diff::NodeSnapshot;
    use std::time::Duration;

    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum Found {
        Met,
        Unmet,
        Superseded,
        Remark,
        Lost,
    }

    fn schedulable() -> NodeRow {
        NodeRow { boot_id: "old".into(), ..node::sample() }
    }

    fn cordoned_by(run: &str, prior_cordoned: bool) -> NodeRow {
        let prior_cordoned = Some(prior_cordoned);
        let note = CordonNote {
            run: Some(run.into()),
            holder: "ann".into(),
            since: None,
            reason: None,
            prior_cordoned,
        };
        NodeRow { cordoned: true, cordon: Some(note), ..schedulable() }
    }

    /// Calls `check` with the goal of the run `own`, which has found the node as `before`.
    fn with_goal<T>(before: &NodeRow, is_finished_by_roll: bool, check: impl FnOnce(NodeGoal<'_>) -> T) -> T {
        let NodeRow { name, uid, cordoned, boot_id, version, .. } = before.clone();
        let initial = NodeSnapshot { uid, cordoned, is_ready: true, boot_id, version, pods: None };
        let runs = ["own".into()].into();
        check(NodeGoal {
            name: &name,
            uid: Some(&before.uid),
            initial: Some(&initial),
            runs: &runs,
            is_finished_by_roll,
        })
    }

    fn judge(before: &NodeRow, is_finished_by_roll: bool, claim: &NodeClaim, row: Option<&NodeRow>) -> Found {
        match with_goal(before, is_finished_by_roll, |goal| goal.judge(claim, row)) {
            None => Found::Met,
            Some(Deviation::Unmet(_)) => Found::Unmet,
            Some(Deviation::Superseded(_)) => Found::Superseded,
            Some(Deviation::Remark(_)) => Found::Remark,
            Some(Deviation::Lost(..)) => Found::Lost,
        }
    }

    #[test]
    fn each_claim_is_compared_with_the_node() {
        use Found::{Lost, Met, Remark, Superseded, Unmet};
        let running = |version: &str| NodeRow { version: version.into(), ..schedulable() };
        let rebooted = || NodeRow { boot_id: "new".into(), ..schedulable() };
        let upgraded = || NodeClaim::Runs(Version::parse_lenient("v1.35.1").unwrap());

        // The results for a run of its own, and for a node that a roll has finished.
        let cases = [
            (NodeClaim::SameMachine, rebooted(), [Met, Met]),
            (NodeClaim::SameMachine, NodeRow { uid: "other".into(), ..schedulable() }, [Unmet, Superseded]),
            (NodeClaim::Cordoned, cordoned_by("other", false), [Met, Met]),
            (NodeClaim::Cordoned, schedulable(), [Unmet, Unmet]),
            (NodeClaim::Cordoned, rebooted(), [Unmet, Superseded]),
            (NodeClaim::Cordoned, running("v1.35.1"), [Unmet, Superseded]),
            (NodeClaim::Schedulable, schedulable(), [Met, Met]),
            (NodeClaim::Schedulable, cordoned_by("other", false), [Unmet, Unmet]),
            (NodeClaim::Released, NodeRow { cordoned: false, ..cordoned_by("own", false) }, [Met, Met]),
            (NodeClaim::Released, cordoned_by("own", false), [Unmet, Met]),
            (NodeClaim::Released, cordoned_by("other", false), [Remark, Remark]),
            (NodeClaim::Ready, schedulable(), [Met, Met]),
            (NodeClaim::Ready, NodeRow { readiness: Readiness::NotReady, ..schedulable() }, [Unmet, Lost]),
            (NodeClaim::Ready, NodeRow { readiness: Readiness::Unknown, ..schedulable() }, [Unmet, Lost]),
            (NodeClaim::BootedSince("old".into()), rebooted(), [Met, Met]),
            (NodeClaim::BootedSince("old".into()), schedulable(), [Unmet, Unmet]),
            (upgraded(), running("v1.35.0"), [Unmet, Unmet]),
            (upgraded(), running(""), [Unmet, Unmet]),
            (upgraded(), running("v1.35.1"), [Met, Met]),
            (upgraded(), running("v1.35.2"), [Met, Met]),
        ];
        for (index, (claim, row, expected)) in cases.into_iter().enumerate() {
            let found = [false, true].map(|by_roll| judge(&schedulable(), by_roll, &claim, Some(&row)));
            assert_eq!(found, expected, "{index}: {claim:?}");
            assert_eq!(judge(&schedulable(), false, &claim, None), Lost);
        }

        let earlier = cordoned_by("other", false);
        assert_eq!(judge(&earlier, false, &NodeClaim::Released, Some(&cordoned_by("own", true))), Met);
    }

    #[test]
    fn only_an_unbroken_cordon_proves_that_no_pod_has_arrived() {
        let foreign = || cordoned_by("other", false);
        let cases = [
            (schedulable(), cordoned_by("own", false), [true, false, false]),
            (schedulable(), foreign(), [true, true, false]),
            (foreign(), foreign(), [true, false, false]),
            (schedulable(), schedulable(), [false, false, false]),
        ];
        for (index, (before, row, expected)) in cases.into_iter().enumerate() {
            let claims = [NodeClaim::Empty, NodeClaim::NoNewPods, NodeClaim::Cordoned];
            let found = with_goal(&before, false, |goal| claims.map(|claim| goal.needs_pods(&claim, &row)));
            assert_eq!(found, expected, "{index}");
        }
    }

    #[test]
    fn pod_that_may_stay_excuses_no_other() {
        let web = |name: &str| sample("shop", name);
        let skipped = [web("skipped").key].into();
        let is_empty = |pods: &[PodRow], options: &DrainOptions| {
            judge_pods(&"worker-1".into(), pods, options, &skipped, Stamp(0)).is_none()
        };
        let usual = DrainOptions::default();

        let mut daemon = web("agent");
        daemon.owner.as_mut().unwrap().kind = "DaemonSet".into();
        let staying = [
            daemon,
            web("skipped"),
            web("tolerant").with_spec(|spec| spec.tolerates_cordon = true),
            PodRow { phase: PodPhase::Succeeded, ..web("done") },
            PodRow { mirror: true, ..web("static") },
        ];
        assert!(is_empty(&staying, &usual));

        let terminating = PodRow { deleting: Some(Stamp(0)), ..web("a") };
        let mut namesake = web("skipped");
        namesake.key.uid = "new".into();
        for left in
            [web("a"), PodRow { has_ready_condition: false, ..web("a") }, terminating.clone(), namesake]
        {
            assert!(!is_empty(&[&staying[..], std::slice::from_ref(&left)].concat(), &usual), "{left:?}");
        }

        let impatient = DrainOptions { skip_wait_for_delete: Duration::from_mins(1), ..usual.clone() };
        assert!(is_empty(&[terminating], &impatient) && !is_empty(&[web("a")], &impatient));
        assert!(is_empty(&[web("a")], &DrainOptions { pod_selector: "app=other".into(), ..usual }));
    }
}
