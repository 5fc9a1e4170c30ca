//! Tests for which locks and markers fail the `locks` check and which are only reported.

use super::{NOW, assert_fails, healthy_input, set_node};
use crate::check::gate::input::GateInput;
use crate::check::gate::table::evaluate_checks;
use crate::check::gate::*;
use pitstop_domain::{Actor, Gate, Verdict};
use pitstop_domain::{LeaseRow, LockChoice};
use std::time::Duration;

fn locks_gate(input: &GateInput) -> Gate {
    evaluate_checks(input).into_iter().find(|gate| gate.name == "locks").unwrap()
}

fn kured_on(node: &str) -> Actor {
    Actor {
        tool: "kured".into(),
        kind: "DaemonSet".into(),
        namespace: "kube-system".into(),
        name: "kured".into(),
        node: Some(node.into()),
        what: "holding its reboot lock".into(),
        since: None,
        clear: Some("kubectl annotate daemonset kured lock-".into()),
    }
}

#[test]
fn inactive_marker_passes_and_shows_clear_command() {
    for mark in [
        "kops: needs update",
        "kured: reboot needed",
        "Cluster API: paused",
        "Cluster API: outdated revision",
    ] {
        let mut input = healthy_input();
        set_node(&mut input, "cp-1", |row| row.foreign_locks.push(mark.into()));
        let gate = locks_gate(&input);
        assert_eq!(gate.verdict, Verdict::Passed, "{mark}");
        assert!(gate.evidence.contains(&format!("cp-1: {mark} (kubectl ")), "{}", gate.evidence);
    }
}

#[test]
fn active_tool_fails_check_unless_node_is_gone() {
    let with_actor = |actor: Actor| GateInput { actors: vec![Ok(vec![actor])], ..healthy_input() };
    let working = with_actor(kured_on("worker-1"));
    assert_fails(&working, "locks", "(kured) is active on worker-1");
    assert!(locks_gate(&working).offenders[0].hint.as_ref().is_some_and(|hint| hint.contains("lock-")));
    let orphaned = locks_gate(&with_actor(kured_on("aks-pool-vmss001nli")));
    assert_eq!(orphaned.verdict, Verdict::Passed);
    assert!(orphaned.evidence.contains("left behind by kured; node aks-pool"), "{}", orphaned.evidence);
}

#[test]
fn marker_on_any_node_of_the_run_fails_check() {
    let mut input = healthy_input();
    set_node(&mut input, "worker-1", |row| row.foreign_locks.push("KubeOne: upgrade in progress".into()));
    assert_eq!(locks_gate(&input).verdict, Verdict::Passed, "cp-2 alone is rebooted");
    input.run_nodes = ["cp-2".into(), "worker-1".into()].into();
    assert_fails(&input, "locks", "worker-1 is in use by KubeOne");
}

#[test]
fn missing_leader_lease_passes() {
    let mut input = healthy_input();
    input.leaders.as_mut().unwrap().truncate(1);
    let gate = evaluate_checks(&input).into_iter().find(|gate| gate.name == "leaders").unwrap();
    assert_eq!(gate.verdict, Verdict::Passed);
    assert!(gate.evidence.contains("no lease for kube-scheduler"), "{}", gate.evidence);
}

#[test]
fn foreign_lock_fails_check_and_own_lock_passes() {
    let lease = LeaseRow {
        holder: "bob@laptop".into(),
        run: Some("r9".into()),
        step: Some("drain".to_owned().into()),
        node: None,
        since: None,
        renewed: Some(NOW),
        lasts: Duration::from_mins(1),
        failure_note: None,
        observed: None,
    };

    let mut held = healthy_input();
    held.cluster.lock = Some(lease);
    assert_fails(&held, "locks", "held by bob@laptop, run r9");

    let ours = GateInput {
        purpose: CheckPurpose::Before {
            run: Some("r9".into()),
            is_locked: true,
            lock: LockChoice::Take,
            outage: false,
        },
        ..held
    };
    assert!(failed_gates(&evaluate_checks(&ours)).is_empty());

    let mut removed = ours.clone();
    removed.cluster.lock = None;
    assert_fails(&removed, "locks", "was acquired by this run but no longer exists");

    let expired = GateInput { at: NOW.plus(Duration::from_hours(1)), ..ours };
    let other = Some("r8".into());
    let taken = GateInput {
        purpose: CheckPurpose::Before { run: other, is_locked: true, lock: LockChoice::Take, outage: false },
        ..expired
    };
    assert_fails(&taken, "locks", "(the maintenance lock) was lost to bob@laptop");

    let mut kured = healthy_input();
    set_node(&mut kured, "cp-1", |row| row.foreign_locks.push("kured reboots it".into()));
    assert_fails(&kured, "locks", "cp-1 is in use by kured reboots it");
}
