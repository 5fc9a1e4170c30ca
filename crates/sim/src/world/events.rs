//! Records Kubernetes Events, aggregating repeats and pruning the oldest.

use std::collections::{HashMap, VecDeque};

use serde_json::{Value, json};

use super::read::{fingerprint, name, namespace, text, uid};
use crate::store::meta;
use crate::store::resources::{EVENTS, NODES};
use crate::{JsonExt, Store};

/// The maximum number of Events to keep. A real API server expires them after an hour instead.
const MAX_EVENTS: usize = 2000;

/// The contents of an Event to record.
pub struct NewEvent<'a> {
    /// The Event type, either `Normal` or `Warning`.
    pub kind: &'a str,
    pub reason: &'a str,
    pub message: &'a str,
    /// The reporting component, such as `kubelet` or `default-scheduler`.
    pub component: &'a str,
}

/// Writes Events to the store and deduplicates them.
#[derive(Default)]
pub struct EventRecorder {
    /// The namespace and name of each Event, by deduplication key.
    names: HashMap<String, (String, String)>,
    /// Deduplication keys, oldest first.
    order: VecDeque<String>,
}

impl EventRecorder {
    /// Records an Event about `object`, or increments the count of an identical Event.
    pub fn record(&mut self, store: &Store, object: &Value, new_event: &NewEvent<'_>) {
        let involved = object_reference(store, object);
        let NewEvent { kind, reason, message, component } = *new_event;
        let id = format!("{}|{reason}|{message}|{component}", text(&involved, "/uid"));
        let now = store.now();

        if let Some((namespace, name)) = self.names.get(&id) {
            let result = store.modify(&EVENTS, namespace, name, |event| {
                event["count"] = (event["count"].as_i64().unwrap_or(1) + 1).into();
                event["lastTimestamp"] = now.clone().into();
            });
            if result.is_ok() {
                return;
            }
        }

        let event_namespace = match text(&involved, "/namespace") {
            "" => "default",
            namespace => namespace,
        };

        let name = format!("{}.{:08x}{}", text(&involved, "/name"), fingerprint(&id), &meta::new_uid()[..8]);
        let mut source = json!({ "component": component });
        if component == "kubelet" && involved["kind"] == "Node" {
            source["host"] = involved["name"].clone();
        }

        let event = json!({
            "apiVersion": "v1", "kind": "Event",
            "metadata": { "name": name, "namespace": event_namespace },
            "involvedObject": involved, "type": kind, "reason": reason, "message": message,
            "source": source, "firstTimestamp": now, "lastTimestamp": now, "count": 1, "eventTime": null,
            "reportingComponent": component, "reportingInstance": source["host"].text(),
        });

        if store.create(&EVENTS, event).is_err() {
            return;
        }

        self.names.insert(id.clone(), (event_namespace.to_owned(), name));
        self.order.push_back(id);
        if self.order.len() > MAX_EVENTS
            && let Some((namespace, name)) =
                self.order.pop_front().and_then(|oldest| self.names.remove(&oldest))
        {
            store.remove(&EVENTS, &namespace, &name);
        }
    }
}

/// Builds the `involvedObject` reference for `object`. Like the kubelet, it uses a node's name as its UID.
fn object_reference(store: &Store, object: &Value) -> Value {
    let kind = text(object, "/kind");
    let mut involved = json!({
        "apiVersion": object["apiVersion"], "kind": kind, "name": name(object), "uid": uid(object),
        "resourceVersion": object["metadata"]["resourceVersion"],
    });
    if kind == NODES.kind {
        involved["uid"] = name(object).into();
    }
    let resource = store.kinds().find_kind(text(object, "/apiVersion"), kind);
    if resource.is_some_and(|resource| resource.namespaced) {
        involved["namespace"] = namespace(object).into();
    }
    involved
}
