//! Compares the workloads with their baseline, and links those that are worse to the nodes of the update.
//!
//! The [`ImpactTracker`] sees only pods that were Ready and are lost. This finds the pods that cannot start on
//! an updated or added node, or are never created, and hands them to the tracker.

use super::baseline::{Baseline, health_of};
use super::blame::UpdateWork;
use super::fault::{Fault, FaultKind, Link};
use crate::base::ids::NodeName;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::apps::{AppPods, Application, group_by_app, unready_since};
use crate::cluster::pod::{PodPhase, PodRow};
use crate::health::record::{Trend, WorkloadHealth};
use crate::observe::impact::{AppQuery, AppReading, AppRecord, ImpactTracker, pods_of};
use crate::observe::timing::{BLIP, POD_MOVE, QUIET};
use std::collections::{BTreeMap, BTreeSet};

/// Beyond this many, further workloads are compared only if they are DaemonSets.
const MAX_COMPARED: usize = 500;

/// The request for the desired size of a DaemonSet that has fewer pods than before.
#[derive(Debug, Clone, Default)]
struct SizeRequest {
    /// Since when the size is needed. An earlier answer is outdated.
    needed_since: Stamp,
    requested_at: Option<Stamp>,
    /// The number of pods at `needed_since`.
    existing: usize,
    answer: Option<AppReading>,
}

impl SizeRequest {
    fn desired(&self) -> Option<usize> {
        self.answer.as_ref()?.desired
    }

    /// Returns whether to wait for the size. One read takes seconds; an essential size also gets time for retries.
    fn is_awaited(&self, is_essential: bool, now: Stamp) -> bool {
        let waited = now.since(self.needed_since);
        match &self.answer {
            // The first read is still running, which normally takes far less than this.
            None => waited < BLIP,
            // A read has failed. It is repeated once per `BLIP`, so this allows for two more.
            Some(answer) => is_essential && answer.desired.is_none() && waited < QUIET,
        }
    }

    fn is_due(&self, now: Stamp) -> bool {
        // A read can fail, and the status of a DaemonSet follows its nodes with a delay.
        let may_be_short = self.desired().is_none_or(|desired| desired > self.existing);
        self.requested_at.is_none_or(|at| may_be_short && now.since(at) >= BLIP)
    }
}

/// What it means that a DaemonSet has fewer pods than before.
enum Shrinking {
    /// It still has pods, and is not known to want more.
    Harmless,
    /// It wants this many more.
    LacksPods(usize),
    /// It has no pods, and is not known to want any.
    Empty,
}

/// What one comparison works on.
pub(super) struct Round<'a> {
    pub work: &'a UpdateWork<'a>,
    pub baseline: &'a Baseline,
    pub pods: &'a Table<PodRow>,
    pub record: &'a AppRecord,
    pub tracker: &'a mut ImpactTracker,
    pub now: Stamp,
}

#[derive(Debug, Clone, Default)]
pub(super) struct WorkloadComparison {
    sizes: BTreeMap<Application, SizeRequest>,
    /// The nodes on which each DaemonSet last had pods. They show why one has none left.
    last_nodes: BTreeMap<Application, Vec<NodeName>>,
    last_nodes_read_at: Option<Stamp>,
    /// Whether a workload is worse, and it is too early to blame the update, which therefore must not end yet.
    pub is_settling: bool,
}

impl WorkloadComparison {
    /// Hands to the tracker what it can follow, and returns the other faults.
    pub fn run(&mut self, round: &mut Round<'_>) -> Vec<Fault> {
        self.is_settling = false;
        let mut faults = self.compare_unready(round);

        // While a node is replaced, its DaemonSets rightly lack a pod, so their sizes are compared only between
        // nodes. Their nodes are recorded meanwhile too, because some updates are idle only at their end.
        let is_idle = round.work.update.fleet.active().is_empty();
        let are_nodes_recent = self.last_nodes_read_at.is_some_and(|at| round.now.since(at) < QUIET);
        if !is_idle && are_nodes_recent {
            return faults;
        }

        let daemons = group_by_app(round.pods.values().filter(|pod| pod.is_daemon()));
        self.remember_nodes(&daemons, round.now);
        if is_idle {
            faults.extend(self.compare_shrunk_daemon_sets(round, &daemons));
        }
        faults
    }

    fn remember_nodes(&mut self, daemons: &BTreeMap<Application, AppPods<'_>>, now: Stamp) {
        self.last_nodes_read_at = Some(now);
        for (app, pods) in daemons {
            let nodes: Vec<NodeName> =
                pods.ready.iter().chain(&pods.unready).filter_map(|pod| pod.node.clone()).collect();
            // A DaemonSet without a running pod keeps the nodes that it had before.
            if !nodes.is_empty() {
                self.last_nodes.insert(app.clone(), nodes);
            }
        }
    }

