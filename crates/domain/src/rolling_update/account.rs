//! Machine-readable status and final report of a rolling update. The serialized field names are stable.

use super::phase::{Role, TurnPhase};
use super::{Aim, BlockingBudget, Estimate, PodTally, RollEnd, RollPace, RollStage, RollingUpdate};
use crate::ids::NodeName;
use crate::time::{Stamp, seconds};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The progress of the nodes that have one role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct RoleCount {
    pub role: Role,
    pub done: usize,
    pub total: usize,
}

/// The status and timings of one node.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct NodeAccount {
    pub node: NodeName,
    pub role: Role,
    pub phase: TurnPhase,
    pub since: Stamp,
    /// The numbers of evicted and total pods. Set only while the node is cordoned or draining and its pods are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<(u64, u64)>,
    pub waits_for: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub block: Option<BlockingBudget>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<NodeName>,
    /// The duration of the node's current or last update, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took: Option<Secs>,
    /// The time spent in each phase, in seconds.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub phases: BTreeMap<TurnPhase, Secs>,
    /// The time spent blocked by a PDB, in seconds.
    #[serde(with = "seconds")]
    pub blocked: Duration,
}

/// A duration that is serialized as a number of seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Secs(#[serde(with = "seconds")] pub Duration);

/// The current status of a rolling update.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RollingStatus {
    pub is_roll: bool,
    pub aim: Aim,
    pub driver: Option<String>,
    pub counts: Vec<RoleCount>,
    pub done: usize,
    pub total: usize,
    /// The nodes being updated.
    pub now: Vec<NodeAccount>,
    /// The nodes that have not been updated yet.
    pub next: Vec<NodeName>,
    pub failed: Vec<NodeAccount>,
    pub pace: RollPace,
    /// Unready system-critical pods on nodes that are not being updated. They may delay the next node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unwell: Vec<String>,
    /// The estimated end. If it is absent, `no_estimate` gives the reason.
    pub estimate: Option<Estimate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_estimate: Option<String>,
    pub pods_before: Option<PodTally>,
    pub pods: Option<PodTally>,
}

/// The final report of a rolling update.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RollingReport {
    pub how: RollEnd,
    pub text: String,
    pub began: Stamp,
    pub ended: Stamp,
    #[serde(with = "seconds")]
    pub took: Duration,
    pub aim: Aim,
    pub driver: Option<String>,
    pub counts: Vec<RoleCount>,
    /// The median and 90th percentile of the node update time in seconds, excluding time blocked by a PDB.
    pub turn: Option<(Secs, Secs)>,
    /// The median and 90th percentile of the interval between node updates, in seconds.
    pub interval: Option<(Secs, Secs)>,
    pub nodes: Vec<NodeAccount>,
    pub pods_before: Option<PodTally>,
    pub pods: Option<PodTally>,
}

impl RollingUpdate {
    fn node_account(&self, track: &super::Track, now: Stamp) -> NodeAccount {
        let moves = matches!(track.phase, TurnPhase::Cordoned | TurnPhase::Draining);
        let mut phases: BTreeMap<TurnPhase, Secs> =
            track.spent.iter().map(|(phase, span)| (*phase, Secs(*span))).collect();
        if track.phase.is_in_turn() {
            let open = track.in_phase(now);
            phases.entry(track.phase).or_insert(Secs(Duration::ZERO)).0 += open;
        }
        NodeAccount {
            node: track.name.clone(),
            role: track.role,
            phase: track.phase,
            since: track.since,
            pods: (moves && track.load.is_known).then(|| (track.load.gone(), track.load.total)),
            waits_for: self.waits_for(track, now),
            block: track.load.block.clone().filter(|_| moves),
            replaces: track.replaces.clone(),
            took: track.turn_span(now).map(Secs),
            phases,
            blocked: track.blocked_span(now),
        }
    }

    /// Returns the status at `now`.
    pub fn status(&self, now: Stamp) -> RollingStatus {
        let (done, total) = self.progress();
        let accounts = |tracks: Vec<&super::Track>| {
            tracks.into_iter().map(|track| self.node_account(track, now)).collect::<Vec<_>>()
        };
        let estimate = self.estimate(now);
        let no_estimate = estimate.as_ref().err().cloned();
        RollingStatus {
            is_roll: self.is_roll(),
            aim: self.aim.clone(),
            driver: self.driver.clone(),
            counts: self.counts(),
            done,
            total,
            now: accounts(self.at_work()),
            next: self.in_phase(TurnPhase::Waiting).into_iter().map(|track| track.name.clone()).collect(),
            failed: accounts(self.in_phase(TurnPhase::Failed)),
            pace: self.pace(now),
            unwell: self.unwell.clone(),
            estimate: estimate.ok(),
            no_estimate,
            pods_before: self.before.clone(),
            pods: self.pods.clone(),
        }
    }

    /// Returns the final report, or `None` if the update has not ended.
    pub fn account(&self) -> Option<RollingReport> {
        let RollStage::Ended { began, at, how } = self.stage else { return None };
        let secs = |(median, slow): (Duration, Duration)| (Secs(median), Secs(slow));
        Some(RollingReport {
            how,
            text: self.ending(),
            began,
            ended: at,
            took: at.since(began),
            aim: self.aim.clone(),
            driver: self.driver.clone(),
            counts: self.counts(),
            turn: self.usual_turn().map(secs),
            interval: self.interval(None).map(secs),
            nodes: self.members().into_iter().map(|track| self.node_account(track, at)).collect(),
            pods_before: self.before.clone(),
            pods: self.pods.clone(),
        })
    }
}
