//! The state that all controllers share: the store, pod index, work queue, machines and clock.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::events::{self, Events};
use super::index::Index;
use super::read::{Key, fingerprint, is_deleting};
use super::settle::Newborn;
use super::work::Work;
use crate::api::faults::Faults;
use crate::machine::Machine;
use crate::pace::Pace;
use crate::scenario::{ClusterSpec, NodeSpec, Scenario, Timings, Unsteady};
use crate::store::resources::{self, Resource};
use crate::store::{Change, Deletion, Object, Store, clock};

/// The environment in which a controller runs. Writes to the store are delivered as changes before the next work item
/// is processed.
pub struct Context {
    pub store: Store,
    /// An index of pods by namespace, node and owner.
    pub index: Index,
    /// The machines by node name.
    pub machines: BTreeMap<String, Machine>,
    control_planes: Vec<Machine>,
    /// The node specs by name, as their kubelets would register them.
    pub specs: BTreeMap<String, NodeSpec>,
    /// Each node's position among all nodes, which determines its pod CIDR.
    pub places: HashMap<String, usize>,
    pub cluster: ClusterSpec,
    /// The simulated delays, at speed 1.
    pub timings: Timings,
    pub kubelets: BTreeSet<String>,
    pub is_disruption_stalled: bool,
    /// The nodes whose kubelet and containers are restarting without a reboot.
    pub starting_anew: BTreeSet<String>,
    /// The nodes whose readiness is about to start flapping.
    pub unsteady: Vec<(String, Unsteady)>,
    pub stalled_leaders: BTreeSet<String>,
    /// The faults injected into the API server.
    pub faults: Faults,
    /// Whether an injected fault has taken all API servers down.
    pub is_api_down: bool,
    pub has_quorum: bool,
    /// The pods whose creation is deferred while settling.
    pub(super) newborn: VecDeque<Newborn>,
    pub(super) work: Work,
    /// The index of the controller that is currently running.
    pub(super) current: usize,
    pub(super) wants_resume: bool,
    pub(super) events: Events,
    pace: Pace,
    luck: Option<u64>,
    /// Whether a scenario is being populated. While settling, all delays are zero and periodic work is skipped.
    is_settling: bool,
}

impl Context {
    /// Creates a context for `store`. Call `rebuild_index` to index the objects that it already holds.
    pub fn new(store: Store, machines: &[Machine], scenario: &Scenario, pace: Pace) -> Self {
        let specs: BTreeMap<String, NodeSpec> =
            scenario.node_specs().into_iter().map(|spec| (spec.name.clone(), spec)).collect();
        let machines: BTreeMap<String, Machine> =
            machines.iter().map(|machine| (machine.name().to_owned(), machine.clone())).collect();
        Self {
            store,
            index: Index::default(),
            control_planes: machines.values().filter(|machine| machine.is_control_plane()).cloned().collect(),
            machines,
            places: specs.keys().cloned().zip(0..).collect(),
            specs,
            cluster: scenario.cluster.clone(),
            timings: scenario.timings.clone(),
            kubelets: BTreeSet::new(),
            is_disruption_stalled: false,
            starting_anew: BTreeSet::new(),
            unsteady: Vec::new(),
            stalled_leaders: BTreeSet::new(),
            faults: Faults::new(),
            is_api_down: false,
            has_quorum: true,
            newborn: VecDeque::new(),
            work: Work::default(),
            current: 0,
            wants_resume: false,
            events: Events::default(),
            pace,
            luck: scenario.luck,
            is_settling: false,
        }
    }

    /// Switches the context to settling mode, in which all delays are zero.
    #[must_use]
    pub fn settling(mut self) -> Self {
        self.is_settling = true;
        self
    }

    /// Rebuilds the index from the store. This is needed at startup and after falling behind the history.
    pub fn read_all(&mut self) {
        self.index = Index::default();
        for resource in self.store.kinds().all() {
            for object in self.store.list(resource, None) {
                self.index.take(resource, &object);
            }
        }
    }

    /// Applies a change to the index.
    pub fn fold(&mut self, change: &Change) {
        self.index.fold(change);
    }

    /// Returns `true` while a scenario is being populated.
    pub fn is_settling(&self) -> bool {
        self.is_settling
    }

