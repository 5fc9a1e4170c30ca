//! Machine-readable status and final report of a rolling update. The serialized field names are stable.

use crate::base::ids::NodeName;
use crate::base::time::{Stamp, seconds};
use crate::observe::impact::{AppOutage, AppRecord, NodeOutage};
use crate::observe::watched_update::nodes::phase::{NodePhase, Role};
use crate::observe::watched_update::{
    BlockingBudget, Estimate, ExpectedBlock, ExpectedLoss, PodCounts, UpdateEnd, UpdatePace, UpdateStage,
    UpdateTarget, WatchedUpdate,
};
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
pub struct NodeReport {
    pub node: NodeName,
    pub role: Role,
    pub phase: NodePhase,
    pub since: Stamp,
    /// The numbers of evicted and total pods. Set only while the node is cordoned or draining and its pods
    /// are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<(u64, u64)>,
    pub waits_for: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub block: Option<BlockingBudget>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<NodeName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<crate::observe::watched_update::NodeChange>,
    /// The duration of the node's current or last update, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took: Option<Secs>,
    /// The time spent in each phase, in seconds.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub phases: BTreeMap<NodePhase, Secs>,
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
pub struct WatchStatus {
    pub is_roll: bool,
    #[serde(rename = "aim")]
    pub target: UpdateTarget,
    pub driver: Option<String>,
    pub counts: Vec<RoleCount>,
    pub done: usize,
    pub total: usize,
    /// The nodes being updated.
    pub now: Vec<NodeReport>,
    /// The nodes that have not been updated yet.
    pub next: Vec<NodeName>,
    pub failed: Vec<NodeReport>,
    /// The nodes that have joined and not replaced a node yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub surge: Vec<NodeName>,
    pub pace: UpdatePace,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<crate::observe::watched_update::Quote>,
    /// The PDBs that will block nodes which have not been updated yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub will_block: Vec<ExpectedBlock>,
    /// The applications that will have no node or no volume there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub will_strand: Vec<ExpectedLoss>,
    /// The applications that will be down until a replacement is Ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub will_interrupt: Vec<ExpectedLoss>,
    /// The applications that are down or degraded because of the update, worst first.
    pub affected: Vec<AppOutage>,
    /// Unready system-critical pods on nodes that are not being updated. They may delay the next node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unwell: Vec<String>,
    /// The estimated end. If it is absent, `no_estimate` gives the reason.
    pub estimate: Option<Estimate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_estimate: Option<String>,
    pub pods_before: Option<PodCounts>,
    pub pods: Option<PodCounts>,
}

/// The final report of a rolling update.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct WatchReport {
    pub how: UpdateEnd,
    pub text: String,
    pub began: Stamp,
    pub ended: Stamp,
    #[serde(with = "seconds")]
    pub took: Duration,
    #[serde(rename = "aim")]
    pub target: UpdateTarget,
    pub driver: Option<String>,
    pub counts: Vec<RoleCount>,
    /// The median and 90th percentile of the node update time in seconds, excluding time blocked by a PDB.
    pub turn: Option<(Secs, Secs)>,
    /// The median and 90th percentile of the interval between node updates, in seconds.
    pub interval: Option<(Secs, Secs)>,
    pub nodes: Vec<NodeReport>,
    /// What the nodes last reported, if the update did not reach them all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<crate::observe::watched_update::Quote>,
    /// The workers that the update passed by.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<NodeName>,
    /// `None` if the pods could not be read.
    pub applications: Option<AppRecord>,
    /// The periods in which nodes were not Ready, except for their own updates, which `nodes` has.
    pub node_outages: Vec<NodeOutage>,
    /// What is unhealthy at the end, besides `applications`.
    pub faults: Vec<crate::health::closing::Fault>,
    pub unobserved: Vec<crate::observe::watched_update::UnobservedPeriod>,
    pub not_compared: Vec<&'static str>,
    /// What `--resolve` has done about each block.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<crate::observe::watched_update::assistance::Attempt>,
    pub pods_before: Option<PodCounts>,
    pub pods: Option<PodCounts>,
}

