//! Discovers where etcd runs and how to connect to it, from nodes and control-plane pods. Performs no I/O.

mod files;

pub use files::control_plane_paths;

use super::DEFAULT_QUOTA;
use crate::base::command::quote;
use crate::base::ids::{NodeName, PodKey};
use crate::cluster::node::NodeRow;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::str::Split;

/// The fields of a control-plane pod that discovery needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ControlPod {
    pub namespace: String,
    pub name: String,
    /// `metadata.uid`.
    pub uid: String,
    pub node: Option<NodeName>,
    pub labels: BTreeMap<String, String>,
    /// The commands and arguments of its containers.
    pub args: Vec<String>,
    /// The environment of its containers. A value from another source, such as a ConfigMap, is empty.
    pub env: BTreeMap<String, String>,
}

impl ControlPod {
    /// Returns the backend quota of the pod's etcd, or `None` if it cannot be determined. Also finds the flag
    /// inside a shell command line.
    fn quota(&self) -> Option<u64> {
        let args: Vec<String> =
            self.args.iter().flat_map(|arg| arg.split_whitespace()).map(str::to_owned).collect();
        if let Some(value) = flag_value(&args, "--quota-backend-bytes") {
            return value.parse().ok();
        }
        if let Some(value) = self.env.get("ETCD_QUOTA_BACKEND_BYTES") {
            return value.parse().ok();
        }
        // With a config file or no arguments, the default would only be a guess.
        let uses_default = !args.is_empty() && flag_value(&args, "--config-file").is_none();
        uses_default.then_some(DEFAULT_QUOTA)
    }
}

/// The Kubernetes distribution or installation method that determines how etcd is deployed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Distribution {
    #[default]
    Kubeadm,
    External,
    /// etcd runs as a host service, as with kubespray.
    Service,
    /// RKE2.
    Rke2,
    /// k3s with embedded etcd.
    K3s,
    Kops,
    #[serde(rename = "openshift")]
    OpenShift,
    /// k0s.
    K0s,
}

/// The hosts, ports and file paths of an etcd cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdLocation {
    pub distribution: Distribution,
    /// The name of the cluster, such as `main` or `events`. Empty if it is the only one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub port: u16,
    pub nodes: Vec<NodeName>,
    /// The `host:port` of members that match no node's address.
    ///
    /// They may still run on nodes, because a node does not always list all of its addresses, for example
    /// behind NAT.
    pub external: Vec<String>,
    /// The paths of the CA certificate, client certificate and key on a control-plane host. `{node}` is a
    /// placeholder for the node name.
    pub certs: [String; 3],
    pub data_dir: String,
    /// The backend quota of the members in bytes, if known.
    pub quota: Option<u64>,
    /// The member pods by node. Their ports are reachable on the host's loopback interface.
    #[serde(skip)]
    pub pods: BTreeMap<NodeName, PodKey>,
    /// The port of the plain HTTP health endpoint, if there is one.
    #[serde(skip)]
    pub health_port: Option<u16>,
    /// Additional clusters that store part of the API's data. All of them must keep quorum.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<EtcdLocation>,
}

const ETCDCTL_PREFIX: &str = "etcdctl ";

/// Replaces each `etcdctl` command in `text` with the full invocation `client`, if given.
pub fn expand_etcdctl(text: &str, client: Option<&str>) -> String {
    client.map_or_else(|| text.to_owned(), |client| text.replace(ETCDCTL_PREFIX, &format!("{client} ")))
}

impl EtcdLocation {
    /// Returns the `etcdctl` invocation, with endpoint and TLS flags, to run on `host`.
    pub fn etcdctl_command(&self, host: &str) -> String {
        let certs =
            ["--cacert", "--cert", "--key"].into_iter().zip(&self.certs).filter(|(_, path)| !path.is_empty());
        let flags: String =
            certs.map(|(flag, path)| format!(" {flag}={}", quote(path.replace("{node}", host)))).collect();
        format!("env ETCDCTL_API=3 etcdctl --endpoints=https://127.0.0.1:{}{flags}", self.port)
    }

    /// Returns a command that runs `etcdctl` from any machine on the first member host that is up.
    ///
    /// kubeadm installs no client on hosts, so there the command executes in the etcd pod, which has the
    /// client and certificates but requires a working API server. Otherwise it uses SSH.
    pub fn remote_etcdctl_command(&self, is_up: impl Fn(&NodeName) -> bool) -> Option<String> {
        let host = self.nodes.iter().find(|node| is_up(node))?;
        let client = self.etcdctl_command(host.as_str());
        let pod = self.pods.get(host).filter(|_| self.distribution == Distribution::Kubeadm);
        Some(match (pod, client.split_once("etcdctl")) {
            (Some(pod), Some((_, flags))) => {
                crate::cmd!("kubectl -n {} exec {} -- etcdctl", pod.namespace, pod.name) + flags
            }
            _ => crate::cmd!("ssh {} sudo {}", host, ..crate::base::shell::split(&client).ok()?),
        })
    }

