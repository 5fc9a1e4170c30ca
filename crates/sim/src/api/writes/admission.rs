//! Defaulting and admission of new objects.

use serde_json::{Map, Value, json};

use crate::api::Api;
use crate::api::request::Target;
use crate::store::meta;
use crate::store::resources::{NAMESPACES, PRIORITY_CLASSES};
use crate::{JsonExt, Resource, Status, Store};

/// Rejects creation in a namespace that does not exist (404) or is terminating (403).
pub(in crate::api) fn check_namespace(
    api: &Api,
    target: &Target,
    namespace: &str,
    name: &str,
) -> Result<(), Status> {
    let found = api.store.get(&NAMESPACES, "", namespace);
    let found = found.ok_or_else(|| Status::not_found(&NAMESPACES, namespace))?;
    if !meta::is_deleting(&found) && found["status"]["phase"] != "Terminating" {
        return Ok(());
    }
    let message =
        format!("unable to create new content in namespace {namespace} because it is being terminated");
    Err(Status::forbidden(target.served, name, &message).with_cause(
        "NamespaceTerminating",
        &format!("namespace {namespace} is being terminated"),
        Some("metadata.namespace"),
    ))
}

/// Applies the API server's defaults and mutating admission plugins to a new object.
pub(super) fn apply_defaults(store: &Store, resource: &Resource, object: &mut Value) -> Result<(), Status> {
    if resource.is_custom() {
        return Ok(());
    }

    match resource.kind {
        "Pod" => default_pod(store, object)?,
        "Namespace" => default_namespace(object),
        "Service" => default_service(object),
        "PriorityClass" => fill_missing(object, &json!({ "preemptionPolicy": "PreemptLowerPriority" })),
        "Job" => default_job(object),
        kind => {
            if let Some(defaults) = spec_defaults(kind) {
                fill_missing(&mut object["spec"], &defaults);
            }
        }
    }

    if let Some(template) = object.pointer_mut("/spec/template/spec").filter(|spec| spec.is_object()) {
        default_pod_spec(template);
    }
    Ok(())
}

fn spec_defaults(kind: &str) -> Option<Value> {
    Some(match kind {
        "HorizontalPodAutoscaler" => json!({ "minReplicas": 1 }),
        "Deployment" => json!({
            "replicas": 1, "revisionHistoryLimit": 10, "progressDeadlineSeconds": 600,
            "strategy": { "type": "RollingUpdate", "rollingUpdate": { "maxSurge": "25%", "maxUnavailable": "25%" } },
        }),
        "ReplicaSet" => json!({ "replicas": 1 }),
        "StatefulSet" => json!({
            "replicas": 1, "revisionHistoryLimit": 10, "podManagementPolicy": "OrderedReady",
            "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "partition": 0 } },
            "persistentVolumeClaimRetentionPolicy": { "whenDeleted": "Retain", "whenScaled": "Retain" },
        }),
        "DaemonSet" => json!({
            "revisionHistoryLimit": 10,
            "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "maxSurge": 0, "maxUnavailable": 1 } },
        }),
        "CronJob" => json!({
            "concurrencyPolicy": "Allow", "suspend": false, "successfulJobsHistoryLimit": 3,
            "failedJobsHistoryLimit": 1,
        }),
        _ => return None,
    })
}

/// Removes the empty fields that the API server's `omitempty` types would drop.
pub(super) fn omit_empty(object: &mut Value) {
    let is_empty = |value: &Value| value.is_blank() || *value == false;
    for (part, fields) in [
        ("metadata", ["labels", "annotations", "finalizers", "ownerReferences"].as_slice()),
        ("spec", ["taints", "unschedulable", "nodeSelector", "tolerations"].as_slice()),
    ] {
        if let Some(map) = object.get_mut(part).and_then(Value::as_object_mut) {
            map.retain(|field, value| !fields.contains(&field.as_str()) || !is_empty(value));
        }
    }
}

/// Copies each field of `defaults` that is missing or null in `object`.
fn fill_missing(object: &mut Value, defaults: &Value) {
    let map = object.ensure_object();
    for (name, value) in defaults.fields() {
        if map.get(name).is_none_or(Value::is_null) {
            map.insert(name.clone(), value.clone());
        }
    }
}

