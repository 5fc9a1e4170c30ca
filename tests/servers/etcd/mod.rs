//! Tests the etcd backend against real members (mutual TLS on loopback) and against a mock that sends corrupt
//! snapshots.

mod access;
mod defrag;
mod degraded;
mod large;
mod mock;
mod reboot;
mod replace;
mod restore;

use mock::{SnapshotFault, serve_mock};
use pitstop::backend::dial::Dialer;
use pitstop::backend::etcd::{Access, Etcd, EtcdOptions, ReadVia, observe_etcd};
use pitstop::backend::store;
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::cluster::etcd::HashAgreement;
use pitstop::domain::cluster::etcd::{EtcdUpdate, MemberHealth};
use pitstop::domain::cluster::feed::Liveness;
use pitstop::domain::run::kinds::Kind;
use pitstop::sim::tls::Authority;
use pitstop_testkit::etcd::{EtcdCluster, healthy_count, issue_client_cert, write_pair};
use pitstop_testkit::ports::free_port;
use pitstop_testkit::{require, rows};
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

fn file_names(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(dir)
        .map(|entries| {
            entries.map(|entry| entry.expect("entry").file_name().to_string_lossy().into_owned()).collect()
        })
        .unwrap_or_default();
    names.sort();
    names
}

#[tokio::test]
async fn status_of_healthy_cluster_matches_etcdctl() {
    require!("etcd", "etcdctl");
    let members = EtcdCluster::start(3).await;
    let etcd = members.etcd();
    etcd.set_nodes(&["cp-1", "cp-2", "cp-3"].map(|name| rows::node(name, "127.0.0.1")));
    for key in 0..50 {
        members.etcdctl(0, &["put", &format!("/registry/pods/{key}"), &"x".repeat(500)]);
    }

    let view = etcd.fetch_status().await.expect("view");
    assert_eq!(view.quorum().expect("quorum").describe(), "etcd 3/3, can lose 1");
    assert_eq!((view.access.as_str(), view.disagreement.as_deref()), ("direct", None));
    assert_eq!(view.concerns(), Vec::<String>::new());

    let expected = members.etcdctl(0, &["endpoint", "status", "-w", "json"]);
    let expected: serde_json::Value = serde_json::from_str(&expected).expect("json");
    let status = &expected[0]["Status"];
    assert_eq!(view.cluster_id, status["header"]["cluster_id"].as_u64());

    let first = view.member_on(&"cp-1".into()).expect("cp-1");
    assert_eq!((Some(first.id), first.name.as_str()), (status["header"]["member_id"].as_u64(), "cp-1"));

    let actual = first.status.as_ref().expect("status");
    assert_eq!(
        (actual.version.as_str(), actual.revision),
        (status["version"].as_str().expect("version"), 51)
    );
    assert_eq!(Some(actual.term), status["raftTerm"].as_u64());
    assert_eq!(Some(actual.leader), status["leader"].as_u64());
    assert!(actual.db_size > 0 && actual.db_in_use <= actual.db_size, "{actual:?}");
    // etcd reports the quota since 3.6. This is its default value.
    assert!(actual.quota.is_none_or(|quota| quota == 2 << 30), "{actual:?}");
    assert!(view.members.iter().all(|member| member.lag.is_some_and(|lag| lag < 10)), "{view:?}");

    let hashes = etcd.hash_kv().await.expect("hashes");
    assert_eq!(
        (hashes.revision, hashes.readings.len(), hashes.agreement()),
        (51, 3, HashAgreement::AllMatch),
        "{hashes:?}"
    );
    for via in [ReadVia::OtherMember, ReadVia::OwnMember] {
        etcd.linearizable_read(&"cp-1".into(), via).await.expect("read");
    }
}

