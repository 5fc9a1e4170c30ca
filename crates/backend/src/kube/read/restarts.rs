//! Recognizes the revisions of a Deployment that differ only by a restart of pitstop's own.

use super::owners::{HASH_LABEL, parse_management, without_restart};
use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, path};
use pitstop_domain::Text;
use pitstop_domain::cluster::workload::apps::Application;
use serde_json::Value;
use std::collections::BTreeSet;

impl Cluster {
    /// If pitstop has made the last restart of a Deployment, returns the hashes of the revisions whose templates
    /// equal the current one apart from restarts.
    pub async fn fetch_own_restart(&self, app: &Application) -> Result<BTreeSet<Text>> {
        let url = |parts: &[&str]| path(&["apis", "apps", "v1", "namespaces", &app.namespace]) + &path(parts);
        let deployment = self.get_opt::<Value>("read", app, url(&["deployments", &app.name])).await?;
        let Some(deployment) = deployment.filter(|it| parse_management(it).is_restarted_by_pitstop()) else {
            return Ok(BTreeSet::new());
        };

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
