//! Table rows for the core API group, including Nodes, Namespaces, Events and Services.

use jiff::Timestamp;
use serde_json::Value;

use super::{Cell, age, format_age, format_labels, integer, join_truncated, name, or_none, string, text_or};
use crate::JsonExt;
use crate::world::read::condition;

fn roles(node: &Value) -> String {
    let mut roles: Vec<&str> = Vec::new();
    for (key, value) in node["metadata"]["labels"].fields() {
        if let Some(role) = key.strip_prefix("node-role.kubernetes.io/").filter(|role| !role.is_empty()) {
            roles.push(role);
        } else if key == "kubernetes.io/role" {
            roles.extend(value.as_str().filter(|role| !role.is_empty()));
        }
    }
    roles.sort_unstable();
    roles.dedup();
    or_none(roles.join(","))
}

pub(super) fn node(node: &Value, now: Timestamp) -> Vec<Cell> {
    let readiness = match condition(node, "Ready") {
        Some(condition) if condition["status"] == "True" => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    };

    let cordon = if node["spec"]["unschedulable"] == true { ",SchedulingDisabled" } else { "" };
    let address = |kind: &str| {
        let found = node["status"]["addresses"].items().iter().find(|a| a["type"] == kind);
        found.map_or("<none>", |a| text_or(&a["address"], "<none>"))
    };

    let info = |field: &str| text_or(&node["status"]["nodeInfo"][field], "<unknown>");
    vec![
        name(node),
        string("Status", format!("{readiness}{cordon}")),
        string("Roles", roles(node)),
        age(node, now),
        string("Version", node["status"]["nodeInfo"]["kubeletVersion"].text()),
        string("Internal-IP", address("InternalIP")).wide(),
        string("External-IP", address("ExternalIP")).wide(),
        string("OS-Image", info("osImage")).wide(),
        string("Kernel-Version", info("kernelVersion")).wide(),
        string("Container-Runtime", info("containerRuntimeVersion")).wide(),
    ]
}

pub(super) fn namespace(object: &Value, now: Timestamp) -> Vec<Cell> {
    vec![name(object), string("Status", object["status"]["phase"].text()), age(object, now)]
}

pub(super) fn event(event: &Value, now: Timestamp) -> Vec<Cell> {
    let when = |fields: &[&Value]| fields.iter().find(|v| v.is_string()).map(|time| format_age(time, now));
    let first = when(&[&event["firstTimestamp"], &event["eventTime"]]).unwrap_or("<unknown>".to_owned());
    let series = &event["series"];
    let count = series["count"].as_i64().or(event["count"].as_i64()).unwrap_or(1);
    let last = when(&[&series["lastObservedTime"], &event["lastTimestamp"]]).unwrap_or_else(|| first.clone());
    let seen = if count > 1 { format!("{last} (x{count} over {first})") } else { last };
    let involved = &event["involvedObject"];
    let object = format!("{}/{}", involved["kind"].text().to_lowercase(), involved["name"].text());

    let component = text_or(&event["source"]["component"], event["reportingComponent"].text());
    let host = event["source"]["host"].text();
    let source = if host.is_empty() { component.to_owned() } else { format!("{component}, {host}") };
    vec![
        string("Last Seen", seen),
        string("Type", event["type"].text()),
        string("Reason", event["reason"].text()),
        string("Object", object),
        string("Subobject", involved["fieldPath"].text()).wide(),
        string("Source", source).wide(),
        string("Message", event["message"].text().trim()),
        string("First Seen", first).wide(),
        string("Count", count.to_string()).wide(),
        name(event).wide(),
    ]
}

pub(super) fn service(service: &Value, now: Timestamp) -> Vec<Cell> {
    let spec = &service["spec"];
    let format_port =
        |port: &Value| match (port["nodePort"].int(), port["protocol"].as_str().unwrap_or("TCP")) {
            (0, protocol) => format!("{}/{protocol}", port["port"]),
            (node, protocol) => format!("{}:{node}/{protocol}", port["port"]),
        };
    let ports: Vec<String> = spec["ports"].items().iter().map(format_port).collect();

    let ingress = service["status"]["loadBalancer"]["ingress"].items().iter();
    let external: Vec<&str> = ingress.filter_map(|i| i["ip"].as_str().or(i["hostname"].as_str())).collect();
    let kind = spec["type"].as_str().unwrap_or("ClusterIP");
    let external = match (kind, external.is_empty()) {
        ("ExternalName", _) => spec["externalName"].text().to_owned(),
        ("LoadBalancer", true) => "<pending>".to_owned(),
        ("LoadBalancer", false) => external.join(","),
        _ => "<none>".to_owned(),
    };

    vec![
        name(service),
        string("Type", kind),
        string("Cluster-IP", text_or(&spec["clusterIP"], "<none>")),
        string("External-IP", external),
        string("Port(s)", or_none(ports.join(","))),
        age(service, now),
        string("Selector", format_labels(&spec["selector"])).wide(),
    ]
}

pub(super) fn endpoints(object: &Value, now: Timestamp) -> Vec<Cell> {
    let mut addresses: Vec<String> = Vec::new();
    for subset in object["subsets"].items() {
        for ip in subset["addresses"].items().iter().map(|address| address["ip"].text()) {
            addresses.extend(subset["ports"].items().iter().map(|port| format!("{ip}:{}", port["port"])));
        }
    }
    vec![name(object), string("Endpoints", join_truncated(&addresses, 3, ",", "<none>")), age(object, now)]
}

pub(super) fn config_map(object: &Value, now: Timestamp) -> Vec<Cell> {
    let count = object["data"].fields().count() + object["binaryData"].fields().count();
    vec![name(object), string("Data", count), age(object, now)]
}

pub(super) fn service_account(object: &Value, now: Timestamp) -> Vec<Cell> {
    vec![name(object), string("Secrets", object["secrets"].items().len()), age(object, now)]
}

pub(super) fn secret(object: &Value, now: Timestamp) -> Vec<Cell> {
    let kind = text_or(&object["type"], "Opaque");
    let count = object["data"].fields().count();
    vec![name(object), string("Type", kind), integer("Data", count), age(object, now)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::table::values;
    use serde_json::json;

    #[test]
    fn node_row_shows_status_and_roles() {
        let object = json!({
            "metadata": { "name": "cp-1", "labels": { "node-role.kubernetes.io/control-plane": "" } },
            "spec": { "unschedulable": true },
            "status": { "conditions": [{ "type": "Ready", "status": "Unknown" }], "nodeInfo": { "kubeletVersion": "v1.33.4" } },
        });
        let cells = values(node(&object, Timestamp::UNIX_EPOCH));
        assert_eq!(cells[1], "NotReady,SchedulingDisabled");
        assert_eq!(cells[2], "control-plane");
        assert_eq!(cells[5], "<none>");
    }

    #[test]
    fn event_row_shows_repeat_count() {
        let object = json!({
            "metadata": { "name": "e" }, "type": "Warning", "reason": "Rebooted", "message": "m\n", "count": 3,
            "involvedObject": { "kind": "Node", "name": "n" },
            "firstTimestamp": "1970-01-01T00:00:00Z", "lastTimestamp": "1970-01-01T00:01:00Z",
        });
        let cells = values(event(&object, Timestamp::from_second(90).unwrap()));
        assert_eq!(cells[0], "30s (x3 over 90s)");
        assert_eq!(cells[3], "node/n");
        assert_eq!(cells[6], "m");
    }
}
