//! Decides which losses of pods a rolling update has caused, from what it was doing to their nodes.

use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::node::Readiness;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::pinned_host;
use crate::cluster::service::ServiceRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::{AppPods, Application};
use crate::health::closing::{UpdatedNode, UpdatedNodes};
use crate::health::relapse::RunNodes;
use crate::observe::impact::{Loss, Maintenance};
use crate::observe::timing::{QUIET, WATCH_LAG};
use crate::observe::watched_update::nodes::deleted_nodes::DeletedNodes;
use crate::observe::watched_update::{NodePhase, NodeTracker, WatchedUpdate};
use std::time::Duration;

pub(crate) struct UpdateWork<'a> {
    pub update: &'a WatchedUpdate,
    pub cluster: &'a ClusterState,
    pub deleted: &'a DeletedNodes,
}

impl<'a> UpdateWork<'a> {
    fn track(&self, node: &NodeName) -> Option<&NodeTracker> {
        let tracks = &self.update.fleet.tracks;
        tracks.get(node).or_else(|| tracks.values().find(|track| track.replaces.as_ref() == Some(node)))
    }

    /// Returns whether the node's last absence was the update's doing. A tool that drains its nodes has not
    /// touched one that went down without a cordon, as a reclaimed spot instance does.
    fn is_serviced(&self, track: &NodeTracker) -> bool {
        if track.had_cordon || track.marks.at_work.is_some() {
            return true;
        }
        let is_removed = track.is_gone || track.replaces.is_some();
        if !is_removed && !track.start.has_same_software(&track.now) {
            return true;
        }
        (is_removed || track.start.differs_from(&track.now)) && !self.update.fleet.totals().has_cordon
    }

    /// Returns since when the node has been Ready, if the update has serviced or added it.
    pub fn returned_at(&self, node: &NodeName) -> Option<Stamp> {
        let track = self.update.fleet.tracks.get(node).filter(|track| track.readiness == Readiness::Ready)?;
        match track.phase {
            NodePhase::Ready if self.is_serviced(track) => Some(track.since),
            NodePhase::Done | NodePhase::Waiting if track.updates > 0 && self.is_serviced(track) => {
                track.done_at
            }
            // Only its version distinguishes a surge node from a scale-up.
            NodePhase::Done
                if track.is_extra && self.update.target.identifies_pending_nodes() && !track.is_skipped =>
            {
                self.cluster.nodes.get(node)?.ready_since.max(Some(track.arrival?.at))
            }
            _ => None,
        }
    }

    /// Returns the nodes that the update has serviced or added.
    pub fn updated_nodes(&self) -> UpdatedNodes<'a> {
        let mut updated = UpdatedNodes::new();
        for track in self.update.fleet.tracks.values().filter(|track| !track.is_retired) {
            if (track.updates > 0 && self.is_serviced(track)) || self.returned_at(&track.name).is_some() {
                let node = UpdatedNode { name: &track.name, is_made_to_fit: track.is_karpenter_update };
                updated.extend(track.replaces.iter().chain([&track.name]).map(|name| (name, node)));
            }
        }
        updated
    }

    /// Returns whether the pod's node has been up for long enough that no reboot explains a restart.
    pub fn is_node_steady(&self, pod: &PodRow, now: Stamp) -> bool {
        let Some(row) = self.cluster.node_of(pod).filter(|row| row.is_ready()) else { return false };
        // A quick reboot passes without the node ever being reported as down.
        let (is_updating, returned) = match self.update.track(&row.name) {
            Some(track) => (track.phase.is_unfinished(), track.done_at),
            None => (false, None),
        };
        !is_updating && row.ready_since.max(returned).is_none_or(|at| now.since(at) >= QUIET)
    }

    /// Returns what the update has done to the nodes of `pods`.
    pub fn nodes_of(&self, pods: &AppPods<'_>, now: Stamp) -> RunNodes {
        let of = |is_wanted: &dyn Fn(&PodRow) -> bool| {
            pods.all().filter(|pod| is_wanted(pod)).filter_map(|pod| pod.node.clone()).collect()
        };
        RunNodes {
            updated: of(&|pod| pod.node.as_ref().is_some_and(|node| self.returned_at(node).is_some())),
            unavailable: of(&|pod| !self.is_node_steady(pod, now)),
        }
    }
}

