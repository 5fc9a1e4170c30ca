//! Tests for the checks that run before a lost node is removed.

use super::loss::{Evidence, Presence};
use super::scene::absent;
use super::tests::{NOW, scene, unread};
use super::*;
use crate::domain::etcd::{EtcdView, MemberHealth};
use crate::domain::feed::KeptTable;
use crate::domain::lock::LockChoice;
use crate::domain::node::Readiness;
use crate::domain::power::PowerState;
use crate::domain::time::Stamp;

fn silent() -> Presence {
    Presence::Silent("no SSH connection within 10 s".into())
}

/// Builds an input in which cp-2 died five minutes ago and everything else is healthy.
fn lost() -> GateInput {
    let mut scene = scene();
    scene.purpose = ReadingPurpose::Loss { run: None, is_locked: false, lock: LockChoice::Take };
    scene.loss = Some(Evidence { host: Some(silent()), power: None, check: None });
    change(&mut scene, |row| {
        row.readiness = Readiness::Unknown;
        row.heartbeat = Some(Stamp(NOW.0 - 300_000));
    });
    for (address, answer) in scene.endpoints.as_mut().expect("endpoints") {
        if address == "10.0.0.12:6443" {
            *answer = Err(absent("no answer"));
        }
    }
    scene.listed.as_mut().expect("addresses").retain(|address| address != "10.0.0.12:6443");
    members(&mut scene, |view| {
        view.members[1].health = MemberHealth::Silent(absent("no answer"));
    });
    scene
}

fn change(scene: &mut GateInput, to: impl Fn(&mut crate::domain::node::NodeRow)) {
    to(scene.cluster.nodes.get_mut(&"cp-2".into()).expect("cp-2"));
}

fn members(scene: &mut GateInput, to: impl Fn(&mut EtcdView)) {
    let samples = scene.etcd.as_mut().expect("etcd");
    for view in [&mut samples.first, &mut samples.second] {
        to(view.as_mut().expect("a view"));
    }
}

fn gate(scene: &GateInput, name: &str) -> Gate {
    judge(scene).into_iter().find(|gate| gate.name == name).expect("a gate")
}

#[test]
fn every_gate_passes_for_a_node_that_is_lost() {
    let scene = lost();
    let gates = judge(&scene);
    assert!(closed(&gates).is_empty(), "{:?}", closed(&gates));
    let names: Vec<&str> = gates.iter().map(|gate| gate.name.as_str()).collect();
    assert_eq!(read_at(GatePhase::Loss, true), names);
    assert!(gate(&scene, "node-lost").evidence.contains("last heartbeat was 5m ago"));
    let words = "2 of 3 voters are healthy now, quorum is 2; after the removal 2 of 2, quorum is 2";
    assert_eq!(gate(&scene, "etcd-quorum").evidence, words);
}

#[test]
fn whatever_answers_closes_the_gate() {
    let verdict = |to: &dyn Fn(&mut GateInput)| {
        let mut scene = lost();
        to(&mut scene);
        gate(&scene, "node-lost").verdict
    };
    let evidence = |host, power| {
        move |scene: &mut GateInput| {
            scene.loss = Some(Evidence { host, power, check: None });
        }
    };
    assert_eq!(verdict(&|scene| change(scene, |row| row.readiness = Readiness::Ready)), Verdict::Failed);
    let recent = Some(Stamp(NOW.0 - 10_000));
    assert_eq!(verdict(&|scene| change(scene, |row| row.heartbeat = recent)), Verdict::Failed);
    let ahead = Some(Stamp(NOW.0 + 600_000));
    assert_eq!(verdict(&|scene| change(scene, |row| row.heartbeat = ahead)), Verdict::Failed);
    let cases = [
        (Some(Presence::Answers("boot b".into())), None, Verdict::Failed),
        (Some(silent()), Some(Ok(PowerState::On)), Verdict::Failed),
        (Some(silent()), Some(Ok(PowerState::Other("PoweringOff".into()))), Verdict::Failed),
        (Some(silent()), Some(Err(absent("no answer"))), Verdict::Unknown),
        (Some(Presence::Unclear(absent("no jump host"))), None, Verdict::Unknown),
        (None, None, Verdict::Unknown),
        (None, Some(Ok(PowerState::Off)), Verdict::Passed),
        (Some(Presence::Unclear(absent("no jump host"))), Some(Ok(PowerState::Off)), Verdict::Passed),
    ];
    for (host, power, want) in cases {
        let words = format!("{host:?} {power:?}");
        let mut scene = lost();
        evidence(host, power)(&mut scene);
        assert_eq!(gate(&scene, "node-lost").verdict, want, "{words}");
    }
    let serves = |scene: &mut GateInput| {
        for (_, answer) in scene.endpoints.as_mut().expect("endpoints") {
            *answer = Ok(std::time::Duration::from_millis(3));
        }
    };
    assert_eq!(verdict(&serves), Verdict::Failed, "its API server answers");
    assert_eq!(verdict(&|scene| unread(scene, KeptTable::Heartbeats)), Verdict::Unknown);
    assert_eq!(verdict(&|scene| unread(scene, KeptTable::Nodes)), Verdict::Unknown);
}

#[test]
fn a_member_that_answers_or_is_needed_is_not_removed() {
    let quorum = |to: &dyn Fn(&mut EtcdView)| {
        let mut scene = lost();
        members(&mut scene, to);
        gate(&scene, "etcd-quorum")
    };
    let answers = quorum(&|view| view.members[1].health = MemberHealth::Unhealthy(vec!["no leader".into()]));
    assert_eq!(answers.verdict, Verdict::Failed);
    let leads = quorum(&|view| {
        let id = view.members[1].id;
        for status in view.members.iter_mut().filter_map(|member| member.status.as_mut()) {
            status.leader = id;
        }
    });
    assert_eq!(leads.verdict, Verdict::Failed);
    assert!(leads.evidence.contains("leads etcd"), "{}", leads.evidence);
    let second = quorum(&|view| view.members[2].health = MemberHealth::Silent(absent("no answer")));
    assert_eq!(second.verdict, Verdict::Failed);
    assert!(second.evidence.contains("after the removal 1 of 2, quorum is 2"), "{}", second.evidence);
    let elsewhere = quorum(&|view| drop(view.members.remove(1)));
    assert_eq!(elsewhere.verdict, Verdict::NotApplicable, "it was removed already");
}

#[test]
fn the_provisioner_has_to_leave_everything_else_alone() {
    let with = |check| {
        let mut scene = lost();
        scene.loss = Some(Evidence { host: Some(silent()), power: None, check });
        gate(&scene, "provisioner")
    };
    assert_eq!(with(None).verdict, Verdict::NotApplicable);
    assert_eq!(with(Some(Ok((0, Vec::new())))).verdict, Verdict::Passed);
    let changes = with(Some(Ok((2, vec!["Plan: 3 to destroy".into()]))));
    assert_eq!(changes.verdict, Verdict::Failed);
    assert!(changes.evidence.contains("Plan: 3 to destroy"), "{}", changes.evidence);
    assert_eq!(with(Some(Err(absent("late")))).verdict, Verdict::Unknown);
}
