//! Simulates an administrator who uses kubectl and a shell to cordon, drain, reboot or upgrade, and uncordon each node,
//! with pauses in between.

use super::{Actor, ActorError};
use crate::Action;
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
    let boot_id = actor.infra.boot_id(name);
    let upgrades = actor.spec.work == Work::Upgrade;
    let (version, kernel, os) =
        (actor.spec.version.clone(), actor.spec.kernel.clone(), actor.spec.os.clone());
    let software =
        Action::Software { node: name.to_owned(), version, kernel: kernel.clone(), os, restart: upgrades };
    actor.infra.perform(software).await;
    if upgrades {
        actor.wait_for_boot(name, "").await?;
    } else {
        actor.infra.reboot(name);
        actor.wait_for_boot(name, &boot_id).await?;
        actor.infra.set_host_state(name, false, kernel.as_deref());
    }
    actor.sleep(pause).await;
    actor.uncordon(name, "kubectl-cordon").await;
    Ok(())
}
