//! Gives each condition of the guards a case in which it alone decides.

use super::*;
use crate::run::progress::RunCommand;

fn healthy() -> ClusterState {
    let (nodes, etcd) = cluster([true; 3]);
    cluster_state(&nodes, &etcd)
}

fn request(kind: Kind, nodes: &[&str]) -> Request {
    let roll = (kind == Kind::Roll).then(Box::default);
    Request { roll, ..Request::new(kind, nodes.iter().map(|name| (*name).into()).collect()) }
}

fn level(request: &Request, cluster: &ClusterState) -> Option<ConfirmLevel> {
    required_level(&Policy::default(), request, GuardInput::from_cluster(cluster)).ok()
}

fn permit(request: &Request) -> Permit {
    let flag = Confirmation::Flag { context: None };
    grant(&Policy::default(), request, GuardInput::from_cluster(&healthy()), flag).unwrap()
}

#[test]
fn each_forceful_flag_needs_a_typed_name() {
    let flags: [fn(&mut Request); 5] = [
        |it| it.drain.force = true,
        |it| it.drain.delete_emptydir_data = true,
        |it| it.drain.disable_eviction = true,
        |it| it.drain.grace_period = 0,
        |it| it.blocked = true,
    ];
    for (index, set) in flags.into_iter().enumerate() {
        let [mut drain, mut cordon] = [Kind::Drain, Kind::Cordon].map(|kind| request(kind, &["worker-1"]));
        assert_eq!(level(&drain, &healthy()), Some(ConfirmLevel::Key));
        set(&mut drain);
        set(&mut cordon);
        assert_eq!(level(&drain, &healthy()), Some(ConfirmLevel::TypeName("worker-1".into())), "{index}");
        assert_eq!(level(&cordon, &healthy()), Some(ConfirmLevel::Key), "{index}");
    }
}

#[test]
fn drain_is_skipped_only_for_the_reboot_of_a_worker_or_of_the_only_node() {
    let single = ClusterState::from_nodes([node("cp-1", true, true)]);
    for (cluster, kind, name, is_allowed) in [
        (&healthy(), Kind::Reboot, "worker-1", true),
        (&healthy(), Kind::Reboot, "cp-1", false),
        (&healthy(), Kind::Roll, "worker-1", false),
        (&single, Kind::Reboot, "cp-1", true),
        (&single, Kind::Roll, "cp-1", true),
        (&single, Kind::Drain, "cp-1", false),
    ] {
        let mut request = Request { outage: true, ..request(kind, &[name]) };
        request.drain.skip = true;
        assert_eq!(level(&request, cluster).is_some(), is_allowed, "{kind} of {name}");
    }
}

#[test]
fn node_is_the_api_endpoint_only_if_it_has_every_address() {
    let mut first = node("cp-1", true, true);
    (first.address, first.addresses) = (Some("10.0.0.1".into()), vec!["192.0.2.1".into()]);
    let rows = nodes([first, node("cp-2", true, true), node("cp-3", true, true)]);
    for (hosts, is_endpoint) in [
        (&["cp-1"][..], true),
        (&["10.0.0.1"], true),
        (&["192.0.2.1"], true),
        (&["10.0.0.1", "10.0.0.2"], false),
        (&[], false),
    ] {
        let mut cluster = cluster_state(&rows, &cluster([true; 3]).1);
        cluster.control_plane_endpoint = hosts.iter().map(|host| (*host).to_owned()).collect();
        let reboot = request(Kind::Reboot, &["cp-1"]);
        assert_eq!(level(&reboot, &cluster).is_none(), is_endpoint, "{hosts:?}");

        let accepted = level(&Request { outage: true, ..reboot }, &cluster).unwrap();
        assert_eq!(matches!(accepted, ConfirmLevel::TypeContext(_)), is_endpoint, "{hosts:?}");
    }
}

#[test]
fn power_is_cut_without_the_reboots_checks_only_if_the_node_and_its_member_are_down() {
    // cp-2 is down, so a reboot of cp-1 would lose quorum.
    for (is_ready, is_member_up, is_allowed) in
        [(false, false, true), (true, false, false), (false, true, false)]
    {
        let cluster =
            cluster_state(&cluster([is_ready, false, true]).0, &cluster([is_member_up, false, true]).1);
        let found = level(&request(Kind::PowerCycle, &["cp-1"]), &cluster);
        assert_eq!(found.is_some(), is_allowed, "{is_ready} {is_member_up}");
    }
}

