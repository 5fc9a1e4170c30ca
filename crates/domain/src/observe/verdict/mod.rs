//! How a watched update is going, in one word with its causes. `pitstop watch` and the console both show it.
//!
//! Nothing is inferred here. This only ranks what the update has found, and omits what every drain causes.

use super::impact::{AppOutage, Prospect};
use super::timing::{POD_MOVE, QUIET};
use super::watched_update::assistance::KARPENTER_LIMIT;
use super::watched_update::{
    ExpectedBlock, NodePhase, NodeTracker, UpdateEnd, UpdatePace, UpdateStage, WatchedUpdate,
};
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::prefixed;
use crate::base::time::{Stamp, format_duration};
use crate::cluster::autoscaler::NodeAutoscaler;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::{Application, unready_since};
use crate::cluster::workload::outlook::has_failed;
use crate::health::closing::{Fault, FaultKind, Link};
use crate::observe::impact::Majority;
use serde::Serialize;

enum_table! {
    /// From best to worst.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
    #[serde(rename_all = "snake_case")]
    pub enum UpdateVerdict {
        Ok => "ok",
        /// A node, a pause or the return of an application takes longer than usual.
        Slow => "slow",
        /// Something cannot be observed, or is broken for an unknown reason.
        Unknown => "unknown",
        /// The update does not continue.
        Stuck => "stuck",
        /// The update has broken a node or an application.
        Failing => "failing",
    }

    pub fn label(self) -> &'static str;
}

/// What a cause is about. It stays the same while a duration or a count in the text changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Topic {
    Cluster,
    Pods,
    Node(NodeName),
    /// What a node reports, or what was lost with it.
    Fault(String),
    Outage(Application, Extent),
    /// Restarts or a failed Job in the record of the applications.
    Impact(Application),
    /// A workload that is worse without such a record.
    Workload(Application),
    Stall(Option<NodeName>, Option<BudgetKey>),
    Pace,
    Forecast(String),
}

/// How much of an application is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    AllReplicas,
    OnlyReplica,
    SomeReplicas,
}

impl Extent {
    fn of(outage: &AppOutage) -> Self {
        match (outage.is_down(), outage.is_replicated()) {
            (true, true) => Self::AllReplicas,
            (true, false) => Self::OnlyReplica,
            (false, _) => Self::SomeReplicas,
        }
    }
}

