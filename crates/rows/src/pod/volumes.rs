//! Reads the volumes of a pod that stay on its node, and how its containers use them.

use super::{RunningPodSpec, disposable};
use crate::pod_markers::PodAnnotations;
use crate::{Meta, nullable, sanitize_owned};
use pitstop_domain::base::ids::Text;
use pitstop_domain::cluster::local_volume::{Backing, LocalVolume, Mount, VolumeUse, classify};
use pitstop_domain::cluster::operators::Stateless;
use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct EmptyDir {
    #[serde(deserialize_with = "nullable")]
    medium: Text,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct HostPath {
    path: Text,
    #[serde(rename = "type", deserialize_with = "nullable")]
    kind: Text,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct VolumeMount {
    name: Text,
    #[serde(deserialize_with = "nullable")]
    mount_path: Text,
    #[serde(deserialize_with = "nullable")]
    sub_path: Text,
    #[serde(deserialize_with = "nullable")]
    read_only: bool,
}

/// The volumes of a pod, as its row has them.
#[derive(Default)]
pub(super) struct Volumes {
    pub empty_dirs: Vec<LocalVolume>,
    pub host_paths: Vec<LocalVolume>,
    pub claim_uses: Vec<VolumeUse>,
}

impl Volumes {
    /// An agent of a node belongs to that node, so it leaves no host path behind.
    pub(super) fn of(spec: &RunningPodSpec, metadata: &Meta<PodAnnotations>, is_node_agent: bool) -> Self {
        let mut volumes = Self::default();
        // Most pods have no local volume, so the table is searched only for one.
        let stateless = || {
            let has_claim = spec.volumes.iter().any(|volume| volume.persistent_volume_claim.is_some());
            Stateless::of(&metadata.labels, has_claim)
        };
        for volume in &spec.volumes {
            let usage = |is_stateless: bool| {
                let mut usage = find_use(spec, &volume.name, &metadata.annotations);
                usage.is_disposable |= is_stateless;
                usage
            };
            if volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some() {
                volumes.claim_uses.push(usage(false));
            } else if let Some(EmptyDir { medium }) = &volume.empty_dir {
                let is_in_memory = medium == "Memory" || medium.starts_with("HugePages");
                let backing = if is_in_memory { Backing::Memory } else { Backing::Disk };
                volumes.empty_dirs.push(classify(&usage(stateless().empty_dirs), backing));
            } else if let Some(host) = volume.host_path.as_ref().filter(|_| !is_node_agent) {
                volumes.host_paths.extend(host.needing_consent(&usage(stateless().host_paths)));
            }
        }
        volumes
    }
}

impl HostPath {
    fn needing_consent(&self, usage: &VolumeUse) -> Option<LocalVolume> {
        let path: Text = sanitize_owned(self.path.clone());
        let is_device = matches!(self.kind.as_str(), "Socket" | "CharDevice" | "BlockDevice");
        let volume =
            classify(usage, if is_device { Backing::HostDevice(&path) } else { Backing::Host(&path) });
        (usage.is_written() && volume.class.needs_consent()).then_some(volume)
    }
}

fn find_use(spec: &RunningPodSpec, name: &str, annotations: &PodAnnotations) -> VolumeUse {
    let all = spec.containers.iter().chain(&spec.init_containers).flat_map(|it| &it.volume_mounts);
    let mounts = all.filter(|mount| mount.name == name).map(|mount| Mount {
        path: sanitize_owned(mount.mount_path.clone()),
        sub_path: sanitize_owned(mount.sub_path.clone()),
        is_read_only: mount.read_only,
    });
    VolumeUse {
        name: sanitize_owned(Text::from(name)),
        mounts: mounts.collect(),
        is_disposable: disposable::is_declared(name, annotations),
    }
}

#[cfg(test)]
mod tests {
    use crate::{PodWire, Wire};
    use pitstop_domain::cluster::pod::DISPOSABLE_VOLUMES;
    use pitstop_domain::cluster::scheduling::VolumeRow;
    use serde_json::json;

    #[test]
    fn host_directory_counts_if_it_is_written_and_not_declared() {
        let claimed = VolumeRow {
            claim: Some((String::new(), "db".to_owned())),
            host_path: Some("/srv/db".to_owned()),
            ..VolumeRow::default()
        };
        let directory = json!({"name": "host", "hostPath": {"path": "/srv/db"}});
        let socket = json!({"name": "host", "hostPath": {"path": "/srv/db", "type": "Socket"}});
        let claim = |name: &str| json!({"name": "host", "persistentVolumeClaim": {"claimName": name}});
        let cases = [
            (directory.clone(), Some(false), "", true),
            (directory.clone(), Some(false), "host", false),
            (directory.clone(), Some(true), "", false),
            (directory, None, "", false),
            (socket, Some(false), "", false),
            (claim("db"), Some(false), "", true),
            (claim("db"), Some(false), "host", false),
            (claim("db"), Some(true), "", false),
            (claim("other"), Some(false), "", false),
        ];
        for (volume, read_only, declared, counts) in cases {
            let mount = read_only.map(|it| json!({"name": "host", "mountPath": "/srv", "readOnly": it}));
            let first = json!({"name": "first", "persistentVolumeClaim": {"claimName": "first"}});
            let pod = json!({
                "metadata": {"annotations": {DISPOSABLE_VOLUMES: declared}},
                "spec": {"volumes": [first, volume], "containers": [{"volumeMounts": Vec::from_iter(mount)}]},
            });
            let row = serde_json::from_value::<PodWire>(pod.clone()).unwrap().into_row().unwrap();
            assert_eq!(row.host_volumes([&claimed]).len(), usize::from(counts), "{pod}");
        }
    }
}
