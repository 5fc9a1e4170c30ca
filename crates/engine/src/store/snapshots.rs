//! Finds the snapshots that belong to the cluster in use, or may, also while it is down.

use super::journal::{Entry, History};
use crate::setup::node_cache;
use crate::setup::settings::Backends;
use pitstop_backend::clock::now;
use pitstop_backend::store::{self, Machines, SnapshotEntry, SnapshotFile, SnapshotMeta};
use pitstop_backend::{Error, Etcd};
use pitstop_domain::NodeRow;
use pitstop_domain::base::text::{join, sanitize};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::identity::{ClusterIdentity, Kinship};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The snapshot that a restore should use.
pub struct Recommendation {
    pub file: SnapshotFile,
    /// The newest valid snapshot, if that has less data.
    pub later: Option<SnapshotFile>,
}

/// Selects the snapshot with the most data from `newest_first`, and reads no further than it must.
///
/// A member without quorum can be far behind, so a later snapshot is not always a better one. Nothing before
/// the last snapshot with quorum counts, because a restore can lower the revision.
pub fn recommend(mut newest_first: impl Iterator<Item = SnapshotFile>) -> Option<Recommendation> {
    let newest = newest_first.next()?;
    let mut best = newest.clone();
    let mut has_seen_quorum = newest.meta.has_quorum;
    while !has_seen_quorum && let Some(older) = newest_first.next() {
        // The revisions of another etcd say nothing about this one's.
        if older.meta.cluster_id != newest.meta.cluster_id {
            break;
        }
        has_seen_quorum = older.meta.has_quorum;
        if older.meta.revision > best.meta.revision {
            best = older;
        }
    }

    let later = (best.path != newest.path).then_some(newest);
    Some(Recommendation { file: best, later })
}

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
            takers.extend(record.checkpoint.backup.snapshot.clone().map(|path| (path, record.identity())));
        }

        let (nodes, _) = node_cache::last_known_nodes(backends).unwrap_or_default();
        Self {
            own: node_cache::last_known_identity(backends),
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

        let recorded = self.identity_of(file);
        let has_members = self.etcd_id.is_some() || self.has_members_of(meta);
        let has_other_machines = match meta.machines() {
            // A restored copy of the cluster has its UID.
            Machines::ByUid => self.own.compare_nodes(&recorded) == Kinship::Different,
            Machines::ByName(names) => {
                !self.nodes.is_empty() && !self.nodes.iter().any(|row| names.contains(&row.name))
            }
            Machines::Unidentified => false,
        };

        match self.own.compare(&recorded) {
            Kinship::Unknown if has_members => Kinship::Same,
            Kinship::Same if has_other_machines && !has_members => Kinship::Unknown,
            // Without its UID, a rebuilt cluster and one that has replaced its machines look alike.
            Kinship::Different if self.own.may_differ_only_in_nodes(&recorded) => Kinship::Unknown,
            // Another address proves nothing, because a tunnel can change its port.
            Kinship::Different => self.own.compare_uids(&recorded),
            kinship => kinship,
        }
    }

    fn identity_of(&self, file: &SnapshotFile) -> ClusterIdentity {
        let sidecar = file.meta.identity();
        let mut identity = self.takers.get(&file.path).cloned().unwrap_or_default();
        if !sidecar.uid.is_empty() {
            identity.uid = sidecar.uid;
        }
        identity.with_nodes(&sidecar.nodes)
    }

    /// Describes when and where `file` was taken.
    pub fn origin(&self, file: &SnapshotFile) -> String {
        let meta = &file.meta;
        let context = self.takers.get(&file.path).map_or(&meta.context, |taker| &taker.context);
        let context =
            if context.is_empty() { "an unknown context".to_owned() } else { format!("context {context}") };
        let age = format_duration(now().since(meta.taken));
        let peers = join(meta.members.iter().filter_map(|member| member.peer_urls.first()), ", ");
        sanitize(&format!(
            "taken {age} ago in {context}, from {} of etcd {} ({peers})",
            meta.member, meta.cluster_id
        ))
    }

    fn has_members_of(&self, meta: &SnapshotMeta) -> bool {
        meta.members.iter().any(|member| {
            let row = self.nodes.iter().find(|row| member.node.as_ref() == Some(&row.name));
            let Some(address) = row.and_then(|row| row.address.as_deref()) else { return false };
            let mut servers = member.peer_urls.iter().filter_map(|url| url.split_once("://"));
            servers.any(|(_, server)| pitstop_backend::dial::split_port(server).0 == address)
        })
    }

    /// Lists the cluster's snapshots in `dir` and wherever a recent run has stored one, newest first.
    pub fn list(&self, dir: &Path) -> Result<Vec<SnapshotFile>, Error> {
        self.list_with(Kinship::Same, dir)
    }

    /// Lists the newest snapshot of each cluster that may be this one. Those in `dir` come first.
    pub fn candidates(&self, dir: &Path) -> Result<Vec<SnapshotFile>, Error> {
        let mut newest: Vec<SnapshotFile> = Vec::new();
        for file in self.list_with(Kinship::Unknown, dir)? {
            let supersedes = |newer: &SnapshotFile| {
                newer.path.parent() == file.path.parent() && newer.meta.is_of_same_etcd(&file.meta)
            };
            if !newest.iter().any(supersedes) {
                newest.push(file);
            }
        }
        newest.sort_by_key(|file| file.path.parent() != Some(dir));
        Ok(newest)
    }

    fn list_with(&self, kinship: Kinship, dir: &Path) -> Result<Vec<SnapshotFile>, Error> {
        let mut entries = store::list(dir)?;
        let others: BTreeSet<&Path> = self.takers.keys().filter_map(|path| path.parent()).collect();
        for other in others.into_iter().filter(|other| *other != dir) {
            // An unreadable directory of another cluster must not prevent this one's restore.
            entries.extend(store::list(other).unwrap_or_default());
        }

        let mut files = Vec::new();
        for entry in entries {
            if let SnapshotEntry::Snapshot(file) = entry
                && self.kinship(&file) == kinship
            {
                files.push(*file);
            }
        }
        files.sort_by_key(|file| std::cmp::Reverse(file.meta.taken));
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Takes the etcd, the revision and the quorum of each snapshot, newest first. Returns the position of the
    /// recommended one, and whether a later one is named.
    fn choose(snapshots: &[(&str, i64, bool)]) -> (String, bool) {
        let files = snapshots.iter().enumerate().map(|(position, (etcd, revision, has_quorum))| {
            let meta = json!({"cluster_id": etcd, "revision": revision, "version": "3.5.21", "sha256": "",
                "member": "cp-1", "size": 1, "taken": 0});
            let meta = SnapshotMeta { has_quorum: *has_quorum, ..serde_json::from_value(meta).unwrap() };
            SnapshotFile { path: position.to_string().into(), meta }
        });
        let Recommendation { file, later } = recommend(files).unwrap();
        (file.path.display().to_string(), later.is_some())
    }

    #[test]
    fn highest_revision_since_the_last_quorum_is_recommended() {
        assert_eq!(choose(&[("a", 5, false), ("a", 9, true)]), ("1".into(), true));
        assert_eq!(choose(&[("a", 5, false), ("a", 9, false), ("a", 7, true)]), ("1".into(), true));
        assert_eq!(choose(&[("a", 5, false), ("a", 9, false)]), ("1".into(), true));
        assert_eq!(choose(&[("a", 9, false), ("a", 5, true)]), ("0".into(), false));
        assert_eq!(choose(&[("a", 9, false), ("a", 9, true)]), ("0".into(), false));
    }

    #[test]
    fn revision_from_before_a_restore_does_not_count() {
        assert_eq!(choose(&[("a", 5, true), ("a", 9, true)]), ("0".into(), false));
        assert_eq!(choose(&[("a", 4, false), ("a", 5, true), ("a", 9, true)]), ("1".into(), true));
        assert_eq!(choose(&[("a", 5, false), ("b", 9, true)]), ("0".into(), false));
    }
}
