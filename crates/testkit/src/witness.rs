//! Observes the simulated API server and checks the invariants that hold for every eviction in every
//! scenario.
//!
//! - It targets a pod on one of the run's nodes and is pinned to that pod's UID. No name is evicted under two
//!   UIDs.
//! - It is not sent before the node is cordoned.
//! - It does not evict a Ready pod if fewer than `desiredHealthy` healthy pods would remain.

use pitstop::sim::store::feed::{Change, ChangeKind, Subscription};
use pitstop::sim::store::resources::{NODES, POD_DISRUPTION_BUDGETS, PODS};
use pitstop::sim::{api::selector::matches_label_selector, store::Store};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

type ObjectKey = (String, String);

/// The name and node of a pod.
#[derive(Debug, Clone)]
struct PodLocation {
    key: ObjectKey,
    node: String,
}

/// Tracks changes to pods, PDBs and nodes and collects violations of the eviction invariants.
pub struct EvictionChecker {
    store: Store,
    changes: Subscription,
    pods: BTreeMap<ObjectKey, Arc<Value>>,
    budgets: BTreeMap<ObjectKey, Arc<Value>>,
    /// The nodes as of the change being checked. The store may already be further ahead.
    nodes: BTreeMap<ObjectKey, Arc<Value>>,
    /// The location of every scheduled pod seen so far, by UID.
    locations: BTreeMap<String, PodLocation>,
    violations: Vec<String>,
}

fn str_at<'a>(object: &'a Value, path: &str) -> &'a str {
    object.pointer(path).and_then(Value::as_str).unwrap_or_default()
}

fn object_key(object: &Value) -> ObjectKey {
    (str_at(object, "/metadata/namespace").to_owned(), str_at(object, "/metadata/name").to_owned())
}

fn has_condition(object: &Value, kind: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    conditions.iter().any(|condition| condition["type"] == kind && condition["status"] == "True")
}

fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

impl EvictionChecker {
    pub fn new(store: &Store) -> Self {
        let (revision, pods) = store.list_with_revision(&PODS, None);
        let changes = store.subscribe(Some(revision)).expect("a fresh revision");
        let by_key = |objects: Vec<Arc<Value>>| {
            objects.into_iter().map(|object| (object_key(&object), object)).collect()
        };
        let mut checker = Self {
            changes,
            pods: by_key(pods),
            budgets: by_key(store.list(&POD_DISRUPTION_BUDGETS, None)),
            nodes: by_key(store.list(&NODES, None)),
            locations: BTreeMap::new(),
            violations: Vec::new(),
            store: store.clone(),
        };

        for pod in checker.pods.clone().into_values() {
            checker.record_location(&pod);
        }
        checker
    }

    fn record_location(&mut self, pod: &Value) {
        let node = str_at(pod, "/spec/nodeName").to_owned();
        if !node.is_empty() {
            self.locations
                .insert(str_at(pod, "/metadata/uid").to_owned(), PodLocation { key: object_key(pod), node });
        }
    }

    /// Spawns a task that records changes until `stop` is cancelled and then returns the checker.
    pub fn spawn(mut self, stop: CancellationToken) -> JoinHandle<Self> {
        tokio::spawn(async move {
            while let Some(Some(change)) = stop.run_until_cancelled(self.changes.next()).await {
                self.apply_change(&change);
            }
            while let Some(change) = self.changes.try_next().expect("a window that is long enough") {
                self.apply_change(&change);
            }
            self
        })
    }

    fn apply_change(&mut self, change: &Change) {
        let table = if *change.resource == PODS {
            self.record_location(&change.object);
            self.check_eviction(change);
            &mut self.pods
        } else if *change.resource == POD_DISRUPTION_BUDGETS {
            &mut self.budgets
        } else if *change.resource == NODES {
            &mut self.nodes
        } else {
            return;
        };

        match change.kind {
            ChangeKind::Deleted => drop(table.remove(&object_key(&change.object))),
            _ => drop(table.insert(object_key(&change.object), change.object.clone())),
        }
    }

    /// Checks that evicting a Ready pod leaves enough healthy pods, and that its node is cordoned.
    fn check_eviction(&mut self, change: &Change) {
        let pod = &change.object;
        let starts_terminating = change.previous.as_ref().is_some_and(|before| !is_deleting(before))
            && (is_deleting(pod) || change.kind == ChangeKind::Deleted);
        let is_evicted = has_condition(pod, "DisruptionTarget");
        let is_running = str_at(pod, "/status/phase") == "Running";
        if !(starts_terminating && is_evicted && is_running && has_condition(pod, "Ready")) {
            return;
        }

        let (namespace, name) = object_key(pod);
        let node = self.nodes.get(&(String::new(), str_at(pod, "/spec/nodeName").to_owned()));
        if node.is_some_and(|node| node["spec"]["unschedulable"] != json!(true)) {
            self.violations.push(format!("{namespace}/{name} was evicted from a node that is schedulable"));
        }

        let covers = |budget: &Value, pod: &Value| {
            matches_label_selector(&budget["spec"]["selector"], &pod["metadata"]["labels"]).unwrap_or(false)
        };
        for ((budget_namespace, budget), object) in &self.budgets {
            if *budget_namespace != namespace || !covers(object, pod) {
                continue;
            }

            let remaining = self.pods.values().filter(|other| {
                str_at(other, "/metadata/namespace") == namespace
                    && str_at(other, "/metadata/name") != name
                    && !is_deleting(other)
                    && has_condition(other, "Ready")
                    && covers(object, other)
            });

            let remaining = remaining.count();
            let desired = object["status"]["desiredHealthy"].as_u64().unwrap_or(0);
            if u64::try_from(remaining).expect("a count") < desired {
                let message = format!(
                    "{namespace}/{name} was evicted although budget {budget} needs {desired}, and {remaining} are left"
                );
                self.violations.push(message);
            }
        }
    }

    /// Checks the recorded eviction requests against the observed pods, and panics on any violation. Set
    /// `may_move_again` if nodes are drained in sequence, where a pod with a stable name can be evicted
    /// again.
    pub fn verify(mut self, name: &str, nodes: &[String], may_move_again: bool) {
        let mut uids: BTreeMap<String, String> = BTreeMap::new();
        for entry in self.store.audit_log() {
            if !entry.path.ends_with("/eviction") {
                continue;
            }

            let options = &entry.body["deleteOptions"];
            let uid = str_at(options, "/preconditions/uid");
            let Some(location) = self.locations.get(uid) else {
                self.violations
                    .push(format!("{} is not pinned to a pod that was there: {options}", entry.path));
                continue;
            };

            let path = format!("/api/v1/namespaces/{}/pods/{}/eviction", location.key.0, location.key.1);
            if entry.path != path {
                self.violations.push(format!("{} with the uid of {path}", entry.path));
            }
            if !nodes.contains(&location.node) {
                self.violations.push(format!("{path}, although that pod is on {}", location.node));
            }

            let has_other_uid = uids.insert(path.clone(), uid.to_owned()).is_some_and(|other| other != uid);
            if has_other_uid && !may_move_again {
                self.violations.push(format!("{path} under two uids"));
            }
        }
        assert!(self.violations.is_empty(), "{name}:\n{}", self.violations.join("\n"));
    }
}
