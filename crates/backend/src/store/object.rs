//! Stores a ConfigMap such as `kube-system/kubeadm-config` in a host archive or as a standalone file.

use super::part::PartFile;
use super::{ArchiveFile, ArchiveMeta, format_file_timestamp, sanitize_file_name};
use crate::{Result, clock};
use pitstop_domain::{Change, NodeName, Permit};
use std::collections::BTreeMap;
use std::path::Path;

/// Returns the path of a ConfigMap within an archive.
pub fn archive_path(namespace: &str, name: &str) -> String {
    format!("configmaps/{}/{}.json", sanitize_file_name(namespace), sanitize_file_name(name))
}

/// Serializes a ConfigMap as JSON that `kubectl apply` accepts.
pub fn to_manifest(namespace: &str, name: &str, data: &BTreeMap<String, String>) -> String {
    let object = serde_json::json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": { "namespace": namespace, "name": name },
        "data": data,
    });
    format!("{object:#}\n")
}

/// Stores a ConfigMap manifest as a standalone file, for when there is no archive to add it to. The file is
/// readable only by its owner, is verified after writing, and has a sidecar.
pub async fn store(
    dir: &Path,
    node: &NodeName,
    (namespace, name): (&str, &str),
    text: &str,
    permit: &Permit,
) -> Result<ArchiveFile> {
    permit.check(&Change::File("save an API object".to_owned()))?;
    let taken = clock::now();
    let host = sanitize_file_name(node.as_str());
    let stamp = format_file_timestamp(taken);
    let file = format!("{host}-{}-{stamp}.config", sanitize_file_name(name));
    let mut part = PartFile::create(dir, &file).await?;
    part.write(text.as_bytes()).await?;

    let describe = |size, sha256| ArchiveMeta {
        node: node.0.clone().into(),
        node_uid: String::new(),
        boot_id: String::new(),
        paths: vec![self::archive_path(namespace, name)],
        entries: 1,
        files: BTreeMap::new(),
        sha256,
        size,
        taken,
        sealed: None,
    };
    let (path, meta) = part.commit(describe).await?;
    Ok(ArchiveFile { path, meta })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::run::config::Policy;
    use pitstop_domain::run::guard::{Confirmation, GuardInput, Request, grant};

    use pitstop_domain::run::kinds::Kind;

    #[tokio::test]
    async fn stores_config_map_as_kubectl_manifest() {
        let dir = tempfile::tempdir().expect("dir");
        let input = GuardInput::default();
        let request = Request::new(Kind::Snapshot, Vec::new());
        let permit = grant(&Policy::default(), &request, input, Confirmation::Key).expect("permit");
        let data = [("ClusterConfiguration".to_owned(), "kind: ClusterConfiguration\n".to_owned())].into();
        let key = ("kube-system", "kubeadm-config");
        let text = to_manifest(key.0, key.1, &data);
        let file = store(dir.path(), &"cp-1".into(), key, &text, &permit).await.expect("stored");
        let text = std::fs::read_to_string(&file.path).expect("read");
        let object: serde_json::Value = serde_json::from_str(&text).expect("json");
        assert_eq!(object["data"]["ClusterConfiguration"], "kind: ClusterConfiguration\n");
        assert_eq!((object["kind"].as_str(), file.meta.size), (Some("ConfigMap"), text.len() as u64));
    }
}
