//! Finds the chart's CronJob and builds the Job of a detached run from its template.

use super::confirmed::{VERSION, is_incompatible};
use crate::backend::kube::JobKey;
use crate::backend::{Cluster, Error};
use crate::cmd;
use crate::domain::base::text::{join, sanitize};
use crate::domain::{Failure, FailureKind, RunId};
use serde_json::{Value, json};

/// The name of the container that runs pitstop.
pub(super) const CONTAINER: &str = "runner";
/// The Job's name is a label value of its pods.
const MAX_NAME_LENGTH: usize = 63;
/// A finished Job is kept as long as the in-cluster journal.
const DEFAULT_TTL_SECONDS: u32 = 7 * 24 * 3600;
/// The verbs, groups and resources that starting a Job and cleaning up after it require.
const PERMISSIONS: [(&str, &str, &str); 4] = [
    ("create", "batch", "jobs"),
    ("get", "batch", "jobs"),
    ("delete", "batch", "jobs"),
    ("list", "", "pods"),
];

/// The chart's CronJob.
#[derive(Debug)]
pub(super) struct Template {
    pub key: JobKey,
    cron_job: Value,
}

impl Template {
    /// Reads the CronJob `chosen`, or else the only one that has the chart's label.
    pub(super) async fn find(cluster: &Cluster, chosen: Option<&JobKey>) -> Result<Self, Failure> {
        let found = match chosen {
            Some(key) => cluster.fetch_cron_job(key).await?.into_iter().collect(),
            None => cluster.list_chart_cron_jobs().await.map_err(|error| match error.kind {
                FailureKind::Forbidden => {
                    error.hint("specify the chart's CronJob with --cronjob NAMESPACE/NAME")
                }
                _ => error,
            })?,
        };

        let [cron_job] = <[Value; 1]>::try_from(found).map_err(|found| no_single_match(&found, chosen))?;
        let template = Self { key: JobKey::of(&cron_job), cron_job };
        let version = template.cron_job["metadata"]["labels"]["app.kubernetes.io/version"].as_str();
        let (message, hint) = match version.map(sanitize) {
            _ if template.container().is_null() => {
                (format!("has no container named {CONTAINER}"), "specify the CronJob of the pitstop chart")
            }
            Some(version) if is_incompatible(&version) => (
                format!("has version {version}, but this binary has version {VERSION}"),
                "upgrade the chart or this binary, so that the major and minor versions match",
            ),
            _ => return Ok(template),
        };
        Err(Failure::new(FailureKind::Denied, format!("CronJob {} {message}", template.key)).with_hint(hint))
    }

    /// Returns the specification of the runner's pod.
    pub(super) fn pod_spec(&self) -> &Value {
        &self.cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    }

    /// Returns the runner's container, or null if there is none.
    pub(super) fn container(&self) -> &Value {
        let mut containers = self.pod_spec()["containers"].as_array().into_iter().flatten();
        containers.find(|container| container["name"] == CONTAINER).unwrap_or(&Value::Null)
    }

    pub(super) fn image(&self) -> String {
        sanitize(self.container()["image"].as_str().unwrap_or_default())
    }

    /// Returns the key of the Job for `run`: the CronJob's name, followed by the time and the random part of
    /// the ID.
    pub(super) fn job_key(&self, run: &RunId) -> JobKey {
        let parts: Vec<&str> = run.as_str().rsplitn(3, '-').take(2).collect();
        let suffix = join(parts.iter().rev(), "-").to_ascii_lowercase();
        let base: String =
            self.key.name.chars().take(MAX_NAME_LENGTH.saturating_sub(suffix.len() + 1)).collect();
        let name = format!("{}-{suffix}", base.trim_end_matches(['-', '.']));
        JobKey { namespace: self.key.namespace.clone(), name }
    }

    /// Says where a Job comes from.
    pub(super) fn describe(&self) -> String {
        format!("from CronJob {} ({}), with its configuration", self.key, self.image())
    }

