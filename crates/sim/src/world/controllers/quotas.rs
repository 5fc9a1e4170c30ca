//! Counts pods against the ResourceQuotas that have no scope.

use crate::store::Store;
use crate::store::resources::{PODS, RESOURCE_QUOTAS};
use crate::world::context::Context;
use crate::world::fit::{parse_micros, total_amount};
use crate::world::read::{Key, is_terminal, items, name, namespace};
use crate::world::{Change, Controller};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The controller that reports the usage. Its work keys are ResourceQuotas.
#[derive(Default)]
pub struct Quotas {
    known: BTreeSet<Key>,
}

impl Controller for Quotas {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == RESOURCE_QUOTAS {
            self.known.insert(Key::of(&change.object));
        } else if *change.resource != PODS {
            return;
        }
        for key in self.known.iter().filter(|key| key.namespace == namespace(&change.object)) {
            context.enqueue(key.clone());
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(quota) = context.get(&RESOURCE_QUOTAS, key) else {
            self.known.remove(key);
            return;
        };
        let used: Map<String, Value> = limits(&quota)
            .map(|(resource, _)| (resource.clone(), format(usage(&context.store, &quota, resource)).into()))
            .collect();
        let status = json!({ "hard": quota["spec"]["hard"], "used": used });
        if quota["status"] != status {
            context.modify(&RESOURCE_QUOTAS, key, |quota| quota["status"] = status);
        }
    }
}

/// Returns the API server's message if `pod` does not fit into `quota`.
pub fn excess(store: &Store, quota: &Value, pod: &Value) -> Option<String> {
    limits(quota).find_map(|(resource, hard)| {
        let requested = amount(pod, resource);
        let used = usage(store, quota, resource);
        let hard = parse_micros(hard);
        if requested == 0 || used + requested <= hard {
            return None;
        }
        let [requested, used, hard] = [requested, used, hard].map(format);
        Some(format!(
            "exceeded quota: {}, requested: {resource}={requested}, used: {resource}={used}, \
             limited: {resource}={hard}",
            name(quota)
        ))
    })
}

pub fn is_scoped(quota: &Value) -> bool {
    !items(quota, "/spec/scopes").is_empty() || quota["spec"]["scopeSelector"].is_object()
}

fn limits(quota: &Value) -> impl Iterator<Item = (&String, &Value)> {
    quota["spec"]["hard"].as_object().filter(|_| !is_scoped(quota)).into_iter().flatten()
}

fn usage(store: &Store, quota: &Value, resource: &str) -> i128 {
    store
        .list(&PODS, Some(namespace(quota)))
        .iter()
        .filter(|pod| !is_terminal(pod))
        .map(|pod| amount(pod, resource))
        .sum()
}

/// Returns what `pod` counts for, in millionths.
fn amount(pod: &Value, resource: &str) -> i128 {
    if matches!(resource, "pods" | "count/pods") {
        return 1_000_000;
    }
    let (field, name) = resource.split_once('.').unwrap_or(("requests", resource));
    total_amount(pod, field, name)
}

fn format(micros: i128) -> String {
    if micros % 1_000_000 == 0 { (micros / 1_000_000).to_string() } else { format!("{}m", micros / 1000) }
}
