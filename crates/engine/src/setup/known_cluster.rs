//! A file under `known/`, and the choice of the one that describes the cluster in use.

use pitstop_backend::clock::now;
use pitstop_backend::dial::{joined, split_port};
use pitstop_backend::input_file;
use pitstop_backend::state_file::write_atomic;
use pitstop_domain::base::text::{prefixed, sanitize};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::etcd::discovery::EtcdLocation;
use pitstop_domain::cluster::identity::{ClusterIdentity, Kinship};
use pitstop_domain::{NodeRow, Stamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::path::Path;

/// Files with any other version are ignored.
pub(super) const FORMAT_VERSION: u32 = 1;
/// The port of the API server under kubeadm, k3s and RKE2.
const DEFAULT_API_PORT: u16 = 6443;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KnownCluster {
    pub format: u32,
    /// The UID of `kube-system`. It is empty if it could not be read, and in releases up to 0.6.0.
    pub cluster_uid: String,
    #[serde(rename = "cluster")]
    pub authority: String,
    pub route: String,
    pub context: String,
    pub etcd_id: Option<String>,
    pub at: Stamp,
    pub nodes: Vec<NodeRow>,
    pub place: Option<EtcdLocation>,
    /// The `host:port` of the kubeconfig's server when the file was written.
    pub server: String,
    pub api_servers: Vec<String>,
    /// Some of the other nodes, for display and for a shell.
    pub workers: Vec<NodeRow>,
    /// Whether the file was read as that of the server in use, although it does not show that.
    #[serde(skip)]
    pub is_presumed: bool,
}

/// Releases up to 0.5.0 had one file with this name for all clusters of a certificate authority.
fn name_prefix(authority: &str) -> String {
    authority.chars().map(|ch| if ch.is_ascii_alphanumeric() { ch } else { '_' }).take(64).collect()
}

/// Files up to 0.5.0 lack the route and the context, and the oldest even the server. They are presumed to be of
/// `server` while nothing suggests a second cluster.
fn presume_old_files(files: &mut [KnownCluster], server: &str) {
    let is_only_file = files.len() == 1;
    let is_shared = files.iter().any(|known| !known.route.is_empty() && known.server == server);
    for known in files.iter_mut().filter(|known| known.route.is_empty()) {
        let has_server = known.server == server || known.server.is_empty() && is_only_file;
        known.is_presumed = has_server && !is_shared;
    }
}

fn file_name(identity: &ClusterIdentity) -> String {
    let digest = Sha256::digest(format!("{}\n{}", identity.route, identity.context));
    let suffix: String = digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    format!("{}-{suffix}.json", name_prefix(&identity.authority))
}

impl KnownCluster {
    fn read(path: &Path) -> Option<Self> {
        let known: Self = serde_json::from_slice(&input_file::read(path, input_file::STATE).ok()?).ok()?;
        (known.format == FORMAT_VERSION).then_some(known)
    }

    /// Reads the file that was written for exactly this address.
    pub(super) fn read_own(state_dir: &Path, own: &ClusterIdentity) -> Option<Self> {
        Self::read(&state_dir.join("known").join(file_name(own)))
    }

    /// Returns the file that can be used without the user's choice: that of this address, or of a cluster with
    /// an API server at it.
    pub(super) fn find(state_dir: &Path, own: &ClusterIdentity, direct_server: Option<&str>) -> Option<Self> {
        if let Some(known) = Self::read_own(state_dir, own) {
            return Some(known).filter(|known| !known.contradicts(own));
        }

        let server = direct_server?;
        Self::choose(Self::read_of_authority(state_dir, own, server), server)
    }

    fn read_of_authority(state_dir: &Path, own: &ClusterIdentity, server: &str) -> Vec<Self> {
        let mut files = Self::read_all(state_dir, &name_prefix(&own.authority));
        files.retain(|known| known.authority == own.authority && !known.contradicts(own));
        presume_old_files(&mut files, server);
        files
    }

    /// Returns the files that share a part of this address, the likeliest first.
    pub(super) fn candidates(state_dir: &Path, own: &ClusterIdentity) -> Vec<Self> {
        let mut files = Self::read_all(state_dir, "");
        files.retain(|known| {
            let is_similar =
                known.authority == own.authority || known.route == own.route || known.context == own.context;
            is_similar && !known.contradicts(own)
        });
        files.sort_by_key(|known| std::cmp::Reverse((known.context == own.context, known.at)));
        files
    }

    fn read_all(state_dir: &Path, prefix: &str) -> Vec<Self> {
        let entries = std::fs::read_dir(state_dir.join("known")).into_iter().flatten().flatten();
        let named = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
        named.filter_map(|entry| Self::read(&entry.path())).collect()
    }

    /// Returns whether at most the server's URL differs. Files up to 0.5.0 lack the context.
    pub(super) fn may_have_moved_to(&self, own: &ClusterIdentity) -> bool {
        // Without a certificate authority, the server takes its place.
        let has_authority = self.authority == own.authority || self.authority == self.server;
        has_authority && (self.context == own.context || self.context.is_empty())
    }

    pub(super) fn contradicts(&self, own: &ClusterIdentity) -> bool {
        self.identity().compare_uids(own) == Kinship::Different
    }

    /// Chooses among the files of one certificate authority. That another context has the same URL is not
    /// enough, because a proxy can route by the credentials.
    fn choose(mut files: Vec<Self>, server: &str) -> Option<Self> {
        files.retain(|known| known.is_served_at(server) || known.is_presumed);
        files.sort_by_key(|known| known.at);
        let newest = files.pop()?;
        let is_unanimous =
            files.iter().all(|other| other.identity().compare(&newest.identity()) == Kinship::Same);
        is_unanimous.then_some(newest)
    }

    /// Removes the file, because another cluster is at its address now.
    pub(super) fn remove(&self, state_dir: &Path) {
        drop(std::fs::remove_file(state_dir.join("known").join(file_name(&self.identity()))));
    }

    /// Writes the file. An error is only logged.
    pub(super) fn write(&self, state_dir: &Path) {
        let dir = state_dir.join("known");
        let path = dir.join(file_name(&self.identity()));
        let written = std::fs::create_dir_all(&dir)
            .and_then(|()| write_atomic(&path, |out| Ok(serde_json::to_writer(out, self)?)));
        if let Err(error) = written {
            tracing::warn!("could not write {}: {error}", dir.display());
        }
    }

    /// Describes where and when the file was written.
    pub(super) fn origin(&self) -> String {
        let context = if self.context.is_empty() {
            "an unknown context".to_owned()
        } else {
            format!("context {}", self.context)
        };
        let server = prefixed(" at ", Some(&self.server).filter(|server| !server.is_empty()));
        sanitize(&format!("cached {} ago for {context}{server}", format_duration(now().since(self.at))))
    }

    pub(super) fn identity(&self) -> ClusterIdentity {
        let nodes = self.nodes.iter().chain(&self.workers).map(|row| row.uid.clone()).collect();
        ClusterIdentity {
            uid: self.cluster_uid.clone(),
            authority: self.authority.clone(),
            route: self.route.clone(),
            context: self.context.clone(),
            nodes,
        }
    }

    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        let hosts = |known: &Self| -> Vec<_> {
            known
                .nodes
                .iter()
                .chain(&known.workers)
                .map(|row| (row.uid.clone(), row.address.clone()))
                .collect()
        };

        // Compare the serialized form, because not all of a location is stored.
        let location = |known: &Self| serde_json::to_value(&known.place).ok();
        hosts(self) == hosts(other)
            && self.cluster_uid == other.cluster_uid
            && self.etcd_id == other.etcd_id
            && self.api_servers == other.api_servers
            && location(self) == location(other)
    }

    fn has_control_plane_at(&self, host: &str) -> bool {
        let mut rows = self.nodes.iter().filter(|row| row.is_control_plane());
        rows.any(|row| row.address.as_deref() == Some(host) || row.name.as_str() == host)
    }

    fn listed_port(&self) -> Option<u16> {
        split_port(self.api_servers.first()?).1
    }

    /// Returns whether `server` is one of the cluster's own API servers.
    fn is_served_at(&self, server: &str) -> bool {
        let (host, port) = split_port(server);
        let has_port = self.listed_port().is_none_or(|listed| port == Some(listed));
        self.has_control_plane_at(host) && has_port || self.api_servers.iter().any(|known| known == server)
    }

    /// Returns the addresses to try if `server` is down.
    pub(super) fn failover_addresses(&self, server: &str) -> Vec<String> {
        // A file without a server is only presumed to be this cluster's, which is not enough for sending
        // changes.
        if self.server != server && !self.is_served_at(server) {
            return Vec::new();
        }

        let (host, port) = split_port(server);
        let port = self
            .listed_port()
            .or(port.filter(|_| self.has_control_plane_at(host)))
            .unwrap_or(DEFAULT_API_PORT);
        // A server that was down at the time is missing from the list.
        let hosts = self.nodes.iter().filter(|row| row.is_control_plane());
        let of_nodes = hosts.filter_map(|row| Some(joined(row.address.as_deref()?, port)));
        of_nodes.chain(self.api_servers.clone()).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(name: &str, route: &str, server: &str) -> KnownCluster {
        let node = |address: &str| NodeRow {
            uid: format!("{name} {address}"),
            roles: vec!["control-plane".into()],
            address: Some(address.into()),
            ..NodeRow::placeholder(address.into())
        };

        let nodes = vec![node("10.0.0.1"), node("10.0.0.2")];
        KnownCluster {
            context: name.into(),
            route: route.into(),
            server: server.into(),
            nodes,
            ..KnownCluster::default()
        }
    }

    #[test]
    fn fails_over_only_from_a_server_of_the_cached_cluster() {
        let cached = known("prod", "", "east:443");
        assert_eq!(cached.failover_addresses("east:443"), ["10.0.0.1:6443", "10.0.0.2:6443"]);
        assert_eq!(cached.failover_addresses("10.0.0.1:8443"), ["10.0.0.1:8443", "10.0.0.2:8443"]);
        assert!(cached.failover_addresses("west:443").is_empty());
    }

    #[test]
    fn file_of_another_context_or_release_needs_a_matching_server() {
        for (mut files, server, is_found) in [
            (vec![known("renamed", "url", "east:443")], "east:443", false),
            (vec![known("", "", "east:443"), known("staging", "url", "east:443")], "east:443", false),
            (vec![known("prod", "other", "east:443")], "10.0.0.2:6443", true),
            (vec![known("", "", "east:443")], "east:443", true),
            (vec![known("", "", "")], "east:443", true),
            (vec![known("", "", "west:443")], "east:443", false),
            (vec![known("", "", ""), known("staging", "other", "west:443")], "east:443", false),
            (vec![known("lab", "url", "east:443"), known("staging", "url", "east:443")], "east:443", false),
        ] {
            presume_old_files(&mut files, server);
            assert_eq!(KnownCluster::choose(files.clone(), server).is_some(), is_found, "{files:?}");
        }
    }
}
