//! Finds the snapshots that provably belong to the cluster in use, also while it is down.

use super::journal::{Entry, History};
use crate::setup::node_cache;
use crate::setup::settings::Backends;
use pitstop_backend::store::{self, SnapshotEntry, SnapshotFile, SnapshotMeta};
use pitstop_backend::{Error, Etcd};
use pitstop_domain::NodeRow;
use pitstop_domain::cluster::identity::{ClusterIdentity, Kinship};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// What this machine has recorded about the cluster in use, and about the origin of snapshots.
pub struct Provenance {
    own: ClusterIdentity,
    nodes: Vec<NodeRow>,
    etcd_id: Option<String>,
    /// Distinguishes the main etcd cluster from one for events on the same nodes.
    etcd_name: Option<String>,
    /// The cluster of the run that took each snapshot.
    takers: BTreeMap<PathBuf, ClusterIdentity>,
}

impl Provenance {
    pub fn load(backends: &Backends) -> Self {
        let mut takers = BTreeMap::new();
        for record in History::open(&backends.settings.state_dir).recent().filter_map(Entry::skim) {
            takers.extend(record.checkpoint.snapshot.clone().map(|path| (path, record.identity())));
        }

        let (nodes, _) = node_cache::last_known_nodes(backends).unwrap_or_default();
        Self {
            own: backends.cluster.identity().with_nodes(nodes.iter().map(|row| &row.uid)),
            nodes,
            etcd_id: node_cache::etcd_id(backends),
            etcd_name: backends.etcd.as_ref().and_then(Etcd::location).map(|location| location.name),
            takers,
        }
    }

    /// Returns whether `file` is a snapshot of this cluster's main etcd.
    pub fn kinship(&self, file: &SnapshotFile) -> Kinship {
        let meta = &file.meta;
        let is_other_etcd = match (&self.etcd_id, &self.etcd_name, &meta.place) {
            (Some(id), ..) => *id != meta.cluster_id,
            (None, Some(name), Some(place)) => *name != place.name,
            _ => false,
        };
        if is_other_etcd {
            return Kinship::Different;
        }

        let recorded =
            self.takers.get(&file.path).cloned().unwrap_or_default().with_nodes(&meta.identity().nodes);
        // The sidecars of earlier releases identify a cluster only by its ID and its members.
        let is_old = meta.identity().nodes.is_empty();
        let has_members = self.etcd_id.is_some() || self.has_members_of(meta);
        match self.own.compare(&recorded) {
            Kinship::Unknown if has_members => Kinship::Same,
            // Such a release could store another cluster's snapshot under this one's context.
            Kinship::Same if is_old && !has_members && self.lacks_nodes_of(meta) => Kinship::Unknown,
            kinship => kinship,
        }
    }

    fn has_members_of(&self, meta: &SnapshotMeta) -> bool {
        meta.members.iter().any(|member| {
            let row = self.nodes.iter().find(|row| member.node.as_ref() == Some(&row.name));
            let Some(address) = row.and_then(|row| row.address.as_deref()) else { return false };
            let mut servers = member.peer_urls.iter().filter_map(|url| url.split_once("://"));
            servers.any(|(_, server)| pitstop_backend::dial::split_port(server).0 == address)
        })
    }

    fn lacks_nodes_of(&self, meta: &SnapshotMeta) -> bool {
        let is_external = meta.place.as_ref().is_some_and(|place| !place.external.is_empty());
        let is_member =
            |row: &NodeRow| meta.members.iter().any(|member| member.node.as_ref() == Some(&row.name));
        !self.nodes.is_empty() && !is_external && !self.nodes.iter().any(is_member)
    }

    /// Lists the cluster's snapshots in `dir` and wherever a recent run has stored one, newest first.
    pub fn list(&self, dir: &Path) -> Result<Vec<SnapshotFile>, Error> {
        let mut entries = store::list(dir)?;
        let others: BTreeSet<&Path> = self.takers.keys().filter_map(|path| path.parent()).collect();
        for other in others.into_iter().filter(|other| *other != dir) {
            // An unreadable directory of another cluster must not prevent this one's restore.
            entries.extend(store::list(other).unwrap_or_default());
        }

        let mut files = Vec::new();
        for entry in entries {
            if let SnapshotEntry::Snapshot(file) = entry
                && self.kinship(&file) == Kinship::Same
            {
                files.push(*file);
            }
        }
        files.sort_by_key(|file| std::cmp::Reverse(file.meta.taken));
        Ok(files)
    }
}
