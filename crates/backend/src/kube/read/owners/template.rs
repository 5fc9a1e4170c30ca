//! Reads what a workload's pod template shows about releases and about running a second copy.

use pitstop_domain::cluster::temporary_change::RESTARTED_AT;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

pub(in crate::kube) const HASH_LABEL: &str = "pod-template-hash";

/// The volume sources that mount storage over the network without a claim.
const NETWORK_VOLUMES: &[&str] = &[
    "awsElasticBlockStore",
    "azureDisk",
    "azureFile",
    "cephfs",
    "cinder",
    "fc",
    "flocker",
    "gcePersistentDisk",
    "glusterfs",
    "iscsi",
    "nfs",
    "photonPersistentDisk",
    "portworxVolume",
    "quobyte",
    "rbd",
    "scaleIO",
    "storageos",
    "vsphereVolume",
];

/// Describes a volume of the pod spec whose data a second copy would share.
pub(super) fn lasting_volume(pod: &Value) -> Option<String> {
    pod["volumes"].as_array()?.iter().find_map(|volume| {
        if volume["persistentVolumeClaim"].is_object() {
            return Some("a persistent volume".to_owned());
        }
        let source = NETWORK_VOLUMES.iter().find(|source| volume[**source].is_object())?;
        Some(format!("an inline {source} volume"))
    })
}

/// Returns a digest that changes with a release, but not with a restart.
pub(super) fn digest(workload: &Value) -> String {
    let hash = Sha256::digest(without_restart(workload).to_string());
    hash[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the parts of a pod template that a release changes.
pub(in crate::kube) fn without_restart(workload: &Value) -> Value {
    let template = &workload["spec"]["template"];
    let without = |section: &str, key: &str| {
        let mut entries = template["metadata"][section].as_object().cloned().unwrap_or_default();
        entries.remove(key);
        entries
    };
    json!([without("labels", HASH_LABEL), without("annotations", RESTARTED_AT), template["spec"]])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_volume_can_outlast_the_pod() {
        let cases = [
            ("persistentVolumeClaim", true),
            ("nfs", true),
            ("iscsi", true),
            ("ephemeral", false),
            ("emptyDir", false),
        ];
        for (source, is_lasting) in cases {
            let pod = json!({"volumes": [{"configMap": {}}, {source: {}}, {"secret": {}}]});
            assert_eq!(lasting_volume(&pod).is_some(), is_lasting, "{source}");
        }
    }

    #[test]
    fn any_edit_of_the_template_but_a_restart_is_a_release() {
        let of = |template: Value| digest(&json!({"spec": {"template": template}}));
        let cases = [
            (json!({"metadata": {"annotations": {RESTARTED_AT: "now"}}}), false),
            (json!({"metadata": {"labels": {HASH_LABEL: "abc"}}}), false),
            (json!({"metadata": {"annotations": {RESTARTED_AT: "now", "checksum/config": "2"}}}), true),
            (json!({"metadata": {"labels": {"version": "2"}}}), true),
            (json!({"spec": {"serviceAccountName": "web"}}), true),
        ];
        for (template, is_release) in cases {
            assert_eq!(of(template.clone()) != of(json!({})), is_release, "{template}");
        }
    }
}
