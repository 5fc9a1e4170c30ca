//! The volumes that do not follow a pod to another node: an `emptyDir`, a writable `hostPath`, and a `hostPath`
//! PersistentVolume.

mod class;
mod sizes;

pub use class::{Backing, VolumeClass, classify};
pub use sizes::VolumeSizes;

use super::pod::PodRow;
use super::scheduling::VolumeRow;
use crate::base::ids::Text;
use crate::base::text::format_bytes;
use serde::{Deserialize, Serialize};

/// Where a container mounts a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub path: Text,
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub sub_path: Text,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_read_only: bool,
}

/// How a pod uses one of its volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeUse {
    pub name: Text,
    pub mounts: Vec<Mount>,
    /// Whether the pod, a service mesh or the table of operators declares that it may be lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_disposable: bool,
}

impl VolumeUse {
    pub fn is_written(&self) -> bool {
        self.mounts.iter().any(|mount| !mount.is_read_only)
    }
}

/// What holds a local volume, as far as that decides when it is lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Medium {
    #[default]
    Disk,
    /// A reboot erases it, even if its pod stays.
    Memory,
    /// A claimed `hostPath`, which all replicas take for one volume.
    Claim,
}

impl Medium {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_disk(&self) -> bool {
        *self == Self::Disk
    }
}

/// A volume that stays on its node, or is erased there, when its pod leaves.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "StoredVolume")]
pub struct LocalVolume {
    pub name: Text,
    pub class: VolumeClass,
    /// The host's directory, or the mount that decided the class of an `emptyDir`. Empty if nothing mounts it.
    pub path: Text,
    #[serde(skip_serializing_if = "Medium::is_disk")]
    pub medium: Medium,
    /// What it holds, if the kubelet was queried. A pod's row never has this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub used_bytes: Option<u64>,
}

impl_display!(LocalVolume, |volume| "{}", if volume.path.is_empty() { &volume.name } else { &volume.path });

impl LocalVolume {
    pub fn is_data(&self) -> bool {
        self.class == VolumeClass::Data
    }

    /// Names it with what bears on a decision, as in `/data (in memory, 14.0 GiB)`.
    pub fn describe(&self) -> String {
        let mut notes = Vec::from_iter((self.medium == Medium::Memory).then(|| "in memory".to_owned()));
        notes.extend(self.used_bytes.map(format_bytes));
        if notes.is_empty() { self.to_string() } else { format!("{self} ({})", notes.join(", ")) }
    }
}

/// Builds a volume of which only the name is known.
impl From<&str> for LocalVolume {
    fn from(name: &str) -> Self {
        Self {
            name: name.into(),
            class: VolumeClass::Unknown,
            path: Text::new(),
            medium: Medium::Disk,
            used_bytes: None,
        }
    }
}

/// Recordings up to 0.10.0 have only a name.
#[derive(Deserialize)]
#[serde(untagged)]
enum StoredVolume {
    Name(String),
    Classified {
        name: Text,
        class: VolumeClass,
        path: Text,
        #[serde(default)]
        medium: Medium,
        used_bytes: Option<u64>,
    },
}

impl From<StoredVolume> for LocalVolume {
    fn from(stored: StoredVolume) -> Self {
        match stored {
            StoredVolume::Name(name) => name.as_str().into(),
            StoredVolume::Classified { name, class, path, medium, used_bytes } => {
                Self { name, class, path, medium, used_bytes }
            }
        }
    }
}

impl PodRow {
    /// Returns the `emptyDir` volumes that may be erased only with consent.
    pub fn erased_volumes(&self) -> impl Iterator<Item = &LocalVolume> {
        self.empty_dirs.iter().filter(|volume| volume.class.needs_consent())
    }

    /// Returns whether the pod has an `emptyDir` or a host directory that needs consent.
    pub fn has_local_volumes<'a>(&self, volumes: impl IntoIterator<Item = &'a VolumeRow>) -> bool {
        self.erased_volumes().next().is_some() || !self.host_volumes(volumes).is_empty()
    }

    /// Returns the directories of its node that the pod may leave only with consent. `volumes` include the
    /// PersistentVolumes that it claims.
    pub fn host_volumes<'a>(&self, volumes: impl IntoIterator<Item = &'a VolumeRow>) -> Vec<LocalVolume> {
        let mut found = self.rules.as_ref().map(|rules| rules.host_paths.clone()).unwrap_or_default();
        if self.claims.is_empty() {
            return found;
        }

        for volume in volumes {
            let (Some(path), Some((_, claim))) = (&volume.host_path, &volume.claim) else { continue };
            if !volume.is_claimed_by(self) {
                continue;
            }
            let position = self.claims.iter().position(|own| own == claim);
            match position.and_then(|position| self.claim_uses.get(position)) {
                Some(usage) if usage.is_written() => found.push(classify(usage, Backing::Claim(path))),
                Some(_) => {}
                None => found.push(LocalVolume {
                    path: path.as_str().into(),
                    medium: Medium::Claim,
                    ..claim.as_str().into()
                }),
            }
        }
        found.retain(|volume| volume.class.needs_consent());
        found
    }
}
