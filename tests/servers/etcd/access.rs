//! Tests other access methods with real etcd members: a proxy command, health ports without a client
//! certificate, and two clusters at once.

use pitstop::backend::dial::{Dialer, Stream};
use pitstop::backend::etcd::{Access, Etcd, EtcdOptions, ReadVia};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::cluster::etcd::MemberHealth;
use pitstop::domain::cluster::etcd::discovery::{ControlPod, discover};
use pitstop::domain::cluster::node::NodeRow;
use pitstop::domain::run::kinds::Kind;
use pitstop_testkit::etcd::{EtcdCluster, healthy_count};
use pitstop_testkit::{require, rows};
use std::collections::BTreeMap;
use std::path::Path;
use tokio_util::sync::CancellationToken;

/// A bash equivalent of `nc HOST PORT`.
const NETCAT_SCRIPT: &str = "exec 3<>/dev/tcp/$1/$2 || exit 1\ncat <&3 &\ncat >&3\nkill $! 2>/dev/null\n";

fn write_script(dir: &Path, name: &str, text: &str) -> Vec<String> {
    let path = dir.join(name);
    std::fs::write(&path, text).expect("a script");
    vec!["bash".to_owned(), path.display().to_string()]
}

fn with_args(mut command: Vec<String>, args: &[&str]) -> Vec<String> {
    command.extend(args.iter().map(|arg| (*arg).to_owned()));
    command
}

fn nodes() -> Vec<NodeRow> {
    ["cp-1", "cp-2", "cp-3"].map(|name| rows::node(name, "127.0.0.1")).into()
}

#[tokio::test]
async fn connects_through_proxy_command() {
    require!("etcd", "etcdctl");
    let members = EtcdCluster::start(3).await;
    let command = with_args(write_script(members.dir.path(), "nc", NETCAT_SCRIPT), &["{address}", "{port}"]);
    let options = EtcdOptions { access: Access::Command, command: command.clone(), ..members.options() };
    let etcd = Etcd::new(options, Dialer::tcp(), None);
    etcd.set_nodes(&nodes());
    let view = members.wait_until(&etcd, |view| healthy_count(view) == 3).await;
    assert_eq!(view.access, "command");
    assert_eq!(view.describe_clusters().as_deref(), Some("etcd 3/3, can lose 1"));
    let permit = rows::permit(Kind::Snapshot, &[]);
    let dir = members.path("snapshots");
    let cancel = CancellationToken::new();
    etcd.snapshot(None, &dir, |_, _| {}, &cancel, &permit).await.expect("a snapshot through a program");

    let failing = |text: &str| {
        let command = write_script(members.dir.path(), "failing", text);
        let options = EtcdOptions { access: Access::Command, command, ..members.options() };
        Etcd::new(options, Dialer::tcp(), None)
    };
    let error = failing("echo first >&2; echo 'no route to host' >&2; exit 1")
        .fetch_status()
        .await
        .expect_err("no way");
    assert!(error.to_string().contains("bash: no route to host"), "{error}");
    let timeout = failing("exec sleep 60").fetch_status().await.expect_err("nothing comes");
    assert_eq!(timeout.kind, FailureKind::Timeout, "{timeout}");

    let options = EtcdOptions { access: Access::Command, ..members.options() };
    let error = Etcd::new(options, Dialer::tcp(), None).fetch_status().await.expect_err("no program");
    assert!(error.to_string().contains("no command is configured"), "{error}");
}

