//! Deletes objects as the API server does (the registry's `BeforeDelete` and the pod strategy's `CheckGracefulDelete`).
//!
//! The work of the garbage collector and namespace controller follows synchronously: dependents of a removed owner are
//! deleted, and a terminating namespace is emptied and then removed.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::kinds::defines;
use super::resources::{EVENTS, NAMESPACES, PODS, Resource};
use super::{Key, Object, State, Status, clock, key, meta};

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
pub struct Deletion {
    /// The grace period in seconds, or `None` to use the pod's own.
    pub grace: Option<i64>,
    /// The UID that the object must have.
    pub uid: Option<String>,
    pub resource_version: Option<String>,
    pub propagation: Propagation,
    /// Whether to validate the request without changing anything.
    pub dry_run: bool,
}

impl Deletion {
    /// Returns options with a zero grace period, as a kubelet uses for a stopped pod.
    pub fn now() -> Deletion {
        Deletion { grace: Some(0), ..Deletion::default() }
    }

    /// Fails with 409 if the object does not have the required UID or resource version.
    pub fn check(&self, r: &Resource, object: &Value) -> Result<(), Status> {
        let mut shown = Status::conflict(r, meta::name(object), "");
        let mut refuse = |what: &str, wanted: &str, has: &str, why: &str| {
            shown.message = format!(
                "Operation cannot be fulfilled on {} {:?}: the {what} in the precondition ({wanted}) does not match \
                 the {what} in record ({has}). {why}",
                r.kind,
                meta::name(object)
            );
            Err(shown.clone())
        };
        let (uid, version) = (meta::uid(object), meta::text(object, "resourceVersion"));
        if let Some(wanted) = self.uid.as_deref().filter(|wanted| *wanted != uid) {
            return refuse("UID", wanted, uid, "The object might have been deleted and then recreated");
        }
        if let Some(wanted) = self.resource_version.as_deref().filter(|wanted| *wanted != version) {
            return refuse("ResourceVersion", wanted, version, "The object might have been modified");
        }
        Ok(())
    }
}

/// Returns the effective grace period of a pod, or `None` for other kinds (`CheckGracefulDelete`).
fn grace_of(r: &Resource, object: &Value, asked: Option<i64>) -> Option<i64> {
    if *r != PODS {
        return None;
    }
    let own = object["spec"]["terminationGracePeriodSeconds"].as_i64();
    let period = asked.or(own).unwrap_or(30);
    let phase = object["status"]["phase"].as_str().unwrap_or_default();
    let runs_nowhere = object["spec"]["nodeName"].as_str().unwrap_or_default().is_empty();
    if runs_nowhere || matches!(phase, "Failed" | "Succeeded") {
        return Some(0);
    }
    Some(if period < 0 { 1 } else { period })
}

/// The effect of a delete request on an object.
enum Verdict {
    Gone,
    /// The object stays, updated with a deletion timestamp.
    Marked(Value),
    /// The object is already being deleted and does not change.
    Pending,
}

fn judge(r: &Resource, current: &Value, how: &Deletion, has_dependents: bool, now: Timestamp) -> Verdict {
    let mut next = current.clone();
    let mut finalizers: Vec<String> = meta::finalizers(current).into_iter().map(str::to_owned).collect();
    if how.propagation == Propagation::Foreground && has_dependents {
        let mark = "foregroundDeletion".to_owned();
        if !finalizers.contains(&mark) {
            finalizers.push(mark);
            meta::set_finalizers(&mut next, &finalizers);
        }
    }
    let mut grace = grace_of(r, current, how.grace);
    if meta::is_deleting(current) {
        let running = current["metadata"]["deletionGracePeriodSeconds"].as_i64();
        match (running, how.grace) {
            (Some(running), Some(asked)) if asked < running && *r == PODS => {
                let asked = asked.max(0);
                grace = Some(asked);
                let at = clock::parse(meta::text(current, "deletionTimestamp")).unwrap_or(now);
                mark(&mut next, clock::shifted(at, asked - running), asked);
            }
            (Some(running), _) if running > 0 || !finalizers.is_empty() => return Verdict::Pending,
            (None, _) if !finalizers.is_empty() => return Verdict::Pending,
            _ => grace = Some(0),
        }
    } else {
        let seconds = grace.unwrap_or(0);
        mark(&mut next, clock::shifted(now, seconds), seconds);
        if let Some(generation) = current["metadata"]["generation"].as_i64() {
            next["metadata"]["generation"] = json!(generation + 1);
        }
    }
    if finalizers.is_empty() && grace.unwrap_or(0) == 0 { Verdict::Gone } else { Verdict::Marked(next) }
}

