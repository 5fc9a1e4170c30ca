//! Tests for etcd member state and quorum arithmetic.

use super::hash::{HashAgreement, HashReading, KeyspaceHash};
use super::quorum::Quorum;
use super::{EtcdView, MemberHealth, MemberRow, MemberStatus};
use crate::base::failure::Failure;
use crate::base::time::Stamp;
use std::time::Duration;

fn member(id: u64, leader: u64, term: u64) -> MemberRow {
    let status = MemberStatus {
        at: Stamp(0),
        latency: Duration::ZERO,
        version: "3.5.21".into(),
        leader,
        term,
        index: 10,
        applied: 10,
        db_size: 1000,
        db_in_use: 500,
        quota: None,
        revision: 5,
        errors: Vec::new(),
        downgrading: false,
    };

    MemberRow {
        id,
        name: format!("m{id}"),
        node: None,
        learner: false,
        health: MemberHealth::Healthy,
        status: Some(status),
        lag: Some(0),
        peer_urls: Vec::new(),
    }
}

fn view(members: Vec<MemberRow>) -> EtcdView {
    EtcdView { members, ..EtcdView::default() }
}

#[test]
fn leader_requires_majority_in_newest_term() {
    let leader_id = |members| view(members).leader().map(|leader| leader.id);
    assert_eq!(leader_id(vec![member(1, 1, 4), member(2, 1, 4), member(3, 1, 4)]), Some(1));
    // A partitioned leader still reports itself, but in an older term.
    assert_eq!(leader_id(vec![member(1, 1, 4), member(2, 2, 5), member(3, 2, 5)]), Some(2));
    assert_eq!(leader_id(vec![member(1, 1, 4), member(2, 2, 5), member(3, 0, 5)]), None);
    let mut unreachable = member(1, 1, 4);
    unreachable.health = MemberHealth::Silent(Failure::new(crate::base::failure::FailureKind::Timeout, "x"));
    assert_eq!(leader_id(vec![unreachable.clone(), member(2, 1, 4), member(3, 1, 4)]), Some(1));
    assert_eq!(leader_id(vec![unreachable.clone(), unreachable, member(3, 1, 4)]), None);
}

#[test]
fn compares_hashes_only_at_same_compaction_revision() {
    let reading = |hash, compacted| HashReading { member: "m".into(), hash, compacted };
    let agrees = |readings| KeyspaceHash { revision: 1, readings }.agreement();
    assert_eq!(agrees(vec![reading(1, 5), reading(1, 5), reading(1, 5)]), HashAgreement::AllMatch);
    assert_eq!(agrees(vec![reading(1, 5), reading(2, 5), reading(9, 6)]), HashAgreement::Mismatch);
    assert_eq!(agrees(vec![reading(1, 5), reading(2, 6)]), HashAgreement::Incomparable);
    assert_eq!(agrees(vec![reading(1, 5)]), HashAgreement::Incomparable);
}

#[test]
fn concerns_include_member_name_and_value() {
    let mut full = member(7, 7, 1);
    if let Some(status) = &mut full.status {
        status.quota = Some(1000);
        status.version = "3.5.1".into();
    }
    full.lag = Some(4000);
    let advice = full.advisories();
    assert!(advice.len() == 1 && advice[0].contains("can corrupt data"), "{advice:?}");
    let concerns = view(vec![full]).concerns();
    assert_eq!(concerns.len(), 2, "{concerns:?}");
    assert!(concerns.iter().any(|text| text == "m7: is 4000 entries behind"), "{concerns:?}");
    assert!(concerns.iter().any(|text| text == "m7: database file uses 100% of its quota"), "{concerns:?}");
}

#[test]
fn can_lose_keeps_member_as_voter() {
    let can_lose = |voters, healthy, is_healthy| {
        let health = if is_healthy { MemberHealth::Healthy } else { MemberHealth::Unstarted };
        Quorum { voters, healthy }.can_lose(&MemberRow { health, ..member(1, 1, 4) })
    };
    assert!(can_lose(3, 3, true));
    assert!(!can_lose(3, 2, true));
    assert!(can_lose(3, 2, false));
    assert!(can_lose(4, 4, true));
    assert!(!can_lose(4, 3, true));
    assert!(can_lose(5, 4, true));
    assert!(!can_lose(2, 2, true));
    assert!(!can_lose(1, 1, true));
}

#[test]
fn reports_quorum_lost_only_if_a_member_responds() {
    let unreachable = |id| {
        let health = MemberHealth::Silent(Failure::new(crate::base::failure::FailureKind::Timeout, "x"));
        MemberRow { health, ..member(id, 1, 4) }
    };
    let none_responding = view(vec![unreachable(1), unreachable(2), unreachable(3)]);
    assert_eq!(none_responding.describe_clusters().as_deref(), Some("etcd: no member responds"));
    assert!(!none_responding.quorum().unwrap().can_lose(&unreachable(1)), "unknown is not healthy");

    let one_responding = view(vec![unreachable(1), unreachable(2), member(3, 0, 4)]);
    assert_eq!(one_responding.describe_clusters().as_deref(), Some("etcd 1/3, QUORUM LOST"));

    let alarmed =
        |id| MemberRow { health: MemberHealth::Unhealthy(vec!["alarm".into()]), ..member(id, 1, 4) };
    let led = view(vec![member(1, 1, 4), alarmed(2), alarmed(3)]);
    assert_eq!(led.describe_clusters().as_deref(), Some("etcd 1/3 healthy, can lose 0"));
    assert_eq!(EtcdView::default().describe_clusters(), None);
}

