//! Tests for the host and etcd operations that a maintenance run needs, against the simulated cluster with a
//! paused clock.

mod etcd_access;

use pitstop::backend::dial::{Dialer, Stream};
use pitstop::backend::error::Error;
use pitstop::backend::etcd::{Access, Etcd, EtcdOptions, ReadVia};
use pitstop::backend::host::{ArchiveContents, Hosts, RebootResponse, SshOptions};
use pitstop::backend::store;
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::cluster::etcd::HashAgreement;
use pitstop::domain::cluster::etcd::{EtcdView, MemberHealth};
use pitstop::domain::cluster::host::Privilege;
use pitstop::domain::cluster::host::next_boot::Topic;
use pitstop::domain::cluster::node::NodeRow;
use pitstop::domain::health::startup::NodeReports;
use pitstop::domain::run::kinds::Kind;
use pitstop::sim::Cluster;
use pitstop::sim::host::Sudo;
use pitstop::sim::pace::Pace;
use pitstop::sim::scenario::Scenario;
use pitstop_testkit::rows;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const SMALL: &str = "
    [size]
    control_planes = 3
    workers = 1
    [etcd]
    size_kib = 512
    used_kib = 256
    leader = \"cp-1\"
";

/// A simulated cluster with SSH access to its hosts.
struct Fixture {
    cluster: Arc<Cluster>,
    dir: tempfile::TempDir,
    options: SshOptions,
    hosts: Hosts,
    nodes: Vec<NodeRow>,
}

impl Fixture {
    fn new() -> Self {
        let scenario = Scenario::parse(SMALL).expect("scenario");
        let cluster = Arc::new(Cluster::start(scenario, Pace::new(1.0)).expect("cluster"));
        let dir = tempfile::tempdir().expect("dir");
        let credentials = cluster.credentials();
        let key = dir.path().join("id_ed25519");
        std::fs::write(&key, &credentials.ssh_key).expect("write");
        std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).expect("mode");

        let known_hosts = dir.path().join("known_hosts");
        let machines =
            || cluster.machines().iter().map(|machine| (machine.name(), machine.address().to_owned()));
        std::fs::write(&known_hosts, credentials.known_hosts(machines()).expect("keys")).expect("write");

        let options = SshOptions {
            user: Some("ops".to_owned()),
            identity_files: vec![key],
            known_hosts: vec![known_hosts],
            use_agent: false,
            ..SshOptions::default()
        };

        let nodes = cluster
            .machines()
            .iter()
            .filter(|machine| machine.is_control_plane())
            .map(|machine| NodeRow {
                boot_id: machine.boot_id(),
                ..rows::node(machine.name(), machine.address())
            })
            .collect();
        let hosts = Hosts::new(options.clone(), dialer(&cluster));
        Self { cluster, dir, options, hosts, nodes }
    }

    /// Returns an etcd client that connects over SSH with certificates read from the hosts.
    fn etcd(&self) -> Etcd {
        let options = EtcdOptions { access: Access::Auto, ..EtcdOptions::default() };
        let etcd = Etcd::new(options, dialer(&self.cluster), Some(self.hosts.clone()));
        etcd.set_nodes(&self.nodes);
        etcd
    }

    fn node(&self, name: &str) -> &NodeRow {
        self.nodes.iter().find(|node| node.name.as_str() == name).expect("a node of that name")
    }
}

fn dialer(cluster: &Arc<Cluster>) -> Dialer {
    let cluster = Arc::clone(cluster);
    Dialer::new(move |address| {
        let cluster = Arc::clone(&cluster);
        Box::pin(async move { Ok(Box::new(cluster.dial(&address).await?) as Stream) })
    })
}

/// Returns a dialer that holds a clone of `open` for each open connection.
fn counting_dialer(cluster: &Arc<Cluster>, open: &Arc<()>) -> Dialer {
    let cluster = Arc::clone(cluster);
    let open = Arc::clone(open);
    Dialer::new(move |address| {
        let cluster = Arc::clone(&cluster);
        let open = Arc::clone(&open);
        Box::pin(async move {
            let (near, mut far) = tokio::io::duplex(64 * 1024);
            let mut host = cluster.dial(&address).await?;
            tokio::spawn(async move {
                // Either end may close first.
                let _ = tokio::io::copy_bidirectional(&mut far, &mut host).await;
                drop(open);
            });
            Ok(Box::new(near) as Stream)
        })
    })
}

fn cleared(node: &str) -> std::future::Ready<pitstop::backend::Result<pitstop::backend::Clearance>> {
    std::future::ready(Ok(pitstop::backend::Clearance::issue(node.into())))
}

