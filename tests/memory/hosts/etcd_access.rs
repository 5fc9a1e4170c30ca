//! Tests that etcd access falls back to the next method when one fails, and reports each failure.

use super::{Fixture, dialer};
use pitstop::backend::etcd::{Access, Etcd, EtcdOptions};
use pitstop::backend::kube::{Cluster, KubeOptions};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::cluster::etcd::MemberHealth;
use pitstop::domain::cluster::etcd::discovery::discover;
use pitstop::domain::run::kinds::Kind;
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::host::Sudo;
use pitstop_testkit::rows;
use tokio_util::sync::CancellationToken;

const CONTROL_PLANE_NODES: [&str; 3] = ["cp-1", "cp-2", "cp-3"];

async fn serve_api(fixture: &Fixture) -> (pitstop::sim::ServedCluster, Cluster) {
    let served =
        pitstop::sim::serve(&fixture.cluster, &fixture.dir.path().join("served")).await.expect("served");
    let kube = KubeOptions { kubeconfig: Some(served.kubeconfig.clone()), ..KubeOptions::default() };
    let cluster = Cluster::connect(&kube).await.expect("a kubeconfig");
    (served, cluster)
}

fn options_with_cert_files(fixture: &Fixture, access: Access) -> EtcdOptions {
    let file = |name: &str| Some(fixture.dir.path().join("served/etcd").join(name));
    EtcdOptions {
        access,
        ca: file("ca.crt"),
        cert: file("client.crt"),
        key: file("client.key"),
        ..EtcdOptions::default()
    }
}

async fn with_discovery(fixture: &Fixture, etcd: Etcd, cluster: &Cluster) -> Etcd {
    let etcd = etcd.with_port_forward(cluster.clone());
    let pods = cluster.list_control_plane_pods().await.expect("pods");
    etcd.set_discovery(discover(&fixture.nodes, &pods));
    etcd.set_nodes(&fixture.nodes);
    etcd
}

#[tokio::test]
async fn reaches_each_member_through_port_forward() {
    let fixture = Fixture::new();
    let (served, balanced) = serve_api(&fixture).await;
    // The API server of cp-3 stalls once its member stops, and the balancer would still send connections to it.
    let servers = balanced.discover_endpoints().await.expect("the API servers");
    let mut kube = KubeOptions { kubeconfig: Some(served.kubeconfig.clone()), ..KubeOptions::default() };
    kube.overrides.server = Some(format!("https://{}", servers[0]));
    let cluster = Cluster::connect(&kube).await.expect("a kubeconfig");

    let etcd =
        Etcd::new(options_with_cert_files(&fixture, Access::PortForward), dialer(&fixture.cluster), None);
    let error = etcd.fetch_status().await.expect_err("no API server");
    assert!(error.to_string().contains("no API server"), "{error}");
    let etcd = with_discovery(&fixture, etcd, &cluster).await;
    let view = etcd.fetch_status().await.expect("through the API server");
    assert_eq!(view.describe_clusters().as_deref(), Some("etcd 3/3, can lose 1"), "{view:#?}");
    assert_eq!((view.access.as_str(), view.tried.len()), ("port-forward", 0));
    let permit = rows_permit(Kind::Snapshot);
    let dir = fixture.dir.path().join("snapshots");
    let cancel = CancellationToken::new();
    let file = etcd.snapshot(None, &dir, |_, _| {}, &cancel, &permit).await.expect("a snapshot");
    assert_eq!(file.meta.size, 512 * 1024 + 32);

    fixture.cluster.ensemble().update_faults("cp-3", |faults| faults.stopped = true);
    let view = etcd.fetch_status().await.expect("the others answer");
    let MemberHealth::Silent(failure) = &view.member_on(&"cp-3".into()).expect("cp-3").health else {
        panic!("{view:#?}")
    };
    assert!(failure.to_line().contains("dial tcp4 127.0.0.1:2379"), "{}", failure.to_line());

    // Without certificates, fall back to the health port over the same port-forward.
    let bare = EtcdOptions { access: Access::PortForward, ..EtcdOptions::default() };
    let bare = with_discovery(&fixture, Etcd::new(bare, dialer(&fixture.cluster), None), &cluster).await;
    let view = bare.fetch_status().await.expect("health ports");
    assert_eq!(view.access, "health port, port-forward");
    assert_eq!(view.members.iter().filter(|member| member.health.is_healthy()).count(), 2, "{view:#?}");
    assert!(view.tried.iter().any(|attempt| attempt.starts_with("cp-3: ")), "{:?}", view.tried);
}

