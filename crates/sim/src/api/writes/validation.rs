//! Validates names, required fields and immutable fields of the kinds that the console uses. Violations are
//! rejected with 422.

use serde_json::{Value, json};

use crate::api::selector;
use crate::store::meta;
use crate::store::resources::{
    DAEMON_SETS, DEPLOYMENTS, EVENTS, JOBS, LEASES, NAMESPACES, POD_DISRUPTION_BUDGETS, PODS, REPLICA_SETS,
    SERVICES, STATEFUL_SETS, VOLUME_ATTACHMENTS,
};
use crate::{FieldError, JsonExt, Resource, Status};

const INVALID_SUBDOMAIN_MESSAGE: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or \
    '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is \
    '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const INVALID_LABEL_MESSAGE: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must \
    start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is \
    '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";

const INVALID_PERCENT_MESSAGE: &str = "a valid percent string must be a numeric string followed by an ending '%' \
(e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')";
const NEGATIVE_MESSAGE: &str = "must be greater than or equal to 0";

fn is_dns_label(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !text.is_empty() && text.chars().all(is_allowed) && !text.starts_with('-') && !text.ends_with('-')
}

fn name_errors(resource: &Resource, name: &str, generate_name: &str) -> Vec<FieldError> {
    if name.is_empty() && generate_name.is_empty() {
        return vec![FieldError::required("metadata.name", "name or generateName is required")];
    }
    if name.is_empty() {
        return Vec::new();
    }
    let (is_valid, message) = if [&NAMESPACES, &SERVICES].contains(&resource) {
        (is_dns_label(name) && name.len() <= 63, INVALID_LABEL_MESSAGE)
    } else {
        (name.len() <= 253 && name.split('.').all(is_dns_label), INVALID_SUBDOMAIN_MESSAGE)
    };
    if is_valid { Vec::new() } else { vec![FieldError::invalid("metadata.name", &json!(name), message)] }
}

fn template_errors(object: &Value) -> Vec<FieldError> {
    let spec = &object["spec"];
    let labels = &spec["template"]["metadata"]["labels"];
    if spec["selector"].is_null() {
        return vec![FieldError::required("spec.selector", "")];
    }

    let mut errors = Vec::new();
    if selector::matches_label_selector(&spec["selector"], labels) != Ok(true) {
        let message = "`selector` does not match template `labels`";
        errors.push(FieldError::invalid("spec.template.metadata.labels", labels, message));
    }
    errors.extend(container_errors(&spec["template"]["spec"], "spec.template.spec"));

    if spec["replicas"].int() < 0 {
        errors.push(FieldError::invalid("spec.replicas", &spec["replicas"], NEGATIVE_MESSAGE));
    }
    errors
}

fn container_errors(spec: &Value, path: &str) -> Vec<FieldError> {
    let containers = spec["containers"].items();
    if containers.is_empty() {
        return vec![FieldError::required(&format!("{path}.containers"), "")];
    }
    let mut errors = Vec::new();
    for (index, container) in containers.iter().enumerate() {
        for field in ["name", "image"] {
            if container[field].text().is_empty() {
                errors.push(FieldError::required(&format!("{path}.containers[{index}].{field}"), ""));
            }
        }
    }
    errors
}

fn pdb_errors(spec: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if !spec["minAvailable"].is_null() && !spec["maxUnavailable"].is_null() {
        errors.push(FieldError::invalid("spec", spec, "minAvailable and maxUnavailable cannot be both set"));
    }

    for field in ["minAvailable", "maxUnavailable"] {
        let message = match &spec[field] {
            Value::String(text) => match text.strip_suffix('%').and_then(|n| n.parse::<u32>().ok()) {
                None => INVALID_PERCENT_MESSAGE,
                Some(101..) => "must not be greater than 100%",
                Some(_) => continue,
            },
            count if count.int() < 0 => NEGATIVE_MESSAGE,
            _ => continue,
        };
        errors.push(FieldError::invalid(&format!("spec.{field}"), &spec[field], message));
    }
    errors
}

/// Returns an error if a ConfigMap exceeds 1 MiB. `binaryData` counts by its decoded size.
fn config_map_size_error(object: &Value) -> Option<FieldError> {
    let length = |field: &str| -> usize {
        let texts = object[field].fields();
        texts.filter_map(|(_, text)| text.as_str()).map(str::len).sum()
    };
    let is_too_long = length("data") + length("binaryData") / 4 * 3 > 1 << 20;
    is_too_long
        .then(|| FieldError::new("FieldValueTooLong", "[]", "Too long: may not be more than 1048576 bytes"))
}

/// Validates an object that is about to be created. Fails with 422 if it is invalid.
pub(super) fn validate_create(resource: &Resource, object: &Value) -> Result<(), Status> {
    let name = meta::name(object);
    let mut errors = name_errors(resource, name, meta::text(object, "generateName"));
    errors.extend(kind_errors(resource, object));
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid(resource, name, &errors)) }
}

fn kind_errors(resource: &Resource, object: &Value) -> Vec<FieldError> {
    match resource.kind {
        _ if resource.is_custom() => Vec::new(),
        "Pod" => container_errors(&object["spec"], "spec"),
        "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" => template_errors(object),
        "Job" => container_errors(&object["spec"]["template"]["spec"], "spec.template.spec"),
        "PodDisruptionBudget" => pdb_errors(&object["spec"]),
        "ConfigMap" => config_map_size_error(object).into_iter().collect(),
        "Event" => event_namespace_error(object).into_iter().collect(),
        _ => Vec::new(),
    }
}

