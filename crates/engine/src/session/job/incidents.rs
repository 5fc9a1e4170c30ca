//! Finds what the watchdog must report about a Job. The Job and its pods keep the evidence, so an undelivered
//! alarm is found again.

use pitstop_backend::clock::now;
use pitstop_backend::kube::{Cluster, JobKey};
use pitstop_domain::base::text::prefixed;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::notice::Cause;
use pitstop_domain::{Failure, Notice, Stamp, cmd};
use serde_json::Value;
use std::time::Duration;

/// How long a Job may be without a runner before the watchdog reports it.
pub(super) const OVERDUE_AFTER: Duration = Duration::from_mins(5);
/// How often a stuck Job is reported again, and for how long a lost runner is still news.
const DAY: Duration = Duration::from_hours(24);

/// Identifies an incident, so that it is reported once.
#[derive(Debug)]
pub(super) struct Receipt {
    pub job: JobKey,
    pub job_uid: String,
    pub incident: String,
}

/// The Job of a run, with its pods.
pub(super) struct RunJob {
    pub key: JobKey,
    job: Value,
    pods: Vec<Value>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn time(value: &Value) -> Option<Stamp> {
    Some(Stamp(value.as_str()?.parse::<jiff::Timestamp>().ok()?.as_millisecond()))
}

impl RunJob {
    pub(super) async fn list(cluster: &Cluster, namespace: &str) -> Result<Vec<Self>, Failure> {
        let mut jobs = Vec::new();
        for job in cluster.list_chart_jobs(namespace).await? {
            let key = JobKey::of(&job);
            jobs.push(Self { pods: cluster.list_job_pods(&key).await?, key, job });
        }
        Ok(jobs)
    }

    fn receipt(&self, incident: String) -> Receipt {
        Receipt { job: self.key.clone(), job_uid: text(&self.job["metadata"]["uid"]).to_owned(), incident }
    }

    /// Reports the runners that an earlier inspection has replaced.
    pub(super) fn lost_runners(&self) -> Vec<(Notice, Receipt)> {
        let mut lost = Vec::new();
        for pod in &self.pods {
            let Some(condition) = items(&pod["status"]["conditions"]).find(|it| it["reason"] == "RunnerLost")
            else {
                continue;
            };
            let Some(age) =
                time(&condition["lastTransitionTime"]).map(|at| now().since(at)).filter(|age| *age < DAY)
            else {
                continue;
            };

            let message = format!(
                "{}, which was replaced {} ago. Check the node, and find the run with {}",
                text(&condition["message"]),
                format_duration(age),
                cmd!("pitstop runs list")
            );

            lost.push((
                Notice { cause: Cause::Failed, text: message },
                self.receipt(text(&pod["metadata"]["uid"]).to_owned()),
            ));
        }
        lost
    }

    /// Returns since when the unfinished Job has had no running pod.
    fn idle_since(&self) -> Option<Stamp> {
        let is_final =
            |it: &Value| matches!(text(&it["type"]), "Complete" | "Failed") && it["status"] == "True";
        if items(&self.job["status"]["conditions"]).any(is_final)
            || self.pods.iter().any(|pod| pod["status"]["phase"] == "Running")
        {
            return None;
        }

        let mut since = time(&self.job["metadata"]["creationTimestamp"]);
        for pod in &self.pods {
            // An evicted pod is deleted, so the creation of its successor also counts.
            since = since.max(time(&pod["metadata"]["creationTimestamp"]));
            if pod["status"]["phase"] != "Pending" {
                since = since.max(
                    items(&pod["status"]["conditions"])
                        .filter_map(|it| time(&it["lastTransitionTime"]))
                        .max(),
                );
            }
        }
        since
    }

    /// Reports the Job if it has had no running pod for too long.
    pub(super) async fn stall(&self, cluster: &Cluster) -> Option<(Notice, Receipt)> {
        let since = self.idle_since()?;
        let age = Some(now().since(since)).filter(|age| *age >= OVERDUE_AFTER)?;
        let JobKey { namespace, name } = &self.key;
        let message = format!(
            "Job {name} has had no running pod for {}{}. Later scheduled runs may wait for it. Fix the cause, or delete it with {}",
            format_duration(age),
            prefixed(": ", self.obstacle(cluster).await),
            cmd!("kubectl -n {} delete job {}", namespace, name)
        );
        let incident =
            format!("{}-{}-{}", text(&self.job["metadata"]["uid"]), since.0, age.as_secs() / DAY.as_secs());
        Some((Notice { cause: Cause::NeedsYou, text: message }, self.receipt(incident)))
    }

    /// Returns what Kubernetes says about the pending pod, or about the Job if it could not create one.
    async fn obstacle(&self, cluster: &Cluster) -> Option<String> {
        let object = self.pods.iter().find(|pod| pod["status"]["phase"] == "Pending").unwrap_or(&self.job);
        let events = cluster
            .list_events_about(&self.key.namespace, text(&object["metadata"]["name"]))
            .await
            .unwrap_or_default();
        let status = &object["status"];
        let waiting = items(&status["containerStatuses"]).map(|container| &container["state"]["waiting"]);
        let conditions = items(&status["conditions"])
            .filter(|it| matches!(text(&it["type"]), "PodScheduled" | "Suspended"));
        let warnings = events.iter().rev().filter(|event| event["type"] == "Warning");
        let message = waiting.chain(conditions).chain(warnings).find_map(|it| it["message"].as_str())?;
        Some(format!("{:.300}", message.trim_end_matches('.')))
    }
}
