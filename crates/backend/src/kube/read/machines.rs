//! Reads whether a KubeVirt virtual machine can migrate.

use crate::kube::Cluster;
use crate::kube::client::request::path;
use crate::kube::rows::sanitize_owned;
use pitstop_domain::PodRow;
use pitstop_domain::cluster::inspection::Machine;
use serde_json::Value;

const NOT_MIGRATABLE: &str = "not live-migratable";

impl Cluster {
    /// Returns the virtual machine that runs in `pod`, if it has one. `refusal` is the response to its eviction.
    pub(in crate::kube) async fn fetch_machine(&self, pod: &PodRow, refusal: &str) -> Option<Machine> {
        let owner = pod.owner.as_ref().filter(|owner| owner.kind == "VirtualMachineInstance")?;
        let namespace = &pod.key.namespace;
        let url = path(&[
            "apis",
            "kubevirt.io",
            "v1",
            "namespaces",
            namespace,
            "virtualmachineinstances",
            &owner.name,
        ]);
        let Ok(Some(object)) = self.get_opt::<Value>("read the virtual machine", &owner.name, url).await
        else {
            // The shipped roles cannot read it, but KubeVirt's refusal says the same.
            let obstacle = refusal.contains(NOT_MIGRATABLE).then(|| NOT_MIGRATABLE.to_owned());
            return Some(Machine { name: owner.name.clone(), obstacle, is_external: false });
        };

        let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
        let obstacle = conditions.find(|it| it["type"] == "LiveMigratable" && it["status"] == "False");
        let reason = obstacle.map(|it| it["reason"].as_str().unwrap_or("LiveMigratable=False"));
        Some(Machine {
            name: owner.name.clone(),
            obstacle: reason.map(|reason| sanitize_owned(reason.to_owned())),
            is_external: object["spec"]["evictionStrategy"] == "External",
        })
    }
}
