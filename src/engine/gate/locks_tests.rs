//! Tests for which locks and markers fail the `locks` check and which are only reported.

use super::tests::{fails, scene, set};
use super::*;
use crate::domain::actor::Actor;

fn locks(scene: &GateInput) -> Gate {
    judge(scene).into_iter().find(|gate| gate.name == "locks").unwrap()
}

fn kured_on(node: &str) -> Actor {
    Actor {
        tool: "kured".into(),
        kind: "DaemonSet".into(),
        namespace: "kube-system".into(),
        name: "kured".into(),
        node: Some(node.into()),
        what: "its lock is held for a reboot".into(),
        since: None,
        clear: Some("kubectl annotate daemonset kured lock-".into()),
    }
}

#[test]
fn what_nobody_works_on_is_told_with_the_command_that_clears_it() {
    for mark in [
        "kops: needs update",
        "kured: reboot needed",
        "Cluster API: paused",
        "Cluster API: outdated revision",
    ] {
        let mut scene = scene();
        set(&mut scene, "cp-1", |row| row.foreign_locks.push(mark.into()));
        let gate = locks(&scene);
        assert_eq!(gate.verdict, Verdict::Passed, "{mark}");
        assert!(gate.evidence.contains(&format!("cp-1: {mark} (kubectl ")), "{}", gate.evidence);
    }
}

#[test]
fn who_works_on_a_node_closes_the_gate_unless_the_node_is_gone() {
    let with = |actor: Actor| GateInput { actors: vec![Ok(vec![actor])], ..scene() };
    let working = with(kured_on("worker-1"));
    fails(&working, "locks", "(kured) is at work on worker-1");
    assert!(locks(&working).offenders[0].hint.as_ref().is_some_and(|hint| hint.contains("lock-")));
    let gone = locks(&with(kured_on("aks-pool-vmss001nli")));
    assert_eq!(gone.verdict, Verdict::Passed);
    assert!(gone.evidence.contains("left behind by kured; there is no node aks-pool"), "{}", gone.evidence);
}

#[test]
fn a_mark_on_any_node_of_the_run_closes_the_gate_before_its_first() {
    let mut scene = scene();
    set(&mut scene, "worker-1", |row| row.foreign_locks.push("KubeOne: upgrade in progress".into()));
    assert_eq!(locks(&scene).verdict, Verdict::Passed, "cp-2 alone is rebooted");
    scene.of_run = ["cp-2".into(), "worker-1".into()].into();
    fails(&scene, "locks", "worker-1 is in use by KubeOne");
}

#[test]
fn a_leader_that_no_lease_tells_of_is_no_obstacle() {
    let mut scene = scene();
    scene.leaders.as_mut().unwrap().truncate(1);
    let gate = judge(&scene).into_iter().find(|gate| gate.name == "leaders").unwrap();
    assert_eq!(gate.verdict, Verdict::Passed);
    assert!(gate.evidence.contains("no namespace has a lease of kube-scheduler"), "{}", gate.evidence);
}
