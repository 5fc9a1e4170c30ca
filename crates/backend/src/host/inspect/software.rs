//! Read-only inspection of a host's Kubernetes packages and package repositories.

use crate::host::{CommandOutput, HostTarget, Hosts};
use crate::{Error, Result};
use pitstop_domain::base::secret::clean;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::health::upgrade::removed_flags::{KUBEADM_FLAGS_FILE, KUBELET_CONFIG_FILE, KubeletFlag};
use pitstop_domain::health::upgrade::{
    HostSoftware, IdRange, Image, PACKAGE_MANAGERS, PackageManager, RepositoryFile,
};
use pitstop_domain::{FailureKind, NodeRow, Version};

const REPOSITORY_PATHS: [&str; 4] =
    ["/etc/apt/sources.list", "/etc/apt/sources.list.d", "/etc/yum.repos.d", "/etc/zypp/repos.d"];
/// The locations where kubelet flags may be set.
const KUBELET_FLAG_PATHS: [&str; 9] = [
    KUBEADM_FLAGS_FILE,
    KUBELET_CONFIG_FILE,
    "/etc/kubernetes/kubelet.env",
    "/usr/lib/systemd/system/kubelet.service",
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
    "/etc/systemd/system/kubelet.service",
    "/etc/systemd/system/kubelet.service.d",
    "/usr/lib/systemd/system/kubelet.service.d",
];
/// The files that may specify the container runtime endpoint.
const RUNTIME_CONFIG_FILES: [&str; 3] = [
    "/var/lib/kubelet/config.yaml",
    "/var/lib/kubelet/instance-config.yaml",
    "/var/lib/kubelet/kubeadm-flags.env",
];

impl Hosts {
    /// Fetches the packages, repositories, disk usage and kubelet settings that an upgrade depends on.
    ///
    /// Fails if the host has no supported package manager or the SSH user cannot run commands as root.
    pub async fn fetch_software(&self, node: &NodeRow) -> Result<HostSoftware> {
        let target = self.target(node);
        let programs: Vec<&str> = [&["ls"], &PACKAGE_MANAGERS.map(|(path, _)| path)[..]].concat();
        let (installed, os_release) = tokio::try_join!(
            self.run_in_c_locale(&target, &programs),
            self.run_in_c_locale(&target, &["cat", "/etc/os-release"])
        )?;

        let Some(manager) = PackageManager::detect(&installed.stdout, &os_release.stdout) else {
            let reason = "no supported package manager found (apt, dnf, yum or zypper)";
            return Err(Error::new(FailureKind::Refused, "inspect packages on", target.label(), reason)
                .hint(format!(
                    "see the OS documentation, or configure [cluster.CONTEXT.command.NAME] and run {}",
                    crate::cmd!("pitstop roll --action command:NAME")
                )));
        };
        self.require_root(&target).await?;

        let query = manager.query_command();
        let sources = [&["grep", "-rsE", r"/v1\.[0-9]+/(deb|rpm)"], &REPOSITORY_PATHS[..]].concat();
        // In the kubelet's configuration, only the key of a feature gate begins with a capital.
        let pattern = "^[^#]*--[a-z]|^ +[A-Z][A-Za-z0-9]+:|^featureGates:";
        let flags = [&["grep", "-rHsE", pattern], &KUBELET_FLAG_PATHS[..]].concat();
        let flags = self.as_root(&target, &flags).await?;
        let etcd = self.as_root(&target, &["du", "-sk", "/var/lib/etcd"]).await?;
        let socket =
            [&["grep", "-hoisE", "container-?runtime-?endpoint[=:] *[^ ]+"], &RUNTIME_CONFIG_FILES[..]]
                .concat();

        let socket = self.as_root(&target, &socket).await?;
        let (packages, sources, free, etcd, socket, cgroup, flags, ranges) = tokio::try_join!(
            self.run_in_c_locale(&target, &query),
            self.run_in_c_locale(&target, &sources),
            self.run_in_c_locale(&target, &["df", "-Pk", "/etc/kubernetes"]),
            self.run_in_c_locale(&target, &etcd),
            self.run_in_c_locale(&target, &socket),
            self.run_in_c_locale(&target, &["stat", "-fc", "%T", "/sys/fs/cgroup"]),
            self.run_in_c_locale(&target, &flags),
            self.run_in_c_locale(&target, &["grep", "-Hs", "^kubelet:", "/etc/subuid", "/etc/subgid"]),
        )?;

        let (packages, held) = PackageManager::parse_packages(&packages.stdout);
        let flags = flags.stdout.lines().filter_map(|line| line.split_once(':'));
        // systemd ignores a backup among the drop-ins.
        let flags =
            flags.filter(|(file, _)| !file.contains(".d/") || file.rsplit('.').next() == Some("conf"));
        Ok(HostSoftware {
            manager,
            packages,
            held,
            sources: sources.stdout.lines().filter_map(parse_repository).collect(),
            free: free.stdout.lines().nth(1).and_then(|line| line.split_whitespace().nth(3)?.parse().ok()),
            etcd: etcd.stdout.split_whitespace().next().and_then(|size| size.parse().ok()),
            socket: socket.stdout.lines().filter_map(parse_runtime_endpoint).next_back(),
            cgroup: sanitize(cgroup.stdout.trim()),
            kubelet_flags: flags
                .flat_map(|(file, line)| KubeletFlag::find_all(&sanitize(file), &sanitize(line)))
                .collect(),
            id_ranges: ranges.stdout.lines().filter_map(|line| IdRange::parse(&sanitize(line))).collect(),
        })
    }

