//! Simulated disruption controller. Computes the status of each PodDisruptionBudget (PDB), following
//! `pkg/controller/disruption/disruption.go` in Kubernetes v1.31 and later.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::scale::{OwnerLookup, expected_scale};
use crate::store::resources::{POD_DISRUPTION_BUDGETS, PODS};
use crate::world::context::Context;
use crate::world::read::{
    Key, condition, generation, int, is_deleting, is_ready, name, namespace, resolve_int_or_percent,
    set_condition, text,
};
use crate::world::select::{labels, matches};
use crate::world::{Change, Controller};
use crate::{ChangeKind, JsonExt, Object};

/// How long an evicted pod may stay undeleted before the eviction is forgotten (upstream's
/// `DeletionTimeout`). A stale `DisruptionTarget` condition is reset after the same time.
const DELETION_TIMEOUT: Duration = Duration::from_mins(2);
const COMPONENT: &str = "controllermanager";

/// The disruption controller. Its work queue keys identify either a PDB or a pod whose `DisruptionTarget`
/// condition may be stale.
#[derive(Default)]
pub struct Disruption {
    /// Keys that came due while the controller was stalled.
    deferred: Vec<Key>,
}

/// The expected and desired pod counts of a PDB.
#[derive(Debug, PartialEq, Eq)]
pub struct PodCounts {
    /// The value of `status.expectedPods`.
    pub expected: i64,
    /// The value of `status.desiredHealthy`.
    pub desired: i64,
}

impl Controller for Disruption {
    fn only_aggregates(&self, _key: &Key, _context: &Context) -> bool {
        true
    }