fn default_namespace(object: &mut Value) {
    let name = meta::name(object).to_owned();
    object["metadata"]["labels"]["kubernetes.io/metadata.name"] = json!(name);
    fill_missing(&mut object["spec"], &json!({ "finalizers": ["kubernetes"] }));
    object["status"] = json!({ "phase": "Active" });
}

fn default_service(object: &mut Value) {
    let defaults = json!({
        "type": "ClusterIP", "sessionAffinity": "None", "internalTrafficPolicy": "Cluster",
        "ipFamilies": ["IPv4"], "ipFamilyPolicy": "SingleStack",
    });
    fill_missing(&mut object["spec"], &defaults);
    for port in object["spec"]["ports"].items_mut() {
        let number = port["port"].clone();
        fill_missing(port, &json!({ "protocol": "TCP", "targetPort": number }));
    }
    object["status"] = json!({ "loadBalancer": {} });
}

fn default_job(object: &mut Value) {
    let defaults = json!({
        "parallelism": 1, "completions": 1, "backoffLimit": 6, "completionMode": "NonIndexed", "suspend": false,
        "manualSelector": false, "podReplacementPolicy": "TerminatingOrFailed",
    });
    fill_missing(&mut object["spec"], &defaults);

    let uid = meta::uid(object).to_owned();
    let name = meta::name(object).to_owned();
    let selector = json!({ "matchLabels": { "batch.kubernetes.io/controller-uid": uid } });
    fill_missing(&mut object["spec"], &json!({ "selector": selector }));

    let labels = json!({
        "batch.kubernetes.io/controller-uid": uid, "controller-uid": uid,
        "batch.kubernetes.io/job-name": name, "job-name": name,
    });
    fill_missing(&mut object["spec"]["template"]["metadata"]["labels"], &labels);
}

fn default_pod_spec(spec: &mut Value) {
    let service_account = spec["serviceAccountName"].text().to_owned();
    let defaults = json!({
        "restartPolicy": "Always", "terminationGracePeriodSeconds": 30, "dnsPolicy": "ClusterFirst",
        "schedulerName": "default-scheduler", "securityContext": {},
    });
    fill_missing(spec, &defaults);
    if !service_account.is_empty() {
        spec["serviceAccount"] = json!(service_account);
    }

    for list in ["containers", "initContainers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let latest = image_is_latest(container["image"].text());
            let pull = if latest { "Always" } else { "IfNotPresent" };
            let defaults = json!({
                "imagePullPolicy": pull, "resources": {}, "terminationMessagePath": "/dev/termination-log",
                "terminationMessagePolicy": "File",
            });
            fill_missing(container, &defaults);
        }
    }
}

fn image_is_latest(image: &str) -> bool {
    let last = image.rsplit('/').next().unwrap_or_default();
    !image.contains('@') && last.split_once(':').is_none_or(|(_, tag)| tag == "latest")
}

/// Applies pod defaults and the `ServiceAccount`, `Priority` and `DefaultTolerationSeconds` plugins.
fn default_pod(store: &Store, object: &mut Value) -> Result<(), Status> {
    let name = meta::name(object).to_owned();
    let mut spec = object["spec"].take();
    fill_missing(&mut spec, &json!({ "serviceAccountName": "default", "enableServiceLinks": true }));
    default_pod_spec(&mut spec);
    let priority = resolve_priority(store, &spec, &name)?;
    fill_missing(&mut spec, &priority);
    add_default_tolerations(&mut spec);
    object["status"] = json!({ "phase": "Pending", "qosClass": qos_class(&spec) });
    object["spec"] = spec;
    Ok(())
}

