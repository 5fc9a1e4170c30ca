//! Tests for the ranking of an update's causes.

use super::{Judgment, UpdateVerdict};
use crate::cluster::pod::PodRow;
use crate::cluster::workload::crash::Crash;
use crate::observe::timing::POD_MOVE;
use crate::observe::watched_update::tests::Simulation;
use crate::observe::watched_update::tests::ahead::roll_in_progress;
use std::time::Duration;

#[test]
fn block_ahead_does_not_hide_a_node_that_is_down() {
    let mut sim = roll_in_progress();
    sim.set_budget(3, 3, 0);
    sim.advance(1);
    sim.set_unreachable("worker-1");

    let Judgment { verdict, causes } = Judgment::of(&sim.rolling_update, &sim.cluster, sim.now);
    assert_eq!((verdict, causes[0].verdict), (UpdateVerdict::Failing, UpdateVerdict::Failing));
    assert_eq!(causes.last().unwrap().verdict, UpdateVerdict::Ok);
}

#[test]
fn crash_loop_is_failing_also_while_its_container_runs() {
    let mut sim = Simulation::with_agents(3);
    sim.reboot("worker-1", "kubectl");
    let crash = Crash { ran: Duration::from_mins(3), restarted: Some(sim.now), restarts: 5 };
    let running =
        PodRow { waiting: None, restarts: 5, started: Some(sim.now), ..sim.crashing_agent("worker-1") };
    sim.put(PodRow { crash: Some(Box::new(crash)), ..running });
    sim.advance(POD_MOVE.as_secs() + 1);

    assert_eq!(Judgment::of(&sim.rolling_update, &sim.cluster, sim.now).verdict, UpdateVerdict::Failing);
}
