//! Plans kubeadm upgrades: the current and target version of each component, and the rules that must hold.

mod available;
mod downgrade;
mod failures;
mod history;
mod host;
pub mod removed_flags;
pub mod removed_gates;
mod rules;
#[cfg(test)]
mod tests;

pub use available::{AvailableUpgrades, Image};
pub use downgrade::etcd_downgrade;
pub use failures::{diagnose_failure, error_lines};
pub use history::{PastUpgrade, describe_previous_upgrade};
pub use host::{
    HostSoftware, IdRange, PACKAGE_MANAGERS, Package, PackageManager, RUNTIME_CONFIG_MIN_MINOR,
    RepositoryFile, Task,
};
pub use rules::{evaluate_rules, evaluate_version_skew, kubelet_skew};

use crate::base::ids::NodeName;
use crate::base::shell;
use crate::base::text::pluralize;
use crate::base::version::Version;
use serde::{Deserialize, Serialize};

/// The target of an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    pub to: Version,
    /// Whether each node is also rebooted.
    pub reboots: bool,
}

impl_display!(Upgrade, |upgrade| "upgrade{}:{}", if upgrade.reboots { "-reboot" } else { "" }, upgrade.to);

/// A cluster component and its version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Component {
    /// The component's Kubernetes name, such as `kube-apiserver`, `kubelet` or `etcd`.
    pub name: String,
    /// The node that it runs on, or `None` for cluster-wide components such as `kube-proxy` and `coredns`.
    pub node: Option<NodeName>,
    pub version: String,
    pub is_running: bool,
}

impl Component {
    /// Parses the version, or returns `None` if it is not a Kubernetes 1.x version.
    pub fn kubernetes_version(&self) -> Option<Version> {
        Version::parse_lenient(&self.version)
    }
}

/// The state of an etcd member before the upgrade.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdMember {
    pub name: String,
    pub version: String,
    /// The differences between the member list in its database and the actual members, or the reason why the
    /// database was not read.
    pub member_mismatches: Result<Vec<String>, String>,
}

/// The cluster state that the upgrade checks evaluate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Versions {
    pub components: Vec<Component>,
    /// The cluster version in kubeadm's configuration, or `None` if kubeadm does not manage the cluster.
    pub configured: Option<String>,
    pub etcd: Vec<EtcdMember>,
    /// The webhooks that use `matchPolicy: Exact`.
    pub exact_webhooks: Vec<String>,
    /// The deprecated API versions that clients requested, and the number of API servers that could not be
    /// queried. `None` if no server could be queried.
    pub deprecated: Option<(Vec<DeprecatedApi>, usize)>,
    /// Whether `deprecated` is unknown because the user may not get `/metrics`.
    pub are_metrics_forbidden: bool,
    /// The etcd and CoreDNS images that the upgrade would deploy; empty if they are unknown.
    pub images: Vec<Image>,
}

/// The relevant parts of kubeadm's `ClusterConfiguration`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubeadmConfig {
    pub version: String,
    /// The image registry, or `None` for the default.
    pub registry: Option<String>,
    /// Whether individual images override the registry or tag, so that only kubeadm can resolve them from the
    /// full configuration.
    pub has_image_overrides: bool,
    /// The host of `controlPlaneEndpoint`, without its port.
    pub endpoint: Option<String>,
}

/// Returns the host of `HOST`, `HOST:PORT` or `[IPV6]:PORT` in lowercase.
fn host_of(endpoint: &str) -> String {
    let host = match endpoint.rsplit_once(':') {
        Some((host, _)) if host.ends_with(']') || !host.contains(':') => host,
        _ => endpoint,
    };
    host.trim_matches(['[', ']']).to_lowercase()
}

impl KubeadmConfig {
    /// Parses a `ClusterConfiguration` line by line. Returns `None` if it has no `kubernetesVersion`.
    pub fn parse(text: &str) -> Option<Self> {
        let value = |key: &str| {
            let found = text.lines().find_map(|line| line.strip_prefix(key))?;
            Some(found.trim().trim_matches(['"', '\'']).to_owned())
        };

        let is_override = |line: &str| {
            line.starts_with([' ', '\t'])
                && ["imageRepository:", "imageTag:"].iter().any(|key| line.trim_start().starts_with(key))
        };

        Some(Self {
            version: value("kubernetesVersion:")?,
            registry: value("imageRepository:")
                .filter(|registry| !registry.is_empty() && registry != "registry.k8s.io"),
            endpoint: value("controlPlaneEndpoint:")
                .map(|endpoint| host_of(&endpoint))
                .filter(|host| !host.is_empty()),
            has_image_overrides: text.lines().any(is_override),
        })
    }