#[tokio::test]
async fn reads_status_from_health_ports_without_certificate() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(3).await;
    let expected = members.etcd().fetch_status().await.expect("with a certificate");
    let mut text = String::from("case $1 in\n");
    for member in &members.all {
        text.push_str(&format!("{}) set -- 127.0.0.1 {};;\n", member.name, member.health));
    }
    text.push_str("esac\n");
    text.push_str(NETCAT_SCRIPT);
    let command = with_args(write_script(members.dir.path(), "health", &text), &["{node}"]);
    let options = EtcdOptions { access: Access::Command, command, ..EtcdOptions::default() };
    let etcd = Etcd::new(options, Dialer::tcp(), None);
    etcd.set_nodes(&nodes());

    let view = etcd.fetch_status().await.expect("without a certificate");
    assert_eq!(view.access, "health port, command");

    let nodes_by_id = |view: &pitstop::domain::cluster::etcd::EtcdView| -> BTreeMap<u64, Option<NodeName>> {
        view.members.iter().map(|member| (member.id, member.node.clone())).collect()
    };
    assert_eq!(nodes_by_id(&view), nodes_by_id(&expected));
    assert_eq!(healthy_count(&view), 3, "{view:#?}");

    let leaders: Vec<u64> = view.members.iter().filter(|member| member.is_leader()).map(|m| m.id).collect();
    assert_eq!(leaders, [expected.leader().expect("a leader").id]);

    for (actual, expected) in view.members.iter().zip(&expected.members) {
        let actual = actual.status.as_ref().expect("reported");
        let expected = expected.status.as_ref().expect("known");
        assert_eq!((&actual.version, actual.term), (&expected.version, 0));
        assert!(actual.db_size > 0 && actual.applied > 0 && actual.quota == Some(2 << 30), "{actual:?}");
        assert_eq!(actual.revision, expected.revision);
    }

    // Health ports give no information about quorum, even if all members are healthy.
    assert!(view.quorum().is_none() && view.leader().is_none());
    assert!(
        view.unseen.as_ref().is_some_and(|summary| summary.contains("no certificate")),
        "{:?}",
        view.unseen
    );
    assert_eq!(view.describe_clusters().as_deref(), Some("etcd: 3 reachable, quorum unknown"));

    let stopped = 2;
    let rest = [0, 1];
    members.stop(stopped);
    let view = members.wait_until(&etcd, |view| healthy_count(view) == 2).await;
    let down = view.member_on(&"cp-3".into()).expect("it stays in the view");
    assert!(down.poll_failure().is_some() && down.status.is_some(), "{down:?}");
    members.signal(rest[0], "-STOP");
    let view = members.wait_until(&etcd, |view| healthy_count(view) == 0).await;
    members.signal(rest[0], "-CONT");
    let alone = view.member_on(&"cp-2".into()).expect("cp-2");
    let MemberHealth::Unhealthy(reasons) = &alone.health else {
        assert!(matches!(alone.health, MemberHealth::Silent(_)), "{alone:?}");
        return;
    };
    assert!(!reasons.is_empty());
}

/// Returns the etcd-manager pods of the two etcd clusters that kops runs.
fn kops_etcd_pods() -> Vec<ControlPod> {
    let pod = |cluster: &str, node: &str| ControlPod {
        namespace: "kube-system".to_owned(),
        name: format!("etcd-manager-{cluster}-{node}"),
        uid: format!("uid-{cluster}-{node}"),
        node: Some(node.into()),
        labels: [("k8s-app".to_owned(), format!("etcd-manager-{cluster}"))].into(),
        args: vec!["/etcd-manager".to_owned()],
        env: std::collections::BTreeMap::new(),
    };
    let pods_of = |cluster: &'static str| ["cp-1", "cp-2", "cp-3"].map(move |node| pod(cluster, node));
    pods_of("main").into_iter().chain(pods_of("events")).collect()
}

/// Returns three nodes with distinct addresses.
fn nodes_with_addresses() -> Vec<NodeRow> {
    (1..=3).map(|n| rows::node(&format!("cp-{n}"), &format!("10.0.0.{n}"))).collect()
}

