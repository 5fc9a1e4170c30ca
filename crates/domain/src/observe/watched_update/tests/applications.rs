//! Tests of what an update does to applications.

use super::*;
use crate::cluster::pod::{PodPhase, sample_of};

impl Simulation {
    pub(crate) fn put(&mut self, pod: PodRow) {
        self.cluster.observe(Observation::Pods(vec![Delta::Upsert(pod.into())]));
        self.observe();
    }

    fn homeless(&self, number: usize) -> PodRow {
        let waiting = Some("Unschedulable: 0/2 nodes are available".to_owned());
        let created = Some(self.now);
        PodRow {
            node: None,
            has_ready_condition: false,
            phase: PodPhase::Pending,
            waiting,
            created,
            ..web_pod("new", number)
        }
    }

    /// Returns a crashing pod of the DaemonSet `agent`.
    pub(crate) fn crashing_agent(&self, node: &str) -> PodRow {
        let pod = super::comparison::agent(node);
        let waiting = Some("CrashLoopBackOff".to_owned());
        PodRow { has_ready_condition: false, ready_changed: Some(self.now), waiting, ..pod }
    }
}

#[test]
fn update_waits_for_applications_then_fails_and_can_only_improve() {
    let mut sim = Simulation::new(0, 2);
    sim.desired = Some(1);
    sim.reboot("worker-1", "kubectl");
    sim.reboot("worker-2", "kubectl");
    sim.put(sim.homeless(0));
    sim.advance(100);
    assert_eq!(sim.outcome(), None);

    sim.advance(30);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Failed));

    sim.put(web_pod("new", 0));
    sim.put(sim.homeless(0));
    sim.advance(20);
    assert!(sim.rolling_update.has_succeeded() && !sim.rolling_update.has_harmed_applications());
}

#[test]
fn update_whose_new_nodes_never_join_is_stuck() {
    let mut sim = Simulation::new(0, 4);
    sim.desired = Some(12);
    for (number, node) in ["worker-1", "worker-2"].into_iter().enumerate() {
        sim.cordon(node, "kubectl");
        sim.drain(node, 2);
        sim.put(sim.homeless(number));
        sim.remove(node);
        sim.advance(30);
        assert_eq!(sim.rolling_update.stalls(sim.now), []);
    }

    sim.advance(40);
    assert_eq!(sim.rolling_update.stalls(sim.now)[0].node, Some("worker-1".into()));
}

#[test]
fn agent_that_crashes_on_updated_nodes_counts_unless_it_did_before() {
    for was_broken in [false, true] {
        let mut sim = Simulation::with_agents(3);
        if was_broken {
            sim.put(sim.crashing_agent("worker-1"));
            sim.advance(5);
        }
        sim.reboot("worker-1", "kubectl");
        sim.put(sim.crashing_agent("worker-1"));
        sim.advance(40);

        assert_eq!(sim.rolling_update.has_harmed_applications(), !was_broken);
    }
}

#[test]
fn pod_on_a_node_that_crashes_is_not_the_updates_fault() {
    let mut sim = Simulation::new(0, 3);
    sim.reboot("worker-1", "kubectl");
    sim.set_unreachable("worker-3");
    sim.put(PodRow { has_ready_condition: false, ..web_pod("worker-3", 0) });
    sim.advance(5);
    sim.change_boot_id("worker-3");
    sim.advance(5);

    assert!(!sim.rolling_update.has_harmed_applications());
    assert_eq!(sim.rolling_update.applications().unrelated.len(), 1);
}

#[test]
fn late_watch_attributes_a_pod_that_the_current_drain_has_displaced() {
    let mut sim = Simulation::new(0, 2);
    sim.cordon("worker-1", "kubectl");
    sim.drain("worker-1", 2);
    sim.put(sim.homeless(0));
    sim.rolling_update = WatchedUpdate::default();
    sim.advance(20);

    assert_eq!(sim.rolling_update.worst_outage().unwrap().node, Some("worker-1".into()));
}

#[test]
fn timeline_corrects_a_reason_that_has_changed() {
    let mut sim = Simulation::new(0, 1);
    sim.desired = Some(1);
    sim.cordon("worker-1", "kubectl");
    sim.drain("worker-1", 2);
    sim.advance(5);
    sim.put(PodRow { waiting: None, ..sim.homeless(0) });
    sim.advance(30);

    let update = &sim.rolling_update;
    let announced = update.visible_timeline().rev().find_map(|entry| entry.application.as_ref());
    assert_eq!(announced.unwrap().why, update.worst_outage().unwrap().why);
}

#[test]
fn agent_that_crashes_on_the_first_surge_node_was_not_broken_before() {
    let mut sim = Simulation::with_agents(3);
    let now = sim.now;
    sim.update_node("worker-1", |row| row.created = Some(Stamp(now.0 - 86_400_000)));
    sim.update_node("worker-3", |row| row.created = Some(now));
    sim.put(sim.crashing_agent("worker-3"));
    sim.advance(5);

    sim.reboot("worker-1", "kubectl");
    sim.put(sim.crashing_agent("worker-1"));
    sim.advance(40);
    assert!(sim.rolling_update.has_harmed_applications());
}

#[test]
fn node_is_not_drained_while_a_finalizer_holds_a_stopped_pod() {
    let mut sim = Simulation::new(0, 2);
    sim.cordon("worker-1", "kubectl");
    sim.drain("worker-1", 2);
    let stopped = PodRow { phase: PodPhase::Succeeded, deleting: Some(sim.now), ..web_pod("worker-1", 9) };
    sim.put(stopped.with_spec(|spec| spec.finalizers = vec!["example.com/backup".into()]));
    sim.advance(70);
    assert!(sim.rolling_update.stalls(sim.now)[0].why.contains("example.com/backup"));
}

/// Drains worker-1, and returns the reason that is given for a replacement that has no node.
fn reason_for(change: impl FnOnce(&mut Simulation, PodRow) -> PodRow) -> String {
    let mut sim = Simulation::new(0, 1);
    sim.desired = Some(1);
    sim.cordon("worker-1", "kubectl");
    sim.drain("worker-1", 2);

    let replacement = sim.homeless(0);
    let replacement = change(&mut sim, replacement);
    sim.put(replacement);
    sim.advance(20);
    sim.rolling_update.worst_outage().unwrap().why.clone().unwrap()
}

#[test]
fn reason_names_the_label_that_no_node_has() {
    let why = reason_for(|_, pod| {
        pod.with_spec(|spec| {
            spec.node_selector.insert("disk".into(), "ssd".into());
        })
    });
    assert_eq!(why, "no node has the label disk=ssd");
}

#[test]
fn placeholder_that_has_no_node_is_no_harm() {
    for (priority, is_harmed) in [(-10, false), (0, true)] {
        let mut sim = Simulation::new(0, 2);
        let pod = sample_of("kube-system", "overprovisioning", "overprovisioning-1")
            .with_spec(|spec| spec.priority = priority);
        sim.drain("worker-1", 1);
        sim.put(PodRow { node: Some("worker-1".into()), ..pod });
        sim.advance(30);

        sim.desired = Some(1);
        sim.cordon("worker-1", "kubectl");
        sim.drain("worker-1", 2);
        sim.advance(30);
        assert_eq!(sim.rolling_update.has_harmed_applications(), is_harmed);
    }
}
