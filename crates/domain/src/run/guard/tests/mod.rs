//! Example and property tests for confirmation levels, denials and permits.

mod conditions;
mod remedies;
mod replacement;

use super::*;
use crate::base::ids::BudgetKey;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::budget::{Amount, BudgetConstraint};
use crate::cluster::etcd::{MemberHealth, MemberRow, MemberStatus};
use crate::cluster::node::Readiness;
use crate::cluster::temporary_change::{BudgetSpec, ObjectKey, TemporaryChange};
use proptest::prelude::*;

fn node(name: &str, is_control_plane: bool, is_ready: bool) -> NodeRow {
    NodeRow {
        name: name.into(),
        uid: format!("uid-{name}"),
        roles: vec![if is_control_plane { "control-plane".into() } else { "worker".into() }],
        readiness: if is_ready { Readiness::Ready } else { Readiness::NotReady },
        ..crate::cluster::node::sample()
    }
}

fn pod() -> crate::base::ids::PodKey {
    crate::base::ids::PodKey { namespace: "shop".into(), name: "web-1".into(), uid: "u".into() }
}

fn evict(node: &NodeName) -> Change {
    Change::Evict { node: Some(node.clone()), pod: pod() }
}

fn relax(budget: &BudgetKey) -> Change {
    let spec =
        |count| BudgetSpec { demand: BudgetConstraint::MinAvailable(Amount::Pods(count)), unhealthy: None };
    let budget = budget.clone();
    let uid = "u".into();
    let why = String::new();
    Change::Borrow(TemporaryChange::BudgetChanged {
        budget,
        uid,
        before: spec(2),
        ours: spec(1),
        why,
        trace: Box::default(),
    })
}

fn nodes(rows: impl IntoIterator<Item = NodeRow>) -> Table<NodeRow> {
    rows.into_iter().collect()
}

fn cluster_state(nodes: &Table<NodeRow>, etcd: &EtcdView) -> ClusterState {
    let mut cluster = ClusterState::from_nodes(nodes.shared_values().cloned());
    cluster.etcd = Some(etcd.clone());
    cluster
}

fn member(id: u64, node: &str, is_healthy: bool, learner: bool) -> MemberRow {
    let health = if is_healthy { MemberHealth::Healthy } else { MemberHealth::Unstarted };
    let status = crate::cluster::etcd::MemberStatus {
        at: crate::Stamp(0),
        latency: std::time::Duration::ZERO,
        version: "3.5.21".into(),
        leader: 2,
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

    MemberRow {
        id,
        name: node.into(),
        node: Some(node.into()),
        learner,
        health,
        status: is_healthy.then_some(status),
        lag: None,
        peer_urls: Vec::new(),
    }
}

fn cluster(ready: [bool; 3]) -> (Table<NodeRow>, EtcdView) {
    let names = ["cp-1", "cp-2", "cp-3"];
    let rows = names.iter().zip(ready).map(|(name, up)| node(name, true, up));
    let members = names.iter().zip(ready).zip(1..).map(|((name, up), id)| member(id, name, up, false));
    let mut view = EtcdView { members: members.collect(), ..EtcdView::default() };
    let leader =
        view.members.iter().filter(|member| member.is_responsive()).nth(1).map_or(0, |member| member.id);
    for status in view.members.iter_mut().filter_map(|member| member.status.as_mut()) {
        status.leader = leader;
    }
    (nodes(rows.chain([node("worker-1", false, true)])), view)
}

fn request(kind: Kind, names: &[&str]) -> Request {
    Request::new(kind, names.iter().map(|name| NodeName::from(*name)).collect())
}

fn policy() -> Policy {
    Policy { context: "eu-prod".into(), ..Policy::default() }
}

fn level_on_healthy_cluster(request: &Request) -> Result<ConfirmLevel, Failure> {
    let (nodes, etcd) = cluster([true; 3]);
    required_level(
        &policy(),
        request,
        GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None },
    )
}