fn resolve_priority(store: &Store, spec: &Value, pod: &str) -> Result<Value, Status> {
    let class = spec["priorityClassName"].text();
    let found = match class {
        "" => store.list(&PRIORITY_CLASSES, None).into_iter().find(|c| c["globalDefault"] == true),
        name => store.get(&PRIORITY_CLASSES, "", name),
    };

    match (found, class) {
        (Some(class), _) => Ok(json!({
            "priority": class["value"], "priorityClassName": meta::name(&class),
            "preemptionPolicy": class["preemptionPolicy"].as_str().unwrap_or("PreemptLowerPriority"),
        })),
        (None, "") => Ok(json!({ "priority": 0, "preemptionPolicy": "PreemptLowerPriority" })),
        // These two classes are built into every real cluster.
        (None, "system-cluster-critical") => Ok(json!({ "priority": 2_000_000_000 })),
        (None, "system-node-critical") => Ok(json!({ "priority": 2_000_001_000 })),
        (None, missing) => {
            let message = format!("no PriorityClass with name {missing} was found");
            Err(Status::forbidden(&crate::store::resources::PODS, pod, &message))
        }
    }
}

fn add_default_tolerations(spec: &mut Value) {
    for key in ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"] {
        let tolerated = spec["tolerations"].items().iter().any(|t| {
            let any_key = t["key"].text().is_empty() && t["operator"] == "Exists";
            let effect = t["effect"].text();
            (any_key || t["key"] == key) && (effect.is_empty() || effect == "NoExecute")
        });
        if !tolerated {
            let toleration =
                json!({ "key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300 });
            spec["tolerations"].push_item(toleration);
        }
    }
}

/// Computes a pod's `qosClass`, like `qos.ComputePodQOS`.
pub(super) fn qos_class(spec: &Value) -> &'static str {
    let containers: Vec<&Value> =
        spec["containers"].items().iter().chain(spec["initContainers"].items()).collect();
    let amounts = |container: &Value, side: &str| -> Map<String, Value> {
        let mut map = container["resources"][side].as_object().cloned().unwrap_or_default();
        map.retain(|name, amount| matches!(name.as_str(), "cpu" | "memory") && *amount != "0");
        map
    };
    if containers.iter().all(|c| amounts(c, "requests").is_empty() && amounts(c, "limits").is_empty()) {
        return "BestEffort";
    }

    let guaranteed = containers.iter().all(|c| {
        let requests = amounts(c, "requests");
        let limits = amounts(c, "limits");
        limits.len() == 2 && requests.iter().all(|(name, amount)| limits.get(name) == Some(amount))
    });
    if guaranteed { "Guaranteed" } else { "Burstable" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::resources::PODS;

    #[test]
    fn applies_pod_defaults() {
        let store = Store::new();
        let mut pod = json!({ "metadata": { "name": "x" }, "spec": { "containers": [{ "name": "a", "image": "b:1" }] } });
        apply_defaults(&store, &PODS, &mut pod).unwrap();
        assert_eq!(pod["spec"]["terminationGracePeriodSeconds"], 30);
        assert_eq!(pod["spec"]["tolerations"].as_array().unwrap().len(), 2);
        assert_eq!(pod["spec"]["containers"][0]["imagePullPolicy"], "IfNotPresent");
        assert_eq!(pod["status"], json!({ "phase": "Pending", "qosClass": "BestEffort" }));
        assert_eq!(pod["spec"]["priority"], 0);
    }

    #[test]
    fn resolves_priority_from_class() {
        let store = Store::new();
        store.create(&PRIORITY_CLASSES, json!({ "metadata": { "name": "high" }, "value": 7 })).unwrap();
        let priority_of = |class: &str| {
            let mut pod = json!({ "metadata": { "name": "x" }, "spec": { "priorityClassName": class } });
            apply_defaults(&store, &PODS, &mut pod).map(|()| pod["spec"]["priority"].clone())
        };
        assert_eq!(priority_of("high"), Ok(json!(7)));
        assert_eq!(priority_of("system-node-critical"), Ok(json!(2_000_001_000)));
        assert_eq!(priority_of("none").unwrap_err().code, 403);
    }

    #[test]
    fn computes_qos_class() {
        let spec = |resources: Value| json!({ "containers": [{ "resources": resources }] });
        assert_eq!(qos_class(&spec(json!({}))), "BestEffort");
        assert_eq!(qos_class(&spec(json!({ "requests": { "cpu": "1" } }))), "Burstable");
        assert_eq!(qos_class(&spec(json!({ "limits": { "cpu": "1", "memory": "1Gi" } }))), "Guaranteed");
    }
}
