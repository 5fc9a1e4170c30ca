//! A harness that runs the simulated controllers in memory with tokio's paused clock.

mod budgets;
mod evictions;
mod machines;
mod operators;
mod owners;
mod placement;
mod populated;

use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::read::{Key, is_active, is_ready, name, text};
use super::{World, start};
use crate::scenario::populate;
use crate::store::resources::{NODES, POD_DISRUPTION_BUDGETS, PODS, Resource};
use crate::{Machine, Object, Pace, Scenario, Store};

/// A populated store with running controllers, which stop when the harness is dropped.
pub struct Harness {
    pub store: Store,
    pub machines: Vec<Machine>,
    pub world: World,
    pub quorum: watch::Sender<bool>,
    _cancel_guard: DropGuard,
}

/// Starts a cluster with one control-plane node and two workers, plus the scenario TOML in `text`.
pub fn small_cluster(text: &str) -> Harness {
    start_cluster(&Scenario::parse(&format!("[size]\ncontrol_planes = 1\nworkers = 2\n{text}")).unwrap(), 1.0)
}

pub fn start_cluster(scenario: &Scenario, speed: f64) -> Harness {
    let pace = Pace::new(speed);
    let cancel = CancellationToken::new();
    let machines: Vec<Machine> =
        scenario.machines().into_iter().map(|spec| Machine::new(spec, pace, cancel.clone())).collect();
    let store = Store::new();
    populate(&store, scenario, &machines, &|_| ());
    let (quorum, receiver) = watch::channel(true);
    let faults = crate::api::faults::Faults::new();
    let mut context = super::Context::new(store.clone(), &machines, scenario, pace);
    context.faults = faults.clone();
    let world = start(context, &machines, scenario, receiver, &cancel);
    Harness { store, machines, world, quorum, _cancel_guard: cancel.drop_guard() }
}

impl Harness {
    pub fn machine(&self, name: &str) -> &Machine {
        self.machines.iter().find(|machine| machine.name() == name).unwrap()
    }

    pub fn get(&self, resource: &'static Resource, namespace: &str, name: &str) -> Object {
        self.store
            .get(resource, namespace, name)
            .unwrap_or_else(|| panic!("no {} {namespace}/{name}", resource.kind))
    }

    pub fn node(&self, name: &str) -> Object {
        self.get(&NODES, "", name)
    }

    pub fn budget(&self, namespace: &str, name: &str) -> Object {
        self.get(&POD_DISRUPTION_BUDGETS, namespace, name)
    }

    pub fn disruptions_allowed(&self, namespace: &str, name: &str) -> i64 {
        self.budget(namespace, name)["status"]["disruptionsAllowed"].as_i64().unwrap()
    }

    /// Returns the pods in `namespace` whose `app` label equals `app`.
    pub fn pods(&self, namespace: &str, app: &str) -> Vec<Object> {
        let mut pods = self.store.list(&PODS, Some(namespace));
        pods.retain(|pod| pod["metadata"]["labels"]["app"] == app);
        pods
    }

    pub fn active_pods(&self, namespace: &str, app: &str) -> Vec<Object> {
        self.pods(namespace, app).into_iter().filter(|pod| is_active(pod)).collect()
    }

    pub fn ready_count(&self, namespace: &str, app: &str) -> usize {
        self.active_pods(namespace, app).iter().filter(|pod| is_ready(pod)).count()
    }

    pub fn modify(
        &self,
        resource: &'static Resource,
        namespace: &str,
        name: &str,
        change: impl FnOnce(&mut Value),
    ) {
        self.store.modify(resource, namespace, name, change).unwrap();
    }

    pub fn delete_pod(&self, pod: &Object) {
        let key = Key::of(pod);
        self.store.delete(&PODS, &key.namespace, &key.name, &crate::store::DeleteOptions::default()).unwrap();
    }

    /// Waits until `predicate` is true, checking after each store change, and returns the elapsed time.
    /// Panics after an hour.
    pub async fn wait_until(&self, description: &str, predicate: impl Fn(&Harness) -> bool) -> Duration {
        let start = Instant::now();
        let mut changes = self.store.subscribe(None).unwrap();
        let wait = async {
            while !predicate(self) {
                changes.next().await;
            }
        };
        assert!(timeout(Duration::from_hours(1), wait).await.is_ok(), "never: {description}");
        start.elapsed()
    }

    pub async fn sleep_secs(&self, seconds: u64) {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }

    pub fn events(&self, reason: &str) -> Vec<Object> {
        let mut events = self.store.list(&crate::store::resources::EVENTS, None);
        events.retain(|event| event["reason"] == reason);
        events
    }
}

pub fn names(pods: &[Object]) -> Vec<String> {
    pods.iter().map(|pod| name(pod).to_owned()).collect()
}

pub fn ready_status(node: &Value) -> &str {
    super::read::condition(node, "Ready").map_or("", |ready| text(ready, "/status"))
}
