//! Tests for the etcd checks before and after a reboot of cp-2.

use super::{
    assert_fails, etcd_view, healthy_input, initial_checkpoint, only_failed_gate, rebooted_input,
    unreachable_failure,
};
use crate::check::gate::failed_gates;
use crate::check::gate::input::{GateInput, Samples};
use crate::check::gate::table::evaluate_checks;
use pitstop_domain::cluster::etcd::{HashReading, LAG_LIMIT};
use pitstop_domain::{EtcdView, Gate, MemberHealth, MemberRow, MemberStatus, Verdict};

const CP_2: usize = 1;
const CP_3: usize = 2;

fn with_etcd(input: GateInput, change: impl Fn(&mut EtcdView)) -> GateInput {
    let mut view = etcd_view(4);
    change(&mut view);
    GateInput { etcd: Some(Samples { first: Ok(view.clone()), second: Ok(view) }), ..input }
}

fn update_status(view: &mut EtcdView, index: usize, change: impl Fn(&mut MemberStatus)) {
    change(view.members[index].status.as_mut().unwrap());
}

fn health_gate(input: &GateInput) -> Gate {
    evaluate_checks(input).into_iter().find(|gate| gate.name == "etcd-healthy").unwrap()
}

#[test]
fn any_problem_on_remaining_member_fails_check() {
    type Fault = fn(&mut MemberRow);

    let cases: [(Fault, &str); 5] = [
        (|row| row.lag = Some(LAG_LIMIT), "is 1000 entries behind"),
        (|row| row.status.as_mut().unwrap().downgrading = true, "a downgrade is in progress"),
        (|row| row.status.as_mut().unwrap().db_size = 800_000, "database file uses 80% of its quota"),
        (|row| row.status.as_mut().unwrap().term = 3, "follows cp-1 in term 3, unlike the majority"),
        (|row| row.status.as_mut().unwrap().leader = 3, "follows cp-3 in term 4, unlike the majority"),
    ];

    for (fault, expected) in cases {
        assert_fails(
            &with_etcd(healthy_input(), |view| fault(&mut view.members[CP_3])),
            "etcd-healthy",
            expected,
        );
    }

    // A learner fails the check on any node.
    for index in [CP_2, CP_3] {
        let gate = health_gate(&with_etcd(healthy_input(), |view| view.members[index].learner = true));
        assert_eq!(gate.verdict, Verdict::Failed);
        assert!(gate.evidence.contains("is a learner (non-voting)"), "{gate:?}");
    }
}

#[test]
fn rebooting_member_may_be_down_or_lagging_but_not_alarmed() {
    let unreachable = with_etcd(healthy_input(), |view| {
        view.members[CP_2].health = MemberHealth::Silent(unreachable_failure());
    });
    assert!(failed_gates(&evaluate_checks(&unreachable)).is_empty(), "{:?}", only_failed_gate(&unreachable));
    assert!(
        health_gate(&unreachable).evidence.contains("under maintenance: cp-2 is unreachable"),
        "{:?}",
        health_gate(&unreachable)
    );

    let behind = with_etcd(healthy_input(), |view| view.members[CP_2].lag = Some(9_000));
    assert!(failed_gates(&evaluate_checks(&behind)).is_empty(), "{:?}", only_failed_gate(&behind));

    // Problems that affect the whole cluster still count, as do the member's own after the reboot.
    let alarm = "memberID:2 alarm:NOSPACE".to_owned();
    let full = with_etcd(healthy_input(), |view| {
        view.members[CP_2].health = MemberHealth::Unhealthy(vec![alarm.clone()]);
        update_status(view, CP_2, |status| status.errors = vec![alarm.clone()]);
    });
    assert_eq!(health_gate(&full).verdict, Verdict::Failed);

    let downgrading =
        with_etcd(healthy_input(), |view| update_status(view, CP_2, |status| status.downgrading = true));
    assert_fails(&downgrading, "etcd-healthy", "a downgrade is in progress");

    let returned = with_etcd(rebooted_input(initial_checkpoint()), |view| {
        view.members[CP_2].health = MemberHealth::Silent(unreachable_failure());
    });
    assert_eq!(health_gate(&returned).verdict, Verdict::Failed);
}

#[test]
fn returned_member_must_catch_up_to_first_sample() {
    let input_with = |change: fn(&mut Samples)| {
        let mut input = rebooted_input(initial_checkpoint());
        change(input.etcd.as_mut().unwrap());
        input
    };
    let late =
        input_with(|samples| update_status(samples.first.as_mut().unwrap(), 0, |status| status.index = 501));
    assert_fails(&late, "etcd-member", "has applied only 500 of 501 entries");
    let was_late = input_with(|samples| samples.first.as_mut().unwrap().members[CP_2].lag = Some(LAG_LIMIT));
    assert_fails(&was_late, "etcd-member", "was 1000 entries behind in the previous sample");
}

#[test]
fn computes_quorum_without_the_node() {
    let mut input = healthy_input();
    let view = input.etcd.as_mut().unwrap().second.as_mut().unwrap();
    view.members[2].health = MemberHealth::Silent(unreachable_failure());
    let gates = evaluate_checks(&input);
    let gate = gates.iter().find(|gate| gate.name == "etcd-quorum").unwrap();
    assert_eq!(gate.verdict, Verdict::Failed);
    assert_eq!(gate.evidence, "cp-3 is unhealthy (2 of 3 voters are healthy; 1 without cp-2, quorum is 2)");
}

