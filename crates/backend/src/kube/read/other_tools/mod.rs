//! Detects other tools that are maintaining nodes, from their API objects: kured, the
//! system-upgrade-controller, Cluster API and node maintenance operators. Markers on the nodes themselves are
//! handled in `rows`.
//!
//! If an API group is not served, its tool is not installed. If it is served but cannot be read, that is an
//! error, because the tool may be active.

use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, path};
use crate::kube::client::shapes::{Items, KubeObject};
use crate::kube::own::lease;
use crate::kube::rows::{Annotations, LeaseWire, nullable, sanitize_owned, time};
use crate::{Error, Result};
use futures::FutureExt as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIGroupList;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::{Actor, Stamp};
use serde::Deserialize;

/// The namespace of the Leases held by medik8s node maintenance operators.
const MEDIK8S_NAMESPACE: &str = "medik8s-leases";

const UPGRADE_CONTROLLER: &str = "system-upgrade-controller";

/// The active operations of one tool, or the error that prevented detecting them.
pub type ToolActivity = Result<Vec<Actor>>;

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
        let groups = match self.get::<APIGroupList>("list API groups", "", "/apis".into()).await {
            Ok(list) => list.groups,
            Err(error) => return vec![Err(error)],
        };
        // The path of a resource in the preferred version of its API group, if that is served.
        let url = |group: &str, plural: &str| {
            let preferred = groups.iter().find(|served| served.name == group)?.preferred_version.as_ref()?;
            Some(path(&["apis", group, &preferred.version, plural]))
        };

        let plans = url("upgrade.cattle.io", "plans");
        let jobs =
            plans.as_ref().map(|_| "/apis/batch/v1/jobs?labelSelector=upgrade.cattle.io%2Fplan".into());
        let (plans, jobs, machines, maintenances, leases) = futures::join!(
            self.active_upgrade_plans(plans).boxed(),
            self.active_upgrade_jobs(jobs).boxed(),
            self.deleting_machines(url("cluster.x-k8s.io", "machines")).boxed(),
            self.node_maintenances(url("nodemaintenance.medik8s.io", "nodemaintenances")).boxed(),
            self.medik8s_leases(now).boxed(),
        );
        vec![plans, jobs, machines, maintenances, leases]
    }

    /// Returns all tools that are working on nodes, including holders of kured's lock, and the first error
    /// encountered.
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
        for result in others.into_iter().chain([daemons.map(|(_, holders)| holders)]) {
            match result {
                Ok(found) => actors.extend(found),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        (actors, first_error)
    }

    /// Lists the objects at `url`. There are none without a URL, because their API group is not served.
    async fn list_tool_objects(&self, op: &'static str, url: Option<String>) -> Result<Vec<ToolObject>> {
        let Some(url) = url else { return Ok(Vec::new()) };
        self.fetch_items(&ApiRequest::get(op, "", url)).await
    }

    async fn active_upgrade_plans(&self, url: Option<String>) -> ToolActivity {
        let plans = self.list_tool_objects("list upgrade plans", url).await?;
        let actors = plans.iter().flat_map(|plan| {
            let to_actor =
                |node: &String| plan.to_actor(UPGRADE_CONTROLLER, "Plan", node, &format!("upgrading {node}"));
            plan.status.applying.iter().map(to_actor)
        });
        Ok(actors.collect())
    }

    async fn active_upgrade_jobs(&self, url: Option<String>) -> ToolActivity {
        let jobs = self.list_tool_objects("list upgrade jobs", url).await?;
        let actors = jobs.iter().filter(|job| job.status.active.unwrap_or(0) > 0).map(|job| {
            let node = job.metadata.labels.get("upgrade.cattle.io/node").unwrap_or_default();
            let actor = job.to_actor(UPGRADE_CONTROLLER, "Job", node, "upgrade Job in progress");
            Actor { since: job.status.start_time, ..actor }
        });
        Ok(actors.collect())
    }

    /// Returns the Cluster API Machines that are being deleted, whose nodes are drained and removed.
    ///
    /// A management cluster also holds the Machines of other clusters, whose node names may collide with this
    /// one's. Only Machines that a local node's annotations refer to are included.
    async fn deleting_machines(&self, url: Option<String>) -> ToolActivity {
        let mut machines = self.list_tool_objects("list Machines", url).await?;
        machines.retain(|machine| machine.metadata.deletion_timestamp.is_some());
        if !machines.is_empty() {
            let nodes = self.list_tool_objects("list nodes", Some("/api/v1/nodes".into())).await?;
            machines.retain(|machine| nodes.iter().any(|node| node.belongs_to_machine(machine)));
        }

        let actors = machines.iter().map(|machine| Actor {
            since: machine.metadata.deletion_timestamp,
            ..machine.to_actor(
                "Cluster API",
                "Machine",
                &machine.status.node_ref.name,
                "deleting the Machine",
            )
        });
        Ok(actors.collect())
    }

    async fn node_maintenances(&self, url: Option<String>) -> ToolActivity {
        let maintenances = self.list_tool_objects("list NodeMaintenances", url).await?;
        let actors = maintenances.iter().map(|object| {
            let phase = if object.status.phase.is_empty() { "not started" } else { &object.status.phase };
            let (node, activity) = (&object.spec.node_name, format!("node maintenance, {}", sanitize(phase)));
            let actor = object.to_actor("node-maintenance operator", "NodeMaintenance", node, &activity);
            Actor { clear: Some(crate::cmd!("kubectl delete nodemaintenance {}", actor.name)), ..actor }
        });
        Ok(actors.collect())
    }

    /// Returns the unexpired medik8s Leases, which are named `node-NAME`.
    async fn medik8s_leases(&self, now: Stamp) -> ToolActivity {
        let url = lease::leases_path(MEDIK8S_NAMESPACE);
        let leases: Items<LeaseWire> = self.get("list node-maintenance leases", "", url).await?;
        let actors = leases.items.iter().filter_map(|wire| {
            let row = wire.lock().filter(|row| !row.is_expired(now))?;
            let name = sanitize(&wire.metadata.name);
            Some(Actor {
                clear: Some(crate::cmd!("kubectl -n {} delete lease {}", MEDIK8S_NAMESPACE, name)),
                tool: "node-maintenance lease".to_owned(),
                kind: "Lease".to_owned(),
                namespace: MEDIK8S_NAMESPACE.to_owned(),
                node: name.strip_prefix("node-").map(Into::into),
                name,
                what: format!("held by {}", row.holder),
                since: row.since,
            })
        });
        Ok(actors.collect())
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
mod tests;