    /// Returns the TLS server name to verify if it differs from the address. etcd-manager issues certificates
    /// for its own names and `localhost`.
    pub fn server_name(&self) -> Option<&'static str> {
        (self.distribution == Distribution::Kops).then_some("localhost")
    }

    /// Returns the display name, such as `etcd` or `etcd events`.
    pub fn label(&self) -> String {
        format!("etcd {}", self.name).trim_end().to_owned()
    }
}

/// The result of etcd discovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discovery {
    Found(EtcdLocation),
    /// The cluster has no etcd that could be reached.
    NotAvailable {
        reason: String,
        hint: String,
        store: Store,
    },
    Unknown,
}

/// Where a cluster without a reachable etcd keeps its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    /// In an etcd that may be on its nodes, but needs to be configured.
    Inaccessible,
    /// Wherever its control plane runs, which is not on its nodes.
    Outside,
    /// In another datastore than etcd.
    Other,
}

/// Determines where etcd runs. Pods take precedence over node labels, and labels over version strings.
pub fn discover(nodes: &[NodeRow], pods: &[ControlPod]) -> Discovery {
    let pods_labeled = |key: &str, value: &str| -> Vec<&ControlPod> {
        pods.iter().filter(|pod| pod.labels.get(key).is_some_and(|label| label == value)).collect()
    };
    let main = pods_labeled("k8s-app", "etcd-manager-main");
    if !main.is_empty() {
        return Discovery::Found(kops_location(&main, &pods_labeled("k8s-app", "etcd-manager-events")));
    }

    let mut openshift = pods_labeled("app", "etcd");
    openshift.retain(|pod| pod.namespace == "openshift-etcd");
    if !openshift.is_empty() {
        return Discovery::Found(location_from_pods(Distribution::OpenShift, &openshift));
    }

    let stacked = pods_labeled("component", "etcd");
    if !stacked.is_empty() {
        let is_rke2 = nodes.iter().any(|row| row.version.contains("+rke2"));
        let distribution = if is_rke2 { Distribution::Rke2 } else { Distribution::Kubeadm };
        return Discovery::Found(location_from_pods(distribution, &stacked));
    }
    discover_from_nodes(nodes).unwrap_or_else(|| discover_from_api_servers(nodes, pods))
}

/// Recognizes distributions that run etcd, or another datastore, outside of pods.
fn discover_from_nodes(nodes: &[NodeRow]) -> Option<Discovery> {
    let any = |predicate: &dyn Fn(&NodeRow) -> bool| nodes.iter().any(predicate);
    let has_version = |marker: &str| any(&|row| row.version.contains(marker));
    let has_label = |key: &str| any(&|row| row.labels.contains_key(key));
    let not_available = |reason: &str, hint: &str, store| {
        Some(Discovery::NotAvailable { reason: reason.into(), hint: hint.into(), store })
    };
    let inaccessible = |reason: &str, hint: &str| not_available(reason, hint, Store::Inaccessible);
    let outside = |reason: &str, hint: &str| not_available(reason, hint, Store::Outside);
    let other_store = |reason: &str, hint: &str| not_available(reason, hint, Store::Other);

    let found = |distribution, nodes| {
        Some(Discovery::Found(EtcdLocation { nodes, ..default_location(distribution) }))
    };
    let hosts = |predicate: &dyn Fn(&NodeRow) -> bool| -> Vec<NodeName> {
        nodes.iter().filter(|row| predicate(row)).map(|row| row.name.clone()).collect()
    };

    if any(&|row| row.platform() == Some(crate::cluster::node::platform::Platform::Talos)) {
        return inaccessible(
            "Talos has no SSH and does not expose etcd certificates",
            "copy them with talosctl read, and set etcd.ca, cert and key with access = \"direct\" \
             (docs/guides/talos.md); for a snapshot alone, use talosctl etcd snapshot",
        );
    }

    if has_label("microk8s.io/cluster") {
        return other_store("MicroK8s uses dqlite instead of etcd", "use microk8s dbctl backup");
    }

    if has_version("+k3s") || has_version("+rke2") {
        let with_etcd = hosts(&NodeRow::has_etcd_role);
        let (distribution, name) =
            if has_version("+k3s") { (Distribution::K3s, "k3s") } else { (Distribution::Rke2, "RKE2") };
        if with_etcd.is_empty() {
            let reason = format!("no node runs etcd; this {name} cluster uses SQLite or another database");
            let dir = format!("/var/lib/rancher/{}/server/db", name.to_lowercase());
            return other_store(&reason, &format!("back up {dir} or the external database"));
        }
        return found(distribution, with_etcd);
    }

    if has_version("+k0s") {
        let controllers = hosts(&NodeRow::is_control_plane);
        if controllers.is_empty() {
            return outside(
                "k0s runs its controllers and etcd on hosts that are not nodes",
                "list the members in etcd.endpoints and set etcd.ca, cert and key, or use k0s etcd member-list and \
                 k0s backup",
            );
        }
        return found(Distribution::K0s, controllers);
    }

    let managed = [("-eks-", "EKS"), ("-gke.", "GKE")].into_iter().find(|(marker, _)| has_version(marker));
    let managed =
        managed.map(|(_, name)| name).or(has_label("kubernetes.azure.com/cluster").then_some("AKS"));
    if let Some(name) = managed.filter(|_| !any(&NodeRow::is_control_plane)) {
        let reason = format!("{name} manages the control plane, including etcd");
        return outside(&reason, "the provider is responsible for etcd");
    }

    let reason = "no control-plane nodes found; etcd is managed or outside the cluster";
    outside(reason, "if the members are reachable, list them in etcd.endpoints")
        .filter(|_| !nodes.is_empty() && !any(&NodeRow::hosts_control_plane_or_etcd))
}