#[test]
fn quorum_is_unknown_if_member_has_no_node() {
    let mut input = healthy_input();
    let view = input.etcd.as_mut().unwrap().second.as_mut().unwrap();
    view.members[1].node = None;
    let gates = evaluate_checks(&input);
    let gate = gates.iter().find(|gate| gate.name == "etcd-quorum").unwrap();
    assert_eq!(gate.verdict, Verdict::Unknown);
}

fn input_with_unmapped_members() -> GateInput {
    let mut input = healthy_input();
    for sample in input.etcd.iter_mut().flat_map(|samples| [&mut samples.first, &mut samples.second]) {
        for row in sample.iter_mut().flat_map(|view| &mut view.members) {
            row.node = Some(format!("203.0.113.{}:2379", row.id).as_str().into());
        }
    }
    input
}

fn quorum_result(input: &GateInput) -> (Verdict, String) {
    let gate = evaluate_checks(input).into_iter().find(|gate| gate.name == "etcd-quorum").unwrap();
    (gate.verdict, gate.evidence)
}

#[test]
fn unmapped_members_must_all_be_safe_to_lose() {
    let (verdict, evidence) = quorum_result(&input_with_unmapped_members());
    assert_eq!(verdict, Verdict::Passed);
    assert!(evidence.contains("cannot determine whether the node hosts cp-1, cp-2, cp-3"), "{evidence}");
    let mut degraded = input_with_unmapped_members();
    degraded.etcd.as_mut().unwrap().second.as_mut().unwrap().members[2].health =
        MemberHealth::Silent(unreachable_failure());
    assert_eq!(quorum_result(&degraded).0, Verdict::Failed, "two of three, and one of them may be here");
    let mut single = input_with_unmapped_members();
    single.etcd.as_mut().unwrap().second.as_mut().unwrap().members.truncate(1);
    assert_eq!(quorum_result(&single).0, Verdict::Failed, "the only member may be here");
}

#[test]
fn alarm_of_removed_member_fails_check() {
    let mut input = healthy_input();
    for row in &mut input.etcd.as_mut().unwrap().second.as_mut().unwrap().members {
        row.status.as_mut().unwrap().errors = vec!["memberID:99 alarm:NOSPACE ".into()];
    }
    let gate = health_gate(&input);
    assert!(!gate.verdict.allows_progress() && gate.evidence.contains("alarm NOSPACE on 63"), "{gate:?}");
}

#[test]
fn assumed_quota_does_not_fail_check() {
    let input_with = |size, errors: Vec<String>| {
        let mut input = healthy_input();
        let status =
            input.etcd.as_mut().unwrap().second.as_mut().unwrap().members[0].status.as_mut().unwrap();
        status.quota = None;
        status.db_size = size;
        status.errors = errors;
        input
    };

    for size in [1_900_000_000, 3_000_000_000] {
        let input = input_with(size, Vec::new());
        assert!(failed_gates(&evaluate_checks(&input)).is_empty(), "{size}");
        assert!(health_gate(&input).evidence.contains("etcd_server_quota_backend_bytes metric"), "{size}");
    }

    let full = input_with(3_000_000_000, vec!["memberID:1 alarm:NOSPACE ".to_owned()]);
    let full = with_etcd(full, |view| {
        view.members[0].health = MemberHealth::Unhealthy(vec!["alarm NOSPACE".to_owned()]);
    });
    let gate = health_gate(&full);
    assert!(gate.verdict == Verdict::Failed && gate.evidence.contains("alarm NOSPACE"), "{gate:?}");
}

#[test]
fn detects_election_between_samples() {
    let mut input = healthy_input();
    input.etcd = Some(Samples { first: Ok(etcd_view(4)), second: Ok(etcd_view(5)) });
    assert_fails(&input, "etcd-healthy", "changed raft term");
}

#[test]
fn detects_changed_member_id_and_lost_entries() {
    let input_with = |change: fn(&mut MemberRow)| {
        let mut input = rebooted_input(initial_checkpoint());
        change(&mut input.etcd.as_mut().unwrap().second.as_mut().unwrap().members[1]);
        input
    };
    let went_back = input_with(|row| row.status.as_mut().unwrap().revision = 6);
    assert_fails(&went_back, "etcd-member", "regressed from revision 7 to 6");
    assert_fails(&input_with(|row| row.id = 12), "etcd-member", "lost or replaced; do not continue");
    let behind = input_with(|row| row.status.as_mut().unwrap().applied = 479);
    assert_fails(&behind, "etcd-member", "has applied only 479 of 500 entries");
}

#[test]
fn returned_member_must_serve_reads() {
    let mut input = rebooted_input(initial_checkpoint());
    input.quorum_read = Some(Err(unreachable_failure()));
    assert_fails(&input, "etcd-read", "read failed");
    let gate = evaluate_checks(&input).into_iter().find(|gate| gate.name == "etcd-read").unwrap();
    assert!(gate.condition.contains("or the node's own"), "{}", gate.condition);
    // A node that hosts no member has nothing to read through.
    let mut checkpoint = initial_checkpoint();
    checkpoint.etcd.member_before = None;
    let input = GateInput { quorum_read: Some(Err(unreachable_failure())), ..rebooted_input(checkpoint) };
    assert!(failed_gates(&evaluate_checks(&input)).is_empty());
}

#[test]
fn hash_mismatch_fails_and_incomparable_hashes_are_unknown() {
    let input_with = |hash, compacted| {
        let mut input = rebooted_input(initial_checkpoint());
        if let Some(Ok(found)) = &mut input.hash {
            found[0].readings[1] = HashReading { member: "cp-2".into(), hash, compacted };
        }
        input
    };
    assert_fails(&input_with(8, 1), "etcd-hash", "differ at revision 70");
    assert_eq!(only_failed_gate(&input_with(9, 2)).1, Verdict::Unknown);
}
