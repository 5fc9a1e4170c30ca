//! Tests for rolling updates as different tools perform them.

use super::*;
use crate::observe::watched_update::TimelineEvent as E;

#[test]
fn tracks_sequential_kured_reboots() {
    let mut sim = Simulation::new(0, 3);
    assert_eq!(sim.rolling_update.stage, UpdateStage::Idle);
    sim.reboot("worker-1", "kured");
    assert!(!sim.rolling_update.is_recognized(), "one node's maintenance is no roll yet");
    assert_eq!(sim.rolling_update.target, UpdateTarget::Rebooted);

    sim.advance(20);
    sim.cordon("worker-2", "kured");
    assert!(sim.rolling_update.is_recognized());
    assert_eq!(sim.rolling_update.progress(), (1, 3));

    sim.uncordon("worker-2");
    assert_eq!(sim.phase("worker-2"), NodePhase::Waiting, "it was not drained, and nothing changed");
    assert_eq!(sim.events("worker-2"), [E::Cordoned, E::GivenUp]);

    sim.reboot("worker-2", "kured");
    sim.advance(20);
    sim.reboot("worker-3", "kured");
    assert_eq!(sim.closed(), Some(UpdateEnd::Complete));
    assert_eq!(sim.rolling_update.driver(), Some("kured"));

    let report = sim.rolling_update.final_report().unwrap();
    assert_eq!(report.turn.map(|(median, _)| median.0.as_secs()), Some(50));
    assert_eq!(report.interval.map(|(median, _)| median.0.as_secs()), Some(20));

    let phases = &report.nodes[0].phases;
    let secs = |phase: NodePhase| phases.get(&phase).map(|span| span.0.as_secs());
    assert_eq!(secs(NodePhase::Down), Some(30));
    assert_eq!(secs(NodePhase::Back), Some(5));
    assert_eq!(secs(NodePhase::Ready), Some(3));
}

#[test]
fn reports_each_phase_once() {
    let mut sim = Simulation::new(0, 2);
    sim.reboot("worker-1", "ann");
    let events = sim.events("worker-1");
    let steps = [E::Cordoned, E::Draining, E::Drained, E::Down, E::Back, E::Ready, E::Done];
    assert_eq!(events, steps);
}

#[test]
fn tracks_manual_kubeadm_upgrade_without_reboot() {
    let mut sim = Simulation::new(1, 2);
    sim.cordon("cp-1", "kubectl-cordon");
    sim.advance(5);
    sim.drain("cp-1", 10);
    assert_eq!(sim.phase("cp-1"), NodePhase::Draining);
    assert_eq!(sim.status_detail("cp-1"), "drained, waiting for restart");

    sim.update_node("cp-1", |row| row.version = NEW_VERSION.into());
    assert_eq!(sim.phase("cp-1"), NodePhase::Ready);
    assert_eq!(sim.status_detail("cp-1"), "still cordoned");

    sim.uncordon("cp-1");
    assert_eq!(sim.rolling_update.target, UpdateTarget::Version(NEW_VERSION.into()));
    assert_eq!(sim.rolling_update.describe_counts(), "control plane 1/1, workers 0/2");
    assert!(!sim.rolling_update.is_recognized(), "one node so far");

    sim.cordon("worker-2", "kubectl-cordon");
    assert!(sim.rolling_update.is_recognized());
    assert_eq!(sim.rolling_update.driver(), Some("kubectl-cordon"));
}

#[test]
fn tracks_kops_replacement_with_new_name() {
    let mut sim = Simulation::new(1, 2);
    for name in ["cp-1", "worker-1", "worker-2"] {
        sim.update_node(name, |row| row.foreign_locks = vec!["kops: scheduled for update".into()]);
    }
    assert!(sim.rolling_update.is_recognized(), "the markers alone identify a roll");
    assert_eq!(sim.rolling_update.driver(), Some("kops"));

    sim.cordon("worker-1", "kops");
    sim.drain("worker-1", 10);
    sim.remove("worker-1");
    assert_eq!(sim.phase("worker-1"), NodePhase::Down);
    assert_eq!(sim.status_detail("worker-1"), "removed; waiting for a replacement");

    sim.advance(40);
    sim.add("worker-9");
    assert!(
        sim.rolling_update.track(&"worker-1".into()).is_none(),
        "its update continues under the new name"
    );
    assert_eq!(sim.phase("worker-9"), NodePhase::Back);

    sim.advance(10);
    sim.set_ready("worker-9");
    assert_eq!(sim.phase("worker-9"), NodePhase::Done);
    assert_eq!(sim.rolling_update.progress(), (1, 3));

    let track = sim.rolling_update.track(&"worker-9".into()).unwrap();
    assert_eq!(track.replaces, Some("worker-1".into()));
    assert_eq!(track.took.map(|span| span.as_secs()), Some(60));
    assert!(sim.status_detail("worker-9").starts_with("probably replaced worker-1: v1.34.2 → v1.35.1"));
}

