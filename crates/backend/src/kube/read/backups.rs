//! Discovers the CronJobs and Jobs that back up etcd, and when they last succeeded.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::shapes::{Items, KubeObject, ObjectStatus, WorkloadObject, WorkloadSpec};
use crate::kube::rows::{Meta, nullable};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::etcd::scheduled::{BackupJobSummary, ScheduledBackup};
use pitstop_domain::{Labels, Stamp};
use serde::Deserialize;
use std::collections::BTreeMap;

impl Cluster {
    /// Lists the CronJobs and standalone Jobs, in all namespaces, that appear to back up etcd.
    pub async fn list_etcd_backups(&self) -> Result<Vec<ScheduledBackup>> {
        let (cron_jobs, jobs) = futures::join!(
            self.get::<Items<CronWire>>("list CronJobs", "", "/apis/batch/v1/cronjobs".into()),
            self.get::<Items<WorkloadObject>>("list Jobs", "", "/apis/batch/v1/jobs".into())
        );
        Ok(collect_backups(cron_jobs?.items, jobs?.items))
    }
}

/// Returns one row per backup CronJob, including the results of its Jobs, and one per backup Job that no
/// CronJob owns.
fn collect_backups(cron_jobs: Vec<CronWire>, jobs: Vec<WorkloadObject>) -> Vec<ScheduledBackup> {
    let mut backups = BTreeMap::new();
    let key = |namespace: &str, name: &str| (sanitize(namespace), sanitize(name));
    let new_row = |kind: &str, metadata: &Meta| {
        let (namespace, name) = key(&metadata.namespace, &metadata.name);
        ScheduledBackup { kind: kind.to_owned(), namespace, name, ..ScheduledBackup::default() }
    };

    for cron_job in cron_jobs {
        let template = &cron_job.spec.job_template;
        if !summarize_job(&cron_job.metadata, &[&template.metadata.labels], &template.spec).backs_up_etcd() {
            continue;
        }
        let row = ScheduledBackup {
            schedule: sanitize(&cron_job.spec.schedule),
            is_suspended: cron_job.spec.suspend,
            succeeded: cron_job.status.last_successful_time,
            ..new_row("CronJob", &cron_job.metadata)
        };
        backups.insert(key(&cron_job.metadata.namespace, &cron_job.metadata.name), row);
    }

    for KubeObject { metadata, spec, status } in jobs {
        let succeeded = status.ended("Complete");
        let failed = status.ended("Failed");
        if let Some(owner) = metadata.owner_references.iter().find(|owner| owner.kind == "CronJob") {
            if let Some(row) = backups.get_mut(&key(&metadata.namespace, &owner.name)) {
                row.succeeded = row.succeeded.max(succeeded);
                row.failed = row.failed.max(failed);
            }
        } else if summarize_job(&metadata, &[], &spec).backs_up_etcd() {
            let row = ScheduledBackup { succeeded, failed, ..new_row("Job", &metadata) };
            backups.insert(key(&metadata.namespace, &metadata.name), row);
        }
    }
    backups.into_values().collect()
}

/// Extracts the name, labels, images and arguments by which a backup job is recognized.
fn summarize_job(metadata: &Meta, labels: &[&Labels], spec: &WorkloadSpec) -> BackupJobSummary {
    let pod = &spec.template;
    let labels = labels.iter().copied().chain([&metadata.labels, &pod.metadata.labels]);
    let containers = pod.spec.init_containers.iter().chain(&pod.spec.containers);
    BackupJobSummary {
        name: metadata.name.to_string(),
        labels: labels.flat_map(Labels::values).map(str::to_owned).collect(),
        images: containers.clone().map(|container| container.image.clone()).collect(),
        args: containers.flat_map(|item| item.command.iter().chain(&item.args)).cloned().collect(),
    }
}

type CronWire = KubeObject<CronJobSpec, ObjectStatus>;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct CronJobSpec {
    schedule: String,
    #[serde(deserialize_with = "nullable")]
    suspend: bool,
    job_template: WorkloadObject,
}

impl ObjectStatus {
    fn ended(&self, condition_type: &str) -> Option<Stamp> {
        let condition = self.true_condition(condition_type)?;
        let time = if condition_type == "Complete" { self.completion_time } else { None };
        time.or(condition.last_transition_time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn collect_from_json(cron_jobs: &Value, jobs: &Value) -> Vec<ScheduledBackup> {
        collect_backups(
            serde_json::from_value(cron_jobs.clone()).unwrap(),
            serde_json::from_value(jobs.clone()).unwrap(),
        )
    }

    fn job_spec(command: &[&str]) -> Value {
        json!({ "template": { "spec": { "containers": [{ "image": "registry.k8s.io/etcd:3.6.5-0", "command": command }] } } })
    }

    #[test]
    fn merges_job_results_into_cron_job() {
        let save = ["etcdctl", "snapshot", "save", "/backup/etcd.db"];
        let cron_jobs = json!([
            { "metadata": { "name": "nightly", "namespace": "ops" },
              "spec": { "schedule": "0 3 * * *", "suspend": null, "jobTemplate": { "spec": job_spec(&save) } },
              "status": { "lastSuccessfulTime": "2026-01-02T03:00:20Z" } },
            { "metadata": { "name": "report", "namespace": "ops" }, "spec": { "jobTemplate": { "spec": job_spec(&["date"]) } } },
        ]);

        let job = |name: &str, owner: &str, condition_type: &str, time: &str| {
            json!({ "metadata": { "name": name, "namespace": "ops",
                                  "ownerReferences": [{ "kind": "CronJob", "name": owner }] },
                    "spec": job_spec(&save),
                    "status": { "conditions": [{ "type": condition_type, "status": "True", "lastTransitionTime": time }],
                                "completionTime": if condition_type == "Complete" { json!(time) } else { Value::Null } } })
        };

        let jobs = json!([
            job("nightly-1", "nightly", "Complete", "2026-01-01T03:00:20Z"),
            job("nightly-3", "nightly", "Failed", "2026-01-03T03:10:00Z"),
            job("report-1", "report", "Complete", "2026-01-03T04:00:00Z"),
        ]);
        let backups = collect_from_json(&cron_jobs, &jobs);
        assert_eq!(backups.len(), 1);

        let stamp = |text: &str| Some(Stamp(text.parse::<jiff::Timestamp>().unwrap().as_millisecond()));
        assert_eq!(
            (backups[0].succeeded, backups[0].failed),
            (stamp("2026-01-02T03:00:20Z"), stamp("2026-01-03T03:10:00Z"))
        );
        assert_eq!((backups[0].kind.as_str(), backups[0].schedule.as_str()), ("CronJob", "0 3 * * *"));
    }

    #[test]
    fn lists_standalone_backup_job() {
        let jobs = json!([{ "metadata": { "name": "etcd-backup-29381760", "namespace": "kube-system" }, "spec": job_spec(&["x"]),
            "status": { "conditions": [{ "type": "Complete", "status": "True" }],
                        "completionTime": "2026-01-02T03:00:20Z" } }]);
        let backups = collect_from_json(&json!([]), &jobs);
        assert_eq!(
            (backups.len(), backups[0].kind.as_str(), backups[0].succeeded.is_some()),
            (1, "Job", true)
        );
    }
}
