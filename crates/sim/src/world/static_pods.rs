//! The control plane's static pods, as kubeadm configures them, and their mirror pods.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::context::Context;
use super::read::{Key, fingerprint, name, text};
use super::{Change, Controller, node_status, pods};
use crate::store::resources::{NODES, PODS};
use crate::{ChangeKind, Object};

const NAMESPACE: &str = "kube-system";
/// The static pods on a control-plane node.
const COMPONENTS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// The longest time an upgraded kubelet takes to replace its mirror pods. Two out of three nodes are faster.
const MAX_REPLACEMENT_DELAY: Duration = Duration::from_secs(90);

/// The part of the kubelets that maintains mirror pods. Its work queue keys identify nodes.
#[derive(Default)]
pub struct StaticPods {
    /// When to replace the mirror pods created by each node's previous kubelet version.
    replace_at: HashMap<String, Instant>,
}

impl Controller for StaticPods {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == NODES && change.kind != ChangeKind::Deleted {
            let node = &change.object;
            let previous = change.previous.as_ref();
            if previous.is_some_and(|previous| kubelet_minor_version(previous) != kubelet_minor_version(node))
            {
                self.restart_static_pods(node, context);
            }
            if previous.is_none_or(|previous| previous["status"] != node["status"]) {
                context.enqueue(Key::of(&change.object));
            }
        } else if *change.resource == PODS
            && change.kind == ChangeKind::Deleted
            && super::read::is_mirror(&change.object)
        {
            context.enqueue(Key::cluster(text(&change.object, "/spec/nodeName")));
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let is_control_plane = context.specs.get(&key.name).is_some_and(|spec| spec.control_plane);
        let Some(node) = context.get(&NODES, key) else { return };
        if !is_control_plane || !context.kubelets.contains(&key.name) {
            return;
        }

        let excluded = context.specs.get(&key.name).map(|spec| spec.without.clone()).unwrap_or_default();
        for component in COMPONENTS.into_iter().filter(|name| !excluded.iter().any(|other| other == name)) {
            let pod_key = Key::new(NAMESPACE, &format!("{component}-{}", key.name));
            if context.get(&PODS, &pod_key).is_none() {
                let pod = build_mirror_pod(context, &node, component);
                context.create_pod(pod);
            }
        }
        self.replace_due_mirror_pods(&node, context);
    }
}

impl StaticPods {
    /// Restarts the static pods after a kubelet minor upgrade, which changes their manifest hashes, and
    /// schedules the replacement of their mirror pods.
    ///
    /// Does nothing if the control-plane version follows the kubelet's, because the manifests themselves
    /// change in that case.
    fn restart_static_pods(&mut self, node: &Object, context: &mut Context) {
        let key = Key::of(node);
        if context.specs.get(&key.name).is_none_or(|spec| spec.control_plane_version.is_none()) {
            return;
        }

        let share = u32::try_from(node_status::node_index(context, &key.name) % 3).unwrap_or_default() + 1;
        let due = context.deadline_after(MAX_REPLACEMENT_DELAY * share / 3);
        self.replace_at.insert(key.name.clone(), due);
        context.enqueue_at(key, due);

        let now = context.stamp("");
        for pod in mirror_pods(context, node) {
            let host = text(&pod, "/status/hostIP");
            let address = text(&pod, "/status/podIP");
            context.modify(&PODS, &Key::of(&pod), |pod| pods::set_running(pod, host, address, &now));
        }
    }

    /// Replaces the node's outdated mirror pods once they are due.
    fn replace_due_mirror_pods(&mut self, node: &Object, context: &mut Context) {
        let node_name = name(node);
        if self.replace_at.get(node_name).is_none_or(|due| *due > Instant::now()) {
            return;
        }
        self.replace_at.remove(node_name);
        for pod in mirror_pods(context, node) {
            let mut replacement = build_mirror_pod(context, node, text(&pod, "/metadata/labels/component"));
            replacement["status"] = pod["status"].clone();
            context.delete_now(&pod);
            context.create_pod(replacement);
        }
    }
}

fn kubelet_minor_version(node: &Value) -> &str {
    text(node, "/status/nodeInfo/kubeletVersion").rsplit_once('.').map_or("", |(minor, _)| minor)
}

