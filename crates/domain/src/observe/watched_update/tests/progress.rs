//! Tests for stalls, end conditions, estimates and restoring saved state.

use super::*;
use crate::observe::watched_update::TimelineEvent as E;

fn current_stall(sim: &Simulation) -> Option<Stall> {
    match sim.rolling_update.pace(sim.now) {
        UpdatePace::Stuck(stall) => Some(stall),
        _ => None,
    }
}

#[test]
fn permanent_pdb_block_stalls_immediately() {
    let mut sim = Simulation::new(0, 2);
    sim.set_budget(3, 3, 0);
    sim.cordon("worker-1", "kops");
    assert_eq!(sim.status_detail("worker-1"), "blocked by shop/web (requires 3, has 3)");

    let stall = current_stall(&sim).unwrap();
    assert_eq!(stall.why, "worker-1 is cordoned, blocked by shop/web (requires 3, has 3)");
    assert_eq!(stall.budget.map(|key| key.to_string()).as_deref(), Some("shop/web"));
    assert!(sim.events("worker-1").contains(&E::Blocked));

    sim.advance(840);
    let stall = current_stall(&sim).unwrap();
    assert!(stall.describe(sim.now).starts_with("stuck for 14m: worker-1"), "{}", stall.describe(sim.now));

    sim.set_budget(4, 3, 1);
    assert!(current_stall(&sim).is_none());
    assert_eq!(sim.events("worker-1").last(), Some(&E::Unblocked));
    let track = sim.rolling_update.track(&"worker-1".into()).unwrap();
    assert_eq!(track.blocked.as_secs(), 840);
}

#[test]
fn permanent_pdb_block_persists_when_another_pod_becomes_evictable() {
    let mut sim = Simulation::new(0, 2);
    sim.set_budget(3, 3, 0);
    sim.cordon("worker-1", "kops");
    let mut other = crate::cluster::pod::sample("shop", "cache-1");
    other.node = Some("worker-1".into());
    sim.cluster.observe(Observation::Pods(vec![Delta::Upsert(other.into())]));
    sim.advance(5);
    assert_eq!(sim.rolling_update.track(&"worker-1".into()).unwrap().load.free, 1);
    assert!(current_stall(&sim).is_some());
    assert!(!sim.events("worker-1").contains(&E::Unblocked));
}

#[test]
fn transient_pdb_block_stalls_after_delay() {
    let mut sim = Simulation::new(0, 2);
    sim.set_budget(2, 2, 0);
    sim.cordon("worker-1", "kops");
    assert!(sim.status_detail("worker-1").starts_with("blocked by shop/web (requires 2, has 2)"));
    assert!(current_stall(&sim).is_none(), "the third pod may come back");
    assert!(!sim.events("worker-1").contains(&E::Blocked));
    sim.advance(61);
    assert!(current_stall(&sim).is_some());
}

#[test]
fn reports_upcoming_block_while_other_pods_remain() {
    let mut sim = Simulation::new(0, 1);
    let mut other = crate::cluster::pod::sample("shop", "cache-1");
    other.node = Some("worker-1".into());
    sim.cluster.observe(Observation::Pods(vec![Delta::Upsert(other.into())]));
    sim.set_budget(3, 3, 0);
    sim.cordon("worker-1", "kops");
    assert!(
        sim.status_detail("worker-1").starts_with("will be blocked by shop/web"),
        "{}",
        sim.status_detail("worker-1")
    );
    assert!(current_stall(&sim).is_none());
}

#[test]
fn overlapping_pdbs_stall_immediately() {
    let mut sim = Simulation::new(0, 1);
    let mut second = budget(3, 1, 2);
    second.key.name = "all".into();
    sim.cluster.observe(Observation::Budgets(Delta::Upsert(second)));
    sim.cordon("worker-1", "kops");
    assert!(
        sim.status_detail("worker-1")
            .starts_with("blocked by shop/all and shop/web, which cover the same pod")
    );
    assert!(current_stall(&sim).is_some());
}

