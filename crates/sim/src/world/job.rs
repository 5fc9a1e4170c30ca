//! Simulated Job controller. Creates pods until enough have succeeded or too many have failed.
//!
//! A finalizer keeps each pod until it has been counted, so a pod deleted while running counts as failed (upstream's
//! `isPodFailed`). With a `backoffLimit` of 0, a single eviction therefore fails the Job.

use serde_json::{Value, json};

use super::context::Context;
use super::read::{
    Key, controller_of, finalizers, has_condition, int, is_active, is_deleting, is_ready, is_terminal, name,
    phase, set_condition, text, uid,
};
use super::replicaset::enqueue_self_or_owner;
use super::{Change, Controller, pods};
use crate::Object;
use crate::store::meta;
use crate::store::resources::{JOBS, PODS};

const COMPONENT: &str = "job-controller";
/// The finalizer that keeps a pod until the controller has counted it.
const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";

/// The Job controller. Its work queue keys identify Jobs.
pub struct Jobs;

/// The pod counts reported in a Job's status.
struct Progress {
    active: i64,
    ready: i64,
    succeeded: i64,
    failed: i64,
}

impl Controller for Jobs {
    fn name(&self) -> &'static str {
        "job"
    }

    fn observe(&mut self, change: &Change, context: &mut Context) {
        enqueue_self_or_owner(change, context, &JOBS);
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(job) = context.get(&JOBS, key) else {
            let is_orphan = |pod: &&Object| {
                let owner = controller_of(pod).filter(|owner| text(owner, "/kind") == JOBS.kind);
                owner.is_some_and(|owner| text(owner, "/name") == key.name)
            };
            let orphans: Vec<Object> =
                context.index.pods_in(&key.namespace).filter(is_orphan).cloned().collect();
            remove_tracking_finalizers(context, &orphans);
            return;
        };
        let pods: Vec<Object> = context.index.pods_of(uid(&job)).cloned().collect();
        let finished: Vec<Object> = pods.iter().filter(|pod| needs_counting(&job, pod)).cloned().collect();
        if !(is_deleting(&job) || has_condition(&job, "Complete") || has_condition(&job, "Failed")) {
            reconcile_job(context, key, &job, &pods, &finished);
        }
        remove_tracking_finalizers(context, &finished);
    }
}

/// Creates missing pods, or deletes the active ones once the backoff limit is exceeded, and updates the Job's status.
fn reconcile_job(context: &mut Context, key: &Key, job: &Object, pods: &[Object], finished: &[Object]) {
    let progress = count_pods(job, pods, finished);
    let completions = int(job, "/spec/completions").unwrap_or(1);
    let limit = int(job, "/spec/backoffLimit").unwrap_or(6);
    let is_failed = progress.failed > limit;
    if is_failed {
        for pod in pods.iter().filter(|pod| is_active(pod)) {
            context.delete(&PODS, &Key::of(pod), uid(pod));
        }
    } else if progress.succeeded < completions && job["spec"]["suspend"] != true {
        let parallel = int(job, "/spec/parallelism").unwrap_or(1);
        let desired = parallel.min(completions - progress.succeeded);
        for _ in progress.active..desired {
            create_pod(context, job);
        }
    }
    write_status(context, key, job, &progress, completions, is_failed);
}

/// Returns whether `pod` has finished or is being deleted, and has not been counted yet. If the Job replaces only
/// failed pods, a deleted pod counts only once it has terminated.
fn needs_counting(job: &Value, pod: &Value) -> bool {
    let waits_for_termination =
        job["spec"]["podReplacementPolicy"] == "Failed" || !job["spec"]["podFailurePolicy"].is_null();
    let has_ended = is_terminal(pod) || (is_deleting(pod) && !waits_for_termination);
    finalizers(pod).contains(&TRACKING_FINALIZER) && has_ended
}

