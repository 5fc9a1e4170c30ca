//! Spaces out the evictions of an application that has no Ready replica outside the nodes being drained.
//!
//! The first replica is evicted alone. Each later one waits for a Ready replacement, except that a quarter of
//! a large application may be down at a time, as in a Deployment's rolling update.

use crate::base::ids::{NodeName, PodKey};
use crate::base::time::{Stamp, format_duration};
use crate::cluster::autoscaler::{Denial, NodeWaitState};
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::{AppBefore, required_ready};
use crate::cluster::workload::outlook::STARTUP_LIMIT;
use crate::cluster::workload::replica::Replica;
use crate::forecast::drain::{Health, predict_health};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a replacement may be unschedulable, with nothing in progress that would change that, before the drain
/// stops.
pub(super) const UNSCHEDULABLE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for a replacement that has failed or was not created.
pub const FAILURE_TIMEOUT: Duration = Duration::from_mins(2);

/// Returns how long to wait for a new pod of an application.
pub fn startup_timeout(before: Option<&AppBefore>) -> Duration {
    before.map_or(Duration::ZERO, |before| before.starts_in * 2).max(STARTUP_LIMIT)
}

/// Returns how many of that many replicas may be down at a time.
pub(super) fn max_down(replicas: usize) -> usize {
    (replicas / 4).max(1)
}

/// The pods of one application, by state.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Replicas {
    /// The pods that are Ready, and not only between two crashes.
    pub(super) ready: usize,
    /// The Ready pods that are not on a node being drained.
    pub(super) safe: usize,
    /// The pods that have capacity on another node, whether or not they are Ready.
    pub(super) placed: usize,
    /// The pods that keep crashing on a node that is not being drained.
    pub(super) flapping_elsewhere: usize,
    starting: usize,
    /// For how long the newest of those has been starting.
    pub(super) starting_for: Duration,
    unschedulable: usize,
    /// Whether an evicted pod still exists, which can delay its replacement.
    pub(super) is_stopping: bool,
    /// Describes a pod that will not become Ready.
    failure: Option<String>,
    /// Describes a pod that has no node.
    misfit: Option<String>,
    /// Whether a node is coming for the unschedulable pods.
    pub node_wait: Option<NodeWaitState>,
}

impl Replicas {
    /// Counts `pods`. Those in `evicted` are no longer Ready, whatever their status shows.
    pub fn count<'a>(
        pods: impl Iterator<Item = &'a PodRow>,
        evicted: &BTreeSet<&PodKey>,
        is_drained: impl Fn(&NodeName) -> bool,
        now: Stamp,
    ) -> Self {
        let mut counts = Self::default();
        for pod in pods.filter(|pod| !pod.is_finished()) {
            let stays = pod.node.as_ref().is_some_and(|node| !is_drained(node));
            let name = &pod.key.name;
            match if evicted.contains(&pod.key) { Replica::Leaving } else { Replica::of(pod, now) } {
                Replica::Leaving => counts.is_stopping |= pod.deleting.is_none_or(|deadline| now < deadline),
                Replica::Serving | Replica::Restarted => {
                    counts.ready += 1;
                    counts.safe += usize::from(stays);
                }
                Replica::Unschedulable => {
                    counts.unschedulable += 1;
                    counts.misfit =
                        pod.unschedulable_reason().map(|why| format!("{name} is unschedulable: {why}"));
                }
                replica @ (Replica::Flapping | Replica::Stuck) => {
                    counts.flapping_elsewhere += usize::from(stays && replica == Replica::Flapping);
                    if let Health::Stuck(why) | Health::Uncertain(why) = predict_health(pod, None, now) {
                        counts.failure = Some(format!("{name} is {why}"));
                    }
                }
                Replica::Starting => {
                    let age = pod.starting_since().map_or(Duration::ZERO, |since| now.since(since));
                    counts.starting_for =
                        if counts.starting == 0 { age } else { age.min(counts.starting_for) };
                    counts.starting += 1;
                }
            }
        }
        counts
    }

    pub fn is_starting(&self) -> bool {
        self.starting > 0
    }

    /// Returns whether a new pod has no node, and no other is starting.
    pub(super) fn is_unschedulable(&self) -> bool {
        self.starting == 0 && self.unschedulable > 0
    }

    /// Returns whether replacements have failed or been starting for too long, and nothing else is in progress.
    pub(super) fn is_hopeless(&self) -> bool {
        let is_overdue =
            if self.is_starting() { self.starting_for >= STARTUP_LIMIT } else { self.failure.is_some() };
        is_overdue && !self.is_stopping && self.unschedulable == 0
    }

    /// Says why there is not one more Ready pod.
    pub fn describe_lack(&self) -> String {
        let state = if self.is_starting() { "it is not Ready yet" } else { "it has not been created" };
        let prospect = self.node_wait.as_ref().and_then(|wait| wait.describe("it"));
        self.failure.clone().or(prospect).or_else(|| self.misfit.clone()).unwrap_or_else(|| state.to_owned())
    }

    /// Returns whether no pod is being replaced, so that any shortfall may be the result of scaling down.
    pub fn is_settled(&self) -> bool {
        self.starting + self.unschedulable == 0 && self.failure.is_none()
    }
}

