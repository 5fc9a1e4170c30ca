//! Fetches a node, pod or PDB for display, as a description or as YAML.
//!
//! Secrets are redacted as soon as the object is read, so they never leave this module.

use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path, node_path, path};
use crate::kube::rows::EventWire;
use crate::{Error, Result};
use pitstop_domain::base::secret::{REDACTED, clean, clean_lines, is_secret_name};
use pitstop_domain::base::text::{is_unprintable, sanitize};
use pitstop_domain::cluster::detail::{
    ANNOTATIONS, Condition, NodeDetails, ObjectDetail, ObjectEvent, ObjectRef,
};
use pitstop_domain::{FailureKind, NodeName, Stamp};
use serde_json::Value;

const MAX_EVENTS: usize = 50;
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The label and JSON pointer of each field in a description. A field that the object lacks is omitted.
const FIELDS: [(&str, &str); 15] = [
    ("runtime", "/status/nodeInfo/containerRuntimeVersion"),
    ("architecture", "/status/nodeInfo/architecture"),
    ("provider ID", "/spec/providerID"),
    ("pod CIDR", "/spec/podCIDR"),
    ("capacity", "/status/capacity"),
    ("allocatable", "/status/allocatable"),
    ("IP", "/status/podIP"),
    ("QoS class", "/status/qosClass"),
    ("priority class", "/spec/priorityClassName"),
    ("service account", "/spec/serviceAccountName"),
    ("node selector", "/spec/nodeSelector"),
    ("tolerations", "/spec/tolerations"),
    ("selector", "/spec/selector/matchLabels"),
    ("expressions", "/spec/selector/matchExpressions"),
    (ANNOTATIONS, "/metadata/annotations"),
];

impl Cluster {
    /// Fetches an object's conditions, newest Events and other fields. A failure to list the Events is
    /// reported in the result.
    pub async fn describe_object(&self, object: &ObjectRef) -> Result<ObjectDetail> {
        let value = self.fetch_redacted(object).await?;
        let conditions = value["status"]["conditions"].as_array().into_iter().flatten();
        let fields = FIELDS.iter().filter_map(|(label, pointer)| {
            let lines = match value.pointer(pointer)? {
                Value::Array(items) => items.iter().map(inline).collect(),
                Value::Object(map) => map.iter().map(|(key, value)| pair(key, value)).collect(),
                scalar => vec![inline(scalar)],
            };
            Some(((*label).to_owned(), lines))
        });

        let conditions = conditions.map(to_condition).collect();
        let fields = fields.collect();
        let events = self.fetch_object_events(object, &inline(&value["metadata"]["uid"])).await;
        Ok(ObjectDetail { conditions, fields, events: events.map_err(|error| error.to_failure().to_line()) })
    }

    /// Describes several nodes, each with the reason if it cannot be read.
    pub async fn describe_nodes(&self, nodes: Vec<NodeName>) -> NodeDetails {
        let mut details = NodeDetails::new();
        for node in nodes {
            let detail = self.describe_object(&ObjectRef::Node(node.clone())).await;
            details.insert(node, detail.map_err(|error| error.to_failure().to_line()));
        }
        details
    }

    /// Fetches an object as YAML, without `managedFields`. Characters that could control a terminal are
    /// escaped.
    pub async fn fetch_object_yaml(&self, object: &ObjectRef) -> Result<String> {
        let value = self.fetch_redacted(object).await?;
        let options = serde_saphyr::ser_options! { compact_list_indent: true, prefer_block_scalars: false };
        let yaml = serde_saphyr::to_string_with_options(&value, options)
            .map_err(|error| Error::unexpected("format", object, error))?;
        let mut printable = String::with_capacity(yaml.len());
        for ch in yaml.chars() {
            if ch != '\n' && is_unprintable(ch) {
                printable.push_str(&format!("\\u{:04X}", u32::from(ch)));
            } else {
                printable.push(ch);
            }
        }
        Ok(printable)
    }