#[tokio::test(start_paused = true)]
async fn closes_idle_connection_and_reconnects() {
    let fixture = Fixture::new();
    let open = Arc::new(());
    let hosts = Hosts::new(fixture.options.clone(), counting_dialer(&fixture.cluster, &open));
    let is_open = || Arc::strong_count(&open) > 2;
    for _ in 0..2 {
        hosts.boot_id(fixture.node("cp-1")).await.expect("a boot id");
        assert!(is_open());
        tokio::time::sleep(Duration::from_mins(4)).await;
        assert!(is_open(), "it may be needed again");
        tokio::time::sleep(Duration::from_mins(8)).await;
        assert!(!is_open());
    }
}

fn quorum_summary(view: &EtcdView) -> String {
    view.quorum().expect("members").describe()
}

#[tokio::test(start_paused = true)]
async fn tracks_reboot_through_boot_id_and_etcd_member() {
    let fixture = Fixture::new();
    let etcd = fixture.etcd();
    let node = fixture.node("cp-1");
    let view = etcd.fetch_status().await.expect("through SSH, with certificates read by sudo");
    assert_eq!((quorum_summary(&view).as_str(), view.access.as_str()), ("etcd 3/3, can lose 1", "ssh"));
    assert_eq!(view.leader().and_then(|leader| leader.node.clone()), Some("cp-1".into()));
    assert_eq!(view.concerns(), Vec::<String>::new());

    let permit = rows::permit(Kind::Reboot, &["cp-1"]);
    let moved = etcd.move_leader(&node.name, &permit).await.expect("moved");
    assert_eq!(fixture.cluster.ensemble().leader(), Some(moved.clone()));

    let before = fixture.hosts.fetch_facts(node).await.expect("facts");
    assert_eq!(before.boot_id, node.boot_id);
    let response = fixture.hosts.reboot(node, &permit, cleared(node.name.as_str())).await.expect("requested");
    assert_eq!(response, RebootResponse::Requested { status: Some(0) });

    let down = async {
        while fixture.hosts.boot_id(node).await.is_ok_and(|id| id == before.boot_id) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), down).await.expect("goes down");

    let view = etcd.fetch_status().await.expect("the others answer");
    assert_eq!(quorum_summary(&view), "etcd 2/3, can lose 0");

    let offline_member = view.member_on(&node.name).expect("still in the view");
    assert!(
        matches!(offline_member.health, MemberHealth::Silent(_)) && offline_member.status.is_some(),
        "{offline_member:?}"
    );
    assert!(etcd.linearizable_read(&node.name, ReadVia::OtherMember).await.is_ok());
    assert!(etcd.linearizable_read(&node.name, ReadVia::OwnMember).await.is_err());

    let back = async {
        loop {
            match fixture.hosts.fetch_facts(node).await {
                Ok(facts) if facts.boot_id != before.boot_id => return facts,
                _ => tokio::time::sleep(Duration::from_secs(1)).await,
            }
        }
    };

    let after = tokio::time::timeout(Duration::from_mins(2), back).await.expect("comes back");
    assert!(after.uptime < before.uptime || after.uptime < Duration::from_mins(2), "{after:?}");
    assert_eq!(after.boot_id, fixture.cluster.machine("cp-1").expect("machine").boot_id());

    let healthy = async {
        while etcd.fetch_status().await.is_ok_and(|view| quorum_summary(&view) != "etcd 3/3, can lose 1") {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), healthy).await.expect("the member is back");
    assert!(etcd.linearizable_read(&node.name, ReadVia::OwnMember).await.is_ok());
    assert_eq!(etcd.hash_kv().await.expect("hashes").agreement(), HashAgreement::AllMatch);

    // The row still has the previous boot ID, so a second reboot is rejected.
    let error =
        fixture.hosts.reboot(node, &permit, cleared(node.name.as_str())).await.expect_err("stale row");
    assert_eq!(error.kind, FailureKind::Identity);
    assert_eq!(fixture.cluster.machine("cp-1").expect("machine").reboots(), 1);
}

