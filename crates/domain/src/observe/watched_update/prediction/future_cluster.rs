//! The cluster as the update's next drain will find it.

use super::homeless::NodeFate;
use crate::base::ids::NodeName;
use crate::cluster::node::{NodeRow, Readiness, ZONE_LABEL};
use crate::cluster::state::ClusterState;
use crate::observe::watched_update::{NodePhase, NodeTracker, WatchedUpdate};

pub(super) struct FutureCluster<'a> {
    update: &'a WatchedUpdate,
    now: &'a ClusterState,
    fate: NodeFate,
    /// With the active nodes back, or replaced.
    later: ClusterState,
}

impl<'a> FutureCluster<'a> {
    pub fn new(update: &'a WatchedUpdate, now: &'a ClusterState, active: &[&NodeTracker]) -> Self {
        let mut future =
            Self { update, now, fate: NodeFate::of(&update.fleet, &update.driver), later: now.clone() };
        for track in active {
            if track.is_gone {
                if let Some(row) = future.successor_of(track) {
                    future.later.nodes.insert(row);
                }
            // A tool that cordons all nodes at once replaces them, so they do not come back.
            } else if let Some(row) =
                future.later.nodes.get_mut(&track.name).filter(|_| !track.marks.blocks_scheduling)
            {
                put_in_service(row);
            }
        }
        future
    }

    /// Returns the cluster at the drain of `node` and, if that node is replaced, one of only its successor.
    pub fn at(&self, node: &NodeName) -> (ClusterState, Option<ClusterState>) {
        let mut cluster = self.later.clone();
        let is_replaced = matches!(self.fate, NodeFate::Replaced | NodeFate::Surged);
        let Some(row) = self.update.track(node).filter(|_| is_replaced).and_then(|it| self.successor_of(it))
        else {
            return (cluster, None);
        };
        if self.fate == NodeFate::Surged {
            cluster.nodes.insert(row.clone());
        }

        let mut successor = ClusterState::default();
        successor.nodes.insert(row);
        successor.volumes = self.now.volumes.clone();
        (cluster, Some(successor))
    }

    /// Returns an empty node like those that the update has added to the pool, or else like the old one.
    fn successor_of(&self, old: &NodeTracker) -> Option<NodeRow> {
        let pool =
            || self.update.fleet.tracks.values().filter(|it| (it.role, &it.pool) == (old.role, &old.pool));
        let row_of = |track: &NodeTracker| self.now.nodes.get(&track.name);
        // Karpenter chooses each machine for its pods.
        let is_typical = |row: &&NodeRow| !row.labels.contains_key("karpenter.sh/nodepool");
        let added = pool().filter(|it| it.phase == NodePhase::Done && it.created > old.created);
        let added: Vec<&NodeRow> = added.filter_map(row_of).filter(is_typical).collect();

        let same_zone = added.iter().find(|row| row.labels.get(ZONE_LABEL) == old.zone.as_deref());
        let model = same_zone.or(added.first()).copied();
        let mut row = model.or_else(|| row_of(old)).or_else(|| pool().find_map(row_of))?.clone();

        // Zones and machine types differ within a pool, unless several new nodes agree on them.
        let is_agreed = |key: &str| {
            added.len() > 1 && added.iter().all(|it| it.labels.get(key) == added[0].labels.get(key))
        };
        let varies = |key: &str| key.contains("kubernetes.io/") || key.ends_with("/zone");
        let inherited = row_of(old)
            .into_iter()
            .flat_map(|it| it.labels.iter())
            .chain(old.zone.as_deref().map(|zone| (ZONE_LABEL, zone)));
        row.labels.extend(inherited.filter(|(key, _)| varies(key) && !is_agreed(key)));

        let name = format!("the successor of {}", old.name);
        let names_host =
            |key: &str, value: &str| key == "kubernetes.io/hostname" || value == row.name.as_str();
        let labels = row
            .labels
            .iter()
            .map(|(key, value)| (key, if names_host(key, value) { name.as_str() } else { value }))
            .collect();
        let mut row = NodeRow { name: name.as_str().into(), labels, ..row };
        put_in_service(&mut row);
        Some(row)
    }
}

fn put_in_service(row: &mut NodeRow) {
    row.cordoned = false;
    row.readiness = Readiness::Ready;
    row.taints.retain(|taint| !taint.starts_with("node.kubernetes.io/"));
}