/// Returns a dialer that maps the given addresses to loopback ports.
fn loopback_dialer(ports: BTreeMap<String, u16>) -> Dialer {
    Dialer::new(move |address| {
        let port = ports.get(&address).copied();
        Box::pin(async move {
            let port = port.ok_or_else(|| std::io::Error::from(std::io::ErrorKind::ConnectionRefused))?;
            let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await?;
            Ok(Box::new(stream) as Stream)
        })
    })
}

/// Returns a client that has only certificates configured and discovers its endpoints.
fn discovering_client(options: EtcdOptions, ports: BTreeMap<String, u16>) -> Etcd {
    let options = EtcdOptions { access: Access::Direct, endpoints: BTreeMap::new(), ..options };
    let nodes = nodes_with_addresses();
    let etcd = Etcd::new(options, loopback_dialer(ports), None);
    etcd.set_discovery(discover(&nodes, &kops_etcd_pods()));
    etcd.set_nodes(&nodes);
    etcd
}

#[tokio::test]
async fn quorum_is_unknown_for_second_cluster_that_rejects_client() {
    require!("etcd", "etcdctl");
    let (main, events) = tokio::join!(EtcdCluster::start(3), EtcdCluster::start(3));
    let mut ports: BTreeMap<String, u16> = BTreeMap::new();
    for (n, (first, second)) in (1..).zip(main.all.iter().zip(&events.all)) {
        ports.insert(format!("10.0.0.{n}:4001"), first.client);
        ports.insert(format!("10.0.0.{n}:4002"), second.client);
    }

    // The client trusts both CAs, but each cluster accepts only its own client certificates.
    let read = |members: &EtcdCluster| std::fs::read_to_string(members.path("ca.crt")).expect("a file");
    let both = main.path("both.crt");
    std::fs::write(&both, read(&main) + &read(&events)).expect("written");

    let etcd = discovering_client(EtcdOptions { ca: Some(both), ..main.options() }, ports);
    let view = etcd.fetch_status().await.expect("the main cluster answers");
    assert_eq!((healthy_count(&view), view.others.len()), (3, 1));
    assert!(view.others[0].quorum().is_none() && view.others[0].unseen.is_some(), "{:#?}", view.others[0]);

    let summary = view.describe_clusters().expect("a summary");
    assert_eq!(summary, "etcd main 3/3, can lose 1; etcd events quorum unknown");
}

#[tokio::test]
async fn monitors_both_kops_clusters() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(3).await;
    // The same members serve as both clusters, which makes no difference to the client.
    let ports = (1..=3)
        .flat_map(|n| [4001, 4002].map(|port| (format!("10.0.0.{n}:{port}"), members.all[n - 1].client)))
        .collect();
    let etcd = discovering_client(members.options(), ports);
    let view =
        members.wait_until(&etcd, |view| view.clusters().all(|cluster| healthy_count(cluster) == 3)).await;
    assert_eq!(
        view.describe_clusters().as_deref(),
        Some("etcd main 3/3, can lose 1; etcd events 3/3, can lose 1")
    );
    assert_eq!(etcd.hash_all().await.expect("hashes").len(), 2);

    etcd.linearizable_read(&"cp-1".into(), ReadVia::OtherMember).await.expect("read in both");
    let (name, events) = etcd.named_extra_clusters().into_iter().next().expect("events");
    let dir = members.path("snapshots");
    let permit = rows::permit(Kind::Snapshot, &[]);
    let result = events.snapshot(None, &dir, |_, _| {}, &CancellationToken::new(), &permit).await;
    let location = result.expect("a snapshot of events").meta.place.expect("a place");
    assert_eq!((name.as_str(), location.name.as_str(), location.port), ("events", "events", 4002));
    members.stop(0);

    let view =
        members.wait_until(&etcd, |view| view.clusters().all(|cluster| healthy_count(cluster) == 2)).await;
    let summary = view.describe_clusters().expect("a summary");
    assert_eq!(summary, "etcd main 2/3, can lose 0; etcd events 2/3, can lose 0");
}