impl Topic {
    /// Orders the causes of one verdict. What is down comes first.
    fn rank(&self) -> u8 {
        match self {
            Self::Outage(_, Extent::AllReplicas) => 0,
            Self::Node(_) => 1,
            Self::Outage(_, Extent::OnlyReplica) => 2,
            _ => 3,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    /// It is `Ok` for what the user should know although nothing has gone wrong yet.
    pub verdict: UpdateVerdict,
    pub topic: Topic,
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Judgment {
    pub verdict: UpdateVerdict,
    /// Worst first. The result of an update that has ended takes their place.
    pub causes: Vec<Cause>,
}

impl Judgment {
    pub fn of(update: &WatchedUpdate, cluster: &ClusterState, now: Stamp) -> Self {
        if let UpdateStage::Ended { how, .. } = update.stage {
            let verdict = match how {
                UpdateEnd::Complete => UpdateVerdict::Ok,
                UpdateEnd::Unknown => UpdateVerdict::Unknown,
                UpdateEnd::Stopped => UpdateVerdict::Stuck,
                UpdateEnd::Failed => UpdateVerdict::Failing,
            };
            return Self { verdict, causes: Vec::new() };
        }

        let mut causes = Judge { update, cluster, now }.causes();
        causes.sort_by_key(|cause| (std::cmp::Reverse(cause.verdict), cause.topic.rank()));
        Self { verdict: causes.first().map_or(UpdateVerdict::Ok, |cause| cause.verdict), causes }
    }
}

#[derive(Clone, Copy)]
pub struct Judge<'a> {
    pub update: &'a WatchedUpdate,
    pub cluster: &'a ClusterState,
    pub now: Stamp,
}

impl Judge<'_> {
    fn causes(&self) -> Vec<Cause> {
        let Self { update, now, .. } = *self;
        let pace = update.pace(now);
        // Everything else is outdated.
        if let UpdatePace::Blind(since) = pace {
            let text = format!("the cluster has not been observed for {}", format_duration(now.since(since)));
            return vec![Cause { verdict: UpdateVerdict::Unknown, topic: Topic::Cluster, text }];
        }

        let mut causes: Vec<Cause> = self.of_nodes().collect();
        for cause in update.findings().iter().filter_map(|fault| self.of_finding(fault)) {
            if causes.iter().all(|known| known.topic != cause.topic) {
                causes.push(cause);
            }
        }
        causes.extend(self.of_outages());
        if update.are_applications_unknown() {
            let text = "pods cannot be read".to_owned();
            causes.push(Cause { verdict: UpdateVerdict::Unknown, topic: Topic::Pods, text });
        } else if let Some(doubt) = update.closing_doubt(now) {
            let text = format!("no result yet ({doubt})");
            causes.push(Cause { verdict: UpdateVerdict::Unknown, topic: Topic::Pods, text });
        }

        causes.extend(self.of_stalls());
        if let UpdatePace::Quiet(text) = pace {
            causes.push(Cause { verdict: UpdateVerdict::Slow, topic: Topic::Pace, text });
        }
        causes.extend(self.of_forecasts());
        causes
    }

    fn of_nodes(&self) -> impl Iterator<Item = Cause> {
        self.update.failing_nodes().map(|(node, text)| Cause {
            verdict: UpdateVerdict::Failing,
            topic: Topic::Node(node.clone()),
            text,
        })
    }

    fn of_finding(&self, fault: &Fault) -> Option<Cause> {
        // New nodes and the system pods of the last one need time to start. The result judges them.
        if fault.kind == FaultKind::Component || self.update.awaited_faults(self.now).contains(fault) {
            return None;
        }

        let mut verdict = match fault.link {
            Link::Update => UpdateVerdict::Failing,
            Link::Unexplained | Link::Suspected => UpdateVerdict::Unknown,
            Link::Quoted => UpdateVerdict::Ok,
            Link::Unrelated | Link::Released | Link::Earlier => return None,
        };
        let Some(app) = &fault.app else {
            return Some(Cause { verdict, topic: Topic::Fault(fault.text.clone()), text: fault.to_string() });
        };
        if self.update.faults().any(|compared| compared == fault) {
            // Its pod may be waiting for a node to return.
            if app.kind == "Job" {
                verdict = UpdateVerdict::Slow;
            }
            return Some(Cause { verdict, topic: Topic::Workload(app.clone()), text: fault.to_string() });
        }

        let record = self.update.applications();
        let text = if let Some(job) = record.lasting_job_failures().find(|job| job.app == *app) {
            // Its CronJob may yet start another run.
            if job.cron_run.is_some() {
                verdict = UpdateVerdict::Ok;
            }
            fault.to_string()
        } else {
            // Any other finding is an outage.
            record.unstable.iter().find(|unstable| unstable.app == *app)?.summary()
        };
        Some(Cause { verdict, topic: Topic::Impact(app.clone()), text })
    }

    fn of_outages(&self) -> impl Iterator<Item = Cause> {
        let record = self.update.applications();
        let suspected = record.current_unexplained().into_iter().filter(|outage| outage.is_suspected);
        record.current().into_iter().chain(suspected).filter_map(|outage| {
            let worst = if outage.node.is_some() { UpdateVerdict::Failing } else { UpdateVerdict::Unknown };
            let verdict = self.weigh(outage)?.min(worst);

            let (app, extent) = (outage.app.path(), Extent::of(outage));
            let text = match extent {
                Extent::OnlyReplica if verdict == UpdateVerdict::Ok => {
                    format!("{app} is down (single replica)")
                }
                Extent::AllReplicas if !outage.is_overdue => format!("{app} has 0/{} Ready", outage.desired),
                _ => format!("{app} has {}", outage.status()),
            };
            Some(Cause { verdict, topic: Topic::Outage(outage.app.clone(), extent), text })
        })
    }

    /// Returns `None` for the ordinary effect of a drain.
    pub fn weigh(&self, outage: &AppOutage) -> Option<UpdateVerdict> {
        let pod = self.pod_of(outage);
        // A period begins anew whenever its state changes, so the pod may have waited for longer.
        let has_had_no_node = pod.is_some_and(|pod| {
            pod.unschedulable_reason().is_some()
                && unready_since(pod).is_some_and(|at| self.now.since(at) >= POD_MOVE)
        });
        let has_lasted = outage.duration() >= POD_MOVE || has_had_no_node;

        match Extent::of(outage) {
            Extent::AllReplicas => Some(UpdateVerdict::Failing),
            Extent::SomeReplicas if outage.majority == Majority::Lost => Some(UpdateVerdict::Failing),
            // A pod may exit until its sidecar or its database is up.
            Extent::SomeReplicas if !has_lasted && pod.is_some_and(PodRow::has_restarted_briefly) => None,
            _ if self.is_broken(outage) => Some(UpdateVerdict::Failing),
            _ if has_lasted => Some(UpdateVerdict::Slow),
            Extent::OnlyReplica if outage.is_overdue => Some(UpdateVerdict::Slow),
            Extent::OnlyReplica => Some(UpdateVerdict::Ok),
            Extent::SomeReplicas => None,
        }
    }

    /// Returns whether neither time nor the return of a node is expected to end the outage.
    pub fn is_broken(&self, outage: &AppOutage) -> bool {
        if !outage.is_overdue {
            return false;
        }

        // The pods of a node that was down need a moment after its return.
        let is_settled =
            |row: &NodeRow| row.is_ready() && row.ready_since.is_none_or(|at| self.now.since(at) >= QUIET);
        let has_pod_failed = self.pod_of(outage).is_some_and(|pod| {
            (has_failed(pod, None, self.now) || pod.is_unstable(self.now))
                && self.cluster.node_of(pod).is_some_and(is_settled)
        });
        match outage.prospect {
            Prospect::Stranded => true,
            Prospect::Failing => has_pod_failed || !self.may_await_its_node(outage),
            Prospect::Starting => has_pod_failed,
        }
    }

    fn pod_of(&self, outage: &AppOutage) -> Option<&PodRow> {
        self.cluster.pods().rows().get(outage.pod.as_ref()?)
    }

    /// A pod with a local volume or an anti-affinity has no place until its node is back.
    fn may_await_its_node(&self, outage: &AppOutage) -> bool {
        let Some(node) = &outage.node else { return !self.update.active_nodes().is_empty() };
        let mut tracks = self.update.touched_nodes();
        let track = tracks.find(|track| track.name == *node || track.replaces.as_ref() == Some(node));
        track.is_some_and(|track| track.phase.is_active() || track.time_in_phase(self.now) < QUIET)
    }

    fn of_stalls(&self) -> impl Iterator<Item = Cause> {
        self.update.stalls(self.now).into_iter().map(|stall| {
            let track = stall.node.as_ref().and_then(|node| self.update.track(node));
            let has_failed =
                stall.budget.is_none() && track.is_some_and(|track| track.phase == NodePhase::Failed);
            let remedy = stall.budget.as_ref().map(|budget| crate::cmd!("pitstop resolve {}", budget));
            Cause {
                verdict: if has_failed { UpdateVerdict::Failing } else { UpdateVerdict::Stuck },
                text: format!("{}{}", stall.why, prefixed("; run ", remedy)),
                topic: Topic::Stall(stall.node, stall.budget),
            }
        })
    }

    fn of_forecasts(&self) -> impl Iterator<Item = Cause> {
        // The look-ahead lags behind a drain that has just reached its block.
        let is_pending = |node: &NodeName| self.update.track(node).is_some_and(NodeTracker::is_pending);
        let ahead = self.update.unassisted_blocks().filter(move |block| block.nodes.iter().any(is_pending));
        let blocks = ahead.map(|block| (block.budget.to_string(), self.describe_block(block)));
        let losses = self.update.expected_losses().iter().filter(|loss| loss.is_lasting);
        let forecasts = losses.map(|loss| (loss.app.to_string(), loss.to_string())).chain(blocks);
        forecasts.map(|(subject, text)| Cause {
            verdict: UpdateVerdict::Ok,
            topic: Topic::Forecast(subject),
            text,
        })
    }

    fn describe_block(&self, block: &ExpectedBlock) -> String {
        // The update reaches no later node while the same PDB holds the current one.
        for track in self.update.active_nodes() {
            if let Some(current) = track.load.blocking().filter(|current| current.budget == block.budget)
                && self
                    .update
                    .stalls(self.now)
                    .iter()
                    .all(|stall| stall.budget.as_ref() != Some(&block.budget))
            {
                let command = crate::cmd!("pitstop resolve {}", block.budget);
                return format!("{} is {}; run {command}", track.name, current.describe());
            }
        }

        format!("{}; to prevent that, {}", block.headline(self.now), self.advise_on(block))
    }

    /// Says how to get past a block that the update has not reached.
    pub fn advise_on(&self, block: &ExpectedBlock) -> String {
        let advice = format!("run {}", crate::cmd!("pitstop plan resolve {} --ahead", block.budget));
        let mut nodes = block.nodes.iter().filter_map(|node| self.cluster.nodes.get(node));
        if nodes.any(|row| NodeAutoscaler::Karpenter.has_created(row)) {
            format!("{advice} ({KARPENTER_LIMIT})")
        } else if self.update.assistance.mandate.is_none() {
            format!("{advice}, or watch with --resolve")
        } else {
            advice
        }
    }
}

#[cfg(test)]
mod tests;