impl Maintenance for UpdateWork<'_> {
    fn follows(&self, app: &Application) -> bool {
        app.kind != "Job"
    }

    fn explains(&self, node: &NodeName, loss: Loss, at: Stamp) -> bool {
        if matches!(loss, Loss::Removed | Loss::Failed) && self.deleted.explains(node, at) {
            return true;
        }

        let Some(track) = self.track(node).filter(|track| self.is_serviced(track)) else { return false };
        let Some(entered) = track.entered else { return false };
        let is_before_end =
            |lag| track.phase.is_unfinished() || track.done_at.is_some_and(|done| at <= done.plus(lag));

        match loss {
            Loss::Removed => entered <= at.plus(WATCH_LAG) && is_before_end(Duration::ZERO),
            // Neither a cordon nor a drain makes a pod fail.
            Loss::Failed => {
                let is_draining =
                    |phase: &NodePhase| matches!(phase, NodePhase::Cordoned | NodePhase::Draining);
                let drain =
                    track.spent.iter().filter(|(phase, _)| is_draining(phase)).map(|(_, span)| *span).sum();
                let was_down = track.phase.is_unfinished() || !track.changed.is_empty();
                was_down
                    && !is_draining(&track.phase)
                    && entered.plus(drain) <= at.plus(WATCH_LAG * 3)
                    && is_before_end(QUIET)
            }
            Loss::Superseded | Loss::Preempted => false,
        }
    }

    fn precedes(&self, pod: &PodRow) -> bool {
        let Some(row) = self.cluster.node_of(pod).filter(|row| row.is_ready() && !row.cordoned) else {
            return false;
        };
        let Some(track) = self.update.track(&row.name).filter(|track| !track.is_unschedulable) else {
            return false;
        };

        // A new node inherits the phases of the one that it replaces, but has not been through them.
        let is_new = track.replaces.is_some() || track.is_extra;
        let returned = if is_new { row.created } else { self.returned_at(&row.name) };
        let waited = Duration::from_secs(pod.unscheduled_secs.unwrap_or(0).into());
        // A pod's times are rounded down.
        let scheduled = pod.created.map(|at| at.plus(waited + Duration::from_secs(1)));
        returned.is_some() && scheduled > returned
    }

    fn origin_of(&self, pod: &PodRow) -> Option<NodeName> {
        let created = pod.created.filter(|_| !pod.is_daemon())?;
        let was_draining =
            |track: &&NodeTracker| track.had_cordon && track.entered.is_some_and(|at| at <= created);
        // A pod that crashes may have done so on its old node too.
        if !pod.has_ready_condition
            && pod.container_error().is_none()
            && let Some(track) =
                self.update.fleet.tracks.unfinished().filter(was_draining).max_by_key(|track| track.entered)
        {
            return Some(track.name.clone());
        }

        // The node was replaced before the watch began.
        let began = self.update.began()?;
        if pod.node.is_some() || pod.claims.is_empty() || created < began && !self.may_have_moved(pod) {
            return None;
        }
        let mut volumes = self.cluster.volumes.values().filter(|volume| volume.is_claimed_by(pod));
        let lost =
            volumes.find(|volume| !self.cluster.nodes.values().any(|row| volume.is_accessible_from(row)))?;
        pinned_host(&lost.terms).map(NodeName::from)
    }

    fn may_have_moved(&self, pod: &PodRow) -> bool {
        self.update.coverage.missed.is_some_and(|missed| missed.may_have_moved(pod, self.cluster))
    }

    fn services(&self) -> &[ServiceRow] {
        self.update.surveys.external_services()
    }

    fn cluster(&self) -> Option<&ClusterState> {
        Some(self.cluster)
    }
}
