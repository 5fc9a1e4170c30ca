//! Stores the configuration of a Job, and what was reported about it, in ConfigMaps that the Job owns.

use crate::Result;
use crate::kube::client::request::{ApiRequest, core_path};
use crate::kube::{Cluster, JobKey};
use pitstop_domain::{Change, Permit};
use serde_json::{Value, json};

const KEY: &str = "config.toml";

/// A Job's name can be used again, and can be guessed before the Job exists. Its UID cannot.
fn name(job_uid: &str) -> String {
    format!("pitstop-job-{job_uid}")
}

fn receipt_name(incident: &str) -> String {
    format!("pitstop-reported-{incident}")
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
        self.create_owned(job, job_uid, name(job_uid), json!({KEY: text}), permit).await
    }

    /// Returns whether [`Self::mark_reported`] was called for `incident`.
    pub async fn is_reported(&self, job: &JobKey, incident: &str) -> Result<bool> {
        let name = receipt_name(incident);
        let url = core_path(&job.namespace, &["configmaps", &name]);
        Ok(self.get_opt::<Value>("read ConfigMap", &name, url).await?.is_some())
    }

    /// Records that the alarm for `incident`, a unique name, was delivered.
    pub async fn mark_reported(
        &self,
        job: &JobKey,
        job_uid: &str,
        incident: &str,
        permit: &Permit,
    ) -> Result<()> {
        self.create_owned(job, job_uid, receipt_name(incident), json!({}), permit).await
    }

    async fn create_owned(
        &self,
        job: &JobKey,
        job_uid: &str,
        name: String,
        data: Value,
        permit: &Permit,
    ) -> Result<()> {
        // The object belongs to the Job, so this requires the permit that creating the Job does.
        permit.check(&Change::TakeLock)?;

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
            "data": data,
        });
        let url = core_path(&job.namespace, &["configmaps"]);
        self.inner.execute(&ApiRequest::post("create ConfigMap", &name, url, &body)).await.map(drop)
    }
}
