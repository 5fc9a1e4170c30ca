//! Disaster recovery test in which two of three etcd members are lost, and the API server with them. It
//! snapshots the surviving member and runs the printed restore procedure verbatim.

use super::reboot::env_with_real_etcd;
use crate::outcomes::{describe_step, run_to_completion};
use pitstop::commands::plan::restore::{RestorePlan, RestoreRequest, plan_restore, require_quorum_lost};
use pitstop::domain::cluster::etcd::discovery::{Discovery, Distribution, EtcdLocation};
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::RunState;
use pitstop::engine::Backends;
use pitstop::engine::node_cache::diagnose_api_failure;
use pitstop::sim::api::faults::Connection;
use pitstop_testkit::etcd::{EtcdCluster, healthy_count};
use pitstop_testkit::{User, require};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;
use tokio::time::Instant;

/// Returns the location of an etcd that runs as a host service, with the first member's files.
fn etcd_location(members: &EtcdCluster) -> EtcdLocation {
    let path = |name: &str| members.path(name).display().to_string();
    EtcdLocation {
        distribution: Distribution::Service,
        name: String::new(),
        port: members.all[0].client,
        nodes: ["cp-1", "cp-2", "cp-3"].map(Into::into).to_vec(),
        external: Vec::new(),
        certs: ["ca.crt", "client.crt", "client.key"].map(path),
        data_dir: path("cp-1.data"),
        quota: None,
        pods: std::collections::BTreeMap::new(),
        health_port: None,
        others: Vec::new(),
    }
}

async fn run_snapshot(backends: &Backends) -> String {
    let start_time = Instant::now();
    let request = Request::new(Kind::Snapshot, Vec::new());
    let run = User::new(backends).begin(&request).await.run;
    let view = run_to_completion(run).await;
    assert!(start_time.elapsed() < Duration::from_secs(10), "{:?}", start_time.elapsed());
    assert_eq!(view.state, RunState::Done, "{view:?}");
    describe_step(&view, StepKind::Backup)
}

/// Installs stub commands and returns a `PATH` that finds them first. `cp-1` maps to this machine, other
/// hosts are unreachable, and commands unrelated to etcd do nothing.
fn install_stub_commands(members: &EtcdCluster) -> String {
    let dir = members.path("bin");
    std::fs::create_dir(&dir).expect("a directory");

    let host_guard = "case $1 in cp-1) ;; *) echo \"$1: no route to host\" >&2; exit 255;; esac";
    let programs = [
        ("ssh", format!("{host_guard}\nshift\nexec sh -c \"$*\"")),
        ("scp", format!("set -- \"${{2%%:*}}\" \"$1\" \"${{2#*:}}\"\n{host_guard}\ncp \"$2\" \"$3\"")),
        ("sudo", "exec \"$@\"".to_owned()),
        ("systemctl", String::new()),
        ("pkill", String::new()),
        ("pitstop", String::new()),
    ];

    for (name, text) in programs {
        let path = dir.join(name);
        std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).expect("written");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("executable");
    }
    format!("{}:{}", dir.display(), std::env::var("PATH").expect("PATH"))
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_restore_plan_recovers_from_quorum_loss() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(3).await;
    for key in 0..20 {
        members.etcdctl(0, &["put", &format!("/registry/pods/{key}"), "kept"]);
    }
    let (env, _) = env_with_real_etcd(&members, "[size]\ncontrol_planes = 3\nworkers = 1\n");
    let mut backends = env.backends.clone();
    backends.hosts = None;
    let etcd = backends.etcd.clone().expect("etcd");
    etcd.set_discovery(Discovery::Found(etcd_location(&members)));

    // The API server is unavailable, but etcd is healthy.
    env.sim.faults().set_connection(Connection::Hanging);
    let outcome = run_snapshot(&backends).await;
    assert!(outcome.contains("verified snapshot of cp-"), "{outcome}");

    let recipe = plan_restore(&backends, &RestoreRequest::default()).await.expect("no need of one").recipe;
    assert!(recipe.notes[0].contains("do not restore now"), "{recipe:?}");
    require_quorum_lost(&backends).await.expect_err("etcd has quorum");

    // Two members are lost. Data written after the snapshot exists only on the survivor.
    members.etcdctl(0, &["put", "/registry/pods/last", "kept"]);
    members.wait_until(&etcd, |view| view.members.iter().all(|member| member.lag == Some(0))).await;
    members.stop(1);
    members.stop(2);
    members.wait_until(&etcd, |view| view.has_lost_quorum() && healthy_count(view) == 0).await;
    env.sim.faults().set_connection(Connection::Down);
    require_quorum_lost(&backends).await.expect("quorum is lost");
    let error = backends.cluster.list_nodes().await.expect_err("the API is down");
    let message = diagnose_api_failure(&backends, error.into()).await.to_line();
    assert!(message.contains("etcd has no quorum") && message.contains("pitstop plan restore"), "{message}");
    let RestorePlan { recipe, .. } =
        plan_restore(&backends, &RestoreRequest::default()).await.expect("a way");
    assert_eq!(recipe.parts[0].lines[1], "pitstop snapshot && pitstop plan restore", "{recipe:#?}");

    let outcome = run_snapshot(&backends).await;
    assert!(outcome.contains("this snapshot from cp-1"), "{outcome}");

    let RestorePlan { recipe, file } =
        plan_restore(&backends, &RestoreRequest::default()).await.expect("a way");
    let path = install_stub_commands(&members);
    let (joining, parts) = recipe.parts.split_last().expect("parts");
    assert!(joining.lines.iter().any(|line| line.contains("member add cp-2")), "{joining:?}");

    for line in parts.iter().flat_map(|part| &part.lines) {
        // Emulate the service manager.
        if line.contains("systemctl stop etcd") {
            members.stop(0);
        }
        let output = Command::new("bash").args(["-c", line]).env("PATH", &path).output().expect("bash");
        assert!(output.status.success(), "{line}\n{}", String::from_utf8_lossy(&output.stderr));
        if line.contains("systemctl start etcd") {
            let initial = members.initial_cluster();
            members.launch(0, &initial, "existing");
        }
    }

    let name = file.path.file_name().expect("a name");
    assert!(file.path.exists() && !std::path::Path::new("/var/tmp").join(name).exists());
    let keys = members.etcdctl(0, &["get", "--prefix", "--keys-only", "/registry/pods/"]);
    assert_eq!(keys.split_whitespace().count(), 21, "{keys}");

    members.etcdctl(0, &["put", "/registry/pods/new", "written"]);
    let listed = members.etcdctl(0, &["member", "list"]);
    assert_eq!(listed.lines().count(), 1, "{listed}");
}
