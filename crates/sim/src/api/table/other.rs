//! Table rows for the remaining API groups: PDBs, leases, autoscalers, volume attachments, priority and storage
//! classes, endpoint slices and CSI nodes.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{Column, Layout, age, items, number, text_or};
use crate::Resource;
use crate::store::meta;
use crate::store::resources::{
    CSI_NODES, ENDPOINT_SLICES, HORIZONTAL_POD_AUTOSCALERS, LEASES, POD_DISRUPTION_BUDGETS, PRIORITY_CLASSES,
    STORAGE_CLASSES, VOLUME_ATTACHMENTS,
};

/// Returns the table layout of a resource, or `None` if this module does not cover it.
pub(super) fn layout(r: &Resource) -> Option<Layout> {
    let (columns, cells): (&'static [Column], super::CellsFn) = match r {
        r if *r == POD_DISRUPTION_BUDGETS => (PDB_COLUMNS, pdb_cells),
        r if *r == LEASES => (LEASE_COLUMNS, lease_cells),
        r if *r == HORIZONTAL_POD_AUTOSCALERS => (HPA_COLUMNS, hpa_cells),
        r if *r == VOLUME_ATTACHMENTS => (VOLUME_ATTACHMENT_COLUMNS, volume_attachment_cells),
        r if *r == PRIORITY_CLASSES => (PRIORITY_CLASS_COLUMNS, priority_class_cells),
        r if *r == ENDPOINT_SLICES => (ENDPOINT_SLICE_COLUMNS, endpoint_slice_cells),
        r if *r == STORAGE_CLASSES => (STORAGE_CLASS_COLUMNS, storage_class_cells),
        r if *r == CSI_NODES => (CSI_NODE_COLUMNS, csi_node_cells),
        _ => return None,
    };
    Some(Layout { columns, cells })
}

fn name(object: &Value) -> Value {
    json!(meta::name(object))
}

const PDB_COLUMNS: &[Column] = &[
    ("Name", "string", 0),
    ("Min Available", "string", 0),
    ("Max Unavailable", "string", 0),
    ("Allowed Disruptions", "integer", 0),
    ("Age", "string", 0),
];

fn pdb_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let bound = |field: &str| match &object["spec"][field] {
        Value::Null => json!("N/A"),
        Value::String(text) => json!(text),
        other => json!(other.to_string()),
    };
    vec![
        name(object),
        bound("minAvailable"),
        bound("maxUnavailable"),
        json!(number(&object["status"]["disruptionsAllowed"])),
        age(object, now),
    ]
}

const LEASE_COLUMNS: &[Column] = &[("Name", "string", 0), ("Holder", "string", 0), ("Age", "string", 0)];

fn lease_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![name(object), text_or(&object["spec"]["holderIdentity"], ""), age(object, now)]
}

const HPA_COLUMNS: &[Column] = &[
    ("Name", "string", 0),
    ("Reference", "string", 0),
    ("Targets", "string", 0),
    ("MinPods", "string", 0),
    ("MaxPods", "string", 0),
    ("Replicas", "string", 0),
    ("Age", "string", 0),
];

/// Formats an HPA's metrics as current and target values, such as `cpu: 10%/80%`. Values of non-resource metrics are
/// shown as `<unknown>`.
fn format_targets(object: &Value) -> String {
    let values: Vec<String> = items(&object["spec"]["metrics"])
        .iter()
        .map(|metric| {
            let resource = &metric["resource"];
            let label = resource["name"].as_str().unwrap_or("metric");
            let current = items(&object["status"]["currentMetrics"])
                .iter()
                .find(|c| c["resource"]["name"] == resource["name"])
                .map_or(&Value::Null, |c| &c["resource"]["current"]);
            let percent = |value: &Value| value.as_i64().map(|n| format!("{n}%"));
            let amount = |value: &Value| value.as_str().map(str::to_owned);
            let format_value = |metric_value: &Value| {
                percent(&metric_value["averageUtilization"]).or(amount(&metric_value["averageValue"]))
            };
            let unknown = || "<unknown>".to_owned();
            format!(
                "{label}: {}/{}",
                format_value(current).unwrap_or_else(unknown),
                format_value(&resource["target"]).unwrap_or_else(unknown)
            )
        })
        .collect();
    match values.len() {
        0 => "<none>".to_owned(),
        count if count > 2 => format!("{} + {} more...", values[..2].join(", "), count - 2),
        _ => values.join(", "),
    }
}

