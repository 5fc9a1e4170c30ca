//! Checks the PersistentVolumeClaims of running pods and the volumes bound to them.

use super::{Inspector, concurrently};
use crate::Result;
use crate::clock::now;
use crate::kube::Cluster;
use crate::kube::client::request::{core_path, path};
use crate::kube::client::shapes::KubeObject;
use crate::kube::client::watch::ListScope;
use futures::FutureExt as _;
use pitstop_domain::cluster::inspection::Hazard;
use pitstop_domain::forecast::drain::{ClaimRow, needs_replacement, persistent_claims};
use pitstop_domain::{PodKey, PodRow, Text};
use pitstop_rows::{Wire, sanitize_owned};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// Above this many claims, all claims are listed, and only the volumes of those being deleted are read.
const MAX_SINGLE_READS: usize = 256;

#[derive(Deserialize)]
#[serde(transparent)]
struct ClaimWire(KubeObject<ClaimSpec, ClaimStatus>);

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ClaimSpec {
    volume_name: Text,
    access_modes: Vec<Text>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ClaimStatus {
    phase: Text,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct VolumeSpec {
    persistent_volume_reclaim_policy: Text,
}

impl Wire for ClaimWire {
    type Row = ClaimRow;

    fn resource_version(&self) -> &str {
        &self.0.metadata.resource_version
    }

    fn into_row(self) -> Option<ClaimRow> {
        let KubeObject { metadata, spec, status } = self.0;
        Some(ClaimRow {
            key: (sanitize_owned(metadata.namespace), sanitize_owned(metadata.name)),
            volume: sanitize_owned(spec.volume_name),
            deleting: metadata.deletion_timestamp,
            is_lost: status.phase == "Lost",
            is_single_node: !spec.access_modes.iter().any(|mode| mode.ends_with("Many")),
        })
    }
}

impl Cluster {
    /// Lists the PersistentVolumeClaims in all namespaces.
    pub async fn list_claims(&self) -> Result<Vec<ClaimRow>> {
        let url = "/api/v1/persistentvolumeclaims".into();
        let scope = ListScope::new("list PersistentVolumeClaims", "watch PersistentVolumeClaims", url);
        Ok(self.inner.list::<ClaimWire>(&scope).await?.0)
    }
}

impl Inspector<'_> {
    /// Returns a hazard for each pod and claim that is missing or being deleted, or whose volume is.
    pub(super) async fn check_claims(&self, pods: &[PodRow]) -> Result<Vec<(PodKey, Hazard)>> {
        let keys: BTreeSet<(Text, Text)> = pods.iter().flat_map(persistent_claims).collect();
        let mut listed: Option<BTreeMap<(Text, Text), ClaimRow>> = None;
        if keys.len() > MAX_SINGLE_READS {
            match self.cluster.list_claims().await {
                Ok(rows) => listed = Some(rows.into_iter().map(|row| (row.key.clone(), row)).collect()),
                Err(error) => return self.skip_unreadable("claims", error).map(|()| Vec::new()),
            }
        }

        let checks = keys.iter().map(|key| self.check_claim(key, listed.as_ref()).boxed()).collect();
        let mut by_claim = BTreeMap::new();
        for (hazard, key) in concurrently(checks).await.into_iter().zip(&keys) {
            by_claim.extend(hazard?.map(|hazard| (key, hazard)));
        }

        let mut hazards = Vec::new();
        for pod in pods {
            for hazard in persistent_claims(pod).iter().filter_map(|key| by_claim.get(key)) {
                if matches!(hazard, Hazard::DataLoss(_)) || needs_replacement(pod, now()) {
                    hazards.push((pod.key.clone(), hazard.clone()));
                }
            }
        }
        Ok(hazards)
    }

    async fn check_claim(
        &self,
        key: &(Text, Text),
        listed: Option<&BTreeMap<(Text, Text), ClaimRow>>,
    ) -> Result<Option<Hazard>> {
        let (namespace, name) = key;
        let claim = if let Some(listed) = listed {
            listed.get(key).cloned()
        } else {
            let url = core_path(namespace, &["persistentvolumeclaims", name]);
            match self.cluster.get_opt::<ClaimWire>("read PersistentVolumeClaim", name, url).await {
                Ok(wire) => wire.and_then(Wire::into_row),
                Err(error) => return self.skip_unreadable("claims", error).map(|()| None),
            }
        };

        let Some(claim) = claim else {
            return Ok(Some(Hazard::CannotStart(format!("PersistentVolumeClaim {name} does not exist"))));
        };
        self.single_node_claims.lock().insert(key.clone(), claim.is_single_node);

        let mut volume: Option<KubeObject<VolumeSpec>> = None;
        if !claim.volume.is_empty() && (listed.is_none() || claim.deleting.is_some()) {
            let url = path(&["api", "v1", "persistentvolumes", &claim.volume]);
            match self.cluster.get_opt("read PersistentVolume", &claim.volume, url).await {
                Ok(found) => volume = found,
                Err(error) => self.skip_unreadable("volumes", error)?,
            }
        }
        Ok(claim_hazard(&claim, volume.as_ref()))
    }
}

/// Judges a claim by its own state and that of its volume. A volume that could not be read is assumed not to
/// be retained.
fn claim_hazard(claim: &ClaimRow, volume: Option<&KubeObject<VolumeSpec>>) -> Option<Hazard> {
    let name = &claim.key.1;
    let volume_name = &claim.volume;
    let is_retained = volume_name.is_empty()
        || volume.is_some_and(|volume| volume.spec.persistent_volume_reclaim_policy == "Retain");
    let why = if claim.deleting.is_some() && !is_retained {
        return Some(Hazard::DataLoss(format!(
            "its PersistentVolumeClaim {name} is being deleted, so an eviction would destroy the data \
             (delete the pod to discard it, or keep it with {})",
            claim.retain_command()
        )));
    } else if claim.deleting.is_some() {
        format!("PersistentVolumeClaim {name} is being deleted")
    } else if claim.is_lost {
        format!("PersistentVolume {volume_name} of claim {name} does not exist")
    } else if volume.is_some_and(|volume| volume.metadata.deletion_timestamp.is_some()) {
        format!("PersistentVolume {volume_name} of claim {name} is being deleted")
    } else {
        return None;
    };
    Some(Hazard::CannotStart(why))
}
