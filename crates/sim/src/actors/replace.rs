//! Simulates tools that replace each machine with a new one: `kops rolling-update cluster` and Cluster API.
//!
//! The kops sequence (taint, cordon, label, drain, terminate, wait, validate twice) follows its `pkg/instancegroups`.
//! Cluster API's machine deployments taint the outdated nodes and start a new machine before draining the old one. A
//! new control-plane node inherits the old one's etcd volume, as with etcd-manager.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Crew, GaveUp};
use crate::scenario::Reboot;
use crate::store::resources::NODES;
use crate::world::Key;

/// The delay between draining a node and terminating its machine.
const POST_DRAIN: Duration = Duration::from_secs(5);
/// The delay between the two validations that must both succeed.
const VALIDATE_AGAIN: Duration = Duration::from_secs(10);
const VALIDATE_LATER: Duration = Duration::from_secs(30);

/// The behavior that distinguishes one replacement tool from another.
pub struct Style {
    /// The key and effect of the taint on nodes that await replacement.
    taint: (&'static str, &'static str),
    /// The annotation on nodes that await replacement, or empty if there is none.
    annotation: &'static str,
    /// Whether a worker's replacement starts before the worker is drained.
    surges: bool,
}

/// The behavior of `kops rolling-update cluster`.
pub const KOPS: Style = Style {
    taint: ("kops.k8s.io/scheduled-for-update", "PreferNoSchedule"),
    annotation: "kops.k8s.io/needs-update",
    surges: false,
};
/// The behavior of a Cluster API rollout.
pub const CLUSTER_API: Style = Style {
    taint: ("node.cluster.x-k8s.io/outdated-revision", "PreferNoSchedule"),
    annotation: "",
    surges: true,
};

impl Style {
    fn taint(&self) -> Value {
        json!({ "key": self.taint.0, "effect": self.taint.1 })
    }
}

/// Replaces the actor's nodes in order, control-plane nodes first.
pub async fn roll(crew: &mut Crew, style: &Style) -> Result<(), GaveUp> {
    let turns = crew.turns.clone();
    let count = crew.client.list(&NODES, "").await.len();
    if !style.annotation.is_empty() {
        for name in &turns {
            let mark = json!({ "metadata": { "annotations": { (style.annotation): "" } } });
            crew.change_node(name, &mark, "").await;
        }
    }
    for of_control_planes in [true, false] {
        let group: Vec<&String> =
            turns.iter().filter(|name| crew.node(name).control_plane == of_control_planes).collect();
        for name in &group {
            crew.taint(name, &style.taint(), true).await;
        }
        for name in group {
            replace(crew, style, name, count).await?;
        }
    }
    Ok(())
}

async fn replace(crew: &mut Crew, style: &Style, old: &str, count: usize) -> Result<(), GaveUp> {
    let (spec, new) = (crew.node(old), crew.successor(old));
    // Control-plane nodes never surge, because their etcd member moves to the new machine.
    let surges = style.surges && !spec.control_plane;
    // If the node is set to never return from a reboot, its replacement never starts.
    let comes = spec.reboot != Reboot::NeverReturns;
    if surges && comes {
        crew.pass(crew.spec.launch).await;
        crew.yard.launch(&new.name);
        crew.returned(&new.name, "").await?;
    }
    crew.cordon(old, "").await;
    let mark = json!({ "metadata": { "labels": { "node.kubernetes.io/exclude-from-external-load-balancers": "" } } });
    crew.change_node(old, &mark, "").await;
    crew.drain(old).await?;
    crew.pass(POST_DRAIN).await;
    crew.yard.terminate(old).await;
    crew.client.delete(&NODES, &Key::cluster(old)).await;
    if spec.control_plane {
        crew.yard.carry_member_over(old, &new.name);
    }
    if !surges && comes {
        crew.pass(crew.spec.launch).await;
        crew.yard.launch(&new.name);
    }
    crew.rest(15).await;
    validate(crew, old, count).await
}

/// Waits until the cluster is healthy twice in a row.
async fn validate(crew: &Crew, node: &str, count: usize) -> Result<(), GaveUp> {
    let well = async {
        loop {
            if crew.is_well(count).await {
                crew.pass(VALIDATE_AGAIN).await;
                if crew.is_well(count).await {
                    return;
                }
            }
            crew.pass(VALIDATE_LATER).await;
        }
    };
    crew.within(well).await.ok_or_else(|| GaveUp::Validation(node.to_owned()))
}
