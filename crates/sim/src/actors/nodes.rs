//! Node operations and health checks shared by all actors.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Crew, GaveUp};
use crate::store::resources::{NODES, PODS};
use crate::world::{Key, read};

/// The polling interval while waiting for a node.
const LOOK: Duration = Duration::from_secs(2);

impl Crew {
    /// Applies a merge patch to a node as the field manager `manager`.
    pub(super) async fn change_node(&self, name: &str, patch: &Value, manager: &str) {
        self.client.patch(&NODES, &Key::cluster(name), patch, manager).await;
    }

    pub(super) async fn cordon(&self, name: &str, manager: &str) {
        self.change_node(name, &json!({ "spec": { "unschedulable": true } }), manager).await;
    }

    pub(super) async fn uncordon(&self, name: &str, manager: &str) {
        self.change_node(name, &json!({ "spec": { "unschedulable": null } }), manager).await;
    }

    /// Adds `taint` to a node if `present` is set, and otherwise removes it.
    pub(super) async fn taint(&self, name: &str, taint: &Value, is_there: bool) {
        let Some(node) = self.client.get(&NODES, &Key::cluster(name)).await else { return };
        let others = read::items(&node, "/spec/taints").iter().filter(|other| other["key"] != taint["key"]);
        let mut taints: Vec<Value> = others.cloned().collect();
        if is_there {
            taints.push(taint.clone());
        }
        let taints = if taints.is_empty() { Value::Null } else { taints.into() };
        self.change_node(name, &json!({ "spec": { "taints": taints } }), "").await;
    }

    /// Waits until a node is Ready with a boot ID other than `boot_id`. Fails if the actor's timeout expires.
    pub(super) async fn returned(&self, name: &str, boot_id: &str) -> Result<(), GaveUp> {
        let back = async {
            loop {
                let node = self.client.get(&NODES, &Key::cluster(name)).await.unwrap_or_default();
                let booted = read::text(&node, "/status/nodeInfo/bootID");
                if read::is_ready(&node) && !booted.is_empty() && booted != boot_id {
                    return;
                }
                self.pass(LOOK).await;
            }
        };
        self.within(back).await.ok_or_else(|| GaveUp::Validation(name.to_owned()))
    }

    /// Awaits `wait`, or returns `None` if the actor's timeout expires first.
    pub(super) async fn within<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        match self.spec.patience {
            Some(patience) => tokio::time::timeout(self.pace.of(patience.0), wait).await.ok(),
            None => Some(wait.await),
        }
    }

    /// Returns `true` if there are at least `count` nodes and all nodes and system-critical pods are Ready.
    pub(super) async fn is_well(&self, count: usize) -> bool {
        let nodes = self.client.list(&NODES, "").await;
        if nodes.len() < count || !nodes.iter().all(read::is_ready) {
            return false;
        }
        let pods = self.client.list(&PODS, "").await;
        let critical = pods.iter().filter(|pod| {
            read::text(pod, "/spec/priorityClassName").starts_with("system-")
                && read::phase(pod) != "Succeeded"
        });
        critical.into_iter().all(|pod| read::is_ready(pod) && !read::is_deleting(pod))
    }
}
