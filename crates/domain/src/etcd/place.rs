//! Discovers where etcd runs and how to connect to it, from nodes and control-plane pods. Performs no I/O.

mod files;

pub use files::files;

use crate::etcd::DEFAULT_QUOTA;
use crate::ids::{NodeName, PodKey};
use crate::node::NodeRow;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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
    pub words: Vec<String>,
    /// The environment of its containers. A value from another source, such as a ConfigMap, is empty.
    pub env: BTreeMap<String, String>,
}

impl ControlPod {
    /// Returns the backend quota of the pod's etcd, or `None` if it cannot be determined. Also finds the flag inside a
    /// shell command line.
    fn quota(&self) -> Option<u64> {
        let words: Vec<String> =
            self.words.iter().flat_map(|word| word.split_whitespace()).map(str::to_owned).collect();
        if let Some(set) = flag(&words, "--quota-backend-bytes") {
            return set.parse().ok();
        }
        if let Some(set) = self.env.get("ETCD_QUOTA_BACKEND_BYTES") {
            return set.parse().ok();
        }
        // With a config file or no arguments, the default would only be a guess.
        let is_told = !words.is_empty() && flag(&words, "--config-file").is_none();
        is_told.then_some(DEFAULT_QUOTA)
    }
}

/// The Kubernetes distribution or installation method that determines how etcd is deployed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Distribution {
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdLocation {
    pub distribution: Distribution,
    /// The name of the cluster, such as `main` or `events`. Empty if it is the only one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub port: u16,
    pub nodes: Vec<NodeName>,
    /// The `host:port` of members that match no node's address.
    ///
    /// They may still run on nodes, because a node does not always list all of its addresses, for example behind NAT.
    pub external: Vec<String>,
    /// The paths of the CA certificate, client certificate and key on a control-plane host. `{node}` is a placeholder
    /// for the node name.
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

const CLIENT: &str = "etcdctl ";

/// Replaces each `etcdctl` command in `text` with the full invocation `client`, if given.
pub fn with_client(text: &str, client: Option<&str>) -> String {
    client.map_or_else(|| text.to_owned(), |client| text.replace(CLIENT, &format!("{client} ")))
}

impl EtcdLocation {
    /// Returns the `etcdctl` invocation, with endpoint and TLS flags, to run on `host`.
    pub fn client(&self, host: &str) -> String {
        let mut words = format!("env ETCDCTL_API=3 etcdctl --endpoints=https://127.0.0.1:{}", self.port);
        for (flag, path) in
            ["--cacert", "--cert", "--key"].into_iter().zip(&self.certs).filter(|(_, path)| !path.is_empty())
        {
            words.push_str(&format!(" {flag}={}", crate::command::quote(path.replace("{node}", host))));
        }
        words
    }

    /// Returns a command that runs `etcdctl` from any machine on the first member host that is up.
    ///
    /// kubeadm installs no client on hosts, so there the command executes in the etcd pod, which has the client and
    /// certificates but requires a working API server. Otherwise it uses SSH.
    pub fn remote_client(&self, is_up: impl Fn(&NodeName) -> bool) -> Option<String> {
        let host = self.nodes.iter().find(|node| is_up(node))?;
        let client = self.client(host.as_str());
        let pod = self.pods.get(host).filter(|_| self.distribution == Distribution::Kubeadm);
        Some(match (pod, client.split_once("etcdctl")) {
            (Some(pod), Some((_, flags))) => {
                crate::cmd!("kubectl -n {} exec {} -- etcdctl", pod.namespace, pod.name) + flags
            }
            _ => crate::cmd!("ssh {} sudo {}", host, ..crate::shell::split(&client).ok()?),
        })
    }

    /// Returns the TLS server name to verify if it differs from the address. etcd-manager issues certificates for its
    /// own names and `localhost`.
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
        why: String,
        hint: String,
        /// Whether the cluster uses another datastore, rather than an inaccessible etcd.
        is_other_store: bool,
    },
    Unknown,
}

