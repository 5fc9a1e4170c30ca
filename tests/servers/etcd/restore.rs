//! Disaster recovery test in which two of three etcd members are lost, and the API server with them. It snapshots the
//! surviving member and runs the printed restore procedure verbatim.

use super::members::{Members, healthy};
use super::reboot::paced;
use crate::ended::{ended, to_its_end};
use crate::rows;
use pitstop::domain::cluster::ClusterState;
use pitstop::domain::etcd::place::{Discovery, Distribution, EtcdLocation};
use pitstop::domain::guard::Request;
use pitstop::domain::ids::OpId;
use pitstop::domain::plan::{Kind, StepKind};
use pitstop::domain::run::RunState;
use pitstop::engine::known::explain;
use pitstop::engine::{Backends, PlanInput, plan, start};
use pitstop::headless::restore::{RestorePlan, RestoreRequest, require_quorum_lost, way};
use pitstop::sim::api::faults::Connection;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;
use tokio::time::Instant;

/// Returns the location of an etcd that runs as a host service, with the first member's files.
fn place(members: &Members) -> EtcdLocation {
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

async fn snapshot(backends: &Backends) -> String {
    let begun = Instant::now();
    let request = Request::new(Kind::Snapshot, Vec::new());
    let facts = PlanInput::new(backends, ClusterState::default());
    let run =
        start(backends.clone(), plan(&request, &facts), rows::permit(Kind::Snapshot, &[]), OpId(1), true);
    let view = to_its_end(run).await;
    assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
    assert_eq!(view.state, RunState::Done, "{view:?}");
    ended(&view, StepKind::Backup)
}

/// Installs stub commands and returns a `PATH` that finds them first. `cp-1` maps to this machine, other hosts are
/// unreachable, and commands unrelated to etcd do nothing.
fn hosts(members: &Members) -> String {
    let dir = members.path("bin");
    std::fs::create_dir(&dir).expect("a directory");
    let live = "case $1 in cp-1) ;; *) echo \"$1: no route to host\" >&2; exit 255;; esac";
    let programs = [
        ("ssh", format!("{live}\nshift\nexec sh -c \"$*\"")),
        ("scp", format!("set -- \"${{2%%:*}}\" \"$1\" \"${{2#*:}}\"\n{live}\ncp \"$2\" \"$3\"")),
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
async fn two_of_three_members_are_lost_and_the_printed_way_brings_the_data_back() {
    let mut members = Members::start(3).await;
    for key in 0..20 {
        members.etcdctl(0, &["put", &format!("/registry/pods/{key}"), "kept"]);
    }
    let (stage, _) = paced(&members, "[size]\ncontrol_planes = 3\nworkers = 1\n");
    let mut backends = stage.backends.clone();
    backends.hosts = None;
    let etcd = backends.etcd.clone().expect("etcd");
    etcd.set_place(Discovery::Found(place(&members)));

    // The API server is unavailable, but etcd is healthy.
    stage.sim.faults().set_connection(Connection::Hanging);
    let taken = snapshot(&backends).await;
    assert!(taken.contains("verified snapshot of cp-"), "{taken}");

    let recipe = way(&backends, &RestoreRequest::default()).await.expect("no need of one").recipe;
    assert!(recipe.notes[0].contains("restore nothing"), "{recipe:?}");
    require_quorum_lost(&backends).await.expect_err("etcd has quorum");

    // Two members are lost. Data written after the snapshot exists only on the survivor.
    members.etcdctl(0, &["put", "/registry/pods/last", "kept"]);
    members.until(&etcd, |view| view.members.iter().all(|member| member.lag == Some(0))).await;
    members.stop(1);
    members.stop(2);
    members.until(&etcd, |view| view.has_lost_quorum() && healthy(view) == 0).await;
    stage.sim.faults().set_connection(Connection::Down);
    require_quorum_lost(&backends).await.expect("quorum is lost");
    let refused = backends.cluster.nodes().await.expect_err("the API is away");
    let why = explain(&backends, refused.into()).await.line();
    assert!(why.contains("etcd has no quorum") && why.contains("pitstop plan restore"), "{why}");
    let RestorePlan { recipe, .. } = way(&backends, &RestoreRequest::default()).await.expect("a way");
    assert_eq!(recipe.parts[0].lines[1], "pitstop snapshot && pitstop plan restore", "{recipe:#?}");

    let taken = snapshot(&backends).await;
    assert!(taken.contains("this is from one member, cp-1"), "{taken}");
    let RestorePlan { recipe, file } = way(&backends, &RestoreRequest::default()).await.expect("a way");
    let path = hosts(&members);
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
    std::fs::remove_file(std::path::Path::new("/var/tmp").join(name)).expect("the copy");
    let found = members.etcdctl(0, &["get", "--prefix", "--keys-only", "/registry/pods/"]);
    assert_eq!(found.split_whitespace().count(), 21, "{found}");
    members.etcdctl(0, &["put", "/registry/pods/new", "written"]);
    let listed = members.etcdctl(0, &["member", "list"]);
    assert_eq!(listed.lines().count(), 1, "{listed}");
}