fn mark(object: &mut Value, at: Timestamp, grace: i64) {
    let metadata = meta::metadata_mut(object);
    metadata.insert("deletionTimestamp".into(), json!(clock::seconds(at)));
    metadata.insert("deletionGracePeriodSeconds".into(), json!(grace));
}

impl State {
    /// Deletes an object, and returns its latest state and whether it was removed.
    pub(super) fn delete(
        &mut self,
        r: &'static Resource,
        key: &Key,
        how: &Deletion,
        now: Timestamp,
    ) -> Result<(Object, bool), Status> {
        let current = self.get(r, key).cloned().ok_or_else(|| Status::not_found(r, &key.1))?;
        how.check(r, &current)?;
        if *r == NAMESPACES {
            return Ok(self.delete_namespace(&current, how, now));
        }
        let uid = meta::uid(&current).to_owned();
        if how.propagation == Propagation::Orphan && !how.dry_run {
            self.orphan(&uid);
        }
        match judge(r, &current, how, self.dependents.contains_key(&uid), now) {
            Verdict::Pending => Ok((current, false)),
            Verdict::Marked(next) if how.dry_run => Ok((Object::new(next), false)),
            Verdict::Gone if how.dry_run => Ok((current, true)),
            Verdict::Marked(next) => {
                let object = if next == *current { current } else { self.put(r, next) };
                if how.propagation == Propagation::Foreground {
                    self.collect(&uid, now);
                }
                let gone = self.get(r, key).is_none();
                Ok((object, gone))
            }
            Verdict::Gone => {
                let object = self.remove(r, key, now).unwrap_or(current);
                Ok((object, true))
            }
        }
    }

    /// Removes an object, then deletes its dependents and finishes any foreground owner or terminating namespace that
    /// was waiting for it.
    pub(super) fn remove(&mut self, r: &'static Resource, key: &Key, now: Timestamp) -> Option<Object> {
        let gone = self.take(r, key)?;
        self.collect(meta::uid(&gone), now);
        for owner in meta::owner_uids(&gone) {
            self.release(&owner, now);
        }
        if defines(r)
            && let Some(kind) = Arc::make_mut(&mut self.kinds).forget(&gone)
        {
            for object in self.list(kind, None) {
                self.remove(kind, &super::key(meta::namespace(&object), meta::name(&object)), now);
            }
        }
        if *r == NAMESPACES {
            self.empty(&key.1, now);
        } else if r.namespaced {
            self.finish_namespace(&key.0, now);
        }
        Some(gone)
    }

    /// Deletes the dependents of `uid` that have no other existing owner.
    fn collect(&mut self, uid: &str, now: Timestamp) {
        let dependents: BTreeSet<String> = self.dependents.get(uid).cloned().unwrap_or_default();
        for dependent in dependents {
            let Some((r, key)) = self.uids.get(&dependent).cloned() else { continue };
            let Some(object) = self.get(r, &key).cloned() else { continue };
            let others = meta::owner_uids(&object);
            let lives = others.iter().any(|owner| owner != uid && self.uids.contains_key(owner));
            if !lives {
                let foreground = self.uids.contains_key(uid);
                let propagation = if foreground { Propagation::Foreground } else { Propagation::Background };
                let _ = self.delete(r, &key, &Deletion { propagation, ..Deletion::default() }, now);
            }
        }
    }

