//! Exports a pod as a manifest from which it can be recreated.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::core_path;
use pitstop_domain::PodKey;
use pitstop_domain::base::secret::{REDACTED, is_secret_name, redact};
use serde_json::{Value, json};

/// A manifest that recreates a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    pub text: String,
    /// The names of values that were redacted as possible secrets. The user must restore them manually.
    pub redacted: Vec<String>,
}

impl Cluster {
    /// Fetches a pod's manifest, without server-populated fields and with likely secrets redacted.
    pub async fn fetch_manifest(&self, key: &PodKey) -> Result<Manifest> {
        let url = core_path(&key.namespace, &["pods", &key.name]);
        let (pod, redacted) = sanitize_pod(self.get("read pod", key, url).await?);
        Ok(Manifest { text: format!("{pod:#}\n"), redacted })
    }
}

fn sanitize_pod(mut pod: Value) -> (Value, Vec<String>) {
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
        retain_items(spec.get_mut("volumes"), |volume| !is_token(&volume["name"]));
        for group in ["containers", "initContainers"] {
            for container in spec.get_mut(group).and_then(Value::as_array_mut).into_iter().flatten() {
                retain_items(container.get_mut("volumeMounts"), |mount| !is_token(&mount["name"]));
            }
        }
    }

    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    let mut redacted = Vec::new();
    redact_secrets(&mut pod, "", &mut redacted);
    redacted.dedup();
    (pod, redacted)
}

/// Redacts likely secrets in place and appends their names to `redacted`.
///
/// This covers the values of sensitively named variables and headers, arguments that follow a sensitive flag,
/// and secrets embedded in strings.
fn redact_secrets(value: &mut Value, parent_key: &str, redacted: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            let name = fields.get("name").and_then(Value::as_str).filter(|name| is_secret_name(name));
            if let (Some(name), Some(secret)) = (name.map(str::to_owned), fields.get_mut("value")) {
                redact_value(secret, name, redacted);
            }
            fields.iter_mut().for_each(|(key, value)| redact_secrets(value, key, redacted));
        }
        Value::Array(items) => {
            let mut flag = None;
            for item in items {
                let arg = item.as_str().map(str::to_owned);
                match flag.take() {
                    Some(flag) => redact_value(item, flag, redacted),
                    None => redact_secrets(item, parent_key, redacted),
                }
                flag = arg.filter(|arg| arg.starts_with('-') && !arg.contains('=') && is_secret_name(arg));
            }
        }
        Value::String(text) if text != REDACTED => {
            let scrubbed = redact(text);
            if scrubbed != *text {
                *text = scrubbed;
                redacted.push(parent_key.to_owned());
            }
        }
        _ => {}
    }
}

/// Redacts a string value, unless it is only a `$(VAR)` reference.
fn redact_value(value: &mut Value, name: String, redacted: &mut Vec<String>) {
    if value.as_str().is_some_and(|text| !text.starts_with("$(")) {
        *value = json!(REDACTED);
        redacted.push(name);
    }
}

fn retain_items(list: Option<&mut Value>, predicate: impl Fn(&Value) -> bool) {
    if let Some(list) = list.and_then(Value::as_array_mut) {
        list.retain(predicate);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_server_fields_and_redacts_secrets() {
        let applied = r#"{"spec":{"containers":[{"env":[{"name":"DB_PASSWORD","value":"hunter2"}]}]}}"#;
        let (manifest, redacted) = sanitize_pod(json!({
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
        for removed in ["hunter2", "worker-1", "kube-api-access", "Running", "resourceVersion"] {
            assert!(!text.contains(removed), "{removed} in {text}");
        }
        assert_eq!(redacted, ["--password", "DB_PASSWORD", "Authorization"]);
        assert_eq!(manifest["metadata"]["annotations"], json!({"owner": "ann"}));
        assert_eq!(manifest["spec"]["containers"][0]["env"][1]["value"], "blue");
        assert_eq!(manifest["spec"]["volumes"][0]["name"], "data");
    }
}
