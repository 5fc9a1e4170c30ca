//! Tests for etcd discovery, with one fixture per distribution.

use super::*;

fn node(name: &str, version: &str, role: &str) -> NodeRow {
    NodeRow {
        name: name.into(),
        uid: name.into(),
        roles: vec![role.into()],
        version: version.into(),
        address: Some(format!("10.0.0.{}", name.rsplit('-').next().unwrap_or("1"))),
        ..crate::cluster::node::sample()
    }
}

fn control_planes(version: &str) -> Vec<NodeRow> {
    ["cp-1", "cp-2", "cp-3"].map(|name| node(name, version, "control-plane")).into()
}

fn pod(label: (&str, &str), node_name: &str, args: &[&str]) -> ControlPod {
    ControlPod {
        namespace: "kube-system".into(),
        name: format!("{}-{node_name}", label.1),
        uid: format!("uid-{}-{node_name}", label.1),
        node: Some(node_name.into()),
        labels: [(label.0.to_owned(), label.1.to_owned())].into(),
        args: args.iter().map(|arg| (*arg).to_owned()).collect(),
        env: BTreeMap::new(),
    }
}

fn expect_location(nodes: &[NodeRow], pods: &[ControlPod]) -> EtcdLocation {
    match discover(nodes, pods) {
        Discovery::Found(location) => location,
        other => panic!("{other:?}"),
    }
}

