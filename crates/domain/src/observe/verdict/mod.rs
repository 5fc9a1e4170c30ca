//! How a watched update is going, in one word with its causes. `pitstop watch` and the console both show it.
//!
//! Nothing is inferred here. This only ranks what the update has found, and omits what every drain causes.

use super::impact::{AppOutage, Prospect};
use super::timing::{POD_MOVE, QUIET};
use super::watched_update::{
    ExpectedBlock, NodePhase, NodeTracker, UpdateEnd, UpdatePace, UpdateStage, WatchedUpdate,
};
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::prefixed;
use crate::base::time::{Stamp, format_duration};
use crate::cluster::apps::Application;
use crate::cluster::outlook::has_failed;
use crate::cluster::state::ClusterState;
use crate::health::closing::{Fault, FaultKind, Link};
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
    /// An outage, restarts or a failed Job in the record of the applications.
    Impact(Application),
    /// A workload that is worse without such a record.
    Workload(Application),
    Stall(Option<NodeName>, Option<BudgetKey>),
    Pace,
    Forecast(String),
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
        causes.sort_by_key(|cause| std::cmp::Reverse(cause.verdict));
        Self { verdict: causes.first().map_or(UpdateVerdict::Ok, |cause| cause.verdict), causes }
    }
}

struct Judge<'a> {
    update: &'a WatchedUpdate,
    cluster: &'a ClusterState,
    now: Stamp,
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

        let nodes = update.touched_nodes().chain(update.surge_nodes());
        let mut causes: Vec<Cause> = nodes.filter_map(|track| self.of_node(track)).collect();
        for cause in update.findings().iter().filter_map(|fault| self.of_finding(fault)) {
            if causes.iter().all(|known| known.topic != cause.topic) {
                causes.push(cause);
            }
        }
        if update.are_applications_unknown() {
            let text = "pods cannot be read".to_owned();
            causes.push(Cause { verdict: UpdateVerdict::Unknown, topic: Topic::Pods, text });
        }

        causes.extend(self.of_stalls());
        if let UpdatePace::Quiet(text) = pace {
            causes.push(Cause { verdict: UpdateVerdict::Slow, topic: Topic::Pace, text });
        }
        causes.extend(self.of_forecasts());
        causes
    }

    fn of_node(&self, track: &NodeTracker) -> Option<Cause> {
        // Some tools reboot a node once more after they have upgraded it.
        if !track.has_relapsed() || track.time_in_phase(self.now) < POD_MOVE {
            return None;
        }

        let text = format!(
            "{} is down after its update: {}",
            track.name,
            self.update.status_detail(track, self.now)
        );
        Some(Cause { verdict: UpdateVerdict::Failing, topic: Topic::Node(track.name.clone()), text })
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
            return Some(Cause { verdict, topic: Topic::Workload(app.clone()), text: fault.to_string() });
        }

        let record = self.update.applications();
        let mut periods = record.caused().chain(&record.unrelated);
        let mut text = fault.to_string();
        if let Some(job) = record.lasting_job_failures().find(|job| job.app == *app) {
            // Its CronJob may yet start another run.
            if job.cron_run.is_some() {
                verdict = UpdateVerdict::Ok;
            }
        } else if record.unstable.iter().all(|unstable| unstable.app != *app) {
            let outage = periods.find(|outage| !outage.is_over && outage.app == *app)?;
            verdict = verdict.min(self.weigh(outage)?);
            text = format!("{} has {}", app.path(), outage.status());
        }
        Some(Cause { verdict, topic: Topic::Impact(app.clone()), text })
    }

    /// Returns `None` for the ordinary effect of a drain.
    fn weigh(&self, outage: &AppOutage) -> Option<UpdateVerdict> {
        if !outage.is_overdue {
            return None;
        }

        let pod = outage.pod.as_ref().and_then(|key| self.cluster.pods().rows().get(key));
        let has_pod_failed = pod.is_some_and(|pod| {
            (has_failed(pod, None, self.now) || pod.is_in_crash_loop(self.now))
                && self.cluster.node_of(pod).is_some_and(|row| row.is_ready())
        });
        match outage.prospect {
            _ if has_pod_failed => Some(UpdateVerdict::Failing),
            Prospect::Stranded => Some(UpdateVerdict::Failing),
            Prospect::Starting => Some(UpdateVerdict::Slow),
            Prospect::Failing if !self.may_await_its_node(outage) => Some(UpdateVerdict::Failing),
            Prospect::Failing if outage.is_down() => Some(UpdateVerdict::Slow),
            Prospect::Failing => None,
        }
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
        let expected = self.update.expected_blocks().iter();
        let ahead = expected.filter(move |block| block.nodes.iter().any(is_pending));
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

        let command = crate::cmd!("pitstop plan resolve {} --ahead", block.budget);
        format!("{}; to prevent that, run {command}", block.headline(self.now))
    }
}

#[cfg(test)]
mod tests;
