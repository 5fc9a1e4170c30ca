//! The PersistentVolumes that are directories of a node, and the mounts that hold them.

use crate::base::table::Row;
use crate::cluster::node::NodeRow;
use crate::cluster::scheduling::VolumeRow;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// A `local` or `hostPath` PersistentVolume.
#[derive(Debug, Clone)]
pub struct HostVolume {
    pub row: VolumeRow,
    pub path: String,
}

impl Row for HostVolume {
    type Key = String;

    fn key(&self) -> &String {
        &self.row.name
    }
}

impl HostVolume {
    /// Returns those of `volumes` that `node` may have, starting with the claimed ones that are bound to it. One
    /// without a node affinity can be on any host where its path exists.
    pub fn of_node(volumes: &[Self], node: &NodeRow) -> Vec<Self> {
        let mut own: Vec<Self> =
            volumes.iter().filter(|it| it.row.is_accessible_from(node)).cloned().collect();
        own.sort_by_key(|it| (it.row.claim.is_none(), it.row.terms.is_empty()));
        own
    }
}

/// A pod's `hostPath` volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPathUse {
    /// As `namespace/name`.
    pub pod: String,
    pub path: PathBuf,
    /// Whether the pod may itself mount something there for the host.
    pub propagates_mounts: bool,
}

impl HostPathUse {
    /// Returns a pod that needs the mount at `point`, unless a pod may make that again.
    pub fn find_user<'a>(all: &'a [Self], point: &Path) -> Option<&'a str> {
        if all.iter().any(|it| it.propagates_mounts && point.starts_with(&it.path)) {
            return None;
        }
        all.iter().find(|it| it.path.starts_with(point)).map(|it| it.pod.as_str())
    }
}

/// A mount that held a volume before a reboot. Without it, the volume's pod would start on an empty directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMount {
    pub point: String,
    /// The directory of the device that is mounted. Unlike the device's name, it is the same in every boot.
    pub root: String,
    /// The name of one of its PersistentVolumes.
    pub volume: String,
}

/// Adds the mounts of a later reading. None is dropped, because a patch may have unmounted it.
pub fn merge_mounts(known: &mut Vec<VolumeMount>, later: &[VolumeMount]) {
    for mount in later {
        if known.iter().all(|other| other.point != mount.point) {
            known.push(mount.clone());
        }
    }
}