    /// Converts a simulated `duration` to real time, which is zero while settling.
    pub fn delay(&self, duration: impl Into<Duration>) -> Duration {
        if self.is_settling { Duration::ZERO } else { self.pace.of(duration.into()) }
    }

    /// Scales `base` by a factor from 0.5 to 3 that is fixed for each seed, stage and pod owner. Returns `base` if
    /// there is no jitter seed.
    pub fn varied(&self, pod: &Value, stage: &str, usual: Duration) -> Duration {
        let Some(luck) = self.luck else { return usual };
        let owner = super::read::controller_uid(pod);
        let share = fingerprint(&format!("{luck} {stage} {owner}")) % 1000;
        usual.mul_f64(0.5 * 6_f64.powf(f64::from(share) / 999.0))
    }

    /// Returns the instant at which the simulated `duration` will have passed.
    pub fn moment(&self, duration: impl Into<Duration>) -> Instant {
        Instant::now() + self.delay(duration)
    }

    /// Returns the wall-clock time since the timestamp `time`, or zero if it is invalid or in the future.
    pub fn age(&self, time: &str) -> Duration {
        let Some(then) = clock::parse(time) else { return Duration::ZERO };
        self.store.clock().timestamp().duration_since(then).try_into().unwrap_or_default()
    }

    /// Queues `key` for the current controller.
    pub fn mark(&mut self, key: Key) {
        self.work.push((self.current, key));
    }

    /// Queues `key` for the current controller at `deadline`, or immediately if that has passed.
    pub fn mark_at(&mut self, key: Key, at: Instant) {
        if at <= Instant::now() {
            self.mark(key);
        } else {
            self.work.push_at((self.current, key), at);
        }
    }

    /// Queues `key` for the current controller after a simulated delay.
    pub fn mark_after(&mut self, key: Key, duration: impl Into<Duration>) {
        let at = self.moment(duration);
        self.mark_at(key, at);
    }

    /// Queues the next periodic sync of `key` for the current controller. Does nothing while settling.
    pub fn mark_every(&mut self, key: Key, duration: impl Into<Duration>) {
        if !self.is_settling {
            self.mark_after(key, duration);
        }
    }

    /// Makes all controllers process the work that they deferred.
    pub fn resume(&mut self) {
        self.wants_resume = true;
    }

    /// Returns the timestamp for fields such as `lastTransitionTime`. While settling, it is a time in the past derived
    /// from `key`.
    pub fn stamp(&self, key: &str) -> String {
        clock::seconds(self.stamp_at(key))
    }

    /// Returns the unformatted time behind `stamp`. While settling, a lost node's key yields the time when its machine
    /// failed.
    pub fn stamp_at(&self, key: &str) -> jiff::Timestamp {
        let now = self.store.clock().timestamp();
        let lost = self.specs.get(key).and_then(|spec| spec.lost).filter(|_| !self.kubelets.contains(key));
        match lost.filter(|_| self.is_settling) {
            Some(lost) => clock::shifted(now, -i64::try_from(lost.0.as_secs()).unwrap_or_default()),
            None if self.is_settling => self.ago(fingerprint(key) % 400 + 100),
            None => now,
        }
    }

    /// Returns the time that lies `permille` thousandths of the cluster's age in the past.
    fn ago(&self, share: u32) -> jiff::Timestamp {
        let age = i64::try_from(self.cluster.age.0.as_secs()).unwrap_or_default();
        clock::shifted(self.store.clock().timestamp(), -(age * i64::from(share) / 1000))
    }

    /// Returns an object from the store, if it exists.
    pub fn get(&self, resource: &'static Resource, key: &Key) -> Option<Object> {
        self.store.get(resource, &key.namespace, &key.name)
    }

    /// Creates an object. Returns `None` if the name is taken or the namespace is terminating.
    pub fn create(&self, resource: &'static Resource, mut object: Value) -> Option<Object> {
        let home = object["metadata"]["namespace"].as_str().unwrap_or_default();
        if self.store.get(&resources::NAMESPACES, "", home).is_some_and(|home| is_deleting(&home)) {
            return None;
        }
        if object["apiVersion"].is_null() {
            object["apiVersion"] = resource.api_version().into();
            object["kind"] = resource.kind.into();
        }
        self.date(resource, &mut object);
        self.store.create(resource, object).ok()
    }

