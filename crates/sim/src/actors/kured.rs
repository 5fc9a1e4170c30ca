//! Simulates kured, which reboots each node that has a sentinel file, one at a time, under a lock on its
//! DaemonSet.
//!
//! The annotations and the order of cordon, drain, reboot, uncordon and release follow kured's `cmd/kured`
//! and `pkg/daemonsetlock`. The backoff after a refused eviction is kubectl's, not kured's.

use serde_json::{Value, json};

use super::{Actor, ActorError};
use crate::store::clock;
use crate::store::resources::{DAEMON_SETS, NODES};
use crate::world::{Key, read};

const LOCK_ANNOTATION: &str = "weave.works/kured-node-lock";
const REBOOT_NEEDED_ANNOTATION: &str = "weave.works/kured-most-recent-reboot-needed";
const IN_PROGRESS_ANNOTATION: &str = "weave.works/kured-reboot-in-progress";

/// Marks the actor's nodes as requiring a reboot, then reboots them in order.
pub async fn reboot_all(actor: &mut Actor) -> Result<(), ActorError> {
    let targets = actor.targets.clone();
    for name in &targets {
        actor.infra.set_host_state(name, true, None);
    }
    for name in &targets {
        reboot(actor, name).await?;
        actor.pause_between_nodes(60).await;
    }
    Ok(())
}

async fn reboot(actor: &mut Actor, name: &str) -> Result<(), ActorError> {
    let node = actor.client.get(&NODES, &Key::cluster(name)).await.unwrap_or_default();
    let was_cordoned = node["spec"]["unschedulable"] == true;
    let now = clock::format_seconds(actor.infra.now());
    let holder = json!({
        "nodeID": name, "metadata": { "unschedulable": was_cordoned }, "created": now, "TTL": 0,
    });
    set_lock(actor, &holder.to_string().into()).await;

    let annotations = json!({ "metadata": { "annotations": { (REBOOT_NEEDED_ANNOTATION): now, (IN_PROGRESS_ANNOTATION): now } } });
    actor.patch_node(name, &annotations, "").await;
    actor.cordon(name, "").await;
    actor.drain(name).await?;
    actor.reboot(name).await?;
    // The kured pod restarts, finds its own lock and reverts its changes.
    actor.sleep(std::time::Duration::from_secs(5)).await;

    if !was_cordoned {
        actor.uncordon(name, "").await;
    }

    let finished = json!({ "metadata": { "annotations": { (IN_PROGRESS_ANNOTATION): null } } });
    actor.patch_node(name, &finished, "").await;
    set_lock(actor, &Value::Null).await;
    Ok(())
}

/// Sets the lock annotation to `holder`. A null value releases the lock.
async fn set_lock(actor: &Actor, holder: &Value) {
    let sets = actor.client.list(&DAEMON_SETS, "").await;
    if let Some(agent) = sets.iter().find(|set| read::name(set) == "kured") {
        let patch = json!({ "metadata": { "annotations": { (LOCK_ANNOTATION): holder } } });
        actor.client.patch(&DAEMON_SETS, &Key::of(agent), &patch, "").await;
    }
}
