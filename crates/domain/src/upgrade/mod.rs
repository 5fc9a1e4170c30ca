//! Upgrades: which component has which version, what it will have, and by which rules that may be.

mod downgrade;
mod failures;
mod host;
mod offers;
mod past;
mod rules;
#[cfg(test)]
mod tests;

pub use downgrade::etcd_downgrade;
pub use failures::{errors, page};
pub use host::{Manager, PROGRAMS, Package, RepositoryFile, Software, Task};
pub use offers::{Image, Offers};
pub use past::{PastUpgrade, done_before};
pub use rules::{judge, skew};

use super::ids::NodeName;
use super::shell;
use super::text::count;
use super::version::Version;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    pub to: Version,
    pub reboots: bool,
}

impl fmt::Display for Upgrade {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", if self.reboots { "upgrade-reboot" } else { "upgrade" }, self.to)
    }
}

/// A part of the cluster and its version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Component {
    /// As Kubernetes calls it: `kube-apiserver`, `kubelet`, `etcd`.
    pub name: String,
    /// Where it runs; `None` = on every node alike (`kube-proxy`, `coredns`).
    pub node: Option<NodeName>,
    pub version: String,
    pub is_running: bool,
}

impl Component {
    pub fn kubernetes(&self) -> Option<Version> {
        Version::read(&self.version)
    }
}

/// A member of etcd before its upgrade.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdMember {
    pub name: String,
    pub version: String,
    /// What its database says of the members that is not so; an error = why it was not read.
    pub untrue: Result<Vec<String>, String>,
}

/// What is known before an upgrade begins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Versions {
    pub components: Vec<Component>,
    /// The version that kubeadm keeps for the cluster; `None` = it does not manage it.
    pub configured: Option<String>,
    pub etcd: Vec<EtcdMember>,
    /// Webhooks that ask only for the exact versions of resources that they name.
    pub exact_webhooks: Vec<String>,
    /// API versions that are deprecated and were asked for, and how many API servers could not be asked; `None` = none could.
    pub deprecated: Option<(Vec<AskedApi>, usize)>,
    /// The etcd and CoreDNS images that the upgrade would deploy; empty if the installed kubeadm cannot list them.
    pub images: Vec<Image>,
}

/// What kubeadm keeps for the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Configuration {
    pub version: String,
    /// The registry of its images, where it is not the usual one.
    pub registry: Option<String>,
    /// Single images have a registry or a tag of their own, which only kubeadm's whole configuration tells.
    pub has_own_images: bool,
}

impl Configuration {
    /// Reads a `ClusterConfiguration`, of which whole lines are enough; `None` = it names no version.
    pub fn read(text: &str) -> Option<Self> {
        let value = |key: &str| {
            let found = text.lines().find_map(|line| line.strip_prefix(key))?;
            Some(found.trim().trim_matches(['"', '\'']).to_owned())
        };
        let is_own = |line: &str| {
            line.starts_with([' ', '\t'])
                && ["imageRepository:", "imageTag:"].iter().any(|key| line.trim_start().starts_with(key))
        };
        Some(Self {
            version: value("kubernetesVersion:")?,
            registry: value("imageRepository:")
                .filter(|registry| !registry.is_empty() && registry != "registry.k8s.io"),
            has_own_images: text.lines().any(is_own),
        })
    }

    /// The command that pulls the images of a version; `None` = only kubeadm itself knows them, in the turn of a node. Where two
    /// runtimes have a socket, kubeadm has to be told which one counts.
    pub fn pull(&self, to: Version, software: &Software) -> Option<Task> {
        let mut argv =
            ["kubeadm", "config", "images", "pull", "--kubernetes-version"].map(str::to_owned).to_vec();
        argv.push(to.to_string());
        argv.extend(
            self.registry.iter().flat_map(|registry| ["--image-repository".to_owned(), registry.clone()]),
        );
        argv.extend(software.socket.iter().flat_map(|socket| ["--cri-socket".to_owned(), socket.clone()]));
        (!self.has_own_images).then(|| Task::new("images", argv))
    }

