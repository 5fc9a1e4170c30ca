//! Extracts who controls an object, and which tools have set the fields that pitstop may edit.

use super::string_or_empty;
use crate::kube::rows::sanitize_owned;
use crate::kube::write::temporary::{LAST_APPLIED, field_state, last_applied};
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::cluster::temporary_change::{FieldState, RESTARTED_AT};
use pitstop_domain::remedy::managers::{DeployTool, Ownership};
use serde_json::Value;
use std::collections::BTreeMap;

const RESTART_PATH: &[&str] = &["spec", "template", "metadata", "annotations", RESTARTED_AT];

/// The fields that remedies may change, each with its display name.
const MANAGED_FIELDS: &[(&str, &[&str])] = &[
    ("spec.replicas", &["spec", "replicas"]),
    ("spec.template", RESTART_PATH),
    ("spec.minAvailable", &["spec", "minAvailable"]),
    ("spec.maxUnavailable", &["spec", "maxUnavailable"]),
    ("spec.unhealthyPodEvictionPolicy", &["spec", "unhealthyPodEvictionPolicy"]),
    ("spec.minReplicas", &["spec", "minReplicas"]),
];

/// The labels and annotations by which deployment tools track their objects. The value names the application
/// or release.
const TRACKING_KEYS: &[(&str, &str, DeployTool)] = &[
    ("annotations", "argocd.argoproj.io/tracking-id", DeployTool::ArgoCd),
    ("labels", "argocd.argoproj.io/instance", DeployTool::ArgoCd),
    ("labels", "kustomize.toolkit.fluxcd.io/name", DeployTool::Flux),
    ("labels", "helm.toolkit.fluxcd.io/name", DeployTool::Flux),
    ("annotations", "meta.helm.sh/release-name", DeployTool::Helm),
];

/// Returns whether the manifest of the last client-side apply has `annotations:` without a value in its pod template.
/// Each apply then removes all of them.
fn erases_template_annotations(object: &Value) -> bool {
    last_applied(object)
        .is_some_and(|it| it.pointer("/spec/template/metadata/annotations") == Some(&Value::Null))
}

/// Extracts an object's controller, field managers and deployment tools.
pub(in crate::kube) fn parse_management(object: &Value) -> Ownership {
    let metadata = &object["metadata"];
    let owners = metadata["ownerReferences"].as_array();
    let controller = owners.into_iter().flatten().find(|owner| owner["controller"] == true);

    // A client-side apply keeps its manifest in an annotation, whose manager is therefore the tool.
    let client = field_state(object, &["metadata", "annotations", LAST_APPLIED]).owners.pop();
    let mut managers: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, path) in MANAGED_FIELDS {
        let FieldState { value, mut owners, declared, .. } = field_state(object, path);
        if let Some(client) = &client {
            let is_owner = owners.contains(client);
            if is_owner && declared.is_none() && !client.is_applier() {
                // Its manifest omits the field, which the API server has defaulted.
                owners.retain(|owner| owner != client);
            } else if !is_owner && declared.is_some() && declared == value {
                // Someone has changed the value and changed it back. The tool still declares it.
                owners.push(client.clone());
            }
        }
        if *path == RESTART_PATH && declared.is_none() {
            // Whoever has restarted the rollout once will not object to another restart.
            owners.retain(|owner| owner.is_applier() || owner.is_pitstop());
            if erases_template_annotations(object) {
                owners.extend(client.clone());
            }
        }
        if !owners.is_empty() {
            managers.insert((*name).to_owned(), owners.into_iter().map(|owner| owner.manager).collect());
        }
    }

    let trackers = TRACKING_KEYS.iter().filter_map(|(section, key, tool)| {
        let value = metadata[*section][*key].as_str()?;
        let source = value.split(':').next().unwrap_or(value);
        Some((*tool, sanitize_owned(source.to_owned())))
    });

    Ownership {
        controller: controller.map(|owner| Owner {
            api_version: string_or_empty(&owner["apiVersion"]).into(),
            kind: string_or_empty(&owner["kind"]).into(),
            name: string_or_empty(&owner["name"]).into(),
            uid: string_or_empty(&owner["uid"]).into(),
        }),
        managers,
        trackers: trackers.collect(),
        flux_namespace: ["helm.toolkit.fluxcd.io/namespace", "kustomize.toolkit.fluxcd.io/namespace"]
            .iter()
            .find_map(|label| metadata["labels"].get(label))
            .map(string_or_empty),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn count_is_declared_by_a_manifest_or_a_server_side_apply() {
        // The tool's operation, whether it owns the count of 2, its manifest's count, and whether it would revert an edit.
        let cases = [
            ("Update", true, Some(2), true),
            ("Update", true, None, false),
            ("Apply", true, None, true),
            ("Update", false, Some(2), true),
            ("Update", false, Some(1), false),
            ("Update", false, None, false),
        ];
        for (operation, is_owner, declared, reverts) in cases {
            let mut fields = json!({"f:metadata": {"f:annotations": {format!("f:{LAST_APPLIED}"): {}}}});
            if is_owner {
                fields["f:spec"] = json!({"f:replicas": {}});
            }
            let entry = json!({"manager": "argocd-controller", "operation": operation, "fieldsV1": fields});
            let manifest = json!({"spec": {"replicas": declared}}).to_string();
            let metadata = json!({"annotations": {LAST_APPLIED: manifest}, "managedFields": [entry]});

            let ownership = parse_management(&json!({"metadata": metadata, "spec": {"replicas": 2}}));
            assert_eq!(
                ownership.reverter_of("spec.replicas").is_some(),
                reverts,
                "{operation} {is_owner} {declared:?}"
            );
        }
    }
}