#[test]
fn matches_surge_node_with_removed_node() {
    let mut sim = Simulation::new(0, 2);
    sim.cordon("worker-1", "eks");
    sim.add("worker-3");
    sim.set_ready("worker-3");
    assert_eq!(sim.rolling_update.progress().1, 2, "a surge node is not part of the roll");
    assert_eq!(sim.rolling_update.surge_nodes().count(), 1);
    sim.drain("worker-1", 10);
    sim.remove("worker-1");
    assert_eq!(sim.phase("worker-3"), NodePhase::Done);
    assert_eq!(sim.rolling_update.progress(), (1, 2));
    assert_eq!(sim.rolling_update.target, UpdateTarget::Version(NEW_VERSION.into()));
}

#[test]
fn same_name_with_new_uid_is_replacement() {
    let mut sim = Simulation::new(0, 2);
    sim.cordon("worker-1", "gce");
    sim.drain("worker-1", 5);
    sim.remove("worker-1");
    sim.advance(30);
    sim.add("worker-1");
    sim.set_ready("worker-1");
    assert_eq!(sim.phase("worker-1"), NodePhase::Done);
    assert_eq!(sim.rolling_update.track(&"worker-1".into()).unwrap().replaces, None);
}

#[test]
fn ignores_preexisting_cordons_and_failures() {
    let old = NodeRow {
        cordoned: true,
        cordon: Some(CordonNote {
            run: None,
            holder: "bob".into(),
            since: Some(Stamp(START.0 - 7_200_000)),
            reason: None,
            prior_cordoned: None,
        }),
        ..node("worker-2")
    };

    let not_ready = NodeRow { readiness: Readiness::NotReady, ..node("worker-3") };
    let mut sim = Simulation::with_nodes(
        vec![node("worker-1"), old, not_ready, node("worker-4")],
        WatchArgs::default(),
    );
    sim.advance(60);
    assert_eq!(sim.rolling_update.stage, UpdateStage::Idle);

    sim.reboot("worker-1", "ann");
    sim.reboot("worker-4", "ann");
    assert_eq!(sim.phase("worker-2"), NodePhase::Waiting);
    assert_eq!(sim.status_detail("worker-2"), "was cordoned before the roll");
    assert_eq!(sim.status_detail("worker-3"), "was not Ready before the roll");

    sim.change_boot_id("worker-2");
    assert_eq!(sim.phase("worker-2"), NodePhase::Done, "the old cordon stays, the reboot was its update");
    assert_eq!(sim.closed(), Some(UpdateEnd::Complete), "the broken one is not waited for");
}

#[test]
fn brief_unreachability_is_not_an_update() {
    let mut sim = Simulation::new(0, 3);
    sim.reboot("worker-1", "ann");
    sim.set_unreachable("worker-2");
    assert_eq!(sim.phase("worker-2"), NodePhase::Down);

    sim.advance(5);
    sim.set_ready("worker-2");
    assert_eq!(sim.phase("worker-2"), NodePhase::Waiting);
    assert_eq!(sim.events("worker-2"), [E::Down, E::Flapped]);

    sim.set_unreachable("worker-1");
    sim.advance(2);
    sim.set_ready("worker-1");
    assert_eq!(sim.phase("worker-1"), NodePhase::Done);
    assert!(sim.status_detail("worker-1").starts_with("flapped once"), "{}", sim.status_detail("worker-1"));
    assert_eq!(sim.rolling_update.timings.samples.len(), 1);
}

#[test]
fn drain_continues_after_kubelet_is_unreachable() {
    let mut sim = Simulation::new(0, 2);
    sim.cordon("worker-1", "ann");
    sim.set_unreachable("worker-1");
    sim.set_ready("worker-1");
    assert_eq!(sim.phase("worker-1"), NodePhase::Draining, "three pods are still to move");
}

#[test]
fn reboot_without_cordon_counts_as_update() {
    let mut sim = Simulation::new(0, 2);
    sim.set_unreachable("worker-1");
    sim.advance(40);
    sim.change_boot_id("worker-1");
    sim.set_ready("worker-1");
    assert_eq!(sim.phase("worker-1"), NodePhase::Done);
    assert_eq!(sim.rolling_update.target, UpdateTarget::Rebooted);
    let took = sim.rolling_update.track(&"worker-1".into()).unwrap().took;
    assert_eq!(took.map(|span| span.as_secs()), Some(40));
}

