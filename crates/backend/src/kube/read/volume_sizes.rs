//! Reads from the kubelets how much the `emptyDir` volumes of pods hold.
//!
//! That needs `nodes/proxy`, which also allows running commands. No role of pitstop has it, so most users get no sizes.

use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, path};
use crate::kube::rows::nullable;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use pitstop_domain::cluster::local_volume::{LocalVolume, VolumeSizes};
use pitstop_domain::{NodeName, PodRow, Text};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

const TIMEOUT: Duration = Duration::from_secs(1);
const MAX_NODES: usize = 20;

/// The sizes on each node that was queried. They are empty if it has not answered.
pub(in crate::kube) type SizesByNode = BTreeMap<NodeName, Arc<VolumeSizes>>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Summary {
    #[serde(deserialize_with = "nullable")]
    pods: Vec<PodStats>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodStats {
    pod_ref: PodReference,
    #[serde(deserialize_with = "nullable")]
    volume: Vec<VolumeStats>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodReference {
    uid: Text,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct VolumeStats {
    name: Text,
    used_bytes: Option<u64>,
}

impl Cluster {
    /// Starts to measure the volumes of `pods` that need consent, so that this runs beside the caller's other reads.
    /// What is not known after a second is omitted.
    pub fn measure_volumes<'a>(
        &self,
        pods: impl IntoIterator<Item = &'a PodRow>,
    ) -> futures::future::BoxFuture<'static, VolumeSizes> {
        let is_at_stake =
            |pod: &&PodRow| pod.erased_volumes().next().is_some() && pod.needs_eviction() && pod.is_active();
        let mut pods: Vec<&PodRow> = pods.into_iter().filter(is_at_stake).collect();
        // If there are too many nodes, those with data are queried.
        pods.sort_by_key(|pod| !pod.erased_volumes().any(LocalVolume::is_data));

        let mut by_node: BTreeMap<NodeName, Vec<PodRow>> = BTreeMap::new();
        for pod in pods {
            let Some(node) = &pod.node else { continue };
            if by_node.len() < MAX_NODES || by_node.contains_key(node) {
                by_node.entry(node.clone()).or_default().push(pod.clone());
            }
        }
        if by_node.is_empty() {
            return std::future::ready(VolumeSizes::default()).boxed();
        }

        let cluster = self.clone();
        let task = tokio::spawn(async move { cluster.read_volume_sizes(by_node).await });
        AbortOnDropHandle::new(task).map(Result::unwrap_or_default).boxed()
    }

    async fn read_volume_sizes(&self, pods: BTreeMap<NodeName, Vec<PodRow>>) -> VolumeSizes {
        let cache = &self.inner.cache.volume_sizes;
        let (since, mut known) = cache.get().unwrap_or_else(|| (Instant::now(), SizesByNode::new()));
        let unread: Vec<&NodeName> = pods.keys().filter(|node| !known.contains_key(*node)).collect();
        if !unread.is_empty() {
            known.extend(unread.iter().map(|node| ((*node).clone(), Arc::default())));
            // The responses that have arrived in time are kept.
            let _ = timeout(TIMEOUT, self.ask_kubelets(&unread, &mut known).boxed()).await;
            cache.set(since, Some((since, known.clone())));
        }

        let mut sizes = VolumeSizes::default();
        for (node, pods) in &pods {
            for pod in pods {
                for volume in pod.erased_volumes() {
                    let Some(bytes) = known[node].get(&pod.key, &volume.name) else { continue };
                    sizes.insert(pod.key.uid.clone(), volume.name.clone(), bytes);
                }
            }
        }
        sizes
    }

    async fn ask_kubelets(&self, nodes: &[&NodeName], known: &mut SizesByNode) {
        // A denied request for this permission would alarm whoever reads the audit log.
        if !matches!(self.review_access("get", "", "nodes", "proxy", "").await, Ok(None)) {
            return;
        }

        let mut responses = FuturesUnordered::new();
        for &node in nodes {
            let url = path(&["api", "v1", "nodes", node.as_str(), "proxy", "stats", "summary"]);
            let mut request = ApiRequest::get("read the statistics of", node, url);
            request.is_proxied = true;
            responses.push(async move { (node, self.fetch::<Summary>(&request).await) }.boxed());
        }

        while let Some((node, summary)) = responses.next().await {
            let mut sizes = VolumeSizes::default();
            for pod in summary.unwrap_or_default().pods {
                for VolumeStats { name, used_bytes } in pod.volume {
                    let Some(bytes) = used_bytes else { continue };
                    sizes.insert(pod.pod_ref.uid.clone(), name, bytes);
                }
            }
            known.insert(node.clone(), Arc::new(sizes));
        }
    }
}