impl WatchedUpdate {
    /// Returns the status and timings of one node.
    pub fn node_report(&self, track: &crate::observe::watched_update::NodeTracker, now: Stamp) -> NodeReport {
        let is_draining = matches!(track.phase, NodePhase::Cordoned | NodePhase::Draining);
        let mut phases: BTreeMap<NodePhase, Secs> =
            track.spent.iter().map(|(phase, span)| (*phase, Secs(*span))).collect();
        if track.phase.is_unfinished() {
            let elapsed = track.time_in_phase(now);
            phases.entry(track.phase).or_insert(Secs(Duration::ZERO)).0 += elapsed;
        }

        NodeReport {
            node: track.name.clone(),
            role: track.role,
            phase: track.phase,
            since: track.since,
            pods: (is_draining && track.load.is_known).then(|| (track.load.evicted(), track.load.total)),
            waits_for: self.status_detail(track, now),
            block: track.load.block.clone().filter(|_| is_draining),
            replaces: track.replaces.clone(),
            change: track.change(),
            took: track.update_duration(now).map(Secs),
            phases,
            blocked: track.blocked_duration(now),
        }
    }

    /// Returns the status at `now`.
    pub fn status(&self, now: Stamp) -> WatchStatus {
        let (done, total) = self.progress();
        let reports = |tracks: Vec<&crate::observe::watched_update::NodeTracker>| {
            tracks.into_iter().map(|track| self.node_report(track, now)).collect::<Vec<_>>()
        };

        let (will_interrupt, will_strand) =
            self.expected_losses().iter().cloned().partition(|it| it.is_brief);
        let estimate = self.estimate(now);
        let no_estimate = estimate.as_ref().err().cloned();
        WatchStatus {
            is_roll: self.is_recognized(),
            target: self.target.clone(),
            driver: self.driver.name.clone(),
            counts: self.counts(),
            done,
            total,
            now: reports(self.fleet.active()),
            next: self
                .fleet
                .in_phase(NodePhase::Waiting)
                .into_iter()
                .map(|track| track.name.clone())
                .collect(),
            failed: reports(self.fleet.in_phase(NodePhase::Failed)),
            surge: self.fleet.surge_nodes().map(|track| track.name.clone()).collect(),
            pace: self.pace(now),
            evidence: self.quotes().to_vec(),
            will_block: self.expected_blocks().to_vec(),
            will_strand,
            will_interrupt,
            affected: self.applications().current().into_iter().cloned().collect(),
            unwell: self.census.unready_critical.clone(),
            estimate: estimate.ok(),
            no_estimate,
            pods_before: self.census.before.clone(),
            pods: self.census.current.clone(),
        }
    }

    /// Returns the final report, or `None` if the update has not ended.
    pub fn final_report(&self) -> Option<WatchReport> {
        let UpdateStage::Ended { began, at, how } = self.stage else { return None };
        let secs = |(median, p90): (Duration, Duration)| (Secs(median), Secs(p90));
        Some(WatchReport {
            how,
            text: self.describe_outcome(),
            began,
            ended: at,
            evidence: if how == UpdateEnd::Stopped { self.quotes().to_vec() } else { Vec::new() },
            took: at.since(began),
            target: self.target.clone(),
            driver: self.driver.name.clone(),
            counts: self.counts(),
            turn: self.timings.update_duration().map(secs),
            interval: self.timings.interval(None).map(secs),
            nodes: self.members().into_iter().map(|track| self.node_report(track, at)).collect(),
            applications: (!self.are_applications_unknown()).then(|| self.applications().clone()),
            node_outages: self.node_outages().cloned().collect(),
            faults: self.faults().cloned().collect(),
            unobserved: self.unobserved_periods(),
            not_compared: self.surveys.not_compared(),
            remedies: self.assistance.attempts().cloned().collect(),
            skipped: self.skipped_nodes().map(|track| track.name.clone()).collect(),
            pods_before: self.census.before.clone(),
            pods: self.census.current.clone(),
        })
    }
}