    /// Builds the Job `key`, which executes `run` with `args` and these additional environment variables.
    pub(super) fn job(
        &self,
        key: &JobKey,
        run: &RunId,
        args: &[String],
        variables: &[(&str, &str)],
    ) -> Value {
        let template = &self.cron_job["spec"]["jobTemplate"];
        let mut job = json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {
                "name": key.name,
                "namespace": key.namespace,
                "labels": template["metadata"]["labels"],
                "annotations": template["metadata"]["annotations"],
                // The CronJob is not the controller, or it would count this Job as one of its scheduled runs.
                "ownerReferences": [{
                    "apiVersion": "batch/v1", "kind": "CronJob", "name": self.key.name,
                    "uid": self.cron_job["metadata"]["uid"],
                }],
            },
            "spec": template["spec"],
        });
        job["metadata"]["labels"]["app.kubernetes.io/name"] = "pitstop".into();
        job["metadata"]["annotations"]["pitstop.dev/run"] = run.as_str().into();

        let spec = &mut job["spec"];
        if spec["ttlSecondsAfterFinished"].is_null() {
            spec["ttlSecondsAfterFinished"] = DEFAULT_TTL_SECONDS.into();
        }

        let containers = spec["template"]["spec"]["containers"].as_array_mut().into_iter().flatten();
        for container in containers.filter(|container| container["name"] == CONTAINER) {
            let all = std::iter::once("runner").chain(args.iter().map(String::as_str));
            container["args"] = all.map(escape).collect();
            let mut env = container["env"].as_array().cloned().unwrap_or_default();
            env.retain(|entry| !variables.iter().any(|(name, _)| entry["name"] == *name));
            env.extend(variables.iter().map(|(name, value)| json!({"name": name, "value": escape(value)})));
            container["env"] = env.into();
            // A program that fails before it can write a termination message explains why in its log.
            container["terminationMessagePolicy"] = "FallbackToLogsOnError".into();
        }
        job
    }

    /// Fails unless the user can create `job`, follow it and delete it again. Changes nothing.
    pub(super) async fn admit(&self, cluster: &Cluster, job: &Value) -> Result<(), Failure> {
        let namespace = &self.key.namespace;
        let reviews = PERMISSIONS
            .map(|(verb, group, resource)| cluster.review_access(verb, group, resource, "", namespace));
        let reviews = futures::future::join_all(reviews).await;
        let denials: Vec<String> = reviews.into_iter().filter_map(|review| review.ok()?).collect();
        if !denials.is_empty() {
            return Err(Failure::new(FailureKind::Forbidden, "missing RBAC permissions for --detach")
                .with_causes(denials)
                .with_hint("bind the Role pitstop-detach by adding your user or group to the chart's rbac.detachSubjects"));
        }
        cluster.dry_run_job(job).await.map_err(explain_refusal)
    }
}

/// Adds the fix to a refusal to create the Job.
pub(super) fn explain_refusal(error: Error) -> Failure {
    match error.kind {
        FailureKind::Refused => {
            error.hint("adjust the chart's values, or the namespace's policy or quota").into()
        }
        _ => error.into(),
    }
}

/// Keeps the kubelet from replacing `$(NAME)` with a variable, which could be a secret.
fn escape(text: &str) -> String {
    text.replace('$', "$$")
}

fn no_single_match(found: &[Value], chosen: Option<&JobKey>) -> Failure {
    let install = "install packaging/chart with helm install, as docs/guides/unattended.md describes";
    match (found, chosen) {
        ([], Some(key)) => Failure::new(FailureKind::NotFound, sanitize(&format!("CronJob {key} not found")))
            .with_hint(format!("list the CronJobs with {}", cmd!("kubectl get cronjobs -A"))),
        ([], None) => {
            Failure::new(FailureKind::NotFound, "--detach requires the Helm chart, which is not installed")
                .with_cause("no CronJob has the label app.kubernetes.io/name=pitstop")
                .with_hint(install)
        }
        _ => {
            let names = sanitize(&join(found.iter().map(JobKey::of), ", "));
            Failure::new(FailureKind::Local, format!("the chart is installed more than once: {names}"))
                .with_hint("choose one with --cronjob NAMESPACE/NAME")
        }
    }
}