    /// Lists the kubeadm versions of the given minor releases that the host's repositories provide.
    pub async fn list_available_versions(&self, node: &NodeRow, minors: [u32; 2]) -> Result<Vec<Version>> {
        let task = self.fetch_software(node).await?.list_versions_task(minors);
        let argv: Vec<&str> = task.argv.iter().map(String::as_str).collect();
        Ok(HostSoftware::parse_versions(&self.run_in_c_locale(&self.target(node), &argv).await?.stdout))
    }

    /// Lists the etcd and CoreDNS images that an upgrade to `version` deploys. If the upgrade would install
    /// another kubeadm, that one is run from a temporary directory.
    pub async fn list_kubeadm_images(&self, node: &NodeRow, version: Version) -> Result<Vec<Image>> {
        let target = self.target(node);
        let installed = self.run_in_c_locale(&target, &["kubeadm", "version", "-o", "short"]).await?;
        let installed =
            Version::parse_lenient(&installed.stdout).filter(|installed| installed.minor == version.minor);
        if installed.is_none_or(|installed| installed < version) {
            let task = self.fetch_software(node).await?.preview_images_task(version);
            let argv: Vec<&str> = task.argv.iter().map(String::as_str).collect();
            let previewed = self.run_image_list(&target, &argv).await;
            // The patches of one minor version rarely differ, so the installed kubeadm is the next best
            // source.
            if previewed.is_ok() || installed.is_none() {
                return previewed;
            }
        }

        let version = version.to_string();
        self.run_image_list(
            &target,
            &["kubeadm", "config", "images", "list", "--kubernetes-version", &version],
        )
        .await
    }

    async fn run_image_list(&self, target: &HostTarget, argv: &[&str]) -> Result<Vec<Image>> {
        let error = |kind, reason: &str| Error::new(kind, "list kubeadm's images on", target.label(), reason);
        let output = match self.run_in_c_locale(target, argv).await {
            // The original message would quote the whole script.
            Err(cause) if cause.kind == FailureKind::Timeout => return Err(error(cause.kind, "timed out")),
            output => output?,
        };
        let images = Image::parse_list(&clean_lines(&output.stdout));
        if images.is_empty() {
            let reason = output.stderr.lines().next_back().unwrap_or("none were listed");
            return Err(error(FailureKind::Refused, &clean(reason)));
        }
        Ok(images)
    }

    async fn require_root(&self, target: &HostTarget) -> Result<()> {
        let argv = self.as_root(target, &["true"]).await?;
        let output: CommandOutput = self.run_in_c_locale(target, &argv).await?;
        if output.status == Some(0) {
            return Ok(());
        }
        Err(Error::new(
            FailureKind::Forbidden,
            "run commands as root on",
            target.label(),
            output.failure_reason(),
        )
        .hint("upgrades run the package manager and kubeadm as root; allow this in sudoers (NOPASSWD: ALL)"))
    }
}

fn clean_lines(text: &str) -> String {
    text.lines().map(sanitize).collect::<Vec<_>>().join("\n")
}

/// Parses the value of `containerRuntimeEndpoint: "unix:///run/x.sock"` or
/// `container-runtime-endpoint=unix:///run/x.sock`.
fn parse_runtime_endpoint(line: &str) -> Option<String> {
    let (_, value) = line.split_once(['=', ':'])?;
    let value = sanitize(value.trim().trim_matches('"'));
    (!value.is_empty()).then_some(value)
}

/// Parses a Kubernetes repository from a line of `grep` output, such as
/// `/etc/apt/sources.list.d/kubernetes.list:deb https://pkgs.k8s.io/core:/stable:/v1.35/deb/ /`.
fn parse_repository(line: &str) -> Option<RepositoryFile> {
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
    fn parses_minor_version_from_any_mirror() {
        let minor = |line: &str| parse_repository(line).map(|source| source.minor);
        let deb = "/etc/apt/sources.list.d/k.list:deb [signed-by=/k.gpg] https://pkgs.k8s.io/core:/stable:/v1.35/deb/ /";
        assert_eq!(minor(deb), Some(35));
        assert_eq!(minor("/etc/yum.repos.d/k.repo:baseurl=http://mirror.lab/k8s/v1.36/rpm/"), Some(36));
        assert_eq!(minor("/etc/apt/sources.list:# deb https://pkgs.k8s.io/core:/stable:/v1.31/deb/ /"), None);
        assert_eq!(minor("/etc/apt/sources.list:deb http://deb.debian.org/debian trixie main"), None);
        let runtime = "/etc/apt/sources.list.d/cri-o.list:deb https://download.opensuse.org/repositories/isv:/cri-o:/stable:/v1.33/deb/ /";
        assert_eq!(minor(runtime), None);
    }

    #[test]
    fn parses_runtime_endpoint() {
        let socket = Some("unix:///run/containerd/containerd.sock".to_owned());
        for line in [
            "containerRuntimeEndpoint: \"unix:///run/containerd/containerd.sock\"",
            "container-runtime-endpoint=unix:///run/containerd/containerd.sock\"",
        ] {
            assert_eq!(parse_runtime_endpoint(line), socket, "{line}");
        }
        assert_eq!(parse_runtime_endpoint("containerRuntimeEndpoint: \"\""), None);
    }
}