#[test]
fn requires_expected_level_for_each_request() {
    let typed = |name: &str| ConfirmLevel::TypeName(name.into());
    let mut forced = request(Kind::Drain, &["worker-1"]);
    forced.drain.force = true;
    let mut blocked = request(Kind::Drain, &["worker-1"]);
    blocked.blocked = true;

    let cases = [
        (request(Kind::Snapshot, &[]), ConfirmLevel::Key),
        (request(Kind::Cordon, &["worker-1"]), ConfirmLevel::Key),
        (request(Kind::Uncordon, &["worker-1"]), ConfirmLevel::Key),
        (request(Kind::Drain, &["worker-1"]), ConfirmLevel::Key),
        (forced, typed("worker-1")),
        (blocked, typed("worker-1")),
        (request(Kind::Reboot, &["worker-1"]), typed("worker-1")),
        (request(Kind::Cordon, &["cp-1"]), typed("cp-1")),
        (request(Kind::Drain, &["worker-1", "cp-1"]), typed("cp-1")),
        (request(Kind::Reboot, &["cp-2"]), typed("cp-2")),
    ];

    for (request, level) in cases {
        assert_eq!(level_on_healthy_cluster(&request), Ok(level), "{request:?}");
    }
}

#[test]
fn unknown_node_is_treated_as_control_plane() {
    let input = GuardInput::default();
    let level = required_level(&policy(), &request(Kind::Cordon, &["worker-1"]), input);
    assert_eq!(level, Ok(ConfirmLevel::TypeName("worker-1".into())));
}

#[test]
fn denies_reboot_that_breaks_quorum() {
    let (nodes, etcd) = cluster([false, true, true]);
    let input = GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None };
    let denied = required_level(&policy(), &request(Kind::Reboot, &["cp-2"]), input).unwrap_err();
    assert_eq!(
        denied.message,
        "rebooting cp-2 is denied: 2 of 3 etcd voters are healthy; without cp-2, 1 would remain, below the quorum of 2"
    );
    // The member that is down may be rebooted, since it does not count as healthy.
    assert!(required_level(&policy(), &request(Kind::Reboot, &["cp-1"]), input).is_ok());
}

#[test]
fn denies_control_plane_reboot_during_alarm() {
    let (nodes, mut etcd) = cluster([true; 3]);
    for member in &mut etcd.members {
        member.health = MemberHealth::Unhealthy(vec!["alarm NOSPACE".into()]);
        member.status = Some(MemberStatus {
            at: Stamp(0),
            latency: std::time::Duration::ZERO,
            version: "3.5.21".into(),
            leader: 1,
            term: 1,
            index: 1,
            applied: 1,
            db_size: 1,
            db_in_use: 1,
            quota: None,
            revision: 1,
            errors: vec!["memberID:3 alarm:NOSPACE".into()],
            downgrading: false,
        });
    }

    let input = GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None };
    let denied = required_level(&policy(), &request(Kind::Reboot, &["cp-1"]), input).unwrap_err();
    let expected = "rebooting cp-1 is denied: etcd reports alarm NOSPACE on cp-3 (database quota reached";
    assert!(denied.message.starts_with(expected), "{denied}");
    assert!(
        required_level(&policy(), &request(Kind::Reboot, &["worker-1"]), input).is_err(),
        "a cordon is a write"
    );
    assert!(required_level(&policy(), &request(Kind::Snapshot, &[]), input).is_ok());
}

#[test]
fn denies_control_plane_drain_while_another_is_down() {
    let (nodes, etcd) = cluster([false, true, true]);
    let input = GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None };
    let denied = required_level(&policy(), &request(Kind::Drain, &["cp-2"]), input).unwrap_err();
    assert_eq!(denied.message, "draining cp-2 is denied: control-plane node cp-1 is not Ready");
    assert!(
        required_level(&policy(), &request(Kind::Drain, &["cp-1"]), input).is_ok(),
        "the node that is down"
    );
    assert!(required_level(&policy(), &request(Kind::Drain, &["worker-1"]), input).is_ok());
}

#[test]
fn single_voter_denial_suggests_accept_outage() {
    let view = EtcdView { members: vec![member(1, "cp-1", true, false)], ..EtcdView::default() };
    let table = nodes([node("cp-1", true, true)]);
    let input = GuardInput { cluster: Some(&cluster_state(&table, &view)), lock: None };
    let denied = required_level(&policy(), &request(Kind::Reboot, &["cp-1"]), input).unwrap_err();
    assert!(
        denied.message.contains("1 of 1 etcd voters is healthy; without cp-1, 0 would remain"),
        "{denied}"
    );
    assert!(denied.hint.as_deref().is_some_and(|hint| hint.contains("--accept-outage")), "{denied}");
}

#[test]
fn denies_control_plane_reboot_while_another_is_down() {
    let (mut nodes, etcd) = cluster([true; 3]);
    nodes.insert(node("cp-3", true, false));
    let input = GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None };
    let denied = required_level(&policy(), &request(Kind::Reboot, &["cp-1"]), input).unwrap_err();
    assert!(denied.message.contains("control-plane node cp-3 is not Ready"), "{denied}");
    assert!(required_level(&policy(), &request(Kind::Reboot, &["worker-1"]), input).is_ok());
}

