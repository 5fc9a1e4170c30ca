//! Decodes the protobuf request bodies that `kubectl create` and `kubectl auth` send.
//!
//! A body is the four bytes `k8s\0` followed by a `runtime.Unknown` with the kind and the raw message. The
//! tables below cover the messages that kubectl's subcommands build, with field numbers from the API's
//! `generated.proto` files. Unknown kinds and fields are rejected rather than dropped. Empty strings and zero
//! counts are how Go encodes unset fields, so they are omitted.

use crate::JsonExt;
use serde_json::{Value, json};

/// The encoding and meaning of a field.
#[derive(Clone, Copy)]
enum FieldType {
    Text,
    Bool,
    /// An integer that is kept even if it is zero.
    Int,
    /// An integer for which zero means unset.
    Count,
    Texts,
    TextMap,
    IntOrString,
    One(Message),
    Many(Message),
    /// A field that the server does not accept from clients, such as a timestamp or the status.
    Ignored,
}

/// A field's number, JSON name and type.
type Field = (u64, &'static str, FieldType);
/// A message schema.
type Message = &'static [Field];

use FieldType::{Bool, Count, Ignored, Int, IntOrString, Many, One, Text, TextMap, Texts};

const METADATA: Message = &[
    (1, "name", Text),
    (2, "generateName", Text),
    (3, "namespace", Text),
    (4, "selfLink", Text),
    (5, "uid", Text),
    (6, "resourceVersion", Text),
    (7, "generation", Count),
    (8, "creationTimestamp", Ignored),
    (11, "labels", TextMap),
    (12, "annotations", TextMap),
    (13, "ownerReferences", Many(OWNER)),
    (14, "finalizers", Texts),
    (17, "managedFields", Ignored),
];
const OBJECT_META: Field = (1, "metadata", One(METADATA));

const OWNER: Message = &[
    (1, "kind", Text),
    (3, "name", Text),
    (4, "uid", Text),
    (5, "apiVersion", Text),
    (6, "controller", Bool),
    (7, "blockOwnerDeletion", Bool),
];
const REQUIREMENT: Message = &[(1, "key", Text), (2, "operator", Text), (3, "values", Texts)];
const SELECTOR: Message = &[(1, "matchLabels", TextMap), (2, "matchExpressions", Many(REQUIREMENT))];
const NAMESPACE: Message = &[OBJECT_META, (2, "spec", Ignored), (3, "status", Ignored)];
const CONFIG_MAP: Message = &[OBJECT_META, (2, "data", TextMap), (4, "immutable", Bool)];
const SERVICE_ACCOUNT: Message = &[OBJECT_META];
const BUDGET: Message = &[OBJECT_META, (2, "spec", One(BUDGET_SPEC)), (3, "status", Ignored)];
const BUDGET_SPEC: Message = &[
    (1, "minAvailable", IntOrString),
    (2, "selector", One(SELECTOR)),
    (3, "maxUnavailable", IntOrString),
    (4, "unhealthyPodEvictionPolicy", Text),
];
const PRIORITY_CLASS: Message = &[
    OBJECT_META,
    (2, "value", Int),
    (3, "globalDefault", Bool),
    (4, "description", Text),
    (5, "preemptionPolicy", Text),
];
const EVICTION: Message = &[OBJECT_META, (2, "deleteOptions", One(DELETE_OPTIONS))];
const DELETE_OPTIONS: Message = &[
    (1, "gracePeriodSeconds", Int),
    (2, "preconditions", One(PRECONDITIONS)),
    (3, "orphanDependents", Bool),
    (4, "propagationPolicy", Text),
    (5, "dryRun", Texts),
];
const PRECONDITIONS: Message = &[(1, "uid", Text), (2, "resourceVersion", Text)];
const ACCESS_REVIEW: Message =
    &[(1, "metadata", Ignored), (2, "spec", One(ACCESS_SPEC)), (3, "status", Ignored)];
const ACCESS_SPEC: Message =
    &[(1, "resourceAttributes", One(ATTRIBUTES)), (2, "nonResourceAttributes", One(PATH_ATTRIBUTES))];
const ATTRIBUTES: Message = &[
    (1, "namespace", Text),
    (2, "verb", Text),
    (3, "group", Text),
    (4, "version", Text),
    (5, "resource", Text),
    (6, "subresource", Text),
    (7, "name", Text),
];
const PATH_ATTRIBUTES: Message = &[(1, "path", Text), (2, "verb", Text)];
const RULES_REVIEW: Message =
    &[(1, "metadata", Ignored), (2, "spec", One(RULES_SPEC)), (3, "status", Ignored)];
const RULES_SPEC: Message = &[(1, "namespace", Text)];
const SELF_REVIEW: Message = &[(1, "metadata", Ignored), (2, "status", Ignored)];
const DEPLOYMENT: Message = &[OBJECT_META, (2, "spec", One(DEPLOYMENT_SPEC)), (3, "status", Ignored)];
const DEPLOYMENT_SPEC: Message = &[
    (1, "replicas", Int),
    (2, "selector", One(SELECTOR)),
    (3, "template", One(TEMPLATE)),
    (4, "strategy", One(STRATEGY)),
    (5, "minReadySeconds", Count),
    (6, "revisionHistoryLimit", Int),
    (7, "paused", Bool),
    (9, "progressDeadlineSeconds", Int),
];
const STRATEGY: Message = &[(1, "type", Text)];
const JOB: Message = &[OBJECT_META, (2, "spec", One(JOB_SPEC)), (3, "status", Ignored)];
const JOB_SPEC: Message = &[
    (1, "parallelism", Int),
    (2, "completions", Int),
    (3, "activeDeadlineSeconds", Int),
    (6, "template", One(TEMPLATE)),
    (7, "backoffLimit", Int),
];
const TEMPLATE: Message = &[OBJECT_META, (2, "spec", One(POD_SPEC))];
const POD_SPEC: Message = &[
    (2, "containers", Many(CONTAINER)),
    (3, "restartPolicy", Text),
    (4, "terminationGracePeriodSeconds", Int),
    (6, "dnsPolicy", Text),
    (7, "nodeSelector", TextMap),
    (8, "serviceAccountName", Text),
    (9, "serviceAccount", Text),
    (10, "nodeName", Text),
    (11, "hostNetwork", Bool),
    (12, "hostPID", Bool),
    (13, "hostIPC", Bool),
    (16, "hostname", Text),
    (17, "subdomain", Text),
    (19, "schedulerName", Text),
    (24, "priorityClassName", Text),
];
const CONTAINER: Message = &[
    (1, "name", Text),
    (2, "image", Text),
    (3, "command", Texts),
    (4, "args", Texts),
    (5, "workingDir", Text),
    (6, "ports", Many(PORT)),
    (7, "env", Many(VARIABLE)),
    (8, "resources", One(RESOURCES)),
    (13, "terminationMessagePath", Text),
    (14, "imagePullPolicy", Text),
    (16, "stdin", Bool),
    (17, "stdinOnce", Bool),
    (18, "tty", Bool),
    (20, "terminationMessagePolicy", Text),
];
const PORT: Message = &[
    (1, "name", Text),
    (2, "hostPort", Count),
    (3, "containerPort", Int),
    (4, "protocol", Text),
    (5, "hostIP", Text),
];
const VARIABLE: Message = &[(1, "name", Text), (2, "value", Text)];
const RESOURCES: Message = &[];

fn schema_for(kind: &str) -> Option<Message> {
    Some(match kind {
        "Namespace" => NAMESPACE,
        "ConfigMap" => CONFIG_MAP,
        "ServiceAccount" => SERVICE_ACCOUNT,
        "PodDisruptionBudget" => BUDGET,
        "PriorityClass" => PRIORITY_CLASS,
        "Eviction" => EVICTION,
        "DeleteOptions" => DELETE_OPTIONS,
        "SelfSubjectAccessReview" => ACCESS_REVIEW,
        "SelfSubjectRulesReview" => RULES_REVIEW,
        "SelfSubjectReview" => SELF_REVIEW,
        "Deployment" => DEPLOYMENT,
        "Job" => JOB,
        _ => return None,
    })
}

/// Decodes a protobuf body to JSON. The error describes what could not be decoded.
pub(super) fn decode(body: &[u8]) -> Result<Value, String> {
    let unknown =
        body.strip_prefix(b"k8s\0").ok_or("provided data does not appear to be a protobuf message")?;
    let [mut api_version, mut kind] = <[String; 2]>::default();
    let mut raw = &[][..];
    for field in parse_fields(unknown)? {
        match field {
            (1, Wire::Bytes(meta)) => [api_version, kind] = decode_pair(meta)?,
            (2, Wire::Bytes(bytes)) => raw = bytes,
            _ => {}
        }
    }

    let message =
        schema_for(&kind).ok_or_else(|| format!("{kind} in protobuf is not supported here, send JSON"))?;
    let mut object = decode_message(message, raw, &kind)?;
    object["apiVersion"] = json!(api_version);
    object["kind"] = json!(kind);
    Ok(object)
}

/// A field's raw value on the wire.
enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

fn parse_fields(mut data: &[u8]) -> Result<Vec<(u64, Wire<'_>)>, String> {
    let mut fields = Vec::new();
    while !data.is_empty() {
        let tag = read_varint(&mut data)?;
        let content = match tag & 7 {
            0 => Wire::Number(read_varint(&mut data)?),
            2 => {
                let length = usize::try_from(read_varint(&mut data)?).map_err(|_| truncated())?;
                let (bytes, rest) = data.split_at_checked(length).ok_or_else(truncated)?;
                data = rest;
                Wire::Bytes(bytes)
            }
            other => return Err(format!("protobuf wire type {other} is not supported here")),
        };
        fields.push((tag >> 3, content));
    }
    Ok(fields)
}

fn truncated() -> String {
    "unexpected EOF".to_owned()
}

fn read_varint(data: &mut &[u8]) -> Result<u64, String> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = data.split_first().ok_or_else(truncated)?;
        *data = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err("integer overflow".to_owned())
}

