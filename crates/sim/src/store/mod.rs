//! The versioned object store of the simulated cluster, and the only state that the API server and
//! controllers share.
//!
//! One mutex guards the store and is never held across an await. Each write gets the next revision, which
//! becomes the object's `resourceVersion`, and is recorded in the history that watches read. Removing an
//! object immediately does the work that the garbage collector and namespace controller do asynchronously in
//! a real cluster (see `deletion`).

pub mod audit;
pub mod clock;
mod deletion;
pub mod feed;
mod field_index;
pub mod kinds;
pub mod meta;
pub mod resources;
pub mod status;
#[cfg(test)]
mod tests;

use crate::JsonExt;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::watch;

pub use audit::AuditEntry;
pub use deletion::{DeleteOptions, Propagation};
pub use feed::{Change, ChangeKind, Gone, Subscription};
pub use field_index::indexed_field;
pub use kinds::Kinds;
pub use resources::Resource;
pub use status::{FieldError, Status};

/// An immutable, shared Kubernetes object.
pub type Object = Arc<Value>;

/// An object's namespace and name.
type Key = (String, String);
/// A resource's API group and plural name.
type GroupResource = (&'static str, &'static str);

/// A handle to the object store. Clones share the same store.
#[derive(Clone, Default)]
pub struct Store {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    revision_tx: watch::Sender<u64>,
    clock: clock::Clock,
}

#[derive(Default)]
struct State {
    revision: u64,
    /// The time at which the current write started.
    now: jiff::Timestamp,
    kinds: Arc<Kinds>,
    objects: BTreeMap<GroupResource, BTreeMap<Key, Object>>,
    uids: HashMap<String, (&'static Resource, Key)>,
    /// The UIDs of each owner's dependents, by the owner's UID.
    dependents: HashMap<String, BTreeSet<String>>,
    fields: field_index::FieldIndex,
    history: feed::History,
    /// Notifies the subscribers of each resource.
    notifiers: HashMap<GroupResource, watch::Sender<u64>>,
    /// The most recent audit entries, oldest first.
    audit: VecDeque<AuditEntry>,
}

impl Store {
    /// Creates an empty store whose clock starts now.
    pub fn new() -> Store {
        Store::default()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock()
    }

    /// Runs `f` on the state, then notifies subscribers if the revision changed.
    fn write<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state();
        state.now = self.shared.clock.timestamp();
        let result = f(&mut state);
        let revision = state.revision;
        drop(state);
        self.shared.revision_tx.send_if_modified(|seen| std::mem::replace(seen, revision) != revision);
        result
    }

    /// Returns the cluster's wall clock.
    pub fn clock(&self) -> clock::Clock {
        self.shared.clock
    }

    /// Returns the current time in RFC 3339 format, with second precision.
    pub fn now(&self) -> String {
        clock::format_seconds(self.shared.clock.timestamp())
    }

    /// Returns the current time in RFC 3339 format, with microsecond precision.
    pub fn now_micro(&self) -> String {
        clock::format_micros(self.shared.clock.timestamp())
    }

    /// Returns the revision of the last write, or 1 if there has been none.
    pub fn revision(&self) -> u64 {
        self.state().current_revision()
    }

    /// Returns the built-in and custom resource kinds.
    pub fn kinds(&self) -> Arc<Kinds> {
        Arc::clone(&self.state().kinds)
    }

    /// Returns an object if it exists. `namespace` is empty for cluster-scoped kinds.
    pub fn get(&self, resource: &'static Resource, namespace: &str, name: &str) -> Option<Object> {
        self.state().get(resource, &key(namespace, name)).cloned()
    }

    /// Returns an object like `get`, or fails with 404.
    pub fn require(
        &self,
        resource: &'static Resource,
        namespace: &str,
        name: &str,
    ) -> Result<Object, Status> {
        self.get(resource, namespace, name).ok_or_else(|| Status::not_found(resource, name))
    }

    /// Lists the objects of a kind in one namespace or in all, sorted by namespace and name.
    pub fn list(&self, resource: &'static Resource, namespace: Option<&str>) -> Vec<Object> {
        self.list_with_revision(resource, namespace).1
    }

    /// Lists objects like `list`, and also returns the store's revision.
    pub fn list_with_revision(
        &self,
        resource: &'static Resource,
        namespace: Option<&str>,
    ) -> (u64, Vec<Object>) {
        let state = self.state();
        (state.current_revision(), state.list(resource, namespace))
    }

