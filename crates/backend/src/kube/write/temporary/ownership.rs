//! Reads who owns an edited field, and returns it to its earlier owners.
//!
//! An apply that omits a field would delete it, so the entries of `managedFields` are patched directly.

use super::{builtin_path, not_applied_error};
use crate::kube::Cluster;
use crate::kube::client::request::ApiRequest;
use crate::kube::read::owners::budget_path;
use crate::kube::rows::sanitize_owned;
use crate::{Error, Result};
use pitstop_domain::cluster::temporary_change::{FieldOwner, FieldState};
use pitstop_domain::{Change, Permit, TemporaryChange};
use serde_json::{Value, json};

pub(in crate::kube) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The object of a temporary change, as it was read once.
#[derive(Debug, Clone)]
pub struct EditedObject {
    pub field: FieldState,
    /// Whether it is still the object that was edited, and not another with its name.
    pub is_same: bool,
    url: String,
    metadata: Value,
}

impl Cluster {
    /// Fetches the object that `change` edits.
    pub async fn fetch_edited(&self, change: &TemporaryChange) -> Result<EditedObject> {
        let op = "read the field managers of";
        let (url, uid) = match change {
            TemporaryChange::BudgetChanged { budget, uid, .. } => (budget_path(budget), uid),
            TemporaryChange::HpaRaised { autoscaler: key, .. } => (builtin_path(op, key, &[])?, &key.uid),
            TemporaryChange::OwnerScaled { owner: key, .. }
            | TemporaryChange::Restarting { owner: key, .. } => (self.scalable_path(key).await?, &key.uid),
            TemporaryChange::NodesMarked { .. } | TemporaryChange::HostPod { .. } => {
                return Err(Error::unexpected(op, change.title(), "it edits no field"));
            }
        };

        let mut object: Value = self.get(op, change.describe_field(), url.clone()).await?;
        let field = field_state(&object, change.field().unwrap_or_default());
        Ok(EditedObject {
            field,
            is_same: object["metadata"]["uid"] == *uid,
            url,
            metadata: object["metadata"].take(),
        })
    }

    /// Returns the permission that the user lacks to patch the object itself, which `scale` does not include.
    pub async fn review_field_return(&self, change: &TemporaryChange) -> Result<Option<String>> {
        let TemporaryChange::OwnerScaled { owner, .. } = change else { return Ok(None) };
        let scale = self.scale_resource(owner).await?;
        let rule = ("patch", owner.group(), scale.trim_end_matches("/scale"));
        self.review_object_access(rule, &owner.namespace, &owner.name).await
    }

    /// Takes the edited field from pitstop and, unless it has another owner, gives it to those that the run
    /// found. Fails with a conflict if the object has changed since `current` was read.
    pub async fn return_field(
        &self,
        current: &EditedObject,
        change: &TemporaryChange,
        permit: &Permit,
    ) -> Result<()> {
        permit.check(&Change::ReturnField(change.clone()))?;
        let (Some(path), Some(trace)) = (change.field(), change.trace()) else { return Ok(()) };

        let mut heirs = Vec::new();
        if current.field.other_owners().next().is_none() {
            heirs.extend(trace.found.other_owners());
        }
        let mut entries = move_field(&current.metadata["managedFields"], path, &heirs);
        if entries.is_empty() {
            // The API server ignores an empty list. This is its notation for "no entries".
            entries.push(json!({}));
        }

        let (uid, version) = (&current.metadata["uid"], &current.metadata["resourceVersion"]);
        let body = json!({"metadata": {"uid": uid, "resourceVersion": version, "managedFields": entries}});
        let request =
            ApiRequest::merge_patch("return the field", change.describe_field(), current.url.clone(), &body);
        if field_state(&self.fetch(&request).await?, path).is_owned_by_pitstop() {
            return Err(not_applied_error(&request, "object"));
        }
        Ok(())
    }
}

pub(in crate::kube) fn field_state(object: &Value, path: &[&str]) -> FieldState {
    let metadata = &object["metadata"];
    let value_in = |root: &Value| match path.iter().fold(root, |value, key| &value[*key]) {
        Value::Null => None,
        value => Some(sanitize_owned(value.to_string())),
    };
    let entries = metadata["managedFields"].as_array().into_iter().flatten();
    FieldState {
        value: value_in(object),
        owners: entries.filter(|entry| has_field(entry, path)).map(owner_of).collect(),
        declared: last_applied(object).and_then(|manifest| value_in(&manifest)),
        generation: metadata["generation"].as_i64(),
    }
}