fn mirror_pods(context: &Context, node: &Object) -> Vec<Object> {
    let get_pod =
        |component| context.get(&PODS, &Key::new(NAMESPACE, &format!("{component}-{}", name(node))));
    COMPONENTS.into_iter().filter_map(get_pod).collect()
}

/// Deletes a node's mirror pods, except etcd's, after its manifests have changed. The kubelet then recreates
/// them.
pub fn recreate_mirror_pods(context: &mut Context, node: &str) {
    for component in COMPONENTS {
        let key = Key::new(NAMESPACE, &format!("{component}-{node}"));
        if let Some(pod) = context.get(&PODS, &key).filter(|_| component != "etcd") {
            context.delete_now(&pod);
        }
    }
}

/// Builds the mirror pod for `component`, already bound to `node` but not yet running.
fn build_mirror_pod(context: &Context, node: &Object, component: &str) -> Value {
    let node_name = name(node);
    let address = node_address(node);
    let configured = context.specs.get(node_name).and_then(|spec| spec.control_plane_version.as_deref());
    let version = configured.unwrap_or_else(|| text(node, "/status/nodeInfo/kubeletVersion"));
    let is_initial_version = component == "etcd" || version == context.cluster.version;
    let manifest = if is_initial_version { String::new() } else { version.to_owned() };

    // A member that joins an existing cluster starts with different flags than the initial members.
    let joined = if component == "etcd" { text(node, "/metadata/uid") } else { "" };
    let kubelet = kubelet_minor_version(node);
    let kubelet = if context.cluster.version.starts_with(&format!("{kubelet}.")) { "" } else { kubelet };
    let hash = fingerprint(&format!("{component}{node_name}{manifest}{joined}{kubelet}"));
    let hash = format!("{hash:08x}").repeat(4);
    let mut annotations = json!({
        "kubernetes.io/config.hash": hash, "kubernetes.io/config.mirror": hash,
        "kubernetes.io/config.seen": context.stamp(node_name), "kubernetes.io/config.source": "file",
    });

    match component {
        "etcd" => {
            annotations["kubeadm.kubernetes.io/etcd.advertise-client-urls"] =
                format!("https://{address}:2379").into();
        }
        "kube-apiserver" => {
            annotations["kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint"] =
                format!("{address}:6443").into();
        }
        _ => {}
    }

    let image = match component {
        "etcd" => format!("registry.k8s.io/etcd:{}-0", context.cluster.etcd),
        _ => format!("registry.k8s.io/{component}:{version}"),
    };

    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": format!("{component}-{node_name}"), "namespace": NAMESPACE,
            "labels": { "component": component, "tier": "control-plane" }, "annotations": annotations,
            "ownerReferences": [{ "apiVersion": "v1", "kind": "Node", "name": node_name, "controller": true,
                                  "uid": node["metadata"]["uid"] }],
        },
        "spec": {
            "containers": [{
                "name": component, "image": image, "imagePullPolicy": "IfNotPresent",
                "command": command(context, component, node_name, address), "volumeMounts": [],
            }],
            "volumes": volumes(component),
            "nodeName": node_name, "hostNetwork": true, "priority": 2_000_001_000,
            "priorityClassName": "system-node-critical", "restartPolicy": "Always", "enableServiceLinks": true,
            "terminationGracePeriodSeconds": 30, "dnsPolicy": "ClusterFirst", "schedulerName": "default-scheduler",
            "tolerations": [{ "operator": "Exists", "effect": "NoExecute" }],
            "securityContext": { "seccompProfile": { "type": "RuntimeDefault" } },
        },
        "status": { "phase": "Pending", "qosClass": "Burstable" },
    })
}

fn node_address(node: &Value) -> &str {
    text(node, "/status/addresses/0/address")
}

fn volumes(component: &str) -> Value {
    let host = |name: &str, path: &str| json!({ "name": name, "hostPath": { "path": path, "type": "DirectoryOrCreate" } });
    match component {
        "etcd" => json!([host("etcd-certs", "/etc/kubernetes/pki/etcd"), host("etcd-data", "/var/lib/etcd")]),
        "kube-scheduler" => json!([host("kubeconfig", "/etc/kubernetes/scheduler.conf")]),
        _ => json!([host("k8s-certs", "/etc/kubernetes/pki"), host("ca-certs", "/etc/ssl/certs")]),
    }
}