#[test]
fn held_lock_denies_conflicting_runs() {
    let (nodes, etcd) = cluster([true; 3]);
    let input =
        GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: Some("ada@ops, reboot of cp-3") };
    for kind in [Kind::Drain, Kind::Reboot] {
        let denied = required_level(&policy(), &request(kind, &["worker-1"]), input).unwrap_err();
        assert!(denied.message.contains("ada@ops"), "{denied}");
    }
    assert!(required_level(&policy(), &request(Kind::Uncordon, &["worker-1"]), input).is_ok());
}

#[test]
fn denies_malformed_requests() {
    let cases = [
        (request(Kind::Drain, &[]), "requires a node name"),
        (request(Kind::Reboot, &["cp-1", "cp-2"]), "one node at a time"),
        (request(Kind::Cordon, &["nowhere"]), "node nowhere not found"),
    ];
    for (request, expected) in cases {
        let denied = level_on_healthy_cluster(&request).unwrap_err();
        assert!(denied.message.contains(expected), "{denied}");
    }
}

#[test]
fn read_only_policy_allows_snapshots() {
    let read_only = Policy { read_only: true, ..policy() };
    let input = GuardInput::default();
    assert!(required_level(&read_only, &request(Kind::Cordon, &["worker-1"]), input).is_err());
    assert_eq!(required_level(&read_only, &request(Kind::Snapshot, &[]), input), Ok(ConfirmLevel::Key));
    assert!(required_level(&read_only, &request(Kind::Unlock, &[]), input).is_err());
}

#[test]
fn protected_context_requires_its_name() {
    let policy = Policy { protected: vec!["*prod*".into()], ..policy() };
    let (nodes, etcd) = cluster([true; 3]);
    let input = GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None };
    let cordon = request(Kind::Cordon, &["worker-1"]);
    let grant_with = |confirmation| grant(&policy, &cordon, input, confirmation);
    assert!(grant_with(Confirmation::Flag { context: None }).is_err());
    assert!(grant_with(Confirmation::Flag { context: Some("eu-test".into()) }).is_err());
    assert!(grant_with(Confirmation::Flag { context: Some("eu-prod".into()) }).is_ok());
    assert!(grant_with(Confirmation::Typed("worker-1".into())).is_err());
    assert!(grant_with(Confirmation::Typed("eu-prod".into())).is_ok());
}

#[test]
fn permit_covers_only_its_nodes_and_changes() {
    let (nodes, etcd) = cluster([true; 3]);
    let input = GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None };
    let drain = grant(&policy(), &request(Kind::Drain, &["worker-1"]), input, Confirmation::Key)
        .expect("a drain permit");
    let target = NodeName::from("worker-1");
    let other_node = NodeName::from("cp-1");
    assert!(drain.covers(&Change::Cordon(target.clone())) && drain.covers(&evict(&target)));
    assert!(drain.covers(&Change::Uncordon(target.clone())) && drain.covers(&Change::TakeLock));
    assert!(!drain.covers(&evict(&other_node)) && !drain.covers(&Change::Reboot(target.clone())));
    assert!(!drain.covers(&Change::File(String::new())));
    assert_eq!(drain.check(&Change::Reboot(target.clone())).unwrap_err().kind, FailureKind::Denied);
}

/// Checks a request to replace `cp-1`, given the readiness of each control-plane node and its member.
fn replace_level(ready: [bool; 3]) -> Result<ConfirmLevel, Failure> {
    let (nodes, etcd) = cluster(ready);
    let input = GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None };
    required_level(&policy(), &request(Kind::Replace, &["cp-1"]), input)
}