#[test]
fn mixed_versions_alone_are_not_a_roll() {
    let newer = NodeRow { version: NEW_VERSION.into(), ..node("cp-1") };
    let mut sim =
        Simulation::with_nodes(vec![newer, node("worker-1"), node("worker-2")], WatchArgs::default());
    assert_eq!(sim.rolling_update.stage, UpdateStage::Idle);
    let message = sim.rolling_update.describe_idle();
    assert_eq!(message, "mixed versions (1 at v1.35.1, 2 at v1.34.2); no update in progress");
    sim.cordon("worker-1", "kubectl-cordon");
    assert_eq!(sim.rolling_update.progress(), (1, 3), "the newer version is the target, as it seems");
    sim.drain("worker-1", 3);
    sim.update_node("worker-1", |row| row.version = NEW_VERSION.into());
    sim.uncordon("worker-1");
    assert!(sim.rolling_update.is_recognized());
}

#[test]
fn explicit_target_version_starts_tracking() {
    let newer = NodeRow { version: NEW_VERSION.into(), ..node("worker-1") };
    let args = WatchArgs { to_version: Some("1.35.1".into()), since: None };
    let sim = Simulation::with_nodes(vec![newer, node("worker-2")], args.clone());
    assert!(sim.rolling_update.is_recognized());
    assert_eq!(sim.rolling_update.progress(), (1, 2));
    let at_target = NodeRow { version: NEW_VERSION.into(), ..node("worker-1") };
    let sim = Simulation::with_nodes(vec![at_target], args);
    assert_eq!(sim.rolling_update.stage, UpdateStage::Idle, "there is nothing to roll");
}

#[test]
fn explicit_start_time_counts_nodes_ready_since() {
    let done = NodeRow { ready_since: Some(Stamp(START.0 - 600_000)), ..node("worker-1") };
    let args = WatchArgs { to_version: None, since: Some(Stamp(START.0 - 3_600_000)) };
    let sim = Simulation::with_nodes(vec![done, node("worker-2")], args);
    assert_eq!(sim.rolling_update.progress(), (1, 2));
    assert_eq!(sim.rolling_update.began(), Some(Stamp(START.0 - 3_600_000)));
}

#[test]
fn compares_pod_counts_before_and_after() {
    let mut sim = Simulation::new(0, 2);
    sim.cordon("worker-1", "ann");
    sim.drain("worker-1", 3);
    sim.advance(2);
    let before = sim.rolling_update.census.before.clone().unwrap();
    let now = sim.rolling_update.census.current.clone().unwrap();
    assert_eq!(before.describe_changes(&now), "Running 6 → 3, Pending 0, restarts 0");
}

#[test]
fn prefers_replacement_from_same_zone() {
    let zone = |name: &str| {
        let letter = if name.ends_with('2') { "b" } else { "a" };
        let labels = [("topology.kubernetes.io/zone", letter)].into();
        NodeRow { labels, ..node(name) }
    };
    let mut sim = Simulation::with_nodes(vec![zone("cp-2"), zone("worker-1")], WatchArgs::default());
    sim.update_node("cp-2", |row| row.foreign_locks = vec!["kops: scheduled for update".into()]);

    // This node replaces a cp-1 that was removed before the watch started.
    sim.add("cp-1");
    sim.update_node("cp-1", |row| row.labels = zone("cp-1").labels);
    sim.set_ready("cp-1");
    sim.cordon("cp-2", "kops");
    sim.remove("cp-2");
    assert_eq!(sim.phase("cp-2"), NodePhase::Down, "the replacement in its zone has not joined yet");

    sim.advance(121);
    assert!(sim.rolling_update.track(&"cp-2".into()).is_none(), "nothing came there");
}

#[test]
fn pitstop_roll_counts_only_tainted_nodes() {
    let mut sim = Simulation::new(1, 5);
    for name in ["worker-1", "worker-2"] {
        sim.update_node(name, |row| row.taints = vec!["pitstop.dev/scheduled:PreferNoSchedule".into()]);
    }
    assert_eq!(sim.rolling_update.driver(), Some("pitstop"));
    assert_eq!(sim.rolling_update.progress(), (0, 2));
    for name in ["worker-1", "worker-2"] {
        sim.reboot(name, "ann");
        sim.update_node(name, |row| row.taints.clear());
    }
    assert_eq!(sim.rolling_update.progress(), (2, 2));
    assert_eq!(sim.closed(), Some(UpdateEnd::Complete));
}

