//! Stores copies of run journals in the `pitstop` ConfigMap next to the maintenance lease, one key per run that holds
//! or held the lease.
//!
//! Every write is conditional on the resource version that was read.

use super::Cluster;
use super::lease::NAME;
use super::request::{ApiRequest, path};
use super::rows::MANAGER;
use super::shapes::ConfigMapWire;
use crate::backend::error::{Error, ignore_not_found};
use crate::domain::change::Change;
use crate::domain::guard::Permit;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The request timeout, kept short because the run waits for these requests.
const LIMIT: Duration = Duration::from_secs(5);

/// The contents of the ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copies {
    /// The resource version, or `None` if the ConfigMap does not exist.
    pub version: Option<String>,
    /// The journals by key. An entry that is not valid base64 is empty.
    pub entries: BTreeMap<String, Vec<u8>>,
}

fn place(namespace: &str) -> String {
    path(&["api", "v1", "namespaces", namespace, "configmaps"])
}

impl Cluster {
    /// Fetches the journal copies. Returns an empty set if the ConfigMap does not exist.
    pub async fn copies(&self) -> Result<Copies, Error> {
        let to = format!("{}/{NAME}", place(self.maintenance_namespace()));
        let ask = ApiRequest::get("read the copies of runs", NAME, to).within(LIMIT);
        let found = ignore_not_found(self.inner.fetch::<ConfigMapWire>(&ask).await)?;
        let Some(wire) = found else { return Ok(Copies::default()) };
        let decoded = |(name, text): (String, String)| (name, STANDARD.decode(text).unwrap_or_default());
        let entries = wire.binary_data.into_iter().map(decoded).collect();
        Ok(Copies { version: Some(wire.metadata.resource_version.into()), entries })
    }

    /// Writes `entries`, removing those that are `None`, and returns the new resource version. Creates the ConfigMap if
    /// `version` is `None`.
    ///
    /// The copies belong to the maintenance lock and require the same permit.
    pub async fn keep_copies(
        &self,
        version: Option<&str>,
        entries: &BTreeMap<String, Option<Vec<u8>>>,
        permit: &Permit,
    ) -> Result<Option<String>, Error> {
        permit.check(&Change::TakeLock)?;
        let data: BTreeMap<&String, Value> = entries
            .iter()
            .filter(|(_, bytes)| version.is_some() || bytes.is_some())
            .map(|(name, bytes)| (name, json!(bytes.as_ref().map(|bytes| STANDARD.encode(bytes)))))
            .collect();
        let to = place(self.maintenance_namespace());
        let mut body = json!({"metadata": {"resourceVersion": version}, "binaryData": data});
        let ask = if version.is_some() {
            ApiRequest::merge("keep a copy of the run", NAME, format!("{to}/{NAME}"), &body)
        } else {
            body["metadata"] = json!({"name": NAME, "labels": {"app.kubernetes.io/managed-by": NAME}});
            ApiRequest::post("keep a copy of the run", NAME, to, &body).query("fieldManager", MANAGER)
        };
        let wire: ConfigMapWire = self.inner.fetch(&ask.within(LIMIT)).await?;
        Ok(Some(wire.metadata.resource_version.into()))
    }
}