fn hpa_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let (spec, status) = (&object["spec"], &object["status"]);
    let target = &spec["scaleTargetRef"];
    let reference = format!(
        "{}/{}",
        target["kind"].as_str().unwrap_or_default(),
        target["name"].as_str().unwrap_or_default()
    );
    let min_replicas = spec["minReplicas"].as_i64().map_or_else(|| "<unset>".to_owned(), |n| n.to_string());
    vec![
        name(object),
        json!(reference),
        json!(format_targets(object)),
        json!(min_replicas),
        json!(number(&spec["maxReplicas"])),
        json!(number(&status["currentReplicas"])),
        age(object, now),
    ]
}

const VOLUME_ATTACHMENT_COLUMNS: &[Column] = &[
    ("Name", "string", 0),
    ("Attacher", "string", 0),
    ("PV", "string", 0),
    ("Node", "string", 0),
    ("Attached", "boolean", 0),
    ("Age", "string", 0),
];

fn volume_attachment_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let spec = &object["spec"];
    vec![
        name(object),
        text_or(&spec["attacher"], ""),
        text_or(&spec["source"]["persistentVolumeName"], ""),
        text_or(&spec["nodeName"], ""),
        json!(object["status"]["attached"] == true),
        age(object, now),
    ]
}

const PRIORITY_CLASS_COLUMNS: &[Column] = &[
    ("Name", "string", 0),
    ("Value", "integer", 0),
    ("Global-Default", "boolean", 0),
    ("Age", "string", 0),
    ("PreemptionPolicy", "string", 0),
];

fn priority_class_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![
        name(object),
        json!(number(&object["value"])),
        json!(object["globalDefault"] == true),
        age(object, now),
        text_or(&object["preemptionPolicy"], "PreemptLowerPriority"),
    ]
}

const ENDPOINT_SLICE_COLUMNS: &[Column] = &[
    ("Name", "string", 0),
    ("AddressType", "string", 0),
    ("Ports", "string", 0),
    ("Endpoints", "string", 0),
    ("Age", "string", 0),
];

/// Joins the first three values and counts the rest. Returns `empty` if there are none.
fn join_truncated(values: &[String], empty: &str) -> String {
    match values.len() {
        0 => empty.to_owned(),
        count if count > 3 => format!("{} + {} more...", values[..3].join(","), count - 3),
        _ => values.join(","),
    }
}

fn endpoint_slice_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let ports: Vec<String> = items(&object["ports"])
        .iter()
        .map(|port| port["port"].as_i64().map_or_else(|| "*".to_owned(), |port| port.to_string()))
        .collect();
    let addresses: Vec<String> = items(&object["endpoints"])
        .iter()
        .flat_map(|endpoint| items(&endpoint["addresses"]))
        .filter_map(Value::as_str)
        .map(str::to_owned)
        .collect();
    vec![
        name(object),
        text_or(&object["addressType"], ""),
        json!(join_truncated(&ports, "<unset>")),
        json!(join_truncated(&addresses, "<unset>")),
        age(object, now),
    ]
}

const STORAGE_CLASS_COLUMNS: &[Column] = &[
    ("Name", "string", 0),
    ("Provisioner", "string", 0),
    ("ReclaimPolicy", "string", 0),
    ("VolumeBindingMode", "string", 0),
    ("AllowVolumeExpansion", "string", 0),
    ("Age", "string", 0),
];

fn storage_class_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![
        name(object),
        text_or(&object["provisioner"], ""),
        text_or(&object["reclaimPolicy"], "Delete"),
        text_or(&object["volumeBindingMode"], "Immediate"),
        json!(object["allowVolumeExpansion"] == true),
        age(object, now),
    ]
}

const CSI_NODE_COLUMNS: &[Column] = &[("Name", "string", 0), ("Drivers", "integer", 0), ("Age", "string", 0)];

fn csi_node_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![name(object), json!(items(&object["spec"]["drivers"]).len()), age(object, now)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pdb_row_shows_bounds_and_allowed_disruptions() {
        let object = json!({ "spec": { "minAvailable": 1 }, "status": { "disruptionsAllowed": 2 } });
        let cells = pdb_cells(&object, Timestamp::UNIX_EPOCH);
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
