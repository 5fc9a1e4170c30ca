//! Converts PersistentVolumes to rows: those that constrain scheduling, and those that are directories of a node.

use crate::rules::TermsWire;
use crate::{Meta, Wire, nullable, sanitize_owned};
use pitstop_domain::cluster::host::volume::HostVolume;
use pitstop_domain::cluster::scheduling::VolumeRow;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The fields of a PersistentVolume that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct VolumeWire {
    metadata: Meta,
    #[serde(deserialize_with = "nullable")]
    spec: VolumeSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct VolumeSpec {
    claim_ref: Option<ClaimRef>,
    #[serde(deserialize_with = "nullable")]
    node_affinity: Affinity,
    local: Option<Directory>,
    host_path: Option<Directory>,
    csi: Option<Csi>,
    aws_elastic_block_store: Option<IgnoredAny>,
    azure_disk: Option<IgnoredAny>,
    cinder: Option<IgnoredAny>,
    gce_persistent_disk: Option<IgnoredAny>,
    vsphere_volume: Option<IgnoredAny>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Csi {
    driver: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Directory {
    path: String,
}

impl VolumeSpec {
    /// Returns the CSI driver that attaches the volume. In-tree volume types map to the driver that they were
    /// migrated to.
    fn driver(&self) -> Option<String> {
        let in_tree = [
            (&self.aws_elastic_block_store, "ebs.csi.aws.com"),
            (&self.azure_disk, "disk.csi.azure.com"),
            (&self.cinder, "cinder.csi.openstack.org"),
            (&self.gce_persistent_disk, "pd.csi.storage.gke.io"),
            (&self.vsphere_volume, "csi.vsphere.vmware.com"),
        ];
        let migrated_driver =
            || in_tree.iter().find(|(volume, _)| volume.is_some()).map(|(_, driver)| (*driver).to_owned());
        self.csi.as_ref().map(|csi| sanitize_owned(csi.driver.clone())).or_else(migrated_driver)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ClaimRef {
    namespace: String,
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Affinity {
    required: Option<TermsWire>,
}

impl Wire for VolumeWire {
    type Row = VolumeRow;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<VolumeRow> {
        Some(self.convert())
            .filter(|row| row.driver.is_some() || !row.terms.is_empty() || row.host_path.is_some())
    }
}

/// A PersistentVolume, of which only a `local` or `hostPath` one is kept.
#[derive(Debug, Default, Deserialize)]
#[serde(transparent)]
pub struct HostVolumeWire(VolumeWire);

impl Wire for HostVolumeWire {
    type Row = HostVolume;

    fn resource_version(&self) -> &str {
        self.0.resource_version()
    }

    fn into_row(mut self) -> Option<HostVolume> {
        let directory = self.0.spec.local.take().or_else(|| self.0.spec.host_path.take())?;
        Some(HostVolume { row: self.0.convert(), path: sanitize_owned(directory.path) })
    }
}

impl VolumeWire {
    fn convert(self) -> VolumeRow {
        let driver = self.spec.driver();
        let terms = self.spec.node_affinity.required.map(TermsWire::into_terms).unwrap_or_default();
        let claim =
            self.spec.claim_ref.map(|claim| (sanitize_owned(claim.namespace), sanitize_owned(claim.name)));
        let name = sanitize_owned(self.metadata.name);
        let host_path = self.spec.host_path.map(|directory| sanitize_owned(directory.path));
        VolumeRow { name, claim, terms, driver, host_path }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keeps_the_path_of_local_and_host_path_volumes() {
        let path = |spec| {
            let object = json!({"metadata": {"name": "pv"}, "spec": spec});
            serde_json::from_value::<HostVolumeWire>(object).unwrap().into_row().map(|volume| volume.path)
        };
        assert_eq!(path(json!({"local": {"path": "/mnt/a"}})).as_deref(), Some("/mnt/a"));
        assert_eq!(path(json!({"hostPath": {"path": "/mnt/b"}})).as_deref(), Some("/mnt/b"));
        assert_eq!(path(json!({"nfs": {"path": "/export"}})), None);
    }

    #[test]
    fn keeps_only_volumes_that_constrain_scheduling() {
        let row = |spec| {
            let object = json!({"metadata": {"name": "pv"}, "spec": spec});
            serde_json::from_value::<VolumeWire>(object).unwrap().into_row()
        };
        assert!(row(json!({"claimRef": {"namespace": "a", "name": "d"}})).is_none());
        let directory = row(json!({"hostPath": {"path": "/mnt/b"}})).and_then(|volume| volume.host_path);
        assert_eq!(directory.as_deref(), Some("/mnt/b"));

        let pinned = row(json!({"claimRef": {"namespace": "a", "name": "d"}, "nodeAffinity": {"required": {
            "nodeSelectorTerms": [{"matchExpressions": [
                {"key": "kubernetes.io/hostname", "operator": "In", "values": ["w1"]}]}]}}}))
        .expect("a row");
        assert_eq!(pinned.claim, Some(("a".into(), "d".into())));

        let labels = [("kubernetes.io/hostname", "w1")].into();
        assert!(pinned.terms[0].matches("w1", &labels));

        let driver = |spec| row(spec).and_then(|volume| volume.driver);
        assert_eq!(driver(json!({"csi": {"driver": "ebs.csi.aws.com"}})).as_deref(), Some("ebs.csi.aws.com"));
        assert_eq!(
            driver(json!({"gcePersistentDisk": {"pdName": "d"}})).as_deref(),
            Some("pd.csi.storage.gke.io")
        );
    }
}
