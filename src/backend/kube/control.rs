//! Reads the control-plane pods with their arguments, and ConfigMaps such as kubeadm's configuration.

use super::Cluster;
use super::request::{ApiRequest, path};
use super::shapes::{ConfigMapWire, Items, PodObject};
use crate::backend::error::{Error, ignore_not_found};
use crate::domain::etcd::place::ControlPod;
use crate::domain::ids::NodeName;
use crate::domain::text::clean;
use std::collections::BTreeMap;

/// The namespaces and label selectors of control-plane pods.
const PODS: [(&str, &str); 3] = [
    ("kube-system", "component in (etcd,kube-apiserver)"),
    ("kube-system", "k8s-app in (etcd-manager-main,etcd-manager-events,kube-apiserver)"),
    ("openshift-etcd", "app=etcd"),
];

impl From<PodObject> for ControlPod {
    fn from(wire: PodObject) -> Self {
        let env = wire.spec.containers.iter().flat_map(|one| &one.env);
        // Keep only etcd's quota settings, because other variables may contain secrets.
        let env = env.filter(|one| one.name.starts_with("ETCD_QUOTA"));
        let env = env.map(|one| (clean(&one.name), clean(&one.value))).collect();
        let words = wire.spec.containers.into_iter().flat_map(|one| [one.command, one.args].concat());
        Self {
            namespace: clean(&wire.metadata.namespace),
            name: clean(&wire.metadata.name),
            uid: clean(&wire.metadata.uid),
            node: wire.spec.node_name.map(|name| NodeName(clean(&name).into())),
            labels: wire.metadata.labels.iter().map(|(key, value)| (clean(key), clean(value))).collect(),
            words: words.map(|word| clean(&word)).collect(),
            env,
        }
    }
}

impl Cluster {
    /// Lists the etcd and kube-apiserver pods.
    pub async fn control_pods(&self) -> Result<Vec<ControlPod>, Error> {
        let mut pods = Vec::new();
        for (namespace, labels) in PODS {
            let list = path(&["api", "v1", "namespaces", namespace, "pods"]);
            let ask = ApiRequest::list("list the control plane's pods", list).query("labelSelector", labels);
            let wire: Items<PodObject> = self.inner.fetch(&ask).await?;
            pods.extend(wire.items.into_iter().map(ControlPod::from));
        }
        Ok(pods)
    }

    /// Fetches the unsanitized data of a ConfigMap, or `None` if it does not exist.
    pub async fn config_map(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<BTreeMap<String, String>>, Error> {
        let place = path(&["api", "v1", "namespaces", namespace, "configmaps", name]);
        let found = self.inner.fetch::<ConfigMapWire>(&ApiRequest::get("read config map", name, place)).await;
        ignore_not_found(found.map(|wire| wire.data))
    }
}

#[cfg(test)]
#[path = "control_tests.rs"]
mod tests;