    async fn fetch_redacted(&self, object: &ObjectRef) -> Result<Value> {
        let url = match object {
            ObjectRef::Node(name) => node_path(name),
            ObjectRef::Pod(key) => core_path(&key.namespace, &["pods", &key.name]),
            ObjectRef::Budget(key) => path(&[
                "apis",
                "policy",
                "v1",
                "namespaces",
                &key.namespace,
                "poddisruptionbudgets",
                &key.name,
            ]),
        };

        let mut value: Value = self.get("get", object, url).await?;
        if matches!(object, ObjectRef::Pod(key) if value["metadata"]["uid"] != key.uid.as_str()) {
            let message = "replaced by a new pod with the same name";
            return Err(Error::new(FailureKind::NotFound, "get", object, message));
        }

        if let Some(Value::Object(metadata)) = value.get_mut("metadata") {
            metadata.remove("managedFields");
        }
        redact_value("", &mut value);
        Ok(value)
    }

    async fn fetch_object_events(&self, object: &ObjectRef, uid: &str) -> Result<Vec<ObjectEvent>> {
        let by_uid =
            |namespace: &str| (core_path(namespace, &["events"]), format!("involvedObject.uid={uid}"));
        let (url, selector) = match object {
            // The kubelet's Events carry the node's name in place of its UID.
            ObjectRef::Node(name) => (
                path(&["api", "v1", "events"]),
                format!("involvedObject.kind=Node,involvedObject.name={name}"),
            ),
            ObjectRef::Pod(key) => by_uid(&key.namespace),
            ObjectRef::Budget(key) => by_uid(&key.namespace),
        };

        let request = ApiRequest::list("list events", url).query("fieldSelector", &selector);
        let mut events = self.fetch_items::<EventWire>(&request).await?;
        events.sort_by_key(|event| std::cmp::Reverse(event.last_seen()));

        let convert = |event: &EventWire| ObjectEvent {
            at: event.last_seen(),
            is_warning: event.is_warning(),
            text: clean(&format!("{}{}", event.reason, event.message_suffix())),
        };
        Ok(events.iter().take(MAX_EVENTS).map(convert).collect())
    }
}