#[tokio::test]
async fn names_missing_port_forward_permission() {
    let fixture = Fixture::new();
    let (_served, cluster) = serve_api(&fixture).await;
    let resource = Some("pods/portforward".to_owned());
    fixture.cluster.faults().forbid(RequestFilter { resource, ..RequestFilter::default() });
    let etcd =
        Etcd::new(options_with_cert_files(&fixture, Access::PortForward), dialer(&fixture.cluster), None);
    let error = with_discovery(&fixture, etcd, &cluster).await.fetch_status().await.expect_err("forbidden");
    assert_eq!(error.kind, FailureKind::Forbidden, "{error}");
    assert!(error.to_string().contains("pods/portforward"), "{error}");
    assert!(error.to_failure().to_line().contains("pitstop-host-access"), "{error}");
}

#[tokio::test]
async fn falls_back_to_port_forward_when_ssh_forwarding_is_prohibited() {
    let fixture = Fixture::new();
    let (_served, cluster) = serve_api(&fixture).await;
    for node in CONTROL_PLANE_NODES {
        fixture.cluster.host(node).expect("host").update_faults(|faults| faults.forwarding_prohibited = true);
    }

    let etcd = with_discovery(&fixture, fixture.etcd(), &cluster).await;
    let view = etcd.fetch_status().await.expect("by the second way, with certificates from the hosts");
    assert_eq!(view.describe_clusters().as_deref(), Some("etcd 3/3, can lose 1"), "{view:#?}");
    assert_eq!(view.access, "port-forward");
    assert!(view.tried.iter().any(
        |attempt| attempt.starts_with("cp-1: ssh: ") && attempt.contains("prohibited by the SSH server")
    ));

    // If both methods fail, the error gives the reason for each.
    let options = EtcdOptions { access: Access::Auto, ..EtcdOptions::default() };
    let etcd =
        Etcd::new(options, dialer(&fixture.cluster), Some(fixture.hosts.clone())).with_port_forward(cluster);
    etcd.set_nodes(&fixture.nodes);

    let error = etcd.fetch_status().await.expect_err("no pod is known").to_string();
    assert!(
        error.contains("ssh: ") && error.contains("port-forward: ") && error.contains("no etcd pod"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn reads_health_ports_over_ssh_without_sudo() {
    let fixture = Fixture::new();
    for node in CONTROL_PLANE_NODES {
        fixture.cluster.host(node).expect("host").update_faults(|faults| faults.sudo = Sudo::RebootOnly);
    }

    let etcd = fixture.etcd();
    let view = etcd.fetch_status().await.expect("health ports");
    assert_eq!(view.access, "health port, ssh");
    assert_eq!(view.members.len(), 3);
    assert!(view.members.iter().all(|member| member.health.is_healthy()), "{view:#?}");
    assert!(view.quorum().is_none(), "quorum is unknown");

    let leaders: Vec<_> = view.members.iter().filter(|member| member.is_leader()).collect();
    assert_eq!(leaders.iter().filter_map(|member| member.node.clone()).collect::<Vec<_>>(), ["cp-1".into()]);
    fixture.cluster.ensemble().update_faults("cp-2", |faults| faults.nospace = true);

    let view = etcd.fetch_status().await.expect("health ports");
    assert!(view.members.iter().all(|member| !member.health.is_healthy()), "{view:#?}");
    fixture.cluster.ensemble().update_faults("cp-2", |faults| faults.nospace = false);

    // If SSH forwarding is prohibited too, curl runs on the host instead.
    for node in CONTROL_PLANE_NODES {
        fixture.cluster.host(node).expect("host").update_faults(|faults| faults.forwarding_prohibited = true);
    }

    let view = etcd.fetch_status().await.expect("by curl");
    assert!(view.members.iter().all(|member| member.health.is_healthy()), "{view:#?}");
}

#[tokio::test(start_paused = true)]
async fn reads_certificates_from_another_host_when_one_hangs() {
    let fixture = Fixture::new();
    fixture.cluster.host("cp-1").expect("host").update_faults(|faults| faults.hang = true);
    let view = fixture.etcd().fetch_status().await.expect("certificates of another host");
    assert_eq!(view.describe_clusters().as_deref(), Some("etcd 2/3, can lose 0"), "{view:#?}");
}

fn rows_permit(kind: Kind) -> pitstop::domain::run::guard::Permit {
    rows::permit(kind, &[])
}
