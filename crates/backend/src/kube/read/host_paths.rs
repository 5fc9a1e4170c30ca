//! Lists the `hostPath` volumes of a node's pods. Rows have only those that can hold a pod's own data.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::ApiRequest;
use pitstop_domain::NodeName;
use pitstop_domain::cluster::host::volume::HostPathUse;
use serde_json::Value;

impl Cluster {
    /// Includes finished pods, because their Jobs may run again.
    pub async fn list_host_paths(&self, node: &NodeName) -> Result<Vec<HostPathUse>> {
        let request = ApiRequest::list("list pods", "/api/v1/pods".into())
            .query("fieldSelector", &format!("spec.nodeName={node}"));
        let pods: Vec<Value> = self.fetch_items(&request).await?;
        Ok(pods.iter().flat_map(host_paths).collect())
    }
}

fn host_paths(pod: &Value) -> Vec<HostPathUse> {
    let Some(row) = crate::kube::pod_row(pod).filter(|row| !row.is_pitstop()) else { return Vec::new() };
    let spec = &pod["spec"];
    let containers = items(&spec["containers"]).chain(items(&spec["initContainers"]));
    let mounts: Vec<&Value> = containers.flat_map(|container| items(&container["volumeMounts"])).collect();

    let describe = |volume: &Value| {
        let propagates =
            |mount: &&Value| mount["name"] == volume["name"] && mount["mountPropagation"] == "Bidirectional";
        Some(HostPathUse {
            pod: row.key.to_string(),
            path: volume["hostPath"]["path"].as_str()?.into(),
            propagates_mounts: mounts.iter().any(propagates),
        })
    };
    items(&spec["volumes"]).filter_map(describe).collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
