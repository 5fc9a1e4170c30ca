//! Tests that work which is finished stays so.

use super::*;
use crate::cluster::node::NodeRow;

impl Simulation {
    /// Reboots a node as `pitstop reboot` does.
    fn run_reboot(&mut self, name: &str) {
        let (run, since) = (Some(RunId("reboot-1".to_owned())), Some(self.now));
        let note = CordonNote { run, holder: "ann".to_owned(), since, reason: None, prior_cordoned: None };
        self.update_node(name, |row| (row.cordoned, row.cordon) = (true, Some(note)));
        self.drain(name, 10);
        self.change_boot_id(name);
        self.uncordon(name);
    }

    /// Returns whether a process that starts after `minutes` continues the update.
    fn is_continued_after(&self, minutes: u64) -> bool {
        self.rolling_update.may_be_restored(&self.cluster.nodes, self.now.plus(Duration::from_mins(minutes)))
    }
}

#[test]
fn update_does_not_continue_a_finished_run() {
    let mut sim = Simulation::new(0, 3);
    sim.run_reboot("worker-2");
    sim.run_reboot("worker-3");
    assert_eq!(sim.rolling_update.touched_nodes().count(), 2);
    sim.advance(300);

    let began = sim.now;
    sim.reboot("worker-1", "kubectl");
    sim.cordon("worker-3", "kubectl");
    assert_eq!((sim.rolling_update.began(), sim.rolling_update.progress()), (Some(began), (1, 3)));
    assert_eq!(sim.phase("worker-2"), NodePhase::Waiting);
}

#[test]
fn later_process_continues_only_unfinished_work() {
    let mut sim = Simulation::new(0, 2);
    sim.run_reboot("worker-1");
    assert!(!sim.is_continued_after(1));

    let mut sim = Simulation::new(0, 3);
    sim.reboot("worker-1", "kubectl");
    sim.reboot("worker-2", "kubectl");
    assert!(sim.is_continued_after(20));

    sim.reboot("worker-3", "kubectl");
    sim.advance(10);
    assert!(sim.is_continued_after(1), "it still lacks its result");
    assert!(!sim.is_continued_after(20));

    sim.sizes.insert("web", 9);
    sim.put(web_pod("worker-1", 0));
    sim.cordon("worker-1", "kubectl");
    sim.drain("worker-1", 2);
    sim.uncordon("worker-1");
    sim.advance(10);
    assert!(sim.is_continued_after(20), "an application has not recovered");
}

#[test]
fn drained_node_with_a_successor_waits_for_its_removal() {
    for (version, is_replaced) in [(NEW_VERSION, true), (OLD_VERSION, false)] {
        let mut sim = Simulation::new(0, 2);
        let new = NodeRow { version: version.into(), created: Some(sim.now), ..node("new-1") };
        sim.cluster.observe(Observation::Nodes(Delta::Upsert(new)));
        sim.advance(5);
        sim.cordon("worker-1", "kubectl");
        sim.drain("worker-1", 5);

        sim.advance(600);
        assert_eq!(sim.status_detail("worker-1").ends_with("removal"), is_replaced);
        assert_eq!(sim.rolling_update.pace(sim.now) == UpdatePace::Moving, is_replaced);
        sim.advance(360);
        assert!(matches!(sim.rolling_update.pace(sim.now), UpdatePace::Stuck(_)));
    }
}
