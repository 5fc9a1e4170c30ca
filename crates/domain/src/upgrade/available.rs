//! Finds the available upgrade targets in the package repositories of the cluster's hosts, along with the images that
//! kubeadm bundles.

use super::host::{HostSoftware, PackageManager, Task};
use crate::text::pluralize;
use crate::{NodeName, Version};
use serde::Serialize;

/// The cluster's version and the newest versions that it can be upgraded to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AvailableUpgrades {
    pub now: Version,
    /// The newest patch of the current minor version, or `None` if the cluster already runs it.
    pub patch: Option<Version>,
    /// The newest release of the next minor version, if there is one.
    pub next: Option<Version>,
    /// The etcd and CoreDNS images that kubeadm uses for `patch`.
    #[serde(rename = "beside")]
    pub bundled_images: Vec<Image>,
    /// The nodes that are older than the cluster, which indicates an unfinished upgrade.
    pub behind: Vec<NodeName>,
}

/// The name and tag of a container image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Image {
    pub name: String,
    pub version: String,
}

impl Image {
    /// Parses the output of `kubeadm config images list`, keeping only etcd and CoreDNS, which are versioned
    /// separately.
    pub fn parse_list(text: &str) -> Vec<Self> {
        let image = |line: &str| {
            let (path, version) = line.trim().rsplit_once(':')?;
            let name = path.rsplit('/').next().filter(|name| matches!(*name, "etcd" | "coredns"))?;
            Some(Self { name: name.to_owned(), version: version.to_owned() })
        };
        text.lines().filter_map(image).collect()
    }

    /// Formats a list such as `etcd 3.6.5-0, coredns v1.12.1`.
    pub fn describe_all(images: &[Self]) -> String {
        images.iter().map(|image| format!("{} {}", image.name, image.version)).collect::<Vec<_>>().join(", ")
    }
}

impl AvailableUpgrades {
    /// Selects the newest patch and the newest next minor release from `offered`.
    pub fn new(now: Version, offered: &[Version], bundled_images: Vec<Image>) -> Self {
        let newest = |minor| offered.iter().filter(|version| version.minor == minor).max().copied();
        let patch = newest(now.minor).filter(|version| *version > now);
        Self { now, patch, next: newest(now.minor + 1), bundled_images, behind: Vec::new() }
    }

    /// Returns the newest patch if there is one, otherwise the next minor release.
    pub fn recommended(&self) -> Option<Version> {
        self.patch.or(self.next)
    }

    /// Formats the available upgrades, each with the command that performs it.
    pub fn lines(&self) -> Vec<String> {
        let line = |to: Version, label: &str| {
            format!("  {:<10} {label:<32} {}", to.to_string(), crate::cmd!("pitstop upgrade --to {}", to))
        };
        let mut lines = vec![format!("current cluster version: {}", self.now)];
        if !self.behind.is_empty() {
            let behind = pluralize(self.behind.len(), "node");
            lines.push(line(self.now, &format!("{behind} behind; finish upgrade")));
        }
        match self.patch {
            Some(patch) => lines.push(line(patch, "latest patch; apply it first")),
            None => lines
                .push(format!("  {:<10} is the latest patch of this minor version", self.now.to_string())),
        }
        if let Some(patch) = self.patch.filter(|_| !self.bundled_images.is_empty()) {
            let images = Image::describe_all(&self.bundled_images);
            lines.push(format!("  {:<10} {patch} includes {images}", ""));
        }
        match self.next {
            Some(next) => lines.push(line(next, "next minor version")),
            None => lines.push("  no newer minor version in the package repositories".to_owned()),
        }
        lines
    }
}

