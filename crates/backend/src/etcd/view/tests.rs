//! Tests for merging member responses into a view.

use super::*;
use std::time::Duration;

fn status(leader: u64, index: u64) -> MemberStatus {
    MemberStatus {
        at: Stamp(1),
        latency: Duration::from_millis(1),
        version: "3.5.21".into(),
        leader,
        term: 3,
        index,
        applied: index,
        db_size: 100,
        db_in_use: 50,
        quota: None,
        revision: 9,
        errors: Vec::new(),
        downgrading: false,
    }
}

fn member(id: u64) -> Member {
    Member {
        id,
        name: format!("cp-{id}"),
        peer_ur_ls: vec![format!("https://10.0.0.{id}:2380")],
        client_ur_ls: vec![format!("https://10.0.0.{id}:2379")],
        is_learner: false,
    }
}

fn response(id: u64, ids: &[u64]) -> MemberResponse {
    MemberResponse {
        cluster_id: 7,
        member_id: id,
        learner: false,
        status: status(1, 100),
        members: Some(ids.iter().map(|id| member(*id)).collect()),
    }
}

pub(in super::super) fn row(name: &str, address: &str) -> NodeRow {
    NodeRow {
        name: name.into(),
        uid: name.into(),
        roles: vec!["control-plane".into()],
        address: Some(address.into()),
        ..pitstop_domain::cluster::node::sample()
    }
}

fn reply(node: u64, result: Result<MemberResponse, Error>) -> MemberReply {
    let name = format!("n{node}");
    let address = format!("10.0.0.{node}");
    let row = Some(row(&name, &address));
    MemberReply { node: name.into(), row, address: format!("{address}:2379"), response: result }
}

fn timed_out() -> Result<MemberResponse, Error> {
    Err(Error::new(FailureKind::Timeout, "get the status of", "x", "no response within 2s"))
}

fn view(cache: &mut MemberCache, replies: impl AsRef<[MemberReply]>) -> EtcdView {
    cache.build_view(replies.as_ref(), "direct", Stamp(5)).expect("view")
}

#[test]
fn unreachable_member_keeps_status_and_node() {
    let mut cache = MemberCache::default();
    let ids = [1, 2, 3];
    let first = view(&mut cache, ids.map(|id| reply(id, Ok(response(id, &ids)))));
    assert_eq!(first.quorum().expect("quorum").describe(), "etcd 3/3, can lose 1");
    assert_eq!(first.leader().map(|leader| leader.id), Some(1));

    let second = view(
        &mut cache,
        vec![reply(1, Ok(response(1, &ids))), reply(2, timed_out()), reply(3, Ok(response(3, &ids)))],
    );
    assert_eq!(second.quorum().expect("quorum").describe(), "etcd 2/3, can lose 0");

    let unreachable = second.member_on(&"n2".into()).expect("still there");
    assert!(
        matches!(&unreachable.health, MemberHealth::Silent(report) if report.kind == FailureKind::Timeout)
    );
    assert_eq!(unreachable.status.as_ref().map(|status| status.at), Some(Stamp(1)));
    assert_eq!(unreachable.lag, None);

    let third = view(&mut cache, ids.map(|id| reply(id, timed_out())));
    assert_eq!(third.quorum().expect("quorum").describe(), "etcd 0/3, QUORUM LOST");
}

#[test]
fn matches_unreachable_member_by_url() {
    let ids = [1, 2, 3];
    let view = view(
        &mut MemberCache::default(),
        vec![reply(1, Ok(response(1, &ids))), reply(2, Ok(response(2, &ids))), reply(3, timed_out())],
    );
    let unreachable = view.member_on(&"n3".into()).expect("matched");
    assert_eq!((unreachable.id, unreachable.name.as_str()), (3, "cp-3"));
}

#[test]
fn matches_k3s_member_names() {
    let mut named = member(3);
    named.name = "n3-1a2b3c4d".into();
    named.peer_ur_ls.clear();
    named.client_ur_ls.clear();
    assert!(is_named_after(&named, "n3"));
    named.name = "n3-extra".into();
    assert!(!is_named_after(&named, "n3"));
}

#[test]
fn ignores_address_advertised_by_all_members() {
    let local = |mut reply: MemberReply| {
        reply.address = "127.0.0.1:2379".into();
        if let Ok(member_response) = &mut reply.response {
            for member in member_response.members.iter_mut().flatten() {
                member.peer_ur_ls.clear();
                member.client_ur_ls = vec!["https://127.0.0.1:2379".into()];
            }
        }
        reply
    };

    let three = reply(1, Ok(response(1, &[1, 2, 3])));
    let view =
        view(&mut MemberCache::default(), [three, reply(2, timed_out()), reply(3, timed_out())].map(local));
    assert!(view.members.iter().all(|member| member.id == 1 || member.node.is_none()), "{view:?}");
}

