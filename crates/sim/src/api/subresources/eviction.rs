//! The `pods/eviction` subresource, which follows the API server's order of checks
//! (`pkg/registry/core/pod/storage/eviction.go`).

use std::time::Duration;

use axum::response::Response;
use serde_json::{Value, json};

use crate::api::request::{Call, Target};
use crate::api::selector::matches_label_selector;
use crate::api::writes::{admission, deletion, webhook};
use crate::api::{Api, response};
use crate::store::resources::{POD_DISRUPTION_BUDGETS, PODS};
use crate::store::{DeleteOptions, meta};
use crate::world::read::{condition, generation, is_ready, phase};
use crate::{JsonExt, Object, Status, Store};

/// The maximum number of entries in a PDB's `disruptedPods`.
const MAX_DISRUPTED_PODS: usize = 2000;
/// The maximum number of attempts after a conflict (`EvictionsRetry`).
const MAX_ATTEMPTS: u32 = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The `Retry-After` value while the disruption controller has not observed the PDB's spec.
const RETRY_SECONDS: u32 = 10;

const MULTIPLE_BUDGETS: &str =
    "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";

/// Handles an eviction request.
pub(in crate::api) async fn create(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let body = call.json()?;
    let options = read_body(call, target, &body)?;
    admission::check_namespace(api, target, target.namespace(), target.name())?;
    webhook::admit(api, call, target, options.dry_run)?;
    if !try_delete_without_budget(api, target, &options).await? {
        let result = evict(&api.store, target, &options);
        if !options.dry_run && result.as_ref().is_err_and(|status| status.code == 429) {
            api.refused_evictions.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
        result?;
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
    if meta::name(body) != target.name() {
        return Err(Status::bad_request("name in URL does not match name in Eviction object"));
    }

    crate::api::writes::create::check_body_namespace(body, target.namespace())?;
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
    matches!(phase(pod), "Succeeded" | "Failed" | "Pending") || meta::is_deleting(pod)
}

/// Deletes the pod immediately if PDBs do not apply to it. Returns whether it was deleted.
async fn try_delete_without_budget(
    api: &Api,
    target: &Target,
    options: &DeleteOptions,
) -> Result<bool, Status> {
    let mut attempts = 0;
    loop {
        let pod = api.get_target(target)?;
        if !can_ignore_budgets(&pod) {
            return Ok(false);
        }

        let mut guarded = options.clone();
        let pending = pod["status"]["phase"] == "Pending" && !meta::is_deleting(&pod);
        if pending && options.resource_version.is_none() {
            guarded.resource_version = Some(meta::text(&pod, "resourceVersion").to_owned());
        }
        attempts += 1;

        let may_retry = options.resource_version.is_none() && attempts < MAX_ATTEMPTS;
        match mark_and_delete(&api.store, target, guarded) {
            Err(status) if status.code == 409 && may_retry => tokio::time::sleep(RETRY_INTERVAL).await,
            result => return result.map(|()| true),
        }
    }
}

/// Evicts a pod that is subject to PDBs.
fn evict(store: &Store, target: &Target, options: &DeleteOptions) -> Result<(), Status> {
    let pod = store.require(&PODS, target.namespace(), target.name())?;
    let budgets = matching_budgets(store, &pod);
    let budget = match budgets.as_slice() {
        [] => return mark_and_delete(store, target, options.clone()),
        [only] => only,
        _ => return Err(Status::new(500, "", MULTIPLE_BUDGETS)),
    };
    if !is_ready(&pod) && allows_unready_eviction(budget) {
        let resource_version = Some(meta::text(&pod, "resourceVersion").to_owned());
        let guarded = DeleteOptions { resource_version, ..options.clone() };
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
    let mut budgets = store.list(&POD_DISRUPTION_BUDGETS, Some(meta::namespace(pod)));
    budgets.retain(|budget| matches_label_selector(&budget["spec"]["selector"], labels).unwrap_or(false));
    budgets
}

/// Returns `true` if an unready pod may be evicted without consuming a disruption.
fn allows_unready_eviction(budget: &Value) -> bool {
    let current = status_count(budget, "currentHealthy");
    let desired = status_count(budget, "desiredHealthy");
    let always = budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow";
    always || (current >= desired && desired > 0)
}

fn status_count(budget: &Value, field: &str) -> i64 {
    budget["status"][field].int()
}

/// Consumes one of the PDB's allowed disruptions (`checkAndDecrement`).
fn consume_disruption(store: &Store, budget: &Object, pod: &str, dry_run: bool) -> Result<(), Status> {
    let namespace = meta::namespace(budget);
    let name = meta::name(budget);
    let now = store.now();
    let decrement = |budget: &mut Value| {
        check_disruption_allowed(budget)?;
        let remaining = status_count(budget, "disruptionsAllowed") - 1;
        budget["status"]["disruptionsAllowed"] = json!(remaining);
        if remaining == 0 {
            let condition = json!({
                "type": "DisruptionAllowed", "status": "False", "reason": "InsufficientPods", "message": "",
                "observedGeneration": budget["metadata"]["generation"],
            });
            replace_condition(budget, condition, &now);
        }
        budget["status"]["disruptedPods"].ensure_object().insert(pod.to_owned(), json!(now));
        Ok(())
    };
    store.modify_or_dry_run(&POD_DISRUPTION_BUDGETS, namespace, name, dry_run, decrement).map(drop)
}

fn check_disruption_allowed(budget: &Value) -> Result<(), Status> {
    let name = meta::name(budget);
    if status_count(budget, "observedGeneration") < generation(budget) {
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
    Status::new(403, "Forbidden", format!("poddisruptionbudget.policy {name:?} is forbidden: {message}"))
        .with_details(json!({ "name": name, "group": "policy", "kind": "poddisruptionbudget" }))
}

fn describe_violation(budget: &Value) -> String {
    let condition = condition(budget, "DisruptionAllowed").filter(|c| c["status"] == "False");
    let detail = condition.map(|c| (c["reason"].text(), c["message"].text()));
    let current = status_count(budget, "currentHealthy");
    let desired = status_count(budget, "desiredHealthy");
    let refusal = "does not allow evicting pods currently";
    let problem = match detail.filter(|(_, message)| !message.is_empty()) {
        Some(("SyncFailed", message)) => format!("{refusal} because it failed sync: {message}"),
        _ if current <= desired => format!("needs {desired} healthy pods and has {current} currently"),
        Some((reason, message)) => format!("{refusal} ({reason}): {message}"),
        None => refusal.to_owned(),
    };
    format!("The disruption budget {} {problem}", meta::name(budget))
}

fn violation_error(message: &str) -> Status {
    Status::new(429, "TooManyRequests", "Cannot evict pod as it would violate the pod's disruption budget.")
        .with_cause("DisruptionBudget", message, None)
}

fn stale_budget_error(name: &str) -> Status {
    violation_error(&format!("The disruption budget {name} is still being processed by the server."))
        .with_retry_after(RETRY_SECONDS)
}

/// Replaces a condition entirely, but keeps its transition time if its status is unchanged.
fn replace_condition(object: &mut Value, mut condition: Value, now: &str) {
    condition["lastTransitionTime"] = now.into();
    let conditions = &mut object["status"]["conditions"];
    let Some(old) = conditions.items_mut().iter_mut().find(|c| c["type"] == condition["type"]) else {
        return conditions.push_item(condition);
    };
    if old["status"] == condition["status"] {
        condition["lastTransitionTime"] = old["lastTransitionTime"].take();
    }
    *old = condition;
}

/// Adds the `DisruptionTarget` condition to the pod and deletes it (`addConditionAndDeletePod`).
///
/// The client's preconditions are checked only here, after the disruption has been consumed.
fn mark_and_delete(store: &Store, target: &Target, mut options: DeleteOptions) -> Result<(), Status> {
    let namespace = target.namespace();
    let name = target.name();
    if !options.dry_run {
        let now = store.now();
        let marked = store.try_modify(&PODS, namespace, name, |pod| {
            options.check_preconditions(&PODS, pod)?;
            let condition = json!({
                "type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI",
                "message": "Eviction API: evicting",
            });
            replace_condition(pod, condition, &now);
            Ok(())
        })?;

        if options.resource_version.is_some() {
            options.resource_version = Some(meta::text(&marked, "resourceVersion").to_owned());
        }
    }
    store.delete(&PODS, namespace, name, &options).map(drop)
}