    /// Completes the foreground deletion of an owner once it has no dependents.
    fn release(&mut self, uid: &str, now: Timestamp) {
        if self.dependents.contains_key(uid) {
            return;
        }
        let Some((r, key)) = self.uids.get(uid).cloned() else { return };
        let Some(owner) = self.get(r, &key).cloned() else { return };
        let all = meta::finalizers(&owner);
        if !all.contains(&"foregroundDeletion") {
            return;
        }
        let rest: Vec<String> =
            all.into_iter().filter(|f| *f != "foregroundDeletion").map(str::to_owned).collect();
        let done = rest.is_empty();
        let mut next = Value::clone(&owner);
        meta::set_finalizers(&mut next, &rest);
        self.put(r, next);
        if done {
            self.remove(r, &key, now);
        }
    }

    /// Removes the owner reference to `uid` from its dependents.
    fn orphan(&mut self, uid: &str) {
        let dependents: BTreeSet<String> = self.dependents.get(uid).cloned().unwrap_or_default();
        for dependent in dependents {
            let Some((r, key)) = self.uids.get(&dependent).cloned() else { continue };
            let Some(object) = self.get(r, &key).cloned() else { continue };
            let mut next = Value::clone(&object);
            if let Some(owners) = next["metadata"]["ownerReferences"].as_array_mut() {
                owners.retain(|owner| owner["uid"] != uid);
            }
            self.put(r, next);
        }
    }

    fn delete_namespace(&mut self, current: &Object, how: &Deletion, now: Timestamp) -> (Object, bool) {
        let name = meta::name(current).to_owned();
        let mut next = Value::clone(current);
        if !meta::is_deleting(current) {
            meta::metadata_mut(&mut next).insert("deletionTimestamp".into(), json!(clock::seconds(now)));
        }
        next["status"]["phase"] = json!("Terminating");
        if how.dry_run {
            return (Object::new(next), false);
        }
        let marked = if next == **current { current.clone() } else { self.put(&NAMESPACES, next) };
        self.empty(&name, now);
        self.finish_namespace(&name, now);
        let gone = self.get(&NAMESPACES, &key("", &name)).is_none();
        (marked, gone)
    }

    fn empty(&mut self, namespace: &str, now: Timestamp) {
        for r in Arc::clone(&self.kinds).all().filter(|r| r.namespaced) {
            for object in self.list(r, Some(namespace)) {
                let _ = self.delete(r, &key(namespace, meta::name(&object)), &Deletion::default(), now);
            }
        }
    }

    /// Removes a terminating namespace if it is empty and has no finalizer other than `kubernetes`.
    fn finish_namespace(&mut self, name: &str, now: Timestamp) {
        let place = key("", name);
        let Some(namespace) = self.get(&NAMESPACES, &place) else { return };
        if !meta::is_deleting(namespace) || !meta::finalizers(namespace).is_empty() {
            return;
        }
        let foreign = namespace["spec"]["finalizers"]
            .as_array()
            .is_some_and(|all| all.iter().any(|f| f.as_str() != Some("kubernetes")));
        // Events emitted during termination do not keep a namespace alive.
        let told = self.list(&EVENTS, Some(name));
        let empty = self
            .kinds
            .all()
            .filter(|r| r.namespaced && r.plural != EVENTS.plural)
            .all(|r| self.objects.get(&(r.group, r.plural)).is_none_or(|t| !has_namespace(t, name)));
        if empty && !foreign {
            for event in told {
                self.take(&EVENTS, &key(name, meta::name(&event)));
            }
            self.remove(&NAMESPACES, &place, now);
        }
    }
}

fn has_namespace(table: &std::collections::BTreeMap<Key, Object>, namespace: &str) -> bool {
    table.range(key(namespace, "")..).next().is_some_and(|((ns, _), _)| ns == namespace)
}