#[tokio::test]
async fn moves_leader_and_stores_restorable_snapshot() {
    require!("etcd", "etcdctl");
    let members = EtcdCluster::start(3).await;
    let etcd = members.etcd();
    for key in 0..50 {
        members.etcdctl(0, &["put", &format!("/registry/pods/{key}"), &"x".repeat(500)]);
    }

    let view = etcd.fetch_status().await.expect("view");
    let leader = view.leader().expect("leader").clone();
    let node = leader.node.clone().expect("on a node");
    let permit = rows::permit(Kind::Reboot, &[node.as_str()]);
    let moved = etcd.move_leader(&node, &permit).await.expect("moved");
    assert_ne!(moved, leader.name);

    let after = etcd.fetch_status().await.expect("view");
    assert_eq!(after.leader().map(|member| member.name.clone()), Some(moved.clone()));
    assert_eq!(etcd.move_leader(&node, &permit).await.expect("nothing to do"), moved);

    let other = NodeName::from(moved.as_str());
    let denied = etcd.move_leader(&other, &permit).await.expect_err("not covered by the permit");
    assert_eq!(denied.kind, FailureKind::Denied);

    let dir = members.path("snapshots");
    let reported = Mutex::new(Vec::new());
    let progress = |done, total| reported.lock().expect("lock").push((done, total));
    let cancel = CancellationToken::new();
    let file = etcd.snapshot(Some(&node), &dir, progress, &cancel, &permit).await.expect("snapshot");
    assert_ne!(file.meta.member, node.0);
    assert_ne!(file.meta.member, moved, "a follower serves it");
    assert_eq!((file.meta.revision, file.meta.cluster_id.len()), (51, 16));

    let name = file.path.file_name().expect("name").to_string_lossy().into_owned();
    assert_eq!(file_names(&dir), [name.clone(), format!("{name}.json")]);

    let total = file.meta.size - 32;
    assert_eq!(reported.lock().expect("lock").last(), Some(&(total, total)));
    assert_eq!(store::verify(&file.path).expect("whole"), file);
    assert_eq!(store::newest_verified(&dir, Some(&file.meta.cluster_id)).expect("list"), Some(file.clone()));

    let line = format!("{}  {}\n", file.meta.sha256, file.path.display());
    std::fs::write(members.path("sums"), line).expect("write");
    let sums = Command::new("sha256sum").arg("-c").arg(members.path("sums")).output().expect("sha256sum");
    assert!(sums.status.success(), "{sums:?}");

    let status = members.run_snapshot_tool(&["status", &file.path.display().to_string(), "-w", "json"]);
    let status: serde_json::Value = serde_json::from_str(&status).expect("json");
    assert_eq!(status["revision"], 51);

    let restored = members.path("restored");
    let data_dir_arg = format!("--data-dir={}", restored.display());
    members.run_snapshot_tool(&["restore", &file.path.display().to_string(), &data_dir_arg]);
    assert!(restored.join("member/snap/db").exists());
}

#[tokio::test]
async fn detects_hung_and_stopped_members() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(3).await;
    let etcd = members.etcd();
    let view = etcd.fetch_status().await.expect("view");
    let leader = view.leader().expect("leader").name.clone();
    let followers: Vec<String> =
        view.members.iter().map(|member| member.name.clone()).filter(|name| *name != leader).collect();
    let before = view.member_on(&followers[0].as_str().into()).and_then(|member| member.status.clone());

    let hung = members.index_of(&followers[0]);
    members.signal(hung, "-STOP");
    // The member's threads stop one by one, so one more response may be in flight.
    members.wait_until(&etcd, |view| healthy_count(view) == 2).await;
    // The member stays frozen for the whole of this fetch.
    let view = etcd.fetch_status().await.expect("view");
    let unresponsive = view.member_on(&followers[0].as_str().into()).expect("still in the view");
    let MemberHealth::Silent(failure) = &unresponsive.health else { panic!("{unresponsive:?}") };
    assert_eq!(failure.kind, FailureKind::Timeout);
    assert!(
        unresponsive.status.as_ref().map(|status| status.at) >= before.map(|status| status.at),
        "{unresponsive:?}"
    );
    assert_eq!(view.quorum().expect("quorum").describe(), "etcd 2/3, can lose 0");
    members.signal(hung, "-CONT");
    members.wait_until(&etcd, |view| healthy_count(view) == 3).await;

    let stopped = members.index_of(&followers[1]);
    members.stop(stopped);
    let view = etcd.fetch_status().await.expect("view");
    assert_eq!(view.quorum().expect("quorum").margin(), Some(0));
    let stopped_member = view.member_on(&followers[1].as_str().into()).expect("still in the view");
    assert!(
        matches!(&stopped_member.health, MemberHealth::Stopped(failure) if failure.kind == FailureKind::Unreachable),
        "{stopped_member:?}"
    );
    assert!(stopped_member.status.is_some(), "the last status is kept");
    assert!(stopped_member.concerns()[0].contains("is unreachable"), "{:?}", stopped_member.concerns());

    let initial = members.initial_cluster();
    members.launch(stopped, &initial, "existing");
    members.wait_until(&etcd, |view| healthy_count(view) == 3 && view.concerns().is_empty()).await;
}