#[test]
fn quorum_counts_unstarted_members_but_not_learners() {
    let mut list: Vec<Member> = [1, 2, 3].map(member).into();
    list[2].name.clear();
    list[2].client_ur_ls.clear();
    list.push(Member { is_learner: true, ..member(4) });
    let with = |id| MemberResponse { members: Some(list.clone()), ..response(id, &[]) };
    let learner = MemberResponse { learner: true, members: None, ..response(4, &[]) };
    let view = view(
        &mut MemberCache::default(),
        vec![reply(1, Ok(with(1))), reply(2, Ok(with(2))), reply(3, timed_out()), reply(4, Ok(learner))],
    );
    assert_eq!(view.quorum().expect("quorum").describe(), "etcd 2/3, can lose 0");
    assert_eq!(view.member_on(&"n3".into()).expect("member").health, MemberHealth::Unstarted);
    assert!(view.member_on(&"n4".into()).expect("member").learner);
}

#[test]
fn reports_membership_disagreement() {
    let view = view(
        &mut MemberCache::default(),
        vec![
            reply(1, Ok(response(1, &[1, 2, 3]))),
            reply(2, Ok(response(2, &[1, 2, 3]))),
            reply(3, Ok(response(3, &[1, 2, 3, 4]))),
        ],
    );
    assert_eq!(view.members.len(), 3);
    let message = view.disagreement.expect("a disagreement");
    assert!(message.contains("on n1, n2 is 3") && message.contains("on n3 is 4"), "{message}");
}

#[test]
fn excludes_member_of_foreign_cluster() {
    let foreign = MemberResponse { cluster_id: 8, ..response(3, &[3]) };
    let view = view(
        &mut MemberCache::default(),
        vec![
            reply(1, Ok(response(1, &[1, 2, 3]))),
            reply(2, Ok(response(2, &[1, 2, 3]))),
            reply(3, Ok(foreign)),
        ],
    );
    assert_eq!(view.cluster_id, Some(7));
    assert_eq!(view.quorum().expect("quorum").healthy, 2);
    assert!(view.disagreement.expect("a disagreement").contains("different clusters"));
}

#[test]
fn cluster_id_changes_only_with_majority() {
    let mut cache = MemberCache::default();
    let ids = [1, 2, 3];
    view(&mut cache, ids.map(|id| reply(id, Ok(response(id, &ids)))));
    let stray = || MemberResponse { cluster_id: 8, ..response(9, &[9]) };
    let after = view(&mut cache, vec![reply(1, Ok(stray())), reply(2, timed_out()), reply(3, timed_out())]);
    assert_eq!((after.cluster_id, after.members.len()), (Some(7), 3));
    assert!(after.disagreement.expect("a disagreement").contains("cluster ID changed from 7 to"));
    let restored = [1, 2].map(|node| reply(node, Ok(stray())));
    assert_eq!(view(&mut cache, restored).cluster_id, Some(8));
}

#[test]
fn alarm_applies_only_to_named_member() {
    let ids = [1, 2, 3];
    let alarmed = |id| {
        let mut member_response = response(id, &ids);
        member_response.status.errors = vec!["memberID:2 alarm:NOSPACE".into()];
        member_response
    };
    let view = view(&mut MemberCache::default(), ids.map(|id| reply(id, Ok(alarmed(id)))));
    let health = |node: &str| view.member_on(&node.into()).expect("member").health.clone();
    assert_eq!(health("n1"), MemberHealth::Healthy);
    assert_eq!(health("n2"), MemberHealth::Unhealthy(vec!["alarm NOSPACE".into()]));
    let concerns = view.concerns();
    assert!(concerns[0].starts_with("alarm NOSPACE on cp-2 (database quota reached"), "{concerns:?}");
}

#[test]
fn member_without_leader_is_unhealthy() {
    let mut lost = response(1, &[1]);
    lost.status.leader = 0;
    lost.status.errors = vec!["etcdserver: no leader".into()];
    let view = view(&mut MemberCache::default(), vec![reply(1, Ok(lost))]);
    assert_eq!(view.members[0].health, MemberHealth::Unhealthy(vec!["has no leader".into()]));
}

#[test]
fn fails_with_all_causes_if_no_member_ever_responded() {
    let error = MemberCache::default()
        .build_view(&[reply(1, timed_out()), reply(2, timed_out())], "ssh", Stamp(0))
        .expect_err("no member responded");
    assert_eq!((error.kind, error.causes.len()), (FailureKind::Timeout, 2));
}

#[test]
fn lag_is_relative_to_highest_index() {
    let mut behind = response(2, &[1, 2]);
    behind.status.applied = 40;
    let view =
        view(&mut MemberCache::default(), vec![reply(1, Ok(response(1, &[1, 2]))), reply(2, Ok(behind))]);
    assert_eq!(view.member_on(&"n2".into()).and_then(|member| member.lag), Some(60));
}