/// Determines where etcd runs. Pods take precedence over node labels, and labels over version strings.
pub fn discover(nodes: &[NodeRow], pods: &[ControlPod]) -> Discovery {
    let etcd = |key: &str, value: &str| -> Vec<&ControlPod> {
        pods.iter().filter(|pod| pod.labels.get(key).is_some_and(|label| label == value)).collect()
    };
    let main = etcd("k8s-app", "etcd-manager-main");
    if !main.is_empty() {
        return Discovery::Found(kops(&main, &etcd("k8s-app", "etcd-manager-events")));
    }
    let openshift = pods.iter().filter(|pod| {
        pod.namespace == "openshift-etcd" && pod.labels.get("app").is_some_and(|app| app == "etcd")
    });
    let openshift: Vec<&ControlPod> = openshift.collect();
    if !openshift.is_empty() {
        return Discovery::Found(place(Distribution::OpenShift, &openshift));
    }
    let stacked = etcd("component", "etcd");
    if !stacked.is_empty() {
        let is_rke2 = nodes.iter().any(|row| row.version.contains("+rke2"));
        let distribution = if is_rke2 { Distribution::Rke2 } else { Distribution::Kubeadm };
        return Discovery::Found(place(distribution, &stacked));
    }
    by_nodes(nodes).unwrap_or_else(|| by_servers(nodes, pods))
}

fn absent(why: &str, hint: &str, is_other_store: bool) -> Discovery {
    Discovery::NotAvailable { why: why.into(), hint: hint.into(), is_other_store }
}

/// Recognizes distributions that run etcd, or another datastore, outside of pods.
fn by_nodes(nodes: &[NodeRow]) -> Option<Discovery> {
    let any = |holds: &dyn Fn(&NodeRow) -> bool| nodes.iter().any(holds);
    let version = |word: &str| any(&|row| row.version.contains(word));
    let label = |key: &str| any(&|row| row.labels.contains_key(key));
    let none = |why, hint| Some(absent(why, hint, false));
    let other = |why, hint| Some(absent(why, hint, true));
    let hosts = |holds: &dyn Fn(&NodeRow) -> bool| -> Vec<NodeName> {
        nodes.iter().filter(|row| holds(row)).map(|row| row.name.clone()).collect()
    };
    if any(&|row| row.os_image.starts_with("Talos")) {
        return none(
            "Talos keeps etcd's certificates to itself and has no SSH",
            "use talosctl etcd status, talosctl etcd snapshot; or give certificates of your own in etcd.ca, cert and key with access = \"direct\"",
        );
    }
    if label("microk8s.io/cluster") {
        return other("MicroK8s keeps its state in dqlite, which is no etcd", "use microk8s dbctl backup");
    }
    if version("+k3s") || version("+rke2") {
        let with_etcd = hosts(&NodeRow::is_labelled_etcd);
        let (distribution, name) =
            if version("+k3s") { (Distribution::K3s, "k3s") } else { (Distribution::Rke2, "RKE2") };
        if with_etcd.is_empty() {
            return other(
                &format!("{name} keeps its state in SQLite or in another database here: no node has etcd"),
                &format!("back up /var/lib/rancher/{}/server/db, or that database", name.to_lowercase()),
            );
        }
        return Some(Discovery::Found(EtcdLocation { nodes: with_etcd, ..usual(distribution) }));
    }
    if version("+k0s") {
        let controllers = hosts(&NodeRow::is_control_plane);
        if controllers.is_empty() {
            return none(
                "k0s runs its controllers, and etcd with them, on hosts that are no nodes",
                "name them in etcd.endpoints with certificates in etcd.ca, cert and key; or use k0s etcd member-list, k0s backup",
            );
        }
        return Some(Discovery::Found(EtcdLocation { nodes: controllers, ..usual(Distribution::K0s) }));
    }
    let managed = [("-eks-", "EKS"), ("-gke.", "GKE")].into_iter().find(|(word, _)| version(word));
    let managed = managed.map(|(_, name)| name).or(label("kubernetes.azure.com/cluster").then_some("AKS"));
    if let Some(name) = managed.filter(|_| !any(&NodeRow::is_control_plane)) {
        return none(
            &format!("{name} manages the control plane, and etcd with it"),
            "its provider answers for it",
        );
    }
    (!nodes.is_empty() && !any(&|row| row.hosts_control_plane_or_etcd())).then(|| Discovery::NotAvailable {
        why: "no node of the control plane is visible: it is managed, or on hosts that are no nodes".into(),
        hint: "name the members in etcd.endpoints if they can be reached".into(),
        is_other_store: false,
    })
}

