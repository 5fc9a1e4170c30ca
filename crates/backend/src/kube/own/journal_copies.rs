//! Stores copies of run journals in the `pitstop` ConfigMap next to the maintenance lease, one key per run
//! that holds or held the lease.
//!
//! Every write is conditional on the resource version that was read.

use super::lease::LEASE_NAME;
use crate::Result;
use crate::error::ignore_not_found;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path};
use crate::kube::client::shapes::ConfigMapWire;
use crate::kube::rows::FIELD_MANAGER;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pitstop_domain::{Change, FailureKind, Permit};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const SAVE: &str = "save the run journal to ConfigMap";
/// The request timeout, kept short because the run waits for these requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The contents of the ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JournalCopies {
    /// The resource version, or `None` if the ConfigMap does not exist.
    pub version: Option<String>,
    /// The journals by key. An entry that is not valid base64 is empty.
    pub entries: BTreeMap<String, Vec<u8>>,
}

impl Cluster {
    /// Fetches the journal copies. Returns an empty set if the ConfigMap does not exist.
    pub async fn fetch_journal_copies(&self) -> Result<JournalCopies> {
        let url = core_path(self.maintenance_namespace(), &["configmaps", LEASE_NAME]);
        let request = ApiRequest::get("read run journals from ConfigMap", LEASE_NAME, url)
            .with_fixed_timeout(REQUEST_TIMEOUT);
        let found = ignore_not_found(self.fetch::<ConfigMapWire>(&request).await)?;
        let Some(wire) = found else { return Ok(JournalCopies::default()) };
        let decoded = |(name, text): (String, String)| (name, STANDARD.decode(text).unwrap_or_default());
        let entries = wire.binary_data.into_iter().map(decoded).collect();
        Ok(JournalCopies { version: Some(wire.metadata.resource_version.into()), entries })
    }

    /// Writes `entries`, removing those that are `None`, and returns the new resource version. Creates the
    /// ConfigMap if `version` is `None`.
    ///
    /// The copies belong to the maintenance lock and require the same permit.
    pub async fn write_journal_copies(
        &self,
        version: Option<&str>,
        entries: &BTreeMap<String, Option<Vec<u8>>>,
        permit: &Permit,
    ) -> Result<Option<String>> {
        permit.check(&Change::TakeLock)?;
        let data: BTreeMap<&String, Value> = entries
            .iter()
            .filter(|(_, bytes)| version.is_some() || bytes.is_some())
            .map(|(name, bytes)| (name, json!(bytes.as_ref().map(|bytes| STANDARD.encode(bytes)))))
            .collect();
        let data = json!(data);
        let wire = match version {
            Some(version) => self.patch_journal_copies(version, data).await?,
            None => self.create_journal_copies(data).await?,
        };
        Ok(Some(wire.metadata.resource_version.into()))
    }

    async fn patch_journal_copies(&self, version: &str, data: Value) -> Result<ConfigMapWire> {
        let url = core_path(self.maintenance_namespace(), &["configmaps", LEASE_NAME]);
        let body = json!({"metadata": {"resourceVersion": version}, "binaryData": data});
        self.fetch(&ApiRequest::merge_patch(SAVE, LEASE_NAME, url, &body).with_fixed_timeout(REQUEST_TIMEOUT))
            .await
    }

    /// Creates the ConfigMap. Fails with a conflict if another process has stored copies in the meantime.
    async fn create_journal_copies(&self, data: Value) -> Result<ConfigMapWire> {
        let url = core_path(self.maintenance_namespace(), &["configmaps"]);
        let metadata = json!({"name": LEASE_NAME, "labels": {"app.kubernetes.io/managed-by": LEASE_NAME}});
        let body = json!({"metadata": metadata, "binaryData": data});
        let post =
            ApiRequest::post(SAVE, LEASE_NAME, url.clone(), &body).query("fieldManager", FIELD_MANAGER);
        let denial = match self.fetch(&post.with_fixed_timeout(REQUEST_TIMEOUT)).await {
            Err(error) if error.kind == FailureKind::Forbidden => error,
            result => return result,
        };

        // The user may be allowed to create only this ConfigMap. An apply has no precondition, so it sets no
        // data.
        let empty = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        let apply = ApiRequest::apply(SAVE, LEASE_NAME, format!("{url}/{LEASE_NAME}"), &empty)
            .with_fixed_timeout(REQUEST_TIMEOUT);
        let created: ConfigMapWire = match self.fetch(&apply).await {
            Err(error) if error.kind == FailureKind::Forbidden => return Err(denial),
            result => result?,
        };
        if !created.binary_data.is_empty() {
            return Err(apply.error(FailureKind::Conflict, "it already exists"));
        }
        self.patch_journal_copies(&created.metadata.resource_version, data).await
    }
}
