//! Table rows for Deployments, ReplicaSets, StatefulSets, DaemonSets, Jobs, CronJobs and ControllerRevisions.

use jiff::Timestamp;
use serde_json::Value;

use super::{
    Cell, age, boolean, format_age, format_duration, format_labels, integer, name, or_none, string, text_or,
};
use crate::JsonExt;
use crate::api::selector::format_label_selector;
use crate::store::{clock, meta};
use crate::world::read::{controller_of, has_condition};

/// Builds a workload's row: its name, `cells`, its age, and the containers, images and selector in `spec`.
fn workload_row(object: &Value, spec: &Value, now: Timestamp, cells: Vec<Cell>) -> Vec<Cell> {
    let containers = spec["template"]["spec"]["containers"].items();
    let joined =
        |field: &str| containers.iter().filter_map(|c| c[field].as_str()).collect::<Vec<_>>().join(",");
    let rest = [
        age(object, now),
        string("Containers", joined("name")).wide(),
        string("Images", joined("image")).wide(),
        string("Selector", or_none(format_label_selector(&spec["selector"]))).wide(),
    ];
    std::iter::once(name(object)).chain(cells).chain(rest).collect()
}

fn ready_replicas(object: &Value) -> Cell {
    string(
        "Ready",
        format!("{}/{}", object["status"]["readyReplicas"].int(), object["spec"]["replicas"].int()),
    )
}

pub(super) fn deployment(object: &Value, now: Timestamp) -> Vec<Cell> {
    let cells = vec![
        ready_replicas(object),
        string("Up-to-date", object["status"]["updatedReplicas"].int()),
        string("Available", object["status"]["availableReplicas"].int()),
    ];
    workload_row(object, &object["spec"], now, cells)
}

pub(super) fn replica_set(object: &Value, now: Timestamp) -> Vec<Cell> {
    let cells = vec![
        integer("Desired", object["spec"]["replicas"].int()),
        integer("Current", object["status"]["replicas"].int()),
        integer("Ready", object["status"]["readyReplicas"].int()),
    ];
    workload_row(object, &object["spec"], now, cells)
}

pub(super) fn stateful_set(object: &Value, now: Timestamp) -> Vec<Cell> {
    let mut row = workload_row(object, &object["spec"], now, vec![ready_replicas(object)]);
    row.retain(|cell| cell.column != "Selector");
    row
}

pub(super) fn daemon_set(object: &Value, now: Timestamp) -> Vec<Cell> {
    let spec = &object["spec"];
    let status = &object["status"];
    let cells = vec![
        integer("Desired", status["desiredNumberScheduled"].int()),
        integer("Current", status["currentNumberScheduled"].int()),
        integer("Ready", status["numberReady"].int()),
        integer("Up-to-date", status["updatedNumberScheduled"].int()),
        integer("Available", status["numberAvailable"].int()),
        string("Node Selector", format_labels(&spec["template"]["spec"]["nodeSelector"])),
    ];
    workload_row(object, spec, now, cells)
}

pub(super) fn job(object: &Value, now: Timestamp) -> Vec<Cell> {
    let spec = &object["spec"];
    let status = &object["status"];
    let has = |kind| has_condition(object, kind);
    let state = match () {
        () if has("Complete") => "Complete",
        () if has("Failed") => "Failed",
        () if meta::is_deleting(object) => "Terminating",
        () if has("Suspended") => "Suspended",
        () if has("FailureTarget") => "FailureTarget",
        () if has("SuccessCriteriaMet") => "SuccessCriteriaMet",
        () => "Running",
    };

    let succeeded = status["succeeded"].int();
    let completions = match (spec["completions"].as_i64(), spec["parallelism"].int()) {
        (Some(desired), _) => format!("{succeeded}/{desired}"),
        (None, parallel) if parallel > 1 => format!("{succeeded}/1 of {parallel}"),
        (None, _) => format!("{succeeded}/1"),
    };

    let time = |field: &str| clock::parse(status[field].text());
    let elapsed = time("startTime").map(|start| time("completionTime").unwrap_or(now).duration_since(start));
    let duration = elapsed.map(|elapsed| format_duration(elapsed.as_secs())).unwrap_or_default();
    let cells =
        vec![string("Status", state), string("Completions", completions), string("Duration", duration)];
    workload_row(object, spec, now, cells)
}

pub(super) fn cron_job(object: &Value, now: Timestamp) -> Vec<Cell> {
    let spec = &object["spec"];
    let last = &object["status"]["lastScheduleTime"];
    let cells = vec![
        string("Schedule", spec["schedule"].text()),
        string("Timezone", text_or(&spec["timeZone"], "<none>")),
        boolean("Suspend", if spec["suspend"] == true { "True" } else { "False" }),
        integer("Active", object["status"]["active"].items().len()),
        string("Last Schedule", if last.is_null() { "<none>".to_owned() } else { format_age(last, now) }),
    ];
    workload_row(object, &spec["jobTemplate"]["spec"], now, cells)
}

pub(super) fn revision(object: &Value, now: Timestamp) -> Vec<Cell> {
    let describe =
        |owner: &Value| format!("{}.apps/{}", owner["kind"].text().to_lowercase(), owner["name"].text());
    let owner = or_none(controller_of(object).map(describe).unwrap_or_default());
    let revision = object["revision"].int();
    vec![name(object), string("Controller", owner), string("Revision", revision), age(object, now)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::table::values;
    use serde_json::json;

    #[test]
    fn workload_rows_show_counts_and_status() {
        let object = json!({
            "metadata": { "name": "web" },
            "spec": { "replicas": 3, "selector": { "matchLabels": { "app": "web" } },
                "template": { "spec": { "containers": [{ "name": "a", "image": "b" }] } } },
            "status": { "readyReplicas": 2, "updatedReplicas": 3 },
        });
        let cells = values(deployment(&object, Timestamp::UNIX_EPOCH));
        assert_eq!(cells[1], "2/3");
        assert_eq!(cells[2], 3);
        assert_eq!(cells[7], "app=web");
        assert_eq!(job(&json!({ "spec": { "completions": 1 } }), Timestamp::UNIX_EPOCH)[1].value, "Running");
    }
}