fn unavailable_reason(nodes: &[NodeRow], pods: &[ControlPod]) -> String {
    match discover(nodes, pods) {
        Discovery::NotAvailable { reason, hint, .. } => {
            assert!(!hint.is_empty());
            reason
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn reads_kubeadm_settings_from_pod_flags() {
    let args = [
        "etcd",
        "--data-dir=/srv/etcd",
        "--listen-client-urls=https://127.0.0.1:12379,https://10.0.0.1:12379",
        "--quota-backend-bytes",
        "8589934592",
    ];

    let pods = ["cp-1", "cp-2", "cp-3"].map(|node_name| pod(("component", "etcd"), node_name, &args));
    let location = expect_location(&control_planes("v1.34.2"), &pods);
    assert_eq!(
        (location.distribution, location.port, location.nodes.len()),
        (Distribution::Kubeadm, 12379, 3)
    );

    // kubeadm hosts have no `etcdctl`.
    let client = location.remote_etcdctl_command(|node| node.as_str() != "cp-1").expect("a host that is up");
    let prefix =
        "kubectl -n kube-system exec etcd-cp-2 -- etcdctl --endpoints=https://127.0.0.1:12379 --cacert=";
    assert!(client.starts_with(prefix), "{client}");
    assert_eq!(
        (&*location.data_dir, location.quota, location.health_port),
        ("/srv/etcd", Some(8 << 30), Some(2381))
    );
    assert_eq!(location.pods[&NodeName::from("cp-2")].to_string(), "kube-system/etcd-cp-2");
    assert_eq!(location.certs[1], "/etc/kubernetes/pki/etcd/healthcheck-client.crt");
}

#[test]
fn reads_quota_from_flags_or_env_without_guessing() {
    let quota = |args: &[&str], env: Option<&str>| {
        let mut etcd = pod(("component", "etcd"), "cp-1", args);
        etcd.env.extend(env.map(|value| ("ETCD_QUOTA_BACKEND_BYTES".to_owned(), value.to_owned())));
        expect_location(&control_planes("v1.34.2"), &[etcd]).quota
    };
    assert_eq!(
        quota(&["etcd", "--name=cp-1"], None),
        Some(DEFAULT_QUOTA),
        "all settings are visible and none sets a quota"
    );
    assert_eq!(quota(&["/bin/sh", "-c", "exec etcd --name=x"], Some("8589934592")), Some(8 << 30));
    assert_eq!(
        quota(&["sh", "-c", "exec etcd --quota-backend-bytes=4294967296 --name=x"], None),
        Some(4 << 30)
    );
    assert_eq!(quota(&["etcd", "--config-file=/var/lib/etcd/config"], None), None);
    assert_eq!(quota(&["etcd"], Some("")), None, "the value is in a ConfigMap");
}

#[test]
fn detects_rke2_paths() {
    let pods = [pod(("component", "etcd"), "cp-1", &["etcd", "--config-file=/var/lib/rancher/x"])];
    let location = expect_location(&control_planes("v1.33.1+rke2r1"), &pods);
    assert_eq!(location.distribution, Distribution::Rke2);
    assert_eq!(location.certs[0], "/var/lib/rancher/rke2/server/tls/etcd/server-ca.crt");
    assert_eq!(location.data_dir, "/var/lib/rancher/rke2/server/db/etcd");
}

#[test]
fn k3s_requires_etcd_role_label() {
    let mut nodes = control_planes("v1.33.1+k3s1");
    assert!(unavailable_reason(&nodes, &[]).contains("SQLite"));
    nodes[1].labels.insert("node-role.kubernetes.io/etcd".into(), "true".into());
    nodes[1].roles.push("etcd".into());
    let location = expect_location(&nodes, &[]);
    assert_eq!((location.distribution, location.nodes), (Distribution::K3s, vec!["cp-2".into()]));
}

#[test]
fn detects_kops_main_and_events_clusters() {
    let pods = [
        pod(("k8s-app", "etcd-manager-main"), "cp-1", &["/etcd-manager"]),
        pod(
            ("k8s-app", "etcd-manager-events"),
            "cp-1",
            &[
                "/bin/sh",
                "-c",
                "/etcd-manager --client-urls=https://__name__:4102 --cluster-name=etcd-events",
            ],
        ),
    ];
    let location = expect_location(&control_planes("v1.32.0"), &pods);
    assert_eq!((location.distribution, &*location.name, location.port), (Distribution::Kops, "main", 4001));

    let [events] = &location.others[..] else { panic!("{location:?}") };
    assert_eq!((&*events.name, events.port, events.nodes.len()), ("events", 4102, 1));
    assert_eq!(events.pods[&NodeName::from("cp-1")].name, "etcd-manager-events-cp-1");
    assert_eq!((events.label().as_str(), events.health_port), ("etcd events", None));
    assert!(expect_location(&control_planes("v1.32.0"), &pods[..1]).others.is_empty());
}

#[test]
fn openshift_uses_per_node_certificates() {
    let mut etcd = pod(("app", "etcd"), "cp-1", &[]);
    etcd.namespace = "openshift-etcd".into();
    let location = expect_location(&control_planes("v1.31.4"), &[etcd]);
    assert_eq!(location.distribution, Distribution::OpenShift);
    assert!(location.certs[1].ends_with("etcd-peer-{node}.crt"));
}

#[test]
fn locates_host_etcd_from_api_server_flags() {
    let args = [
        "kube-apiserver",
        "--etcd-servers=https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379",
        "--etcd-cafile=/etc/ssl/etcd/ssl/ca.pem",
        "--etcd-certfile=/etc/ssl/etcd/ssl/node-cp-1.pem",
        "--etcd-keyfile=/etc/ssl/etcd/ssl/node-cp-1-key.pem",
    ];
    let location =
        expect_location(&control_planes("v1.32.0"), &[pod(("component", "kube-apiserver"), "cp-1", &args)]);
    assert_eq!((location.distribution, location.nodes.len()), (Distribution::Service, 3));
    assert_eq!(location.certs[0], "/etc/ssl/etcd/ssl/ca.pem");

    let args = [
        "kube-apiserver",
        "--etcd-servers=https://10.9.9.1:2379,https://10.9.9.2:2379",
        "--etcd-cafile=/pki/ca",
    ];
    let location =
        expect_location(&control_planes("v1.32.0"), &[pod(("component", "kube-apiserver"), "cp-1", &args)]);
    assert_eq!(location.distribution, Distribution::External);
    assert_eq!(location.external, ["10.9.9.1:2379", "10.9.9.2:2379"]);

    // Nodes match by address or name. An unmatched endpoint does not make the others external.
    let mut nodes = control_planes("v1.32.0");
    nodes[0].addresses = vec!["203.0.113.1".into(), "fd00::1".into()];
    let args = [
        "kube-apiserver",
        "--etcd-servers=https://[fd00::1]:2379,https://CP-2:2379,https://203.0.113.9:2379",
    ];
    let location = expect_location(&nodes, &[pod(("component", "kube-apiserver"), "cp-1", &args)]);
    assert_eq!(location.nodes, ["cp-1".into(), "cp-2".into()]);
    assert_eq!(location.external, ["203.0.113.9:2379"]);

    let args = [
        "kube-apiserver",
        "--etcd-servers=https://10.0.0.1:2379",
        "--etcd-servers-overrides=/events#https://10.0.0.1:2383;https://10.0.0.2:2383",
    ];
    let location =
        expect_location(&control_planes("v1.32.0"), &[pod(("component", "kube-apiserver"), "cp-1", &args)]);
    assert_eq!((&*location.name, location.others.len()), ("main", 1));
    assert_eq!(
        (&*location.others[0].name, location.others[0].port, location.others[0].nodes.len()),
        ("events", 2383, 2)
    );

    let args = ["kube-apiserver", "--etcd-servers", "https://127.0.0.1:2379"];
    let location =
        expect_location(&control_planes("v1.32.0"), &[pod(("k8s-app", "kube-apiserver"), "cp-1", &args)]);
    assert_eq!((location.distribution, location.nodes.len()), (Distribution::Service, 3));
}

#[test]
fn explains_why_etcd_is_unavailable() {
    let mut talos = control_planes("v1.34.2");
    talos[0].os_image = "Talos (v1.9.1)".into();
    assert!(unavailable_reason(&talos, &[]).contains("Talos"));

    let mut microk8s = control_planes("v1.34.2");
    microk8s[0].labels.insert("microk8s.io/cluster".into(), "true".into());
    assert!(unavailable_reason(&microk8s, &[]).contains("dqlite"));
    assert!(unavailable_reason(&[node("ip-1", "v1.31.2-eks-7f9249a", "worker")], &[]).starts_with("EKS"));
    assert!(unavailable_reason(&[node("gke-1", "v1.31.2-gke.100", "worker")], &[]).starts_with("GKE"));

    let mut aks = node("aks-1", "v1.31.2", "worker");
    aks.labels.insert("kubernetes.azure.com/cluster".into(), "x".into());
    assert!(unavailable_reason(&[aks], &[]).starts_with("AKS"));
    assert!(
        unavailable_reason(&[node("w-1", "v1.31.2", "worker")], &[]).contains("no control-plane nodes found")
    );
    assert!(unavailable_reason(&[node("w-1", "v1.31.2+k0s", "worker")], &[]).contains("k0s"));
    assert_eq!(expect_location(&control_planes("v1.31.2+k0s"), &[]).data_dir, "/var/lib/k0s/etcd");
}

#[test]
fn unrecognized_cluster_is_unknown() {
    assert_eq!(discover(&control_planes("v1.34.2"), &[]), Discovery::Unknown);
    assert_eq!(discover(&[], &[]), Discovery::Unknown);
}