#[test]
fn start_of_pitstop_roll_does_not_report_partial_node_count() {
    let mut sim = Simulation::new(1, 5);
    for name in ["worker-1", "worker-2"] {
        sim.update_node(name, |row| row.taints = vec!["pitstop.dev/scheduled:PreferNoSchedule".into()]);
    }
    let starts = sim.rolling_update.timeline.iter().filter(|entry| entry.event == TimelineEvent::Began);
    assert_eq!(starts.map(|entry| entry.text.as_str()).collect::<Vec<_>>(), ["rolling update started"]);
}

#[test]
fn reports_unready_critical_pod_as_delay() {
    let mut sim = Simulation::new(3, 3);
    sim.reboot("worker-1", "kops");
    sim.reboot("worker-2", "kops");

    let mut pod = crate::cluster::pod::sample("kube-system", "dns-controller-1");
    pod.priority_class = "system-cluster-critical".into();
    pod.has_ready_condition = false;
    pod.node = Some("worker-2".into());
    pod.waiting = Some("CrashLoopBackOff".into());
    sim.cluster.observe(Observation::Pods(vec![Delta::Upsert(pod.into())]));
    sim.advance(125);

    let UpdatePace::Quiet(message) = sim.rolling_update.pace(sim.now) else {
        panic!("{:?}", sim.rolling_update.pace(sim.now))
    };

    assert!(
        message.contains("may be waiting for kube-system/dns-controller-1 (CrashLoopBackOff)"),
        "{message}"
    );

    sim.advance(120);
    let pace = sim.rolling_update.pace(sim.now);
    assert!(matches!(&pace, UpdatePace::Quiet(text) if text.contains("dns-controller-1")), "{pace:?}");
}

#[test]
fn uncordoned_reboots_are_no_update() {
    let mut sim = Simulation::new(3, 3);
    for name in ["worker-1", "worker-2"] {
        sim.set_unreachable(name);
        sim.advance(20);
        sim.change_boot_id(name);
        sim.set_ready(name);
        sim.advance(5);
    }

    assert_eq!(sim.rolling_update.headline(sim.now), None);
    assert!(!sim.rolling_update.is_recognized() && sim.rolling_update.timeline.iter().len() == 0);

    // The crashed nodes do not count toward a later update.
    sim.reboot("worker-3", "ann");
    assert_eq!(sim.rolling_update.progress(), (1, 3));
}

#[test]
fn does_not_wait_for_skipped_role() {
    let mut sim = Simulation::new(3, 3);
    for name in ["worker-1", "worker-2", "worker-3"] {
        assert_eq!(sim.outcome(), None);
        sim.cordon(name, "terraform");
        sim.drain(name, 5);
        sim.remove(name);
        sim.advance(60);
        sim.add(name);
        sim.advance(20);
        sim.set_ready(name);
        sim.advance(30);
    }

    assert_eq!(sim.rolling_update.describe_counts(), "workers 3/3");
    assert_eq!(sim.closed(), Some(UpdateEnd::Complete));
}

#[test]
fn node_is_done_despite_lingering_kured_marker() {
    let mut sim = Simulation::new(1, 2);
    for name in ["worker-1", "worker-2", "cp-1"] {
        sim.update_node(name, |row| row.foreign_locks = vec!["kured: reboot needed".into()]);
        sim.reboot(name, "kured");
        assert_eq!((sim.phase(name), sim.events(name).last()), (NodePhase::Done, Some(&TimelineEvent::Done)));
        sim.advance(3);
        sim.update_node(name, |row| row.foreign_locks.clear());
        assert_eq!(sim.phase(name), NodePhase::Done);
    }
}

#[test]
fn node_serviced_without_visible_change_is_done() {
    let mut sim = Simulation::new(3, 0);
    let mark = |row: &mut NodeRow| row.taints = vec!["pitstop.dev/scheduled:PreferNoSchedule".into()];
    for name in ["cp-1", "cp-2", "cp-3"] {
        sim.update_node(name, mark);
    }
    sim.cordon("cp-1", "ann");
    sim.drain("cp-1", 5);

    // kubeadm restarts the node's API server.
    sim.set_unreachable("cp-1");
    sim.advance(5);
    sim.set_ready("cp-1");
    assert_eq!(sim.status_detail("cp-1"), "drained, waiting for restart");

    sim.uncordon("cp-1");
    sim.advance(60);
    assert_eq!(sim.status_detail("cp-1"), "schedulable; running the final check");
    sim.update_node("cp-1", |row| row.taints.clear());
    assert_eq!((sim.phase("cp-1"), sim.rolling_update.progress()), (NodePhase::Done, (1, 3)));
}
