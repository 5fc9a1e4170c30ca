//! Tests for surge nodes, autoscalers, node pools and cordons that are no rolling update.

use super::*;
use crate::cluster::node::pool::AKS_POOL_LABEL;
use crate::observe::watched_update::TimelineEvent as E;

const GKE_POOL_LABEL: &str = "cloud.google.com/gke-nodepool";
const KARPENTER: &str = "Karpenter: disrupted";
const AUTOSCALER: &str = "cluster-autoscaler: to be deleted";

/// Builds a node whose pool is the part of its name before the dash.
fn pooled(label: &str, name: &str) -> NodeRow {
    let mut row = node(name);
    row.labels.insert(label.to_owned(), name.split('-').next().unwrap().to_owned());
    row
}

fn cluster_of(label: &str, names: &[&str]) -> Simulation {
    Simulation::with_nodes(names.iter().map(|name| pooled(label, name)).collect(), WatchArgs::default())
}

impl Simulation {
    /// Adds `row` as a new machine, which becomes Ready after 20s.
    fn join(&mut self, row: NodeRow, version: &str) {
        let name = row.name.clone();
        let row = NodeRow {
            uid: format!("uid-{name}-{}", self.now.0),
            boot_id: format!("boot-{name}-{}", self.now.0),
            version: version.into(),
            readiness: Readiness::NotReady,
            created: Some(self.now),
            ..row
        };
        self.cluster.observe(Observation::Nodes(Delta::Upsert(row)));
        self.advance(20);
        self.set_ready(name.as_str());
    }

    fn delete_drained(&mut self, name: &str) {
        self.cordon(name, "provider");
        self.drain(name, 5);
        self.remove(name);
    }

    fn upgrade(&mut self, name: &str) {
        self.cordon(name, "provider");
        self.drain(name, 5);
        self.update_node(name, |row| row.version = NEW_VERSION.into());
        self.uncordon(name);
    }

    fn mark(&mut self, name: &str, mark: &str) {
        self.update_node(name, |row| row.foreign_locks = vec![mark.into()]);
    }

    fn replaced(&self, name: &str) -> Option<&str> {
        self.rolling_update.track(&name.into())?.replaces.as_ref().map(NodeName::as_str)
    }

    fn assert_complete(&mut self, nodes: usize) {
        assert_eq!(
            (self.closed(), self.rolling_update.progress()),
            (Some(UpdateEnd::Complete), (nodes, nodes))
        );
        assert!(self.rolling_update.is_recognized());
    }
}

#[test]
fn surge_nodes_replace_the_nodes_that_are_drained_after_they_join() {
    for (version, batch) in [(NEW_VERSION, 1), (NEW_VERSION, 2), (OLD_VERSION, 1), (OLD_VERSION, 4)] {
        let mut sim = Simulation::new(0, 4);
        for numbers in [1, 2, 3, 4].chunks(batch) {
            assert_eq!(sim.outcome(), None);
            for number in numbers {
                sim.join(node(&format!("new-{number}")), version);
            }
            assert_eq!(sim.rolling_update.progress(), (numbers[0] - 1, 4), "a join is no progress");
            for number in numbers {
                let old = format!("worker-{number}");
                sim.delete_drained(&old);
                assert_eq!(sim.replaced(&format!("new-{number}")), Some(old.as_str()));
            }
        }
        sim.assert_complete(4);
    }
}

#[test]
fn surge_node_that_joined_before_the_watch_is_a_replacement() {
    let surge =
        NodeRow { version: NEW_VERSION.into(), created: Some(Stamp(START.0 - 60_000)), ..node("new-1") };
    let mut sim =
        Simulation::with_nodes(vec![node("worker-1"), node("worker-2"), surge], WatchArgs::default());
    sim.delete_drained("worker-1");
    assert_eq!(sim.replaced("new-1"), Some("worker-1"));
    sim.join(node("new-2"), NEW_VERSION);
    sim.delete_drained("worker-2");
    sim.advance(61);
    sim.assert_complete(2);
}

#[test]
fn replacement_that_is_not_ready_is_not_done() {
    let mut sim = Simulation::new(0, 1);
    sim.add("new-1");
    sim.delete_drained("worker-1");
    sim.advance(1_000);
    assert_eq!((sim.phase("new-1"), sim.outcome()), (NodePhase::Back, None));
}