    /// Returns whether the last pods of `app` were all on nodes that the update has replaced.
    fn went_with_its_nodes(&self, app: &Application, round: &Round<'_>) -> bool {
        let Some(nodes) = self.last_nodes.get(app) else { return false };
        let tracks = round.work.update.fleet.tracks.values();
        let replaced: BTreeSet<&NodeName> = tracks.filter_map(|track| track.replaces.as_ref()).collect();
        nodes.iter().all(|node| replaced.contains(node))
    }

    fn compare_unready(&mut self, round: &mut Round<'_>) -> Vec<Fault> {
        let mut faults = Vec::new();
        for (app, pods) in apps_with_unready_pods(round) {
            let health = health_of(&app, &pods);
            match round.baseline.trend_of(&app, health) {
                Trend::Worse(state) => {
                    let has_unstarted_pods = self.follow_unstarted(round, &pods);
                    if !has_unstarted_pods && is_lasting(&pods, round) {
                        faults.extend(unrelated_fault(&app, &state, round.record));
                    }
                }
                // This DaemonSet was already broken. Its pods on an old node and on the new one add up for a
                // while, for which the tracker must not blame the update.
                Trend::NoWorse { earlier_fault: Some(_) } if health.is_per_node => round.tracker.excuse(&app),
                _ => {}
            }
        }
        faults
    }

    /// Returns whether any pod has not started on a node of the update. Hands those to the tracker that have had
    /// time to start.
    fn follow_unstarted(&mut self, round: &mut Round<'_>, pods: &AppPods<'_>) -> bool {
        let mut has_unstarted_pods = false;
        for pod in &pods.unready {
            let Some((node, since)) = unstarted_since(pod, round) else { continue };
            has_unstarted_pods = true;

            // An error is clearer evidence than a slow start, so it gets half the time. That still allows an agent
            // a crash or two while the node's network comes up.
            let grace = if pod.container_error().is_some() { POD_MOVE / 2 } else { POD_MOVE };
            if round.now.since(since) >= grace {
                round.tracker.add_unstarted(pod, node, since);
            } else {
                self.is_settling = true;
            }
        }
        has_unstarted_pods
    }

    fn compare_shrunk_daemon_sets(
        &mut self,
        round: &mut Round<'_>,
        daemons: &BTreeMap<Application, AppPods<'_>>,
    ) -> Vec<Fault> {
        // A pod that was never created has no node, so the latest one stands for the update as the cause.
        let Some((last_node, returned_at)) = round.work.last_return() else { return Vec::new() };
        // Only the requests that are still needed are inserted again.
        let mut previous_requests = std::mem::take(&mut self.sizes);

        let mut faults = Vec::new();
        for app in round.baseline.daemon_sets() {
            let pods = daemons.get(app).cloned().unwrap_or_default();
            let existing = pods.ready.len() + pods.unready.len();
            let had = round.baseline.get(app).map_or(0, |before| before.ready);
            if existing >= had {
                continue;
            }

            // A size is outdated if it was read before the last node returned, or for another number of pods.
            let size = match previous_requests.remove(app) {
                Some(size) if size.existing == existing && size.needed_since >= returned_at => size,
                _ => SizeRequest { needed_since: round.now, existing, ..SizeRequest::default() },
            };

            faults.extend(self.judge_shrunk(round, app, &pods, &size, last_node));
            self.sizes.insert(app.clone(), size);
        }
        faults
    }

    /// Hands a DaemonSet that lacks pods to the tracker, and returns a fault for one that is empty.
    fn judge_shrunk(
        &mut self,
        round: &mut Round<'_>,
        app: &Application,
        pods: &AppPods<'_>,
        size: &SizeRequest,
        last_node: &NodeName,
    ) -> Option<Fault> {
        // For an empty DaemonSet, only the size shows whether the update is to blame.
        let is_size_essential = size.existing == 0;
        self.is_settling |= size.is_awaited(is_size_essential, round.now);

        match explain_shrinking(app, pods, size, round.baseline) {
            Shrinking::Harmless => None,
            Shrinking::LacksPods(count) => {
                let may_still_be_created = round.now.since(size.needed_since) < QUIET;
                if may_still_be_created {
                    self.is_settling = true;
                } else {
                    round.tracker.add_uncreated(app, count, last_node, size.needed_since);
                }
                None
            }
            // Each round finds the faults anew, so this one is corrected once the size is known.
            Shrinking::Empty => self.fault_of_empty_daemon_set(round, app, size),
        }
    }

