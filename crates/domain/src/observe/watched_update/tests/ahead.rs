//! Tests for the forecast of the blocks ahead of an update.

use super::*;
use crate::observe::verdict::Judgment;

/// Returns an update of five workers, of which two are done.
pub(crate) fn roll_in_progress() -> Simulation {
    let mut sim = Simulation::new(0, 5);
    for name in ["worker-1", "worker-2"] {
        sim.reboot(name, "kops");
        sim.update_node(name, |row| row.version = NEW_VERSION.into());
        sim.advance(20);
    }
    sim
}

fn blocked_nodes(sim: &Simulation) -> Vec<&str> {
    sim.rolling_update.expected_blocks().iter().flat_map(|block| &block.nodes).map(NodeName::as_str).collect()
}

#[test]
fn pdb_that_requires_all_pods_is_forecast_and_qualifies_the_estimate() {
    let mut sim = roll_in_progress();
    assert!(sim.rolling_update.estimate(sim.now).unwrap().unless_blocked_by.is_empty());
    sim.set_budget(3, 3, 0);
    sim.advance(1);
    assert_eq!(blocked_nodes(&sim), ["worker-3", "worker-4", "worker-5"]);
    let block = &sim.rolling_update.expected_blocks()[0];
    let estimate = sim.rolling_update.estimate(sim.now).unwrap();
    assert!(block.at.is_some_and(|at| sim.now <= at && at < estimate.ends), "{block:?}");
    assert_eq!(estimate.unless_blocked_by, std::slice::from_ref(&block.budget));
    sim.set_budget(3, 2, 1);
    sim.advance(1);
    assert!(blocked_nodes(&sim).is_empty());
    assert_eq!(sim.rolling_update.timeline.iter().next_back().unwrap().event, TimelineEvent::WillNotBlock);
}

#[test]
fn exhausted_pdb_is_forecast_only_while_a_pod_is_failing() {
    let mut sim = roll_in_progress();
    let ready = sim
        .cluster
        .pods()
        .rows()
        .values()
        .filter(|pod| pod.has_ready_condition && pod.key.name.starts_with("web"))
        .count();
    let ready = i32::try_from(ready).unwrap();
    sim.cluster.observe(Observation::Budgets(Delta::Upsert(BudgetRow {
        expected: ready + 1,
        ..budget(ready, ready, 0)
    })));
    sim.advance(30);
    assert!(blocked_nodes(&sim).is_empty());

    let crashing = PodRow {
        has_ready_condition: false,
        waiting: Some("CrashLoopBackOff".to_owned()),
        ..web_pod("worker-1", 0)
    };
    sim.cluster.observe(Observation::Pods(vec![Delta::Upsert(crashing.into())]));
    sim.advance(15);
    assert_eq!(blocked_nodes(&sim), ["worker-3", "worker-4", "worker-5"]);

    // Once the PDB holds the current node, it is too late to prevent the block.
    let advice = |sim: &Simulation| Judgment::of(&sim.rolling_update, &sim.cluster, sim.now).causes.pop();
    assert!(advice(&sim).unwrap().text.contains("--ahead"));
    sim.cordon("worker-3", "kops");
    sim.advance(15);
    assert!(advice(&sim).unwrap().text.starts_with("worker-3 is blocked"));
}

#[test]
fn brief_block_during_a_drain_is_not_forecast() {
    let mut sim = roll_in_progress();
    sim.cordon("worker-3", "kops");
    sim.set_budget(3, 3, 0);
    sim.advance(5);
    assert!(blocked_nodes(&sim).is_empty());
    sim.advance(10);
    assert_eq!(blocked_nodes(&sim), ["worker-4", "worker-5"]);
}

#[test]
fn overlapping_pdbs_are_forecast_although_each_allows_a_disruption() {
    let mut sim = roll_in_progress();
    let mut second = budget(3, 2, 1);
    second.key.name = "web-too".into();
    sim.cluster.observe(Observation::Budgets(Delta::Upsert(second)));
    sim.advance(1);
    assert_eq!(blocked_nodes(&sim), ["worker-3", "worker-4", "worker-5"]);
}

#[test]
fn chart_has_a_bar_per_phase_and_the_expected_rest() {
    use crate::observe::chart::{BarKind, RowState};

    let mut sim = Simulation::new(0, 5);
    for name in ["worker-1", "worker-2"] {
        sim.reboot(name, "kops");
        sim.advance(20);
    }
    sim.cordon("worker-3", "kops");
    sim.advance(5);

    let rows = sim.rolling_update.chart(sim.now);
    let states: Vec<RowState> = rows.iter().map(|row| row.state).collect();
    assert_eq!(
        states,
        [RowState::Done, RowState::Done, RowState::Active, RowState::Pending, RowState::Pending]
    );

    let kinds = |index: usize| rows[index].bars.iter().map(|bar| bar.kind).collect::<Vec<_>>();
    assert_eq!(kinds(0), [BarKind::Drain, BarKind::Down, BarKind::Verify]);
    assert_eq!(kinds(2), [BarKind::Drain, BarKind::Expected]);
    assert_eq!(rows[0].duration(), Some(Duration::from_secs(50)));
    assert_eq!(rows[4].bars[0].to, sim.rolling_update.estimate(sim.now).unwrap().ends);
}

#[test]
fn wait_after_a_drain_is_not_charted_as_draining() {
    use crate::observe::chart::BarKind;
    let mut sim = roll_in_progress();
    sim.cordon("worker-3", "kops");
    sim.advance(2);
    sim.drain("worker-3", 10);
    sim.advance(40);
    let rows = sim.rolling_update.chart(sim.now);
    let bars = &rows.iter().find(|row| row.node.as_str() == "worker-3").unwrap().bars;
    let drained = bars.iter().find(|bar| bar.kind == BarKind::Drained).unwrap();
    assert_eq!(drained.to.since(drained.from), Duration::from_secs(40));
}

#[test]
fn forecast_is_announced_once_and_lasts_between_the_first_nodes() {
    let mut sim = Simulation::new(0, 5);
    sim.set_budget(3, 3, 0);
    sim.reboot("worker-1", "kubectl-cordon");
    sim.reboot("worker-2", "kubectl-cordon");
    sim.advance(5);
    assert!(sim.rolling_update.is_tentative() && !blocked_nodes(&sim).is_empty());
    sim.cordon("worker-3", "kubectl-cordon");
    sim.advance(30);
    let announced =
        sim.rolling_update.timeline.iter().filter(|entry| entry.event == TimelineEvent::WillBlock);
    assert_eq!(announced.count(), 1);
}

#[test]
fn brief_block_while_a_moved_pod_returns_is_not_forecast() {
    let mut sim = roll_in_progress();
    sim.desired = Some(9);
    sim.reboot("worker-3", "kops");
    sim.update_node("worker-3", |row| row.version = NEW_VERSION.into());

    sim.set_budget(3, 3, 0);
    sim.advance(3);
    assert!(blocked_nodes(&sim).is_empty());
    sim.advance(10);
    assert_eq!(blocked_nodes(&sim), ["worker-4", "worker-5"]);
}
