//! Detects other tools that are maintaining nodes, from their API objects: kured, the system-upgrade-controller,
//! Cluster API and node maintenance operators. Markers on the nodes themselves are handled in `rows`.
//!
//! If an API group is not served, its tool is not installed. If it is served but cannot be read, that is an error,
//! because the tool may be active.

use super::request::{ApiRequest, path};
use super::rows::{Annotations, LeaseWire, nullable, sanitize_owned, time};
use super::shapes::{Items, KubeObject};
use super::{Cluster, lease};
use crate::Error;
use pitstop_domain::{Actor, Stamp};

use futures::FutureExt as _;
use pitstop_domain::text::sanitize;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The namespace of the Leases held by medik8s node maintenance operators.
const MEDIK8S_NAMESPACE: &str = "medik8s-leases";

/// The active operations of one tool, or the error that prevented detecting them.
pub type ToolActivity = Result<Vec<Actor>, Error>;

#[derive(Deserialize)]
struct ApiGroupList {
    #[serde(default)]
    groups: Vec<ApiGroup>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ApiGroup {
    name: String,
    preferred_version: GroupVersion,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupVersion {
    version: String,
}

/// The union of the fields read from any tool's objects. Absent fields are left empty.
type ToolObject = KubeObject<ToolSpec, ToolStatus, Annotations>;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ToolSpec {
    #[serde(deserialize_with = "nullable")]
    node_name: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ToolStatus {
    /// The nodes that a Plan is being applied to.
    #[serde(deserialize_with = "nullable")]
    applying: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    node_ref: NodeRef,
    #[serde(deserialize_with = "nullable")]
    phase: String,
    active: Option<u32>,
    #[serde(deserialize_with = "time")]
    start_time: Option<Stamp>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeRef {
    name: String,
}

impl Cluster {
    /// Queries all supported tools except kured concurrently. `now` is the API server's time.
    pub async fn detect_other_tools(&self, now: Stamp) -> Vec<ToolActivity> {
        let groups = match self.list_api_groups().await {
            Ok(groups) => groups,
            Err(error) => return vec![Err(error)],
        };
        let version_of = |group: &str| groups.get(group).cloned();
        let (plans, jobs, machines, maintenances, leases) = futures::join!(
            self.active_upgrade_plans(version_of("upgrade.cattle.io")).boxed(),
            self.active_upgrade_jobs(version_of("upgrade.cattle.io")).boxed(),
            self.deleting_machines(version_of("cluster.x-k8s.io")).boxed(),
            self.node_maintenances(version_of("nodemaintenance.medik8s.io")).boxed(),
            self.medik8s_leases(now).boxed(),
        );
        vec![plans, jobs, machines, maintenances, leases]
    }

    /// Returns all tools that are working on nodes, including holders of kured's lock, and the first error encountered.
    ///
    /// An error for one tool does not prevent detecting the others.
    pub async fn detect_rolling_updates(&self) -> (Vec<Actor>, Option<Error>) {
        let now = match self.server_time().await {
            Ok(now) => now,
            Err(error) => return (Vec::new(), Some(error)),
        };
        let (others, daemons) =
            futures::join!(self.detect_other_tools(now), self.list_daemonsets_and_locks());
        let mut actors = Vec::new();
        let mut first_error = None;
        for result in others {
            match result {
                Ok(found) => actors.extend(found),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        match daemons {
            Ok((_, holders)) => actors.extend(holders),
            Err(error) => first_error = first_error.or(Some(error)),
        }
        (actors, first_error)
    }

    /// Returns the preferred version of each served API group.
    async fn list_api_groups(&self) -> Result<BTreeMap<String, String>, Error> {
        let found: ApiGroupList =
            self.inner.fetch(&ApiRequest::get("list API groups", "", "/apis".into())).await?;
        Ok(found.groups.into_iter().map(|group| (group.name, group.preferred_version.version)).collect())
    }

    async fn list_tool_objects(
        &self,
        op: &'static str,
        url: String,
        labels: &str,
    ) -> Result<Vec<ToolObject>, Error> {
        let mut request = ApiRequest::get(op, "", url);
        if !labels.is_empty() {
            request = request.query("labelSelector", labels);
        }
        Ok(self.inner.fetch::<Items<ToolObject>>(&request).await?.items)
    }

    async fn active_upgrade_plans(&self, version: Option<String>) -> ToolActivity {
        let Some(version) = version else { return Ok(Vec::new()) };
        let url = path(&["apis", "upgrade.cattle.io", &version, "plans"]);
        let plans = self.list_tool_objects("list upgrade plans", url, "").await?;
        let active = plans.iter().flat_map(|plan| plan.status.applying.iter().map(move |node| (plan, node)));
        Ok(active
            .map(|(plan, node)| {
                let activity = format!("upgrading {node}");
                plan.to_actor("system-upgrade-controller", "Plan", node, &activity)
            })
            .collect())
    }

    async fn active_upgrade_jobs(&self, version: Option<String>) -> ToolActivity {
        if version.is_none() {
            return Ok(Vec::new());
        }
        let url = path(&["apis", "batch", "v1", "jobs"]);
        let jobs = self.list_tool_objects("list upgrade jobs", url, "upgrade.cattle.io/plan").await?;
        let active = jobs.iter().filter(|job| job.status.active.unwrap_or(0) > 0);
        Ok(active
            .map(|job| {
                let node = job.metadata.labels.get("upgrade.cattle.io/node").cloned().unwrap_or_default();
                let actor =
                    job.to_actor("system-upgrade-controller", "Job", &node, "upgrade Job in progress");
                Actor { since: job.status.start_time, ..actor }
            })
            .collect())
    }

    /// Returns the Cluster API Machines that are being deleted, whose nodes are drained and removed.
    ///
    /// A management cluster also holds the Machines of other clusters, whose node names may collide with this one's.
    /// Only Machines that a local node's annotations refer to are included.
    async fn deleting_machines(&self, version: Option<String>) -> ToolActivity {
        let Some(version) = version else { return Ok(Vec::new()) };
        let url = path(&["apis", "cluster.x-k8s.io", &version, "machines"]);
        let machines = self.list_tool_objects("list Machines", url, "").await?;
        let mut deleting: Vec<(&ToolObject, Stamp)> = machines
            .iter()
            .filter_map(|machine| Some((machine, machine.metadata.deletion_timestamp?)))
            .collect();
        if !deleting.is_empty() {
            let nodes = self.list_tool_objects("list nodes", path(&["api", "v1", "nodes"]), "").await?;
            deleting.retain(|(machine, _)| nodes.iter().any(|node| node.belongs_to_machine(machine)));
        }
        Ok(deleting
            .into_iter()
            .map(|(machine, since)| {
                let actor = machine.to_actor(
                    "Cluster API",
                    "Machine",
                    &machine.status.node_ref.name,
                    "deleting the Machine",
                );
                Actor { since: Some(since), ..actor }
            })
            .collect())
    }

    async fn node_maintenances(&self, version: Option<String>) -> ToolActivity {
        let Some(version) = version else { return Ok(Vec::new()) };
        let url = path(&["apis", "nodemaintenance.medik8s.io", &version, "nodemaintenances"]);
        let maintenances = self.list_tool_objects("list NodeMaintenances", url, "").await?;
        Ok(maintenances
            .iter()
            .map(|maintenance| {
                let phase = if maintenance.status.phase.is_empty() {
                    "not started"
                } else {
                    &maintenance.status.phase
                };
                let activity = format!("node maintenance, {}", sanitize(phase));
                let actor = maintenance.to_actor(
                    "node-maintenance operator",
                    "NodeMaintenance",
                    &maintenance.spec.node_name,
                    &activity,
                );
                let clear = crate::cmd!("kubectl delete nodemaintenance {}", actor.name);
                Actor { clear: Some(clear), ..actor }
            })
            .collect())
    }

    /// Returns the unexpired medik8s Leases, which are named `node-NAME`.
    async fn medik8s_leases(&self, now: Stamp) -> ToolActivity {
        let request =
            ApiRequest::get("list node-maintenance leases", "", lease::leases_path(MEDIK8S_NAMESPACE));
        let found: Items<LeaseWire> = self.inner.fetch(&request).await?;
        let held = found.items.iter().filter_map(|wire| Some((wire, wire.lock()?)));
        Ok(held
            .filter(|(_, row)| !row.is_expired(now))
            .map(|(wire, row)| {
                let name: String = sanitize_owned(wire.metadata.name.clone());
                let clear = crate::cmd!("kubectl -n {} delete lease {}", MEDIK8S_NAMESPACE, name);
                Actor {
                    clear: Some(clear),
                    tool: "node-maintenance lease".to_owned(),
                    kind: "Lease".to_owned(),
                    namespace: MEDIK8S_NAMESPACE.to_owned(),
                    node: name.strip_prefix("node-").map(Into::into),
                    name,
                    what: format!("held by {}", row.holder),
                    since: row.since,
                }
            })
            .collect())
    }
}

impl ToolObject {
    fn belongs_to_machine(&self, machine: &Self) -> bool {
        let annotation = |key: &str| self.metadata.annotations.get(key).map_or("", String::as_str);
        let namespace = annotation("cluster.x-k8s.io/cluster-namespace");
        annotation("cluster.x-k8s.io/machine") == machine.metadata.name
            && (namespace.is_empty() || namespace == machine.metadata.namespace)
    }

    fn to_actor(&self, tool: &str, kind: &str, node: &str, activity: &str) -> Actor {
        Actor {
            tool: tool.to_owned(),
            kind: kind.to_owned(),
            namespace: sanitize_owned(self.metadata.namespace.clone()),
            name: sanitize_owned(self.metadata.name.clone()),
            node: (!node.is_empty()).then(|| sanitize_owned(node.to_owned())),
            what: sanitize_owned(activity.to_owned()),
            since: self.metadata.creation_timestamp,
            clear: None,
        }
    }
}

#[cfg(test)]
#[path = "others_tests.rs"]
mod tests;