/// Locates a host-level or external etcd from the flags of API server pods.
fn by_servers(nodes: &[NodeRow], pods: &[ControlPod]) -> Discovery {
    let is_server = |pod: &&ControlPod| {
        pod.labels.values().any(|label| label == "kube-apiserver")
            && flag(&pod.words, "--etcd-servers").is_some()
    };
    let Some(server) = pods.iter().find(is_server) else { return Discovery::Unknown };
    let urls = flag(&server.words, "--etcd-servers").unwrap_or_default();
    let cert = |name: &str| flag(&server.words, name).unwrap_or_default().to_owned();
    let certs = [cert("--etcd-cafile"), cert("--etcd-certfile"), cert("--etcd-keyfile")];
    let mut place = served(nodes, urls.split(','), &certs);
    // Example: `/events#https://10.0.0.1:2383;https://10.0.0.2:2383`
    let overrides = flag(&server.words, "--etcd-servers-overrides").unwrap_or_default();
    for (what, urls) in overrides.split(',').filter_map(|one| one.split_once('#')) {
        let name = what.rsplit('/').next().unwrap_or_default().to_owned();
        place.others.push(EtcdLocation { name, ..served(nodes, urls.split(';'), &certs) });
        "main".clone_into(&mut place.name);
    }
    Discovery::Found(place)
}

/// Locates a cluster from an API server's etcd URLs, which may point to nodes, to loopback or to external hosts.
fn served<'a>(nodes: &[NodeRow], urls: impl Iterator<Item = &'a str>, certs: &[String; 3]) -> EtcdLocation {
    let authority =
        |url: &str| url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/').to_owned();
    let authorities: Vec<String> = urls.map(|url| authority(url.trim())).collect();
    let host = |authority: &str| authority.rsplit_once(':').map_or(authority, |(host, _)| host).to_owned();
    let port = authorities.first().and_then(|authority| port_of(authority)).unwrap_or(2379);
    let usual = |distribution| EtcdLocation { certs: certs.clone(), port, ..usual(distribution) };
    let is_local = |authority: &String| matches!(&*host(authority), "127.0.0.1" | "localhost" | "[::1]");
    if authorities.iter().all(is_local) {
        let masters = nodes.iter().filter(|row| row.is_control_plane()).map(|row| row.name.clone());
        return EtcdLocation { nodes: masters.collect(), ..usual(Distribution::Service) };
    }
    let (mut found, mut external) = (Vec::new(), Vec::new());
    for authority in authorities {
        match nodes.iter().find(|row| row.answers_to(&host(&authority))) {
            Some(row) => found.push(row.name.clone()),
            None => external.push(authority),
        }
    }
    let distribution = if external.is_empty() { Distribution::Service } else { Distribution::External };
    EtcdLocation { nodes: found, external, ..usual(distribution) }
}

fn place(distribution: Distribution, pods: &[&ControlPod]) -> EtcdLocation {
    let mut place = hosted(usual(distribution), pods);
    for pod in pods {
        if let Some(dir) = flag(&pod.words, "--data-dir").filter(|dir| dir.starts_with('/')) {
            dir.clone_into(&mut place.data_dir);
        }
        let urls = flag(&pod.words, "--listen-client-urls").unwrap_or_default();
        let local = urls.split(',').find(|url| url.contains("//127.0.0.1:") || url.contains("//localhost:"));
        if let Some(port) = local.and_then(port_of) {
            place.port = port;
        }
        if let Some(urls) = flag(&pod.words, "--listen-metrics-urls") {
            let mut plain = urls.split(',').filter(|url| url.trim().starts_with("http://"));
            place.health_port = plain.find_map(port_of);
        }
    }
    place
}

/// Locates the main and events clusters of kops.
fn kops(main: &[&ControlPod], events: &[&ControlPod]) -> EtcdLocation {
    let mut place = managed("main", 4001, main);
    if !events.is_empty() {
        place.others.push(managed("events", 4002, events));
    }
    place
}