/// Locates a host-level or external etcd from the flags of API server pods.
fn discover_from_api_servers(nodes: &[NodeRow], pods: &[ControlPod]) -> Discovery {
    let mut servers = pods.iter().filter(|pod| pod.labels.values().any(|label| label == "kube-apiserver"));
    let server = servers.find_map(|pod| Some((pod, flag_value(&pod.args, "--etcd-servers")?)));
    let Some((server, urls)) = server else { return Discovery::Unknown };
    let cert = |name: &str| flag_value(&server.args, name).unwrap_or_default().to_owned();
    let certs = [cert("--etcd-cafile"), cert("--etcd-certfile"), cert("--etcd-keyfile")];
    let mut location = location_from_urls(nodes, urls.split(','), &certs);

    // Example: `/events#https://10.0.0.1:2383;https://10.0.0.2:2383`
    let overrides = flag_value(&server.args, "--etcd-servers-overrides").unwrap_or_default();
    for (resource, urls) in overrides.split(',').filter_map(|entry| entry.split_once('#')) {
        let name = resource.rsplit('/').next().unwrap_or_default().to_owned();
        location.others.push(EtcdLocation { name, ..location_from_urls(nodes, urls.split(';'), &certs) });
        "main".clone_into(&mut location.name);
    }
    Discovery::Found(location)
}

/// Locates a cluster from an API server's etcd URLs, which may point to nodes, to loopback or to external
/// hosts.
fn location_from_urls(nodes: &[NodeRow], urls: Split<'_, char>, certs: &[String; 3]) -> EtcdLocation {
    let authority =
        |url: &str| url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/').to_owned();
    let authorities: Vec<String> = urls.map(|url| authority(url.trim())).collect();
    let host = |authority: &str| authority.rsplit_once(':').map_or(authority, |(host, _)| host).to_owned();

    let port = authorities.first().and_then(|authority| parse_port(authority)).unwrap_or(2379);
    let defaults =
        |distribution| EtcdLocation { certs: certs.clone(), port, ..default_location(distribution) };
    let is_local = |authority: &String| matches!(&*host(authority), "127.0.0.1" | "localhost" | "[::1]");
    if authorities.iter().all(is_local) {
        let control_planes = nodes.iter().filter(|row| row.is_control_plane()).map(|row| row.name.clone());
        return EtcdLocation { nodes: control_planes.collect(), ..defaults(Distribution::Service) };
    }

    let mut member_nodes = Vec::new();
    let mut external = Vec::new();
    for authority in authorities {
        match nodes.iter().find(|row| row.matches_host(&host(&authority))) {
            Some(row) => member_nodes.push(row.name.clone()),
            None => external.push(authority),
        }
    }

    let distribution = if external.is_empty() { Distribution::Service } else { Distribution::External };
    EtcdLocation { nodes: member_nodes, external, ..defaults(distribution) }
}