#[test]
fn allows_replacing_only_a_lost_node() {
    assert_eq!(replace_level([false, true, true]), Ok(ConfirmLevel::TypeName("cp-1".into())));
    let denied = replace_level([true; 3]).unwrap_err();
    assert_eq!(denied.message, "replacing cp-1 is denied: it is Ready");

    let denied = replace_level([false, false, true]).unwrap_err();
    assert_eq!(
        denied.message,
        "replacing cp-1 is denied: etcd has no quorum: 1 of 3 voters responds, 2 required"
    );
    assert!(denied.hint.is_some_and(|hint| hint.contains("pitstop plan restore")));

    let (mut nodes, mut etcd) = cluster([false, true, true]);
    let level_for = |nodes: &Table<NodeRow>, etcd: &EtcdView, lock, name: &str| {
        required_level(
            &policy(),
            &request(Kind::Replace, &[name]),
            GuardInput { cluster: Some(&cluster_state(nodes, etcd)), lock },
        )
    };

    assert!(level_for(&nodes, &etcd, Some("bob@desk"), "cp-1").unwrap_err().message.contains("bob@desk"));
    assert!(level_for(&nodes, &etcd, None, "worker-1").unwrap_err().message.contains("it is Ready"));
    etcd.members[0].health = MemberHealth::Healthy;
    assert!(level_for(&nodes, &etcd, None, "cp-1").unwrap_err().message.contains("etcd member is healthy"));

    etcd.members[0].health = MemberHealth::Unstarted;
    nodes.insert(node("cp-3", true, false));
    assert!(
        level_for(&nodes, &etcd, None, "cp-1")
            .unwrap_err()
            .message
            .contains("control-plane node cp-3 is not Ready")
    );
}

#[test]
fn resumed_replacement_tolerates_missing_node() {
    let (mut nodes, etcd) = cluster([true; 3]);
    let level_for = |purpose, nodes: &Table<NodeRow>| {
        let input = GuardInput { cluster: Some(&cluster_state(nodes, &etcd)), lock: None };
        required_level_for(purpose, &policy(), &request(Kind::Replace, &["cp-1"]), input)
    };
    nodes.remove(&NodeName::from("cp-1"));
    assert_eq!(
        level_for(PermitPurpose::Resume { request_sent: true }, &nodes),
        Ok(ConfirmLevel::TypeName("cp-1".into()))
    );
    assert!(level_for(PermitPurpose::Resume { request_sent: false }, &nodes).is_err());
}

#[test]
fn only_replace_permit_covers_removals() {
    let (nodes, etcd) = cluster([false, true, true]);
    let input = GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None };
    let target = NodeName::from("cp-1");
    let other_node = NodeName::from("cp-2");
    let permit = |kind| {
        let given = Confirmation::Typed("cp-1".into());
        grant(&policy(), &request(kind, &["cp-1"]), input, given).expect("a permit")
    };

    let changes: [fn(&NodeName) -> Change; 3] = [
        |node| Change::RemoveMember { node: node.clone(), member: 1 },
        |node| Change::DeleteNode(node.clone()),
        |node| Change::Provision { node: node.clone(), program: String::new() },
    ];

    for change in changes {
        assert!(
            permit(Kind::Replace).covers(&change(&target))
                && !permit(Kind::Replace).covers(&change(&other_node))
        );
        assert!(!permit(Kind::Reboot).covers(&change(&target)));
    }
    assert!(!permit(Kind::Replace).covers(&Change::Reboot(target.clone())));
}

fn any_kind() -> impl Strategy<Value = Kind> {
    prop_oneof![
        Just(Kind::Cordon),
        Just(Kind::Uncordon),
        Just(Kind::Drain),
        Just(Kind::Reboot),
        Just(Kind::Snapshot)
    ]
}

fn any_confirmation() -> impl Strategy<Value = Confirmation> {
    prop_oneof![
        Just(Confirmation::Key),
        "(cp-1|worker-1|eu-prod|y|)".prop_map(Confirmation::Typed),
        prop::option::of("(eu-prod|eu-test)").prop_map(|context| Confirmation::Flag { context }),
    ]
}

