//! Follows the applications that have no pod on the nodes of a run. They are reported, and hold nothing.

use super::statuses::{StatusOutages, WorkloadStatus};
use super::{AppOutage, AppQuery, AppReading, AppRecord, ImpactTracker, Loss, Maintenance, workload_of};
use crate::base::ids::{NodeName, PodKey};
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::feed::Delta;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::Application;
use std::collections::BTreeSet;

/// Every checkpoint repeats the outages, so the shortest finished ones are dropped beyond this number.
const CAPACITY: usize = 100;

/// What shows the health of the applications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// All pods, and the status of DaemonSets, whose pods are expected to go down with their nodes.
    Pods,
    /// The status of the built-in workloads, because the cluster has too many pods.
    Statuses,
}

impl Source {
    /// Returns the kinds of workload whose status must be watched.
    pub fn status_kinds(self) -> &'static [&'static str] {
        match self {
            Self::Pods => &["DaemonSet"],
            Self::Statuses => &["DaemonSet", "Deployment", "StatefulSet"],
        }
    }
}

/// All applications except these, none of whose losses the run explains.
struct AllBut<'a>(&'a BTreeSet<Application>);

impl Maintenance for AllBut<'_> {
    fn follows(&self, app: &Application) -> bool {
        app.kind != "Job" && !self.0.contains(app)
    }

    fn explains(&self, _node: &NodeName, _loss: Loss, _at: Stamp) -> bool {
        false
    }
}

#[derive(Debug)]
pub(super) struct Bystanders {
    source: Source,
    tracker: ImpactTracker,
    of_pods: AppRecord,
    of_statuses: StatusOutages,
}

impl Bystanders {
    /// Continues the outages that an earlier process has recorded.
    pub fn new(source: Source, earlier: Vec<AppOutage>) -> Self {
        let mut of_pods = AppRecord::default();
        let mut of_statuses = StatusOutages::default();
        (of_statuses.outages, of_pods.unrelated) = earlier
            .into_iter()
            .partition(|it| it.is_down() && source.status_kinds().contains(&it.app.kind.as_str()));
        Self { source, tracker: ImpactTracker::default(), of_pods, of_statuses }
    }

    pub fn observe_pods(&mut self, pods: &Table<PodRow>, now: Stamp, own: &BTreeSet<Application>) {
        if self.source == Source::Pods {
            self.tracker.observe(pods, now, &AllBut(own), &mut self.of_pods);
        }
    }

    pub fn apply_statuses(&mut self, kind: &str, delta: Delta<WorkloadStatus>, now: Stamp) {
        self.of_statuses.apply(kind, delta, now);
    }

    /// Returns the outages until `now`, and the applications that still lack pods.
    pub fn outages(&mut self, now: Stamp, own: &BTreeSet<Application>) -> Vec<AppOutage> {
        for outage in self.of_statuses.outages.iter_mut().filter(|outage| !outage.is_over) {
            outage.until = now;
        }

        let is_news = |outage: &AppOutage| !outage.is_earlier && (outage.is_down() || !outage.is_over);
        self.of_pods.unrelated.retain(is_news);
        self.of_statuses.outages.retain(|outage| !own.contains(&outage.app));
        keep_longest(&mut self.of_pods.unrelated, CAPACITY);
        keep_longest(&mut self.of_statuses.outages, CAPACITY);

        let all = self.of_pods.unrelated.iter().chain(&self.of_statuses.outages);
        all.filter(|outage| outage.is_notable()).cloned().collect()
    }

    /// Only an application without a Ready pod is worth a request, which shows whether it is scaled to zero.
    pub fn take_queries(&mut self, pods: &Table<PodRow>, now: Stamp) -> Vec<AppQuery> {
        let mut queries = self.tracker.take_queries(now);
        queries.retain(|query| !has_ready_pod(pods, &query.app));
        queries
    }

    pub fn apply_reading(&mut self, reading: &AppReading) {
        self.tracker.apply_reading(reading);
    }

    /// Forgets the finished outages that are recorded elsewhere.
    pub fn forget(&mut self, is_known: impl Fn(&AppOutage) -> bool) {
        for list in [&mut self.of_pods.unrelated, &mut self.of_statuses.outages] {
            list.retain(|outage| !outage.is_over || !is_known(outage));
        }
    }
}

fn has_ready_pod(pods: &Table<PodRow>, app: &Application) -> bool {
    let first = PodKey { namespace: app.namespace.clone(), ..PodKey::default() };
    pods.starting_at(&first)
        .take_while(|pod| pod.key.namespace == app.namespace)
        .any(|pod| pod.has_ready_condition && pod.is_active() && workload_of(pod).as_ref() == Some(app))
}

/// Drops the shortest finished outages beyond `capacity`, and returns their number.
pub(super) fn keep_longest(outages: &mut Vec<AppOutage>, capacity: usize) -> usize {
    let count = outages.len();
    if count > capacity {
        outages.sort_by_key(|outage| (outage.is_over, std::cmp::Reverse(outage.duration())));
        let open = outages.iter().filter(|outage| !outage.is_over).count();
        outages.truncate(capacity.max(open));
    }
    count - outages.len()
}
