//! Tests for etcd discovery, using the pods that each distribution creates.

use super::*;
use crate::kube::client::shapes::Items;
use pitstop_domain::NodeRow;
use pitstop_domain::cluster::etcd::discovery::{Discovery, EtcdLocation, discover};
use pitstop_domain::cluster::node::sample;
use serde_json::{Value, json};

fn parse_pods(items: Value) -> Vec<ControlPod> {
    let list: Items<PodObject> =
        serde_json::from_value(json!({ "kind": "PodList", "items": items })).expect("a list");
    list.items.into_iter().map(ControlPod::from).collect()
}

fn control_plane_nodes(version: &str, labels: &[(&str, &str)]) -> Vec<NodeRow> {
    (1..=3)
        .map(|n| NodeRow {
            name: format!("cp-{n}").as_str().into(),
            roles: std::iter::once("control-plane".to_owned())
                .chain(labels.iter().any(|(key, _)| key.ends_with("/etcd")).then(|| "etcd".to_owned()))
                .collect(),
            version: version.to_owned(),
            address: Some(format!("10.0.0.{n}")),
            labels: labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            ..sample()
        })
        .collect()
}

fn on_each_node(pod: impl Fn(&str, u8) -> Value) -> Value {
    (1..=3).map(|n| pod(&format!("cp-{n}"), n)).collect()
}

fn kubeadm_pod(node: &str, n: u8) -> Value {
    json!({
        "metadata": {
            "name": format!("etcd-{node}"), "namespace": "kube-system", "uid": format!("uid-{n}"),
            "labels": { "component": "etcd", "tier": "control-plane" },
            "annotations": { "kubeadm.kubernetes.io/etcd.advertise-client-urls": format!("https://10.0.0.{n}:2379") },
        },
        "spec": { "nodeName": node, "hostNetwork": true, "containers": [{ "name": "etcd", "command": [
            "etcd", format!("--advertise-client-urls=https://10.0.0.{n}:2379"), "--cert-file=/etc/kubernetes/pki/etcd/server.crt",
            "--client-cert-auth=true", "--data-dir=/var/lib/etcd", "--listen-metrics-urls=http://127.0.0.1:2381",
            format!("--listen-client-urls=https://127.0.0.1:2379,https://10.0.0.{n}:2379"),
        ] }] },
    })
}

fn rke2_pod(node: &str, n: u8) -> Value {
    json!({
        "metadata": {
            "name": format!("etcd-{node}"), "namespace": "kube-system", "uid": format!("uid-{n}"),
            "labels": { "component": "etcd", "tier": "control-plane" },
        },
        "spec": { "nodeName": node, "hostNetwork": true, "containers": [{ "name": "etcd", "command": ["etcd"],
            "args": ["--config-file=/var/lib/rancher/rke2/server/db/etcd/config"] }] },
    })
}

fn kops_pod(cluster: &'static str, port: u16) -> impl Fn(&str, u8) -> Value {
    move |node, n| {
        let command = format!(
            "mkfifo /tmp/pipe; (tee -a /var/log/etcd.log < /tmp/pipe & ) ; exec /etcd-manager \
             --backup-store=s3://state/backups/etcd/{cluster} --client-urls=https://__name__:{port} \
             --cluster-name=etcd-{cluster} --containerized=true > /tmp/pipe 2>&1"
        );

        json!({
            "metadata": {
                "name": format!("etcd-manager-{cluster}-{node}"), "namespace": "kube-system", "uid": format!("uid-{cluster}-{n}"),
                "labels": { "k8s-app": format!("etcd-manager-{cluster}") },
            },
            "spec": { "nodeName": node, "hostNetwork": true, "containers": [
                { "name": "etcd-manager", "command": ["/bin/sh", "-c", command] },
            ] },
        })
    }
}

fn openshift_pod(node: &str, n: u8) -> Value {
    json!({
        "metadata": {
            "name": format!("etcd-{node}"), "namespace": "openshift-etcd", "uid": format!("uid-{n}"),
            "labels": { "app": "etcd", "k8s-app": "etcd", "etcd": "true" },
        },
        "spec": { "nodeName": node, "hostNetwork": true, "containers": [
            { "name": "etcdctl", "command": ["/bin/bash", "-c", "trap TERM INT; sleep infinity & wait"] },
            { "name": "etcd", "command": ["/bin/sh", "-c", "exec etcd --listen-client-urls=https://0.0.0.0:2379"] },
        ] },
    })
}

fn api_server_pod(urls: &'static str) -> impl Fn(&str, u8) -> Value {
    move |node, n| {
        json!({
            "metadata": {
                "name": format!("kube-apiserver-{node}"), "namespace": "kube-system", "uid": format!("uid-{n}"),
                "labels": { "component": "kube-apiserver", "tier": "control-plane" },
            },
            "spec": { "nodeName": node, "containers": [{ "name": "kube-apiserver", "command": [
                "kube-apiserver", "--etcd-cafile=/etc/ssl/etcd/ssl/ca.pem", "--etcd-certfile=/etc/ssl/etcd/ssl/node.pem",
                "--etcd-keyfile=/etc/ssl/etcd/ssl/node-key.pem", format!("--etcd-servers={urls}"),
            ] }] },
        })
    }
}

/// A test case: its name, nodes, pods and expected summary.
///
/// The summary lists the distribution, port, node count, external member count, pod count, health port and CA
/// path.
type DiscoveryCase = (&'static str, Vec<NodeRow>, Value, &'static str);

