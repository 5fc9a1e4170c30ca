//! Finds the chart's CronJob, and creates, reads and deletes the Jobs that detached runs are handed to.

use crate::Result;
use crate::error::ignore_not_found;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path, path};
use crate::kube::client::shapes::KubeObject;
use crate::kube::rows::nullable;
use pitstop_domain::{Change, NodeName, Permit};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

/// Selects the objects of the chart.
const CHART_SELECTOR: &str = "app.kubernetes.io/name=pitstop";

/// The namespace and name of a Job or CronJob.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct JobKey {
    pub namespace: String,
    pub name: String,
}

impl JobKey {
    /// Returns the key of an API object.
    pub fn of(object: &Value) -> Self {
        let field = |name: &str| object["metadata"][name].as_str().unwrap_or_default().to_owned();
        Self { namespace: field("namespace"), name: field("name") }
    }

    fn collection(&self, plural: &str) -> String {
        path(&["apis", "batch", "v1", "namespaces", &self.namespace, plural])
    }

    fn path(&self, plural: &str) -> String {
        self.collection(plural) + &path(&[&self.name])
    }
}

impl std::fmt::Display for JobKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// An image that a kubelet reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct NodeImage {
    /// Its tags and repository digests.
    #[serde(deserialize_with = "nullable")]
    pub names: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeImages {
    #[serde(deserialize_with = "nullable")]
    images: Vec<NodeImage>,
}

fn create_request(job: &Value) -> ApiRequest {
    let key = JobKey::of(job);
    ApiRequest::post("create Job", &key, key.collection("jobs"), job)
}

impl Cluster {
    /// Lists the CronJobs of the chart in all namespaces.
    pub async fn list_chart_cron_jobs(&self) -> Result<Vec<Value>> {
        let request = ApiRequest::list("list CronJobs", "/apis/batch/v1/cronjobs".into());
        self.fetch_items(&request.query("labelSelector", CHART_SELECTOR)).await
    }

    /// Lists the Jobs of scheduled and detached runs in `namespace`.
    pub async fn list_chart_jobs(&self, namespace: &str) -> Result<Vec<Value>> {
        let request =
            ApiRequest::list("list Jobs", path(&["apis", "batch", "v1", "namespaces", namespace, "jobs"]));
        self.fetch_items(&request.query("labelSelector", CHART_SELECTOR)).await
    }

    /// Fetches a CronJob, or `None` if it does not exist.
    pub async fn fetch_cron_job(&self, key: &JobKey) -> Result<Option<Value>> {
        self.get_opt("read CronJob", key, key.path("cronjobs")).await
    }

    /// Checks that the API server would admit `job`. Changes nothing.
    pub async fn dry_run_job(&self, job: &Value) -> Result<()> {
        self.inner.execute(&create_request(job).query("dryRun", "All")).await.map(drop)
    }

    /// Creates the Job of a detached run. The Job takes the maintenance lock, so this requires the same
    /// permit.
    pub async fn create_job(&self, job: &Value, permit: &Permit) -> Result<()> {
        permit.check(&Change::TakeLock)?;
        self.inner.execute(&create_request(job)).await.map(drop)
    }

    /// Deletes the Job of a detached run and its pods, if it exists.
    pub async fn delete_job(&self, key: &JobKey, permit: &Permit) -> Result<()> {
        permit.check(&Change::TakeLock)?;
        // By default, the pods of a Job are orphaned and keep running.
        let body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"});
        let request = ApiRequest::delete("delete Job", key, key.path("jobs"), &body);
        ignore_not_found(self.inner.execute(&request).await).map(drop)
    }

    /// Fetches a Job, or `None` if it does not exist.
    pub async fn fetch_job(&self, key: &JobKey) -> Result<Option<Value>> {
        self.get_opt("read Job", key, key.path("jobs")).await
    }

    /// Lists the pods of a Job.
    pub async fn list_job_pods(&self, key: &JobKey) -> Result<Vec<Value>> {
        let request = ApiRequest::list("list the pods of the Job", core_path(&key.namespace, &["pods"]));
        self.fetch_items(&request.query("labelSelector", &format!("job-name={}", key.name))).await
    }

    /// Lists the Events about the objects with this name.
    pub async fn list_events_about(&self, namespace: &str, name: &str) -> Result<Vec<Value>> {
        let request = ApiRequest::list("list Events", core_path(namespace, &["events"]));
        self.fetch_items(&request.query("fieldSelector", &format!("involvedObject.name={name}"))).await
    }

    /// Lists the images that each kubelet reports.
    pub async fn list_node_images(&self) -> Result<Vec<(NodeName, Vec<NodeImage>)>> {
        let request = ApiRequest::list("list nodes", "/api/v1/nodes".into()).unpaginated();
        let nodes: Vec<KubeObject<IgnoredAny, NodeImages>> = self.fetch_items(&request).await?;
        Ok(nodes.into_iter().map(|node| (NodeName(node.metadata.name), node.status.images)).collect())
    }
}