    fn fault_of_empty_daemon_set(
        &self,
        round: &Round<'_>,
        app: &Application,
        size: &SizeRequest,
    ) -> Option<Fault> {
        let had = round.baseline.get(app).map_or(0, |before| before.ready);
        if size.desired() == Some(0) && self.went_with_its_nodes(app, round) {
            let text = format!("{app} has no pods, and had {had}; it selects none of the new nodes");
            return Some(Fault { kind: FaultKind::Workload, link: Link::Update, text });
        }

        // It was deleted or switched off.
        unrelated_fault(app, &format!("has no pods, and had {had}"), round.record)
    }

    pub fn take_queries(&mut self, now: Stamp) -> Vec<AppQuery> {
        let mut queries = Vec::new();
        for (app, size) in self.sizes.iter_mut().filter(|(_, size)| size.is_due(now)) {
            size.requested_at = Some(now);
            queries.push(AppQuery { app: app.clone(), api_version: None, pod: None, at: now });
        }
        queries
    }

    pub fn reset(&mut self) {
        self.sizes.clear();
        self.last_nodes.clear();
        self.last_nodes_read_at = None;
    }

    pub fn apply_reading(&mut self, reading: &AppReading) {
        let Some(size) = self.sizes.get_mut(&reading.query.app) else { return };
        let is_outdated = reading.query.at < size.needed_since;
        let would_erase_size = reading.desired.is_none() && size.desired().is_some();
        if !is_outdated && !would_erase_size {
            size.answer = Some(reading.clone());
        }
    }
}

/// Returns the applications that have an unready pod, each with all of its pods.
fn apps_with_unready_pods<'a>(round: &Round<'a>) -> BTreeMap<Application, AppPods<'a>> {
    let mut samples: BTreeMap<Application, &PodRow> = BTreeMap::new();
    for pod in round.work.cluster.pods().unready().filter(|pod| !pod.is_placeholder()) {
        let is_within_limit = samples.len() < MAX_COMPARED || pod.is_daemon();
        if is_within_limit && let Some(app) = Application::from_pod(pod) {
            samples.insert(app, pod);
        }
    }
    group_by_app(samples.into_values().flat_map(|sample| pods_of(sample, round.pods)))
}

fn explain_shrinking(
    app: &Application,
    pods: &AppPods<'_>,
    size: &SizeRequest,
    baseline: &Baseline,
) -> Shrinking {
    // Until the size is read, no pod is known to be missing.
    let desired = size.desired().unwrap_or(size.existing);
    let health = WorkloadHealth { desired: Some(desired), ..health_of(app, pods) };

    if desired > size.existing && baseline.trend_of(app, health).is_worse_or_unknown() {
        Shrinking::LacksPods(desired - size.existing)
    } else if size.existing == 0 {
        Shrinking::Empty
    } else {
        Shrinking::Harmless
    }
}

/// Returns the updated or added node on which an unready pod fails to start, and since when.
fn unstarted_since<'a>(pod: &PodRow, round: &Round<'a>) -> Option<(&'a NodeName, Stamp)> {
    let node = &round.work.node_of(pod)?.name;
    let returned = round.work.returned_at(node)?;
    let since = unready_since(pod)?;

    // A crash long after the node's return can have any cause.
    let is_daemon_unready_since_return = pod.is_daemon() && since <= returned.plus(POD_MOVE);
    // A new release that does not start may be at fault itself.
    let has_never_started = pod.phase == PodPhase::Pending && !round.baseline.is_new_release(pod);
    (is_daemon_unready_since_return || has_never_started)
        .then_some((node, since.max(returned).min(round.now)))
}

/// Returns whether a pod on a node in service has been unready for longer than a move takes.
fn is_lasting(pods: &AppPods<'_>, round: &Round<'_>) -> bool {
    pods.unready.iter().any(|pod| {
        let is_node_down = round.work.node_of(pod).is_some_and(|row| !row.is_ready());
        !is_node_down && unready_since(pod).is_some_and(|at| round.now.since(at) >= POD_MOVE)
    })
}

/// Returns `None` if the record has the fault already.
fn unrelated_fault(app: &Application, state: &str, record: &AppRecord) -> Option<Fault> {
    let mut periods = record.caused().chain(&record.unrelated);
    if periods.any(|period| !period.is_over && period.app == *app) {
        return None;
    }
    Some(Fault { kind: FaultKind::Workload, link: Link::Unrelated, text: format!("{app} {state}") })
}