    /// Lists objects as they were at `revision`. Fails if the history no longer reaches back that far.
    pub fn list_exact(
        &self,
        resource: &'static Resource,
        namespace: Option<&str>,
        revision: u64,
    ) -> Result<Vec<Object>, Gone> {
        let state = self.state();
        let later = state.history.newest_first_since(resource, revision)?;
        let current = state.list(resource, namespace).into_iter();
        let mut objects: BTreeMap<Key, Object> = current.map(|object| (key_of(&object), object)).collect();
        for change in later.filter(|change| namespace.is_none_or(|ns| ns == meta::namespace(&change.object)))
        {
            match &change.previous {
                Some(previous) => objects.insert(key_of(&change.object), previous.clone()),
                None => objects.remove(&key_of(&change.object)),
            };
        }
        Ok(objects.into_values().collect())
    }

    /// Creates an object, setting its UID, resource version, creation timestamp, generation and generated
    /// name.
    pub fn create(&self, resource: &'static Resource, object: Value) -> Result<Object, Status> {
        self.write(|state| state.prepare_create(resource, object).map(|object| state.put(resource, object)))
    }

    /// Returns the object that `create` would store, without storing it.
    pub fn dry_run_create(&self, resource: &'static Resource, object: Value) -> Result<Value, Status> {
        self.write(|state| state.prepare_create(resource, object))
    }

    /// Replaces an object. Fails with a conflict if it has a stale `resourceVersion`. A changed `spec`
    /// increments the generation.
    pub fn replace(&self, resource: &'static Resource, object: Value) -> Result<Object, Status> {
        let (namespace, name) = key_of(&object);
        self.try_modify(resource, &namespace, &name, |current| {
            Status::check_version(resource, current, &object)?;
            *current = object;
            Ok(())
        })
    }

    /// Atomically reads, changes and writes an object. Nothing is written if the object is unchanged.
    pub fn modify(
        &self,
        resource: &'static Resource,
        namespace: &str,
        name: &str,
        change: impl FnOnce(&mut Value),
    ) -> Result<Object, Status> {
        self.try_modify(resource, namespace, name, |object| {
            change(object);
            Ok(())
        })
    }

    /// Modifies an object like `modify`, but writes nothing if `change` fails.
    pub fn try_modify(
        &self,
        resource: &'static Resource,
        namespace: &str,
        name: &str,
        change: impl FnOnce(&mut Value) -> Result<(), Status>,
    ) -> Result<Object, Status> {
        self.modify_or_dry_run(resource, namespace, name, false, change)
    }

    /// Modifies an object like `try_modify`. A dry run returns the result without storing it.
    pub fn modify_or_dry_run(
        &self,
        resource: &'static Resource,
        namespace: &str,
        name: &str,
        dry_run: bool,
        change: impl FnOnce(&mut Value) -> Result<(), Status>,
    ) -> Result<Object, Status> {
        let key = key(namespace, name);
        self.write(|state| {
            let current =
                state.get(resource, &key).cloned().ok_or_else(|| Status::not_found(resource, name))?;
            let mut next = Value::clone(&current);
            change(&mut next)?;
            preserve_identity(resource, &current, &mut next);
            if dry_run {
                return Ok(Object::new(next));
            }
            Ok(if next == *current { current } else { state.update(resource, &key, next) })
        })
    }

    /// Deletes an object as the API server does, honoring grace periods, finalizers, preconditions and the
    /// propagation policy. Returns the updated object, or its last state if it was removed.
    ///
    /// Kubelets remove a stopped pod with `DeleteOptions::now`, which still respects finalizers.
    pub fn delete(
        &self,
        resource: &'static Resource,
        namespace: &str,
        name: &str,
        options: &DeleteOptions,
    ) -> Result<Object, Status> {
        self.delete_with_outcome(resource, namespace, name, options).map(|(object, _)| object)
    }

    /// Deletes an object like `delete`, and also returns whether it was removed.
    pub fn delete_with_outcome(
        &self,
        resource: &'static Resource,
        namespace: &str,
        name: &str,
        options: &DeleteOptions,
    ) -> Result<(Object, bool), Status> {
        self.write(|state| state.delete(resource, &key(namespace, name), options))
    }