#[test]
fn distinguishes_quiet_from_stuck_using_samples() {
    let mut sim = Simulation::new(0, 4);
    sim.reboot("worker-1", "ann");
    sim.reboot("worker-2", "ann");
    sim.cordon("worker-3", "ann");
    sim.drain("worker-3", 5);
    sim.set_unreachable("worker-3");
    sim.advance(45);
    assert_eq!(sim.rolling_update.pace(sim.now), UpdatePace::Moving);

    sim.advance(20);
    assert!(matches!(sim.rolling_update.pace(sim.now), UpdatePace::Quiet(_)), "twice the usual 30s is slow");

    sim.advance(40);
    assert!(current_stall(&sim).is_some(), "three times the slow tenth is late");
    assert_eq!(sim.phase("worker-3"), NodePhase::Down);

    sim.advance(60);
    assert_eq!(sim.phase("worker-3"), NodePhase::Failed, "five times is failed");
    let stall = current_stall(&sim).unwrap();
    assert!(stall.why.starts_with("worker-3 failed: not recovered after"), "{}", stall.why);

    sim.change_boot_id("worker-3");
    sim.set_ready("worker-3");
    sim.uncordon("worker-3");
    assert_eq!(sim.phase("worker-3"), NodePhase::Done, "late is better than never");
}

#[test]
fn ends_as_failed_when_no_node_is_pending() {
    let mut sim = Simulation::new(0, 3);
    sim.reboot("worker-1", "ann");
    sim.reboot("worker-2", "ann");
    sim.cordon("worker-3", "ann");
    sim.set_unreachable("worker-3");
    sim.advance(200);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Failed));
    assert!(
        sim.rolling_update.describe_outcome().contains("1 node failed: worker-3"),
        "{}",
        sim.rolling_update.describe_outcome()
    );

    sim.change_boot_id("worker-3");
    sim.set_ready("worker-3");
    sim.uncordon("worker-3");
    assert_eq!(sim.outcome(), Some(UpdateEnd::Complete));
}

#[test]
fn abandoned_update_stops_after_idle_timeout() {
    let mut sim = Simulation::new(0, 4);
    for name in ["worker-1", "worker-2", "worker-3"] {
        sim.reboot(name, "ann");
        sim.advance(10);
    }
    sim.advance(200);
    assert!(sim.rolling_update.idle_for(sim.now).is_some());

    sim.advance(700);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Stopped));
    assert!(
        sim.rolling_update.describe_outcome().contains("1 node not done"),
        "{}",
        sim.rolling_update.describe_outcome()
    );

    sim.cordon("worker-4", "ann");
    assert!(sim.rolling_update.is_rolling(), "the roll resumed");
    assert_eq!(sim.rolling_update.progress(), (3, 4));
}

#[test]
fn removed_node_fails_without_replacement() {
    let mut sim = Simulation::new(0, 2);
    sim.cordon("worker-1", "kops");
    sim.remove("worker-1");
    sim.advance(901);
    assert_eq!(sim.phase("worker-1"), NodePhase::Failed);
    sim.add("worker-7");
    assert_eq!(sim.phase("worker-7"), NodePhase::Back);
}

#[test]
fn reports_no_stall_during_api_outage() {
    let mut sim = Simulation::new(0, 2);
    sim.set_budget(3, 3, 0);
    sim.cordon("worker-1", "kops");

    let failure = crate::base::failure::Failure::new(crate::base::failure::FailureKind::Unreachable, "gone");
    sim.cluster.observe(Observation::Liveness(Liveness::Failing { last: None, report: failure }));
    sim.advance(300);
    assert!(matches!(sim.rolling_update.pace(sim.now), UpdatePace::Blind(_)));

    sim.cluster.observe(Observation::Liveness(Liveness::Live(sim.now)));
    sim.advance(1);
    assert!(
        matches!(sim.rolling_update.pace(sim.now), UpdatePace::Blind(_)),
        "the tables are those of before"
    );

    sim.advance(10);
    assert!(sim.rolling_update.timeline.iter().any(|entry| entry.event == E::Unwatched));
    assert!(current_stall(&sim).is_some());
}