fn distributions() -> [DiscoveryCase; 8] {
    let etcd = [("node-role.kubernetes.io/etcd", "true")];
    [
        (
            "kubeadm",
            control_plane_nodes("v1.34.2", &[]),
            on_each_node(kubeadm_pod),
            "Kubeadm 2379 3 0 3 Some(2381) /etc/kubernetes/pki/etcd/ca.crt",
        ),
        (
            "RKE2",
            control_plane_nodes("v1.33.1+rke2r1", &etcd),
            on_each_node(rke2_pod),
            "Rke2 2379 3 0 3 Some(2381) /var/lib/rancher/rke2/server/tls/etcd/server-ca.crt",
        ),
        (
            "k3s",
            control_plane_nodes("v1.33.1+k3s1", &etcd),
            json!([]),
            "K3s 2379 3 0 0 Some(2381) /var/lib/rancher/k3s/server/tls/etcd/server-ca.crt",
        ),
        (
            "kops",
            control_plane_nodes("v1.32.0", &[]),
            on_each_node(kops_pod("main", 4001)),
            "Kops 4001 3 0 3 None /srv/kubernetes/kube-apiserver/etcd-ca.crt",
        ),
        (
            "OpenShift",
            control_plane_nodes("v1.31.4", &[]),
            on_each_node(openshift_pod),
            "OpenShift 2379 3 0 3 None /etc/kubernetes/static-pod-resources/etcd-certs/configmaps/etcd-all-bundles/server-ca-bundle.crt",
        ),
        (
            "kubespray",
            control_plane_nodes("v1.32.0", &[]),
            on_each_node(api_server_pod("https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379")),
            "Service 2379 3 0 0 None /etc/ssl/etcd/ssl/ca.pem",
        ),
        (
            "kubeadm, external",
            control_plane_nodes("v1.34.2", &[]),
            on_each_node(api_server_pod("https://10.9.0.1:2379,https://10.9.0.2:2379,https://10.9.0.3:2379")),
            "External 2379 0 3 0 None /etc/ssl/etcd/ssl/ca.pem",
        ),
        (
            "k0s",
            control_plane_nodes("v1.32.1+k0s", &[]),
            json!([]),
            "K0s 2379 3 0 0 None /var/lib/k0s/pki/etcd/ca.crt",
        ),
    ]
}

#[test]
fn discovers_etcd_in_each_distribution() {
    for (name, nodes, items, expected) in distributions() {
        let Discovery::Found(location) = discover(&nodes, &parse_pods(items)) else {
            panic!("{name} is not found")
        };
        let EtcdLocation { distribution, port, nodes, external, pods, health_port, certs, .. } = location;
        let summary = format!(
            "{distribution:?} {port} {} {} {} {health_port:?} {}",
            nodes.len(),
            external.len(),
            pods.len(),
            certs[0]
        );
        assert_eq!(summary, expected, "{name}");
    }
}

#[test]
fn discovers_kops_events_cluster() {
    let mut items = on_each_node(kops_pod("main", 4001));
    let events = on_each_node(kops_pod("events", 4002));
    if let (Some(all), Some(events)) = (items.as_array_mut(), events.as_array()) {
        all.extend(events.iter().cloned());
    }
    let Discovery::Found(location) = discover(&control_plane_nodes("v1.32.0", &[]), &parse_pods(items))
    else {
        panic!("found")
    };
    let [events] = &location.others[..] else { panic!("{location:?}") };
    assert_eq!((location.name.as_str(), events.name.as_str(), events.port), ("main", "events", 4002));
    assert_eq!(events.pods[&"cp-3".into()].name, "etcd-manager-events-cp-3");
    assert_eq!(events.pods[&"cp-3".into()].uid, "uid-events-3");
}

#[test]
fn explains_why_etcd_is_unavailable() {
    let reason_for = |version: &str, labels: &[(&str, &str)], os: &str| {
        let mut nodes = control_plane_nodes(version, labels);
        for row in &mut nodes {
            os.clone_into(&mut row.os_image);
        }
        match discover(&nodes, &[]) {
            Discovery::NotAvailable { reason, hint, .. } => format!("{reason} ({hint})"),
            other => panic!("{version}: {other:?}"),
        }
    };

    assert!(reason_for("v1.34.2", &[], "Talos (v1.9.1)").contains("talosctl"));
    assert!(reason_for("v1.32.3", &[("microk8s.io/cluster", "true")], "Ubuntu 24.04").contains("dqlite"));
    assert!(
        reason_for("v1.33.1+k3s1", &[], "Ubuntu 24.04")
            .starts_with("no node runs etcd; this k3s cluster uses SQLite")
    );

    let managed = |version: &str, label: (&str, &str)| {
        let mut nodes = control_plane_nodes(version, &[label]);
        for row in &mut nodes {
            row.roles = vec!["worker".to_owned()];
        }
        match discover(&nodes, &[]) {
            Discovery::NotAvailable { reason, .. } => reason,
            other => panic!("{version}: {other:?}"),
        }
    };

    assert!(managed("v1.31.2-eks-7f9249a", ("a", "b")).starts_with("EKS manages"));
    assert!(managed("v1.31.2-gke.100", ("a", "b")).starts_with("GKE manages"));
    assert!(managed("v1.31.2", ("kubernetes.azure.com/cluster", "x")).starts_with("AKS manages"));
}