#[test]
fn undo_needs_neither_the_lock_nor_the_node() {
    let cluster = healthy();
    let locked = GuardInput { lock: Some("bob"), ..GuardInput::from_cluster(&cluster) };
    for (input, name) in [(locked, "worker-1"), (GuardInput::from_cluster(&cluster), "deleted")] {
        let level = |purpose| {
            required_level_for(purpose, &Policy::default(), &request(Kind::Reboot, &[name]), input).ok()
        };
        assert_eq!(level(PermitPurpose::Undo), Some(ConfirmLevel::Key));
        assert_eq!(level(PermitPurpose::Resume { request_sent: true }), None, "{name}");
    }
}

#[test]
fn roll_passes_its_permit_only_to_drains_of_its_own_nodes() {
    let roll = permit(&request(Kind::Roll, &["cp-1", "worker-1"]));
    let reboot = permit(&request(Kind::Reboot, &["worker-1"]));
    for (permit, kind, name, is_granted) in [
        (&roll, Kind::Reboot, "worker-1", true),
        (&roll, Kind::Reboot, "cp-2", false),
        (&roll, Kind::Roll, "worker-1", false),
        (&roll, Kind::PowerOff, "worker-1", false),
        (&reboot, Kind::Reboot, "worker-1", false),
    ] {
        assert_eq!(permit.for_node_run(kind, &name.into()).is_ok(), is_granted, "{kind} of {name}");
    }

    let selects =
        |kind, nodes| roll.for_selection(&request(kind, nodes), GuardInput::from_cluster(&healthy())).is_ok();
    assert!(selects(Kind::Roll, &["cp-1"]));
    assert!(!selects(Kind::Roll, &["cp-1", "cp-2"]) && !selects(Kind::Reboot, &["cp-1"]));
}

#[test]
fn only_a_drain_with_surge_may_start_successors_but_any_drain_restores_a_count() {
    let owner = ObjectKey {
        api_version: "apps/v1".into(),
        kind: "Deployment".into(),
        namespace: "shop".into(),
        name: "web".into(),
        uid: "u".into(),
    };
    let raise =
        TemporaryChange::OwnerScaled { owner: owner.clone(), before: 1, ours: 2, trace: Box::default() };
    let restart =
        TemporaryChange::Restarting { owner, before: None, ours: String::new(), trace: Box::default() };
    let changes = [
        Change::Borrow(raise.clone()),
        Change::Borrow(restart.clone()),
        Change::Return(raise),
        Change::Return(restart),
        relax(&BudgetKey { namespace: "shop".into(), name: "web".into() }),
    ];

    for (kind, surge, expected) in [
        (Kind::Drain, true, [true, true, true, true, false]),
        (Kind::Drain, false, [false, false, true, false, false]),
        (Kind::Cordon, true, [false; 5]),
    ] {
        let mut request = request(kind, &["worker-1"]);
        request.drain.surge = surge;
        assert_eq!(
            changes.each_ref().map(|change| permit(&request).covers(change)),
            expected,
            "{kind} {surge}"
        );
    }
}

#[test]
fn command_to_a_job_names_a_protected_context_unless_it_only_pauses() {
    let open = Policy { context: "prod".into(), ..Policy::default() };
    let protected = Policy { protected: vec!["prod".into()], ..open.clone() };
    let read_only = Policy { read_only: true, ..open.clone() };
    for (policy, command, typed, is_granted) in [
        (&open, RunCommand::Automatic, "", true),
        (&read_only, RunCommand::Pause, "prod", false),
        (&protected, RunCommand::Pause, "", true),
        (&protected, RunCommand::Automatic, "prod", true),
        (&protected, RunCommand::Automatic, "other", false),
    ] {
        let permit = grant_control(policy, &command, Confirmation::Typed(typed.to_owned()));
        assert_eq!(permit.is_ok(), is_granted, "{policy:?} {command:?} {typed}");
    }
}
