//! Tests for the check rules, and the hand-built inputs that the other test modules share.

use super::scene::{RightAsked, Samples};
use super::*;
use crate::domain::actor::Leader;
use crate::domain::cluster::ClusterState;
use crate::domain::etcd::scheduled::ScheduledBackup;
use crate::domain::etcd::{EtcdView, HashReading, KeyspaceHash, MemberHealth, MemberRow, MemberStatus};
use crate::domain::feed::{KeptTable, Observation};
use crate::domain::host::{HostFacts, HostFinding, HostReadiness, Privilege};
use crate::domain::lock::{LeaseRow, LockChoice};
use crate::domain::node::{NodeRow, Readiness};
use crate::domain::pod::{Owner, PodRow};
use crate::domain::report::FailureKind;
use crate::domain::time::Stamp;
use crate::engine::checkpoint::{Checkpoint, MemberBefore};
use crate::engine::settings::Settings;
use crate::engine::testing::{node, settings};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const NOW: Stamp = Stamp(1_000_000);

fn ready(name: &str, role: &str) -> NodeRow {
    NodeRow { heartbeat: Some(NOW), ..node(name, role) }
}

pub(super) fn pod(name: &str, on: &str, mirror: bool) -> PodRow {
    let (api_version, kind) = ("apps/v1".into(), "DaemonSet".into());
    PodRow {
        node: Some(on.into()),
        owner: Some(Owner { api_version, kind, name: "proxy".into(), uid: "u".into() }.into()),
        mirror,
        priority_class: "system-node-critical".into(),
        ..crate::domain::pod::sample("kube-system", name)
    }
}

fn member(id: u64, on: &str, term: u64) -> MemberRow {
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
        name: on.into(),
        node: Some(on.into()),
        learner: false,
        health: MemberHealth::Healthy,
        status: Some(status),
        lag: Some(0),
        peer_urls: Vec::new(),
    }
}

