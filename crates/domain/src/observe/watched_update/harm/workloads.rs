//! Compares the workloads with their baseline.
//!
//! The [`ImpactTracker`] sees only pods that were Ready and are lost, so this hands it the pods that cannot start
//! on an updated node, and those whose failure a roll would answer for. The closing check judges the rest.

use super::baseline::{Baseline, health_of};
use super::blame::UpdateWork;
use crate::base::ids::NodeName;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::workload::apps::{AppPods, Application, group_by_app, unready_since};
use crate::health::closing::{Fault, Link, Workload, WorkloadCheck};
use crate::health::record::Trend;
use crate::health::relapse::Relapse;
use crate::observe::impact::{AppOutage, AppRecord, ImpactTracker, pods_of};
use crate::observe::timing::POD_MOVE;
use std::collections::{BTreeMap, BTreeSet};

/// Beyond this many, further workloads are compared only if they are DaemonSets.
const MAX_COMPARED: usize = 500;

/// The nodes on which each workload had pods.
pub(super) type Placements = BTreeMap<Application, BTreeSet<NodeName>>;

pub(super) struct Comparison<'a> {
    pub work: &'a UpdateWork<'a>,
    pub baseline: &'a mut Baseline,
    pub placements: &'a Placements,
    pub pods: &'a Table<PodRow>,
    pub record: &'a AppRecord,
    pub tracker: &'a mut ImpactTracker,
    pub now: Stamp,
    /// Whether there is still time for a pod to start.
    pub may_wait: bool,
    /// Whether a workload is worse, and its pods may only be starting. The update must not end yet.
    pub is_settling: bool,
}

impl<'a> Comparison<'a> {
    pub fn run(&mut self) -> Vec<Fault> {
        let UpdateWork { update, cluster, .. } = *self.work;
        let check = WorkloadCheck {
            cluster,
            updated: self.work.updated_nodes(),
            surveys: &update.surveys,
            now: self.now,
        };

        let mut faults = Vec::new();
        for (app, pods) in self.suspects() {
            let health = health_of(&app, &pods);
            match self.baseline.trend_of(&app, health) {
                // After the end, the record can only improve.
                Trend::Worse(_) if update.is_rolling() && self.follow_unstarted(&pods) && self.may_wait => {
                    continue;
                }
                // This DaemonSet was already broken. Its pods on an old node and on the new one add up for a
                // while, for which the tracker must not blame the update.
                Trend::NoWorse { earlier_fault: Some(_) } if health.is_per_node => self.tracker.excuse(&app),
                _ if update.is_rolling() => self.follow_relapse(&app, &pods, &check),
                _ => {}
            }
            faults.extend(self.workload(&app, pods).and_then(|workload| self.judge(&check, workload)));
        }

        self.is_settling |= self.baseline.origins.awaits_answer(self.now);
        for (since, fault) in
            self.record.stopped_jobs.iter().filter_map(|job| job.unstarted(cluster, self.now))
        {
            let has_lasted = self.now.since(since) >= POD_MOVE;
            self.is_settling |= !has_lasted || fault.link != Link::Update;
            if has_lasted || !self.may_wait {
                faults.push(fault);
            }
        }

        // A DaemonSet rightly lacks a pod while a node is replaced, or until a terminating one is gone.
        let is_leaving = |pod: &PodRow| {
            pod.deleting.is_some() && pod.is_daemon() && cluster.node_of(pod).is_some_and(NodeRow::is_ready)
        };
        self.is_settling |= update.fleet.active().is_empty() && self.pods.values().any(is_leaving);
        if update.surveys.is_closed(self.now) {
            let daemons = group_by_app(self.pods.values().filter(|pod| pod.is_daemon()), self.now);
            for app in self.baseline.daemon_sets() {
                let workload = self.workload(app, daemons.get(app).cloned().unwrap_or_default());
                faults.extend(workload.and_then(|workload| check.check_size(&workload)));
            }
        }
        faults
    }