/// How many of an application's Ready pods may be evicted now.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Allowance {
    All,
    /// This many. The others wait for a replacement.
    Limited(usize),
    /// None, because no replacement became Ready for this reason and the application would go down.
    Exhausted(String),
    /// None, because the node that a replacement was waiting for has not come.
    NoNode(Denial),
}

/// The pacing state of one application.
#[derive(Debug, Clone)]
pub(super) struct Pace {
    /// The number of Ready pods before the run.
    expected: usize,
    startup_timeout: Duration,
    /// Whether the application has been without a Ready pod on other nodes.
    is_exposed: bool,
    waiting_since: Duration,
}

impl Pace {
    pub(super) fn new(before: Option<&AppBefore>, now: Duration) -> Self {
        Self {
            expected: before.map_or(0, |before| before.ready),
            startup_timeout: startup_timeout(before),
            is_exposed: false,
            waiting_since: now,
        }
    }

    /// Lowers the expected number of Ready pods after the application was scaled down.
    pub(super) fn limit_to(&mut self, desired: usize) {
        self.expected = required_ready(self.expected, Some(desired));
    }

    /// Returns whether the application has had more than one Ready pod.
    pub(super) fn has_several(&self) -> bool {
        self.expected > 1
    }

    /// Returns how many pods are missing, for as long as it is worth waiting for their replacements.
    pub(super) fn count_returning(&mut self, replicas: &Replicas, now: Duration) -> usize {
        self.expected = self.expected.max(replicas.ready);
        let missing = self.expected - replicas.ready;
        let is_node_awaited = replicas.node_wait.as_ref().is_some_and(NodeWaitState::is_open);
        if missing == 0 || replicas.is_stopping || is_node_awaited {
            self.waiting_since = now;
            return missing;
        }

        let timeout = if replicas.is_starting() { self.startup_timeout } else { FAILURE_TIMEOUT };
        if replicas.is_unschedulable() || now.saturating_sub(self.waiting_since) >= timeout {
            self.expected = replicas.ready;
            return 0;
        }
        missing
    }

