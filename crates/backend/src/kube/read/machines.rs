//! Reads whether a KubeVirt virtual machine can migrate.

use crate::kube::Cluster;
use crate::kube::client::request::path;
use crate::kube::rows::sanitize_owned;
use pitstop_domain::PodRow;
use pitstop_domain::cluster::inspection::Machine;
use serde_json::Value;

impl Cluster {
    /// Returns the virtual machine that runs in `pod`, if it has one and that can be read.
    pub(in crate::kube) async fn fetch_machine(&self, pod: &PodRow) -> Option<Machine> {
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
        let object: Value = self.get_opt("read the virtual machine", &owner.name, url).await.ok()??;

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
