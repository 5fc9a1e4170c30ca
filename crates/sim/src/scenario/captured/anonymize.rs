//! Anonymizes names consistently, so that selectors and owner references still match.
//!
//! Names are replaced word by word, so `shop-db-0` and its claim `data-shop-db-0` stay related. Versions and
//! the words that Kubernetes itself uses are kept.

use crate::JsonExt;
use serde_json::{Map, Value};
use std::collections::HashMap;

/// The words from Kubernetes component names, which are not sensitive and are kept.
const PRESERVED_TOKENS: &str = "\
component tier app name pod template hash revision role job addon kube system public node lease default \
etcd apiserver controller manager scheduler proxy coredns dns kubernetes cluster critical k8s io registry \
pvc csi data cp worker master control plane zone region linux amd64 arm64 true false";
/// The domains whose label and annotation keys are kept. Their values are still anonymized.
const WELL_KNOWN_DOMAINS: [&str; 5] =
    ["kubernetes.io", "k8s.io", "pitstop.dev", "karpenter.sh", "nvidia.com"];
/// The fields whose string values are anonymized.
const NAME_FIELDS: [&str; 22] = [
    "name",
    "namespace",
    "image",
    "claimName",
    "volumeName",
    "storageClassName",
    "priorityClassName",
    "serviceName",
    "holderIdentity",
    "updateRevision",
    "nodeName",
    "topologyKey",
    "driver",
    "provisioner",
    "group",
    "plural",
    "singular",
    "kind",
    "listKind",
    "apiVersion",
    "hostname",
    "schedulerName",
];
/// The fields that hold maps of labels or annotations.
const LABEL_FIELDS: [&str; 4] = ["labels", "matchLabels", "nodeSelector", "annotations"];

/// Replaces names with pseudonyms, always using the same pseudonym for the same word.
#[derive(Debug, Default)]
pub struct Anonymizer {
    pseudonyms: HashMap<String, String>,
}

impl Anonymizer {
    /// Anonymizes a name, image or label value.
    pub fn anonymize_name(&mut self, name: &str) -> String {
        let mut out = String::with_capacity(name.len());
        let mut rest = name;
        while let Some(first) = rest.chars().next() {
            let is_token = first.is_alphanumeric();
            let end = rest.find(|ch: char| ch.is_alphanumeric() != is_token).unwrap_or(rest.len());
            let (token, after) = rest.split_at(end);
            out.push_str(&if is_token { self.anonymize_token(token) } else { token.to_owned() });
            rest = after;
        }
        out
    }

    fn anonymize_token(&mut self, token: &str) -> String {
        let is_version = token.trim_start_matches('v').chars().all(|ch| ch.is_ascii_digit());
        if is_version || PRESERVED_TOKENS.split(' ').any(|word| word == token) {
            return token.to_owned();
        }
        let next = self.pseudonyms.len();
        self.pseudonyms.entry(token.to_owned()).or_insert_with(|| format!("x{next}")).clone()
    }

    /// Anonymizes a label key, unless it belongs to a well-known domain.
    fn anonymize_key(&mut self, key: &str) -> String {
        let domain = key.split_once('/').map_or("", |(domain, _)| domain);
        let is_well_known = WELL_KNOWN_DOMAINS.iter().any(|suffix| {
            domain.strip_suffix(suffix).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        });
        if is_well_known { key.to_owned() } else { self.anonymize_name(key) }
    }

    /// Anonymizes all names in an object or any part of one.
    pub fn anonymize(&mut self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.anonymize(item)),
            Value::Object(fields) => self.anonymize_fields(fields),
            _ => {}
        }
    }

    fn anonymize_fields(&mut self, fields: &mut Map<String, Value>) {
        // A taint, a toleration or a selector expression.
        let is_rule =
            fields.contains_key("key") && (fields.contains_key("operator") || fields.contains_key("effect"));
        let version = fields.get("apiVersion").and_then(Value::as_str);
        let is_builtin_kind = version.is_some_and(|version| !is_custom_api_version(version));
        for (field, value) in fields.iter_mut() {
            match value {
                Value::Object(labels) if LABEL_FIELDS.contains(&field.as_str()) => {
                    self.anonymize_labels(labels, field == "annotations");
                }
                // A Service's selector.
                Value::Object(labels) if field == "selector" && is_plain_selector(labels) => {
                    self.anonymize_labels(labels, false);
                }
                Value::String(text) if is_rule && field == "key" => *text = self.anonymize_key(text),
                Value::String(text) if is_rule && field == "value" => *text = self.anonymize_name(text),
                Value::Array(values) if is_rule && field == "values" => {
                    for text in values {
                        if let Value::String(text) = text {
                            *text = self.anonymize_name(text);
                        }
                    }
                }
                Value::String(text) if field == "topologyKey" => *text = self.anonymize_key(text),
                Value::String(_) if is_builtin_kind && ["kind", "apiVersion"].contains(&field.as_str()) => {}
                Value::String(text) if NAME_FIELDS.contains(&field.as_str()) => {
                    *text = self.anonymize_name(text);
                }
                Value::Array(items) if field == "finalizers" => {
                    for text in items {
                        *text = self.anonymize_key(text.text()).into();
                    }
                }
                other => self.anonymize(other),
            }
        }
    }

    /// Anonymizes a map of labels or annotations. Set `keep_keys` for annotations, because a capture contains
    /// only well-known ones.
    fn anonymize_labels(&mut self, labels: &mut Map<String, Value>, keep_keys: bool) {
        let replaced = std::mem::take(labels).into_iter().map(|(key, value)| {
            let is_sim_key = key.starts_with("sim.pitstop.dev/");
            let value = match value {
                Value::String(text) if !is_sim_key => self.anonymize_name(&text).into(),
                other => other,
            };
            (if keep_keys { key } else { self.anonymize_key(&key) }, value)
        });
        *labels = replaced.collect();
    }
}

fn is_plain_selector(selector: &Map<String, Value>) -> bool {
    !selector.contains_key("matchLabels") && !selector.contains_key("matchExpressions")
}

/// Returns `true` if an API version belongs to a custom resource group.
fn is_custom_api_version(version: &str) -> bool {
    let group = version.split_once('/').map_or("", |(group, _)| group);
    group.contains('.') && !group.ends_with(".k8s.io")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn anonymizes_related_names_consistently() {
        let mut anonymizer = Anonymizer::default();
        let set = anonymizer.anonymize_name("acme-db");
        let pod = anonymizer.anonymize_name("acme-db-0");
        let claim = anonymizer.anonymize_name("data-acme-db-0");
        assert!(!set.contains("acme"));
        assert_eq!(pod, format!("{set}-0"));
        assert_eq!(claim, format!("data-{pod}"));
        assert_eq!(anonymizer.anonymize_name("etcd-cp-1"), "etcd-cp-1");

        let mut object = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "acme-db", "labels": { "acme/team": "acme" } },
            "spec": { "selector": { "matchLabels": { "acme/team": "acme" } },
                      "tolerations": [{ "key": "acme", "operator": "Exists", "effect": "NoSchedule" }] },
        });
        anonymizer.anonymize(&mut object);
        assert!(!object.to_string().contains("acme"), "{object}");
        assert_eq!(object["metadata"]["labels"], object["spec"]["selector"]["matchLabels"]);
        assert_eq!((&object["kind"], &object["apiVersion"]), (&json!("Deployment"), &json!("apps/v1")));
    }
}
