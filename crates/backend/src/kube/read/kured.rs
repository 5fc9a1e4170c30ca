//! Parses the reboot lock that kured stores in an annotation on its DaemonSet.
//!
//! The lock is either a single object, `{"nodeID": "worker-1", "created": "...", "TTL": 0}`, or
//! `{"maxOwners": 2, "locks": [...]}` if several nodes may reboot at once. The latter remains with an empty
//! list after release (`pkg/daemonsetlock`).

use crate::kube::rows::{Annotations, Meta, nullable, sanitize_owned, time};
use pitstop_domain::{Actor, Stamp};

use serde::Deserialize;
use std::time::Duration;

const LOCK_ANNOTATIONS: [&str; 2] = ["weave.works/kured-node-lock", "kured.dev/kured-node-lock"];

#[derive(Default, Deserialize)]
#[serde(default)]
struct KuredLock {
    #[serde(rename = "nodeID")]
    node: Option<String>,
    #[serde(deserialize_with = "time")]
    created: Option<Stamp>,
    /// The lifetime in nanoseconds, or 0 if the lock never expires.
    #[serde(rename = "TTL")]
    ttl: u64,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum KuredLocks {
    Many {
        #[serde(deserialize_with = "nullable")]
        locks: Vec<KuredLock>,
    },
    One(KuredLock),
}

impl KuredLock {
    /// Returns whether the lock has outlived its TTL, in which case kured ignores it.
    fn is_expired(&self, now: Stamp) -> bool {
        let ttl = Duration::from_nanos(self.ttl);
        !ttl.is_zero() && self.created.is_some_and(|created| now.since(created) >= ttl)
    }
}

/// Returns the current holders of a DaemonSet's lock. An annotation that cannot be parsed counts as a held
/// lock.
pub(super) fn lock_holders(daemon_set: &Meta<Annotations>, now: Stamp) -> Vec<Actor> {
    let found = LOCK_ANNOTATIONS.iter().find_map(|key| Some((*key, daemon_set.annotations.get(*key)?)));
    let Some((key, text)) = found.filter(|(_, text)| !text.is_empty()) else { return Vec::new() };
    let mut locks = match serde_json::from_str(text) {
        Ok(KuredLocks::Many { locks }) => locks,
        Ok(KuredLocks::One(lock)) => vec![lock],
        Err(_) => vec![KuredLock::default()],
    };
    locks.retain(|lock| !lock.is_expired(now));

    // One annotation holds all locks, so only suggest removing it if there is exactly one.
    let clear = (locks.len() == 1).then(|| {
        crate::cmd!("kubectl -n {} annotate daemonset {} {}-", daemon_set.namespace, daemon_set.name, key)
    });
    let to_actor = |lock: KuredLock| Actor {
        tool: "kured".to_owned(),
        kind: "DaemonSet".to_owned(),
        namespace: sanitize_owned(daemon_set.namespace.clone()),
        name: sanitize_owned(daemon_set.name.clone()),
        node: lock.node.map(sanitize_owned),
        what: "holding its reboot lock".to_owned(),
        since: lock.created,
        clear: clear.clone(),
    };
    locks.into_iter().map(to_actor).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_holders(text: &str) -> Vec<Actor> {
        let annotations =
            std::collections::BTreeMap::from([(LOCK_ANNOTATIONS[0].to_owned(), text.to_owned())]);
        let daemon_set =
            Meta { annotations, namespace: "kube-system".into(), name: "kured".into(), ..Meta::default() };
        lock_holders(&daemon_set, Stamp::parse("2026-12-18T12:00:00Z").unwrap())
    }

    fn locked_nodes(text: &str) -> Vec<String> {
        parse_holders(text)
            .into_iter()
            .map(|actor| actor.node.map_or("?".into(), |node| node.to_string()))
            .collect()
    }

    #[test]
    fn ignores_empty_and_expired_locks() {
        for free in [
            "",
            r#"{"maxOwners":2,"locks":[]}"#,
            r#"{"maxOwners":2,"locks":null}"#,
            r#"{"nodeID":"w-1","created":"2026-12-18T11:00:00Z","TTL":1800000000000}"#,
            r#"{"maxOwners":2,"locks":[{"nodeID":"w-1","created":"2026-12-18T11:00:00Z","TTL":1800000000000}]}"#,
        ] {
            assert!(parse_holders(free).is_empty(), "{free}");
        }

        let single =
            r#"{"nodeID":"w-1","metadata":{"unschedulable":false},"created":"2026-12-18T11:00:00Z","TTL":0}"#;
        assert_eq!(locked_nodes(single), ["w-1"]);

        let unexpired = single.replace("\"TTL\":0", "\"TTL\":7200000000000");
        assert_eq!(locked_nodes(&unexpired), ["w-1"]);
        assert_eq!(
            locked_nodes(r#"{"maxOwners":2,"locks":[{"nodeID":"w-1"},{"nodeID":"w-2"}]}"#),
            ["w-1", "w-2"]
        );
        assert_eq!(locked_nodes("locked manually"), ["?"], "an unparsable value still counts as a lock");
    }

    #[test]
    fn suggests_clear_command_only_for_single_lock() {
        let clear = parse_holders(r#"{"nodeID":"w-1"}"#).remove(0).clear;
        let command = "kubectl -n kube-system annotate daemonset kured weave.works/kured-node-lock-";
        assert_eq!(clear.as_deref(), Some(command));
        let two = parse_holders(r#"{"maxOwners":2,"locks":[{"nodeID":"w-1"},{"nodeID":"w-2"}]}"#);
        assert!(two.iter().all(|actor| actor.clear.is_none()));
    }
}
