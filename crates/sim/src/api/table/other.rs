//! Table rows for the remaining API groups: PDBs, leases, autoscalers, volume attachments, priority and
//! storage classes, endpoint slices and CSI nodes.

use jiff::Timestamp;
use serde_json::Value;

use super::{Cell, age, boolean, integer, join_truncated, name, string, text_or};
use crate::JsonExt;

pub(super) fn pdb(object: &Value, now: Timestamp) -> Vec<Cell> {
    let bound = |field: &str| match &object["spec"][field] {
        Value::Null => "N/A".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    vec![
        name(object),
        string("Min Available", bound("minAvailable")),
        string("Max Unavailable", bound("maxUnavailable")),
        integer("Allowed Disruptions", object["status"]["disruptionsAllowed"].int()),
        age(object, now),
    ]
}

pub(super) fn lease(object: &Value, now: Timestamp) -> Vec<Cell> {
    vec![name(object), string("Holder", object["spec"]["holderIdentity"].text()), age(object, now)]
}

/// Formats an HPA's metrics as current and target values, such as `cpu: 10%/80%`. Values of non-resource
/// metrics are shown as `<unknown>`.
fn format_targets(object: &Value) -> String {
    let format_value = |value: &Value| match value["averageUtilization"].as_i64() {
        Some(percent) => format!("{percent}%"),
        None => value["averageValue"].as_str().unwrap_or("<unknown>").to_owned(),
    };
    let format_metric = |metric: &Value| {
        let resource = &metric["resource"];
        let metrics = object["status"]["currentMetrics"].items();
        let current = metrics.iter().find(|c| c["resource"]["name"] == resource["name"]);
        let current = format_value(current.map_or(&Value::Null, |c| &c["resource"]["current"]));
        let label = resource["name"].as_str().unwrap_or("metric");
        format!("{label}: {current}/{}", format_value(&resource["target"]))
    };
    let values: Vec<String> = object["spec"]["metrics"].items().iter().map(format_metric).collect();
    join_truncated(&values, 2, ", ", "<none>")
}

pub(super) fn hpa(object: &Value, now: Timestamp) -> Vec<Cell> {
    let (spec, target) = (&object["spec"], &object["spec"]["scaleTargetRef"]);
    vec![
        name(object),
        string("Reference", format!("{}/{}", target["kind"].text(), target["name"].text())),
        string("Targets", format_targets(object)),
        string("MinPods", spec["minReplicas"].as_i64().map_or("<unset>".to_owned(), |n| n.to_string())),
        string("MaxPods", spec["maxReplicas"].int()),
        string("Replicas", object["status"]["currentReplicas"].int()),
        age(object, now),
    ]
}

pub(super) fn volume_attachment(object: &Value, now: Timestamp) -> Vec<Cell> {
    vec![
        name(object),
        string("Attacher", object["spec"]["attacher"].text()),
        string("PV", object["spec"]["source"]["persistentVolumeName"].text()),
        string("Node", object["spec"]["nodeName"].text()),
        boolean("Attached", object["status"]["attached"] == true),
        age(object, now),
    ]
}

pub(super) fn priority_class(object: &Value, now: Timestamp) -> Vec<Cell> {
    vec![
        name(object),
        integer("Value", object["value"].int()),
        boolean("Global-Default", object["globalDefault"] == true),
        age(object, now),
        string("PreemptionPolicy", text_or(&object["preemptionPolicy"], "PreemptLowerPriority")),
    ]
}

pub(super) fn endpoint_slice(object: &Value, now: Timestamp) -> Vec<Cell> {
    let format_port = |port: &Value| port["port"].as_i64().map_or("*".to_owned(), |port| port.to_string());
    let ports: Vec<String> = object["ports"].items().iter().map(format_port).collect();
    let addresses = object["endpoints"].items().iter().flat_map(|endpoint| endpoint["addresses"].items());
    let addresses: Vec<String> = addresses.filter_map(Value::as_str).map(str::to_owned).collect();
    vec![
        name(object),
        string("AddressType", object["addressType"].text()),
        string("Ports", join_truncated(&ports, 3, ",", "<unset>")),
        string("Endpoints", join_truncated(&addresses, 3, ",", "<unset>")),
        age(object, now),
    ]
}

pub(super) fn storage_class(object: &Value, now: Timestamp) -> Vec<Cell> {
    vec![
        name(object),
        string("Provisioner", object["provisioner"].text()),
        string("ReclaimPolicy", text_or(&object["reclaimPolicy"], "Delete")),
        string("VolumeBindingMode", text_or(&object["volumeBindingMode"], "Immediate")),
        string("AllowVolumeExpansion", object["allowVolumeExpansion"] == true),
        age(object, now),
    ]
}

pub(super) fn csi_node(object: &Value, now: Timestamp) -> Vec<Cell> {
    vec![name(object), integer("Drivers", object["spec"]["drivers"].items().len()), age(object, now)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::table::values;
    use serde_json::json;

    #[test]
    fn pdb_row_shows_bounds_and_allowed_disruptions() {
        let object = json!({ "spec": { "minAvailable": 1 }, "status": { "disruptionsAllowed": 2 } });
        let cells = values(pdb(&object, Timestamp::UNIX_EPOCH));
        assert_eq!(cells[1..4], [json!("1"), json!("N/A"), json!(2)]);
    }

    #[test]
    fn hpa_row_shows_current_and_target_utilization() {
        let object = json!({
            "spec": { "maxReplicas": 5, "metrics": [
                { "type": "Resource", "resource": { "name": "cpu", "target": { "averageUtilization": 80 } } }] },
            "status": { "currentMetrics": [{ "resource": { "name": "cpu", "current": { "averageUtilization": 12 } } }] },
        });
        assert_eq!(format_targets(&object), "cpu: 12%/80%");
    }
}