pub(super) fn view(term: u64) -> EtcdView {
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

fn nightly(succeeded: Option<Stamp>) -> ScheduledBackup {
    let (kind, namespace, name) = ("CronJob".into(), "ops".into(), "nightly".into());
    ScheduledBackup { kind, namespace, name, succeeded, ..ScheduledBackup::default() }
}

fn demanding() -> Settings {
    let mut settings = settings();
    settings.backup.max_age = Some(Duration::from_hours(25));
    settings
}

/// Builds the input before a reboot of cp-2, in which every check passes.
pub(super) fn scene() -> GateInput {
    let rows = [("cp-1", 11), ("cp-2", 12), ("cp-3", 13)]
        .map(|(name, at)| NodeRow { address: Some(format!("10.0.0.{at}")), ..ready(name, "control-plane") });
    let masters =
        rows.iter().map(|row| pod(&format!("kube-apiserver-{}", row.name), row.name.as_str(), true));
    let pods = masters.chain([pod("proxy-1", "worker-1", false)]);
    let nodes = rows.iter().cloned().chain([ready("worker-1", "worker")]);
    GateInput {
        purpose: ReadingPurpose::Before {
            run: None,
            is_locked: false,
            lock: LockChoice::Take,
            outage: false,
        },
        at: NOW,
        node: Some("cp-2".into()),
        is_master: true,
        excused: BTreeSet::new(),
        of_run: BTreeSet::new(),
        settings: demanding(),
        cluster: ClusterState::of(nodes, pods, []),
        clock: NOW,
        endpoints: Ok(ADDRESSES.map(|address| (address.to_owned(), Ok(Duration::from_millis(3)))).to_vec()),
        listed: Ok(ADDRESSES.map(str::to_owned).to_vec()),
        leaders: Ok(["kube-controller-manager", "kube-scheduler"].map(|name| leader(name, NOW)).to_vec()),
        daemons: Ok(Vec::new()),
        dns: Ok(Some((2, 2))),
        actors: Vec::new(),
        sizes: Vec::new(),
        flaps: Some(Ok(BTreeMap::new())),
        backups: Ok(vec![nightly(Some(NOW))]),
        etcd: Some(Samples { first: Ok(view(4)), second: Ok(view(4)) }),
        other_store: None,
        etcdctl: None,
        quorum_read: Some(Ok(Duration::from_millis(1))),
        hash: None,
        host: Some(Ok(HostFacts {
            at: NOW,
            boot_id: "boot-1".into(),
            machine_id: "machine-1".into(),
            uptime: Duration::from_hours(1),
            kernel: String::new(),
            os: String::new(),
        })),
        readiness: Some(Ok(HostReadiness { at: NOW, privilege: Privilege::Root, findings: Vec::new() })),
        loss: None,
        rights: vec![RightAsked { what: "patch nodes".into(), answer: Ok(None) }],
    }
}

/// Builds a healthy input after the reboot of cp-2.
pub(super) fn back(checkpoint: Checkpoint) -> GateInput {
    let mut scene = scene();
    set(&mut scene, "cp-2", |row| row.boot_id = "boot-2".into());
    if let Some(Ok(facts)) = &mut scene.host {
        facts.boot_id = "boot-2".into();
    }
    scene.purpose =
        ReadingPurpose::Return { checkpoint: Box::new(checkpoint), steady: None, beside: BTreeSet::new() };
    let says = |member: &str| HashReading { member: member.into(), hash: 9, compacted: 1 };
    scene.hash = Some(Ok(vec![KeyspaceHash { revision: 70, readings: vec![says("cp-1"), says("cp-2")] }]));
    scene
}

pub(super) fn before() -> Checkpoint {
    Checkpoint {
        boot_before: Some("boot-1".into()),
        member_before: Some(MemberBefore {
            id: 2,
            cluster_id: Some(7),
            index: 480,
            revision: 7,
            cluster: String::new(),
        }),
        ..Checkpoint::default()
    }
}

pub(super) fn set(scene: &mut GateInput, name: &str, change: impl FnOnce(&mut NodeRow)) {
    change(scene.cluster.nodes.get_mut(&name.into()).unwrap());
}

/// Modifies the input's pods, which `change` receives sorted by name.
pub(super) fn set_pods(scene: &mut GateInput, change: impl FnOnce(&mut Vec<PodRow>)) {
    let mut pods: Vec<PodRow> = scene.cluster.pods().all().cloned().collect();
    change(&mut pods);
    scene.cluster.put_pods(pods.into_iter().collect());
}

pub(super) fn unread(scene: &mut GateInput, kept: KeptTable) {
    scene.cluster.see(Observation::Trouble(kept, Some(gone())));
}

pub(super) fn gone() -> Report {
    Report::new(FailureKind::Unreachable, "no answer")
}

/// Asserts that exactly one check did not pass, and returns its name, verdict and evidence.
pub(super) fn only_closed(scene: &GateInput) -> (String, Verdict, String) {
    let gates = judge(scene);
    let closed = closed(&gates);
    assert_eq!(closed.len(), 1, "{closed:#?}");
    (closed[0].name.to_string(), closed[0].verdict.clone(), closed[0].evidence.clone())
}

pub(super) fn fails(scene: &GateInput, name: &str, words: &str) {
    let (closed, verdict, evidence) = only_closed(scene);
    assert_eq!((closed.as_str(), verdict), (name, Verdict::Failed), "{evidence}");
    assert!(evidence.contains(words), "{evidence}");
}

#[test]
fn a_healthy_cluster_passes_every_gate() {
    for scene in [scene(), back(before())] {
        let gates = judge(&scene);
        let is_fine = |gate: &Gate| gate.verdict == Verdict::Passed || gate.name == "network";
        assert!(gates.iter().all(is_fine), "{gates:#?}");
    }
    let gates = judge(&GateInput { node: None, purpose: ReadingPurpose::Check, ..scene() });
    assert!(closed(&gates).is_empty(), "{gates:#?}");
}

#[test]
fn a_reboot_asks_for_these_gates() {
    let names = |scene: &GateInput| {
        let gates: Vec<String> = judge(scene).into_iter().map(|gate| gate.name.into()).collect();
        gates.join(" ")
    };
    assert_eq!(
        names(&scene()),
        "api api-endpoints leaders permissions locks node control-planes static-pods host-identity host-ready \
         etcd-quorum etcd-healthy etcd-read etcd-backup"
    );
    assert_eq!(
        names(&back(before())),
        "api api-endpoints leaders node boot-id control-planes workers steady static-pods critical-pods network dns \
         etcd-member etcd-healthy etcd-read etcd-hash"
    );
}

#[test]
fn what_does_not_answer_is_not_passed() {
    let mut silent = GateInput {
        cluster: ClusterState::default(),
        endpoints: Err(gone()),
        backups: Err(gone()),
        etcd: Some(Samples { first: Err(gone()), second: Err(gone()) }),
        quorum_read: None,
        host: None,
        readiness: Some(Err(gone())),
        rights: vec![RightAsked { what: "x".into(), answer: Err(gone()) }],
        ..scene()
    };
    for kept in [KeptTable::Nodes, KeptTable::Pods, KeptTable::Lock] {
        unread(&mut silent, kept);
    }
    let gates = judge(&silent);
    assert!(gates.iter().all(|gate| gate.verdict == Verdict::Unknown), "{gates:#?}");
    assert_eq!(closed(&gates).len(), gates.len());
}

#[test]
fn an_unreachable_api_server_is_no_broken_one_but_an_unready_one_is() {
    let mut scene = scene();
    let endpoints = scene.endpoints.as_mut().unwrap();
    endpoints[1].1 = Err(gone());
    let gates = judge(&scene);
    assert!(closed(&gates).is_empty(), "its kubelet vouches for it");
    assert!(gates[0].evidence.contains("not reachable from here"), "{}", gates[0].evidence);
    let report = Report::new(FailureKind::Refused, "etcd check failed");
    scene.endpoints.as_mut().unwrap()[2].1 = Err(report);
    fails(&scene, "api", "10.0.0.13:6443 is not ready: etcd check failed");
}

#[test]
fn other_control_planes_must_be_ready_and_alive() {
    let mut away = scene();
    set(&mut away, "cp-3", |row| row.readiness = Readiness::Unknown);
    fails(&away, "control-planes", "cp-3 does not report");
    let mut stale = scene();
    set(&mut stale, "cp-3", |row| row.heartbeat = Some(Stamp(NOW.0 - 41_000)));
    fails(&stale, "control-planes", "cp-3 is Ready, but its last heartbeat is 41s old");
    let mut fine = scene();
    set(&mut fine, "cp-3", |row| row.heartbeat = Some(Stamp(NOW.0 - 39_000)));
    assert!(closed(&judge(&fine)).is_empty());
}

#[test]
fn a_clock_that_is_off_here_makes_nothing_stale() {
    let ahead = GateInput { at: NOW.plus(Duration::from_hours(1)), ..scene() };
    assert!(closed(&judge(&ahead)).is_empty());
}

#[test]
fn another_host_than_the_node_is_noticed() {
    let mut scene = scene();
    if let Some(Ok(facts)) = &mut scene.host {
        facts.boot_id = "boot-9".into();
    }
    fails(&scene, "host-identity", "the host says boot boot-9, the node says boot-1");
}

#[test]
fn what_speaks_against_a_reboot_on_the_host_closes_its_gate() {
    let mut scene = scene();
    let finding = |blocks| HostFinding { check: "kexec".into(), blocks, text: "a kernel is loaded".into() };
    let readiness =
        |blocks| HostReadiness { at: NOW, privilege: Privilege::Root, findings: vec![finding(blocks)] };
    scene.readiness = Some(Ok(readiness(false)));
    assert!(closed(&judge(&scene)).is_empty());
    scene.readiness = Some(Ok(readiness(true)));
    fails(&scene, "host-ready", "a kernel is loaded");
}

#[test]
fn locks_of_others_close_the_gate_and_our_own_does_not() {
    let lease = LeaseRow {
        holder: "bob@laptop".into(),
        run: Some("r9".into()),
        step: Some("drain".into()),
        node: None,
        since: None,
        renewed: Some(NOW),
        lasts: Duration::from_mins(1),
        failure_note: None,
        observed: None,
    };
    let mut held = scene();
    held.cluster.lock = Some(lease);
    fails(&held, "locks", "held by bob@laptop, run r9");
    let ours = GateInput {
        purpose: ReadingPurpose::Before {
            run: Some("r9".into()),
            is_locked: true,
            lock: LockChoice::Take,
            outage: false,
        },
        ..held
    };
    assert!(closed(&judge(&ours)).is_empty());
    let mut removed = ours.clone();
    removed.cluster.lock = None;
    fails(&removed, "locks", "is gone, although this run took it");
    let expired = GateInput { at: NOW.plus(Duration::from_hours(1)), ..ours };
    let other = Some("r8".into());
    let taken = GateInput {
        purpose: ReadingPurpose::Before {
            run: other,
            is_locked: true,
            lock: LockChoice::Take,
            outage: false,
        },
        ..expired
    };
    fails(&taken, "locks", "(the maintenance lock) was lost to bob@laptop");
    let mut kured = scene();
    set(&mut kured, "cp-1", |row| row.foreign_locks.push("kured reboots it".into()));
    fails(&kured, "locks", "cp-1 is in use by kured reboots it");
}

#[test]
fn a_missing_right_is_named() {
    let why = Ok(Some("no rule allows it".to_owned()));
    let scene = GateInput {
        rights: vec![RightAsked { what: "create pods/eviction".into(), answer: why }],
        ..scene()
    };
    fails(&scene, "permissions", "create pods/eviction is missing: no rule allows it");
}

#[test]
fn static_pods_must_be_ready_on_every_control_plane() {
    let mut down = scene();
    set_pods(&mut down, |pods| pods[0].ready = false);
    set_pods(&mut down, |pods| pods[0].waiting = Some("CrashLoopBackOff".into()));
    fails(&down, "static-pods", "kube-apiserver-cp-1 is not Ready (CrashLoopBackOff)");
    let mut missing = scene();
    set_pods(&mut missing, |pods| drop(pods.remove(2)));
    fails(&missing, "static-pods", "kube-apiserver is missing on cp-3");
    let mut none = scene();
    set_pods(&mut none, Vec::clear);
    assert!(closed(&judge(&none)).is_empty(), "a distribution without static pods");
}

#[test]
fn critical_pods_that_were_off_before_are_not_held_against_the_return() {
    let off = |checkpoint| {
        let mut scene = back(checkpoint);
        set_pods(&mut scene, |pods| pods[3].ready = false);
        scene
    };
    fails(&off(before()), "critical-pods", "kube-system/proxy-1 is not Ready");
    let known = baseline_of(&off(before()));
    assert!(closed(&judge(&off(Checkpoint { baseline: known, ..before() }))).is_empty());
}

#[test]
fn a_return_needs_another_boot_by_both_words() {
    let mut same = back(before());
    set(&mut same, "cp-2", |row| row.boot_id = "boot-1".into());
    fails(&same, "boot-id", "the node still reports boot boot-1");
}

#[test]
fn the_last_look_judges_the_node_itself() {
    let mut away = scene();
    away.purpose = ReadingPurpose::Settle { checkpoint: Box::new(before()), beside: BTreeSet::new() };
    assert!(closed(&judge(&away)).is_empty());
    set(&mut away, "cp-2", |row| row.readiness = Readiness::NotReady);
    fails(&away, "node", "cp-2 is not Ready");
}

#[test]
fn a_login_of_doubtful_rights_leaves_the_host_unknown() {
    let with = |privilege, findings| GateInput {
        readiness: Some(Ok(HostReadiness { at: NOW, privilege, findings })),
        ..scene()
    };
    let doubtful = || Privilege::Doubtful("a password is required".into());
    let (name, verdict, evidence) = only_closed(&with(doubtful(), Vec::new()));
    assert_eq!((name.as_str(), verdict), ("host-ready", Verdict::Unknown));
    assert!(evidence.contains("a password is required") && !evidence.contains("allows"), "{evidence}");
    let finding = HostFinding { check: "inhibitor".into(), blocks: true, text: "inhibited".into() };
    fails(&with(doubtful(), vec![finding]), "host-ready", "inhibited");
    for privilege in [Privilege::Root, Privilege::Sudo, Privilege::RebootOnly] {
        assert!(closed(&judge(&with(privilege, Vec::new()))).is_empty());
    }
}

#[test]
fn without_the_kubelets_leases_nobody_is_called_stale() {
    let mut scene = scene();
    unread(&mut scene, KeptTable::Heartbeats);
    set(&mut scene, "cp-3", |row| row.heartbeat = Some(Stamp(NOW.0 - 200_000)));
    let gates = judge(&scene);
    for name in ["node", "control-planes"] {
        let gate = gates.iter().find(|gate| gate.name == name).unwrap();
        assert_eq!(gate.verdict, Verdict::Unknown);
        assert!(gate.evidence.starts_with("node leases cannot be read: "), "{}", gate.evidence);
    }
    set(&mut scene, "cp-3", |row| row.readiness = Readiness::NotReady);
    let gates = judge(&scene);
    let gate = gates.iter().find(|gate| gate.name == "control-planes").unwrap();
    assert_eq!(gate.verdict, Verdict::Failed);
    assert_eq!(gate.evidence, "cp-3 is not Ready");
}

#[test]
fn a_scheduled_backup_is_held_against_the_age_that_is_demanded() {
    let backup = nightly;
    let hours = |n: u64| Duration::from_hours(n);
    let judged = |backups, max_age| {
        let mut scene = scene();
        scene.clock = Stamp(0).plus(hours(100));
        scene.backups = backups;
        scene.settings.backup.max_age = max_age;
        judge(&scene).into_iter().find(|gate| gate.name == "etcd-backup").unwrap()
    };
    let at = |n: u64| Some(Stamp(0).plus(hours(n)));
    let away = Err(Report::new(FailureKind::Forbidden, "may not list jobs"));
    let is = |backups, max_age, verdict: &Verdict, words: &str| {
        let gate = judged(backups, max_age);
        let said = format!("{} {:?}", gate.evidence, gate.offenders);
        assert!(gate.verdict == *verdict && said.contains(words), "{:?} {said}", gate.verdict);
    };
    let limit = Some(hours(25));
    is(Ok(vec![backup(at(80)), backup(None)]), limit, &Verdict::Passed, "ops/nightly succeeded 20h ago");
    is(Ok(vec![backup(at(70))]), limit, &Verdict::Failed, "succeeded 30h ago");
    is(Ok(vec![backup(None)]), limit, &Verdict::Failed, "has not succeeded yet");
    let by_hand = "kubectl -n ops create job --from=cronjob/nightly nightly-by-hand";
    is(Ok(vec![backup(None)]), limit, &Verdict::Failed, by_hand);
    is(Ok(Vec::new()), limit, &Verdict::Failed, "no Job or CronJob that is known");
    is(away.clone(), limit, &Verdict::Unknown, "may not list jobs");
    is(away, None, &Verdict::NotApplicable, "cannot be read");
    is(
        Ok(vec![backup(at(70))]),
        None,
        &Verdict::NotApplicable,
        "no maximum age is set; ops/nightly succeeded",
    );
    is(Ok(Vec::new()), None, &Verdict::NotApplicable, "no Job or CronJob is known");
}
