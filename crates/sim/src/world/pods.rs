//! Builds pods from templates and writes their status at each stage of the lifecycle.

use std::time::Duration;

use serde_json::{Value, json};

use super::context::{Context, owner_reference};
use super::read::{Key, annotation, items, name, namespace, set_condition, text, uid};
use crate::store::resources::{PRIORITY_CLASSES, Resource};
use crate::{JsonExt, Span};

/// The prefix of the annotations that control a pod's simulated behavior: `start`, `ready`, `stop` and `runs`
/// (durations), `crash`, `unpullable` and `unmountable` (`true`), and `restarts` (the initial count).
pub const BEHAVIOUR: &str = "sim.pitstop.dev/";

/// The annotation that requests a move by the pod's operator. Its value is one of the strategies in
/// `api::webhook`.
pub const MOVE: &str = "sim.pitstop.dev/move";
/// The annotation that sets how long the move takes.
pub const MOVE_DURATION: &str = "sim.pitstop.dev/takes";

/// The annotation with the log lines that the pod's containers cycle through.
pub const LOG: &str = "sim.pitstop.dev/log";

/// Returns the duration that the pod's annotations set for `stage`, if any.
pub fn annotated_duration(pod: &Value, stage: &str) -> Option<Duration> {
    Span::parse(annotation(pod, &format!("{BEHAVIOUR}{stage}"))).map(Duration::from)
}

/// Formats a pod as the kubelet's messages do: `NAME_NAMESPACE(UID)`.
pub fn kubelet_name(pod: &Value) -> String {
    format!("{}_{}({})", name(pod), namespace(pod), uid(pod))
}

/// Returns whether the pod is annotated to crash-loop.
pub fn is_crash_looping(pod: &Value) -> bool {
    annotation(pod, &format!("{BEHAVIOUR}crash")) == "true"
}

/// Builds a pod from the template of `owner`. A `name` that ends in `-` is used as `generateName`.
pub fn from_template(context: &Context, resource: &Resource, owner: &Value, name: &str) -> Value {
    let template = &owner["spec"]["template"];
    let mut metadata = json!({
        "namespace": owner["metadata"]["namespace"], "ownerReferences": owner_reference(resource, owner),
    });
    metadata[if name.ends_with('-') { "generateName" } else { "name" }] = name.into();

    for field in ["labels", "annotations", "finalizers"] {
        if !template["metadata"][field].is_null() {
            metadata[field] = template["metadata"][field].clone();
        }
    }

    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"],
        "status": { "phase": "Pending", "qosClass": "BestEffort" },
    });
    apply_defaults(context, &mut pod["spec"]);
    pod
}

