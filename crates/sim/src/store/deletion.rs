//! Deletes objects as the API server does (the registry's `BeforeDelete` and the pod strategy's
//! `CheckGracefulDelete`).
//!
//! The work of the garbage collector and namespace controller follows synchronously: dependents of a removed
//! owner are deleted, and a terminating namespace is emptied and then removed.

use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::kinds::is_crd;
use super::resources::{EVENTS, NAMESPACES, PODS, Resource};
use super::{Key, Object, State, Status, clock, key, key_of, meta};
use crate::JsonExt;

/// The finalizer that keeps an owner until its dependents are gone.
const FOREGROUND_FINALIZER: &str = "foregroundDeletion";

/// How deleting an owner affects its dependents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Propagation {
    /// Dependents are deleted after the owner.
    #[default]
    Background,
    /// Dependents are deleted before the owner.
    Foreground,
    /// Dependents are kept and lose their owner reference.
    Orphan,
}

/// The options and preconditions of a delete request.
#[derive(Debug, Clone, Default)]
pub struct DeleteOptions {
    /// The grace period in seconds, or `None` to use the pod's own.
    pub grace: Option<i64>,
    /// The UID that the object must have.
    pub uid: Option<String>,
    pub resource_version: Option<String>,
    pub propagation: Propagation,
    /// Whether to validate the request without changing anything.
    pub dry_run: bool,
}

impl DeleteOptions {
    /// Returns options with a zero grace period, as a kubelet uses for a stopped pod.
    pub fn now() -> DeleteOptions {
        DeleteOptions { grace: Some(0), ..DeleteOptions::default() }
    }

    /// Fails with 409 if the object does not have the required UID or resource version.
    pub fn check_preconditions(&self, resource: &Resource, object: &Value) -> Result<(), Status> {
        let mut conflict = Status::conflict(resource, meta::name(object), "");
        let mut reject = |field: &str, expected: &str, actual: &str, hint: &str| {
            conflict.message = format!(
                "Operation cannot be fulfilled on {} {:?}: the {field} in the precondition ({expected}) does not match \
                 the {field} in record ({actual}). {hint}",
                resource.kind,
                meta::name(object)
            );
            Err(conflict.clone())
        };

        let uid = meta::uid(object);
        let version = meta::text(object, "resourceVersion");
        if let Some(expected) = self.uid.as_deref().filter(|expected| *expected != uid) {
            return reject("UID", expected, uid, "The object might have been deleted and then recreated");
        }
        if let Some(expected) = self.resource_version.as_deref().filter(|expected| *expected != version) {
            return reject("ResourceVersion", expected, version, "The object might have been modified");
        }
        Ok(())
    }
}

/// Returns the effective grace period of a pod, or `None` for other kinds (`CheckGracefulDelete`).
fn grace_period(resource: &Resource, object: &Value, requested: Option<i64>) -> Option<i64> {
    if *resource != PODS {
        return None;
    }
    let pod_default = object["spec"]["terminationGracePeriodSeconds"].as_i64();
    let period = requested.or(pod_default).unwrap_or(30);
    let is_unscheduled = object["spec"]["nodeName"].text().is_empty();
    if is_unscheduled || matches!(object["status"]["phase"].text(), "Failed" | "Succeeded") {
        return Some(0);
    }
    Some(if period < 0 { 1 } else { period })
}

/// The effect of a delete request on an object.
enum DeleteOutcome {
    Removed,
    /// The object stays, updated with a deletion timestamp.
    Marked(Value),
    /// The object is already being deleted and does not change.
    Pending,
}

