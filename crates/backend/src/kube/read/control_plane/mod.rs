//! Reads the control-plane pods with their arguments, and ConfigMaps such as kubeadm's configuration.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path};
use crate::kube::client::shapes::{ConfigMapWire, KubeObject, PodObject};
use pitstop_domain::NodeName;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::etcd::discovery::ControlPod;
use std::collections::BTreeMap;

/// The namespaces and label selectors of control-plane pods.
const POD_SELECTORS: [(&str, &str); 3] = [
    ("kube-system", "component in (etcd,kube-apiserver)"),
    ("kube-system", "k8s-app in (etcd-manager-main,etcd-manager-events,kube-apiserver)"),
    ("openshift-etcd", "app=etcd"),
];

impl From<PodObject> for ControlPod {
    fn from(wire: PodObject) -> Self {
        let KubeObject { metadata, spec, .. } = wire;
        let env = spec.containers.iter().flat_map(|item| &item.env);
        // Keep only etcd's quota settings, because other variables may contain secrets.
        let env = env.filter(|item| item.name.starts_with("ETCD_QUOTA"));
        let env = env.map(|item| (sanitize(&item.name), sanitize(&item.value))).collect();
        let args = spec.containers.into_iter().flat_map(|item| [item.command, item.args].concat());

        Self {
            namespace: sanitize(&metadata.namespace),
            name: sanitize(&metadata.name),
            uid: sanitize(&metadata.uid),
            node: spec.node_name.map(|name| NodeName(sanitize(&name).into())),
            labels: metadata.labels.iter().map(|(key, value)| (sanitize(key), sanitize(value))).collect(),
            args: args.map(|arg| sanitize(&arg)).collect(),
            env,
        }
    }
}

impl Cluster {
    /// Lists the etcd and kube-apiserver pods.
    pub async fn list_control_plane_pods(&self) -> Result<Vec<ControlPod>> {
        let lists = POD_SELECTORS.map(|(namespace, labels)| async move {
            let request = ApiRequest::list("list control-plane pods", core_path(namespace, &["pods"]));
            self.fetch_items::<PodObject>(&request.query("labelSelector", labels)).await
        });
        let found = futures::future::try_join_all(lists).await?;
        Ok(found.into_iter().flatten().map(ControlPod::from).collect())
    }

    /// Lists the static pods of one component, such as `kube-scheduler`.
    pub async fn list_component_pods(&self, component: &str) -> Result<Vec<ControlPod>> {
        let mut pods = Vec::new();
        // kubeadm and kops use different labels.
        for label in ["component", "k8s-app"] {
            if pods.is_empty() {
                let request =
                    ApiRequest::list("list control-plane pods", core_path("kube-system", &["pods"]));
                let request = request.query("labelSelector", &format!("{label}={component}"));
                pods = self.fetch_items::<PodObject>(&request).await?;
            }
        }
        Ok(pods.into_iter().map(ControlPod::from).collect())
    }

    /// Fetches the unsanitized data of a ConfigMap, or `None` if it does not exist.
    pub async fn fetch_config_map(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<BTreeMap<String, String>>> {
        let url = core_path(namespace, &["configmaps", name]);
        Ok(self.get_opt::<ConfigMapWire>("read ConfigMap", name, url).await?.map(|wire| wire.data))
    }
}

#[cfg(test)]
mod tests;