    /// Removes an object immediately, ignoring its grace period and finalizers, and garbage-collects its
    /// dependents.
    pub fn remove(&self, resource: &'static Resource, namespace: &str, name: &str) -> Option<Object> {
        self.write(|state| state.remove(resource, &key(namespace, name)))
    }

    /// Subscribes to all changes after `since`, or from now on. Fails if the history no longer reaches back
    /// that far.
    pub fn subscribe(&self, since: Option<u64>) -> Result<Subscription, Gone> {
        let state = self.state();
        let since = since.unwrap_or(state.current_revision());
        state.history.first_after(None, since)?;
        Ok(Subscription {
            store: self.clone(),
            resource: None,
            since,
            notifier: self.shared.revision_tx.subscribe(),
        })
    }

    /// Subscribes to the changes of one kind after `since`. Other kinds do not wake the subscriber. Fails if
    /// the history no longer reaches back that far.
    pub fn subscribe_to(&self, resource: &'static Resource, since: u64) -> Result<Subscription, Gone> {
        let mut state = self.state();
        state.history.first_after(Some(resource), since)?;
        let notifier = state.notifiers.entry(group_resource(resource)).or_default().subscribe();
        Ok(Subscription { store: self.clone(), resource: Some(resource), since, notifier })
    }

    /// Returns the current revision and the first change after `since`, if any.
    fn change_after(&self, resource: Option<&Resource>, since: u64) -> Result<(u64, Option<Change>), Gone> {
        let state = self.state();
        Ok((state.current_revision().max(since), state.history.first_after(resource, since)?))
    }

    /// Discards the history like an etcd compaction, which expires every older `resourceVersion`.
    pub fn compact(&self) {
        let mut state = self.state();
        let revision = state.current_revision();
        state.history.compact(revision);
    }

    /// Fails if `revision` has been compacted.
    pub fn check_not_compacted(&self, revision: u64) -> Result<(), Gone> {
        self.state().history.check(revision)
    }

    /// Records a mutating request in the audit log, dropping the oldest entry if the log is full.
    pub fn record_audit(&self, entry: AuditEntry) {
        let audit = &mut self.state().audit;
        audit.push_back(entry);
        if audit.len() > audit::MAX_ENTRIES {
            audit.pop_front();
        }
    }

    /// Returns the audit log, oldest entry first.
    pub fn audit_log(&self) -> Vec<AuditEntry> {
        self.state().audit.iter().cloned().collect()
    }
}

fn group_resource(resource: &Resource) -> GroupResource {
    (resource.group, resource.plural)
}

fn key(namespace: &str, name: &str) -> Key {
    (namespace.to_owned(), name.to_owned())
}

fn key_of(object: &Value) -> Key {
    key(meta::namespace(object), meta::name(object))
}

/// Restores the fields that no write may change, and increments the generation if the spec changed.
fn preserve_identity(resource: &Resource, old: &Value, new: &mut Value) {
    new["apiVersion"] = json!(resource.api_version());
    new["kind"] = json!(resource.kind);
    let spec_changed = old["spec"] != new["spec"];
    new["metadata"].ensure_object();
    for field in ["name", "namespace", "uid", "creationTimestamp", "resourceVersion"] {
        new["metadata"].copy_field(&old["metadata"], field);
    }
    if resource.generation {
        let generation = old["metadata"]["generation"].as_i64().unwrap_or(1) + i64::from(spec_changed);
        new["metadata"]["generation"] = json!(generation);
    }
}

impl State {
    /// Returns the current revision. It is never 0, which means "any version" in requests.
    fn current_revision(&self) -> u64 {
        self.revision.max(1)
    }

    fn get(&self, resource: &Resource, key: &Key) -> Option<&Object> {
        self.objects.get(&group_resource(resource))?.get(key)
    }

    fn list(&self, resource: &Resource, namespace: Option<&str>) -> Vec<Object> {
        let Some(table) = self.objects.get(&group_resource(resource)) else { return Vec::new() };
        match namespace {
            None => table.values().cloned().collect(),
            Some(namespace) => table
                .range(key(namespace, "")..)
                .take_while(|((ns, _), _)| ns == namespace)
                .map(|(_, object)| object.clone())
                .collect(),
        }
    }

