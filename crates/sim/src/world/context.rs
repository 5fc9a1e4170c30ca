//! The state that all controllers share: the store, pod index, work queue, machines and clock.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::events::{self, EventRecorder};
use super::index::Index;
use super::read::{Key, fingerprint, is_deleting, name, namespace, uid};
use super::settle::PodBatch;
use super::work_queue::WorkQueue;
use crate::api::faults::Faults;
use crate::scenario::{AutoscalerSpec, ClusterSpec, Timings, Unsteady};
use crate::store::resources::{self, Resource};
use crate::store::{DeleteOptions, clock};
use crate::{JsonExt, Machine, NodeSpec, Object, Pace, Scenario, Store};

/// The environment in which a controller runs. Writes to the store are delivered as changes before the next
/// work item is processed.
#[derive(Default)]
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
    pub node_indexes: HashMap<String, usize>,
    pub cluster: ClusterSpec,
    /// The simulated delays, at speed 1.
    pub timings: Timings,
    pub autoscaler: Option<AutoscalerSpec>,
    pub kubelets: BTreeSet<String>,
    pub is_disruption_stalled: bool,
    /// The nodes whose kubelet and containers are restarting without a reboot.
    pub restarting: BTreeSet<String>,
    /// The nodes whose readiness is about to start flapping.
    pub unsteady: Vec<(String, Unsteady)>,
    pub stalled_leaders: BTreeSet<String>,
    /// The faults injected into the API server.
    pub faults: Faults,
    /// Whether an injected fault has taken all API servers down.
    pub is_api_down: bool,
    pub has_quorum: bool,
    pub etcd: Option<crate::etcd::Ensemble>,
    /// The pods whose creation is deferred while settling.
    pub(super) pending_pods: VecDeque<PodBatch>,
    pub(super) work: WorkQueue,
    /// The index of the controller that is currently running.
    pub(super) current: usize,
    pub(super) resume_requested: bool,
    pub(super) events: EventRecorder,
    pace: Pace,
    jitter_seed: Option<u64>,
    /// Whether a scenario is being populated. While settling, all delays are zero and periodic work is
    /// skipped.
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
            control_planes: machines.values().filter(|machine| machine.is_control_plane()).cloned().collect(),
            machines,
            node_indexes: specs.keys().cloned().zip(0..).collect(),
            specs,
            cluster: scenario.cluster.clone(),
            timings: scenario.timings.clone(),
            autoscaler: scenario.autoscaler.clone(),
            has_quorum: true,
            etcd: None,
            pace,
            jitter_seed: scenario.jitter_seed,
            ..Self::default()
        }
    }

    /// Switches the context to settling mode, in which all delays are zero.
    #[must_use]
    pub fn settling(mut self) -> Self {
        self.is_settling = true;
        self
    }

    /// Rebuilds the index from the store. This is needed at startup and after falling behind the history.
    pub fn rebuild_index(&mut self) {
        self.index = Index::default();
        for resource in self.store.kinds().all() {
            for object in self.store.list(resource, None) {
                self.index.insert(resource, &object);
            }
        }
    }

    /// Returns `true` while a scenario is being populated.
    pub fn is_settling(&self) -> bool {
        self.is_settling
    }

    /// Converts a simulated `duration` to real time, which is zero while settling.
    pub fn delay(&self, duration: impl Into<Duration>) -> Duration {
        if self.is_settling { Duration::ZERO } else { self.pace.scale(duration.into()) }
    }

    /// Scales `base` by a factor from 0.5 to 3 that is fixed for each seed, stage and pod owner. Returns
    /// `base` if there is no jitter seed.
    pub fn jittered(&self, pod: &Value, stage: &str, base: Duration) -> Duration {
        let Some(seed) = self.jitter_seed else { return base };
        let owner = super::read::controller_uid(pod);
        let sample = fingerprint(&format!("{seed} {stage} {owner}")) % 1000;
        base.mul_f64(0.5 * 6_f64.powf(f64::from(sample) / 999.0))
    }

    /// Returns the instant at which the simulated `duration` will have passed.
    pub fn deadline_after(&self, duration: impl Into<Duration>) -> Instant {
        Instant::now() + self.delay(duration)
    }

    /// Returns the wall-clock time since the timestamp `time`, or zero if it is invalid or in the future.
    pub fn age(&self, time: &str) -> Duration {
        let Some(then) = clock::parse(time) else { return Duration::ZERO };
        self.store.clock().timestamp().duration_since(then).try_into().unwrap_or_default()
    }

    /// Queues `key` for the current controller.
    pub fn enqueue(&mut self, key: Key) {
        self.work.push((self.current, key));
    }

    /// Queues `key` for the current controller at `deadline`, or immediately if that has passed.
    pub fn enqueue_at(&mut self, key: Key, deadline: Instant) {
        if self.is_due(&key, deadline) {
            self.enqueue(key);
        }
    }

    /// Returns `true` if `deadline` has passed. Otherwise queues `key` for that time.
    pub fn is_due(&mut self, key: &Key, deadline: Instant) -> bool {
        let is_due = deadline <= Instant::now();
        if !is_due {
            self.work.push_at((self.current, key.clone()), deadline);
        }
        is_due
    }

    /// Queues `key` for the current controller after a simulated delay.
    pub fn enqueue_after(&mut self, key: Key, duration: impl Into<Duration>) {
        let deadline = self.deadline_after(duration);
        self.enqueue_at(key, deadline);
    }

    /// Queues the next periodic sync of `key` for the current controller. Does nothing while settling.
    pub fn enqueue_periodic(&mut self, key: Key, duration: impl Into<Duration>) {
        if !self.is_settling {
            self.enqueue_after(key, duration);
        }
    }

    /// Makes all controllers process the work that they deferred.
    pub fn resume(&mut self) {
        self.resume_requested = true;
    }

    /// Returns the timestamp for fields such as `lastTransitionTime`. While settling, it is a time in the
    /// past derived from `key`.
    pub fn stamp(&self, key: &str) -> String {
        clock::format_seconds(self.stamp_at(key))
    }

    /// Returns the unformatted time behind `stamp`. While settling, a lost node's key yields the time when
    /// its machine failed.
    pub fn stamp_at(&self, key: &str) -> jiff::Timestamp {
        let now = self.store.clock().timestamp();
        let lost = self.specs.get(key).and_then(|spec| spec.lost).filter(|_| !self.kubelets.contains(key));
        match lost.filter(|_| self.is_settling) {
            Some(lost) => clock::add_seconds(now, -i64::try_from(lost.0.as_secs()).unwrap_or_default()),
            None if self.is_settling => self.ago(fingerprint(key) % 400 + 100),
            None => now,
        }
    }

    /// Returns the time that lies `permille` thousandths of the cluster's age in the past.
    fn ago(&self, permille: u32) -> jiff::Timestamp {
        let age = i64::try_from(self.cluster.age.0.as_secs()).unwrap_or_default();
        clock::add_seconds(self.store.clock().timestamp(), -(age * i64::from(permille) / 1000))
    }

    /// Returns an object from the store, if it exists.
    pub fn get(&self, resource: &'static Resource, key: &Key) -> Option<Object> {
        self.store.get(resource, &key.namespace, &key.name)
    }

    /// Creates an object. Returns `None` if the name is taken or the namespace is terminating.
    pub fn create(&self, resource: &'static Resource, mut object: Value) -> Option<Object> {
        let namespace = object["metadata"]["namespace"].text();
        if self.get(&resources::NAMESPACES, &Key::cluster(namespace)).is_some_and(|ns| is_deleting(&ns)) {
            return None;
        }
        self.backdate(resource, &mut object);
        self.store.create(resource, object).ok()
    }

    /// Creates a pod. While settling, returns `None` and defers creation until before the next sync (see
    /// `settle`).
    pub fn create_pod(&mut self, pod: Value) -> Option<Object> {
        self.create_pods(pod, 1).pop()
    }

    /// Creates `count` pods that differ only in their generated names. Like `create_pod`, it defers creation
    /// while settling.
    pub fn create_pods(&mut self, pod: Value, count: usize) -> Vec<Object> {
        if self.is_settling {
            self.pending_pods.push_back(PodBatch::new(pod, count));
            return Vec::new();
        }
        let mut created = Vec::new();
        for pod in std::iter::repeat_n(pod, count) {
            if let Err(denial) = crate::api::writes::pod_admission::admit(&self.store, &pod) {
                self.report_denied_pod(&pod, &denial.message);
                break;
            }
            created.extend(self.create(&resources::PODS, pod));
        }
        created
    }

    /// Records a `FailedCreate` event for the owner of a pod that was not admitted, and queues the owner for
    /// a retry.
    fn report_denied_pod(&mut self, pod: &Value, message: &str) {
        let reference = &pod["metadata"]["ownerReferences"][0];
        let key = Key::new(namespace(pod), reference["name"].text());
        let resource = self.store.kinds().find_kind(reference["apiVersion"].text(), reference["kind"].text());
        let Some(owner) = resource.and_then(|resource| self.get(resource, &key)) else { return };
        let component = format!("{}-controller", reference["kind"].text().to_lowercase());
        self.record_warning(&owner, "FailedCreate", &format!("Error creating: {message}"), &component);
        self.enqueue_after(key, Duration::from_secs(10));
    }

    /// While settling, gives a new object a creation timestamp in the past.
    pub fn backdate(&self, resource: &Resource, object: &mut Value) {
        if self.is_settling && object["metadata"]["creationTimestamp"].is_null() {
            let name = object["metadata"]["name"].as_str().or(object["metadata"]["generateName"].as_str());
            let permille = age_permille(resource, name.unwrap_or_default());
            object["metadata"]["creationTimestamp"] = clock::format_seconds(self.ago(permille)).into();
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

    /// Deletes `object` with default options, unless another object has taken its name.
    pub fn delete(&self, resource: &'static Resource, object: &Value) {
        let options = DeleteOptions { uid: Some(uid(object).to_owned()), ..DeleteOptions::default() };
        let _ = self.store.delete(resource, namespace(object), name(object), &options);
    }

    /// Deletes a pod of `owner` and records a `SuccessfulDelete` event.
    pub fn delete_owned_pod(&mut self, owner: &Value, pod: &Value, component: &str) {
        self.delete(&resources::PODS, pod);
        self.record_normal(owner, "SuccessfulDelete", &format!("Deleted pod: {}", name(pod)), component);
    }

    /// Creates pods for `owner` like `create_pods`, and records a `SuccessfulCreate` event for each.
    pub fn create_owned_pods(&mut self, owner: &Value, pod: Value, count: usize, component: &str) {
        for pod in self.create_pods(pod, count) {
            self.record_normal(owner, "SuccessfulCreate", &format!("Created pod: {}", name(&pod)), component);
        }
    }

    /// Copies `fields` from `object` to the stored object of the same name, or creates `object` if there is
    /// none.
    pub fn upsert(&self, resource: &'static Resource, object: Value, fields: &[&str]) -> Option<Object> {
        let update = |stored: &mut Value| fields.iter().for_each(|field| stored.copy_field(&object, field));
        self.modify(resource, &Key::of(&object), update).or_else(|| self.create(resource, object))
    }

    /// Deletes `pod` with a zero grace period, which removes it unless it has finalizers.
    pub fn delete_now(&self, pod: &Value) {
        let options = DeleteOptions { uid: Some(uid(pod).to_owned()), ..DeleteOptions::now() };
        let _ = self.store.delete(&resources::PODS, namespace(pod), name(pod), &options);
    }

    /// Records a Normal event for an object. Does nothing while settling.
    pub fn record_normal(&mut self, object: &Value, reason: &str, message: &str, component: &str) {
        self.record_event("Normal", object, reason, message, component);
    }

    /// Records a Warning event for an object. Does nothing while settling.
    pub fn record_warning(&mut self, object: &Value, reason: &str, message: &str, component: &str) {
        self.record_event("Warning", object, reason, message, component);
    }

    fn record_event(&mut self, kind: &str, object: &Value, reason: &str, message: &str, component: &str) {
        if !self.is_settling {
            let note = events::NewEvent { kind, reason, message, component };
            self.events.record(&self.store, object, &note);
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

/// Returns an object's age in thousandths of the cluster's age. Cluster-scoped objects are the oldest and
/// pods the youngest.
fn age_permille(resource: &Resource, name: &str) -> u32 {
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