#[test]
fn temporary_surge_node_is_neither_a_replacement_nor_a_failure() {
    for label in [AKS_POOL_LABEL, "example.org/group"] {
        let names = ["web-1", "web-2", "web-3"];
        let mut sim = cluster_of(label, &names);
        sim.join(pooled(label, "web-9"), NEW_VERSION);

        for name in names {
            sim.delete_drained(name);
            sim.advance(30);
            assert_eq!(sim.outcome(), None, "{name} has not returned");
            sim.join(pooled(label, name), NEW_VERSION);
            assert_eq!((sim.phase(name), sim.replaced(name)), (NodePhase::Done, None));
        }

        sim.cordon("web-9", "provider");
        sim.advance(200);
        assert_eq!(sim.outcome(), None, "the surge node is being removed");

        sim.remove("web-9");
        sim.assert_complete(3);
        assert_eq!(sim.rolling_update.timings.samples.len(), 3);
    }
}

#[test]
fn reimaged_node_that_does_not_return_fails_despite_the_surge_node() {
    let mut sim = cluster_of(AKS_POOL_LABEL, &["web-1", "web-2"]);
    sim.join(pooled(AKS_POOL_LABEL, "web-9"), NEW_VERSION);
    sim.delete_drained("web-1");
    sim.join(pooled(AKS_POOL_LABEL, "web-1"), NEW_VERSION);
    sim.delete_drained("web-2");
    sim.advance(1_000);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Failed));
}

#[test]
fn late_removal_of_a_surge_node_starts_no_update() {
    let mut sim = Simulation::new(0, 2);
    sim.join(node("new-1"), NEW_VERSION);
    sim.upgrade("worker-1");
    sim.upgrade("worker-2");
    sim.advance(300);
    sim.delete_drained("new-1");
    sim.advance(1_000);
    sim.assert_complete(2);
}

#[test]
fn eks_taint_lists_the_nodes_and_its_scale_down_is_no_failure() {
    const LABEL: &str = "eks.amazonaws.com/nodegroup";

    let names = ["web-1", "web-2", "web-3"];
    let mut sim = cluster_of(LABEL, &names);
    sim.join(pooled(LABEL, "web-10"), NEW_VERSION);
    sim.join(pooled(LABEL, "web-20"), NEW_VERSION);

    for name in names {
        sim.update_node(name, |row| row.taints = vec![format!("{LABEL}=unschedulable:NoSchedule")]);
    }
    assert_eq!(sim.rolling_update.driver(), Some("EKS"));

    for (name, new) in names.into_iter().zip(["web-11", "web-12", "web-13"]) {
        sim.advance(200);
        sim.drain(name, 25);
        assert_eq!(sim.rolling_update.stalls(sim.now), [], "the other nodes are only queued");
        sim.remove(name);
        sim.join(pooled(LABEL, new), NEW_VERSION);
    }

    sim.delete_drained("web-10");
    sim.delete_drained("web-13");
    sim.assert_complete(3);
    assert_eq!(sim.rolling_update.target, UpdateTarget::Version(NEW_VERSION.into()));
}

#[test]
fn scaling_is_no_rolling_update() {
    for mark in [AUTOSCALER, KARPENTER] {
        let newer = NodeRow { version: NEW_VERSION.into(), ..node("cp-1") };
        let nodes = vec![newer, node("worker-1"), node("worker-2"), node("worker-3")];
        let mut sim = Simulation::with_nodes(nodes, WatchArgs::default());
        for name in ["worker-1", "worker-2"] {
            sim.mark(name, mark);
            sim.cordon(name, "autoscaler");
            sim.drain(name, 5);
            sim.remove(name);
            assert!(!sim.rolling_update.is_recognized(), "{mark}");
        }

        sim.advance(120);
        sim.join(node("new-1"), OLD_VERSION);
        sim.join(node("new-2"), OLD_VERSION);
        sim.advance(1_000);
        assert!(!sim.rolling_update.is_recognized(), "{mark}");
        assert!(sim.rolling_update.track(&"worker-1".into()).is_none(), "{mark}");
    }
}

#[test]
fn node_added_at_the_old_version_is_waited_for() {
    let mut sim = Simulation::new(0, 2);
    sim.join(node("worker-3"), OLD_VERSION);
    sim.upgrade("worker-1");
    sim.upgrade("worker-2");
    sim.advance(120);
    assert_eq!((sim.outcome(), sim.rolling_update.progress()), (None, (2, 3)));
    sim.upgrade("worker-3");
    sim.assert_complete(3);
}

#[test]
fn scale_up_of_another_pool_is_no_replacement() {
    let mut sim = cluster_of(GKE_POOL_LABEL, &["web-1", "batch-1"]);
    sim.delete_drained("web-1");
    sim.join(pooled(GKE_POOL_LABEL, "batch-2"), OLD_VERSION);
    sim.advance(1_000);
    assert_eq!(sim.phase("web-1"), NodePhase::Failed);
}

