//! Tests for the check rules, and the hand-built inputs that the other test modules share.

mod baseline;
mod etcd;
mod locks;
mod loss;
mod topology;

use super::input::{PermissionCheck, Samples};
use super::*;
use crate::setup::settings::Settings;
use crate::store::checkpoint::{Checkpoint, MemberBefore};
use crate::testing::{node, settings};
use pitstop_domain::cluster::actor::Leader;
use pitstop_domain::cluster::etcd::scheduled::ScheduledBackup;
use pitstop_domain::cluster::etcd::{HashReading, KeyspaceHash};
use pitstop_domain::cluster::host::next_boot::NextBoot;
use pitstop_domain::cluster::host::{HostReadiness, Privilege};
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::{
    ClusterState, EtcdView, FailureKind, HostFacts, HostFinding, LockChoice, MemberHealth, MemberRow,
    MemberStatus, NodeRow, Observation, PodRow, Readiness, Stamp, TableKind,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const NOW: Stamp = Stamp(1_000_000);

fn ready_node(name: &str, role: &str) -> NodeRow {
    NodeRow { heartbeat: Some(NOW), ..node(name, role) }
}

pub(super) fn pod(name: &str, node_name: &str, mirror: bool) -> PodRow {
    let api_version = "apps/v1".into();
    let kind = "DaemonSet".into();
    PodRow {
        node: Some(node_name.into()),
        owner: Some(Owner { api_version, kind, name: "proxy".into(), uid: "u".into() }.into()),
        mirror,
        ..pitstop_domain::cluster::pod::sample("kube-system", name)
    }
    .with_spec(|spec| spec.priority_class = "system-node-critical".into())
}

fn member(id: u64, node_name: &str, term: u64) -> MemberRow {
    let status = MemberStatus {
        at: NOW,
        latency: Duration::from_millis(2),
        version: "3.6.5".into(),
        leader: 1,
        term,
        index: 500,
        applied: 500,
        db_size: 1000,
        db_in_use: 900,
        quota: Some(1_000_000),
        revision: 70,
        errors: Vec::new(),
        downgrading: false,
    };

    MemberRow {
        id,
        name: node_name.into(),
        node: Some(node_name.into()),
        learner: false,
        health: MemberHealth::Healthy,
        status: Some(status),
        lag: Some(0),
        peer_urls: Vec::new(),
    }
}

pub(super) fn etcd_view(term: u64) -> EtcdView {
    let members = vec![member(1, "cp-1", term), member(2, "cp-2", term), member(3, "cp-3", term)];
    EtcdView { at: NOW, cluster_id: Some(7), members, ..EtcdView::default() }
}

const ADDRESSES: [&str; 3] = ["10.0.0.11:6443", "10.0.0.12:6443", "10.0.0.13:6443"];

fn leader(component: &str, renewed: Stamp) -> Leader {
    Leader {
        component: component.into(),
        namespace: "kube-system".into(),
        holder: "cp-1_0123".into(),
        renewed: Some(renewed),
        lasts: Duration::from_secs(15),
    }
}

fn nightly_backup(succeeded: Option<Stamp>) -> ScheduledBackup {
    let kind = "CronJob".into();
    let namespace = "ops".into();
    let name = "nightly".into();
    ScheduledBackup { kind, namespace, name, succeeded, ..ScheduledBackup::default() }
}

fn settings_with_backup_age() -> Settings {
    let mut settings = settings();
    settings.backup.max_age = Some(Duration::from_hours(25));
    settings
}

/// Builds the input before a reboot of cp-2, in which every check passes.
pub(super) fn healthy_input() -> GateInput {
    let rows = [("cp-1", 11), ("cp-2", 12), ("cp-3", 13)].map(|(name, octet)| NodeRow {
        address: Some(format!("10.0.0.{octet}")),
        ..ready_node(name, "control-plane")
    });
    let api_servers =
        rows.iter().map(|row| pod(&format!("kube-apiserver-{}", row.name), row.name.as_str(), true));
    let pods = api_servers.chain([pod("proxy-1", "worker-1", false)]);

    let nodes = rows.iter().cloned().chain([ready_node("worker-1", "worker")]);
    let purpose = CheckPurpose::Before { run: None, is_locked: false, lock: LockChoice::Take, outage: false };
    GateInput {
        at: NOW,
        node: Some("cp-2".into()),
        endpoints: Ok(ADDRESSES.map(|address| (address.to_owned(), Ok(Duration::from_millis(3)))).to_vec()),
        service_addresses: Ok(ADDRESSES.map(str::to_owned).to_vec()),
        leaders: Ok(["kube-controller-manager", "kube-scheduler"].map(|name| leader(name, NOW)).to_vec()),
        daemons: Ok(Vec::new()),
        dns: Ok(Some((2, 2))),
        flaps: Some(Ok(BTreeMap::new())),
        backups: Ok(vec![nightly_backup(Some(NOW))]),
        etcd: Some(Samples { first: Ok(etcd_view(4)), second: Ok(etcd_view(4)) }),
        quorum_read: Some(Ok(Duration::from_millis(1))),
        host: Some(Ok(HostFacts {
            at: NOW,
            boot_id: "boot-1".into(),
            machine_id: "machine-1".into(),
            uptime: Duration::from_hours(1),
            kernel: String::new(),
            os: String::new(),
        })),
        readiness: Some(Ok(HostReadiness {
            at: NOW,
            next_boot: Ok(NextBoot::default()),
            privilege: Privilege::Root,
            findings: Vec::new(),
        })),
        permissions: vec![PermissionCheck { permission: "patch nodes".into(), result: Ok(None) }],
        ..GateInput::new(purpose, &settings_with_backup_age(), ClusterState::from_rows(nodes, pods, []), NOW)
    }
}

/// Builds a healthy input after the reboot of cp-2.
pub(super) fn rebooted_input(checkpoint: Checkpoint) -> GateInput {
    let mut input = healthy_input();
    set_node(&mut input, "cp-2", |row| row.boot_id = "boot-2".into());
    if let Some(Ok(facts)) = &mut input.host {
        facts.boot_id = "boot-2".into();
    }
    input.purpose =
        CheckPurpose::Return { checkpoint: Box::new(checkpoint), steady: None, concurrent: BTreeSet::new() };
    let reading = |member: &str| HashReading { member: member.into(), hash: 9, compacted: 1 };
    input.hash =
        Some(Ok(vec![KeyspaceHash { revision: 70, readings: vec![reading("cp-1"), reading("cp-2")] }]));
    input
}

pub(super) fn initial_checkpoint() -> Checkpoint {
    let mut checkpoint = Checkpoint::default();
    checkpoint
        .nodes_before
        .insert("cp-2".into(), pitstop_domain::cluster::node::baseline::NodeBaseline::default());
    checkpoint.boot.boot_before = Some("boot-1".into());
    checkpoint.etcd.member_before =
        Some(MemberBefore { id: 2, cluster_id: Some(7), index: 480, revision: 7, cluster: String::new() });
    checkpoint
}

pub(super) fn set_node(input: &mut GateInput, name: &str, change: impl FnOnce(&mut NodeRow)) {
    change(input.cluster.nodes.get_mut(&name.into()).unwrap());
}

/// Modifies the input's pods, which `change` receives sorted by name.
pub(super) fn set_pods(input: &mut GateInput, change: impl FnOnce(&mut Vec<PodRow>)) {
    let mut pods: Vec<PodRow> = input.cluster.pods().all().cloned().collect();
    change(&mut pods);
    input.cluster.set_pods(pods.into_iter().collect());
}

pub(super) fn mark_unreadable(input: &mut GateInput, table: TableKind) {
    input.cluster.observe(Observation::TableFailure(table, Some(unreachable_failure())));
}

pub(super) fn unreachable_failure() -> Failure {
    Failure::new(FailureKind::Unreachable, "no response")
}

/// Asserts that exactly one check did not pass, and returns its name, verdict and evidence.
pub(super) fn only_failed_gate(input: &GateInput) -> (String, Verdict, String) {
    let gates = evaluate_checks(input);
    let failed = failed_gates(&gates);
    assert_eq!(failed.len(), 1, "{failed:#?}");
    (failed[0].name.to_string(), failed[0].verdict.clone(), failed[0].evidence.clone())
}

/// Turns the input for a node's return into that for the final check, which covers the other nodes.
pub(super) fn at_final_check(input: GateInput) -> GateInput {
    let CheckPurpose::Return { checkpoint, concurrent, .. } = input.purpose.clone() else {
        panic!("a return")
    };
    GateInput { purpose: CheckPurpose::Settle { checkpoint, concurrent }, ..input }
}

pub(super) fn assert_fails(input: &GateInput, name: &str, expected: &str) {
    let (failed, verdict, evidence) = only_failed_gate(input);
    assert_eq!((failed.as_str(), verdict), (name, Verdict::Failed), "{evidence}");
    assert!(evidence.contains(expected), "{evidence}");
}

#[test]
fn stale_heartbeat_of_unreachable_host_has_one_age_and_no_kubelet_hint() {
    let mut input = GateInput { host: Some(Err(unreachable_failure())), ..healthy_input() };
    set_node(&mut input, "cp-2", |row| row.heartbeat = Some(Stamp(NOW.0 - 98_000)));
    let gates = evaluate_checks(&input);
    let line = gates.iter().find(|gate| gate.name == "node").unwrap().offenders[0].line(NOW);
    assert!(
        line.contains(" old | hint: cp-2 is unreachable over SSH; check its power and network"),
        "{line}"
    );
}

#[test]
fn healthy_cluster_passes_all_checks() {
    for input in [healthy_input(), rebooted_input(initial_checkpoint())] {
        let gates = evaluate_checks(&input);
        let is_fine = |gate: &Gate| gate.verdict == Verdict::Passed || gate.name == "network";
        assert!(gates.iter().all(is_fine), "{gates:#?}");
    }
    let gates = evaluate_checks(&GateInput { node: None, purpose: CheckPurpose::Check, ..healthy_input() });
    assert!(failed_gates(&gates).is_empty(), "{gates:#?}");
}

#[test]
fn reboot_runs_expected_checks() {
    let names = |input: &GateInput| {
        let gates: Vec<String> = evaluate_checks(input).into_iter().map(|gate| gate.name.into()).collect();
        gates.join(" ")
    };
    assert_eq!(
        names(&healthy_input()),
        "api api-endpoints leaders permissions locks node control-planes static-pods host-identity host-ready \
         next-boot etcd-quorum etcd-healthy etcd-read etcd-backup"
    );
    assert_eq!(
        names(&rebooted_input(initial_checkpoint())),
        "api api-endpoints leaders node boot-id control-planes workers steady node-restored static-pods critical-pods \
         network dns etcd-member etcd-healthy etcd-read etcd-hash"
    );
}

#[test]
fn unavailable_sources_make_checks_unknown() {
    let mut unavailable = GateInput {
        cluster: ClusterState::default(),
        endpoints: Err(unreachable_failure()),
        backups: Err(unreachable_failure()),
        etcd: Some(Samples { first: Err(unreachable_failure()), second: Err(unreachable_failure()) }),
        quorum_read: None,
        host: None,
        readiness: Some(Err(unreachable_failure())),
        permissions: vec![PermissionCheck { permission: "x".into(), result: Err(unreachable_failure()) }],
        ..healthy_input()
    };

    for table in [TableKind::Nodes, TableKind::Pods, TableKind::Lock] {
        mark_unreadable(&mut unavailable, table);
    }

    let mut gates = evaluate_checks(&unavailable);
    // host-ready alone refuses a host that cannot be read.
    gates.retain(|gate| gate.name != "next-boot" || gate.verdict != Verdict::NotApplicable);
    assert!(gates.iter().all(|gate| gate.verdict == Verdict::Unknown), "{gates:#?}");
    assert_eq!(failed_gates(&gates).len(), gates.len());
}

#[test]
fn unreachable_api_server_passes_but_unready_one_fails() {
    let mut input = healthy_input();
    let endpoints = input.endpoints.as_mut().unwrap();
    endpoints[1].1 = Err(unreachable_failure());
    let gates = evaluate_checks(&input);
    assert!(failed_gates(&gates).is_empty(), "its kubelet reports it as Ready");
    assert!(gates[0].evidence.contains("unreachable from here"), "{}", gates[0].evidence);
    let failure = Failure::new(FailureKind::Refused, "etcd check failed");
    input.endpoints.as_mut().unwrap()[2].1 = Err(failure);
    assert_fails(&input, "api", "10.0.0.13:6443 is not ready: etcd check failed");
}

#[test]
fn other_control_planes_must_be_ready_with_fresh_heartbeat() {
    let mut down = healthy_input();
    set_node(&mut down, "cp-3", |row| row.readiness = Readiness::Unknown);
    assert_fails(&down, "control-planes", "cp-3 is not reporting status");
    let mut stale = healthy_input();
    set_node(&mut stale, "cp-3", |row| row.heartbeat = Some(Stamp(NOW.0 - 41_000)));
    assert_fails(&stale, "control-planes", "cp-3 is Ready, but its last heartbeat is 41s old");
    let mut fine = healthy_input();
    set_node(&mut fine, "cp-3", |row| row.heartbeat = Some(Stamp(NOW.0 - 39_000)));
    assert!(failed_gates(&evaluate_checks(&fine)).is_empty());
}

#[test]
fn local_clock_skew_does_not_make_nodes_stale() {
    let ahead = GateInput { at: NOW.plus(Duration::from_hours(1)), ..healthy_input() };
    assert!(failed_gates(&evaluate_checks(&ahead)).is_empty());
}

#[test]
fn detects_host_that_is_not_the_node() {
    let mut input = healthy_input();
    if let Some(Ok(facts)) = &mut input.host {
        facts.boot_id = "boot-9".into();
    }
    assert_fails(&input, "host-identity", "the host reports boot ID boot-9, but the node reports boot-1");
}

#[test]
fn blocking_host_finding_fails_check() {
    let mut input = healthy_input();
    let finding = |blocks| HostFinding { check: "kexec".into(), blocks, text: "a kernel is loaded".into() };
    let readiness = |blocks| HostReadiness {
        at: NOW,
        next_boot: Ok(NextBoot::default()),
        privilege: Privilege::Root,
        findings: vec![finding(blocks)],
    };
    input.readiness = Some(Ok(readiness(false)));
    assert!(failed_gates(&evaluate_checks(&input)).is_empty());
    input.readiness = Some(Ok(readiness(true)));
    assert_fails(&input, "host-ready", "a kernel is loaded");
}

#[test]
fn reports_missing_permission() {
    for (permission, reason, expected) in [
        (
            "create pods/eviction",
            "no permission to create pods/eviction",
            "create pods/eviction is not allowed",
        ),
        (
            "patch leases",
            "no permission to patch leases.coordination.k8s.io in namespace ops: no rule",
            "patch leases is not allowed in namespace ops: no rule",
        ),
    ] {
        let check = PermissionCheck { permission: permission.into(), result: Ok(Some(reason.to_owned())) };
        let input = GateInput { permissions: vec![check], ..healthy_input() };
        assert_fails(&input, "permissions", expected);
    }
}

#[test]
fn static_pods_must_be_ready_on_every_control_plane() {
    let mut down = healthy_input();
    set_pods(&mut down, |pods| pods[0].has_ready_condition = false);
    set_pods(&mut down, |pods| pods[0].waiting = Some("CrashLoopBackOff".into()));
    assert_fails(&down, "static-pods", "kube-apiserver-cp-1 is not Ready (CrashLoopBackOff)");
    let mut missing = healthy_input();
    set_pods(&mut missing, |pods| drop(pods.remove(2)));
    assert_fails(&missing, "static-pods", "kube-apiserver is missing on cp-3");
    let mut none = healthy_input();
    set_pods(&mut none, Vec::clear);
    assert!(failed_gates(&evaluate_checks(&none)).is_empty(), "a distribution without static pods");
}

#[test]
fn ignores_critical_pods_that_already_failed() {
    let with_failing_pod = |checkpoint| {
        let mut input = rebooted_input(checkpoint);
        set_pods(&mut input, |pods| pods[3].has_ready_condition = false);
        at_final_check(input)
    };
    assert_fails(
        &with_failing_pod(initial_checkpoint()),
        "critical-pods",
        "kube-system/proxy-1 is not Ready",
    );

    let baseline = build_baseline(&with_failing_pod(initial_checkpoint()));
    assert!(
        failed_gates(&evaluate_checks(&with_failing_pod(Checkpoint { baseline, ..initial_checkpoint() })))
            .is_empty()
    );
}

#[test]
fn return_requires_new_boot_id() {
    let mut same = rebooted_input(initial_checkpoint());
    set_node(&mut same, "cp-2", |row| row.boot_id = "boot-1".into());
    assert_fails(&same, "boot-id", "the node still reports boot ID boot-1");
}

#[test]
fn final_check_evaluates_target_node() {
    let mut input = healthy_input();
    input.purpose =
        CheckPurpose::Settle { checkpoint: Box::new(initial_checkpoint()), concurrent: BTreeSet::new() };
    assert!(failed_gates(&evaluate_checks(&input)).is_empty());
    set_node(&mut input, "cp-2", |row| row.readiness = Readiness::NotReady);
    assert_fails(&input, "node", "cp-2 is not Ready");
}

#[test]
fn uncertain_privilege_makes_host_check_unknown() {
    let with_readiness = |privilege, findings| GateInput {
        readiness: Some(Ok(HostReadiness {
            at: NOW,
            next_boot: Ok(NextBoot::default()),
            privilege,
            findings,
        })),
        ..healthy_input()
    };

    let doubtful = || Privilege::Doubtful("a password is required".into());
    let (name, verdict, evidence) = only_failed_gate(&with_readiness(doubtful(), Vec::new()));
    assert_eq!((name.as_str(), verdict), ("host-ready", Verdict::Unknown));
    assert!(evidence.contains("a password is required") && !evidence.contains("allows"), "{evidence}");

    let finding = HostFinding { check: "inhibitor".into(), blocks: true, text: "inhibited".into() };
    assert_fails(&with_readiness(doubtful(), vec![finding]), "host-ready", "inhibited");
    for privilege in [Privilege::Root, Privilege::Sudo, Privilege::RebootOnly] {
        assert!(failed_gates(&evaluate_checks(&with_readiness(privilege, Vec::new()))).is_empty());
    }
}

#[test]
fn unreadable_leases_make_node_checks_unknown() {
    let mut input = healthy_input();
    mark_unreadable(&mut input, TableKind::Heartbeats);
    set_node(&mut input, "cp-3", |row| row.heartbeat = Some(Stamp(NOW.0 - 200_000)));

    let gates = evaluate_checks(&input);
    for name in ["node", "control-planes"] {
        let gate = gates.iter().find(|gate| gate.name == name).unwrap();
        assert_eq!(gate.verdict, Verdict::Unknown);
        assert!(gate.evidence.starts_with("cannot read node leases: "), "{}", gate.evidence);
    }
    set_node(&mut input, "cp-3", |row| row.readiness = Readiness::NotReady);

    let gates = evaluate_checks(&input);
    let gate = gates.iter().find(|gate| gate.name == "control-planes").unwrap();
    assert_eq!(gate.verdict, Verdict::Failed);
    assert_eq!(gate.evidence, "cp-3 is not Ready");
}

#[test]
fn compares_backup_age_with_configured_maximum() {
    let backup = nightly_backup;
    let hours = |n: u64| Duration::from_hours(n);
    let backup_gate = |backups, max_age| {
        let mut input = healthy_input();
        input.clock = Stamp(0).plus(hours(100));
        input.backups = backups;
        input.settings.backup.max_age = max_age;
        evaluate_checks(&input).into_iter().find(|gate| gate.name == "etcd-backup").unwrap()
    };

    let at = |n: u64| Some(Stamp(0).plus(hours(n)));
    let forbidden = Err(Failure::new(FailureKind::Forbidden, "may not list jobs"));
    let assert_verdict = |backups, max_age, verdict: &Verdict, expected: &str| {
        let gate = backup_gate(backups, max_age);
        let actual = format!("{} {:?}", gate.evidence, gate.offenders);
        assert!(gate.verdict == *verdict && actual.contains(expected), "{:?} {actual}", gate.verdict);
    };

    let limit = Some(hours(25));
    assert_verdict(
        Ok(vec![backup(at(80)), backup(None)]),
        limit,
        &Verdict::Passed,
        "ops/nightly succeeded 20h ago",
    );
    assert_verdict(Ok(vec![backup(at(70))]), limit, &Verdict::Failed, "succeeded 30h ago");
    assert_verdict(Ok(vec![backup(None)]), limit, &Verdict::Failed, "has no successful run");

    let manual_command = "kubectl -n ops create job --from=cronjob/nightly nightly-manual";
    assert_verdict(Ok(vec![backup(None)]), limit, &Verdict::Failed, manual_command);
    assert_verdict(Ok(Vec::new()), limit, &Verdict::Failed, "no known backup Job or CronJob");
    assert_verdict(forbidden.clone(), limit, &Verdict::Unknown, "may not list jobs");
    assert_verdict(forbidden, None, &Verdict::NotApplicable, "cannot read scheduled backups");
    assert_verdict(
        Ok(vec![backup(at(70))]),
        None,
        &Verdict::NotApplicable,
        "no maximum age is set; ops/nightly succeeded",
    );
    assert_verdict(Ok(Vec::new()), None, &Verdict::NotApplicable, "no backup Job or CronJob found");
}