fn evaluate_deletion(
    resource: &Resource,
    current: &Value,
    options: &DeleteOptions,
    has_dependents: bool,
    now: Timestamp,
) -> DeleteOutcome {
    let mut next = current.clone();
    let is_foreground = options.propagation == Propagation::Foreground && has_dependents;
    if is_foreground && !meta::finalizers(current).contains(&FOREGROUND_FINALIZER) {
        meta::add_finalizer(&mut next, FOREGROUND_FINALIZER);
    }

    let has_finalizers = !meta::finalizers(&next).is_empty();
    let mut grace = grace_period(resource, current, options.grace);
    if meta::is_deleting(current) {
        let current_grace = current["metadata"]["deletionGracePeriodSeconds"].as_i64();
        match (current_grace, options.grace) {
            (Some(current_grace), Some(requested)) if requested < current_grace && *resource == PODS => {
                let requested = requested.max(0);
                grace = Some(requested);
                let deadline = clock::parse(meta::text(current, "deletionTimestamp")).unwrap_or(now);
                mark_deleting(&mut next, clock::add_seconds(deadline, requested - current_grace), requested);
            }
            (Some(current_grace), _) if current_grace > 0 || has_finalizers => {
                return DeleteOutcome::Pending;
            }
            (None, _) if has_finalizers => return DeleteOutcome::Pending,
            _ => grace = Some(0),
        }
    } else {
        let seconds = grace.unwrap_or(0);
        mark_deleting(&mut next, clock::add_seconds(now, seconds), seconds);
        if let Some(generation) = current["metadata"]["generation"].as_i64() {
            next["metadata"]["generation"] = json!(generation + 1);
        }
    }

    if !has_finalizers && grace.unwrap_or(0) == 0 {
        DeleteOutcome::Removed
    } else {
        DeleteOutcome::Marked(next)
    }
}

fn mark_deleting(object: &mut Value, deadline: Timestamp, grace: i64) {
    let metadata = meta::metadata_mut(object);
    metadata.insert("deletionTimestamp".into(), json!(clock::format_seconds(deadline)));
    metadata.insert("deletionGracePeriodSeconds".into(), json!(grace));
}

impl State {
    /// Deletes an object, and returns its latest state and whether it was removed.
    pub(super) fn delete(
        &mut self,
        resource: &'static Resource,
        key: &Key,
        options: &DeleteOptions,
    ) -> Result<(Object, bool), Status> {
        let current = self.get(resource, key).cloned().ok_or_else(|| Status::not_found(resource, &key.1))?;
        options.check_preconditions(resource, &current)?;
        if *resource == NAMESPACES {
            return Ok(self.delete_namespace(&current, options));
        }

        let uid = meta::uid(&current).to_owned();
        if options.propagation == Propagation::Orphan && !options.dry_run {
            self.orphan_dependents(&uid);
        }

        match evaluate_deletion(resource, &current, options, self.dependents.contains_key(&uid), self.now) {
            DeleteOutcome::Pending => Ok((current, false)),
            DeleteOutcome::Marked(next) if options.dry_run => Ok((Object::new(next), false)),
            DeleteOutcome::Removed if options.dry_run => Ok((current, true)),
            DeleteOutcome::Marked(next) => {
                let object = if next == *current { current } else { self.put(resource, next) };
                if options.propagation == Propagation::Foreground {
                    self.collect_dependents(&uid);
                }
                Ok((object, self.get(resource, key).is_none()))
            }
            DeleteOutcome::Removed => Ok((self.remove(resource, key).unwrap_or(current), true)),
        }
    }

    /// Removes an object, then deletes its dependents and finishes any foreground owner or terminating
    /// namespace that was waiting for it.
    pub(super) fn remove(&mut self, resource: &'static Resource, key: &Key) -> Option<Object> {
        let removed = self.take(resource, key)?;
        self.collect_dependents(meta::uid(&removed));
        for owner in meta::owner_uids(&removed) {
            self.finish_foreground_deletion(&owner);
        }

        if is_crd(resource)
            && let Some(kind) = Arc::make_mut(&mut self.kinds).unregister(&removed)
        {
            for object in self.list(kind, None) {
                self.remove(kind, &key_of(&object));
            }
        }

        if *resource == NAMESPACES {
            self.delete_namespace_content(&key.1);
        } else if resource.namespaced {
            self.finish_namespace(&key.0);
        }
        Some(removed)
    }

    fn find_by_uid(&self, uid: &str) -> Option<(&'static Resource, Key, Object)> {
        let (resource, key) = self.uids.get(uid)?;
        Some((*resource, key.clone(), self.get(resource, key)?.clone()))
    }