    /// Returns the applications that have an unready pod or have lost one, each with all of its pods.
    fn suspects(&self) -> BTreeMap<Application, AppPods<'a>> {
        let mut suspects: BTreeMap<_, _> = self.tracker.followed(self.pods).collect();
        for pod in self.work.cluster.pods().unready().filter(|pod| !pod.is_placeholder()) {
            let is_within_limit = suspects.len() < MAX_COMPARED || pod.is_daemon();
            if is_within_limit && let Some(app) = Application::from_pod(pod) {
                suspects.entry(app).or_insert_with(|| pods_of(pod, self.pods));
            }
        }
        let grouped =
            |(app, pods)| (app, group_by_app(pods, self.now).into_values().next().unwrap_or_default());
        suspects.into_iter().map(grouped).collect()
    }

    /// Hands the tracker a failing pod that the update answers for.
    fn follow_relapse(&mut self, app: &Application, pods: &AppPods<'_>, check: &WorkloadCheck<'_>) {
        let origins = &mut self.baseline.origins;
        let relapse = origins.find_relapse(app, pods, &self.work.nodes_of(pods, self.now), self.now);
        let Some(Relapse { pod, is_on_updated_node }) = relapse.filter(|it| !it.pod.has_ready_condition)
        else {
            return;
        };

        let drained = origins.drained_from(app);
        let mut earlier_nodes = self.placements.get(app).into_iter().flatten();
        let is_touched = drained.is_some() || earlier_nodes.any(|node| check.updated.contains_key(node));
        let updated = pod.node.as_ref().filter(|_| is_on_updated_node && is_touched);
        if let Some(node) = self.tracker.origin_of(pod).or(updated).or(drained).cloned() {
            self.tracker.add_failure(pod, &node, unready_since(pod).unwrap_or(self.now).min(self.now));
        }
    }

    /// Returns whether any pod has not started on a node of the update. Hands those to the tracker that have had
    /// time to start.
    fn follow_unstarted(&mut self, pods: &AppPods<'_>) -> bool {
        let mut has_unstarted_pods = false;
        for pod in &pods.unready {
            let Some((node, since)) = self.unstarted_since(pod) else { continue };
            has_unstarted_pods = true;

            // An error is clearer evidence than a slow start, so it gets half the time. That still allows an agent
            // a crash or two while the node's network comes up.
            let grace = if pod.container_error().is_some() { POD_MOVE / 2 } else { POD_MOVE };
            if self.now.since(since) >= grace {
                self.tracker.add_failure(pod, node, since);
            } else {
                self.is_settling = true;
            }
        }
        has_unstarted_pods
    }

    /// Returns the updated or added node on which an unready pod fails to start, and since when.
    fn unstarted_since(&self, pod: &PodRow) -> Option<(&'a NodeName, Stamp)> {
        let node = &self.work.cluster.node_of(pod)?.name;
        let returned = self.work.returned_at(node)?;
        let since = unready_since(pod)?;

        // A crash long after the node's return can have any cause.
        let is_daemon_unready_since_return = pod.is_daemon() && since <= returned.plus(POD_MOVE);
        // A new release that does not start may be at fault itself.
        let has_never_started = pod.phase == PodPhase::Pending && !self.baseline.origins.is_release(pod);
        (is_daemon_unready_since_return || has_never_started)
            .then_some((node, since.max(returned).min(self.now)))
    }

    fn workload<'w>(&self, app: &'w Application, pods: AppPods<'w>) -> Option<Workload<'w>>
    where
        'a: 'w,
    {
        let is_released = pods.all().any(|pod| self.baseline.origins.is_release(pod));
        Some(Workload {
            app,
            before: *self.baseline.get(app)?,
            nodes: self.placements.get(app),
            pods,
            is_released,
        })
    }

    /// Returns the fault of a workload that is worse, once that has lasted or the update closes.
    fn judge(&mut self, check: &WorkloadCheck<'_>, workload: Workload<'_>) -> Option<Fault> {
        let is_current = |outage: &&AppOutage| !outage.is_over && outage.app == *workload.app;
        let outage = self.record.caused().chain(&self.record.unrelated).find(is_current);
        if outage.is_some_and(|outage| outage.node.is_some() || outage.is_suspected) {
            return None;
        }

        let worse = check.check_readiness(workload, outage.map_or(0, |outage| outage.desired))?;
        let has_lasted = worse.failing_since.is_some_and(|at| self.now.since(at) >= POD_MOVE)
            || outage.is_some_and(|outage| outage.pod.is_none() && outage.is_overdue);
        if !has_lasted && self.may_wait && worse.fault.link.is_decisive() {
            self.is_settling = true;
            return None;
        }
        if has_lasted || check.surveys.is_closed(self.now) { Some(worse.fault) } else { None }
    }
}