impl HostSoftware {
    /// Returns the task that lists the kubeadm versions in the repositories of `minors`. It downloads to a temporary
    /// directory and leaves the host unchanged.
    pub fn list_versions_task(&self, minors: [u32; 2]) -> Task {
        let file = self.sources.first().map_or("", |source| source.file.as_str());
        let [now, next] = minors;
        let with_minor = r#"mkdir -p "$d/$m/lists/partial" && sed -E "/cri-o/d; s#/v1\.[0-9]+/(deb|rpm)#/v1.$m/\1#g" "$f" >"$d/$m/${f##*/}""#;
        let with_url = r#"u=$(sed -nE "s#^baseurl *= *(.*/v1\.)[0-9]+(/rpm.*)#\1$m\2#p" "$f" | head -n 1)"#;
        let list = "list --showduplicates kubeadm";
        let per_minor = match self.manager {
            PackageManager::Apt => format!(
                r#"{with_minor}
set -- -o Dir::Etc::sourcelist="$d/$m/${{f##*/}}" -o Dir::Etc::sourceparts=- -o Dir::State::Lists="$d/$m/lists" -o Dir::Cache="$d/$m"
apt-get "$@" -qq update >/dev/null 2>&1; apt-cache "$@" madison kubeadm"#
            ),
            PackageManager::Dnf | PackageManager::Dnf5 => format!(
                r#"{with_url}
dnf -q --disablerepo='*' --repofrompath="kubernetes-$m,$u" {list}"#
            ),
            PackageManager::Yum => format!(
                r#"{with_url}
i=$(sed -nE 's/^\[(.*)\].*/\1/p' "$f" | head -n 1)
yum -q --disablerepo='*' --enablerepo="$i" --disableexcludes=all --setopt="$i.baseurl=$u" --setopt=cachedir="$d/$m" {list}"#
            ),
            PackageManager::Zypper => format!(
                r#"{with_minor}
zypper -q --non-interactive --no-gpg-checks --reposd-dir "$d/$m" --cache-dir "$d/$m/lists" search --details --match-exact kubeadm"#
            ),
        };
        let line = format!(
            r#"f=$1; d=$(mktemp -d) && trap 'rm -rf "$d"' EXIT && for m in {now} {next}; do {per_minor}; done; true"#
        );
        Task::new("versions", ["sh", "-c", &line, "sh", file])
    }

    /// Parses the output of `list_versions_task`.
    pub fn parse_versions(text: &str) -> Vec<Version> {
        let version = |line: &str| {
            let is_number = |field: &&str| field.starts_with(|first: char| first.is_ascii_digit());
            Version::parse_lenient(line.split(|ch: char| ch.is_whitespace() || ch == '|').find(is_number)?)
        };
        text.lines().filter(|line| line.contains("kubeadm")).filter_map(version).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recommends_newest_patch_before_next_minor() {
        let apt = "   kubeadm | 1.34.10-1.1 | https://pkgs.k8s.io/core:/stable:/v1.34/deb  Packages\n \
                   kubeadm | 1.34.9-1.1 | https://x Packages\n kubeadm | 1.35.2-1.1 | https://x Packages\n";
        let dnf = "Available Packages\nkubeadm.x86_64   1.34.10-150500.1.1   kubernetes-34\nkubeadm.x86_64 1.35.2-1 k\n";
        let now = "v1.34.2".parse().expect("a version");
        let images = "registry.k8s.io/kube-apiserver:v1.34.10\nregistry.k8s.io/coredns/coredns:v1.12.1\n\
                      registry.k8s.io/pause:3.10.1\nregistry.k8s.io/etcd:3.6.5-0\n";
        let zypper = "S | Name    | Type    | Version            | Arch   | Repository\n\
                      --+---------+---------+--------------------+--------+-----------\n  \
                        | kubeadm | package | 1.34.10-150500.1.1 | x86_64 | Kubernetes\n  \
                        | kubeadm | package | 1.35.2-150500.1.1  | x86_64 | Kubernetes\n";
        for text in [apt, dnf, zypper] {
            let offers =
                AvailableUpgrades::new(now, &HostSoftware::parse_versions(text), Image::parse_list(images));
            let output = offers.lines().join("\n");
            assert_eq!(offers.recommended().expect("a patch").to_string(), "v1.34.10");
            assert!(output.contains("pitstop upgrade --to v1.35.2"), "{output}");
            assert!(output.contains("v1.34.10 includes coredns v1.12.1, etcd 3.6.5-0"), "{output}");
        }
        let behind =
            AvailableUpgrades { behind: vec!["cp-3".into()], ..AvailableUpgrades::new(now, &[], Vec::new()) };
        assert!(behind.lines()[1].contains("1 node behind; finish upgrade"), "{:?}", behind.lines());
        let last = AvailableUpgrades::new(
            "v1.35.2".parse().expect("a version"),
            &HostSoftware::parse_versions(apt),
            Vec::new(),
        );
        assert_eq!((last.patch, last.next), (None, None));
    }
}
