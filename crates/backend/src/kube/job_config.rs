//! Stores the configuration of a Job in a ConfigMap that the Job owns.

use super::request::{ApiRequest, core_path};
use super::{Cluster, JobKey};
use crate::Result;
use pitstop_domain::{Change, Permit};
use serde_json::{Value, json};

const KEY: &str = "config.toml";

/// A Job's name can be used again, and can be guessed before the Job exists. Its UID cannot.
fn name(job_uid: &str) -> String {
    format!("pitstop-job-{job_uid}")
}

impl Cluster {
    /// Fetches the configuration that [`Self::store_job_config`] has stored, if any.
    pub async fn fetch_job_config(&self, job: &JobKey, job_uid: &str) -> Result<Option<String>> {
        let name = name(job_uid);
        let url = core_path(&job.namespace, &["configmaps", &name]);
        let stored: Option<Value> = self.get_opt("read ConfigMap", &name, url).await?;
        Ok(stored.map(|stored| stored["data"][KEY].as_str().unwrap_or_default().to_owned()))
    }

    /// Stores `text` until the Job is deleted. Fails with a conflict if the Job already has a configuration.
    pub async fn store_job_config(
        &self,
        job: &JobKey,
        job_uid: &str,
        text: &str,
        permit: &Permit,
    ) -> Result<()> {
        // The copy belongs to the Job, so this requires the permit that creating the Job does.
        permit.check(&Change::TakeLock)?;
        let name = name(job_uid);
        let body = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                "name": name,
                "namespace": job.namespace,
                "labels": {"app.kubernetes.io/managed-by": "pitstop"},
                "ownerReferences": [{"apiVersion": "batch/v1", "kind": "Job", "name": job.name, "uid": job_uid}],
            },
            "immutable": true,
            "data": {KEY: text},
        });
        let url = core_path(&job.namespace, &["configmaps"]);
        self.inner.execute(&ApiRequest::post("create ConfigMap", &name, url, &body)).await.map(drop)
    }
}