    fn observe(&mut self, change: &Change, context: &mut Context) {
        if context.is_settling() {
            // While settling, sync each PDB only once, after its pods exist.
            if *change.resource == POD_DISRUPTION_BUDGETS && change.kind == ChangeKind::Added {
                context.enqueue(Key::of(&change.object));
            }
        } else if *change.resource == POD_DISRUPTION_BUDGETS {
            context.enqueue_after(Key::of(&change.object), context.timings.disruption_lag);
        } else if *change.resource == PODS {
            let budgets = matching_budgets(context, &change.object);
            if let Some(first) = budgets.first() {
                context.enqueue_after(Key::of(first), context.timings.disruption_lag);
            }
            if budgets.len() > 1 && change.kind != ChangeKind::Deleted {
                warn_multiple_budgets(context, &change.object, &budgets);
            }
            if has_stale_target(&change.object) {
                context.enqueue_periodic(pod_key(&change.object), DELETION_TIMEOUT);
            }
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        if context.is_disruption_stalled {
            self.deferred.push(key.clone());
        } else if let Some(pod) = key.name.strip_prefix("pod/") {
            reset_stale_target(context, &Key::new(&key.namespace, pod));
        } else if let Some(budget) = context.get(&POD_DISRUPTION_BUDGETS, key) {
            sync_budget(context, key, &budget);
        }
    }

    fn on_resume(&mut self, context: &mut Context) {
        for key in self.deferred.drain(..) {
            context.enqueue(key);
        }
    }
}

/// Returns the PDBs that select `pod`, sorted by name. A missing selector matches no pods and an empty one
/// matches all.
fn matching_budgets(context: &Context, pod: &Value) -> Vec<Object> {
    let mut budgets = context.store.list(&POD_DISRUPTION_BUDGETS, Some(text(pod, "/metadata/namespace")));
    budgets.retain(|budget| matches(&budget["spec"]["selector"], labels(pod)));
    budgets
}

fn warn_multiple_budgets(context: &mut Context, pod: &Object, budgets: &[Object]) {
    let (namespace, name, chosen) = (namespace(pod), name(pod), name(&budgets[0]));
    let message = format!(
        "Pod {namespace:?}/{name:?} matches multiple PodDisruptionBudgets.  Chose {chosen:?} arbitrarily."
    );
    context.record_warning(pod, "MultiplePodDisruptionBudgets", &message, COMPONENT);
}

fn sync_budget(context: &mut Context, key: &Key, budget: &Object) {
    let selector = &budget["spec"]["selector"];
    let pods: Vec<Object> =
        context.index.pods_matching(&key.namespace, selector).into_iter().cloned().collect();
    if pods.is_empty() {
        context.record_normal(budget, "NoPods", "No matching pods found", COMPONENT);
    }

    match compute_pod_counts(context, budget, &pods) {
        Ok((counts, unmanaged)) => {
            if !unmanaged.is_empty() {
                warn_unmanaged_pods(context, budget);
            }
            write_status(context, key, &counts, &pods);
        }
        Err(error) => {
            let message = format!("Failed to calculate the number of expected pods: {error}");
            context.record_warning(budget, "CalculateExpectedPodCountFailed", &message, COMPONENT);
            fail_safe(context, key, &error);
        }
    }
}

fn warn_unmanaged_pods(context: &mut Context, budget: &Object) {
    let message = format!(
        "Pods selected by this PodDisruptionBudget (selector: {}) were found to be unmanaged. As a result, the status \
         of the PDB cannot be calculated correctly, which may result in undefined behavior. To account for these pods \
         please set \".spec.minAvailable\" field of the PDB to an integer value.",
        budget["spec"]["selector"]
    );
    context.record_warning(budget, "UnmanagedPods", &message, COMPONENT);
}

/// Computes `expectedPods` and `desiredHealthy`, and also returns the pods that have no controller.
/// Percentages round up for both `maxUnavailable` and `minAvailable`.
pub fn compute_pod_counts(
    scales: &impl OwnerLookup,
    budget: &Value,
    pods: &[Object],
) -> Result<(PodCounts, Vec<String>), String> {
    let max_unavailable = &budget["spec"]["maxUnavailable"];
    let min_available = &budget["spec"]["minAvailable"];
    if !max_unavailable.is_null() {
        let (expected, unmanaged) = expected_scale(scales, pods)?;
        let allowed_unavailable = resolve_int_or_percent(max_unavailable, expected, true)?;
        return Ok((PodCounts { expected, desired: (expected - allowed_unavailable).max(0) }, unmanaged));
    }

    if let Some(desired) = min_available.as_i64() {
        let expected = i64::try_from(pods.len()).unwrap_or(i64::MAX);
        return Ok((PodCounts { expected, desired }, Vec::new()));
    }
    if min_available.is_null() {
        return Ok((PodCounts { expected: 0, desired: 0 }, Vec::new()));
    }

    let (expected, unmanaged) = expected_scale(scales, pods)?;
    Ok((PodCounts { expected, desired: resolve_int_or_percent(min_available, expected, true)? }, unmanaged))
}

/// Returns the `disruptedPods` entries that have not timed out, and the time until the first of them does.
fn disrupted_pods(
    context: &mut Context,
    budget: &Value,
    pods: &[Object],
) -> (BTreeMap<String, Value>, Option<Duration>) {
    let timeout = context.delay(DELETION_TIMEOUT);
    let mut pending = BTreeMap::new();
    let mut recheck = None::<Duration>;
    let Some(entries) = budget["status"]["disruptedPods"].as_object() else { return (pending, None) };

    for pod in pods.iter().filter(|pod| !is_deleting(pod)) {
        let Some(since) = entries.get(name(pod)) else { continue };
        let age = context.age(since.text());
        if age >= timeout {
            let message = "Pod was expected by PDB to be deleted but it wasn't";
            context.record_warning(pod, "NotDeleted", message, COMPONENT);
            continue;
        }
        let remaining = timeout.saturating_sub(age);
        recheck = Some(recheck.map_or(remaining, |shortest| shortest.min(remaining)));
        pending.insert(name(pod).to_owned(), since.clone());
    }
    (pending, recheck)
}

fn write_status(context: &mut Context, key: &Key, counts: &PodCounts, pods: &[Object]) {
    let Some(budget) = context.get(&POD_DISRUPTION_BUDGETS, key) else { return };
    let (disrupted, recheck) = disrupted_pods(context, &budget, pods);
    let is_healthy = |pod: &Object| !is_deleting(pod) && !disrupted.contains_key(name(pod)) && is_ready(pod);
    let healthy: i64 = pods.iter().map(|pod| i64::from(is_healthy(pod))).sum();
    let allowed = if counts.expected <= 0 { 0 } else { (healthy - counts.desired).max(0) };
    let now = context.stamp(&key.name);

    let mut updated = (*budget).clone();
    let observed = generation(&budget);
    updated["status"] = json!({
    "currentHealthy": healthy, "desiredHealthy": counts.desired, "expectedPods": counts.expected,
    "disruptionsAllowed": allowed, "observedGeneration": observed, "conditions": budget["status"]["conditions"],
    });

    if !disrupted.is_empty() {
        updated["status"]["disruptedPods"] = json!(disrupted);
    }

    let (status, reason) =
        if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    let state = json!({
        "type": "DisruptionAllowed", "status": status, "reason": reason, "message": "", "observedGeneration": observed,
    });
    set_condition(&mut updated, state, &now);

    if let Some(remaining) = recheck {
        let due = tokio::time::Instant::now() + remaining + Duration::from_millis(10);
        context.enqueue_at(key.clone(), due);
    }
    replace_or_requeue(context, &budget, updated);
}

/// Writes a changed status if the PDB's resource version is unchanged. A conflict requeues it, as it does
/// upstream.
fn replace_or_requeue(context: &mut Context, budget: &Value, updated: Value) {
    if updated["status"] != budget["status"]
        && context.store.replace(&POD_DISRUPTION_BUDGETS, updated).is_err_and(|error| error.code == 409)
    {
        context.enqueue(Key::of(budget));
    }
}

/// Sets `disruptionsAllowed` to 0 after the pod counts could not be computed.
fn fail_safe(context: &mut Context, key: &Key, error: &str) {
    let now = context.stamp(&key.name);
    let Some(budget) = context.get(&POD_DISRUPTION_BUDGETS, key) else { return };
    let mut updated = (*budget).clone();
    if updated["status"].is_null() {
        updated["status"] = json!({ "currentHealthy": 0, "desiredHealthy": 0, "expectedPods": 0 });
    }

    let observed = int(&budget, "/status/observedGeneration").unwrap_or_default();
    updated["status"]["disruptionsAllowed"] = 0.into();
    let state = json!({
        "type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "message": error,
        "observedGeneration": observed,
    });
    set_condition(&mut updated, state, &now);
    replace_or_requeue(context, &budget, updated);
}

/// Returns the work queue key for a pod. The `pod/` prefix distinguishes it from the key of a PDB.
fn pod_key(pod: &Value) -> Key {
    Key { namespace: text(pod, "/metadata/namespace").to_owned(), name: format!("pod/{}", name(pod)) }
}

fn has_stale_target(pod: &Value) -> bool {
    !is_deleting(pod) && condition(pod, "DisruptionTarget").is_some_and(|target| target["status"] == "True")
}

fn reset_stale_target(context: &mut Context, key: &Key) {
    let Some(pod) = context.index.pod(key).filter(|pod| has_stale_target(pod)).cloned() else { return };
    let since = condition(&pod, "DisruptionTarget").map_or("", |target| text(target, "/lastTransitionTime"));
    let age = context.age(since);
    let timeout = context.delay(DELETION_TIMEOUT);
    if age < timeout {
        let due = tokio::time::Instant::now() + timeout.saturating_sub(age) + Duration::from_millis(10);
        context.enqueue_at(pod_key(&pod), due);
        return;
    }
    let now = context.stamp(&key.name);
    context.modify(&PODS, key, |pod| {
        set_condition(pod, json!({ "type": "DisruptionTarget", "status": "False" }), &now);
    });
}
