//! Table rows for pods. The status column follows the API server's `printPod`.

use jiff::Timestamp;
use serde_json::Value;

use super::{Cell, age, format_duration, name, string, text_or};
use crate::JsonExt;
use crate::store::{clock, meta};
use crate::world::read::{condition, has_condition, is_ready};

/// A pod's status, aggregated over its containers.
struct PodSummary {
    /// The value of the Status column.
    reason: String,
    /// The number of ready containers.
    ready: usize,
    restarts: i64,
    /// The time of the most recent container restart, if any.
    last_restart: Option<Timestamp>,
}

fn restart_time(status: &Value) -> Option<Timestamp> {
    status["lastState"]["terminated"]["finishedAt"].as_str().and_then(clock::parse)
}

fn termination_reason(prefix: &str, terminated: &Value) -> String {
    if let Some(reason) = terminated["reason"].as_str().filter(|reason| !reason.is_empty()) {
        return format!("{prefix}{reason}");
    }
    match terminated["signal"].as_i64() {
        Some(signal) if signal != 0 => format!("{prefix}Signal:{signal}"),
        _ => format!("{prefix}ExitCode:{}", terminated["exitCode"].int()),
    }
}

/// Updates `summary` from the init containers and returns `true` if the pod is still initializing.
fn summarize_init_containers(pod: &Value, summary: &mut PodSummary) -> bool {
    let containers = pod["spec"]["initContainers"].items();
    for (index, status) in pod["status"]["initContainerStatuses"].items().iter().enumerate() {
        summary.restarts += status["restartCount"].int();
        let state = &status["state"];
        let sidecar =
            containers.iter().any(|c| c["name"] == status["name"] && c["restartPolicy"] == "Always");
        if state["terminated"]["exitCode"] == 0 || (sidecar && status["started"] == true) {
            continue;
        }

        let waiting = state["waiting"]["reason"].text();
        summary.reason = if state["terminated"].is_object() {
            termination_reason("Init:", &state["terminated"])
        } else if !waiting.is_empty() && waiting != "PodInitializing" {
            format!("Init:{waiting}")
        } else {
            format!("Init:{index}/{}", containers.len())
        };
        return true;
    }
    false
}

fn summarize_containers(pod: &Value, summary: &mut PodSummary) {
    summary.restarts = 0;
    let mut has_running = false;
    for status in pod["status"]["containerStatuses"].items().iter().rev() {
        summary.restarts += status["restartCount"].int();
        summary.last_restart = summary.last_restart.max(restart_time(status));
        let state = &status["state"];
        if let Some(reason) = state["waiting"]["reason"].as_str().filter(|reason| !reason.is_empty()) {
            reason.clone_into(&mut summary.reason);
        } else if state["terminated"].is_object() {
            summary.reason = termination_reason("", &state["terminated"]);
        } else if status["ready"] == true && state["running"].is_object() {
            has_running = true;
            summary.ready += 1;
        }
    }

    if summary.reason == "Completed" && has_running {
        if is_ready(pod) { "Running" } else { "NotReady" }.clone_into(&mut summary.reason);
    }
}

fn summarize_pod(pod: &Value) -> PodSummary {
    let phase = pod["status"]["phase"].text();
    let pod_reason = pod["status"]["reason"].text();
    let reason = if pod_reason.is_empty() { phase } else { pod_reason }.to_owned();
    let mut summary = PodSummary { reason, ready: 0, restarts: 0, last_restart: None };
    if condition(pod, "PodScheduled").is_some_and(|scheduled| scheduled["reason"] == "SchedulingGated") {
        "SchedulingGated".clone_into(&mut summary.reason);
    }
    if !summarize_init_containers(pod, &mut summary) {
        summarize_containers(pod, &mut summary);
    }

    if meta::is_deleting(pod) {
        if pod_reason == "NodeLost" {
            "Unknown".clone_into(&mut summary.reason);
        } else if !matches!(phase, "Succeeded" | "Failed") {
            "Terminating".clone_into(&mut summary.reason);
        }
    }
    summary
}

/// Renders the cells of a pod's row.
pub(super) fn cells(pod: &Value, now: Timestamp) -> Vec<Cell> {
    let PodSummary { reason, ready, restarts, last_restart } = summarize_pod(pod);
    let restarts = match last_restart.filter(|_| restarts > 0) {
        Some(at) => format!("{restarts} ({} ago)", format_duration(now.duration_since(at).as_secs())),
        None => restarts.to_string(),
    };

    let gates = pod["spec"]["readinessGates"].items();
    let passed = gates.iter().filter(|gate| has_condition(pod, gate["conditionType"].text())).count();
    let gates = if gates.is_empty() { "<none>".to_owned() } else { format!("{passed}/{}", gates.len()) };
    vec![
        name(pod),
        string("Ready", format!("{ready}/{}", pod["spec"]["containers"].items().len())),
        string("Status", reason),
        string("Restarts", restarts),
        age(pod, now),
        string("IP", text_or(&pod["status"]["podIP"], "<none>")).wide(),
        string("Node", text_or(&pod["spec"]["nodeName"], "<none>")).wide(),
        string("Nominated Node", text_or(&pod["status"]["nominatedNodeName"], "<none>")).wide(),
        string("Readiness Gates", gates).wide(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::table::values;
    use serde_json::json;

    fn ready_and_status(pod: &Value) -> (String, String) {
        let cells = values(cells(pod, Timestamp::UNIX_EPOCH));
        (cells[1].as_str().unwrap().to_owned(), cells[2].as_str().unwrap().to_owned())
    }

    #[test]
    fn status_column_reflects_container_state() {
        let mut pod = json!({
            "metadata": { "name": "x" }, "spec": { "containers": [{ "name": "a" }] },
            "status": { "phase": "Running", "containerStatuses": [
                { "name": "a", "ready": true, "restartCount": 0, "state": { "running": {} } }] },
        });
        assert_eq!(ready_and_status(&pod), ("1/1".into(), "Running".into()));

        pod["status"]["containerStatuses"][0] = json!({ "name": "a", "restartCount": 3, "state": { "waiting": { "reason": "CrashLoopBackOff" } } });
        assert_eq!(ready_and_status(&pod), ("0/1".into(), "CrashLoopBackOff".into()));
        pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert_eq!(ready_and_status(&pod).1, "Terminating");

        let init = json!({
            "spec": { "initContainers": [{ "name": "i" }], "containers": [{}] },
            "status": { "phase": "Pending", "initContainerStatuses": [{ "name": "i", "state": { "running": {} } }] },
        });
        assert_eq!(ready_and_status(&init).1, "Init:0/1");
    }
}