    /// Creates a pod. While settling, returns `None` and defers creation until before the next sync (see `settle`).
    pub fn create_pod(&mut self, pod: Value) -> Option<Object> {
        self.create_pods(pod, 1).pop()
    }

    /// Creates `count` pods that differ only in their generated names. Like `create_pod`, it defers creation while
    /// settling.
    pub fn create_pods(&mut self, pod: Value, count: usize) -> Vec<Object> {
        if self.is_settling {
            self.newborn.push_back(Newborn::new(pod, count));
            return Vec::new();
        }
        std::iter::repeat_n(pod, count).filter_map(|pod| self.create(&resources::PODS, pod)).collect()
    }

    /// While settling, gives a new object a creation timestamp in the past.
    pub fn date(&self, resource: &Resource, object: &mut Value) {
        if self.is_settling && object["metadata"]["creationTimestamp"].is_null() {
            let name = object["metadata"]["name"].as_str().or(object["metadata"]["generateName"].as_str());
            let share = share_of_age(resource, name.unwrap_or_default());
            object["metadata"]["creationTimestamp"] = clock::seconds(self.ago(share)).into();
        }
    }

    /// Modifies an object. Returns `None` if it does not exist.
    pub fn modify(
        &self,
        resource: &'static Resource,
        key: &Key,
        change: impl FnOnce(&mut Value),
    ) -> Option<Object> {
        self.store.modify(resource, &key.namespace, &key.name, change).ok()
    }

    /// Deletes an object with default options, provided that it has this UID.
    pub fn delete(&self, resource: &'static Resource, key: &Key, uid: &str) {
        let how = Deletion { uid: Some(uid.to_owned()), ..Deletion::default() };
        let _ = self.store.delete(resource, &key.namespace, &key.name, &how);
    }

    /// Deletes the pod with this UID with a zero grace period, which removes it unless it has finalizers.
    pub fn delete_now(&self, key: &Key, uid: &str) {
        let how = Deletion { uid: Some(uid.to_owned()), grace: Some(0), ..Deletion::default() };
        let _ = self.store.delete(&resources::PODS, &key.namespace, &key.name, &how);
    }

    /// Records a Normal event for an object. Does nothing while settling.
    pub fn tell(&mut self, about: &Value, reason: &str, message: &str, component: &str) {
        self.record("Normal", about, reason, message, component);
    }

    /// Records a Warning event for an object. Does nothing while settling.
    pub fn warn(&mut self, about: &Value, reason: &str, message: &str, component: &str) {
        self.record("Warning", about, reason, message, component);
    }

    fn record(&mut self, kind: &str, about: &Value, reason: &str, message: &str, component: &str) {
        if !self.is_settling {
            let note = events::Note { kind, reason, message, component };
            self.events.record(&self.store, about, &note);
        }
    }

    /// Returns `true` if an API server is up and etcd has quorum.
    pub fn is_control_plane_up(&self) -> bool {
        self.has_quorum && !self.is_api_down && self.api_servers().next().is_some()
    }

    /// Returns the control-plane machines that are on and not shutting down.
    pub fn api_servers(&self) -> impl Iterator<Item = &Machine> {
        self.control_planes.iter().filter(|machine| is_serving(machine))
    }
}

/// Returns an object's age in thousandths of the cluster's age. Cluster-scoped objects are the oldest and pods the
/// youngest.
fn share_of_age(resource: &Resource, name: &str) -> u32 {
    if !resource.namespaced {
        1000
    } else if *resource == resources::PODS {
        fingerprint(name) % 400 + 100
    } else {
        fingerprint(name) % 400 + 550
    }
}

/// Returns `true` if the machine is on and not shutting down.
pub fn is_serving(machine: &Machine) -> bool {
    machine.power().borrow().is_serving()
}

/// Returns an `ownerReferences` list with `owner` as the controller.
pub fn owner_reference(resource: &Resource, owner: &Value) -> Value {
    json!([{
        "apiVersion": resource.api_version(), "kind": resource.kind,
        "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"],
        "controller": true, "blockOwnerDeletion": true,
    }])
}