#[test]
fn quorum_description_includes_margin() {
    assert_eq!(Quorum { voters: 3, healthy: 3 }.describe(), "etcd 3/3, can lose 1");
    assert_eq!(Quorum { voters: 3, healthy: 1 }.describe(), "etcd 1/3, QUORUM LOST");
}

#[test]
fn reports_member_following_another_leader() {
    let concerns = view(vec![member(1, 1, 4), member(2, 1, 4), member(3, 2, 3)]).concerns();
    assert_eq!(concerns, ["m3: follows m2 in term 3, unlike the majority"]);
    let agreed = view(vec![member(1, 1, 4), member(2, 1, 4), member(3, 1, 4)]).concerns();
    assert_eq!(agreed, Vec::<String>::new());
}

#[test]
fn deduplicates_alarms_and_sorts_by_severity() {
    let alarmed = |id| {
        let mut row = member(id, 1, 4);
        if let Some(status) = &mut row.status {
            status.errors = vec!["memberID:2 alarm:NOSPACE".into(), "alarm:CORRUPT".into()];
        }
        row
    };
    let view = view(vec![alarmed(1), alarmed(2), alarmed(3)]);
    let kinds: Vec<String> = view.alarms().iter().map(|alarm| alarm.kind.to_string()).collect();
    assert_eq!(kinds, ["CORRUPT", "NOSPACE"]);
    let concerns = view.concerns();
    assert!(concerns[0].contains("on an unidentified member: member data is inconsistent"), "{concerns:?}");
    assert!(concerns[1].contains("on m2 (database quota reached"), "{concerns:?}");
}

#[test]
fn warns_only_about_corrupting_versions() {
    let advice = |version: &str| {
        let mut row = member(1, 1, 1);
        if let Some(status) = &mut row.status {
            status.version = version.into();
        }
        row.advisories().join("")
    };
    assert!(advice("3.5.2").contains("can corrupt"));
    // The upgrade itself checks the requirements of the next minor version.
    assert_eq!(advice("3.4.23") + &advice("3.5.21") + &advice("3.6.7"), "");
}

#[test]
fn member_is_blocked_only_if_the_others_can_serve_without_it() {
    let serving = |id| member(id, 1, 4);
    let leaderless = |id| member(id, 0, 4);
    let lagging = MemberRow { lag: Some(super::LAG_LIMIT), ..serving(3) };
    let learner = MemberRow { learner: true, ..leaderless(4) };
    let with_alarm = |alarm: &str| {
        let mut row = serving(3);
        row.status.as_mut().unwrap().errors = vec![format!("memberID:3 alarm:{alarm}")];
        row
    };

    // The members, whether the first may be blocked, and whether the state alone denies blocking any.
    for (members, may_block, is_denied) in [
        (vec![serving(1), serving(2), serving(3)], true, false),
        (vec![serving(1)], true, false),
        (vec![serving(1), serving(2), serving(3), learner], true, false),
        (vec![serving(1), serving(2), with_alarm("NOSPACE")], true, false),
        (vec![serving(1), serving(2), with_alarm("CORRUPT")], false, false),
        (vec![serving(1), serving(2), lagging], false, false),
        (vec![serving(1), serving(2), leaderless(3)], false, true),
        (vec![serving(1), serving(2), serving(3), serving(4), leaderless(5)], true, false),
        (vec![leaderless(1), serving(2), serving(3), serving(4), serving(5)], false, false),
        (vec![leaderless(1), leaderless(2), leaderless(3)], false, false),
    ] {
        let view = view(members);
        let found = (view.check_can_block(&view.members[0]).is_ok(), view.blocking_denial().is_some());
        assert_eq!(found, (may_block, is_denied), "{:?}", view.members);
    }
}

#[test]
fn incomplete_member_list_has_no_quorum_and_trusts_a_leaders_own_claim() {
    let whole = view(vec![member(1, 1, 4), member(2, 2, 5), member(3, 0, 5)]);
    let partial = EtcdView { unseen: Some("unreadable".into()), ..whole.clone() };
    assert!(whole.quorum().is_some() && whole.blocking_denial().is_some());
    assert!(partial.quorum().is_none() && partial.blocking_denial().is_none());

    let led_by = |view: &EtcdView| view.members.iter().map(|row| view.is_led_by(row)).collect::<Vec<_>>();
    assert_eq!((led_by(&whole), led_by(&partial)), (vec![false; 3], vec![true, true, false]));
}

#[test]
fn removal_needs_quorum_before_and_after() {
    let healthy = member(1, 1, 4);
    let down = MemberRow { health: MemberHealth::Unstarted, ..healthy.clone() };
    for (voters, up, removed, is_allowed) in
        [(3, 2, &down, true), (3, 2, &healthy, false), (2, 1, &down, false)]
    {
        assert_eq!(Quorum { voters, healthy: up }.can_remove(removed), is_allowed, "{up} of {voters}");
    }
}