proptest! {
    #[test]
    fn permit_requires_the_demanded_confirmation(
        kind in any_kind(),
        target in prop::sample::select(vec!["cp-1", "worker-1"]),
        force in any::<bool>(),
        blocked in any::<bool>(),
        read_only in any::<bool>(),
        is_protected in any::<bool>(),
        given in any_confirmation(),
    ) {
        let protected = if is_protected { vec!["eu-*".to_owned()] } else { Vec::new() };
        let policy = Policy { read_only, protected, context: "eu-prod".into() };
        let (nodes, etcd) = cluster([true; 3]);
        let world = GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None };
        let mut ask = request(kind, &[target]);
        ask.drain.force = force;
        ask.blocked = blocked;
        let granted = grant(&policy, &ask, world, given.clone());
        match required_level(&policy, &ask, world) {
            Err(denied) => prop_assert_eq!(granted, Err(denied)),
            Ok(level) => {
                let is_enough = match (&level, &given) {
                    (ConfirmLevel::Key, _) | (ConfirmLevel::TypeName(_), Confirmation::Flag { .. }) => true,
                    (ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name), Confirmation::Typed(text)) => name == text,
                    (ConfirmLevel::TypeContext(name), Confirmation::Flag { context }) => Some(name) == context.as_ref(),
                    (_, Confirmation::Key) => false,
                };
                prop_assert_eq!(granted.is_ok(), is_enough);
            }
        }
    }

    #[test]
    fn denies_reboot_iff_quorum_or_another_control_plane_is_at_risk(
        members in prop::collection::vec((any::<bool>(), prop::bool::weighted(0.2), any::<bool>()), 1..8),
        target in any::<prop::sample::Index>(),
    ) {
        let name = |at: usize| format!("cp-{at}");
        let target = target.index(members.len());
        let table = nodes(members.iter().enumerate().map(|(at, (_, _, ready))| node(&name(at), true, *ready)));
        let view = EtcdView {
            members: members.iter().enumerate().zip(1..)
                .map(|((at, (healthy, learner, _)), id)| member(id, &name(at), *healthy, *learner))
                .collect(),
            ..EtcdView::default()
        };
        // Compute the expected result independently of the code under test.
        let voters = members.iter().filter(|(_, learner, _)| !learner).count();
        let remaining = members.iter().enumerate()
            .filter(|(at, (healthy, learner, _))| *at != target && *healthy && !learner)
            .count();
        let breaks_quorum = 2 * remaining <= voters;
        let is_second = members.iter().enumerate().any(|(at, (_, _, ready))| at != target && !ready);
        let world = GuardInput { cluster: Some(&cluster_state(&table, &view)), lock: None };
        let answer = required_level(&policy(), &request(Kind::Reboot, &[&name(target)]), world);
        prop_assert_eq!(answer.is_err(), breaks_quorum || is_second, "{:?}", answer);
    }
}

#[test]
fn requires_control_plane_name_among_several_nodes() {
    let (nodes, etcd) = cluster([true; 3]);
    let input = GuardInput { cluster: Some(&cluster_state(&nodes, &etcd)), lock: None };
    let level_for = |names: &[&str]| required_level(&Policy::default(), &request(Kind::Cordon, names), input);
    assert_eq!(level_for(&["worker-1", "cp-1"]), Ok(ConfirmLevel::TypeName("cp-1".into())));
    let typed = Confirmation::Typed("worker-1".into());
    assert!(grant(&Policy::default(), &request(Kind::Cordon, &["worker-1", "cp-1"]), input, typed).is_err());
}

#[test]
fn run_without_lock_requires_typing_unlocked() {
    let nodes: Table<NodeRow> = [node("worker-1", false, true)].into_iter().collect();
    let input = GuardInput { cluster: Some(&cluster_state(&nodes, &EtcdView::default())), lock: None };
    let request = Request { lock: LockChoice::Without, ..request(Kind::Reboot, &["worker-1"]) };
    let policy = Policy::default();
    assert_eq!(
        required_level(&policy, &request, input),
        Ok(ConfirmLevel::TypeName("worker-1 unlocked".into()))
    );
    assert!(grant(&policy, &request, input, Confirmation::Typed("worker-1".into())).is_err());
    assert!(grant(&policy, &request, input, Confirmation::Typed("worker-1 unlocked".into())).is_ok());

    let protected = Policy { protected: vec!["prod".into()], context: "prod".into(), ..Policy::default() };
    assert_eq!(
        required_level(&protected, &request, input),
        Ok(ConfirmLevel::TypeContext("prod unlocked".into()))
    );

    let flag = |context: &str| Confirmation::Flag { context: Some(context.into()) };
    assert!(grant(&protected, &request, input, flag("prod")).is_ok());
    assert!(grant(&protected, &request, input, flag("lab")).is_err());
}

#[test]
fn unlock_permit_covers_no_node_changes() {
    let input = GuardInput { cluster: None, lock: Some("ann@desk") };
    let request = request(Kind::Unlock, &["cp-9"]);
    let permit = grant(&Policy::default(), &request, input, Confirmation::Flag { context: None }).unwrap();
    let node = NodeName::from("cp-9");
    assert!(permit.covers(&Change::TakeLock));
    for change in [
        Change::Cordon(node.clone()),
        Change::Uncordon(node.clone()),
        evict(&node),
        Change::Reboot(node.clone()),
    ] {
        assert!(!permit.covers(&change), "{change:?}");
    }
}
