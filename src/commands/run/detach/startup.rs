//! Determines how far a Job has come in starting its run, from the in-cluster journal, the Job, its pods and
//! their Events.

use super::template::CONTAINER;
use crate::backend::kube::JobKey;
use crate::domain::base::text::sanitize;
use crate::domain::{Exit, Failure, FailureKind, Outcome, RunId, RunState, StepKind, StepState};
use crate::engine::{Backends, Record, remote_runs};
use serde_json::Value;

/// The steps that verify the Job's access to the cluster, the hosts and the snapshot storage.
const STARTUP_STEPS: [StepKind; 5] =
    [StepKind::Preflight, StepKind::Health, StepKind::Versions, StepKind::Lock, StepKind::Backup];
const REFUSAL_HINT: &str =
    "the Job uses the chart's image, permissions and configuration; see docs/guides/unattended.md";
const IMAGE_ERRORS: [&str; 5] =
    ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError"];
const CONTAINER_ERRORS: [&str; 4] =
    ["CreateContainerConfigError", "CreateContainerError", "RunContainerError", "CrashLoopBackOff"];

/// The state of a Job that is expected to start a run.
#[derive(Debug)]
pub(super) enum Startup {
    /// Says what the Job is doing.
    Pending(String),
    /// A problem that may still clear.
    Stuck(Failure),
    Failed(Failure),
    /// The runner exited 0 without a run. Holds its termination message.
    Idle(String),
    Started(Box<Record>),
}

fn text(value: &Value) -> String {
    sanitize(value.as_str().unwrap_or_default())
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn condition<'a>(object: &'a Value, kind: &str, status: &str) -> Option<&'a Value> {
    items(&object["status"]["conditions"]).find(|one| one["type"] == kind && one["status"] == status)
}

/// Returns whether no container of the pod can be running.
pub(super) fn has_stopped(pod: &Value) -> bool {
    pod["spec"]["nodeName"].is_null()
        || matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}