    fn prepare_create(&self, resource: &'static Resource, mut object: Value) -> Result<Value, Status> {
        let metadata = meta::metadata_mut(&mut object);
        let base = metadata.get("generateName").and_then(Value::as_str).unwrap_or_default().to_owned();
        let mut name = metadata.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
        if name.is_empty() && !base.is_empty() {
            name = meta::generate_name(&base);
        }

        let namespace = if resource.namespaced {
            metadata.get("namespace").and_then(Value::as_str).unwrap_or("default").to_owned()
        } else {
            metadata.remove("namespace");
            String::new()
        };

        if self.get(resource, &key(&namespace, &name)).is_some() {
            return Err(Status::already_exists(resource, &name));
        }

        metadata.insert("name".into(), json!(name));
        if resource.namespaced {
            metadata.insert("namespace".into(), json!(namespace));
        }
        metadata.entry("uid").or_insert_with(|| json!(meta::new_uid()));
        metadata.entry("creationTimestamp").or_insert_with(|| json!(clock::format_seconds(self.now)));

        if resource.generation {
            metadata.insert("generation".into(), json!(1));
        }
        object["apiVersion"] = json!(resource.api_version());
        object["kind"] = json!(resource.kind);
        Ok(object)
    }

    fn update(&mut self, resource: &'static Resource, key: &Key, next: Value) -> Object {
        let written = self.put(resource, next);
        // Remove a deleted object once its last finalizer is gone and its grace period is zero
        // (`ShouldDeleteDuringUpdate` in the registry).
        let should_remove = meta::is_deleting(&written)
            && meta::finalizers(&written).is_empty()
            && written["metadata"]["deletionGracePeriodSeconds"].as_i64() == Some(0);
        if should_remove {
            self.remove(resource, key);
        }
        written
    }

    /// Stores an object under the next revision.
    fn put(&mut self, resource: &'static Resource, mut object: Value) -> Object {
        self.revision = self.current_revision() + 1;
        meta::metadata_mut(&mut object).insert("resourceVersion".into(), json!(self.revision.to_string()));

        let key = key_of(&object);
        if kinds::is_crd(resource) {
            Arc::make_mut(&mut self.kinds).register(&object);
        }

        let object = Arc::new(object);
        let previous =
            self.objects.entry(group_resource(resource)).or_default().insert(key.clone(), object.clone());
        if let Some(previous) = &previous {
            self.unindex_owners(previous);
            self.fields.remove(resource, &key, previous);
        }
        self.fields.insert(resource, &key, &object);
        self.index_owners(resource, key, &object);

        let kind = if previous.is_some() { ChangeKind::Modified } else { ChangeKind::Added };
        self.record(Change { revision: self.revision, kind, resource, object: object.clone(), previous });
        object
    }

    fn record(&mut self, change: Change) {
        if let Some(notifier) = self.notifiers.get(&group_resource(change.resource)) {
            notifier.send_replace(change.revision);
        }
        self.history.push(change);
    }

    /// Removes an object under the next revision, without garbage collection.
    fn take(&mut self, resource: &'static Resource, key: &Key) -> Option<Object> {
        let previous = self.objects.get_mut(&group_resource(resource))?.remove(key)?;
        self.unindex_owners(&previous);
        self.fields.remove(resource, key, &previous);
        self.uids.remove(meta::uid(&previous));
        self.revision = self.current_revision() + 1;
        let mut last = Value::clone(&previous);
        meta::metadata_mut(&mut last).insert("resourceVersion".into(), json!(self.revision.to_string()));
        let object = Arc::new(last);
        let kind = ChangeKind::Deleted;
        let previous = Some(previous);
        self.record(Change { revision: self.revision, kind, resource, object: object.clone(), previous });
        Some(object)
    }

    fn index_owners(&mut self, resource: &'static Resource, key: Key, object: &Value) {
        let uid = meta::uid(object).to_owned();
        for owner in meta::owner_uids(object) {
            self.dependents.entry(owner).or_default().insert(uid.clone());
        }
        self.uids.insert(uid, (resource, key));
    }

    fn unindex_owners(&mut self, object: &Value) {
        for owner in meta::owner_uids(object) {
            if let Some(dependents) = self.dependents.get_mut(&owner) {
                dependents.remove(meta::uid(object));
                if dependents.is_empty() {
                    self.dependents.remove(&owner);
                }
            }
        }
    }
}
