//! From the simulator's store, checks that a run takes an application's last Ready pod only if that is
//! necessary, and stops for one only if that is.

use crate::autoscaler::Behavior;
use crate::case::Case;
use crate::harness::world::World;
use pitstop::sim::store::feed::{ChangeKind, Subscription};
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, PODS};
use pitstop::sim::world::node_autoscaler::AWAITED_NODE;
use pitstop_testkit::history::{Entry, Fact};
use pitstop_testkit::invariants::Violation;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// No run can know of what has happened less than this before its request.
const NOTICE: Duration = Duration::from_secs(3);
/// How long the scheduler may take to place a replacement.
const SCHEDULING_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
struct App {
    ready: BTreeSet<String>,
    /// When a pod last stopped being Ready without an eviction.
    failed_at: Option<Duration>,
    awaiting_node: BTreeSet<String>,
    /// When its only replica was evicted, until a replacement has a node.
    evicted_at: Option<Duration>,
    /// Whether that replica was free to request a node.
    may_request_node: bool,
}

pub struct LastPods {
    world: Arc<World>,
    changes: Subscription,
    apps: BTreeMap<String, App>,
    /// When a node last failed, was deleted or was cordoned.
    node_lost_at: Option<Duration>,
    usable_nodes: BTreeSet<String>,
    violation: Option<Violation>,
}

fn has_condition(object: &Value, field: &str, value: &str, status: &str) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|it| it[field] == value && it["status"] == status)
}

impl LastPods {
    pub fn new(world: &Arc<World>) -> Self {
        let store = world.sim.store();
        let (revision, pods) = store.list_with_revision(&PODS, Some("shop"));
        let changes = store.subscribe(Some(revision)).expect("a fresh revision");
        let mut this = Self {
            world: world.clone(),
            changes,
            apps: BTreeMap::new(),
            node_lost_at: None,
            usable_nodes: BTreeSet::new(),
            violation: None,
        };
        store.list(&NODES, None).iter().for_each(|node| this.observe_node(node, true));
        for pod in pods {
            this.observe_pod(&pod, true);
        }
        this
    }

    pub async fn follow(&mut self) {
        while let Some(change) = self.changes.next().await {
            let exists = change.kind != ChangeKind::Deleted;
            if *change.resource == NODES {
                self.observe_node(&change.object, exists);
            } else if *change.resource == PODS && change.object["metadata"]["namespace"] == "shop" {
                self.observe_pod(&change.object, exists);
            }
        }
    }

    fn observe_node(&mut self, node: &Value, exists: bool) {
        let name = node["metadata"]["name"].to_string();
        if exists && has_condition(node, "type", "Ready", "True") && node["spec"]["unschedulable"] != true {
            self.usable_nodes.insert(name);
            return;
        }
        // A run knows of its own cordons.
        let is_own_cordon = node["metadata"]["annotations"]["pitstop.dev/run"].is_string();
        if self.usable_nodes.remove(&name) && !is_own_cordon {
            self.node_lost_at = Some(self.world.history.elapsed());
        }
    }

    fn observe_pod(&mut self, pod: &Value, exists: bool) {
        let now = self.world.history.elapsed();
        let metadata = &pod["metadata"];
        let name = metadata["labels"]["app"].as_str().expect("a label").to_owned();
        let uid = metadata["uid"].to_string();
        let is_present = exists && metadata["deletionTimestamp"].is_null();
        let is_bound = pod["spec"]["nodeName"].is_string();
        let app = self.apps.entry(name.clone()).or_default();

        let has_request = metadata["annotations"][AWAITED_NODE].as_str().is_some_and(|node| !node.is_empty());
        if is_present && has_request && !is_bound {
            app.awaiting_node.insert(uid.clone());
        } else {
            app.awaiting_node.remove(&uid);
        }

        if is_present && has_condition(pod, "type", "Ready", "True") {
            app.ready.insert(uid);
        } else if !app.ready.remove(&uid) {
            if is_present && is_bound {
                self.judge_placement(&name);
            }
        } else if !has_condition(pod, "reason", "EvictionByEvictionAPI", "True") {
            app.failed_at = Some(now);
        } else if app.ready.is_empty() && app.failed_at.is_none_or(|at| now > at + NOTICE) {
            self.judge_eviction(&name, pod);
        }
    }

