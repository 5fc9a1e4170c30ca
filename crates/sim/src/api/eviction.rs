//! The `pods/eviction` subresource, which follows the API server's order of checks
//! (`pkg/registry/core/pod/storage/eviction.go`).

use std::time::Duration;

use axum::response::Response;
use serde_json::{Value, json};

use super::request::{Call, Target};
use super::selector::matches_label_selector;
use super::{Api, admission, deletion, response, webhook};
use crate::store::resources::{POD_DISRUPTION_BUDGETS, PODS};
use crate::store::{DeleteOptions, meta};
use crate::{Object, Status, Store};

/// The maximum number of entries in a PDB's `disruptedPods`.
const MAX_DISRUPTED_PODS: usize = 2000;
/// The maximum number of attempts after a conflict (`EvictionsRetry`).
const MAX_ATTEMPTS: u32 = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The `Retry-After` value while the disruption controller has not observed the PDB's spec.
const RETRY_SECONDS: u32 = 10;

/// Handles an eviction request.
pub(super) async fn create(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let body = call.json()?;
    let options = read_body(call, target, &body)?;
    admission::check_namespace(api, target, target.namespace(), target.name())?;
    webhook::admit(api, call, target, options.dry_run)?;
    if !try_delete_without_budget(api, target, &options).await? {
        evict(&api.store, target, &options)?;
    }
    Ok(response::success(201, None))
}

