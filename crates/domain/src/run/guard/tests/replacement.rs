//! Tests for the advice to remove a second lost control-plane node by hand.

use super::*;

/// Returns five members, of which the first three respond and follow `leader`.
fn three_of_five(leader: u64) -> EtcdView {
    let status = MemberStatus {
        at: Stamp(0),
        latency: std::time::Duration::ZERO,
        version: "3.5.21".into(),
        leader,
        term: 1,
        index: 1,
        applied: 1,
        db_size: 1,
        db_in_use: 1,
        quota: None,
        revision: 1,
        errors: Vec::new(),
        downgrading: false,
    };

    let row = |id: u64| MemberRow {
        status: (id <= 3).then(|| status.clone()),
        ..member(id, &format!("cp-{id}"), id <= 3, false)
    };
    EtcdView { members: (1..=5).map(row).collect(), ..EtcdView::default() }
}

/// Returns whether the refusal to replace `cp-4` advises removing `cp-5` by hand.
fn advises_removal(etcd: &EtcdView) -> bool {
    let nodes = nodes((1..=5).map(|id| node(&format!("cp-{id}"), true, id <= 3)));
    let input = GuardInput { cluster: Some(&cluster_state(&nodes, etcd)), lock: None };
    let denied = required_level(&policy(), &request(Kind::Replace, &["cp-4"]), input).unwrap_err();
    denied.to_line().contains("kubectl delete node cp-5")
}

#[test]
fn advises_removing_a_second_node_unless_its_member_leads() {
    assert!(advises_removal(&three_of_five(1)));
    assert!(!advises_removal(&three_of_five(5)));
}

#[test]
fn does_not_advise_removing_a_second_node_while_the_members_are_unknown() {
    let mut etcd = three_of_five(1);
    etcd.members.truncate(3);
    etcd.unseen = Some("the member list cannot be read".into());
    assert!(!advises_removal(&etcd));
}
