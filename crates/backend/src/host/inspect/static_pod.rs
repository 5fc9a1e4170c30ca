//! Reads the manifest of a control-plane component from its host.

use crate::host::Hosts;
use crate::{Error, Result};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::{FailureKind, NodeRow};
use serde_json::Value;

impl Hosts {
    /// Returns the commands and arguments in the manifest of `component`, such as `etcd`.
    pub async fn read_static_pod_args(&self, node: &NodeRow, component: &str) -> Result<Vec<String>> {
        let path = format!("/etc/kubernetes/manifests/{component}.yaml");
        let bytes = self.read_as_root(node, &path).await?;

        // The parser's error is dropped, because it quotes the file.
        let manifest: Value = serde_saphyr::from_str(&String::from_utf8_lossy(&bytes)).unwrap_or_default();
        let Some(containers) = manifest["spec"]["containers"].as_array() else {
            return Err(Error::new(
                FailureKind::Unexpected,
                "parse",
                path,
                "it is not the manifest of a pod",
            ));
        };

        let lists = containers.iter().flat_map(|container| [&container["command"], &container["args"]]);
        Ok(lists.filter_map(Value::as_array).flatten().filter_map(Value::as_str).map(sanitize).collect())
    }
}