/// Checks that the body is an Eviction for this pod and that its dry-run option matches the query's.
fn read_body(call: &Call, target: &Target, body: &Value) -> Result<DeleteOptions, Status> {
    let version = body["apiVersion"].as_str().unwrap_or("policy/v1");
    let kind = body["kind"].as_str().unwrap_or("Eviction");
    if !body.is_object() || kind != "Eviction" || !matches!(version, "policy/v1" | "policy/v1beta1") {
        let v = version.rsplit('/').next().unwrap_or_default();
        return Err(Status::bad_request(format!("{kind} in version {v:?} cannot be handled as a Eviction")));
    }
    let (name, namespace) = (meta::name(body), meta::namespace(body));
    if name != target.name() {
        return Err(Status::bad_request("name in URL does not match name in Eviction object"));
    }
    if !namespace.is_empty() && namespace != target.namespace() {
        return Err(Status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    let in_query = call.dry_run("CreateOptions")?;
    let (mut options, in_body) = deletion::from_eviction(&body["deleteOptions"])?;
    if in_query && !in_body.is_empty() && in_body != ["All"] {
        let message =
            format!("Non-matching dry-run options in request and content: [All] and [{}]", in_body.join(" "));
        return Err(Status::new(500, "", message));
    }
    options.dry_run |= in_query;
    Ok(options)
}

/// Returns `true` if the pod is pending, finished or terminating, so that PDBs do not apply (`canIgnorePDB`).
fn can_ignore_budgets(pod: &Value) -> bool {
    let phase = pod["status"]["phase"].as_str().unwrap_or_default();
    matches!(phase, "Succeeded" | "Failed" | "Pending") || meta::is_deleting(pod)
}

/// Deletes the pod immediately if PDBs do not apply to it. Returns whether it was deleted.
async fn try_delete_without_budget(
    api: &Api,
    target: &Target,
    options: &DeleteOptions,
) -> Result<bool, Status> {
    let mut attempts = 0;
    loop {
        let pod = read_pod(&api.store, target)?;
        if !can_ignore_budgets(&pod) {
            return Ok(false);
        }
        let mut guarded = options.clone();
        let pending = pod["status"]["phase"] == "Pending" && !meta::is_deleting(&pod);
        if pending && options.resource_version.is_none() {
            guarded.resource_version = Some(meta::text(&pod, "resourceVersion").to_owned());
        }
        attempts += 1;
        match mark_and_delete(&api.store, target, guarded) {
            Ok(()) => return Ok(true),
            Err(status)
                if status.code != 409 || options.resource_version.is_some() || attempts == MAX_ATTEMPTS =>
            {
                return Err(status);
            }
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

fn read_pod(store: &Store, target: &Target) -> Result<Object, Status> {
    store.get(&PODS, target.namespace(), target.name()).ok_or_else(|| Status::not_found(&PODS, target.name()))
}

/// Evicts a pod that is subject to PDBs.
fn evict(store: &Store, target: &Target, options: &DeleteOptions) -> Result<(), Status> {
    let pod = read_pod(store, target)?;
    let budgets = matching_budgets(store, &pod);
    let budget = match budgets.as_slice() {
        [] => return mark_and_delete(store, target, options.clone()),
        [only] => only,
        _ => {
            return Err(Status::new(
                500,
                "",
                "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
            ));
        }
    };
    if !is_ready(&pod) && allows_unready_eviction(budget) {
        let guarded = DeleteOptions {
            resource_version: Some(meta::text(&pod, "resourceVersion").to_owned()),
            ..options.clone()
        };
        return mark_and_delete(store, target, guarded).map_err(|status| {
            // Report a conflict on the server's own precondition as retryable.
            let is_own_precondition = status.code == 409 && options.resource_version.is_none();
            if is_own_precondition { stale_budget_error(meta::name(budget)) } else { status }
        });
    }
    consume_disruption(store, budget, meta::name(&pod), options.dry_run)?;
    mark_and_delete(store, target, options.clone())
}

fn matching_budgets(store: &Store, pod: &Value) -> Vec<Object> {
    let labels = &pod["metadata"]["labels"];
    store
        .list(&POD_DISRUPTION_BUDGETS, Some(meta::namespace(pod)))
        .into_iter()
        .filter(|budget| matches_label_selector(&budget["spec"]["selector"], labels).unwrap_or(false))
        .collect()
}

fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    conditions.iter().any(|c| c["type"] == "Ready" && c["status"] == "True")
}

/// Returns `true` if an unready pod may be evicted without consuming a disruption.
fn allows_unready_eviction(budget: &Value) -> bool {
    let (current, desired) = (status_count(budget, "currentHealthy"), status_count(budget, "desiredHealthy"));
    let always = budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow";
    always || (current >= desired && desired > 0)
}

fn status_count(budget: &Value, field: &str) -> i64 {
    budget["status"][field].as_i64().unwrap_or(0)
}

/// Consumes one of the PDB's allowed disruptions (`checkAndDecrement`).
fn consume_disruption(store: &Store, budget: &Object, pod: &str, dry_run: bool) -> Result<(), Status> {
    let (namespace, name) = (meta::namespace(budget), meta::name(budget));
    let now = store.now();
    let decrement = |budget: &mut Value| {
        check_disruption_allowed(budget)?;
        let remaining = status_count(budget, "disruptionsAllowed") - 1;
        budget["status"]["disruptionsAllowed"] = json!(remaining);
        if remaining == 0 {
            mark_insufficient(budget, &now);
        }
        let mut disrupted = budget["status"]["disruptedPods"].take();
        if !disrupted.is_object() {
            disrupted = json!({});
        }
        disrupted[pod] = json!(now);
        budget["status"]["disruptedPods"] = disrupted;
        Ok(())
    };
    if dry_run {
        store.dry_run_modify(&POD_DISRUPTION_BUDGETS, namespace, name, decrement).map(drop)
    } else {
        store.try_modify(&POD_DISRUPTION_BUDGETS, namespace, name, decrement).map(drop)
    }
}

fn check_disruption_allowed(budget: &Value) -> Result<(), Status> {
    let name = meta::name(budget);
    let generation = budget["metadata"]["generation"].as_i64().unwrap_or(0);
    if status_count(budget, "observedGeneration") < generation {
        return Err(stale_budget_error(name));
    }
    let allowed = status_count(budget, "disruptionsAllowed");
    if allowed < 0 {
        return Err(forbidden_error(name, "pdb disruptions allowed is negative"));
    }
    let disrupted = budget["status"]["disruptedPods"].as_object().map_or(0, serde_json::Map::len);
    if disrupted > MAX_DISRUPTED_PODS {
        let message = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        return Err(forbidden_error(name, message));
    }
    if allowed == 0 { Err(violation_error(&describe_violation(budget))) } else { Ok(()) }
}

fn forbidden_error(name: &str, message: &str) -> Status {
    Status {
        details: Some(json!({ "name": name, "group": "policy", "kind": "poddisruptionbudget" })),
        ..Status::new(
            403,
            "Forbidden",
            format!("poddisruptionbudget.policy {name:?} is forbidden: {message}"),
        )
    }
}

fn describe_violation(budget: &Value) -> String {
    let name = meta::name(budget);
    let conditions = budget["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    let condition = conditions.iter().find(|c| c["type"] == "DisruptionAllowed" && c["status"] == "False");
    let detail = condition
        .map(|c| (c["reason"].as_str().unwrap_or_default(), c["message"].as_str().unwrap_or_default()))
        .filter(|(_, message)| !message.is_empty());
    let (current, desired) = (status_count(budget, "currentHealthy"), status_count(budget, "desiredHealthy"));
    match detail {
        Some(("SyncFailed", message)) => {
            format!(
                "The disruption budget {name} does not allow evicting pods currently because it failed sync: {message}"
            )
        }
        _ if current <= desired => {
            format!("The disruption budget {name} needs {desired} healthy pods and has {current} currently")
        }
        Some((reason, message)) => {
            format!(
                "The disruption budget {name} does not allow evicting pods currently ({reason}): {message}"
            )
        }
        None => format!("The disruption budget {name} does not allow evicting pods currently"),
    }
}

fn violation_error(message: &str) -> Status {
    Status::new(429, "TooManyRequests", "Cannot evict pod as it would violate the pod's disruption budget.")
        .with_cause("DisruptionBudget", message, None)
}

fn stale_budget_error(name: &str) -> Status {
    violation_error(&format!("The disruption budget {name} is still being processed by the server."))
        .with_retry_after(RETRY_SECONDS)
}

fn mark_insufficient(budget: &mut Value, now: &str) {
    let generation = budget["metadata"]["generation"].clone();
    set_condition(
        &mut budget["status"],
        json!({
            "type": "DisruptionAllowed", "status": "False", "reason": "InsufficientPods", "message": "",
            "observedGeneration": generation, "lastTransitionTime": now,
        }),
    );
}

/// Sets a condition, keeping its transition time if its status is unchanged.
fn set_condition(status: &mut Value, mut condition: Value) {
    let mut conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    match conditions.iter_mut().find(|c| c["type"] == condition["type"]) {
        Some(old) => {
            if old["status"] == condition["status"] {
                condition["lastTransitionTime"] = old["lastTransitionTime"].clone();
            }
            *old = condition;
        }
        None => conditions.push(condition),
    }
    status["conditions"] = Value::Array(conditions);
}

/// Adds the `DisruptionTarget` condition to the pod and deletes it (`addConditionAndDeletePod`).
///
/// The client's preconditions are checked only here, after the disruption has been consumed.
fn mark_and_delete(store: &Store, target: &Target, mut options: DeleteOptions) -> Result<(), Status> {
    let (namespace, name) = (target.namespace(), target.name());
    if !options.dry_run {
        let now = store.now();
        let marked = store.try_modify(&PODS, namespace, name, |pod| {
            options.check_preconditions(&PODS, pod)?;
            let condition = json!({
                "type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI",
                "message": "Eviction API: evicting", "lastTransitionTime": now,
            });
            meta::child_mut(pod, "status");
            set_condition(&mut pod["status"], condition);
            Ok(())
        })?;
        if options.resource_version.is_some() {
            options.resource_version = Some(meta::text(&marked, "resourceVersion").to_owned());
        }
    }
    store.delete(&PODS, namespace, name, &options).map(drop)
}