    /// Returns the task that pre-pulls the images of version `to`, or `None` if there are overrides, in which
    /// case kubeadm pulls them during the node's upgrade.
    ///
    /// The CRI socket is passed because kubeadm cannot choose between several runtimes.
    pub fn pull_images_task(&self, to: Version, software: &HostSoftware) -> Option<Task> {
        let version = to.to_string();
        let mut argv = vec!["kubeadm", "config", "images", "pull", "--kubernetes-version", &version];
        argv.extend(self.registry.iter().flat_map(|registry| ["--image-repository", registry]));
        argv.extend(software.socket.iter().flat_map(|socket| ["--cri-socket", socket]));
        (!self.has_image_overrides).then(|| Task::new("images", argv))
    }

    /// Returns the task that pre-pulls kube-proxy on a worker. It falls back to `ctr` because hosts installed
    /// with 1.32 or later have no crictl.
    pub fn pull_proxy_task(&self, to: Version) -> Option<Task> {
        let registry = self.registry.as_deref().unwrap_or("registry.k8s.io");
        let image = shell::join([format!("{registry}/kube-proxy:{to}")]);
        let script = format!(
            "command -v crictl >/dev/null && exec crictl pull {image}; \
             ctr --namespace k8s.io images pull --hosts-dir /etc/containerd/certs.d {image} >/dev/null || \
             echo {image} will be pulled when the node is upgraded"
        );
        (!self.has_image_overrides).then(|| Task::new("images", ["sh", "-c", &script]))
    }
}

/// Returns the task that imports an image archive into containerd.
pub fn import_images_task(archive: &str) -> Task {
    Task::new("images", ["ctr", "--namespace", "k8s.io", "images", "import", archive])
}

/// A deprecated API version that a client has requested.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeprecatedApi {
    /// The resource, group and version, such as `flowschemas.flowcontrol.apiserver.k8s.io/v1beta3`.
    pub name: String,
    /// The minor version that removes it, or `None` if no removal is planned.
    pub removed_in: Option<u32>,
}

impl Versions {
    fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Component> {
        self.components.iter().filter(move |component| component.name == name)
    }

    /// Returns the API servers whose version is older than `minor` or cannot be parsed.
    pub fn servers_before(&self, minor: u32) -> impl Iterator<Item = &Component> {
        self.named("kube-apiserver").filter(move |component| {
            component.kubernetes_version().is_none_or(|version| version.minor < minor)
        })
    }

    /// Returns the oldest and newest version of a component, or `None` if no version can be parsed.
    pub fn version_range(&self, name: &str) -> Option<(Version, Version)> {
        let all = || self.named(name).filter_map(Component::kubernetes_version);
        Some((all().min()?, all().max()?))
    }
}

/// The current and planned version of one component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionChange {
    pub component: String,
    pub node: Option<NodeName>,
    pub now: String,
    pub then: String,
}

/// The components whose version follows the Kubernetes version.
pub const KUBERNETES_COMPONENTS: [&str; 5] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy", "kubelet"];

/// Returns the planned change for each component. `bundled` lists the etcd and CoreDNS images of the target
/// kubeadm.
pub fn version_changes(versions: &Versions, to: Version, bundled: &[Image]) -> Vec<VersionChange> {
    let to_change = |component: &Component| {
        let named = bundled.iter().find(|image| image.name == component.name);
        let planned = match (component.name.as_str(), component.kubernetes_version()) {
            ("etcd" | "coredns", _) => match named {
                None => format!("unknown (kubeadm {to} default)"),
                Some(image) if image.version == component.version => "unchanged".to_owned(),
                Some(image) => image.version.clone(),
            },
            (name, _) if !KUBERNETES_COMPONENTS.contains(&name) => {
                "unchanged (not managed by kubeadm)".to_owned()
            }
            (_, Some(now)) if now >= to => format!("{now} (skipped, up to date)"),
            _ => to.to_string(),
        };

        VersionChange {
            component: component.name.clone(),
            node: component.node.clone(),
            now: component.version.clone(),
            then: planned,
        }
    };
    versions.components.iter().map(to_change).collect()
}

/// Formats one line for each group of identical changes.
pub fn summarize_changes(changes: &[VersionChange]) -> Vec<String> {
    let mut groups: Vec<(&VersionChange, usize)> = Vec::new();
    for change in changes {
        let is_same = |(first, _): &&mut (&VersionChange, usize)| {
            (&first.component, &first.now, &first.then) == (&change.component, &change.now, &change.then)
        };
        match groups.iter_mut().find(is_same) {
            Some((_, nodes)) => *nodes += 1,
            None => groups.push((change, 1)),
        }
    }

    let describe = |(change, nodes): &(&VersionChange, usize)| {
        let suffix = match (&change.node, nodes) {
            (None, _) => String::new(),
            (Some(node), 1) => format!(" ({node})"),
            _ => format!(" ({})", pluralize(*nodes, "node")),
        };
        format!("{} {} -> {}{suffix}", change.component, change.now, change.then)
    };
    groups.iter().map(describe).collect()
}

/// Returns the minor versions to pass through, each in a separate run. From 1.34 to 1.36, these are 35
/// and 36.
pub fn upgrade_path(from: Version, to: Version) -> Vec<u32> {
    (from.minor + 1..=to.minor).collect()
}