fn command(context: &Context, component: &str, node: &str, address: &str) -> Vec<String> {
    let flags = match component {
        "etcd" => etcd_flags(context, node, address),
        "kube-apiserver" => api_server_flags(address),
        "kube-controller-manager" => CONTROLLER_MANAGER_FLAGS.map(str::to_owned).to_vec(),
        _ => SCHEDULER_FLAGS.map(str::to_owned).to_vec(),
    };
    std::iter::once(component.to_owned()).chain(flags).collect()
}

fn etcd_flags(context: &Context, node: &str, address: &str) -> Vec<String> {
    let members: Vec<String> = context
        .machines
        .values()
        .filter(|machine| machine.is_control_plane())
        .filter(|machine| {
            machine.name() == node || context.get(&NODES, &Key::cluster(machine.name())).is_some()
        })
        .map(|machine| format!("{}=https://{}:2380", machine.name(), machine.address()))
        .collect();

    vec![
        format!("--advertise-client-urls=https://{address}:2379"),
        "--cert-file=/etc/kubernetes/pki/etcd/server.crt".to_owned(),
        "--client-cert-auth=true".to_owned(),
        "--data-dir=/var/lib/etcd".to_owned(),
        format!("--initial-advertise-peer-urls=https://{address}:2380"),
        format!("--initial-cluster={}", members.join(",")),
        "--key-file=/etc/kubernetes/pki/etcd/server.key".to_owned(),
        format!("--listen-client-urls=https://127.0.0.1:2379,https://{address}:2379"),
        "--listen-metrics-urls=http://127.0.0.1:2381".to_owned(),
        format!("--listen-peer-urls=https://{address}:2380"),
        format!("--name={node}"),
        "--peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt".to_owned(),
        "--peer-client-cert-auth=true".to_owned(),
        "--peer-key-file=/etc/kubernetes/pki/etcd/peer.key".to_owned(),
        "--peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt".to_owned(),
        "--snapshot-count=10000".to_owned(),
        "--trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt".to_owned(),
    ]
}

fn api_server_flags(address: &str) -> Vec<String> {
    let pki = "/etc/kubernetes/pki";
    vec![
        format!("--advertise-address={address}"),
        "--allow-privileged=true".to_owned(),
        "--authorization-mode=Node,RBAC".to_owned(),
        format!("--client-ca-file={pki}/ca.crt"),
        "--enable-admission-plugins=NodeRestriction".to_owned(),
        "--enable-bootstrap-token-auth=true".to_owned(),
        format!("--etcd-cafile={pki}/etcd/ca.crt"),
        format!("--etcd-certfile={pki}/apiserver-etcd-client.crt"),
        format!("--etcd-keyfile={pki}/apiserver-etcd-client.key"),
        "--etcd-servers=https://127.0.0.1:2379".to_owned(),
        format!("--kubelet-client-certificate={pki}/apiserver-kubelet-client.crt"),
        format!("--kubelet-client-key={pki}/apiserver-kubelet-client.key"),
        "--secure-port=6443".to_owned(),
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local".to_owned(),
        format!("--service-account-key-file={pki}/sa.pub"),
        format!("--service-account-signing-key-file={pki}/sa.key"),
        "--service-cluster-ip-range=127.96.0.0/12".to_owned(),
        format!("--tls-cert-file={pki}/apiserver.crt"),
        format!("--tls-private-key-file={pki}/apiserver.key"),
    ]
}

const CONTROLLER_MANAGER_FLAGS: [&str; 11] = [
    "--allocate-node-cidrs=true",
    "--authentication-kubeconfig=/etc/kubernetes/controller-manager.conf",
    "--authorization-kubeconfig=/etc/kubernetes/controller-manager.conf",
    "--bind-address=127.0.0.1",
    "--client-ca-file=/etc/kubernetes/pki/ca.crt",
    "--cluster-cidr=127.244.0.0/13",
    "--cluster-name=kubernetes",
    "--kubeconfig=/etc/kubernetes/controller-manager.conf",
    "--leader-elect=true",
    "--root-ca-file=/etc/kubernetes/pki/ca.crt",
    "--use-service-account-credentials=true",
];

const SCHEDULER_FLAGS: [&str; 5] = [
    "--authentication-kubeconfig=/etc/kubernetes/scheduler.conf",
    "--authorization-kubeconfig=/etc/kubernetes/scheduler.conf",
    "--bind-address=127.0.0.1",
    "--kubeconfig=/etc/kubernetes/scheduler.conf",
    "--leader-elect=true",
];
