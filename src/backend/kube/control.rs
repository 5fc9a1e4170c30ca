//! What the API tells of the control plane itself: its pods with their arguments, and the configuration that kubeadm keeps.

use super::Cluster;
use super::request::{ApiRequest, path};
use super::shapes::{ConfigMapWire, Items, PodObject};
use crate::backend::error::{Error, ignore_not_found};
use crate::domain::etcd::place::ControlPod;
use crate::domain::ids::NodeName;
use crate::domain::text::clean;
use std::collections::BTreeMap;

/// Where control planes run as pods: namespace and labels.
const PODS: [(&str, &str); 3] = [
    ("kube-system", "component in (etcd,kube-apiserver)"),
    ("kube-system", "k8s-app in (etcd-manager-main,etcd-manager-events,kube-apiserver)"),
    ("openshift-etcd", "app=etcd"),
];

impl From<PodObject> for ControlPod {
    fn from(wire: PodObject) -> Self {
        let env = wire.spec.containers.iter().flat_map(|one| &one.env);
        // etcd's own settings alone: others may hold secrets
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

    /// The data of a ConfigMap, as it is; `None` = there is none.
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