#[tokio::test]
async fn reports_lost_quorum_and_still_takes_snapshot() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(3).await;
    let etcd = members.etcd();
    members.stop(1);
    members.stop(2);

    let has_lost_quorum = |view: &pitstop::domain::cluster::etcd::EtcdView| {
        view.quorum().is_some_and(|quorum| quorum.margin().is_none()) && view.leader().is_none()
    };
    let view = members.wait_until(&etcd, |view| has_lost_quorum(view) && healthy_count(view) == 0).await;
    let survivor = view.member_on(&"cp-1".into()).expect("cp-1");
    assert_eq!(survivor.health, MemberHealth::Unhealthy(vec!["has no leader".into()]));

    let error = etcd.linearizable_read(&"cp-2".into(), ReadVia::OtherMember).await.expect_err("no quorum");
    assert_eq!(error.kind, FailureKind::Unreachable);

    let permit = rows::permit(Kind::Snapshot, &[]);
    let dir = members.path("snapshots");
    let file =
        etcd.snapshot(None, &dir, |_, _| {}, &CancellationToken::new(), &permit).await.expect("snapshot");
    assert_eq!(file.meta.member, "cp-1");

    let excluding_survivor =
        etcd.snapshot(Some(&"cp-1".into()), &dir, |_, _| {}, &CancellationToken::new(), &permit).await;
    assert!(excluding_survivor.expect_err("none left").to_string().contains("other than the one on cp-1"));
}

#[tokio::test]
async fn learner_is_listed_but_not_counted_as_voter() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(1).await;
    let client = free_port();
    let peer = free_port();
    let urls = format!("--peer-urls=https://127.0.0.1:{peer}");
    members.etcdctl(0, &["member", "add", "cp-2", "--learner", &urls]);
    let etcd = members.etcd();
    let view = members.wait_until(&etcd, |view| view.members.len() == 2).await;
    assert!(view.members.iter().any(|member| member.health == MemberHealth::Unstarted && member.learner));
    assert_eq!(view.quorum().expect("quorum").describe(), "etcd 1/1, can lose 0");

    members.add("cp-2", client, peer);
    let initial = members.initial_cluster();
    members.launch(1, &initial, "existing");
    let etcd = members.etcd();
    let view = members.wait_until(&etcd, |view| healthy_count(view) == 2).await;
    let learner = view.member_on(&"cp-2".into()).expect("cp-2");
    assert!(learner.learner && learner.concerns().iter().any(|text| text.contains("learner")), "{learner:?}");
    assert_eq!(view.quorum().expect("quorum").voters, 1);
}

#[tokio::test]
async fn classifies_connection_errors() {
    require!("etcd", "etcdctl");
    let members = EtcdCluster::start(1).await;
    let foreign_ca = Authority::generate("stranger").expect("authority");
    write_pair(members.dir.path(), "stranger", &issue_client_cert(&foreign_ca));
    std::fs::write(members.path("stranger-ca.crt"), &foreign_ca.pair.cert).expect("write");
    let fetch_error = async |options: EtcdOptions| {
        Etcd::new(options, Dialer::tcp(), None).fetch_status().await.expect_err("refused")
    };
    let valid_options = || members.options();

    let options = EtcdOptions {
        cert: Some(members.path("stranger.crt")),
        key: Some(members.path("stranger.key")),
        ..valid_options()
    };
    let error = fetch_error(options).await;
    assert_eq!(error.kind, FailureKind::Unauthorized, "{error}");
    assert!(error.to_string().contains("rejected the client certificate"), "{error}");

    let error =
        fetch_error(EtcdOptions { ca: Some(members.path("stranger-ca.crt")), ..valid_options() }).await;
    assert_eq!(error.kind, FailureKind::Identity, "{error}");
    assert!(error.to_string().contains("not signed by the configured CA"), "{error}");

    let error = fetch_error(EtcdOptions { server_name: Some("kubernetes".into()), ..valid_options() }).await;
    assert_eq!(error.kind, FailureKind::Identity, "{error}");
    assert!(
        error.to_string().contains("its certificate is valid for")
            && error.to_string().contains(", not kubernetes"),
        "{error}"
    );

    let closed_port = free_port();
    let endpoints = [(NodeName::from("cp-1"), format!("127.0.0.1:{closed_port}"))].into();
    let error = fetch_error(EtcdOptions { endpoints, ..valid_options() }).await;
    assert_eq!(error.kind, FailureKind::Unreachable, "{error}");
    assert!(error.to_string().contains("refused"), "{error}");

    let endpoints = [(NodeName::from("cp-1"), format!("http://127.0.0.1:{}", members.all[0].client))].into();
    let error = fetch_error(EtcdOptions { endpoints, ..valid_options() }).await;
    assert_eq!(error.kind, FailureKind::Unreachable, "{error}");

    let error = fetch_error(EtcdOptions { key: Some(members.path("none.key")), ..valid_options() }).await;
    assert_eq!(error.kind, FailureKind::Local, "{error}");
    assert!(error.to_string().contains("none.key"), "{error}");
}