#[test]
fn new_pool_replaces_an_old_pool() {
    let mut sim = cluster_of(GKE_POOL_LABEL, &["blue-1", "blue-2"]);
    sim.join(pooled(GKE_POOL_LABEL, "green-1"), NEW_VERSION);
    sim.join(pooled(GKE_POOL_LABEL, "green-2"), NEW_VERSION);
    sim.delete_drained("blue-1");
    sim.advance(120);
    assert_eq!(sim.outcome(), None);
    sim.delete_drained("blue-2");
    sim.assert_complete(2);
}

#[test]
fn karpenter_drain_reports_its_blocking_pdb() {
    let mut sim = Simulation::new(1, 3);
    let critical =
        PodRow { node: Some("worker-1".into()), ..crate::cluster::pod::sample("kube-system", "dns-1") };
    sim.cluster.observe(Observation::Pods(vec![Delta::Upsert(critical.into())]));
    sim.set_budget(3, 3, 0);
    sim.mark("worker-1", KARPENTER);
    assert!(sim.rolling_update.is_recognized());
    assert_eq!(sim.rolling_update.driver(), Some("Karpenter"));

    let stalls = sim.rolling_update.stalls(sim.now);
    assert_eq!(stalls[0].why, "worker-1 is draining, blocked by shop/web (requires 3, has 3)");
    assert_eq!(sim.events("worker-1"), [E::Draining, E::Blocked]);

    sim.drain("worker-1", 5);
    sim.remove("worker-1");
    sim.advance(62);
    sim.assert_complete(1);
    assert_eq!(sim.status_detail("worker-1"), "removed without a replacement");
}

#[test]
fn karpenter_upgrade_waits_for_the_outdated_nodes_of_its_pool() {
    const LABEL: &str = "karpenter.sh/nodepool";
    let mut sim = cluster_of(LABEL, &["web-1", "web-2", "batch-1"]);
    for (old, new) in [("web-1", "web-8"), ("web-2", "web-9")] {
        assert_eq!(sim.outcome(), None);
        sim.mark(old, KARPENTER);
        sim.join(pooled(LABEL, new), NEW_VERSION);
        assert!(sim.rolling_update.is_recognized());
        sim.drain(old, 5);
        sim.remove(old);
        sim.advance(250);
    }
    sim.advance(60);
    sim.assert_complete(2);
}

#[test]
fn skipped_pool_is_named_and_not_waited_for() {
    let mut sim = cluster_of(GKE_POOL_LABEL, &["web-1", "web-2", "batch-1", "batch-2"]);
    sim.upgrade("web-1");
    sim.set_unreachable("batch-1");
    sim.upgrade("web-2");
    let reason = sim.rolling_update.estimate(sim.now).unwrap_err();
    assert_eq!(reason, "waiting briefly in case the update continues with 2 nodes in pool batch");
    sim.advance(61);
    sim.assert_complete(2);
    assert!(sim.rolling_update.describe_outcome().ends_with("; skipped 2 nodes in pool batch"));
}

#[test]
fn next_pool_continues_the_update() {
    let mut sim = cluster_of(GKE_POOL_LABEL, &["web-1", "web-2", "batch-1", "batch-2"]);
    sim.upgrade("web-1");
    sim.upgrade("web-2");
    sim.advance(40);
    sim.join(pooled(GKE_POOL_LABEL, "batch-9"), NEW_VERSION);
    sim.advance(120);
    sim.delete_drained("batch-1");
    assert_eq!((sim.outcome(), sim.rolling_update.progress()), (None, (3, 4)));
    sim.advance(2_000);
    assert!(sim.outcome().is_some() && !sim.rolling_update.has_succeeded(), "batch-2 remains");
}

#[test]
fn selector_ignores_other_nodes() {
    let mut sim = cluster_of("team", &["web-1", "web-2", "batch-1", "batch-2"]);
    sim.rolling_update = WatchedUpdate::default();
    sim.rolling_update.selector = Some(crate::base::selector::parse("team=web").unwrap());
    sim.upgrade("batch-1");
    sim.join(pooled("team", "batch-9"), NEW_VERSION);
    sim.cordon("batch-2", "provider");
    assert_eq!(sim.rolling_update.stage, UpdateStage::Idle);
    sim.upgrade("web-1");
    sim.upgrade("web-2");
    sim.assert_complete(2);
}

