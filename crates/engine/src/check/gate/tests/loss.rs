//! Tests for the checks that run before a lost node is removed.

use super::{NOW, healthy_input, mark_unreadable};
use crate::check::gate::failed_gates;
use crate::check::gate::hosts::loss::{HostPresence, LossEvidence};
use crate::check::gate::input::{CheckPurpose, GateInput, unavailable};
use crate::check::gate::table::{GatePhase, evaluate_checks, gate_names};
use pitstop_domain::cluster::host::power::PowerState;
use pitstop_domain::{EtcdView, Gate, LockChoice, MemberHealth, Readiness, Stamp, TableKind, Verdict};

fn unreachable_host() -> HostPresence {
    HostPresence::Unreachable("no SSH connection within 10s".into())
}

/// Builds an input in which cp-2 died five minutes ago and everything else is healthy.
fn lost_node_input() -> GateInput {
    let mut input = healthy_input();
    input.purpose = CheckPurpose::Loss { run: None, is_locked: false, lock: LockChoice::Take };
    input.loss = Some(LossEvidence { host: Some(unreachable_host()), power: None, check: None });
    update_node(&mut input, |row| {
        row.readiness = Readiness::Unknown;
        row.heartbeat = Some(Stamp(NOW.0 - 300_000));
    });

    for (address, result) in input.endpoints.as_mut().expect("endpoints") {
        if address == "10.0.0.12:6443" {
            *result = Err(unavailable("no response"));
        }
    }

    input.service_addresses.as_mut().expect("addresses").retain(|address| address != "10.0.0.12:6443");
    update_etcd(&mut input, |view| {
        view.members[1].health = MemberHealth::Silent(unavailable("no response"));
    });
    input
}

fn update_node(input: &mut GateInput, update: impl Fn(&mut pitstop_domain::cluster::node::NodeRow)) {
    update(input.cluster.nodes.get_mut(&"cp-2".into()).expect("cp-2"));
}

fn update_etcd(input: &mut GateInput, update: impl Fn(&mut EtcdView)) {
    let samples = input.etcd.as_mut().expect("etcd");
    for view in [&mut samples.first, &mut samples.second] {
        update(view.as_mut().expect("a view"));
    }
}

fn find_gate(input: &GateInput, name: &str) -> Gate {
    evaluate_checks(input).into_iter().find(|gate| gate.name == name).expect("a gate")
}

#[test]
fn all_checks_pass_for_lost_node() {
    let input = lost_node_input();
    let gates = evaluate_checks(&input);
    assert!(failed_gates(&gates).is_empty(), "{:?}", failed_gates(&gates));
    let names: Vec<&str> = gates.iter().map(|gate| gate.name.as_str()).collect();
    assert_eq!(gate_names(GatePhase::Loss, true), names);
    assert!(find_gate(&input, "node-lost").evidence.contains("last heartbeat was 5m ago"));
    let expected = "2 of 3 voters healthy (quorum 2); after removal 2 of 2 (quorum 2)";
    assert_eq!(find_gate(&input, "etcd-quorum").evidence, expected);
}

#[test]
fn any_sign_of_life_fails_check() {
    let verdict = |update: &dyn Fn(&mut GateInput)| {
        let mut input = lost_node_input();
        update(&mut input);
        find_gate(&input, "node-lost").verdict
    };

    let evidence = |host, power| {
        move |input: &mut GateInput| {
            input.loss = Some(LossEvidence { host, power, check: None });
        }
    };
    assert_eq!(verdict(&|input| update_node(input, |row| row.readiness = Readiness::Ready)), Verdict::Failed);

    let recent = Some(Stamp(NOW.0 - 10_000));
    assert_eq!(verdict(&|input| update_node(input, |row| row.heartbeat = recent)), Verdict::Failed);
    let ahead = Some(Stamp(NOW.0 + 600_000));
    assert_eq!(verdict(&|input| update_node(input, |row| row.heartbeat = ahead)), Verdict::Failed);

    let cases = [
        (Some(HostPresence::Reachable("boot b".into())), None, Verdict::Failed),
        (Some(unreachable_host()), Some(Ok(PowerState::On)), Verdict::Failed),
        (Some(unreachable_host()), Some(Ok(PowerState::Other("PoweringOff".into()))), Verdict::Failed),
        (Some(unreachable_host()), Some(Err(unavailable("no response"))), Verdict::Unknown),
        (Some(HostPresence::Unknown(unavailable("no jump host"))), None, Verdict::Unknown),
        (None, None, Verdict::Unknown),
        (None, Some(Ok(PowerState::Off)), Verdict::Passed),
        (
            Some(HostPresence::Unknown(unavailable("no jump host"))),
            Some(Ok(PowerState::Off)),
            Verdict::Passed,
        ),
    ];

    for (host, power, expected) in cases {
        let case = format!("{host:?} {power:?}");
        let mut input = lost_node_input();
        evidence(host, power)(&mut input);
        assert_eq!(find_gate(&input, "node-lost").verdict, expected, "{case}");
    }

    let serves = |input: &mut GateInput| {
        for (_, result) in input.endpoints.as_mut().expect("endpoints") {
            *result = Ok(std::time::Duration::from_millis(3));
        }
    };
    assert_eq!(verdict(&serves), Verdict::Failed, "its API server responds");
    assert_eq!(verdict(&|input| mark_unreadable(input, TableKind::Heartbeats)), Verdict::Unknown);
    assert_eq!(verdict(&|input| mark_unreadable(input, TableKind::Nodes)), Verdict::Unknown);
}

#[test]
fn refuses_to_remove_live_or_required_member() {
    let quorum = |update: &dyn Fn(&mut EtcdView)| {
        let mut input = lost_node_input();
        update_etcd(&mut input, update);
        find_gate(&input, "etcd-quorum")
    };
    let responding =
        quorum(&|view| view.members[1].health = MemberHealth::Unhealthy(vec!["no leader".into()]));
    assert_eq!(responding.verdict, Verdict::Failed);

    let leads = quorum(&|view| {
        let id = view.members[1].id;
        for status in view.members.iter_mut().filter_map(|member| member.status.as_mut()) {
            status.leader = id;
        }
    });
    assert_eq!(leads.verdict, Verdict::Failed);
    assert!(leads.evidence.contains("is the etcd leader"), "{}", leads.evidence);

    let second = quorum(&|view| view.members[2].health = MemberHealth::Silent(unavailable("no response")));
    assert_eq!(second.verdict, Verdict::Failed);
    assert!(second.evidence.contains("after removal 1 of 2 (quorum 2)"), "{}", second.evidence);
    let already_removed = quorum(&|view| drop(view.members.remove(1)));
    assert_eq!(already_removed.verdict, Verdict::NotApplicable, "it was removed already");
}

#[test]
fn provisioner_check_must_exit_zero() {
    let with_check = |check| {
        let mut input = lost_node_input();
        input.loss = Some(LossEvidence { host: Some(unreachable_host()), power: None, check });
        find_gate(&input, "provisioner")
    };
    assert_eq!(with_check(None).verdict, Verdict::NotApplicable);
    assert_eq!(with_check(Some(Ok((0, Vec::new())))).verdict, Verdict::Passed);
    let changes = with_check(Some(Ok((2, vec!["Plan: 3 to destroy".into()]))));
    assert_eq!(changes.verdict, Verdict::Failed);
    assert!(changes.evidence.contains("Plan: 3 to destroy"), "{}", changes.evidence);
    assert_eq!(with_check(Some(Err(unavailable("late")))).verdict, Verdict::Unknown);
}