/// Applies the defaults that the API server and its admission plugins would set.
pub fn apply_defaults(context: &Context, spec: &mut Value) {
    for (field, value) in [
        ("restartPolicy", json!("Always")),
        ("terminationGracePeriodSeconds", json!(30)),
        ("dnsPolicy", json!("ClusterFirst")),
        ("schedulerName", json!("default-scheduler")),
        ("serviceAccountName", json!("default")),
        ("serviceAccount", json!("default")),
        ("enableServiceLinks", json!(true)),
        ("preemptionPolicy", json!("PreemptLowerPriority")),
        ("securityContext", json!({})),
    ] {
        if spec[field].is_null() {
            spec[field] = value;
        }
    }

    let class = spec["priorityClassName"].text();
    if spec["priority"].is_null() {
        let found = context.get(&PRIORITY_CLASSES, &Key::cluster(class));
        spec["priority"] = found.map_or(0.into(), |class| class["value"].clone());
    }

    for condition in ["not-ready", "unreachable"] {
        let key = format!("node.kubernetes.io/{condition}");
        let taint = json!({ "key": key, "effect": "NoExecute" });
        if !super::select::tolerates(items(spec, "/tolerations"), &taint) {
            let toleration =
                json!({ "key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300 });
            spec["tolerations"].push_item(toleration);
        }
    }
}

/// Sets the pod's phase to Running, with its containers started but not yet Ready.
pub fn set_running(pod: &mut Value, host: &str, address: &str, now: &str) {
    let mut statuses =
        container_statuses(pod, restart_count(pod), &json!({ "running": { "startedAt": now } }));
    for (index, status) in statuses.iter_mut().enumerate() {
        status["started"] = true.into();
        if let Some(previous) = items(pod, "/status/containerStatuses").get(index) {
            status["lastState"] = previous["lastState"].clone();
        }
    }

    pod["status"]["containerStatuses"] = statuses.into();
    set_addresses(pod, host, address);
    let status = &mut pod["status"];
    status["phase"] = "Running".into();

    if status["startTime"].is_null() {
        status["startTime"] = now.into();
    }
    for kind in ["PodReadyToStartContainers", "Initialized", "PodScheduled"] {
        set_condition(pod, json!({ "type": kind, "status": "True" }), now);
    }
    set_ready(pod, false, now);
}

/// Sets the host IP and the pod IP in the pod's status.
pub fn set_addresses(pod: &mut Value, host: &str, address: &str) {
    let status = &mut pod["status"];
    status["hostIP"] = host.into();
    status["hostIPs"] = json!([{ "ip": host }]);
    status["podIP"] = address.into();
    status["podIPs"] = json!([{ "ip": address }]);
}

/// Sets the readiness of the pod and its containers.
pub fn set_ready(pod: &mut Value, is_ready: bool, now: &str) {
    for status in pod["status"]["containerStatuses"].items_mut() {
        status["ready"] = is_ready.into();
    }

    for kind in ["ContainersReady", "Ready"] {
        let mut state = json!({ "type": kind, "status": if is_ready { "True" } else { "False" } });
        if is_ready {
            state["reason"] = Value::Null;
            state["message"] = Value::Null;
        } else {
            let names: Vec<&str> = items(pod, "/spec/containers").iter().map(|c| text(c, "/name")).collect();
            state["reason"] = "ContainersNotReady".into();
            state["message"] = format!("containers with unready status: [{}]", names.join(" ")).into();
        }
        set_condition(pod, state, now);
    }
    drop_nulls(pod);
}

/// Removes null fields from the conditions, since those of a Ready pod have no reason or message.
fn drop_nulls(pod: &mut Value) {
    for condition in pod["status"]["conditions"].items_mut() {
        if let Some(fields) = condition.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
    }
}

/// Marks the containers as killed by a reboot and waiting to be recreated, and increments their restart
/// count.
pub fn set_interrupted(pod: &mut Value, now: &str) {
    let count = restart_count(pod) + 1;
    let terminated = json!({ "terminated": {
        "exitCode": 255, "reason": "Unknown", "startedAt": text(pod, "/status/startTime"), "finishedAt": now } });
    set_waiting(pod, count, &terminated, &json!({ "reason": "ContainerCreating" }));
    set_ready(pod, false, now);
}

/// Returns whether the pod is annotated to fail its image pull.
pub fn is_unpullable(pod: &Value) -> bool {
    annotation(pod, &format!("{BEHAVIOUR}unpullable")) == "true"
}

/// Returns whether the pod is annotated to stay in `ContainerCreating`.
pub fn is_unmountable(pod: &Value) -> bool {
    annotation(pod, &format!("{BEHAVIOUR}unmountable")) == "true"
}

/// Puts the containers in `ImagePullBackOff`.
pub fn set_pull_failed(pod: &mut Value) {
    let message = format!("Back-off pulling image {:?}", text(pod, "/spec/containers/0/image"));
    set_waiting(pod, 0, &json!({}), &json!({ "reason": "ImagePullBackOff", "message": message }));
}

/// Puts the containers in `CrashLoopBackOff` with a restart count of `count`.
pub fn set_crashed(pod: &mut Value, count: i64, back_off: Duration, now: &str) {
    let minutes = back_off.as_secs() / 60;
    let seconds = back_off.as_secs() % 60;
    let duration = if minutes > 0 { format!("{minutes}m{seconds}s") } else { format!("{seconds}s") };
    let container = text(pod, "/spec/containers/0/name");
    let name = kubelet_name(pod);
    let message = format!("back-off {duration} restarting failed container={container} pod={name}");
    let terminated =
        json!({ "terminated": { "exitCode": 1, "reason": "Error", "startedAt": now, "finishedAt": now } });
    set_waiting(pod, count, &terminated, &json!({ "reason": "CrashLoopBackOff", "message": message }));
    set_ready(pod, false, now);
}

fn set_waiting(pod: &mut Value, count: i64, terminated: &Value, waiting: &Value) {
    let mut statuses = container_statuses(pod, count, &json!({ "waiting": waiting }));
    for status in &mut statuses {
        status["lastState"] = terminated.clone();
    }
    pod["status"]["containerStatuses"] = statuses.into();
}

/// Marks the containers as terminated and sets the pod's phase to Succeeded or Failed.
pub fn set_terminated(pod: &mut Value, succeeded: bool, now: &str) {
    let count = restart_count(pod);
    let started = text(pod, "/status/startTime").to_owned();
    let (code, reason) = if succeeded { (0, "Completed") } else { (255, "Unknown") };
    let terminated = json!({ "terminated": {
        "exitCode": code, "reason": reason, "startedAt": started, "finishedAt": now } });
    pod["status"]["containerStatuses"] = container_statuses(pod, count, &terminated).into();
    set_ready(pod, false, now);
    pod["status"]["phase"] = if succeeded { "Succeeded" } else { "Failed" }.into();
    for state in pod["status"]["conditions"].items_mut() {
        if succeeded && matches!(text(state, "/type"), "Ready" | "ContainersReady") {
            state["reason"] = "PodCompleted".into();
        }
    }
}

/// Returns the highest restart count among the containers, or the `restarts` annotation if they have no
/// status yet.
pub fn restart_count(pod: &Value) -> i64 {
    let statuses = items(pod, "/status/containerStatuses").iter();
    let highest = statuses.filter_map(|status| status["restartCount"].as_i64()).max();
    highest.unwrap_or_else(|| annotation(pod, &format!("{BEHAVIOUR}restarts")).parse().unwrap_or_default())
}

fn container_statuses(pod: &Value, restarts: i64, state: &Value) -> Vec<Value> {
    items(pod, "/spec/containers")
        .iter()
        .map(|container| container_status(container, restarts, state))
        .collect()
}

fn container_status(container: &Value, restarts: i64, state: &Value) -> Value {
    let image = text(container, "/image");
    let id = format!("{:08x}", super::read::fingerprint(&format!("{image}{restarts}")));
    json!({
        "name": container["name"], "image": image, "imageID": format!("{image}@sha256:{}", id.repeat(8)),
        "containerID": format!("containerd://{}", id.repeat(8)),
        "ready": false, "started": false, "restartCount": restarts, "state": state, "lastState": {},
    })
}
