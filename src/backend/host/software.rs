//! Read-only inspection of a host's Kubernetes packages and package repositories.

use super::{CommandOutput, HostTarget, Hosts};
use crate::backend::error::Error;
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;
use crate::domain::text::clean;
use crate::domain::upgrade::{Image, Manager, PROGRAMS, RepositoryFile, Software};
use crate::domain::version::Version;

const SOURCES: [&str; 4] =
    ["/etc/apt/sources.list", "/etc/apt/sources.list.d", "/etc/yum.repos.d", "/etc/zypp/repos.d"];
/// The locations where kubelet flags may be set.
const FLAGS: [&str; 5] = [
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
    "/etc/systemd/system/kubelet.service",
    "/etc/systemd/system/kubelet.service.d",
    "/usr/lib/systemd/system/kubelet.service.d",
];
/// The files that may specify the container runtime endpoint.
const RUNTIME: [&str; 3] = [
    "/var/lib/kubelet/config.yaml",
    "/var/lib/kubelet/instance-config.yaml",
    "/var/lib/kubelet/kubeadm-flags.env",
];

impl Hosts {
    /// Fetches the packages, repositories, disk usage and kubelet settings that an upgrade depends on.
    ///
    /// Fails if the host has no supported package manager or the SSH user cannot run commands as root.
    pub async fn software(&self, node: &NodeRow) -> Result<Software, Error> {
        let target = self.target(node);
        let programs: Vec<&str> = [&["ls"], &PROGRAMS.map(|(path, _)| path)[..]].concat();
        let (there, system) =
            tokio::try_join!(self.ask(&target, &programs), self.ask(&target, &["cat", "/etc/os-release"]))?;
        let Some(manager) = Manager::of(&there.stdout, &system.stdout) else {
            let why = "it has none of apt, dnf, yum and zypper";
            return Err(Error::new(FailureKind::Refused, "find the packages of", target.label(), why).hint(
                format!(
                    "see its documentation, or see [cluster.X.command.NAME] and {}",
                    crate::cmd!("pitstop roll --action command:NAME")
                ),
            ));
        };
        self.is_root_there(&target).await?;
        let query = manager.query();
        let sources = [&["grep", "-rsE", r"/v1\.[0-9]+/(deb|rpm)"], &SOURCES[..]].concat();
        let flags = [&["grep", "-rlsE", "^[^#]*--pod-infra-container-image"], &FLAGS[..]].concat();
        let etcd = self.as_root(&target, &["du", "-sk", "/var/lib/etcd"]).await?;
        let socket = [&["grep", "-hoisE", "container-?runtime-?endpoint[=:] *[^ ]+"], &RUNTIME[..]].concat();
        let socket = self.as_root(&target, &socket).await?;
        let (packages, sources, free, etcd, socket, cgroup, flags) = tokio::try_join!(
            self.ask(&target, &query),
            self.ask(&target, &sources),
            self.ask(&target, &["df", "-Pk", "/etc/kubernetes"]),
            self.ask(&target, &etcd),
            self.ask(&target, &socket),
            self.ask(&target, &["stat", "-fc", "%T", "/sys/fs/cgroup"]),
            self.ask(&target, &flags),
        )?;
        let (packages, held) = Manager::read(&packages.stdout);
        let lines = |text: &str| text.lines().map(clean).filter(|line| !line.is_empty()).collect();
        Ok(Software {
            manager,
            packages,
            held,
            sources: sources.stdout.lines().filter_map(source).collect(),
            free: free.stdout.lines().nth(1).and_then(|line| line.split_whitespace().nth(3)?.parse().ok()),
            etcd: etcd.stdout.split_whitespace().next().and_then(|size| size.parse().ok()),
            socket: socket.stdout.lines().filter_map(endpoint).next_back(),
            cgroup: clean(cgroup.stdout.trim()),
            old_flags: lines(&flags.stdout),
        })
    }

    /// Lists the kubeadm versions of the given minor releases that the host's repositories provide.
    pub async fn offered(&self, node: &NodeRow, minors: [u32; 2]) -> Result<Vec<Version>, Error> {
        let task = self.software(node).await?.offers(minors);
        let argv: Vec<&str> = task.argv.iter().map(String::as_str).collect();
        Ok(Software::offered(&self.ask(&self.target(node), &argv).await?.stdout))
    }