fn utf8(bytes: &[u8]) -> Result<String, String> {
    String::from_utf8(bytes.to_vec()).map_err(|_| "string field contains invalid UTF-8".to_owned())
}

fn decode_message(message: Message, data: &[u8], parent_path: &str) -> Result<Value, String> {
    let mut object = json!({});
    for (tag, content) in parse_fields(data)? {
        let Some((_, name, kind)) = message.iter().find(|(number, ..)| *number == tag) else {
            // Go encodes unset fields as empty messages.
            if matches!(content, Wire::Bytes([]) | Wire::Number(0)) {
                continue;
            }
            return Err(format!("field {tag} of {parent_path} in protobuf is not supported here, send JSON"));
        };

        let path = format!("{parent_path}.{name}");
        match (kind, content) {
            (Ignored, _) | (Text, Wire::Bytes([])) | (Count, Wire::Number(0)) => {}
            (Text, Wire::Bytes(bytes)) => object[name] = json!(utf8(bytes)?),
            (Bool, Wire::Number(value)) => object[name] = json!(value != 0),
            (Int | Count, Wire::Number(value)) => object[name] = json!(value.cast_signed()),
            (Texts, Wire::Bytes(bytes)) => object[name].push_item(json!(utf8(bytes)?)),
            (Many(inner), Wire::Bytes(bytes)) => object[name].push_item(decode_message(inner, bytes, &path)?),
            (One(inner), Wire::Bytes(bytes)) => object[name] = decode_message(inner, bytes, &path)?,
            (TextMap, Wire::Bytes(bytes)) => {
                let [key, value] = decode_pair(bytes)?;
                object[name][key] = json!(value);
            }
            (IntOrString, Wire::Bytes(bytes)) => object[name] = decode_int_or_string(bytes)?,
            _ => return Err(format!("{path}: unexpected wire type")),
        }
    }
    Ok(object)
}