    /// Judges the eviction of the last Ready pod of the application `name`.
    fn judge_eviction(&mut self, name: &str, pod: &Value) {
        // The console's user checks the box of every decision.
        let is_accepted =
            |app| self.world.reached.lock().contains(&format!("accepted last-replica:shop/{app}"));
        if is_accepted(name) || is_accepted("*") {
            return;
        }

        self.world.reached.lock().insert("compared needless-outage".to_owned());
        let store = self.world.sim.store();
        let is_other_worker = |node: &&pitstop::sim::Object| {
            let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
            let is_reserved = taints.any(|taint| {
                taint["effect"] == "NoSchedule"
                    && !taint["key"].as_str().is_some_and(|key| key.starts_with("node.kubernetes.io/"))
            });
            node["metadata"]["name"] != pod["spec"]["nodeName"] && !is_reserved
        };
        if !store.list(&NODES, None).iter().any(|node| is_other_worker(&node)) {
            return;
        }

        let size = store.get(&DEPLOYMENTS, "shop", name).and_then(|it| it["spec"]["replicas"].as_u64());
        if size.is_some_and(|replicas| replicas > 1) {
            return self
                .violate(format!("{}, the last Ready pod of several, was evicted", pod["metadata"]["name"]));
        }

        let is_node_coming = self.apps.values().any(|app| !app.awaiting_node.is_empty());
        let has_requester = self.apps.values().any(|app| app.evicted_at.is_some() && app.may_request_node);
        let has_headroom = self.world.spec.autoscaler.as_ref().is_some_and(|it| it.shows_headroom());
        let app = self.apps.entry(name.to_owned()).or_default();
        app.evicted_at = Some(self.world.history.elapsed());
        app.may_request_node = has_headroom
            && !is_node_coming
            && !has_requester
            && pod["spec"]["containers"][0]["resources"]["requests"]["memory"] == crate::autoscaler::LARGE;
    }

    /// Judges how long the only replica of `name` has had no node.
    fn judge_placement(&mut self, name: &str) {
        let app = self.apps.entry(name.to_owned()).or_default();
        let Some(evicted_at) = app.evicted_at.take() else { return };
        let was_surprised = self.node_lost_at.is_some_and(|at| at + NOTICE >= evicted_at);
        if self.world.history.elapsed() > evicted_at + SCHEDULING_TIME
            && !app.may_request_node
            && !was_surprised
        {
            self.violate(format!("the only replica of {name} was evicted although it had no place"));
        }
    }

    fn violate(&mut self, detail: String) {
        let at = self.world.history.elapsed();
        self.violation.get_or_insert(Violation { at, class: "needless-outage".to_owned(), detail });
    }

    pub fn finish(
        mut self,
        case: &Case,
        history: &[Entry],
        reached: &mut BTreeSet<String>,
    ) -> Vec<Violation> {
        for name in self.apps.keys().cloned().collect::<Vec<_>>() {
            self.judge_placement(&name);
        }
        self.violation.into_iter().chain(check_stops(case, history, reached)).collect()
    }
}

/// Checks that no run has stopped for a last pod, if the cluster is healthy and has capacity or a single worker.
fn check_stops(case: &Case, history: &[Entry], reached: &mut BTreeSet<String>) -> Option<Violation> {
    let cluster = &case.cluster;
    let has_room = match &cluster.autoscaler {
        None => true,
        Some(autoscaler) => matches!(autoscaler.behavior, Behavior::Grows | Behavior::OnlyWorker),
    };
    let harms = ["NodeFails", "OwnNodeFails", "Cordon", "Recordon", "BadUpdate"];
    let is_healthy = harms.iter().all(|fault| !reached.contains(&format!("fault {fault}")));
    // A second run, or all workers at once, would take the capacity.
    let is_alone = history.iter().all(|entry| !matches!(entry.fact, Fact::Confirmed { run: 1.., .. }));
    let spares_a_worker = !case.processes[0].command.contains("--max-unavailable") || cluster.workers > 3;
    if cluster.data.is_some_and(crate::local_data::LocalData::stops_drain) {
        return None;
    }
    if !(has_room && is_healthy && is_alone && spares_a_worker && reached.contains("step Drain")) {
        return None;
    }

    reached.insert("compared needless-stop".to_owned());
    // An accepted loss of host data is reported too. Whether its run completes is checked elsewhere.
    let is_stop =
        |line: &str| line.contains("last-replica") || (line.contains("host-data") && cluster.data.is_none());
    history.iter().find_map(|entry| match &entry.fact {
        Fact::Note(line) if is_stop(line) => {
            Some(Violation { at: entry.at, class: "needless-stop".to_owned(), detail: line.clone() })
        }
        _ => None,
    })
}
