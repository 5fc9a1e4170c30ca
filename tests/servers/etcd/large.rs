//! Tests a production-sized snapshot against etcd's own tools and a real restore.

use pitstop::backend::store;
use pitstop::domain::run::kinds::Kind;
use pitstop_testkit::etcd::{EtcdCluster, healthy_count};
use pitstop_testkit::ports::free_port;
use pitstop_testkit::{require, rows};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// An etcd process running on restored data. It is killed on drop.
struct RestoredMember(Child);

impl Drop for RestoredMember {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn snapshot_status(members: &EtcdCluster, file: &Path) -> serde_json::Value {
    let text = members.run_snapshot_tool(&["status", &file.display().to_string(), "-w", "json"]);
    serde_json::from_str(&text).expect("json")
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_and_restores_200_mib() {
    require!("etcd", "etcdctl");
    let members = EtcdCluster::start(3).await;
    members.fill(200);
    let etcd = members.etcd();
    members
        .wait_until(&etcd, |view| {
            healthy_count(view) == 3 && view.members.iter().all(|row| row.lag == Some(0))
        })
        .await;

    let dir = members.path("snapshots");
    let reported = Mutex::new(Vec::new());
    let progress = |done, total| reported.lock().expect("lock").push((done, total));
    let permit = rows::permit(Kind::Snapshot, &[]);
    let file =
        etcd.snapshot(None, &dir, progress, &CancellationToken::new(), &permit).await.expect("snapshot");
    assert!(file.meta.size > 200 * 1024 * 1024 && file.meta.has_quorum, "{file:?}");
    assert_eq!(file.meta.members.len(), 3);
    let reported = reported.into_inner().expect("lock");
    assert!(
        reported.len() > 1000
            && reported.windows(2).all(|pair| pair[0].0 <= pair[1].0 && pair[0].1 == pair[1].1)
    );
    assert_eq!(reported.last(), Some(&(file.meta.size - 32, file.meta.size - 32)));
    assert_eq!(store::verify(&file.path).expect("whole").meta, file.meta);

    let theirs = members.path("theirs.db");
    let source = members.index_of(&file.meta.member);
    members.etcdctl(source, &["snapshot", "save", &theirs.display().to_string()]);
    let ours = snapshot_status(&members, &file.path);
    let theirs = snapshot_status(&members, &theirs);
    for key in ["hash", "revision", "totalKey"] {
        assert_eq!(ours[key], theirs[key], "{key}: {ours} {theirs}");
    }
    assert_eq!(ours["revision"], file.meta.revision);

    let restored = start_restored(&members, &file.path);
    let key_count = restored.1.as_str();
    assert_eq!(key_count.trim(), "200", "keys in the restored etcd");
}

/// Restores `file` as a single-member cluster and starts it. Returns the member and its key count.
fn start_restored(members: &EtcdCluster, file: &Path) -> (RestoredMember, String) {
    let data = members.path("restored");
    let [client, peer] = [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
    let name = ["--name", "new", "--initial-cluster-token", "after"];
    let cluster = format!("new={peer}");
    let cluster_args = ["--initial-cluster", &cluster, "--initial-advertise-peer-urls", &peer];
    let data = data.display().to_string();
    let file = file.display().to_string();
    let restore = [&["restore", &file, "--data-dir", &data], &name[..], &cluster_args[..]].concat();
    members.run_snapshot_tool(&restore);

    let log = std::fs::File::create(members.path("restored.log")).expect("log");
    let process = Command::new("etcd")
        .args(["--name", "new", "--data-dir", &data])
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", &cluster])
        .stdout(Stdio::null())
        .stderr(log)
        .spawn()
        .expect("etcd");

    let running = RestoredMember(process);
    let count = Command::new("etcdctl")
        .env("ETCDCTL_API", "3")
        .args([&format!("--endpoints={client}"), "--dial-timeout=20s", "--command-timeout=20s"])
        .args(["get", "/registry/large/", "--prefix", "--keys-only"])
        .output()
        .expect("etcdctl");

    let keys = String::from_utf8_lossy(&count.stdout);
    let keys = keys.lines().filter(|line| line.starts_with("/registry/")).count();
    (running, keys.to_string())
}
