//! Simulates tools that replace each machine with a new one: `kops rolling-update cluster` and Cluster API.
//!
//! The kops sequence (taint, cordon, label, drain, terminate, wait, validate twice) follows its
//! `pkg/instancegroups`. Cluster API's machine deployments taint the outdated nodes and start a new machine
//! before draining the old one. A new control-plane node inherits the old one's etcd volume, as with
//! etcd-manager.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Actor, ActorError};
use crate::machine::RebootOutcome;
use crate::store::resources::NODES;
use crate::world::Key;

/// The delay between draining a node and terminating its machine.
const POST_DRAIN_DELAY: Duration = Duration::from_secs(5);
/// The delay between the two validations that must both succeed.
const VALIDATE_SUCCESS_INTERVAL: Duration = Duration::from_secs(10);
const VALIDATE_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The behavior that distinguishes one replacement tool from another.
pub struct Strategy {
    /// The key and effect of the taint on nodes that await replacement.
    taint: (&'static str, &'static str),
    /// The annotation on nodes that await replacement, or empty if there is none.
    annotation: &'static str,
    /// Whether a worker's replacement starts before the worker is drained.
    surges: bool,
}

/// The behavior of `kops rolling-update cluster`.
pub const KOPS: Strategy = Strategy {
    taint: ("kops.k8s.io/scheduled-for-update", "PreferNoSchedule"),
    annotation: "kops.k8s.io/needs-update",
    surges: false,
};
/// The behavior of a Cluster API rollout.
pub const CLUSTER_API: Strategy = Strategy {
    taint: ("node.cluster.x-k8s.io/outdated-revision", "PreferNoSchedule"),
    annotation: "",
    surges: true,
};

impl Strategy {
    fn taint(&self) -> Value {
        json!({ "key": self.taint.0, "effect": self.taint.1 })
    }
}

/// Replaces the actor's nodes in order, control-plane nodes first.
pub async fn roll(actor: &mut Actor, strategy: &Strategy) -> Result<(), ActorError> {
    let targets = actor.targets.clone();
    let count = actor.client.list(&NODES, "").await.len();
    if !strategy.annotation.is_empty() {
        for name in &targets {
            let patch = json!({ "metadata": { "annotations": { (strategy.annotation): "" } } });
            actor.patch_node(name, &patch, "").await;
        }
    }

    for is_control_plane in [true, false] {
        let group: Vec<&String> =
            targets.iter().filter(|name| actor.node(name).control_plane == is_control_plane).collect();
        for name in &group {
            actor.set_taint(name, &strategy.taint(), true).await;
        }
        for name in group {
            replace(actor, strategy, name, count).await?;
        }
    }
    Ok(())
}

async fn replace(actor: &mut Actor, strategy: &Strategy, old: &str, count: usize) -> Result<(), ActorError> {
    let spec = actor.node(old);
    let new = actor.successor(old);
    // Control-plane nodes never surge, because their etcd member moves to the new machine.
    let surges = strategy.surges && !spec.control_plane;

    // If the node is set to never return from a reboot, its replacement never starts.
    let will_launch = spec.reboot != RebootOutcome::NeverReturns;
    if surges && will_launch {
        actor.sleep(actor.spec.launch).await;
        actor.infra.launch(&new.name);
        actor.wait_for_boot(&new.name, "").await?;
    }
    actor.cordon(old, "").await;

    let patch = json!({ "metadata": { "labels": { "node.kubernetes.io/exclude-from-external-load-balancers": "" } } });
    actor.patch_node(old, &patch, "").await;
    actor.drain(old).await?;
    actor.sleep(POST_DRAIN_DELAY).await;
    actor.infra.terminate(old).await;
    actor.client.delete(&NODES, &Key::cluster(old)).await;

    if spec.control_plane {
        actor.infra.transfer_member(old, &new.name);
    }
    if !surges && will_launch {
        actor.sleep(actor.spec.launch).await;
        actor.infra.launch(&new.name);
    }
    actor.pause_between_nodes(15).await;
    validate(actor, old, count).await
}

/// Waits until the cluster is healthy twice in a row.
async fn validate(actor: &Actor, node: &str, count: usize) -> Result<(), ActorError> {
    let healthy = async {
        loop {
            if actor.is_cluster_healthy(count).await {
                actor.sleep(VALIDATE_SUCCESS_INTERVAL).await;
                if actor.is_cluster_healthy(count).await {
                    return;
                }
            }
            actor.sleep(VALIDATE_RETRY_INTERVAL).await;
        }
    };
    actor.with_timeout(healthy).await.ok_or_else(|| ActorError::Validation(node.to_owned()))
}
