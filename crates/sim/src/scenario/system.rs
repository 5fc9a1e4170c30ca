//! Creates the system objects of a kubeadm cluster: namespaces, priority classes, add-ons and ConfigMaps.

use serde_json::{Value, json};

use super::build::{create_workload, ensure_namespace};
use super::workload::{Amount, Budget, Kind, Workload};
use crate::store::resources::{CONFIG_MAPS, DAEMON_SETS, PRIORITY_CLASSES, SERVICES, STORAGE_CLASSES};
use crate::world::context::Context;
use crate::world::controllers::attachments::DRIVER;

/// The namespaces that exist in every cluster.
pub const SYSTEM_NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];
const KUBE_SYSTEM: &str = "kube-system";

/// Creates the objects that a capture lacks: the system namespaces, the kubeadm configuration and the
/// `kubernetes` Service.
pub fn create_base_objects(context: &Context) {
    for namespace in SYSTEM_NAMESPACES {
        ensure_namespace(context, namespace);
    }
    let port = json!({ "name": "https", "port": 443, "protocol": "TCP", "targetPort": 6443 });
    let spec = json!({ "type": "ClusterIP", "clusterIP": "127.96.0.1", "ports": [port] });
    create_service(context, &json!({ "name": "kubernetes", "namespace": "default" }), &spec);
    create_kubeadm_config(context);
}

/// Creates the priority classes, default storage class, `kubernetes` Service, kubeadm configuration and
/// add-ons.
pub fn create_objects(context: &Context) {
    for (name, value) in
        [("system-cluster-critical", 2_000_000_000_u32), ("system-node-critical", 2_000_001_000)]
    {
        context.create(&PRIORITY_CLASSES, json!({
            "metadata": { "name": name }, "value": value, "globalDefault": false,
            "preemptionPolicy": "PreemptLowerPriority",
            "description": "Used for system critical pods that must not be moved from their current node.",
        }));
    }

    let class = json!({
        "metadata": { "name": "standard", "annotations": { "storageclass.kubernetes.io/is-default-class": "true" } },
        "provisioner": DRIVER, "reclaimPolicy": "Delete", "volumeBindingMode": "WaitForFirstConsumer",
    });
    context.create(&STORAGE_CLASSES, class);
    create_base_objects(context);
    create_coredns(context);

    let proxy = format!("registry.k8s.io/kube-proxy:{}", context.cluster.version);
    create_daemon_set(context, KUBE_SYSTEM, "kube-proxy", &proxy, "k8s-app");
    let flannel = "ghcr.io/flannel-io/flannel:v0.27.4";
    create_daemon_set(context, "kube-flannel", "kube-flannel-ds", flannel, "app");
}

fn create_coredns(context: &Context) {
    let mut dns = Workload::new(Kind::Deployment, KUBE_SYSTEM, "coredns");
    dns.replicas = 2;
    dns.image = Some("registry.k8s.io/coredns/coredns:v1.12.1".to_owned());
    dns.labels.insert("k8s-app".to_owned(), "kube-dns".to_owned());
    dns.tolerate_control_plane = true;
    dns.priority_class = Some("system-cluster-critical".to_owned());
    dns.max_unavailable = Some(Amount::Count(1));
    dns.budget = Some(Budget { max_unavailable: Some(Amount::Count(1)), ..Budget::default() });
    create_workload(context, &dns);

    let spec = json!({
        "type": "ClusterIP", "clusterIP": "127.96.0.10", "selector": { "k8s-app": "kube-dns" },
        "ports": [{ "name": "dns", "port": 53, "protocol": "TCP", "targetPort": 53 }],
    });
    let metadata =
        json!({ "name": "kube-dns", "namespace": KUBE_SYSTEM, "labels": { "k8s-app": "kube-dns" } });
    create_service(context, &metadata, &spec);
}

/// Creates a DaemonSet that tolerates all taints.
fn create_daemon_set(context: &Context, namespace: &str, name: &str, image: &str, label: &str) {
    let mut daemon = Workload::new(Kind::DaemonSet, namespace, name);
    daemon.image = Some(image.to_owned());
    daemon.labels.insert(label.to_owned(), name.to_owned());
    daemon.priority_class = Some("system-node-critical".to_owned());
    daemon.host_network = true;
    create_workload(context, &daemon);
    let key = crate::world::Key::new(namespace, name);
    context.modify(&DAEMON_SETS, &key, |set| {
        set["spec"]["template"]["spec"]["tolerations"] = json!([{ "operator": "Exists" }]);
    });
}

fn create_service(context: &Context, metadata: &Value, spec: &Value) {
    context
        .create(&SERVICES, json!({ "metadata": metadata, "spec": spec, "status": { "loadBalancer": {} } }));
}

/// Derives a Service's cluster IP from its namespace and name.
pub fn cluster_ip(namespace: &str, name: &str) -> String {
    let number = crate::world::fingerprint(&format!("{namespace}/{name}"));
    format!("127.{}.{}.{}", 97 + number % 14, number >> 8 & 0xff, 1 + (number >> 16 & 0xff) % 254)
}

fn create_kubeadm_config(context: &Context) {
    // This stands for a load balancer, so it is the address of no machine.
    let endpoint = "127.0.0.1";
    let text = format!(
        "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nclusterName: kubernetes\n\
         kubernetesVersion: {}\ncontrolPlaneEndpoint: {endpoint}:6443\ncertificatesDir: /etc/kubernetes/pki\n\
         etcd:\n  local:\n    dataDir: /var/lib/etcd\nnetworking:\n  dnsDomain: cluster.local\n  \
         podSubnet: 127.244.0.0/13\n  serviceSubnet: 127.96.0.0/12\n",
        context.cluster.version
    );
    context.create(&CONFIG_MAPS, json!({
        "metadata": { "name": "kubeadm-config", "namespace": KUBE_SYSTEM }, "data": { "ClusterConfiguration": text },
    }));
}
