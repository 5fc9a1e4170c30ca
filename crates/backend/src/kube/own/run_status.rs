//! Reads and writes the `pitstop-status` ConfigMap next to the maintenance lease, through which a Job reports
//! its run and receives commands.
//!
//! Every write is conditional on the resource version that was read.

use super::lease::LEASE_NAME;
use crate::Result;
use crate::error::ignore_not_found;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path, path};
use crate::kube::client::shapes::ConfigMapWire;
use crate::kube::rows::FIELD_MANAGER;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pitstop_domain::{Change, Permit};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const NAME: &str = "pitstop-status";
/// The key of the compressed view. An incompatible format gets a new key.
const VIEW_KEY: &str = "view.v1.gz";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The contents of the ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StatusObject {
    /// The resource version, or `None` if the ConfigMap does not exist.
    pub version: Option<String>,
    pub entries: BTreeMap<String, String>,
    /// The compressed view of the run. Empty if there is none.
    pub view: Vec<u8>,
}

impl Cluster {
    /// Fetches the status ConfigMap. Returns an empty object if it does not exist.
    pub async fn fetch_run_status(&self) -> Result<StatusObject> {
        let url = core_path(self.maintenance_namespace(), &["configmaps", NAME]);
        let request = ApiRequest::get("read ConfigMap", NAME, url).with_fixed_timeout(REQUEST_TIMEOUT);
        let found = ignore_not_found(self.fetch::<ConfigMapWire>(&request).await)?;
        let Some(wire) = found else { return Ok(StatusObject::default()) };
        let view = wire.binary_data.get(VIEW_KEY).and_then(|text| STANDARD.decode(text).ok());
        let version = Some(wire.metadata.resource_version.into());
        Ok(StatusObject { version, entries: wire.data, view: view.unwrap_or_default() })
    }

    /// Writes `entries`, removing those that are `None`, and replaces the view if one is given. Creates the
    /// ConfigMap if `version` is `None`.
    ///
    /// The status belongs to the maintenance lock and requires the same permit.
    pub async fn write_run_status(
        &self,
        version: Option<&str>,
        entries: &BTreeMap<String, Option<String>>,
        view: Option<&[u8]>,
        permit: &Permit,
    ) -> Result<()> {
        permit.check(&Change::TakeLock)?;
        let data: BTreeMap<_, _> =
            entries.iter().filter(|(_, text)| version.is_some() || text.is_some()).collect();
        let mut body = json!({"metadata": {"resourceVersion": version}, "data": data});
        if let Some(view) = view {
            body["binaryData"] = json!({VIEW_KEY: STANDARD.encode(view)});
        }

        let op = "write ConfigMap";
        let url = core_path(self.maintenance_namespace(), &["configmaps"]);
        let request = if version.is_some() {
            ApiRequest::merge_patch(op, NAME, format!("{url}/{NAME}"), &body)
        } else {
            body["metadata"] = json!({"name": NAME, "labels": {"app.kubernetes.io/managed-by": LEASE_NAME}});
            ApiRequest::post(op, NAME, url, &body).query("fieldManager", FIELD_MANAGER)
        };
        self.inner.execute(&request.with_fixed_timeout(REQUEST_TIMEOUT)).await?;
        Ok(())
    }

    /// Returns whether a Job has completed or failed, or `None` if it does not exist.
    pub async fn is_job_finished(&self, namespace: &str, name: &str) -> Result<Option<bool>> {
        let url = path(&["apis", "batch", "v1", "namespaces", namespace, "jobs", name]);
        let job: Option<Value> = self.get_opt("read Job", name, url).await?;
        let is_final = |condition: &Value| {
            matches!(condition["type"].as_str(), Some("Complete" | "Failed")) && condition["status"] == "True"
        };
        Ok(job.map(|job| job["status"]["conditions"].as_array().is_some_and(|all| all.iter().any(is_final))))
    }
}
