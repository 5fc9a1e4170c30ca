//! Records Kubernetes Events, aggregating repeats and pruning the oldest.

use std::collections::{HashMap, VecDeque};

use serde_json::{Value, json};

use super::read::{fingerprint, name, namespace, text, uid};
use crate::store::resources::{EVENTS, NODES};
use crate::store::{Store, clock, meta};

/// The maximum number of Events to keep. A real API server expires them after an hour instead.
const KEPT: usize = 2000;

/// The contents of an Event to record.
pub struct Note<'a> {
    /// The Event type, either `Normal` or `Warning`.
    pub kind: &'a str,
    pub reason: &'a str,
    pub message: &'a str,
    /// The reporting component, such as `kubelet` or `default-scheduler`.
    pub component: &'a str,
}

/// Writes Events to the store and deduplicates them.
#[derive(Default)]
pub struct Events {
    /// The namespace and name of each Event, by deduplication key.
    names: HashMap<String, (String, String)>,
    /// Deduplication keys, oldest first.
    order: VecDeque<String>,
}

impl Events {
    /// Records an Event about `object`, or increments the count of an identical Event.
    pub fn record(&mut self, store: &Store, about: &Value, note: &Note<'_>) {
        let involved = reference(store, about);
        let id = format!("{}|{}|{}|{}", text(&involved, "/uid"), note.reason, note.message, note.component);
        let now = clock::seconds(store.clock().timestamp());
        if let Some((namespace, name)) = self.names.get(&id) {
            let counted = store.modify(&EVENTS, namespace, name, |event| {
                event["count"] = (event["count"].as_i64().unwrap_or(1) + 1).into();
                event["lastTimestamp"] = now.clone().into();
            });
            if counted.is_ok() {
                return;
            }
        }
        self.add(store, id, &involved, note, &now);
    }

    fn add(&mut self, store: &Store, id: String, involved: &Value, note: &Note<'_>, now: &str) {
        let home = match text(involved, "/namespace") {
            "" => "default",
            namespace => namespace,
        };
        let name = format!("{}.{:08x}{}", text(involved, "/name"), fingerprint(&id), &meta::new_uid()[..8]);
        let mut source = json!({ "component": note.component });
        if note.component == "kubelet" && involved["kind"] == "Node" {
            source["host"] = involved["name"].clone();
        }
        let event = json!({
            "apiVersion": "v1", "kind": "Event",
            "metadata": { "name": name, "namespace": home },
            "involvedObject": involved, "type": note.kind, "reason": note.reason, "message": note.message,
            "source": source, "firstTimestamp": now, "lastTimestamp": now, "count": 1, "eventTime": null,
            "reportingComponent": note.component, "reportingInstance": source["host"].as_str().unwrap_or_default(),
        });
        if store.create(&EVENTS, event).is_err() {
            return;
        }
        self.names.insert(id.clone(), (home.to_owned(), name));
        self.order.push_back(id);
        if self.order.len() > KEPT
            && let Some((namespace, name)) =
                self.order.pop_front().and_then(|oldest| self.names.remove(&oldest))
        {
            store.remove(&EVENTS, &namespace, &name);
        }
    }
}

/// Builds the `involvedObject` reference for `object`. Like the kubelet, it uses a node's name as its UID.
fn reference(store: &Store, object: &Value) -> Value {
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
