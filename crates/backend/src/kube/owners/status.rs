//! Follows owner references to a custom resource, and reads its status.

use super::{object_path, owner_key, string_or_empty};
use crate::error::{ignore_not_found, ignore_permanent};
use crate::kube::request::{ApiRequest, path};
use crate::{Cluster, Result};
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::apps::Application;
use pitstop_domain::cluster::owner_status::{OwnerHealth, OwnerStatus, Signal};
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::cluster::temporary_change::ObjectKey;
use pitstop_domain::{FailureKind, Text};
use serde_json::Value;
use std::collections::BTreeMap;

/// References can form a cycle.
const MAX_DEPTH: usize = 6;
const MAX_QUOTE_CHARS: usize = 160;

/// A custom resource, with what it says about its health.
struct Resource {
    object: Value,
    signals: Vec<Signal>,
}

impl Cluster {
    /// Returns the status of the nearest custom resource, from `owner` upward, that reports its health or cannot
    /// be read. If there is none, that of the topmost. Only a transient error fails.
    pub async fn find_owner_status(&self, namespace: &str, owner: &Owner) -> Result<Option<OwnerStatus>> {
        let mut owner = owner.clone();
        let mut topmost = None;
        for _ in 0..MAX_DEPTH {
            let key = owner_key(namespace, &owner);
            let object = if owner.is_builtin() {
                let Some(url) = object_path(&key, &[]) else { break };
                ignore_permanent(self.get("read pod owner", &key, url).await)?.unwrap_or_default()
            } else {
                let (status, resource) = self.read_owner(key).await?;
                topmost = Some(status);
                let Some(resource) = resource.filter(|it| it.signals.is_empty()) else { break };
                resource.object
            };

            let Some(parent) = parent_of(&object) else { break };
            owner = parent;
        }
        Ok(topmost)
    }

    pub async fn fetch_owner_status(&self, key: &ObjectKey) -> Result<OwnerStatus> {
        Ok(self.read_owner(key.clone()).await?.0)
    }

    /// Returns the UID of the owner of each StatefulSet and Deployment that has one, if they can be listed.
    pub async fn list_workload_parents(&self, namespace: &str) -> Result<BTreeMap<Application, Text>> {
        let mut parents = BTreeMap::new();
        for (kind, plural) in [("StatefulSet", "statefulsets"), ("Deployment", "deployments")] {
            let request = ApiRequest::list(
                "list workloads",
                path(&["apis", "apps", "v1", "namespaces", namespace, plural]),
            );
            for object in ignore_permanent(self.fetch_items::<Value>(&request).await)?.unwrap_or_default() {
                let Some(parent) = parent_of(&object) else { continue };
                let name = string_or_empty(&object["metadata"]["name"]).into();
                parents
                    .insert(Application { namespace: namespace.into(), kind: kind.into(), name }, parent.uid);
            }
        }
        Ok(parents)
    }

    async fn read_owner(&self, key: ObjectKey) -> Result<(OwnerStatus, Option<Resource>)> {
        let (health, text) = match ignore_not_found(self.fetch_resource(&key).await).map(Option::flatten) {
            Ok(Some(resource)) => return Ok((OwnerStatus::new(key, &resource.signals), Some(resource))),
            Ok(None) => (OwnerHealth::Gone, "was not found".to_owned()),
            Err(error) if error.kind.is_transient() && error.code.is_none() => return Err(error),
            Err(error) if error.kind == FailureKind::Forbidden => {
                (OwnerHealth::Unknown, "cannot be read with your role".to_owned())
            }
            // A broken conversion webhook must not prevent the diagnosis.
            Err(error) => (OwnerHealth::Unknown, format!("cannot be read: {}", quote(&error.to_string()))),
        };
        Ok((OwnerStatus { key, health, text }, None))
    }

    /// Requests a table, so that the API server evaluates the printer columns of the definition.
    async fn fetch_resource(&self, key: &ObjectKey) -> Result<Option<Resource>> {
        let location = self.locate_custom(&key.api_version, &key.kind, &key.namespace, &key.name).await?;
        let Some(location) = location else { return Ok(None) };
        let request = ApiRequest::get("read pod owner", key, location.url).with_table();
        let mut table: Value = self.fetch(&request).await?;

        let object = match table.pointer_mut("/rows/0/object") {
            Some(object) => object.take(),
            None => table.take(),
        };
        Ok(Some(Resource { signals: signals(&table, &object), object }))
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

fn quote(text: &str) -> String {
    sanitize(&redact(text)).chars().take(MAX_QUOTE_CHARS).collect()
}

fn scalar(value: &Value) -> String {
    value.as_bool().map_or_else(|| quote(value.as_str().unwrap_or_default()), |flag| flag.to_string())
}

fn signals(table: &Value, object: &Value) -> Vec<Signal> {
    let status = &object["status"];
    let columns = items(&table["columnDefinitions"]).zip(items(&table["rows"][0]["cells"]));
    let mut signals: Vec<Signal> = columns
        .filter_map(|(column, cell)| Signal::of_column(column["name"].as_str()?, &scalar(cell)))
        .collect();

    // Beside the columns that its authors have chosen, a field can only add a fault.
    let has_columns = !signals.is_empty();
    for (name, value) in status.as_object().into_iter().flatten() {
        let is_column = items(&table["rows"][0]["cells"]).any(|cell| cell == value);
        let is_quoted = is_column && signals.iter().any(|it| it.health == OwnerHealth::Unhealthy);
        let adds = |it: &Signal| !has_columns || (it.health == OwnerHealth::Unhealthy && !is_quoted);
        let signal = Signal::of_column(name, &scalar(value)).filter(adds);
        signals.extend(signal);
    }

    for condition in items(&status["conditions"]) {
        let parts = [scalar(&condition["reason"]), scalar(&condition["message"])];
        let explanation = pitstop_domain::base::text::join(parts.iter().filter(|it| !it.is_empty()), ", ");
        signals.extend(Signal::of_condition(
            &scalar(&condition["type"]),
            &scalar(&condition["status"]),
            &explanation,
        ));
    }

    let generations = status["observedGeneration"].as_i64().zip(object["metadata"]["generation"].as_i64());
    if !signals.is_empty() && generations.is_some_and(|(observed, current)| observed < current) {
        signals
            .push(Signal { health: OwnerHealth::Unknown, text: "a status older than its spec".to_owned() });
    }
    if !object["metadata"]["deletionTimestamp"].is_null() {
        signals.push(Signal { health: OwnerHealth::Gone, text: "that it is being deleted".to_owned() });
    }
    signals
}
