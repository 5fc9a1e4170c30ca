//! Simulated Job controller. Creates pods until enough have succeeded or too many have failed.
//!
//! A finalizer keeps each pod until it has been counted, so a pod deleted while running counts as failed
//! (upstream's `isPodFailed`). With a `backoffLimit` of 0, a single eviction therefore fails the Job.

use serde_json::{Value, json};

use super::replicaset::enqueue_self_or_owner;
use crate::store::meta;
use crate::store::resources::{JOBS, PODS};
use crate::world::context::Context;
use crate::world::operated::is_stand_in;
use crate::world::read::{
    Key, controller_of, finalizers, has_condition, int, is_active, is_deleting, is_ready, is_terminal, name,
    phase, set_condition, text, uid,
};
use crate::world::{Change, Controller, pods};
use crate::{JsonExt, Object};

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
    fn observe(&mut self, change: &Change, context: &mut Context) {
        enqueue_self_or_owner(change, context, &JOBS);
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(job) = context.get(&JOBS, key).filter(|job| !is_stand_in(job)) else {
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
            reconcile_job(context, &job, &pods, &finished);
        }
        remove_tracking_finalizers(context, &finished);
    }
}

/// Creates missing pods, or deletes the active ones once the backoff limit is exceeded, and updates the Job's
/// status.
fn reconcile_job(context: &mut Context, job: &Object, pods: &[Object], finished: &[Object]) {
    let progress = count_pods(job, pods, finished);
    let completions = int(job, "/spec/completions").unwrap_or(1);
    let limit = int(job, "/spec/backoffLimit").unwrap_or(6);
    let is_failed = progress.failed > limit;
    if is_failed {
        for pod in pods.iter().filter(|pod| is_active(pod)) {
            context.delete(&PODS, pod);
        }
    } else if progress.succeeded < completions && job["spec"]["suspend"] != true {
        let parallel = int(job, "/spec/parallelism").unwrap_or(1);
        let desired = parallel.min(completions - progress.succeeded);
        for _ in progress.active..desired {
            create_pod(context, job);
        }
    }
    write_status(context, job, &progress, progress.succeeded >= completions, is_failed);
}

/// Returns whether `pod` has finished or is being deleted, and has not been counted yet. If the Job replaces
/// only failed pods, a deleted pod counts only once it has terminated.
fn needs_counting(job: &Value, pod: &Value) -> bool {
    let waits_for_termination =
        job["spec"]["podReplacementPolicy"] == "Failed" || !job["spec"]["podFailurePolicy"].is_null();
    let has_ended = is_terminal(pod) || (is_deleting(pod) && !waits_for_termination);
    finalizers(pod).contains(&TRACKING_FINALIZER) && has_ended
}

/// Returns whether an `Ignore` rule in the Job's `podFailurePolicy` matches a condition of the pod, such as
/// `DisruptionTarget`.
fn is_failure_ignored(job: &Value, pod: &Value) -> bool {
    let rules = job["spec"]["podFailurePolicy"]["rules"].items();
    rules.iter().filter(|rule| rule["action"] == "Ignore").any(|rule| {
        let patterns = rule["onPodConditions"].items();
        patterns.iter().any(|pattern| has_condition(pod, text(pattern, "/type")))
    })
}

fn count_pods(job: &Value, pods: &[Object], finished: &[Object]) -> Progress {
    let count = |pods: &[Object], predicate: &dyn Fn(&Value) -> bool| -> i64 {
        pods.iter().map(|pod| i64::from(predicate(pod))).sum()
    };
    let has_failed = |pod: &Value| phase(pod) != "Succeeded" && !is_failure_ignored(job, pod);
    Progress {
        active: count(pods, &is_active),
        ready: count(pods, &|pod| is_active(pod) && is_ready(pod)),
        succeeded: job["status"]["succeeded"].int() + count(finished, &|pod| phase(pod) == "Succeeded"),
        failed: job["status"]["failed"].int() + count(finished, &has_failed),
    }
}

/// Removes the tracking finalizer from `pods`.
fn remove_tracking_finalizers(context: &Context, pods: &[Object]) {
    for pod in pods {
        context.modify(&PODS, &Key::of(pod), |pod| meta::remove_finalizer(pod, TRACKING_FINALIZER));
    }
}

fn create_pod(context: &mut Context, job: &Object) {
    let mut pod = pods::from_template(context, &JOBS, job, &format!("{}-", name(job)));
    let labels = &mut pod["metadata"]["labels"];
    labels["batch.kubernetes.io/job-name"] = name(job).into();
    labels["batch.kubernetes.io/controller-uid"] = uid(job).into();
    labels["job-name"] = name(job).into();
    labels["controller-uid"] = uid(job).into();
    meta::add_finalizer(&mut pod, TRACKING_FINALIZER);
    context.create_owned_pods(job, pod, 1, COMPONENT);
}

fn write_status(
    context: &mut Context,
    job: &Object,
    progress: &Progress,
    is_complete: bool,
    is_failed: bool,
) {
    let now = context.stamp(name(job));
    if is_complete {
        context.record_normal(job, "Completed", "Job completed", COMPONENT);
    }

    context.modify(&JOBS, &Key::of(job), |job| {
        let status = &mut job["status"];
        if status["startTime"].is_null() {
            status["startTime"] = now.clone().into();
        }
        status["ready"] = progress.ready.into();

        for (field, count) in
            [("active", progress.active), ("succeeded", progress.succeeded), ("failed", progress.failed)]
        {
            if count > 0 {
                status[field] = count.into();
            } else {
                status.remove_field(field);
            }
        }

        if is_complete {
            status["completionTime"] = now.clone().into();
            let mut state =
                json!({ "type": "SuccessCriteriaMet", "status": "True", "reason": "CompletionsReached" });
            set_condition(job, state.clone(), &now);
            state["type"] = "Complete".into();
            state["message"] = "Reached expected number of succeeded pods".into();
            set_condition(job, state, &now);
        } else if is_failed {
            let state = json!({
                "type": "Failed", "status": "True", "reason": "BackoffLimitExceeded",
                "message": "Job has reached the specified backoff limit",
            });
            set_condition(job, state, &now);
        }
    });
}
