//! Detects other tools that are maintaining nodes, from their API objects: kured, the system-upgrade-controller,
//! Cluster API and node maintenance operators. Markers on the nodes themselves are handled in `rows`.
//!
//! If an API group is not served, its tool is not installed. If it is served but cannot be read, that is an error,
//! because the tool may be active.

use super::request::{ApiRequest, path};
use super::rows::{Annotations, LeaseWire, nullable, tidy, time};
use super::shapes::{Items, KubeObject};
use super::{Cluster, lease};
use crate::backend::error::Error;
use crate::domain::actor::Actor;

use crate::domain::text::clean;
use crate::domain::time::Stamp;
use futures::FutureExt as _;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The namespace of the Leases held by medik8s node maintenance operators.
const MEDIK8S: &str = "medik8s-leases";

/// The active operations of one tool, or the error that prevented detecting them.
pub type ToolsAtWork = Result<Vec<Actor>, Error>;

#[derive(Deserialize)]
struct Groups {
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
type ToolObject = KubeObject<ThingSpec, ThingStatus, Annotations>;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ThingSpec {
    #[serde(deserialize_with = "nullable")]
    node_name: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ThingStatus {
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
    pub async fn others(&self, now: Stamp) -> Vec<ToolsAtWork> {
        let groups = match self.groups().await {
            Ok(groups) => groups,
            Err(error) => return vec![Err(error)],
        };
        let of = |group: &str| groups.get(group).cloned();
        let (plans, jobs, machines, maintenances, leases) = futures::join!(
            self.plans(of("upgrade.cattle.io")).boxed(),
            self.upgrade_jobs(of("upgrade.cattle.io")).boxed(),
            self.machines(of("cluster.x-k8s.io")).boxed(),
            self.maintenances(of("nodemaintenance.medik8s.io")).boxed(),
            self.maintenance_leases(now).boxed(),
        );
        vec![plans, jobs, machines, maintenances, leases]
    }

    /// Returns all tools that are working on nodes, including holders of kured's lock, and the first error encountered.
    ///
    /// An error for one tool does not prevent detecting the others.
    pub async fn rollers(&self) -> (Vec<Actor>, Option<Error>) {
        let now = match self.server_time().await {
            Ok(now) => now,
            Err(error) => return (Vec::new(), Some(error)),
        };
        let (others, daemons) = futures::join!(self.others(now), self.daemons());
        let mut actors = Vec::new();
        let mut trouble = None;
        for sighting in others {
            match sighting {
                Ok(found) => actors.extend(found),
                Err(error) => trouble = trouble.or(Some(error)),
            }
        }
        match daemons {
            Ok((_, holders)) => actors.extend(holders),
            Err(error) => trouble = trouble.or(Some(error)),
        }
        (actors, trouble)
    }

    /// Returns the preferred version of each served API group.
    async fn groups(&self) -> Result<BTreeMap<String, String>, Error> {
        let found: Groups = self.inner.fetch(&ApiRequest::get("list API groups", "", "/apis".into())).await?;
        Ok(found.groups.into_iter().map(|group| (group.name, group.preferred_version.version)).collect())
    }

    async fn things(&self, op: &'static str, to: String, labels: &str) -> Result<Vec<ToolObject>, Error> {
        let mut ask = ApiRequest::get(op, "", to);
        if !labels.is_empty() {
            ask = ask.query("labelSelector", labels);
        }
        Ok(self.inner.fetch::<Items<ToolObject>>(&ask).await?.items)
    }

    async fn plans(&self, version: Option<String>) -> ToolsAtWork {
        let Some(version) = version else { return Ok(Vec::new()) };
        let to = path(&["apis", "upgrade.cattle.io", &version, "plans"]);
        let plans = self.things("list upgrade plans", to, "").await?;
        let working = plans.iter().flat_map(|plan| plan.status.applying.iter().map(move |node| (plan, node)));
        Ok(working
            .map(|(plan, node)| {
                let what = format!("upgrades {node}");
                plan.actor("system-upgrade-controller", "Plan", node, &what)
            })
            .collect())
    }

    async fn upgrade_jobs(&self, version: Option<String>) -> ToolsAtWork {
        if version.is_none() {
            return Ok(Vec::new());
        }
        let to = path(&["apis", "batch", "v1", "jobs"]);
        let jobs = self.things("list upgrade jobs", to, "upgrade.cattle.io/plan").await?;
        let working = jobs.iter().filter(|job| job.status.active.unwrap_or(0) > 0);
        Ok(working
            .map(|job| {
                let node = job.metadata.labels.get("upgrade.cattle.io/node").cloned().unwrap_or_default();
                let actor = job.actor("system-upgrade-controller", "Job", &node, "its job is at work");
                Actor { since: job.status.start_time, ..actor }
            })
            .collect())
    }

    /// Returns the Cluster API Machines that are being deleted, whose nodes are drained and removed.
    ///
    /// A management cluster also holds the Machines of other clusters, whose node names may collide with this one's.
    /// Only Machines that a local node's annotations refer to are included.
    async fn machines(&self, version: Option<String>) -> ToolsAtWork {
        let Some(version) = version else { return Ok(Vec::new()) };
        let to = path(&["apis", "cluster.x-k8s.io", &version, "machines"]);
        let machines = self.things("list machines", to, "").await?;
        let mut leaving: Vec<(&ToolObject, Stamp)> = machines
            .iter()
            .filter_map(|machine| Some((machine, machine.metadata.deletion_timestamp?)))
            .collect();
        if !leaving.is_empty() {
            let nodes = self.things("list nodes", path(&["api", "v1", "nodes"]), "").await?;
            leaving.retain(|(machine, _)| nodes.iter().any(|node| node.is_of(machine)));
        }
        Ok(leaving
            .into_iter()
            .map(|(machine, since)| {
                let actor = machine.actor(
                    "Cluster API",
                    "Machine",
                    &machine.status.node_ref.name,
                    "the machine is being deleted",
                );
                Actor { since: Some(since), ..actor }
            })
            .collect())
    }

    async fn maintenances(&self, version: Option<String>) -> ToolsAtWork {
        let Some(version) = version else { return Ok(Vec::new()) };
        let to = path(&["apis", "nodemaintenance.medik8s.io", &version, "nodemaintenances"]);
        let all = self.things("list node maintenances", to, "").await?;
        Ok(all
            .iter()
            .map(|one| {
                let phase = if one.status.phase.is_empty() { "not begun" } else { &one.status.phase };
                let what = format!("node maintenance, {}", clean(phase));
                let actor =
                    one.actor("node-maintenance operator", "NodeMaintenance", &one.spec.node_name, &what);
                let clear = crate::cmd!("kubectl delete nodemaintenance {}", actor.name);
                Actor { clear: Some(clear), ..actor }
            })
            .collect())
    }

    /// Returns the unexpired medik8s Leases, which are named `node-NAME`.
    async fn maintenance_leases(&self, now: Stamp) -> ToolsAtWork {
        let ask = ApiRequest::get("list node-maintenance leases", "", lease::leases(MEDIK8S));
        let found: Items<LeaseWire> = self.inner.fetch(&ask).await?;
        let held = found.items.iter().filter_map(|wire| Some((wire, wire.lock()?)));
        Ok(held
            .filter(|(_, row)| !row.is_expired(now))
            .map(|(wire, row)| {
                let name: String = tidy(wire.metadata.name.clone());
                let clear = crate::cmd!("kubectl -n {} delete lease {}", MEDIK8S, name);
                Actor {
                    clear: Some(clear),
                    tool: "node-maintenance lease".to_owned(),
                    kind: "Lease".to_owned(),
                    namespace: MEDIK8S.to_owned(),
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
    fn is_of(&self, machine: &Self) -> bool {
        let says = |key: &str| self.metadata.annotations.get(key).map_or("", String::as_str);
        let namespace = says("cluster.x-k8s.io/cluster-namespace");
        says("cluster.x-k8s.io/machine") == machine.metadata.name
            && (namespace.is_empty() || namespace == machine.metadata.namespace)
    }

    fn actor(&self, tool: &str, kind: &str, node: &str, what: &str) -> Actor {
        Actor {
            tool: tool.to_owned(),
            kind: kind.to_owned(),
            namespace: tidy(self.metadata.namespace.clone()),
            name: tidy(self.metadata.name.clone()),
            node: (!node.is_empty()).then(|| tidy(node.to_owned())),
            what: tidy(what.to_owned()),
            since: self.metadata.creation_timestamp,
            clear: None,
        }
    }
}

#[cfg(test)]
#[path = "others_tests.rs"]
mod tests;