fn event_namespace_error(event: &Value) -> Option<FieldError> {
    let involved = event["involvedObject"]["namespace"].text();
    let own = meta::namespace(event);
    let is_valid =
        if involved.is_empty() { matches!(own, "default" | "kube-system") } else { involved == own };
    let message = "does not match event.namespace";
    (!is_valid).then(|| FieldError::invalid("involvedObject.namespace", &json!(involved), message))
}

/// Returns `true` if an update must specify a resource version (`AllowUnconditionalUpdate` is false).
pub(super) fn requires_resource_version(resource: &Resource) -> bool {
    [&LEASES, &POD_DISRUPTION_BUDGETS, &VOLUME_ATTACHMENTS].contains(&resource)
}

/// Returns `true` if updating a missing object creates it (`AllowCreateOnUpdate`).
pub(super) fn allows_create_on_update(resource: &Resource) -> bool {
    [&LEASES, &EVENTS].contains(&resource) || resource.plural == "endpoints"
}

/// Validates an update. Fails with 422 if it changes an immutable field or the result is invalid.
pub(super) fn validate_update(resource: &Resource, old: &Value, new: &Value) -> Result<(), Status> {
    let name = meta::name(old);
    let mut errors = kind_errors(resource, new);
    if meta::is_deleting(old) {
        let existing = meta::finalizers(old);
        let added: Vec<&str> = meta::finalizers(new).into_iter().filter(|f| !existing.contains(f)).collect();
        if !added.is_empty() {
            let message = format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
                added.iter().map(|f| format!("{f:?}")).collect::<Vec<_>>().join(", ")
            );
            errors.push(FieldError::forbidden("metadata.finalizers", &message));
        }
    }

    let has_selector = [&DEPLOYMENTS, &REPLICA_SETS, &DAEMON_SETS, &JOBS].contains(&resource);
    if has_selector && old["spec"]["selector"] != new["spec"]["selector"] {
        errors.push(FieldError::invalid("spec.selector", &new["spec"]["selector"], "field is immutable"));
    }

    if *resource == STATEFUL_SETS && !is_equal_ignoring(&old["spec"], &new["spec"], STATEFUL_SET_MUTABLE) {
        errors.push(FieldError::forbidden(
            "spec",
            "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', \
             'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden",
        ));
    }

    if *resource == PODS && !is_pod_update_allowed(&old["spec"], &new["spec"]) {
        errors.push(FieldError::forbidden(
            "spec",
            "pod updates may not change fields other than `spec.containers[*].image`,\
             `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to \
             existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously \
             negative)",
        ));
    }
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid(resource, name, &errors)) }
}

const STATEFUL_SET_MUTABLE: &[&str] = &[
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "minReadySeconds",
    "persistentVolumeClaimRetentionPolicy",
];

fn is_equal_ignoring(old: &Value, new: &Value, mutable: &[&str]) -> bool {
    let is_immutable = |(field, _): &(&String, &Value)| !mutable.contains(&field.as_str());
    old.fields().filter(is_immutable).eq(new.fields().filter(is_immutable))
}

fn is_pod_update_allowed(old: &Value, new: &Value) -> bool {
    let without_images = |spec: &Value| {
        let mut spec = spec.clone();
        for list in ["containers", "initContainers"] {
            for container in spec[list].items_mut() {
                container["image"] = Value::Null;
            }
        }
        spec
    };

    let kept =
        old["tolerations"].items().iter().all(|toleration| new["tolerations"].items().contains(toleration));
    kept && is_equal_ignoring(
        &without_images(old),
        &without_images(new),
        &["activeDeadlineSeconds", "tolerations"],
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_object_names() {
        for good in ["a", "a.b-c.1", "0a"] {
            assert!(name_errors(&PODS, good, "").is_empty(), "{good}");
        }
        for bad in ["A", "a..b", "-a", "a_b"] {
            assert!(!name_errors(&PODS, bad, "").is_empty(), "{bad}");
        }
        assert!(!name_errors(&NAMESPACES, "a.b", "").is_empty());
        assert_eq!(name_errors(&PODS, "", "")[0].reason, "FieldValueRequired");
        assert!(name_errors(&PODS, "", "x-").is_empty());
    }

    #[test]
    fn limits_config_map_to_one_mebibyte() {
        let with_length = |length| json!({ "binaryData": { "a": "A".repeat(length) } });
        assert!(config_map_size_error(&with_length(1 << 20)).is_none());
        assert!(config_map_size_error(&with_length(1 << 21)).is_some());
    }

    #[test]
    fn validates_pdb_bounds() {
        assert!(pdb_errors(&json!({ "minAvailable": 1 })).is_empty());
        assert!(pdb_errors(&json!({ "maxUnavailable": "30%" })).is_empty());
        assert!(!pdb_errors(&json!({ "maxUnavailable": "130%" })).is_empty());
        assert!(!pdb_errors(&json!({ "maxUnavailable": 1, "minAvailable": 1 })).is_empty());
        assert!(!pdb_errors(&json!({ "minAvailable": -1 })).is_empty());
    }

    #[test]
    fn pod_update_may_change_image_but_not_node() {
        let old = json!({ "containers": [{ "name": "a", "image": "1" }], "nodeName": "n" });
        let mut image = old.clone();
        image["containers"][0]["image"] = json!("2");
        assert!(is_pod_update_allowed(&old, &image));
        let mut moved = old.clone();
        moved["nodeName"] = json!("m");
        assert!(!is_pod_update_allowed(&old, &moved));
    }
}
