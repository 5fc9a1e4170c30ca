//! A second cluster whose files are in the first user's directories.
//!
//! It has the same context name, certificate authority, node names and etcd cluster ID. Only its server and
//! its objects differ.

use crate::case::{Cluster, Fault, Invocation, ScheduledFault, Trigger, User};
use crate::harness::front_end;
use crate::harness::network::Link;
use crate::harness::process::Process;
use crate::harness::world::World;
use pitstop::commands::plan::restore::{RestoreRequest, plan_restore};
use pitstop::domain::StepKind;
use pitstop::engine::{journal, node_cache};
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::history::Fact;
use std::sync::Arc;

async fn start(world: &World) -> Arc<World> {
    let twin =
        World::start(&Cluster { mess: None, hooks: false, is_busy: false, ..world.spec.clone() }, false)
            .await;
    twin.become_twin_of(world);
    twin
}

/// Interrupts `command` on the twin, and returns its journal. The same command must not resume that run.
pub async fn leave_unfinished_run(world: &World, command: &str) -> Option<journal::Record> {
    if !["reboot", "roll"].iter().any(|verb| command.starts_with(verb)) || command.contains("--action") {
        return None;
    }

    // A later step would journal changes that the invariants look for in the journals of the first cluster.
    let stop = ScheduledFault { at: Trigger::Step(StepKind::Lock, 1), after_ms: 20, fault: Fault::Interrupt };
    let invocation = Invocation { faults: vec![stop], ..Invocation::new(command, User::First) };
    let process = Process::new(&start(world).await, 0, invocation, &[]);
    Box::pin(front_end::execute(&process, command, None, 0)).await;
    process.network.switch(Link::Cut);
    journal::find(&process.state_dir, None).ok()
}

/// Takes a snapshot of the twin, and records what of the twin is offered for the first cluster in an outage.
pub async fn check_outage(world: &Arc<World>, unfinished: Option<journal::Record>) {
    let state_dir = world.state_dir(User::First);
    let mut crossed = Vec::new();
    if let Some(before) = unfinished {
        let after = journal::find(&state_dir, Some(before.header.run.as_str())).expect("a journal");
        crossed.extend((after.events != before.events).then(|| format!("run {}", before.header.run)));
    }

    let twin = start(world).await;
    let process = Process::new(&twin, 0, Invocation::new("snapshot", User::First), &[]);
    Box::pin(front_end::execute(&process, "snapshot", None, 0)).await;
    let snapshot =
        journal::find(&state_dir, None).expect("a journal").checkpoint.backup.snapshot.expect("a snapshot");

    let cut_off = Process::new(world, 0, Invocation::new("plan restore", User::First), &[]);
    cut_off.network.switch(Link::Cut);
    let env = cut_off.connect();
    for row in node_cache::last_known_nodes(&env.backends).unwrap_or_default().0 {
        let node = twin.sim.store().get(&NODES, "", row.name.as_str());
        crossed.extend(node.filter(|node| node["metadata"]["uid"] == row.uid).map(|_| row.name.to_string()));
    }
    let plan = Box::pin(plan_restore(&env.backends, &RestoreRequest::default())).await;
    if plan.is_ok_and(|plan| plan.file.path == snapshot) {
        crossed.push("the snapshot".to_owned());
    }
    world.history.add(Fact::UsedOfTwin(crossed));
}
