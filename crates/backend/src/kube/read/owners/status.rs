//! Follows owner references to a custom resource, and reads its status.

use super::{object_path, owner_key, parse_budget_detail, string_or_empty};
use crate::error::{ignore_not_found, ignore_permanent};
use crate::kube::client::request::{ApiRequest, path};
use crate::{Cluster, Result};
use pitstop_domain::base::secret::clean;
use pitstop_domain::cluster::owner_status::OwnerReport;
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::cluster::temporary_change::ObjectKey;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::{BudgetRow, FailureKind, Text};
use serde_json::Value;
use std::collections::BTreeMap;

/// References can form a cycle.
const MAX_DEPTH: usize = 6;
const MAX_ERROR_CHARS: usize = 160;

impl Cluster {
    /// Reads the nearest custom resource, from `owner` upward, that reports the health of its system or cannot be
    /// read. If there is none, reads the topmost that states anything, or else the topmost. Only a transient
    /// error fails, and not if the API server has returned it for the custom resource.
    pub async fn find_owner(&self, namespace: &str, owner: &Owner) -> Result<Option<OwnerReport>> {
        let mut owner = owner.clone();
        let mut deferring = Vec::new();
        for _ in 0..MAX_DEPTH {
            let key = owner_key(namespace, &owner);
            let object = if owner.is_builtin() {
                let Some(url) = object_path(&key, &[]) else { break };
                ignore_permanent(self.get("read pod owner", &key, url).await)?.unwrap_or_default()
            } else {
                let (report, object) = self.read_owner(key).await?;
                if !report.defers() {
                    return Ok(Some(report));
                }
                deferring.push(report);
                object
            };

            let Some(parent) = parent_of(&object) else { break };
            owner = parent;
        }
        Ok(deferring.into_iter().max_by_key(|report| !report.is_blank()))
    }

    pub async fn fetch_owner(&self, key: &ObjectKey) -> Result<OwnerReport> {
        Ok(self.read_owner(key.clone()).await?.0)
    }

    /// Returns each PDB that has an owner with that owner, if they can be listed.
    pub async fn list_budget_owners(&self, namespace: &str) -> Result<Vec<(BudgetRow, Owner)>> {
        let url = path(&["apis", "policy", "v1", "namespaces", namespace, "poddisruptionbudgets"]);
        let listed = self.fetch_items::<Value>(&ApiRequest::list("list PDBs", url)).await;
        let objects = ignore_permanent(listed)?.unwrap_or_default();
        Ok(objects.iter().filter_map(|it| Some((parse_budget_detail(it)?.row, parent_of(it)?))).collect())
    }

    /// Returns the UID of the owner of each StatefulSet and Deployment that has one, if they can be listed.
    pub async fn list_workload_parents(&self, namespace: &str) -> Result<BTreeMap<Application, Text>> {
        let list = |plural: &'static str| async move {
            let url = path(&["apis", "apps", "v1", "namespaces", namespace, plural]);
            ignore_permanent(self.fetch_items::<Value>(&ApiRequest::list("list workloads", url)).await)
        };
        let (sets, deployments) = futures::try_join!(list("statefulsets"), list("deployments"))?;

        let mut parents = BTreeMap::new();
        for (kind, objects) in [("StatefulSet", sets), ("Deployment", deployments)] {
            for object in objects.unwrap_or_default() {
                let Some(parent) = parent_of(&object) else { continue };
                let name = string_or_empty(&object["metadata"]["name"]).into();
                parents
                    .insert(Application { namespace: namespace.into(), kind: kind.into(), name }, parent.uid);
            }
        }
        Ok(parents)
    }

    /// Also returns the object, which is null if it was not read.
    async fn read_owner(&self, key: ObjectKey) -> Result<(OwnerReport, Value)> {
        let report = match ignore_not_found(self.fetch_table(&key).await).map(Option::flatten) {
            Ok(Some(mut table)) => {
                let object = match table.pointer_mut("/rows/0/object") {
                    Some(object) => object.take(),
                    None => table.take(),
                };
                return Ok((OwnerReport::read(key, &table, &object), object));
            }
            Ok(None) => OwnerReport::deleted(key, "was not found"),
            Err(error) if error.kind.is_transient() && error.code.is_none() => return Err(error),
            Err(error) if error.kind == FailureKind::Forbidden => {
                OwnerReport::unreadable(key, "cannot be read with your role".to_owned(), false)
            }
            // A broken conversion webhook can last, so the caller decides how long to retry.
            Err(error) => {
                let is_transient = error.kind.is_transient() || error.code.is_some_and(|code| code >= 500);
                let cause: String = clean(&error.to_string()).chars().take(MAX_ERROR_CHARS).collect();
                OwnerReport::unreadable(key, format!("cannot be read: {cause}"), is_transient)
            }
        };
        Ok((report, Value::Null))
    }

    /// Requests a table, so that the API server evaluates the printer columns of the definition.
    async fn fetch_table(&self, key: &ObjectKey) -> Result<Option<Value>> {
        let location = self.locate_custom(&key.api_version, &key.kind, &key.namespace, &key.name).await?;
        let Some(location) = location else { return Ok(None) };
        let request = ApiRequest::get("read pod owner", key, location.url).with_table();
        Ok(Some(self.fetch(&request).await?))
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Some operators do not mark their reference as the controller's.
fn parent_of(object: &Value) -> Option<Owner> {
    let reference =
        items(&object["metadata"]["ownerReferences"]).min_by_key(|it| it["controller"] != true)?;
    let field = |name: &str| string_or_empty(&reference[name]).into();
    Some(Owner {
        api_version: field("apiVersion"),
        kind: field("kind"),
        name: field("name"),
        uid: field("uid"),
    })
}