#[tokio::test(start_paused = true)]
async fn distinguishes_refused_reboot_from_dropped_connection() {
    let fixture = Fixture::new();
    let reboot = async |name| {
        fixture.hosts.reboot(fixture.node(name), &rows::permit(Kind::Reboot, &[name]), cleared(name)).await
    };
    let host = |name| fixture.cluster.host(name).expect("host");
    let stop =
        async { Err(Error::new(FailureKind::Cancelled, "reboot", "cp-1", "cancelled before sending")) };
    let cp1 = fixture.node("cp-1");
    let stopped = fixture.hosts.reboot(cp1, &rows::permit(Kind::Reboot, &["cp-1"]), stop).await;
    assert_eq!(stopped.expect_err("stopped").kind, FailureKind::Cancelled);

    host("cp-1").update_faults(|faults| faults.sudo = Sudo::Password);
    let error = reboot("cp-1").await.expect_err("a password is needed");
    assert_eq!((error.kind, error.code), (FailureKind::Refused, Some(1)));
    assert!(error.hint.is_some_and(|hint| hint.contains("NOPASSWD")));

    host("cp-2").update_faults(|faults| faults.reboot_inhibited = true);
    let error = reboot("cp-2").await.expect_err("inhibited");
    assert_eq!(error.kind, FailureKind::Refused);
    host("cp-3").update_faults(|faults| faults.reboot_cuts = true);

    let response = reboot("cp-3").await.expect("cut");
    assert_eq!(response, RebootResponse::Requested { status: None });
    let is_rebooting = |name| !fixture.cluster.machine(name).expect("machine").power().borrow().is_serving();
    assert_eq!(["cp-1", "cp-2", "cp-3"].map(is_rebooting), [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn detects_reboot_blockers() {
    let fixture = Fixture::new();
    let host = fixture.cluster.host("cp-1").expect("host");
    let node = fixture.node("cp-1");
    let clear = fixture.hosts.check_readiness(node, &[]).await.expect("readiness");
    assert_eq!((clear.privilege, clear.findings), (Privilege::Sudo, Vec::new()));

    host.update_faults(|faults| {
        faults.sudo = Sudo::RebootOnly;
        faults.reboot_inhibited = true;
        faults.kexec_loaded = true;
        faults.nextroot = true;
        faults.upgrading = true;
    });

    let readiness = fixture.hosts.check_readiness(node, &[]).await.expect("readiness");
    assert_eq!(readiness.privilege, Privilege::RebootOnly);

    let checks: Vec<(&str, bool)> =
        readiness.findings.iter().map(|finding| (finding.check.as_str(), finding.blocks)).collect();
    let expected = [("kexec", false), ("soft-reboot", true), ("inhibitor", true), ("package-manager", true)];
    assert_eq!(checks, expected);

    host.update_faults(|faults| faults.sudo = Sudo::None);
    let readiness = fixture.hosts.check_readiness(node, &[]).await.expect("readiness");
    assert!(matches!(readiness.privilege, Privilege::Doubtful(_)), "{readiness:?}");
}

#[tokio::test(start_paused = true)]
async fn detects_problems_that_would_prevent_host_recovery() {
    let fixture = Fixture::new();
    let host = fixture.cluster.host("cp-1").expect("host");
    let node = fixture.node("cp-1");
    let blocking_checks = async |fstab: &str, disabled: Option<&str>| {
        host.update_faults(|faults| {
            faults.fstab = fstab.to_owned();
            faults.disabled = disabled.map(str::to_owned);
        });
        let readiness = fixture.hosts.check_readiness(node, &[]).await.expect("readiness");
        readiness.next_boot.expect("a comparison").fatal().map(|fault| fault.topic).collect::<Vec<_>>()
    };

    let fstab = "/dev/sdb1 none swap sw 0 0\nUUID=0-1 /data ext4 defaults 0 2\n";
    assert_eq!(blocking_checks(fstab, Some("containerd")).await, [Topic::Unit, Topic::Swap, Topic::Mount]);
    assert_eq!(blocking_checks("", Some("kubelet")).await, [Topic::Unit]);
    assert_eq!(
        blocking_checks("# /dev/sdb1 none swap sw 0 0\nUUID=0-1 /data ext4 nofail 0 2\n", None).await,
        []
    );

    let reports = NodeReports::new(&pitstop::domain::ClusterState::from_nodes([node.clone()]), node);
    assert_eq!(fixture.hosts.trace_startup(&reports).await.broken(), None);
}

#[tokio::test(start_paused = true)]
async fn tolerates_slow_ssh_login() {
    let fixture = Fixture::new();
    fixture.cluster.host("cp-1").expect("host").update_faults(|faults| faults.slow_login = 30);
    fixture.hosts.boot_id(fixture.node("cp-1")).await.expect("late, and there");
}

#[tokio::test(start_paused = true)]
async fn verifies_backups_and_removes_failed_ones() {
    let fixture = Fixture::new();
    let etcd = fixture.etcd();
    let permit = rows::permit(Kind::Reboot, &["cp-2"]);
    let dir = fixture.dir.path().join("snapshots");
    let cancel = CancellationToken::new();
    let file =
        etcd.snapshot(Some(&"cp-2".into()), &dir, |_, _| {}, &cancel, &permit).await.expect("snapshot");
    assert_eq!((file.meta.member.as_str(), file.meta.size), ("cp-3", 512 * 1024 + 32));
    assert_eq!(store::verify(&file.path).expect("whole"), file);

    let paths = ArchiveContents::from_paths(&["etc/kubernetes"]);
    let archive = fixture
        .hosts
        .archive(fixture.node("cp-2"), &paths, &dir, |_| {}, &cancel, &permit)
        .await
        .expect("archive");
    let listed = std::process::Command::new("tar").arg("-tf").arg(&archive.path).output().expect("tar");
    let listed = String::from_utf8(listed.stdout).expect("text");
    assert!(listed.contains("etc/kubernetes/pki/ca.key"), "{listed}");
    assert!(!listed.contains("/tmp/"), "kubeadm's copies of etcd: {listed}");
    assert_eq!(fixture.hosts.kubeadm_backups_size(fixture.node("cp-2")).await, Some(1024));
    assert_eq!(archive.meta.entries, listed.lines().count() as u64);
    assert_eq!(store::list(&dir).expect("list").len(), 1, "an archive is not a snapshot");

    let count = || std::fs::read_dir(&dir).expect("dir").count();
    assert_eq!(count(), 4);
    fixture.cluster.ensemble().update_faults("cp-3", |faults| faults.corrupt_snapshot = true);
    tokio::time::advance(Duration::from_secs(2)).await;
    let error =
        etcd.snapshot(Some(&"cp-2".into()), &dir, |_, _| {}, &cancel, &permit).await.expect_err("flipped");
    assert!(error.to_string().contains("corrupted in transit"), "{error}");
    fixture.cluster.ensemble().update_faults("cp-3", |faults| {
        faults.corrupt_snapshot = false;
        faults.cut_snapshot_after = Some(100_000);
    });
    let error =
        etcd.snapshot(Some(&"cp-2".into()), &dir, |_, _| {}, &cancel, &permit).await.expect_err("cut");
    assert_eq!(error.kind, FailureKind::Unreachable, "{error}");
    assert_eq!(count(), 4, "failed transfers leave no files");
}

#[tokio::test(start_paused = true)]
async fn explains_why_etcd_is_unreachable() {
    let fixture = Fixture::new();
    for name in ["cp-1", "cp-2", "cp-3"] {
        fixture.cluster.host(name).expect("host").update_faults(|faults| faults.sudo = Sudo::RebootOnly);
    }

    let unseen = fixture
        .etcd()
        .fetch_status()
        .await
        .expect("the health ports")
        .unseen
        .expect("certificates cannot be read");
    assert!(unseen.contains("sudo: a password is required"), "{unseen}");
    assert!(unseen.contains("etcd.ca"), "what to do: {unseen}");

    for name in ["cp-1", "cp-2", "cp-3"] {
        fixture.cluster.host(name).expect("host").update_faults(|faults| {
            faults.sudo = Sudo::All;
            faults.forwarding_prohibited = true;
        });
    }

    let error = fixture.etcd().fetch_status().await.expect_err("no tunnels");
    assert_eq!(error.kind, FailureKind::Forbidden, "{error}");
    assert!(error.to_string().contains("AllowTcpForwarding"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn hung_member_and_hung_host_time_out() {
    let fixture = Fixture::new();
    let etcd = fixture.etcd();
    etcd.fetch_status().await.expect("view");
    fixture.cluster.ensemble().update_faults("cp-2", |faults| faults.hang = true);
    let start = tokio::time::Instant::now();
    let view = etcd.fetch_status().await.expect("view");
    assert!(start.elapsed() < Duration::from_secs(3), "{:?}", start.elapsed());
    assert_eq!(quorum_summary(&view), "etcd 2/3, can lose 0");
    fixture.cluster.ensemble().update_faults("cp-2", |faults| faults.hang = false);
    assert_eq!(quorum_summary(&etcd.fetch_status().await.expect("view")), "etcd 3/3, can lose 1");

    fixture.cluster.host("cp-3").expect("host").update_faults(|faults| faults.hang = true);
    let new_hosts = Hosts::new(fixture.options.clone(), dialer(&fixture.cluster));
    let error = new_hosts.boot_id(fixture.node("cp-3")).await.expect_err("hangs");
    assert_eq!(error.kind, FailureKind::Timeout, "{error}");
}
