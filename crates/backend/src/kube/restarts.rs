//! Recognizes the revisions of a Deployment that differ only by a restart of pitstop's own.

use super::Cluster;
use super::owners::parse_management;
use super::request::{ApiRequest, path};
use super::rows::FIELD_MANAGER;
use crate::Result;
use pitstop_domain::Text;
use pitstop_domain::cluster::apps::Application;
use pitstop_domain::cluster::temporary_change::RESTARTED_AT;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const HASH_LABEL: &str = "pod-template-hash";

impl Cluster {
    /// If pitstop has made the last restart of a Deployment, returns the hashes of the revisions whose templates
    /// equal the current one apart from restarts.
    pub async fn fetch_own_restart(&self, app: &Application) -> Result<BTreeSet<Text>> {
        let url = |parts: &[&str]| path(&["apis", "apps", "v1", "namespaces", &app.namespace]) + &path(parts);
        let deployment = self.get_opt::<Value>("read", app, url(&["deployments", &app.name])).await?;
        let Some(deployment) = deployment.filter(is_restarted_by_pitstop) else { return Ok(BTreeSet::new()) };

        let current = without_restart(&deployment);
        let hash_if_equal = |set: Value| {
            let is_owned = set["metadata"]["ownerReferences"][0]["uid"] == deployment["metadata"]["uid"];
            let hash = set["spec"]["template"]["metadata"]["labels"][HASH_LABEL].as_str()?;
            (is_owned && without_restart(&set) == current).then(|| Text::from(hash))
        };
        let sets: Vec<Value> =
            self.fetch_items(&ApiRequest::list("list ReplicaSets", url(&["replicasets"]))).await?;
        Ok(sets.into_iter().filter_map(hash_if_equal).collect())
    }
}

fn is_restarted_by_pitstop(deployment: &Value) -> bool {
    // Of the template, only the restart's annotation is listed here.
    let managers = parse_management(deployment).managers.remove("spec.template").unwrap_or_default();
    managers.iter().any(|manager| manager == FIELD_MANAGER)
}

/// Returns the parts of a pod template that a release changes.
fn without_restart(workload: &Value) -> Value {
    let template = &workload["spec"]["template"];
    let without = |section: &str, key: &str| {
        let mut entries = template["metadata"][section].as_object().cloned().unwrap_or_default();
        entries.remove(key);
        entries
    };
    json!([without("labels", HASH_LABEL), without("annotations", RESTARTED_AT), template["spec"]])
}