/// Returns whether an `Ignore` rule in the Job's `podFailurePolicy` matches a condition of the pod, such as
/// `DisruptionTarget`.
fn is_failure_ignored(job: &Value, pod: &Value) -> bool {
    let rules = job["spec"]["podFailurePolicy"]["rules"].as_array().map(Vec::as_slice).unwrap_or_default();
    rules.iter().filter(|rule| rule["action"] == "Ignore").any(|rule| {
        let patterns = rule["onPodConditions"].as_array().map(Vec::as_slice).unwrap_or_default();
        patterns.iter().any(|pattern| has_condition(pod, text(pattern, "/type")))
    })
}

fn count_pods(job: &Value, pods: &[Object], finished: &[Object]) -> Progress {
    let count = |pods: &[Object], predicate: &dyn Fn(&Object) -> bool| {
        i64::try_from(pods.iter().filter(|pod| predicate(pod)).count())
    };
    let counted = |field: &str| int(job, &format!("/status/{field}")).unwrap_or_default();
    let has_failed = |pod: &Object| phase(pod) != "Succeeded" && !is_failure_ignored(job, pod);
    Progress {
        active: count(pods, &|pod| is_active(pod)).unwrap_or_default(),
        ready: count(pods, &|pod| is_active(pod) && is_ready(pod)).unwrap_or_default(),
        succeeded: counted("succeeded")
            + count(finished, &|pod| phase(pod) == "Succeeded").unwrap_or_default(),
        failed: counted("failed") + count(finished, &has_failed).unwrap_or_default(),
    }
}

/// Removes the tracking finalizer from `pods`.
fn remove_tracking_finalizers(context: &Context, pods: &[Object]) {
    for pod in pods {
        let remaining: Vec<String> = finalizers(pod)
            .into_iter()
            .filter(|name| *name != TRACKING_FINALIZER)
            .map(str::to_owned)
            .collect();
        context.modify(&PODS, &Key::of(pod), |pod| meta::set_finalizers(pod, &remaining));
    }
}

fn create_pod(context: &mut Context, job: &Object) {
    let mut pod = pods::from_template(context, &JOBS, job, &format!("{}-", name(job)));
    let labels = &mut pod["metadata"]["labels"];
    labels["batch.kubernetes.io/job-name"] = name(job).into();
    labels["batch.kubernetes.io/controller-uid"] = uid(job).into();
    labels["job-name"] = name(job).into();
    labels["controller-uid"] = uid(job).into();
    let all_finalizers: Vec<String> =
        finalizers(&pod).into_iter().chain([TRACKING_FINALIZER]).map(str::to_owned).collect();
    meta::set_finalizers(&mut pod, &all_finalizers);
    if let Some(pod) = context.create_pod(pod) {
        context.record_normal(job, "SuccessfulCreate", &format!("Created pod: {}", name(&pod)), COMPONENT);
    }
}

fn write_status(
    context: &mut Context,
    key: &Key,
    job: &Object,
    progress: &Progress,
    completions: i64,
    is_failed: bool,
) {
    let now = context.stamp(&key.name);
    let is_complete = progress.succeeded >= completions;
    if is_complete {
        context.record_normal(job, "Completed", "Job completed", COMPONENT);
    }
    context.modify(&JOBS, key, |job| {
        let status = &mut job["status"];
        if !status.is_object() {
            *status = json!({});
        }
        if status["startTime"].is_null() {
            status["startTime"] = now.clone().into();
        }
        status["ready"] = progress.ready.into();
        for (field, count) in
            [("active", progress.active), ("succeeded", progress.succeeded), ("failed", progress.failed)]
        {
            if count > 0 {
                status[field] = count.into();
            } else if let Some(fields) = status.as_object_mut() {
                fields.remove(field);
            }
        }
        if is_complete {
            status["completionTime"] = now.clone().into();
            set_condition(
                job,
                json!({ "type": "SuccessCriteriaMet", "status": "True", "reason": "CompletionsReached" }),
                &now,
            );
            set_condition(
                job,
                json!({ "type": "Complete", "status": "True", "reason": "CompletionsReached",
                "message": "Reached expected number of succeeded pods" }),
                &now,
            );
        } else if is_failed {
            set_condition(
                job,
                json!({ "type": "Failed", "status": "True", "reason": "BackoffLimitExceeded",
                "message": "Job has reached the specified backoff limit" }),
                &now,
            );
        }
    });
}
