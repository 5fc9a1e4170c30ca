//! Verified on-disk storage for etcd snapshots and archives.
//!
//! A file is written as `NAME.part` and renamed to `NAME` only after it has been flushed and read back. It is
//! removed if anything fails. Its metadata is stored in a sidecar file, `NAME.json`.

pub mod encryption;
pub mod list;
pub mod locality;
pub mod object;
pub(crate) mod pages;
pub(crate) mod part;
pub mod remote;
pub mod retention;
pub mod verify;
mod writer;

pub use encryption::{EncryptionMeta, Recipient};
pub use list::{SnapshotEntry, list, newest_verified};
pub use remote::{Location, S3Options, Upload};
pub use verify::verify;

use pitstop_domain::cluster::etcd::discovery::EtcdLocation;
use pitstop_domain::cluster::identity::{ClusterIdentity, Kinship};
use pitstop_domain::{NodeName, Stamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The metadata in a snapshot's sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMeta {
    pub cluster_id: String,
    /// The UID of `kube-system`. It is empty if the API server was down, and in releases up to 0.6.0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster_uid: String,
    /// The context in which the snapshot was taken. It is only shown, and identifies nothing.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub context: String,
    /// The etcd revision when the snapshot started. The snapshot contains at least this revision.
    pub revision: i64,
    pub version: String,
    /// The hex-encoded SHA-256 digest of the entire file.
    pub sha256: String,
    pub member: String,
    /// The file size in bytes, including the 32-byte digest that follows the database.
    pub size: u64,
    pub taken: Stamp,
    /// Whether the cluster had quorum when the snapshot was taken. Without quorum, the member may have missed
    /// the latest writes.
    #[serde(default = "yes")]
    pub has_quorum: bool,
    /// The members when the snapshot was taken. A restore needs them if no member is reachable.
    #[serde(default)]
    pub members: Vec<MemberMeta>,
    #[serde(default)]
    pub place: Option<EtcdLocation>,
    /// Details of the plaintext, if the file is encrypted. `sha256` and `size` then describe the encrypted
    /// file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<EncryptionMeta>,
}

impl SnapshotMeta {
    /// Returns what the sidecar shows of the Kubernetes cluster.
    pub fn identity(&self) -> ClusterIdentity {
        ClusterIdentity { uid: self.cluster_uid.clone(), ..ClusterIdentity::default() }
            .with_nodes(self.members.iter().map(|member| &member.node_uid))
    }

    /// Returns how the sidecar identifies the machines of the members.
    pub fn machines(&self) -> Machines {
        if self.members.iter().any(|member| !member.node_uid.is_empty()) {
            return Machines::ByUid;
        }
        // Releases up to 0.5.0 recorded no UIDs, and could store a snapshot under another cluster's context.
        if self.place.as_ref().is_some_and(|place| !place.external.is_empty()) {
            return Machines::Unidentified;
        }
        Machines::ByName(self.members.iter().filter_map(|member| member.node.clone()).collect())
    }

    /// Returns whether one of the two snapshots can take the place of the other.
    pub fn is_of_same_etcd(&self, other: &Self) -> bool {
        let own = self.identity();
        // A restored copy of a cluster has its UID, so the machines must match too.
        self.cluster_id == other.cluster_id
            && own.compare_uids(&other.identity()) != Kinship::Different
            && own.compare_nodes(&other.identity()) != Kinship::Different
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Machines {
    /// By the UIDs in [`SnapshotMeta::identity`].
    ByUid,
    ByName(Vec<NodeName>),
    Unidentified,
}

/// An etcd member as recorded in a sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberMeta {
    pub id: String,
    /// The member's name, or empty if it was never started.
    pub name: String,
    pub node: Option<NodeName>,
    /// The UID of the node on or through which it was reached. Releases up to 0.5.0 did not record it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node_uid: String,
    pub peer_urls: Vec<String>,
    pub learner: bool,
}

fn yes() -> bool {
    true
}

/// A snapshot on disk and its metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    pub path: PathBuf,
    pub meta: SnapshotMeta,
}

/// The metadata in the sidecar of an archive of host files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveMeta {
    pub node: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node_uid: String,
    pub boot_id: String,
    /// The requested paths, relative to `/`.
    pub paths: Vec<String>,
    pub entries: u64,
    /// The hex-encoded SHA-256 digest of each regular file, keyed by its path in the archive.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
    /// The hex-encoded SHA-256 digest of the archive.
    pub sha256: String,
    /// Size of the file in bytes.
    pub size: u64,
    pub taken: Stamp,
    /// Details of the plaintext, if the file is encrypted. `sha256` and `size` then describe the encrypted
    /// file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<EncryptionMeta>,
}

/// An archive on disk and its metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveFile {
    pub path: PathBuf,
    pub meta: ArchiveMeta,
}

/// Formats a timestamp for use in a file name, such as `20260921T141320Z`.
pub fn format_file_timestamp(stamp: Stamp) -> String {
    jiff::Timestamp::from_millisecond(stamp.0)
        .map_or_else(|_| stamp.0.to_string(), |time| time.strftime("%Y%m%dT%H%M%SZ").to_string())
}

/// Makes untrusted text safe for use in a file name by replacing everything except ASCII letters, digits, `-`
/// and `.` with `_`.
pub(crate) fn sanitize_file_name(text: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() || "-.".contains(c) { c } else { '_' };
    let name: String = text.chars().take(100).map(safe).collect();
    if name.starts_with('.') || name.is_empty() { format!("_{name}") } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_cannot_escape_directory() {
        assert_eq!(sanitize_file_name("../../etc/passwd"), "_.._.._etc_passwd");
        assert_eq!(sanitize_file_name("cp-1.example.org"), "cp-1.example.org");
        assert_eq!(sanitize_file_name(""), "_");
        assert_eq!(format_file_timestamp(Stamp(1_790_000_000_123)), "20260921T141320Z");
    }
}
