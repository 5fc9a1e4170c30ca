//! Node operations and health checks shared by all actors.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Actor, ActorError};
use crate::Action;
use crate::store::resources::{NODES, PODS};
use crate::world::{Key, read};

/// The polling interval while waiting for a node.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Actor {
    /// Applies a merge patch to a node as the field manager `manager`.
    pub(super) async fn patch_node(&self, name: &str, patch: &Value, manager: &str) {
        self.client.patch(&NODES, &Key::cluster(name), patch, manager).await;
    }

    pub(super) async fn cordon(&self, name: &str, manager: &str) {
        self.patch_node(name, &json!({ "spec": { "unschedulable": true } }), manager).await;
    }

    pub(super) async fn uncordon(&self, name: &str, manager: &str) {
        self.patch_node(name, &json!({ "spec": { "unschedulable": null } }), manager).await;
    }

    /// Adds `taint` to a node if `present` is set, and otherwise removes it.
    pub(super) async fn set_taint(&self, name: &str, taint: &Value, present: bool) {
        let Some(node) = self.client.get(&NODES, &Key::cluster(name)).await else { return };
        let others = read::items(&node, "/spec/taints").iter().filter(|other| other["key"] != taint["key"]);
        let mut taints: Vec<Value> = others.cloned().collect();
        if present {
            taints.push(taint.clone());
        }
        let taints = if taints.is_empty() { Value::Null } else { taints.into() };
        self.patch_node(name, &json!({ "spec": { "taints": taints } }), "").await;
    }

    /// Installs the actor's target versions on a node, and optionally restarts its kubelet.
    pub(super) async fn install_software(&self, name: &str, restart: bool) {
        let version = self.spec.version.clone();
        let kernel = self.spec.kernel.clone();
        let os = self.spec.os.clone();
        self.infra.perform(Action::Software { node: name.to_owned(), version, kernel, os, restart }).await;
    }

    /// Reboots a node into the actor's target versions and waits until it is Ready.
    pub(super) async fn reboot(&self, name: &str) -> Result<(), ActorError> {
        let boot_id = self.infra.boot_id(name);
        self.install_software(name, false).await;
        self.infra.reboot(name);
        if self.spec.graceful_shutdown {
            let state = json!({"type": "Ready", "status": "False", "reason": "KubeletNotReady", "message": "node is shutting down"});
            let now = crate::store::clock::format_seconds(self.infra.now());
            drop(self.infra.store.modify(&NODES, "", name, |node| read::set_condition(node, state, &now)));
        }
        self.wait_for_boot(name, &boot_id).await?;
        self.infra.set_host_state(name, false, self.spec.kernel.as_deref());
        Ok(())
    }

    /// Waits until a node is Ready with a boot ID other than `boot_id`. Fails if the actor's timeout expires.
    pub(super) async fn wait_for_boot(&self, name: &str, boot_id: &str) -> Result<(), ActorError> {
        let wait = async {
            loop {
                let node = self.client.get(&NODES, &Key::cluster(name)).await.unwrap_or_default();
                let current_boot_id = read::text(&node, "/status/nodeInfo/bootID");
                if read::is_ready(&node) && !current_boot_id.is_empty() && current_boot_id != boot_id {
                    return;
                }
                self.sleep(POLL_INTERVAL).await;
            }
        };
        self.with_timeout(wait).await.ok_or_else(|| ActorError::Validation(name.to_owned()))
    }

    /// Awaits `wait`, or returns `None` if the actor's timeout expires first.
    pub(super) async fn with_timeout<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        match self.spec.patience {
            Some(limit) => tokio::time::timeout(self.pace.scale(limit.0), wait).await.ok(),
            None => Some(wait.await),
        }
    }

    /// Returns `true` if there are at least `count` nodes and all nodes and system-critical pods are Ready.
    pub(super) async fn is_cluster_healthy(&self, count: usize) -> bool {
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