/// Locates a cluster run by etcd-manager.
///
/// Its flags differ from etcd's and are part of one shell command line. Its data is on a dedicated volume, and its
/// certificates are issued for its own names and `localhost`.
fn managed(name: &str, port: u16, pods: &[&ControlPod]) -> EtcdLocation {
    let mut place = hosted(usual(Distribution::Kops), pods);
    let words = pods.iter().flat_map(|pod| &pod.words).flat_map(|word| word.split_whitespace());
    let mut urls = words.filter_map(|word| word.strip_prefix("--client-urls="));
    name.clone_into(&mut place.name);
    place.port = urls.find_map(|urls| port_of(urls.split(',').next()?)).unwrap_or(port);
    place
}

fn hosted(mut place: EtcdLocation, pods: &[&ControlPod]) -> EtcdLocation {
    for pod in pods {
        let Some(node) = pod.node.clone() else { continue };
        let key = PodKey {
            namespace: pod.namespace.clone().into(),
            name: pod.name.clone().into(),
            uid: pod.uid.clone().into(),
        };
        place.pods.insert(node, key);
    }
    place.nodes = place.pods.keys().cloned().collect();
    // Use the smallest quota if they differ.
    place.quota = pods.iter().map(|pod| pod.quota()).min().flatten();
    place
}

fn port_of(url: &str) -> Option<u16> {
    url.trim().trim_end_matches('/').rsplit_once(':')?.1.parse().ok()
}

/// Returns the default port and paths of a distribution, with no members.
fn usual(distribution: Distribution) -> EtcdLocation {
    use Distribution as D;
    let (port, dir, certs) = match distribution {
        D::Kubeadm | D::External | D::Service => (
            2379,
            "/var/lib/etcd",
            ["etcd/ca.crt", "etcd/healthcheck-client.crt", "etcd/healthcheck-client.key"]
                .map(|file| format!("/etc/kubernetes/pki/{file}")),
        ),
        D::Rke2 => (2379, "/var/lib/rancher/rke2/server/db/etcd", rancher("rke2")),
        D::K3s => (2379, "/var/lib/rancher/k3s/server/db/etcd", rancher("k3s")),
        D::Kops => (
            4001,
            "/mnt/master-vol",
            ["etcd-ca.crt", "etcd-client.crt", "etcd-client.key"]
                .map(|file| format!("/srv/kubernetes/kube-apiserver/{file}")),
        ),
        D::OpenShift => (
            2379,
            "/var/lib/etcd",
            [
                "configmaps/etcd-all-bundles/server-ca-bundle.crt",
                "secrets/etcd-all-certs/etcd-peer-{node}.crt",
                "secrets/etcd-all-certs/etcd-peer-{node}.key",
            ]
            .map(|file| format!("/etc/kubernetes/static-pod-resources/etcd-certs/{file}")),
        ),
        D::K0s => (
            2379,
            "/var/lib/k0s/etcd",
            ["etcd/ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key"]
                .map(|file| format!("/var/lib/k0s/pki/{file}")),
        ),
    };
    EtcdLocation {
        distribution,
        port,
        nodes: Vec::new(),
        external: Vec::new(),
        certs,
        data_dir: dir.to_owned(),
        quota: None,
        name: String::new(),
        pods: BTreeMap::new(),
        health_port: matches!(distribution, D::Kubeadm | D::Rke2 | D::K3s).then_some(2381),
        others: Vec::new(),
    }
}

fn rancher(name: &str) -> [String; 3] {
    ["server-ca.crt", "client.crt", "client.key"]
        .map(|file| format!("/var/lib/rancher/{name}/server/tls/etcd/{file}"))
}

/// Returns the value of `--flag=value` or `--flag value`.
fn flag<'a>(words: &'a [String], name: &str) -> Option<&'a str> {
    let mut words = words.iter();
    while let Some(word) = words.next() {
        match word.strip_prefix(name) {
            Some("") => return words.next().map(String::as_str),
            Some(rest) if rest.starts_with('=') => return Some(&rest[1..]),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
#[path = "place/tests.rs"]
mod tests;
