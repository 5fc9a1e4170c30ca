//! Simulates an administrator who uses kubectl and a shell to cordon, drain, reboot or upgrade, and uncordon
//! each node, with pauses in between.

use super::{Actor, ActorError};
use crate::scenario::Work;

/// Maintains each of the actor's nodes in order.
pub async fn maintain_all(actor: &mut Actor) -> Result<(), ActorError> {
    for name in actor.targets.clone() {
        maintain_node(actor, &name).await?;
        actor.pause_between_nodes(30).await;
    }
    Ok(())
}

async fn maintain_node(actor: &mut Actor, name: &str) -> Result<(), ActorError> {
    let pause = actor.spec.pause;
    actor.cordon(name, "kubectl-cordon").await;
    actor.sleep(pause).await;
    actor.drain(name).await?;
    actor.sleep(pause).await;

    if actor.spec.work == Work::Upgrade {
        actor.install_software(name, true).await;
        actor.wait_for_boot(name, "").await?;
    } else {
        actor.reboot(name).await?;
    }

    actor.sleep(pause).await;
    actor.uncordon(name, "kubectl-cordon").await;
    Ok(())
}