#[test]
fn cordons_are_reported_as_cordons_until_a_node_is_drained() {
    let newer = NodeRow { version: NEW_VERSION.into(), ..node("cp-1") };
    let nodes = vec![newer, node("worker-1"), node("worker-2"), node("worker-3")];
    let mut sim = Simulation::with_nodes(nodes, WatchArgs::default());
    sim.cordon("worker-1", "kubectl");
    sim.cordon("worker-2", "kubectl");

    // One application rolls out, and a Job completes.
    let pod = Delta::Remove(web_pod("worker-1", 0).into());
    let finished = (0..3).map(|number| PodRow {
        phase: crate::cluster::pod::PodPhase::Succeeded,
        ..web_pod("worker-2", number)
    });
    sim.cluster
        .observe(Observation::Pods(finished.map(|pod| Delta::Upsert(pod.into())).chain([pod]).collect()));
    sim.advance(600);

    let update = &sim.rolling_update;
    assert!(update.is_incidental() && update.headline(sim.now).is_none());
    assert!(update.describe_idle().ends_with("; worker-1, worker-2 cordoned"), "{}", update.describe_idle());
    assert_eq!(update.stalls(sim.now), []);
    assert!(update.visible_timeline().all(|entry| entry.node.is_some()));

    sim.drain("worker-1", 5);
    assert!(sim.rolling_update.is_recognized());
}

#[test]
fn reverted_cordons_of_empty_nodes_are_no_updates() {
    let mut sim = Simulation::new(2, 0);
    for name in ["cp-1", "cp-2"] {
        sim.drain(name, 1);
        sim.cordon(name, "kubectl");
        sim.advance(5);
        sim.uncordon(name);
    }
    assert_eq!((sim.rolling_update.stage, sim.rolling_update.progress().0), (UpdateStage::Idle, 0));
}

#[test]
fn old_cordon_does_not_hold_up_a_later_update() {
    let mut sim = Simulation::new(1, 2);
    sim.cordon("cp-1", "kubectl");
    sim.advance(1_900);
    assert_eq!(sim.rolling_update.stage, UpdateStage::Idle);
    sim.reboot("worker-1", "ann");
    assert!(!sim.rolling_update.is_recognized());
    sim.reboot("worker-2", "ann");
    sim.assert_complete(2);
}

#[test]
fn old_cordon_in_another_pool_is_not_waited_for() {
    let newer = NodeRow { version: NEW_VERSION.into(), ..node("cp-1") };
    let cordoned = NodeRow { cordoned: true, ..pooled(GKE_POOL_LABEL, "batch-1") };
    let nodes = vec![newer, cordoned, pooled(GKE_POOL_LABEL, "web-1")];
    let mut sim = Simulation::with_nodes(nodes, WatchArgs::default());
    sim.upgrade("web-1");
    sim.advance(61);
    sim.assert_complete(2);
}

#[test]
fn large_cluster_defers_changes_without_losing_them() {
    let mut sim = Simulation::new(0, 201);
    let cordoned = NodeRow { cordoned: true, ..node("worker-1") };
    let cordon = Observation::Nodes(Delta::Upsert(cordoned.clone()));
    let removal = Observation::Nodes(Delta::Remove(cordoned));
    assert!(sim.rolling_update.batching(&sim.cluster).can_defer(&cordon));
    assert!(!sim.rolling_update.batching(&sim.cluster).would_miss_change(&cordon));
    sim.cluster.observe(cordon.clone());
    assert!(!sim.rolling_update.batching(&sim.cluster).would_miss_change(&cordon));
    assert!(sim.rolling_update.batching(&sim.cluster).would_miss_change(&removal));
    sim.observe();
    assert!(!sim.rolling_update.batching(&sim.cluster).would_miss_change(&removal));
}

#[test]
fn rollback_ends_the_update_with_no_node_missing() {
    let mut sim = Simulation::new(0, 2);
    for name in ["new-1", "new-2"] {
        sim.join(node(name), NEW_VERSION);
    }
    for name in ["worker-1", "worker-2"] {
        sim.cordon(name, "provider");
    }
    sim.advance(60);

    for name in ["worker-1", "worker-2"] {
        sim.uncordon(name);
    }
    for name in ["new-1", "new-2"] {
        sim.delete_drained(name);
    }
    sim.advance(5);
    assert_eq!((sim.outcome(), sim.rolling_update.progress()), (Some(UpdateEnd::Stopped), (0, 2)));
    assert!(!sim.rolling_update.has_succeeded() && sim.rolling_update.in_phase(NodePhase::Down).is_empty());
}

#[test]
fn blocked_node_with_any_tools_marker_is_an_update() {
    for mark in [
        "machine-config operator: working",
        "machine-config operator: degraded",
        "KubeOne: upgrade in progress",
    ] {
        let mut sim = Simulation::new(0, 3);
        sim.set_budget(3, 3, 0);
        sim.mark("worker-1", mark);
        sim.cordon("worker-1", "operator");
        sim.advance(15);
        assert!(sim.rolling_update.is_recognized(), "{mark}");
        assert!(sim.rolling_update.stalls(sim.now)[0].budget.is_some(), "{mark}");
    }
}
