//! Tests for missing data: an unreachable API server, unreadable tables and pods that cannot be listed.

use super::*;
use crate::base::failure::{Failure, FailureKind};
use crate::cluster::feed::TableKind;

fn unreachable_failure() -> Failure {
    Failure::new(FailureKind::Unreachable, "gone")
}

fn disconnect(sim: &mut Simulation) {
    sim.cluster
        .observe(Observation::Liveness(Liveness::Failing { last: None, report: unreachable_failure() }));
}

fn reconnect(sim: &mut Simulation) {
    sim.cluster.observe(Observation::Liveness(Liveness::Live(sim.now)));
}

#[test]
fn outage_does_not_count_toward_node_timeout() {
    let mut sim = Simulation::new(0, 4);
    sim.reboot("worker-1", "ann");
    sim.reboot("worker-2", "ann");
    sim.cordon("worker-3", "ann");
    sim.set_unreachable("worker-3");
    sim.advance(20);
    disconnect(&mut sim);
    sim.advance(1_200);
    assert_eq!(sim.phase("worker-3"), NodePhase::Down);

    reconnect(&mut sim);
    sim.advance(15);
    assert_eq!(sim.phase("worker-3"), NodePhase::Down, "five times the usual 30 s have not been seen yet");
    sim.advance(150);
    assert_eq!(sim.phase("worker-3"), NodePhase::Failed);
}

#[test]
fn outage_does_not_count_toward_idle_timeout() {
    let mut sim = Simulation::new(0, 4);
    for name in ["worker-1", "worker-2"] {
        sim.reboot(name, "ann");
        sim.advance(10);
    }
    disconnect(&mut sim);
    sim.advance(3_600);
    assert_eq!(sim.outcome(), None);
    reconnect(&mut sim);
    sim.advance(60);
    assert_eq!(sim.outcome(), None);
    sim.advance(900);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Stopped));
}

#[test]
fn unreadable_nodes_count_as_outage() {
    let mut sim = Simulation::new(0, 2);
    sim.reboot("worker-1", "ann");
    sim.cordon("worker-2", "ann");
    sim.set_unreachable("worker-2");
    assert!(sim.cluster.observe(Observation::TableFailure(TableKind::Nodes, Some(unreachable_failure()))));
    reconnect(&mut sim);
    sim.advance(3_600);
    assert!(matches!(sim.rolling_update.pace(sim.now), UpdatePace::Blind(_)));
    assert_eq!(sim.phase("worker-2"), NodePhase::Down);
    let rows = sim.cluster.nodes.values().cloned().collect();
    sim.cluster.observe(Observation::Nodes(Delta::Reset(rows)));
    sim.advance(11);
    assert!(!matches!(sim.rolling_update.pace(sim.now), UpdatePace::Blind(_)));
}

#[test]
fn unknown_pods_are_not_treated_as_drained() {
    for table in [TableKind::Pods, TableKind::Budgets] {
        let mut sim = Simulation::new(0, 3);
        sim.cluster.observe(Observation::TableFailure(table, Some(unreachable_failure())));
        sim.cordon("worker-1", "ann");
        assert_eq!(sim.status_detail("worker-1"), "pod status unknown");
        let messages = sim.rolling_update.timeline.iter().map(|entry| entry.text.clone()).collect::<Vec<_>>();
        assert!(messages.iter().any(|text| text.ends_with("pod count unknown")), "{messages:?}");
        sim.advance(5);
        sim.uncordon("worker-1");
        let track = sim.rolling_update.track(&"worker-1".into()).unwrap();
        assert_eq!(track.updates, 0, "a reverted cordon is not an update");
        assert_ne!(track.phase, NodePhase::Done);
    }
}

#[test]
fn stopped_update_reports_marked_nodes_as_remaining() {
    let mut sim = Simulation::new(0, 4);
    for name in ["worker-1", "worker-2", "worker-3", "worker-4"] {
        sim.update_node(name, |row| row.foreign_locks = vec!["kops: scheduled for update".into()]);
    }
    for name in ["worker-1", "worker-2"] {
        sim.reboot(name, "ann");
        sim.update_node(name, |row| row.foreign_locks.clear());
    }

    sim.advance(3_600);
    assert_eq!(sim.outcome(), None);
    sim.advance(2_000);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Stopped), "{:?}", sim.rolling_update.stage);
    assert_eq!(sim.rolling_update.target, UpdateTarget::Rebooted);
    assert!(sim.rolling_update.knows_pending_nodes());
    assert!(
        sim.rolling_update.describe_outcome().contains("2 nodes remaining"),
        "{}",
        sim.rolling_update.describe_outcome()
    );
}

#[test]
fn reboots_while_nothing_was_watching_are_not_called_unexpected() {
    let mut sim = Simulation::new(0, 4);
    sim.advance(1);
    sim.now = sim.now.plus(Duration::from_mins(5));
    sim.change_boot_id("worker-1");
    sim.change_boot_id("worker-2");
    sim.advance(5);
    assert_eq!(sim.rolling_update.headline(sim.now), None);
}

#[test]
fn sleep_does_not_count_toward_the_closing_observation() {
    let mut sim = Simulation::new(0, 2);
    sim.reboot("worker-1", "ann");
    sim.reboot("worker-2", "ann");
    sim.advance(5);
    sim.now = sim.now.plus(Duration::from_secs(70));
    sim.advance(58);
    assert_eq!(sim.outcome(), None);
    sim.advance(5);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Complete));
}

#[test]
fn restored_update_waits_for_the_first_list_of_pods() {
    let mut sim = Simulation::new(0, 3);
    sim.reboot("worker-1", "ann");
    let mut update = WatchedUpdate::default();
    update.restore(sim.rolling_update.clone());

    update.observe(sim.now, &ClusterState::from_nodes(sim.cluster.nodes.values().cloned()));
    assert!(update.last_observed().is_none() && !update.are_applications_unknown());
    update.observe(sim.now, &sim.cluster);
    assert_eq!(update.last_observed(), Some(sim.now));
}
