//! The health of the workloads before the update.

use super::blame::UpdateWork;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::{AppPods, Application, group_by_app, under_replicated, unready_since};
use crate::cluster::workload::outlook::{PodOutlook, Surroundings};
use crate::health::closing::Origins;
use crate::health::record::{HealthRecord, Reading, Readings, Trend, WorkloadHealth, trend};
use crate::observe::impact::{Loss, Maintenance, pods_of};
use crate::observe::timing::{NODE_UPDATE, POD_MOVE, TOOL_PERIOD, WATCH_LAG};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Baseline {
    health: HealthRecord,
    #[serde(default, skip_serializing_if = "Origins::is_empty")]
    pub origins: Origins,
    /// The workloads with a system priority class.
    #[serde(default)]
    critical: BTreeSet<Application>,
}

/// Groups the pods, without those of DaemonSets that are only starting.
fn counted_apps<'a>(
    pods: &'a Table<PodRow>,
    work: &UpdateWork<'_>,
    now: Stamp,
) -> BTreeMap<Application, AppPods<'a>> {
    let founded = work.cluster.nodes.values().filter_map(|row| row.created).min();
    let counted = pods.values().filter(|pod| {
        !pod.is_daemon() || pod.has_ready_condition || is_earlier_failure(pod, work, founded, now)
    });
    group_by_app(counted, now)
}

impl Baseline {
    pub fn record(pods: &Table<PodRow>, work: &UpdateWork<'_>, now: Stamp) -> Self {
        let apps = counted_apps(pods, work, now);
        let mut critical = BTreeSet::new();
        let mut workloads = Vec::new();
        for (app, pods) in apps {
            if pods.all().any(|pod| pod.priority_class.starts_with("system-")) {
                critical.insert(app.clone());
            }

            // Restarts of long ago do not show that a pod keeps crashing.
            let recent =
                pods.all().filter(|pod| pod.ready_changed.is_none_or(|at| now.since(at) < TOOL_PERIOD));
            let restarts = Some(recent.map(|pod| pod.restarts).max().unwrap_or(0));
            workloads.push((app.clone(), WorkloadHealth { restarts, ..health_of(&app, &pods) }));
        }
        Self {
            health: HealthRecord { workloads: Readings::complete(workloads), ..HealthRecord::default() },
            origins: Origins::default(),
            critical,
        }
    }

    /// Records the origin of each of its applications that has none yet.
    pub fn complete_origins(&mut self, pods: &Table<PodRow>, work: &UpdateWork<'_>, now: Stamp) {
        let mut apps = counted_apps(pods, work, now);
        apps.retain(|app, _| self.get(app).is_some());
        self.origins.add_missing(&apps, |pod| work.may_have_moved(pod), now);
    }

    /// Renews the origins of the applications from which the update has removed a pod since `earlier`.
    pub fn note_removals(
        &mut self,
        earlier: &Table<PodRow>,
        pods: &Table<PodRow>,
        work: &UpdateWork<'_>,
        now: Stamp,
    ) {
        for (old, new) in pods.changes_since(earlier) {
            if let Some(old) = old.filter(|pod| pod.is_active() && !pod.is_daemon())
                && new.is_none_or(|pod| pod.deleting.is_some())
                && let Some(node) = old.node.as_ref().filter(|node| work.explains(node, Loss::Removed, now))
                && let Some((app, before)) = group_by_app(pods_of(old, earlier), now).pop_first()
            {
                self.origins.note_drain(&app, &before, node, &work.nodes_of(&before, now), now);
            }
        }
    }

    pub fn get(&self, app: &Application) -> Option<&WorkloadHealth> {
        self.health.workloads.get(app).known()
    }

    pub fn is_critical(&self, app: &Application) -> bool {
        self.critical.contains(app)
    }

    pub fn daemon_sets(&self) -> impl Iterator<Item = &Application> {
        self.health.workloads.keys().filter(|app| app.kind == "DaemonSet")
    }

    /// Records that a pod which the update has not touched has restarted that often.
    pub fn note_restarts(&mut self, app: &Application, restarts: u32) {
        if let Some(&before) = self.get(app) {
            let restarts = before.restarts.max(Some(restarts));
            self.health.workloads.insert(app.clone(), Reading::Known(WorkloadHealth { restarts, ..before }));
        }
    }

    pub fn trend_of(&self, app: &Application, health: WorkloadHealth) -> Trend {
        trend(self.health.workloads.get(app), &Reading::Known(health))
    }
}

/// Returns the health that the pods alone show. It takes each existing pod for a desired one.
pub(super) fn health_of(app: &Application, pods: &AppPods<'_>) -> WorkloadHealth {
    let existing = pods.ready.len() + pods.unready.len();
    WorkloadHealth { restarts: None, ..WorkloadHealth::of(app, pods, Some(existing)) }
}

/// Returns whether the unready pod of a DaemonSet shows a fault that predates the update, rather than a node
/// that the update has already reached.
fn is_earlier_failure(pod: &PodRow, work: &UpdateWork<'_>, founded: Option<Stamp>, now: Stamp) -> bool {
    let Some(row) = work.cluster.node_of(pod) else { return false };
    let is_updating = work.update.track(&row.name).is_some_and(|track| track.phase.is_unfinished());
    if is_updating && !row.is_ready() {
        return false;
    }

    // A surge adds its first nodes before anything shows that an update has begun.
    let is_added_later = row.created > founded.map(|at| at.plus(WATCH_LAG));
    let is_recent = row.created.map(|at| at.plus(NODE_UPDATE)) > work.update.began();
    if (is_added_later && is_recent) || work.returned_at(&row.name).is_some() {
        return false;
    }
    pod.container_error().is_some() || unready_since(pod).is_none_or(|at| now.since(at) >= POD_MOVE)
}

/// Describes the applications that have no Ready pod and are not merely starting.
pub fn describe_down_applications(cluster: &ClusterState, now: Stamp) -> Vec<String> {
    let is_broken = |pod: &&PodRow| {
        PodOutlook::of(pod, Surroundings::default(), now).is_broken() && !pod.is_placeholder()
    };
    let namespaces: BTreeSet<_> =
        cluster.pods().unready().filter(is_broken).map(|pod| &pod.key.namespace).collect();
    let neighbors = namespaces.into_iter().flat_map(|namespace| cluster.pods().in_namespace(namespace));

    let mut lines = Vec::new();
    for (app, pods) in group_by_app(neighbors.map(|pod| &**pod), now) {
        if health_of(&app, &pods).ready == 0 && pods.unready.iter().any(is_broken) {
            lines.push(under_replicated(&app, &pods, pods.unready.len(), None).describe());
        }
    }
    lines
}