/// Decodes a message of two strings, such as a map entry or a `TypeMeta`.
fn decode_pair(data: &[u8]) -> Result<[String; 2], String> {
    let mut pair = <[String; 2]>::default();
    for field in parse_fields(data)? {
        match field {
            (1, Wire::Bytes(text)) => pair[0] = utf8(text)?,
            (2, Wire::Bytes(text)) => pair[1] = utf8(text)?,
            _ => {}
        }
    }
    Ok(pair)
}

fn decode_int_or_string(data: &[u8]) -> Result<Value, String> {
    let mut is_text = false;
    let mut int = 0;
    let mut text = String::new();
    for field in parse_fields(data)? {
        match field {
            (1, Wire::Number(kind)) => is_text = kind == 1,
            (2, Wire::Number(value)) => int = value.cast_signed(),
            (3, Wire::Bytes(bytes)) => text = utf8(bytes)?,
            _ => {}
        }
    }
    Ok(if is_text { json!(text) } else { json!(int) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag << 3 | 2, u8::try_from(content.len()).unwrap()], content].concat()
    }

    fn envelope(kind: &str, raw: &[u8]) -> Vec<u8> {
        let meta = [bytes(1, b"policy/v1"), bytes(2, kind.as_bytes())].concat();
        [b"k8s\0".to_vec(), bytes(1, &meta), bytes(2, raw)].concat()
    }

    #[test]
    fn decodes_pod_disruption_budget() {
        let label = [bytes(1, b"app"), bytes(2, b"web")].concat();
        let spec = [bytes(1, &[8, 0, 16, 2, 26, 0]), bytes(2, &bytes(1, &label))].concat();
        let raw = [bytes(1, &bytes(1, b"b")), bytes(2, &spec), bytes(3, &[8, 0])].concat();
        assert_eq!(
            decode(&envelope("PodDisruptionBudget", &raw)).unwrap(),
            json!({
                "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": { "name": "b" },
                "spec": { "minAvailable": 2, "selector": { "matchLabels": { "app": "web" } } },
            })
        );
    }

    #[test]
    fn rejects_unknown_or_malformed_messages() {
        assert!(decode(b"{}").is_err());
        assert!(decode(&envelope("Pod", &[])).unwrap_err().contains("Pod in protobuf is not supported"));
        assert!(decode(&envelope("Namespace", &bytes(9, b"x"))).unwrap_err().contains("field 9"));
        assert_eq!(decode(&envelope("Namespace", &[10, 9, 1])), Err("unexpected EOF".into()));
    }
}