    /// Lists the images that the host's kubeadm uses for a Kubernetes version. Returns an empty list if kubeadm is from
    /// another minor release.
    pub async fn images(&self, node: &NodeRow, to: Version) -> Result<Vec<Image>, Error> {
        let target = self.target(node);
        let own = self.ask(&target, &["kubeadm", "version", "-o", "short"]).await?;
        if Version::read(&own.stdout).is_none_or(|own| own.minor != to.minor) {
            return Ok(Vec::new());
        }
        let to = to.to_string();
        let list =
            self.ask(&target, &["kubeadm", "config", "images", "list", "--kubernetes-version", &to]).await?;
        Ok(Image::read(&clean_lines(&list.stdout)))
    }

    async fn is_root_there(&self, target: &HostTarget) -> Result<(), Error> {
        let argv = self.as_root(target, &["true"]).await?;
        let answer: CommandOutput = self.ask(target, &argv).await?;
        if answer.status == Some(0) {
            return Ok(());
        }
        Err(Error::new(FailureKind::Forbidden, "act as root on", target.label(), clean(&answer.why()))
            .hint("an upgrade runs packages and kubeadm as root: allow it in sudoers (NOPASSWD: ALL)"))
    }
}

fn clean_lines(text: &str) -> String {
    text.lines().map(clean).collect::<Vec<_>>().join("\n")
}

/// Parses the value of `containerRuntimeEndpoint: "unix:///run/x.sock"` or
/// `container-runtime-endpoint=unix:///run/x.sock`.
fn endpoint(line: &str) -> Option<String> {
    let (_, value) = line.split_once(['=', ':'])?;
    let value = clean(value.trim().trim_matches('"'));
    (!value.is_empty()).then_some(value)
}

/// Parses a Kubernetes repository from a line of `grep` output, such as `/etc/apt/sources.list.d/kubernetes.list:deb
/// https://pkgs.k8s.io/core:/stable:/v1.35/deb/ /`.
fn source(line: &str) -> Option<RepositoryFile> {
    let (file, text) = line.split_once(':')?;
    if text.trim_start().starts_with('#') || text.contains("cri-o") {
        return None;
    }
    let minor = text.split("/v1.").skip(1).find_map(|rest| {
        let (minor, after) = rest.split_once('/')?;
        (after.starts_with("deb") || after.starts_with("rpm")).then(|| minor.parse().ok())?
    })?;
    Some(RepositoryFile { file: file.to_owned(), minor })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repository_names_its_minor_on_any_mirror() {
        let minor = |line: &str| source(line).map(|source| source.minor);
        let deb = "/etc/apt/sources.list.d/k.list:deb [signed-by=/k.gpg] https://pkgs.k8s.io/core:/stable:/v1.35/deb/ /";
        assert_eq!(minor(deb), Some(35));
        assert_eq!(minor("/etc/yum.repos.d/k.repo:baseurl=http://mirror.lab/k8s/v1.36/rpm/"), Some(36));
        assert_eq!(minor("/etc/apt/sources.list:# deb https://pkgs.k8s.io/core:/stable:/v1.31/deb/ /"), None);
        assert_eq!(minor("/etc/apt/sources.list:deb http://deb.debian.org/debian trixie main"), None);
        let runtime = "/etc/apt/sources.list.d/cri-o.list:deb https://download.opensuse.org/repositories/isv:/cri-o:/stable:/v1.33/deb/ /";
        assert_eq!(minor(runtime), None);
    }

    #[test]
    fn a_kubelet_says_where_its_runtime_is() {
        let socket = Some("unix:///run/containerd/containerd.sock".to_owned());
        for line in [
            "containerRuntimeEndpoint: \"unix:///run/containerd/containerd.sock\"",
            "container-runtime-endpoint=unix:///run/containerd/containerd.sock\"",
        ] {
            assert_eq!(endpoint(line), socket, "{line}");
        }
        assert_eq!(endpoint("containerRuntimeEndpoint: \"\""), None);
    }
}