fn location_from_pods(distribution: Distribution, pods: &[&ControlPod]) -> EtcdLocation {
    let mut location = with_member_pods(default_location(distribution), pods);
    for pod in pods {
        if let Some(dir) = flag_value(&pod.args, "--data-dir").filter(|dir| dir.starts_with('/')) {
            dir.clone_into(&mut location.data_dir);
        }
        let urls = flag_value(&pod.args, "--listen-client-urls").unwrap_or_default();
        let local = urls.split(',').find(|url| url.contains("//127.0.0.1:") || url.contains("//localhost:"));
        if let Some(port) = local.and_then(parse_port) {
            location.port = port;
        }
        if let Some(urls) = flag_value(&pod.args, "--listen-metrics-urls") {
            let mut plain = urls.split(',').filter(|url| url.trim().starts_with("http://"));
            location.health_port = plain.find_map(parse_port);
        }
    }
    location
}

/// Locates the main and events clusters of kops.
fn kops_location(main: &[&ControlPod], events: &[&ControlPod]) -> EtcdLocation {
    let mut location = etcd_manager_location("main", 4001, main);
    if !events.is_empty() {
        location.others.push(etcd_manager_location("events", 4002, events));
    }
    location
}

/// Locates a cluster run by etcd-manager.
///
/// Its flags differ from etcd's and are part of one shell command line. Its data is on a dedicated volume,
/// and its certificates are issued for its own names and `localhost`.
fn etcd_manager_location(name: &str, port: u16, pods: &[&ControlPod]) -> EtcdLocation {
    let mut location = with_member_pods(default_location(Distribution::Kops), pods);
    let args = pods.iter().flat_map(|pod| &pod.args).flat_map(|arg| arg.split_whitespace());
    let mut urls = args.filter_map(|arg| arg.strip_prefix("--client-urls="));
    name.clone_into(&mut location.name);
    location.port = urls.find_map(|urls| parse_port(urls.split(',').next()?)).unwrap_or(port);
    location
}

fn with_member_pods(mut location: EtcdLocation, pods: &[&ControlPod]) -> EtcdLocation {
    for pod in pods {
        let Some(node) = pod.node.clone() else { continue };
        let key = PodKey {
            namespace: (&*pod.namespace).into(),
            name: (&*pod.name).into(),
            uid: (&*pod.uid).into(),
        };
        location.pods.insert(node, key);
    }
    location.nodes = location.pods.keys().cloned().collect();
    // Use the smallest quota if they differ.
    location.quota = pods.iter().map(|pod| pod.quota()).min().flatten();
    location
}

fn parse_port(url: &str) -> Option<u16> {
    url.trim().trim_end_matches('/').rsplit_once(':')?.1.parse().ok()
}

/// Returns the default port and paths of a distribution, with no members.
fn default_location(distribution: Distribution) -> EtcdLocation {
    use Distribution as D;

    let data_dir = match distribution {
        D::Kubeadm | D::External | D::Service | D::OpenShift => "/var/lib/etcd",
        D::Rke2 => "/var/lib/rancher/rke2/server/db/etcd",
        D::K3s => "/var/lib/rancher/k3s/server/db/etcd",
        D::Kops => "/mnt/master-vol",
        D::K0s => "/var/lib/k0s/etcd",
    };

    let (cert_dir, certs) = match distribution {
        D::Kubeadm | D::External | D::Service => {
            ("/etc/kubernetes/pki/etcd", ["ca.crt", "healthcheck-client.crt", "healthcheck-client.key"])
        }
        D::Rke2 => ("/var/lib/rancher/rke2/server/tls/etcd", ["server-ca.crt", "client.crt", "client.key"]),
        D::K3s => ("/var/lib/rancher/k3s/server/tls/etcd", ["server-ca.crt", "client.crt", "client.key"]),
        D::Kops => ("/srv/kubernetes/kube-apiserver", ["etcd-ca.crt", "etcd-client.crt", "etcd-client.key"]),
        D::OpenShift => (
            "/etc/kubernetes/static-pod-resources/etcd-certs",
            [
                "configmaps/etcd-all-bundles/server-ca-bundle.crt",
                "secrets/etcd-all-certs/etcd-peer-{node}.crt",
                "secrets/etcd-all-certs/etcd-peer-{node}.key",
            ],
        ),
        D::K0s => {
            ("/var/lib/k0s/pki", ["etcd/ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key"])
        }
    };

    EtcdLocation {
        distribution,
        port: if distribution == D::Kops { 4001 } else { 2379 },
        certs: certs.map(|file| format!("{cert_dir}/{file}")),
        data_dir: data_dir.to_owned(),
        health_port: matches!(distribution, D::Kubeadm | D::Rke2 | D::K3s).then_some(2381),
        ..EtcdLocation::default()
    }
}

/// Returns the value of `--flag=value` or `--flag value`.
fn flag_value<'a>(args: &'a [String], name: &str) -> Option<&'a str> {
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.strip_prefix(name) {
            Some("") => return args.next().map(String::as_str),
            Some(rest) if rest.starts_with('=') => return Some(&rest[1..]),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests;