/// Redacts the secrets in `value`, which is stored under `key`.
///
/// Every environment value is removed, because a variable's name does not reliably show whether it is a
/// secret.
fn redact_value(key: &str, value: &mut Value) {
    match value {
        // `secretName` only refers to a Secret.
        Value::String(text) if key == LAST_APPLIED || is_secret_name(key) && key != "secretName" => {
            *text = REDACTED.to_owned();
        }
        Value::String(text) => {
            // Deployment tools store whole manifests in annotations.
            if let Ok(mut nested @ (Value::Object(_) | Value::Array(_))) = serde_json::from_str(text) {
                redact_value("", &mut nested);
                *text = nested.to_string();
            } else {
                *text = clean_lines(text);
            }
        }
        Value::Array(items) => {
            let mut flag = String::new();
            for item in items {
                // In an argument list, a flag such as `--password` names the next item.
                let next = item.as_str().filter(|arg| arg.starts_with('-') && !arg.contains(['=', ' ']));
                let previous = std::mem::replace(&mut flag, next.unwrap_or_default().to_owned());
                redact_value(if item.is_string() { &previous } else { key }, item);
            }
        }
        Value::Object(map) => {
            let hides_value =
                key == "env" || map.get("name").and_then(Value::as_str).is_some_and(is_secret_name);
            for (name, value) in map {
                if hides_value && name == "value" {
                    *value = REDACTED.into();
                } else {
                    redact_value(name, value);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn to_condition(value: &Value) -> Condition {
    Condition {
        kind: inline(&value["type"]),
        status: inline(&value["status"]),
        reason: inline(&value["reason"]),
        message: inline(&value["message"]),
        since: value["lastTransitionTime"].as_str().and_then(Stamp::parse),
    }
}

/// Formats a value as one sanitized line.
fn inline(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => sanitize(text.trim()),
        Value::Array(items) => items.iter().map(inline).collect::<Vec<_>>().join(","),
        Value::Object(map) => map.iter().map(|(key, value)| pair(key, value)).collect::<Vec<_>>().join(" "),
        scalar => scalar.to_string(),
    }
}

fn pair(key: &str, value: &Value) -> String {
    format!("{}={}", sanitize(key), inline(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::client::testing::{error_response, json_response, mock_cluster, pod_key};
    use serde_json::json;

    fn cluster_with_pod(can_list_events: bool) -> Cluster {
        let manifest = json!({"env": [{"name": "DB", "value": "hunter2"}]}).to_string();
        let pod = json!({
            "metadata": {"uid": "u1", "managedFields": [{"manager": "kubectl"}], "annotations": {
                LAST_APPLIED: "hunter2", "example.org/original": manifest, "example.org/api-key": "hunter2",
                "note": "a\u{1b}]0;title\u{7}\u{202e}\u{9b}b\nc", "enabled": "true"}},
            "spec": {"volumes": [{"secret": {"secretName": "db-login"}}], "containers": [{
                "args": ["--password", "hunter2", "--token=hunter2", "https://ann:hunter2@db", "--port", "80"],
                "env": [{"name": "DB", "value": "hunter2"}],
                "livenessProbe": {"httpGet": {"httpHeaders": [{"name": "Authorization", "value": "hunter2"}]}}}]},
            "status": {"conditions": [{"type": "Ready", "status": "False", "reason": "ContainersNotReady"}]},
        });

        let event = json!({"reason": "BackOff", "message": "again", "type": "Warning", "count": 5});
        let (cluster, _) = mock_cluster(move |request| {
            let response = match (request.uri.contains("/events"), can_list_events) {
                (false, _) => json_response(200, &pod),
                (true, true) => json_response(200, &json!({ "items": [event.clone()] })),
                (true, false) => error_response(500, "InternalError", "storage is down"),
            };
            async move { response }
        });
        cluster
    }

    #[tokio::test]
    async fn yaml_has_no_secrets_managed_fields_or_control_characters() {
        let yaml =
            cluster_with_pod(true).fetch_object_yaml(&ObjectRef::Pod(pod_key("web", "u1"))).await.unwrap();
        assert!(!yaml.contains("hunter2") && !yaml.contains("managedFields"), "{yaml}");
        assert!(!yaml.chars().any(|ch| ch != '\n' && is_unprintable(ch)), "{yaml:?}");
        let parsed: Value = serde_saphyr::from_str(&yaml).unwrap();
        let annotations = &parsed["metadata"]["annotations"];
        assert_eq!(annotations["note"], "a]0;title\nc", "{yaml}");
        assert_eq!(annotations["enabled"], "true");
        assert_eq!(parsed["spec"]["containers"][0]["args"][5], "80");
        assert_eq!(parsed["spec"]["volumes"][0]["secret"]["secretName"], "db-login");
    }

    #[tokio::test]
    async fn description_has_conditions_events_and_no_secrets() {
        let pod = ObjectRef::Pod(pod_key("web", "u1"));
        let detail = cluster_with_pod(true).describe_object(&pod).await.unwrap();
        assert!(!format!("{detail:?}").contains("hunter2"), "{detail:?}");
        assert!(detail.conditions[0].is_abnormal() && detail.conditions[0].reason == "ContainersNotReady");
        assert_eq!(detail.events.unwrap()[0].text, "BackOff: again (x5)");
        let detail = cluster_with_pod(false).describe_object(&pod).await.unwrap();
        assert!(detail.events.unwrap_err().contains("storage is down"));
        let replaced = cluster_with_pod(true).describe_object(&ObjectRef::Pod(pod_key("web", "u0"))).await;
        assert_eq!(replaced.unwrap_err().kind, FailureKind::NotFound);
    }
}