    /// The command that pulls what a worker needs of them, with what is there for it: hosts installed from 1.32 on have no crictl.
    pub fn pull_proxy(&self, to: Version) -> Option<Task> {
        let registry = self.registry.as_deref().unwrap_or("registry.k8s.io");
        let image = shell::line([format!("{registry}/kube-proxy:{to}")]);
        let line = format!(
            "command -v crictl >/dev/null && exec crictl pull {image}; \
             ctr --namespace k8s.io images pull --hosts-dir /etc/containerd/certs.d {image} >/dev/null || \
             echo {image} is pulled when the node has its turn"
        );
        (!self.has_own_images).then(|| Task::new("images", ["sh", "-c", &line]))
    }
}

pub fn import(archive: &str) -> Task {
    Task::new("images", ["ctr", "--namespace", "k8s.io", "images", "import", archive])
}

/// A deprecated API version that somebody asked for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AskedApi {
    /// `flowschemas.flowcontrol.apiserver.k8s.io/v1beta3`
    pub name: String,
    /// The minor that does not have it any more; `None` = no end is planned.
    pub removed_in: Option<u32>,
}

impl Versions {
    fn of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Component> {
        self.components.iter().filter(move |one| one.name == name)
    }

    /// The API servers that are older than a minor, or of a version that cannot be read.
    pub fn servers_before(&self, minor: u32) -> impl Iterator<Item = &Component> {
        self.of("kube-apiserver").filter(move |one| one.kubernetes().is_none_or(|has| has.minor < minor))
    }

    /// The oldest and the newest of a component; `None` = none could be read.
    pub fn span(&self, name: &str) -> Option<(Version, Version)> {
        let all = || self.of(name).filter_map(Component::kubernetes);
        Some((all().min()?, all().max()?))
    }
}

/// A line of the plan: what a component has, and will have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionChange {
    pub component: String,
    pub node: Option<NodeName>,
    pub now: String,
    pub then: String,
}

pub const KUBERNETES: [&str; 5] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy", "kubelet"];

/// What an upgrade changes, component by component. `beside` = what kubeadm names beside its own version.
pub fn table(versions: &Versions, to: Version, beside: &[Image]) -> Vec<VersionChange> {
    let line = |one: &Component| {
        let named = beside.iter().find(|image| image.name == one.name);
        let then = match (one.name.as_str(), one.kubernetes()) {
            ("etcd" | "coredns", _) => match named {
                None => format!("as kubeadm {to} brings it"),
                Some(image) if image.version == one.version => "stays".to_owned(),
                Some(image) => image.version.clone(),
            },
            (name, _) if !KUBERNETES.contains(&name) => "stays: kubeadm does not upgrade it".to_owned(),
            (_, Some(now)) if now >= to => format!("{now}, skipped: it has it already"),
            _ => to.to_string(),
        };
        VersionChange { component: one.name.clone(), node: one.node.clone(), now: one.version.clone(), then }
    };
    versions.components.iter().map(line).collect()
}

pub fn summary(lines: &[VersionChange]) -> Vec<String> {
    let mut groups: Vec<(&VersionChange, usize)> = Vec::new();
    for line in lines {
        let is_alike = |(known, _): &&mut (&VersionChange, usize)| {
            (&known.component, &known.now, &known.then) == (&line.component, &line.now, &line.then)
        };
        match groups.iter_mut().find(is_alike) {
            Some((_, many)) => *many += 1,
            None => groups.push((line, 1)),
        }
    }
    let words = |(line, many): &(&VersionChange, usize)| {
        let on = match (&line.node, many) {
            (None, _) => String::new(),
            (Some(node), 1) => format!(" ({node})"),
            _ => format!(" ({})", count(*many, "node")),
        };
        format!("{} {} -> {}{on}", line.component, line.now, line.then)
    };
    groups.iter().map(words).collect()
}

/// The minors on the way, each a run of its own: from 1.34 to 1.36 first 1.35.
pub fn path(now: Version, to: Version) -> Vec<u32> {
    (now.minor + 1..=to.minor).collect()
}