#[tokio::test]
async fn observer_emits_views_and_liveness() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(1).await;
    let cancel = CancellationToken::new();
    let mut updates = observe_etcd(members.etcd(), Duration::from_millis(100), cancel.clone());
    assert!(matches!(updates.recv().await, Some(EtcdUpdate::Hosts(hosts)) if hosts.len() == 1));
    assert!(matches!(updates.recv().await, Some(EtcdUpdate::View(view)) if healthy_count(&view) == 1));
    assert!(matches!(updates.recv().await, Some(EtcdUpdate::Liveness(Liveness::Live(_)))));

    members.stop(0);
    loop {
        match updates.recv().await.expect("an update") {
            EtcdUpdate::Liveness(Liveness::Failing { last, .. }) => {
                assert!(last.is_some());
                break;
            }
            EtcdUpdate::Liveness(Liveness::Live(_)) | EtcdUpdate::View(_) | EtcdUpdate::Hosts(_) => {}
            EtcdUpdate::Liveness(other) => panic!("{other:?}"),
        }
    }

    cancel.cancel();
    while updates.recv().await.is_some() {}

    let unconfigured =
        Etcd::new(EtcdOptions { access: Access::None, ..EtcdOptions::default() }, Dialer::tcp(), None);
    let mut updates = observe_etcd(unconfigured, Duration::from_secs(5), CancellationToken::new());
    assert!(
        matches!(updates.recv().await, Some(EtcdUpdate::Liveness(Liveness::Absent(reason))) if reason.as_str().contains("disabled"))
    );
}

#[tokio::test]
async fn corrupt_snapshot_leaves_no_files() {
    let cases = [
        (SnapshotFault::FlippedByte, "corrupted in transit"),
        (SnapshotFault::TruncatedStream, "bytes, expected"),
        (SnapshotFault::BrokenStream, "cable"),
        (SnapshotFault::NoDigest, "bytes, expected"),
        (SnapshotFault::WrongSize, "bytes, expected"),
        (SnapshotFault::NotADatabase, "not an etcd database file"),
    ];

    for (fault, expected) in cases {
        let dir = tempfile::tempdir().expect("dir");
        let etcd = serve_mock(fault).await;
        let permit = rows::permit(Kind::Snapshot, &[]);
        let result = etcd.snapshot(None, dir.path(), |_, _| {}, &CancellationToken::new(), &permit).await;
        let error = result.expect_err("not whole");
        assert!(error.to_string().contains(expected), "{fault:?}: {error}");
        assert_eq!(file_names(dir.path()), Vec::<String>::new(), "{fault:?}");
    }
}

#[tokio::test]
async fn valid_snapshot_verifies_and_cancelled_one_leaves_no_files() {
    let dir = tempfile::tempdir().expect("dir");
    let permit = rows::permit(Kind::Snapshot, &[]);
    let valid = serve_mock(SnapshotFault::None).await;
    let file =
        valid.snapshot(None, dir.path(), |_, _| {}, &CancellationToken::new(), &permit).await.expect("whole");
    assert_eq!(store::verify(&file.path).expect("whole"), file);

    let dir = tempfile::tempdir().expect("dir");
    let cancel = CancellationToken::new();
    let hanging = serve_mock(SnapshotFault::Hanging).await;
    // Cancel as soon as the first bytes arrive.
    let progress = |_, _| cancel.cancel();
    let error = hanging.snapshot(None, dir.path(), progress, &cancel, &permit).await.expect_err("cancelled");
    assert_eq!(error.kind, FailureKind::Cancelled);
    assert_eq!(file_names(dir.path()), Vec::<String>::new());
}

#[tokio::test]
async fn denies_operations_not_covered_by_permit() {
    let unconfigured = Etcd::new(EtcdOptions::default(), Dialer::tcp(), None);
    let permit = rows::permit(Kind::Drain, &["cp-1"]);
    let dir = tempfile::tempdir().expect("dir");
    let snapshot =
        unconfigured.snapshot(None, dir.path(), |_, _| {}, &CancellationToken::new(), &permit).await;
    assert_eq!(snapshot.expect_err("denied").kind, FailureKind::Denied);
    let moved = unconfigured.move_leader(&"cp-1".into(), &permit).await;
    assert_eq!(moved.expect_err("denied").kind, FailureKind::Denied);
}