#[test]
fn estimate_requires_one_node_and_the_pause_after_it() {
    let mut sim = Simulation::new(0, 4);
    sim.cordon("worker-1", "ann");
    assert_eq!(sim.rolling_update.estimate(sim.now).unwrap_err(), "no estimate yet: no node has been timed");

    let mut sim = Simulation::new(0, 4);
    sim.reboot("worker-1", "ann");
    assert_eq!(sim.rolling_update.estimate(sim.now).unwrap_err(), "no estimate yet: 1 node measured");

    sim.advance(10);
    sim.cordon("worker-2", "ann");
    let estimate = sim.rolling_update.estimate(sim.now).unwrap();
    let [ends, late] = [estimate.ends, estimate.late].map(|at| at.since(sim.now).as_secs());
    assert_eq!((ends, late), (50 + 2 * 60, 2 * (50 + 2 * 60)));
}

#[test]
fn estimates_end_from_updates_and_intervals() {
    let mut sim = Simulation::new(0, 6);
    for name in ["worker-1", "worker-2"] {
        sim.reboot(name, "ann");
        sim.advance(10);
    }

    let estimate = sim.rolling_update.estimate(sim.now).unwrap();
    // Four updates of 50s remain, and the first of the four 10s intervals has elapsed.
    assert_eq!(estimate.ends.since(sim.now).as_secs(), 4 * 50 + 3 * 10);
    assert_eq!(estimate.basis, "based on 2 nodes, 50s each + 10s pause");

    sim.cordon("worker-3", "ann");
    sim.advance(20);
    let estimate = sim.rolling_update.estimate(sim.now).unwrap();
    assert_eq!(estimate.ends.since(sim.now).as_secs(), 30 + 3 * 60);
    assert!(sim.rolling_update.headline(sim.now).unwrap().starts_with("rolling 2/6, ETA "));
}

#[test]
fn estimate_excludes_time_blocked_by_pdb() {
    let mut sim = Simulation::new(0, 6);
    sim.reboot("worker-1", "ann");
    sim.set_budget(3, 3, 0);
    sim.cordon("worker-2", "ann");
    sim.advance(600);
    sim.set_budget(4, 3, 1);
    sim.drain("worker-2", 10);
    sim.change_boot_id("worker-2");
    sim.uncordon("worker-2");
    let estimate = sim.rolling_update.estimate(sim.now).unwrap();
    let remaining = estimate.ends.since(sim.now).as_secs();
    assert!((100..=240).contains(&remaining), "{remaining}");
}

#[test]
fn estimate_reflects_concurrent_updates() {
    let mut sim = Simulation::new(0, 8);
    for pair in [["worker-1", "worker-2"], ["worker-3", "worker-4"]] {
        for name in pair {
            sim.cordon(name, "ann");
        }
        sim.advance(50);
        for name in pair {
            sim.change_boot_id(name);
            sim.uncordon(name);
        }
        sim.advance(10);
    }

    let estimate = sim.rolling_update.estimate(sim.now).unwrap();
    assert_eq!(estimate.ends.since(sim.now).as_secs(), 2 * 60 - 10);
    assert!(estimate.basis.ends_with("2 at a time"), "{}", estimate.basis);
}

#[test]
fn restores_state_after_watcher_restart() {
    let mut sim = Simulation::new(0, 4);
    sim.reboot("worker-1", "ann");
    sim.reboot("worker-2", "ann");
    sim.cordon("worker-3", "ann");
    let json = serde_json::to_string(&sim.rolling_update).unwrap();

    // The watcher is down for five minutes, during which a node comes back.
    sim.rolling_update = WatchedUpdate::default();
    sim.cluster
        .observe(Observation::Nodes(Delta::Upsert(NodeRow { boot_id: "other".into(), ..node("worker-3") })));
    sim.now = sim.now.plus(Duration::from_mins(5));

    let saved: WatchedUpdate = serde_json::from_str(&json).unwrap();
    assert!(saved.is_same_cluster(&sim.cluster.nodes));

    let next_index = saved.timeline.next_index();
    sim.rolling_update.restore(saved);
    sim.observe();
    assert_eq!(sim.phase("worker-3"), NodePhase::Done);
    assert_eq!(sim.rolling_update.progress(), (3, 4));

    let missed: Vec<TimelineEvent> =
        sim.rolling_update.timeline.since(next_index).map(|entry| entry.event).collect();
    assert_eq!(missed, [E::Unwatched, E::Done]);
    assert_eq!(sim.rolling_update.timings.samples.len(), 3);
}