/// Reads the state of the Job once. `resumes` is whether the run existed before the Job.
pub(super) async fn read(
    backends: &Backends,
    key: &JobKey,
    run: &RunId,
    resumes: bool,
) -> Result<Startup, Failure> {
    let cluster = &backends.cluster;
    let (job, mut pods) = futures::try_join!(cluster.fetch_job(key), cluster.list_job_pods(key))?;
    // The journal is read last, so that it includes everything that an exited pod did.
    let read = |record| if resumes { read_resumed(record, job.as_ref()) } else { read_journal(record) };
    let of_run = match remote_runs::find(backends, run.as_str()).await?.map(read) {
        Some(started @ Startup::Started(_)) => return Ok(started),
        other => other,
    };

    let Some(job) = job else {
        return Ok(Startup::Failed(Failure::new(FailureKind::NotFound, "the Job no longer exists")));
    };

    pods.retain(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    if let Some(ended) = pods.iter().find_map(read_exit) {
        return Ok(ended);
    }
    if let Some(failed) = condition(&job, "Failed", "True") {
        let failure = Failure::new(FailureKind::Unexpected, "the Job failed");
        return Ok(Startup::Failed(failure.with_cause(text(&failed["message"]))));
    }

    let pod = pods.iter().find(|pod| pod["status"]["phase"] != "Failed");
    if let Some(pod) = pod.filter(|pod| pod["status"]["phase"] == "Running") {
        let status = format!("running checks on {}", text(&pod["spec"]["nodeName"]));
        return Ok(of_run.unwrap_or(Startup::Pending(status)));
    }

    // Events only explain a delay, so they are optional.
    let name = pod.map_or_else(|| key.name.clone(), |pod| text(&pod["metadata"]["name"]));
    let events = cluster.list_events_about(&key.namespace, &name).await.unwrap_or_default();
    Ok(read_pending(pod, &events))
}

/// A resume has started once the Job has stored the journal under its own name, which it does while it holds
/// the lock.
fn read_resumed(record: Record, job: Option<&Value>) -> Startup {
    let uid = job.and_then(|job| job["metadata"]["uid"].as_str());
    let is_taken_over = uid.is_some() && record.last_header().job.as_deref() == uid;
    let has_stopped =
        record.view.as_ref().is_none_or(|view| view.ended.is_some() && view.state != RunState::Done);
    if is_taken_over && !has_stopped {
        Startup::Started(Box::new(record))
    } else {
        Startup::Pending("taking over the run".to_owned())
    }
}

fn read_journal(record: Record) -> Startup {
    let steps = || record.view.iter().flat_map(|view| &view.steps).filter(|view| !view.is_undo);
    let is_checked = steps().any(|view| view.step.kind == StepKind::Preflight && view.state.is_done());
    let next = steps().find(|view| view.step.not_applicable.is_none() && !view.state.is_done_or_skipped());
    let Some(next) = next.filter(|view| !is_checked || STARTUP_STEPS.contains(&view.step.kind)) else {
        return match record.state() {
            _ if !is_checked => Startup::Pending("running checks".to_owned()),
            RunState::Aborted => Startup::Failed(Failure::new(FailureKind::Cancelled, "the run was aborted")),
            _ => Startup::Started(Box::new(record)),
        };
    };

    match &next.state {
        // The runner releases the lock and exits.
        StepState::Ended(Outcome::Failed(failure), _) => Startup::Stuck(failure.clone()),
        _ => Startup::Pending(format!("at step {}", next.step.kind.label())),
    }
}

/// Returns how the pod ended, unless it is still active or the Job replaces it.
fn read_exit(pod: &Value) -> Option<Startup> {
    let status = &pod["status"];
    let runner = items(&status["containerStatuses"]).find(|container| container["name"] == CONTAINER);
    let ended = runner.map_or(&Value::Null, |container| &container["state"]["terminated"]);
    let code = ended["exitCode"].as_i64();
    let is_code = |exit: Exit| code == Some(exit.code().into());
    let is_replaced = is_code(Exit::HandedOver) || condition(pod, "DisruptionTarget", "True").is_some();
    if is_replaced || code.is_none() && status["phase"] != "Failed" {
        return None;
    }

    let message = ended["message"].as_str().or(status["message"].as_str()).unwrap_or_default();
    let lines = message.lines().map(|line| sanitize(line.trim().trim_start_matches("error: ")));
    // The last line refers to the run's journal, which a run that did not start may not have.
    let lines: Vec<String> =
        lines.filter(|line| !line.is_empty() && !line.starts_with("For details")).collect();
    if is_code(Exit::Done) {
        return Some(Startup::Idle(lines.join("; ")));
    }

    let kind = if is_code(Exit::Findings) { FailureKind::Denied } else { FailureKind::Unexpected };
    let reason = text(if code.is_some() { &ended["reason"] } else { &status["reason"] });
    let mut failure = match code {
        Some(_) if kind == FailureKind::Denied => {
            Failure::new(kind, "the Job refused the run").with_hint(REFUSAL_HINT)
        }
        Some(code) => Failure::new(kind, format!("the runner exited {code} ({reason})")),
        None => Failure::new(kind, format!("the runner's pod failed ({reason})")),
    };

    failure.causes = lines;
    if reason == "OOMKilled" {
        failure = failure.with_hint("raise the memory limit in the chart's resources");
    }
    Some(Startup::Failed(failure))
}

/// Explains why the Job has no running pod. `events` are those of the pod, or of the Job if it has none.
fn read_pending(pod: Option<&Value>, events: &[Value]) -> Startup {
    let event = |reasons: &[&str]| {
        let matching = events.iter().filter(|event| reasons.iter().any(|reason| event["reason"] == *reason));
        matching.max_by_key(|event| event["lastTimestamp"].as_str()).map(|event| text(&event["message"]))
    };

    let stuck = |message: &str, cause: String, hint: &str| {
        Startup::Stuck(Failure::new(FailureKind::Refused, message).with_cause(cause).with_hint(hint))
    };
    let Some(pod) = pod else {
        return match event(&["FailedCreate"]).filter(|_| event(&["SuccessfulCreate"]).is_none()) {
            Some(cause) => stuck(
                "the Job cannot create its pod",
                cause,
                "adjust the chart's values, or the namespace's policy or quota",
            ),
            None => Startup::Pending("creating the pod".to_owned()),
        };
    };

    let status = &pod["status"];
    if let Some(unscheduled) = condition(pod, "PodScheduled", "False") {
        let is_expected =
            status["nominatedNodeName"].is_string() || event(&["TriggeredScaleUp", "Nominated"]).is_some();
        if is_expected || unscheduled["reason"] != "Unschedulable" {
            return Startup::Pending("waiting for a node".to_owned());
        }
        let hint = "free up capacity, or adjust the chart's resources, nodeSelector and tolerations";
        return stuck("the runner's pod is unschedulable", text(&unscheduled["message"]), hint);
    }

    for container in items(&status["initContainerStatuses"]).chain(items(&status["containerStatuses"])) {
        let waiting = &container["state"]["waiting"];
        let reason = text(&waiting["reason"]);
        let message = text(&waiting["message"]);
        if IMAGE_ERRORS.contains(&reason.as_str()) {
            let hint = "check the chart's image.repository, image.tag and image.pullSecrets";
            let what = format!("the Job cannot pull image {}", text(&container["image"]));
            return stuck(&what, format!("{reason} ({message})"), hint);
        }
        if CONTAINER_ERRORS.contains(&reason.as_str()) {
            let hint = "check the Secrets, ConfigMaps and security context in the chart's values";
            return stuck("the runner's container cannot start", format!("{reason} ({message})"), hint);
        }
    }

    match event(&["FailedMount"]).filter(|_| event(&["Pulling", "Pulled"]).is_none()) {
        Some(cause) => stuck(
            "the runner's pod cannot mount a volume",
            cause,
            "create the missing object, or correct the chart's volumes",
        ),
        None => Startup::Pending("starting the pod".to_owned()),
    }
}