    /// Deletes the dependents of `uid` that have no other existing owner.
    fn collect_dependents(&mut self, uid: &str) {
        for dependent in self.dependents.get(uid).cloned().unwrap_or_default() {
            let Some((resource, key, object)) = self.find_by_uid(&dependent) else { continue };
            let owners = meta::owner_uids(&object);
            let has_other_owner = owners.iter().any(|owner| owner != uid && self.uids.contains_key(owner));
            if !has_other_owner {
                let foreground = self.uids.contains_key(uid);
                let propagation = if foreground { Propagation::Foreground } else { Propagation::Background };
                let _ =
                    self.delete(resource, &key, &DeleteOptions { propagation, ..DeleteOptions::default() });
            }
        }
    }

    /// Completes the foreground deletion of an owner once it has no dependents.
    fn finish_foreground_deletion(&mut self, uid: &str) {
        let Some((resource, key, owner)) = self.find_by_uid(uid) else { return };
        if self.dependents.contains_key(uid) || !meta::finalizers(&owner).contains(&FOREGROUND_FINALIZER) {
            return;
        }
        let mut next = Value::clone(&owner);
        meta::remove_finalizer(&mut next, FOREGROUND_FINALIZER);
        if meta::finalizers(&self.put(resource, next)).is_empty() {
            self.remove(resource, &key);
        }
    }

    /// Removes the owner reference to `uid` from its dependents.
    fn orphan_dependents(&mut self, uid: &str) {
        for dependent in self.dependents.get(uid).cloned().unwrap_or_default() {
            let Some((resource, _, object)) = self.find_by_uid(&dependent) else { continue };
            let mut next = Value::clone(&object);
            if let Some(owners) = next["metadata"]["ownerReferences"].as_array_mut() {
                owners.retain(|owner| owner["uid"] != uid);
            }
            self.put(resource, next);
        }
    }

    fn delete_namespace(&mut self, current: &Object, options: &DeleteOptions) -> (Object, bool) {
        let name = meta::name(current).to_owned();
        let mut next = Value::clone(current);
        if !meta::is_deleting(current) {
            next["metadata"]["deletionTimestamp"] = json!(clock::format_seconds(self.now));
        }
        next["status"]["phase"] = json!("Terminating");
        if options.dry_run {
            return (Object::new(next), false);
        }
        let marked = if next == **current { current.clone() } else { self.put(&NAMESPACES, next) };
        self.delete_namespace_content(&name);
        self.finish_namespace(&name);
        (marked, self.get(&NAMESPACES, &key("", &name)).is_none())
    }

    fn delete_namespace_content(&mut self, namespace: &str) {
        for resource in Arc::clone(&self.kinds).all().filter(|resource| resource.namespaced) {
            for object in self.list(resource, Some(namespace)) {
                let _ = self.delete(resource, &key_of(&object), &DeleteOptions::default());
            }
        }
    }

    /// Removes a terminating namespace if it is empty and has no finalizer other than `kubernetes`.
    fn finish_namespace(&mut self, name: &str) {
        let namespace_key = key("", name);
        let Some(namespace) = self.get(&NAMESPACES, &namespace_key) else { return };
        if !meta::is_deleting(namespace) || !meta::finalizers(namespace).is_empty() {
            return;
        }

        let has_other_finalizer = namespace["spec"]["finalizers"].items().iter().any(|f| f != "kubernetes");
        // Events emitted during termination do not keep a namespace alive.
        let is_empty = |resource: &Resource| {
            let table = self.objects.get(&(resource.group, resource.plural));
            resource.plural == EVENTS.plural || table.is_none_or(|table| !has_namespace(table, name))
        };
        if !has_other_finalizer && self.kinds.all().filter(|resource| resource.namespaced).all(is_empty) {
            for event in self.list(&EVENTS, Some(name)) {
                self.take(&EVENTS, &key(name, meta::name(&event)));
            }
            self.remove(&NAMESPACES, &namespace_key);
        }
    }
}

fn has_namespace(table: &std::collections::BTreeMap<Key, Object>, namespace: &str) -> bool {
    table.range(key(namespace, "")..).next().is_some_and(|((ns, _), _)| ns == namespace)
}
