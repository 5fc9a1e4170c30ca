//! Converts Events to log lines. Most node and PDB events are kept, but pod events only if they are warnings
//! or explain why the pod or a container was stopped.

use crate::{Meta, Wire, nullable, sanitize_owned, time};
use pitstop_domain::base::log::{Level, LogLine, Origin};
use pitstop_domain::base::table::Row;
use pitstop_domain::base::time::Stamp;
use serde::Deserialize;

/// The reasons of Normal pod events that are logged: something has removed the pod.
const LOGGED_POD_REASONS: &[&str] = &["Evicted", "Preempted", "Preempting", "TaintManagerEviction"];

/// A kubelet reports these on every start.
const ROUTINE_NODE_REASONS: &[&str] = &["CgroupV1", "InvalidDiskCapacity", "NodeAllocatableEnforced"];

/// The fields of a `v1` Event that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EventWire {
    metadata: Meta,
    #[serde(deserialize_with = "nullable")]
    pub involved_object: InvolvedObject,
    #[serde(deserialize_with = "nullable")]
    pub reason: String,
    #[serde(deserialize_with = "nullable")]
    pub message: String,
    #[serde(rename = "type", deserialize_with = "nullable")]
    kind: String,
    count: Option<u32>,
    #[serde(deserialize_with = "time")]
    pub first_timestamp: Option<Stamp>,
    #[serde(deserialize_with = "time")]
    last_timestamp: Option<Stamp>,
    #[serde(deserialize_with = "time")]
    event_time: Option<Stamp>,
    #[serde(deserialize_with = "nullable")]
    pub source: EventSource,
    series: Option<Series>,
}

/// The object that an Event refers to.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct InvolvedObject {
    pub kind: String,
    namespace: String,
    pub name: String,
    pub uid: String,
}

/// The component that reported an Event.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct EventSource {
    #[serde(deserialize_with = "nullable")]
    pub component: String,
    #[serde(deserialize_with = "nullable")]
    host: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Series {
    count: Option<u32>,
    #[serde(deserialize_with = "time")]
    last_observed_time: Option<Stamp>,
}

/// An Event formatted for display.
#[derive(Debug, Clone)]
pub struct EventRow {
    name: String,
    /// The object and reason, which identify repeats of the same event.
    pub subject: String,
    pub line: LogLine,
}

impl Row for EventRow {
    type Key = String;
    fn key(&self) -> &String {
        &self.name
    }
}

impl EventWire {
    pub fn is_warning(&self) -> bool {
        self.kind == "Warning"
    }

    /// Returns the kind of probe, such as `liveness`, if the kubelet reports that this has killed a container.
    pub fn killing_probe(&self) -> Option<&'static str> {
        if self.reason != "Killing" {
            return None;
        }
        ["liveness", "startup"]
            .into_iter()
            .find(|probe| self.message.contains(&format!("failed {probe} probe")))
    }

    /// Returns the time when the event was last observed.
    pub fn last_seen(&self) -> Option<Stamp> {
        let series_time = self.series.as_ref().and_then(|series| series.last_observed_time);
        let times = [series_time, self.last_timestamp, self.event_time, self.first_timestamp];
        times.into_iter().flatten().next().or(self.metadata.creation_timestamp)
    }

    /// Returns the number of occurrences, which is at least 1.
    pub fn count(&self) -> u32 {
        self.series.as_ref().and_then(|series| series.count).or(self.count).unwrap_or(1).max(1)
    }

    /// Formats the message and repeat count for appending to the subject, as in `: Back-off restarting (x3)`.
    pub fn message_suffix(&self) -> String {
        let message = Some(self.message.trim()).filter(|message| !message.is_empty());
        let message = message.map(|message| format!(": {message}")).unwrap_or_default();
        if self.count() > 1 { format!("{message} (x{})", self.count()) } else { message }
    }
}

impl Wire for EventWire {
    type Row = EventRow;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<EventRow> {
        let is_warning = self.is_warning();
        let is_logged = match self.involved_object.kind.as_str() {
            "Node" | "PodDisruptionBudget" => !ROUTINE_NODE_REASONS.contains(&self.reason.as_str()),
            "Pod" => {
                is_warning
                    || self.killing_probe().is_some()
                    || LOGGED_POD_REASONS.contains(&self.reason.as_str())
            }
            _ => false,
        };
        // pitstop's own Events repeat its run log, and would hide the Event that explains a node's problem.
        if !is_logged || self.source.component == super::FIELD_MANAGER {
            return None;
        }

        let at = self.last_seen()?;
        let message = self.message_suffix();
        let object = &self.involved_object;
        let node = match object.kind.as_str() {
            "Node" => Some(object.name.clone()),
            _ => Some(self.source.host).filter(|host| !host.is_empty()),
        };

        let name = match (object.kind.as_str(), object.namespace.as_str()) {
            ("Node", _) | (_, "") => object.name.clone(),
            (_, namespace) => format!("{namespace}/{}", object.name),
        };
        let text = sanitize_owned(format!("{} {name}{message}", self.reason));

        Some(EventRow {
            name: sanitize_owned(format!("{}/{}", self.metadata.namespace, self.metadata.name)),
            subject: sanitize_owned(format!("{} {name} {}", object.kind, self.reason)),
            line: LogLine {
                at,
                level: if is_warning { Level::Warn } else { Level::Info },
                origin: Origin::Event,
                op: None,
                node: node.map(sanitize_owned),
                text,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn parse_row(event: Value) -> Option<EventRow> {
        serde_json::from_value::<EventWire>(event).unwrap().into_row()
    }

    #[test]
    fn node_event_includes_node_name() {
        let row = parse_row(json!({
            "metadata": {"name": "e1", "namespace": "default"}, "type": "Warning", "reason": "Rebooted", "count": 3,
            "involvedObject": {"kind": "Node", "name": "cp-1"}, "message": "Node cp-1 has been rebooted\n",
            "lastTimestamp": "2026-01-02T03:04:05Z", "eventTime": null, "source": {"component": "kubelet", "host": "cp-1"},
        }))
        .unwrap();
        assert_eq!(row.line.text, "Rebooted cp-1: Node cp-1 has been rebooted (x3)");
        assert_eq!((row.line.level, row.line.node), (Level::Warn, Some("cp-1".into())));
    }

    #[test]
    fn filters_routine_pod_events() {
        let event = |kind: &str, reason: &str| {
            parse_row(json!({"metadata": {"name": "e"}, "type": kind, "reason": reason, "message": "m",
                "involvedObject": {"kind": "Pod", "namespace": "shop", "name": "web"},
                "eventTime": "2026-01-02T03:04:05.000000Z", "source": null}))
        };
        assert!(event("Normal", "Pulled").is_none());
        assert!(event("Normal", "Killing").is_none());
        assert_eq!(event("Normal", "Preempted").unwrap().line.text, "Preempted shop/web: m");
        assert_eq!(event("Warning", "FailedMount").unwrap().line.level, Level::Warn);
    }
}
