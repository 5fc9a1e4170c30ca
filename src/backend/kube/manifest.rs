//! Exports a pod as a manifest from which it can be recreated.

use super::Cluster;
use super::request::{ApiRequest, path};
use crate::backend::error::Error;
use crate::domain::ids::PodKey;
use crate::domain::secret::{REMOVED, is_secret_name, scrub};
use serde_json::{Value, json};

/// A manifest that recreates a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    pub text: String,
    /// The names of values that were redacted as possible secrets. The user must restore them manually.
    pub missing: Vec<String>,
}

impl Cluster {
    /// Fetches a pod's manifest, without server-populated fields and with likely secrets redacted.
    pub async fn manifest(&self, key: &PodKey) -> Result<Manifest, Error> {
        let place = path(&["api", "v1", "namespaces", &key.namespace, "pods", &key.name]);
        let pod: Value = self.inner.fetch(&ApiRequest::get("read pod", key.to_string(), place)).await?;
        let (pod, missing) = plain(pod);
        Ok(Manifest { text: format!("{pod:#}\n"), missing })
    }
}

fn plain(mut pod: Value) -> (Value, Vec<String>) {
    let meta = &mut pod["metadata"];
    // `kubectl apply` stores the whole manifest here, including its secrets.
    if let Some(annotations) = meta["annotations"].as_object_mut() {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }
    let metadata = json!({
        "name": meta["name"], "namespace": meta["namespace"], "labels": meta["labels"], "annotations": meta["annotations"],
    });
    let mut spec = pod["spec"].take();
    if let Some(spec) = spec.as_object_mut() {
        spec.remove("nodeName");
        // The server injects a new service account token volume.
        let is_token = |name: &Value| name.as_str().is_some_and(|name| name.starts_with("kube-api-access-"));
        retain(spec.get_mut("volumes"), |volume| !is_token(&volume["name"]));
        for group in ["containers", "initContainers"] {
            for container in spec.get_mut(group).and_then(Value::as_array_mut).into_iter().flatten() {
                retain(container.get_mut("volumeMounts"), |mount| !is_token(&mount["name"]));
            }
        }
    }
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    let mut missing = Vec::new();
    hide(&mut pod, "", &mut missing);
    missing.dedup();
    (pod, missing)
}

/// Redacts likely secrets in place and appends their names to `redacted`.
///
/// This covers the values of sensitively named variables and headers, arguments that follow a sensitive flag, and
/// secrets embedded in strings.
fn hide(value: &mut Value, at: &str, missing: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            let name = fields.get("name").and_then(Value::as_str).filter(|name| is_secret_name(name));
            if let (Some(name), Some(secret)) = (name.map(str::to_owned), fields.get_mut("value")) {
                take(secret, name, missing);
            }
            fields.iter_mut().for_each(|(key, value)| hide(value, key, missing));
        }
        Value::Array(all) => {
            let mut flag = None;
            for one in all {
                let word = one.as_str().map(str::to_owned);
                match flag.take() {
                    Some(flag) => take(one, flag, missing),
                    None => hide(one, at, missing),
                }
                flag =
                    word.filter(|word| word.starts_with('-') && !word.contains('=') && is_secret_name(word));
            }
        }
        Value::String(text) if text != REMOVED => {
            let plain = scrub(text);
            if plain != *text {
                *text = plain;
                missing.push(at.to_owned());
            }
        }
        _ => {}
    }
}

/// Redacts a string value, unless it is only a `$(VAR)` reference.
fn take(value: &mut Value, what: String, missing: &mut Vec<String>) {
    if value.as_str().is_some_and(|text| !text.starts_with("$(")) {
        *value = json!(REMOVED);
        missing.push(what);
    }
}

fn retain(list: Option<&mut Value>, keeps: impl Fn(&Value) -> bool) {
    if let Some(list) = list.and_then(Value::as_array_mut) {
        list.retain(keeps);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_can_be_created_again_and_holds_no_secret() {
        let applied = r#"{"spec":{"containers":[{"env":[{"name":"DB_PASSWORD","value":"hunter2"}]}]}}"#;
        let (manifest, missing) = plain(json!({
            "metadata": {
                "name": "shell", "namespace": "default", "uid": "u", "resourceVersion": "7", "labels": {"a": "b"},
                "annotations": {"kubectl.kubernetes.io/last-applied-configuration": applied, "owner": "ann"},
            },
            "spec": {
                "nodeName": "worker-1",
                "volumes": [{"name": "kube-api-access-x2"}, {"name": "data", "emptyDir": {}}],
                "containers": [{
                    "name": "main", "image": "busybox",
                    "args": ["--user", "ann", "--password", "hunter2"],
                    "livenessProbe": {"httpGet": {"httpHeaders": [{"name": "Authorization", "value": "Bearer hunter2"}]}},
                    "volumeMounts": [{"name": "kube-api-access-x2"}, {"name": "data"}],
                    "env": [{"name": "DB_PASSWORD", "value": "hunter2"}, {"name": "COLOUR", "value": "blue"}],
                }],
            },
            "status": {"phase": "Running"},
        }));
        let text = manifest.to_string();
        for gone in ["hunter2", "worker-1", "kube-api-access", "Running", "resourceVersion"] {
            assert!(!text.contains(gone), "{gone} in {text}");
        }
        assert_eq!(missing, ["--password", "DB_PASSWORD", "Authorization"]);
        assert_eq!(manifest["metadata"]["annotations"], json!({"owner": "ann"}));
        assert_eq!(manifest["spec"]["containers"][0]["env"][1]["value"], "blue");
        assert_eq!(manifest["spec"]["volumes"][0]["name"], "data");
    }
}