pub(in crate::kube) fn last_applied(object: &Value) -> Option<Value> {
    serde_json::from_str(object["metadata"]["annotations"][LAST_APPLIED].as_str()?).ok()
}

fn owner_of(entry: &Value) -> FieldOwner {
    let text = |key: &str| sanitize_owned(entry[key].as_str().unwrap_or_default().to_owned());
    FieldOwner {
        manager: text("manager"),
        operation: text("operation"),
        api_version: text("apiVersion"),
        subresource: text("subresource"),
    }
}

/// An owned field is an object, which is usually empty.
fn has_field(entry: &Value, path: &[&str]) -> bool {
    path.iter().fold(&entry["fieldsV1"], |set, key| &set[format!("f:{key}")]).is_object()
}

/// Returns `entries` with the field at `path` taken from pitstop and given to the `heirs`.
fn move_field(entries: &Value, path: &[&str], heirs: &[&FieldOwner]) -> Vec<Value> {
    let mut entries = entries.as_array().cloned().unwrap_or_default();
    entries.retain_mut(|entry| {
        if !owner_of(entry).is_pitstop() {
            return true;
        }
        !remove_field(&mut entry["fieldsV1"], path)
    });

    for heir in heirs {
        let index = entries.iter().position(|entry| is_entry_of(entry, heir)).unwrap_or_else(|| {
            // The API server has dropped an entry that had no other field.
            entries.push(new_entry(heir));
            entries.len() - 1
        });
        let set = path.iter().fold(&mut entries[index]["fieldsV1"], |set, key| &mut set[format!("f:{key}")]);
        *set = json!({});
    }
    entries
}

/// Removes the field and any parent that it leaves empty, and returns whether that includes `set`.
fn remove_field(set: &mut Value, path: &[&str]) -> bool {
    let ([key, rest @ ..], Some(members)) = (path, set.as_object_mut()) else { return path.is_empty() };
    let key = format!("f:{key}");
    let is_emptied = members.get_mut(&key).is_some_and(|inner| remove_field(inner, rest));
    if is_emptied {
        members.remove(&key);
    }
    is_emptied && members.is_empty()
}

/// An applier has one entry for all API versions, and any other manager one for each.
fn is_entry_of(entry: &Value, owner: &FieldOwner) -> bool {
    let mut other = owner_of(entry);
    if owner.is_applier() {
        other.api_version.clone_from(&owner.api_version);
    }
    other == *owner
}

fn new_entry(owner: &FieldOwner) -> Value {
    let mut entry = json!({
        "manager": owner.manager, "operation": owner.operation, "apiVersion": owner.api_version,
        "fieldsType": "FieldsV1", "fieldsV1": {},
    });
    if !owner.subresource.is_empty() {
        entry["subresource"] = json!(owner.subresource);
    }
    entry
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLICAS: &[&str] = &["spec", "replicas"];

    fn entry(manager: &str, operation: &str, spec: &Value) -> Value {
        json!({
            "manager": manager, "operation": operation, "apiVersion": "apps/v1", "fieldsType": "FieldsV1",
            "fieldsV1": {"f:spec": spec},
        })
    }

    #[test]
    fn moves_only_the_field_and_only_to_the_entry_that_had_it() {
        let (count, paused) = (json!({"f:replicas": {}}), json!({"f:paused": {}}));
        let both = json!({"f:replicas": {}, "f:paused": {}});
        let helm = owner_of(&entry("helm", "Apply", &count));
        let cases = [
            (vec![entry("pitstop", "Update", &count)], vec![entry("helm", "Apply", &count)]),
            (
                vec![entry("helm", "Apply", &paused), entry("pitstop", "Update", &count)],
                vec![entry("helm", "Apply", &both)],
            ),
            (
                vec![entry("helm", "Update", &paused), entry("pitstop", "Update", &both)],
                vec![
                    entry("helm", "Update", &paused),
                    entry("pitstop", "Update", &paused),
                    entry("helm", "Apply", &count),
                ],
            ),
        ];
        for (before, after) in cases {
            assert_eq!(move_field(&json!(before), REPLICAS, &[&helm]), after);
        }
    }

    #[test]
    fn entry_is_identified_as_the_api_server_does() {
        let cases = [
            ("Apply", "apiVersion", true),
            ("Update", "apiVersion", false),
            ("Apply", "subresource", false),
            ("Update", "subresource", false),
            ("Apply", "manager", false),
        ];
        for (operation, changed, is_same) in cases {
            let mut other = entry("helm", operation, &json!({}));
            let owner = owner_of(&other);
            other[changed] = json!("other");
            assert_eq!(is_entry_of(&other, &owner), is_same, "{operation} {changed}");
        }
    }
}
