//! Finds the available upgrade targets in the package repositories of the cluster's hosts, along with the
//! images that kubeadm bundles.

use super::host::{HostSoftware, PackageManager, Task};
use crate::base::ids::NodeName;
use crate::base::text::pluralize;
use crate::base::version::Version;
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
    /// The etcd and CoreDNS images that kubeadm uses for `next`.
    pub next_images: Vec<Image>,
    /// Why the images of a version are unknown.
    pub warnings: Vec<String>,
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
        let (next_images, warnings, behind) = Default::default();
        Self { now, patch, next: newest(now.minor + 1), bundled_images, next_images, warnings, behind }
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

        let includes = |version: Option<Version>, images: &[Image]| {
            if images.is_empty() {
                return None;
            }
            let version = version?;
            Some(format!("  {:<10} {version} includes {}", "", Image::describe_all(images)))
        };
        lines.extend(includes(self.patch, &self.bundled_images));

        match self.next {
            Some(next) => lines.push(line(next, "next minor version")),
            None => lines.push("  no newer minor version in the package repositories".to_owned()),
        }
        lines.extend(includes(self.next, &self.next_images));
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines
    }
}

/// Copies the repository file `$f` to `$d/$m`, changed to the minor version `$m`.
const COPY_REPOSITORY: &str = r#"mkdir -p "$d/$m/lists/partial" && sed -E "/cri-o/d; s#/v1\.[0-9]+/(deb|rpm)#/v1.$m/\1#g" "$f" >"$d/$m/${f##*/}""#;
/// Sets `$u` to the URL of the RPM repository in `$f`, changed to the minor version `$m`.
const FIND_RPM_URL: &str =
    r#"u=$(sed -nE "s#^baseurl *= *(.*/v1\.)[0-9]+(/rpm.*)#\1$m\2#p" "$f" | head -n 1)"#;
/// Sets `$@` to the options that confine apt to `$d/$m`. The host's update hooks would write elsewhere.
const CONFINE_APT: &str = r#"printf '#clear APT::Update::%s;\n' Pre-Invoke Post-Invoke Post-Invoke-Success Post-Invoke-Stats >"$d/apt.conf"
set -- -c "$d/apt.conf" -o Dir::Etc::sourcelist="$d/$m/${f##*/}" -o Dir::Etc::sourceparts=- -o Dir::State::Lists="$d/$m/lists" -o Dir::Cache="$d/$m""#;
/// Unpacks the RPM of kubeadm `$v` from the repository `$u` if the host trusts its signature. dnf and zypper
/// cannot download a package without writing to their own directories.
const UNPACK_RPM: &str = r#"curl -fsSL -o repomd.xml "${u%/}/repodata/repomd.xml"
curl -fsSL -o primary.gz "${u%/}/$(grep -o 'repodata/[^"]*primary\.xml\.gz' repomd.xml | head -n 1)"
p=$(gzip -dc primary.gz | grep -o "[^\"]*kubeadm-$v-[^\"]*\.$(uname -m)\.rpm" | tail -n 1)
[ -n "$p" ] || { echo "the repository has no kubeadm $v" >&2; exit 1; }
curl -fsSL -o kubeadm.rpm "${u%/}/$p"
rpm -K kubeadm.rpm | grep -Eq '(signatures|pgp.*) OK$' || { echo "the package has no trusted signature" >&2; exit 1; }
if command -v cpio >/dev/null; then rpm2cpio kubeadm.rpm | cpio -id --quiet; else rpm2archive - <kubeadm.rpm | tar -xzf -; fi"#;

impl HostSoftware {
    /// Returns the task that lists the images of kubeadm `version` without installing it. The package is
    /// unpacked in a temporary directory, which is removed even if the connection is lost.
    pub fn preview_images_task(&self, version: Version) -> Task {
        let file = self.sources.first().map_or("", |source| source.file.as_str());
        let unpack = match self.manager {
            PackageManager::Apt => format!(
                r#"{COPY_REPOSITORY}
{CONFINE_APT}
apt-get "$@" -qq update >/dev/null 2>&1 || :
apt-get "$@" -qq download "kubeadm=$v-*" >/dev/null
dpkg-deb -x kubeadm_*.deb ."#
            ),
            _ => format!("{FIND_RPM_URL}\n{UNPACK_RPM}"),
        };

        let script = format!(
            r#"f=$1 m=$2 v=$3
[ -n "$f" ] || {{ echo "no Kubernetes package repository is configured" >&2; exit 1; }}
d=$(mktemp -d); trap 'rm -rf "$d"' EXIT; trap 'exit 1' HUP INT PIPE TERM; cd "$d"
{unpack}
./usr/bin/kubeadm config images list --kubernetes-version "v$v""#
        );

        let minor = version.minor.to_string();
        let number = version.without_prefix();
        Task::new("preview", ["sh", "-ec", &script, "pitstop-preview", file, &minor, &number])
    }

    /// Returns the task that lists the kubeadm versions in the repositories of `minors`. It downloads to a
    /// temporary directory and leaves the host unchanged.
    pub fn list_versions_task(&self, minors: [u32; 2]) -> Task {
        let file = self.sources.first().map_or("", |source| source.file.as_str());
        let [now, next] = minors;
        let list = "list --showduplicates kubeadm";
        let per_minor = match self.manager {
            PackageManager::Apt => format!(
                r#"{COPY_REPOSITORY}
{CONFINE_APT}
apt-get "$@" -qq update >/dev/null 2>&1; apt-cache "$@" madison kubeadm"#
            ),
            PackageManager::Dnf | PackageManager::Dnf5 => format!(
                r#"{FIND_RPM_URL}
dnf -q --disablerepo='*' --repofrompath="kubernetes-$m,$u" {list}"#
            ),
            PackageManager::Yum => format!(
                r#"{FIND_RPM_URL}
i=$(sed -nE 's/^\[(.*)\].*/\1/p' "$f" | head -n 1)
yum -q --disablerepo='*' --enablerepo="$i" --disableexcludes=all --setopt="$i.baseurl=$u" --setopt=cachedir="$d/$m" {list}"#
            ),
            PackageManager::Zypper => format!(
                r#"{COPY_REPOSITORY}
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