    pub(super) fn allowance(&mut self, replicas: &Replicas, now: Duration) -> Allowance {
        self.expected = self.expected.max(replicas.ready);
        let is_node_awaited = replicas.node_wait.as_ref().is_some_and(NodeWaitState::is_open);
        // A pod may have been waiting for a node since before the drain. It then counts as the first replacement.
        match &replicas.node_wait {
            _ if replicas.safe > 0 || replicas.ready < 2 => {}
            Some(NodeWaitState::Unread) => return Allowance::Limited(0),
            Some(NodeWaitState::Waiting(_) | NodeWaitState::InVain(_)) => {
                self.expected = self.expected.max(replicas.ready + 1);
            }
            Some(NodeWaitState::Unaided(_)) | None => {}
        }
        self.is_exposed |= replicas.safe == 0 && self.has_several();
        // With a Ready pod elsewhere, only a replacement that has or gets a node is worth waiting for.
        if !self.is_exposed || (replicas.safe > 0 && replicas.is_unschedulable() && !is_node_awaited) {
            self.waiting_since = now;
            return Allowance::All;
        }

        let limit = if replicas.safe == 0 { 1 } else { max_down(self.expected) };
        let available = limit.saturating_sub(self.expected - replicas.ready);
        let has_failed = replicas.failure.is_some() && replicas.safe > 0;
        if available > 0 || (replicas.is_stopping && !has_failed) || is_node_awaited {
            self.waiting_since = now;
            return Allowance::Limited(available);
        }

        let denial = replicas.node_wait.as_ref().and_then(NodeWaitState::denial);
        let timeout = match &replicas.node_wait {
            _ if replicas.is_starting() => self.startup_timeout,
            Some(NodeWaitState::InVain(_)) => Duration::ZERO,
            _ if replicas.is_unschedulable() => UNSCHEDULABLE_TIMEOUT,
            _ => FAILURE_TIMEOUT,
        };
        if now.saturating_sub(self.waiting_since) < timeout {
            return Allowance::Limited(0);
        }
        if replicas.safe > 0 {
            return Allowance::All;
        }

        if replicas.is_unschedulable() {
            return denial
                .cloned()
                .map_or_else(|| Allowance::Exhausted(replicas.describe_lack()), Allowance::NoNode);
        }
        Allowance::Exhausted(replicas.failure.clone().unwrap_or_else(|| {
            let state = if replicas.starting > 0 { "became Ready" } else { "was created" };
            format!("no replacement {state} within {}", format_duration(timeout))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicas(ready: usize, safe: usize, starting: usize) -> Replicas {
        Replicas { ready, safe, starting, ..Replicas::default() }
    }

    #[test]
    fn evicts_one_replica_first_and_then_a_quarter_at_a_time() {
        let now = Duration::ZERO;
        assert_eq!(Pace::new(None, now).allowance(&replicas(3, 1, 0), now), Allowance::All);
        assert_eq!(Pace::new(None, now).allowance(&replicas(1, 0, 0), now), Allowance::All);
        for (size, batch) in [(3, 1), (7, 1), (30, 7)] {
            let mut pace = Pace::new(None, now);
            assert_eq!(pace.allowance(&replicas(size, 0, 0), now), Allowance::Limited(1));
            assert_eq!(pace.allowance(&replicas(size - 1, 0, 1), now), Allowance::Limited(0));
            assert_eq!(pace.allowance(&replicas(size, 1, 0), now), Allowance::Limited(batch));
        }
    }

    #[test]
    fn only_a_ready_pod_that_stays_on_another_node_is_safe() {
        use crate::cluster::pod::{PodPhase, sample};

        let now = Stamp(1000);
        let elsewhere = || PodRow { node: Some("worker-2".into()), ..sample("shop", "web") };
        let waiting = |reason: &str| PodRow {
            has_ready_condition: false,
            waiting: Some(reason.to_owned()),
            ..elsewhere()
        };
        let count = |pod: &PodRow, is_evicted: bool| {
            let evicted = is_evicted.then_some(&pod.key).into_iter().collect();
            Replicas::count([pod].into_iter(), &evicted, |node| node.as_str() == "worker-1", now)
        };

        let stopping = Replicas { is_stopping: true, ..Replicas::default() };
        assert_eq!(count(&elsewhere(), false), replicas(1, 1, 0));
        assert_eq!(count(&sample("shop", "web"), false), replicas(1, 0, 0));
        assert_eq!(count(&waiting("ContainerCreating"), false), replicas(0, 0, 1));
        assert_eq!(count(&elsewhere(), true), stopping);
        assert_eq!(count(&PodRow { deleting: Some(Stamp(1001)), ..elsewhere() }, false), stopping);
        assert_eq!(count(&PodRow { deleting: Some(now), ..elsewhere() }, false), Replicas::default());
        assert_eq!(count(&PodRow { phase: PodPhase::Failed, ..elsewhere() }, false), Replicas::default());

        let crashing = count(&waiting("CrashLoopBackOff"), false);
        assert!(crashing.failure.is_some() && !crashing.is_starting());
        let homeless = count(&PodRow { node: None, ..waiting("Unschedulable") }, false);
        assert!(homeless.unschedulable == 1 && !homeless.is_settled());
    }

    #[test]
    fn wait_for_a_replacement_ends_as_its_state_demands() {
        #[derive(Debug, PartialEq)]
        enum End {
            Evicts,
            Keeps,
            NoNode,
        }

        let lacking = |starting, unschedulable, node_wait| Replicas {
            unschedulable,
            node_wait,
            ..replicas(2, 0, starting)
        };
        let in_vain = || Some(NodeWaitState::in_vain(String::new()));
        // The seconds after which the wait ends, and how.
        let cases = [
            (lacking(0, 0, None), Some((120, End::Keeps))),
            (lacking(1, 0, None), Some((600, End::Keeps))),
            (lacking(0, 1, None), Some((15, End::Keeps))),
            (Replicas { safe: 1, ..lacking(0, 1, None) }, Some((0, End::Evicts))),
            (lacking(1, 1, None), Some((600, End::Keeps))),
            (replicas(2, 1, 1), Some((600, End::Evicts))),
            (lacking(0, 1, Some(NodeWaitState::Unaided(None))), Some((15, End::Keeps))),
            (lacking(0, 1, Some(NodeWaitState::Unread)), None),
            (lacking(0, 1, Some(NodeWaitState::Waiting(String::new()))), None),
            (lacking(0, 1, in_vain()), Some((0, End::NoNode))),
            (lacking(1, 1, in_vain()), Some((600, End::Keeps))),
            (Replicas { is_stopping: true, ..lacking(0, 0, None) }, None),
            (Replicas { is_stopping: true, ..lacking(0, 1, None) }, None),
        ];

        let start = Duration::ZERO;
        for (later, expected) in cases {
            let mut pace = Pace::new(None, start);
            assert_eq!(pace.allowance(&replicas(3, 0, 0), start), Allowance::Limited(1));
            let end = (0..1000).find_map(|seconds| {
                match pace.allowance(&later, start + Duration::from_secs(seconds)) {
                    Allowance::Limited(0) => None,
                    Allowance::All | Allowance::Limited(_) => Some((seconds, End::Evicts)),
                    Allowance::Exhausted(_) => Some((seconds, End::Keeps)),
                    Allowance::NoNode(_) => Some((seconds, End::NoNode)),
                }
            });
            assert_eq!(end, expected, "{later:?}");
        }
    }
}
