//! The part of an update that preceded the watch, as far as the nodes' timestamps show it.

use super::target::same_version;
use crate::base::text::natural_cmp;
use crate::base::time::Stamp;
use crate::cluster::mark::Meaning;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::unready_since;
use crate::observe::timing::{NODE_PHASE, NODE_UPDATE, QUIET, TOOL_PERIOD};
use crate::observe::watched_update::nodes::trackers::Trackers;
use crate::observe::watched_update::{NodeTracker, WatchArgs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A time in which the update may have moved pods unobserved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MissedPeriod {
    pub from: Stamp,
    pub until: Stamp,
}

impl MissedPeriod {
    /// Returns what was missed if, at the first observation, the nodes show that an update has begun.
    pub(crate) fn find(
        tracks: &Trackers,
        args: &WatchArgs,
        now: Stamp,
        cluster: &ClusterState,
    ) -> Option<Self> {
        let nodes = || cluster.nodes.values().filter_map(|row| Some((row, tracks.get(&row.name)?)));
        let returned = |row: &NodeRow| row.created.max(row.ready_since);
        let is_in_progress = |(row, track): (&NodeRow, &NodeTracker)| {
            let is_active = |meaning| matches!(meaning, Meaning::AtWork | Meaning::ToCome | Meaning::Failed);
            !track.marks.is_surplus
                && (track.midway
                    || track.was_updated
                    || row.foreign_locks.iter().any(|mark| is_active(mark.meaning)))
        };
        let is_under_way = nodes().any(is_in_progress);

        let mut oldest_versions = BTreeMap::new();
        for (row, track) in nodes() {
            let oldest = oldest_versions.entry((track.role, &track.pool)).or_insert(&row.version);
            if natural_cmp(&row.version, oldest).is_lt() {
                *oldest = &row.version;
            }
        }

        // The nodes that the cluster began with are no trace. Without other evidence, neither is a scale-up.
        let founded = nodes().filter_map(|(row, _)| returned(row)).min().map(|at| at.plus(QUIET));
        let mut traces = Vec::from_iter(args.since.filter(|_| is_under_way));
        for (row, track) in nodes() {
            let is_upgraded = oldest_versions.get(&(track.role, &track.pool)) != Some(&&row.version);
            let is_rebooted = row.is_ready() && row.ready_since > row.created.map(|at| at.plus(NODE_PHASE));
            let has_target =
                args.to_version.as_ref().is_some_and(|version| same_version(&row.version, version));
            if returned(row) > founded && (is_under_way || is_upgraded || is_rebooted || has_target) {
                traces.extend(returned(row));
            } else if is_upgraded {
                // An upgrade in place leaves no timestamp.
                traces.push(now);
            }
            traces.extend(row.cordon.as_ref().filter(|_| track.midway).and_then(|note| note.since));
        }
        traces.sort();

        // An update in progress reaches back to its latest trace, however long it has been stuck since.
        let stuck_since =
            nodes().filter(|(_, track)| track.midway).filter_map(|(row, _)| row.cordon.as_ref()?.since).min();
        let mut earliest = is_under_way.then(|| stuck_since.unwrap_or(now));
        for at in traces.into_iter().rev() {
            let later = earliest.unwrap_or(now);
            if later.since(at) <= TOOL_PERIOD {
                earliest = Some(at.min(later));
            }
        }

        // A node is drained before it leaves a trace.
        let lead = i64::try_from(NODE_UPDATE.as_millis()).unwrap_or(0);
        Some(Self { from: Stamp(earliest?.0.saturating_sub(lead)), until: now })
    }

    pub(crate) fn contains(self, at: Option<Stamp>) -> bool {
        at.is_some_and(|at| self.from <= at && at <= self.until)
    }

    /// Returns whether the pod may be a replacement from that time, or may have gone down with its node.
    pub(crate) fn may_have_moved(self, pod: &PodRow, cluster: &ClusterState) -> bool {
        let node = pod.node.as_ref().and_then(|node| cluster.nodes.get(node));
        let has_returned = node.is_some_and(|row| row.is_ready() && self.contains(row.ready_since));
        if pod.is_daemon() && !has_returned {
            return false;
        }
        self.contains(pod.created)
            || (has_returned && !pod.has_ready_condition && self.contains(unready_since(pod)))
    }
}
