//! Finds the available upgrade targets in the package repositories of the cluster's hosts, along with the images that
//! kubeadm bundles.

use super::host::{Manager, Software, Task};
use crate::ids::NodeName;
use crate::text::count;
use crate::version::Version;
use serde::Serialize;

/// The cluster's version and the newest versions that it can be upgraded to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Offers {
    pub now: Version,
    /// The newest patch of the current minor version, or `None` if the cluster already runs it.
    pub patch: Option<Version>,
    /// The newest release of the next minor version, if there is one.
    pub next: Option<Version>,
    /// The etcd and CoreDNS images that kubeadm uses for `patch`.
    pub beside: Vec<Image>,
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
    pub fn read(text: &str) -> Vec<Self> {
        let image = |line: &str| {
            let (path, version) = line.trim().rsplit_once(':')?;
            let name = path.rsplit('/').next().filter(|name| matches!(*name, "etcd" | "coredns"))?;
            Some(Self { name: name.to_owned(), version: version.to_owned() })
        };
        text.lines().filter_map(image).collect()
    }

    /// Formats a list such as `etcd 3.6.5-0, coredns v1.12.1`.
    pub fn words(all: &[Self]) -> String {
        all.iter().map(|one| format!("{} {}", one.name, one.version)).collect::<Vec<_>>().join(", ")
    }
}

impl Offers {
    /// Selects the newest patch and the newest next minor release from `offered`.
    pub fn new(now: Version, offered: &[Version], beside: Vec<Image>) -> Self {
        let newest = |minor| offered.iter().filter(|one| one.minor == minor).max().copied();
        Self {
            now,
            patch: newest(now.minor).filter(|one| *one > now),
            next: newest(now.minor + 1),
            beside,
            behind: Vec::new(),
        }
    }

    /// Returns the newest patch if there is one, otherwise the next minor release.
    pub fn advised(&self) -> Option<Version> {
        self.patch.or(self.next)
    }

    /// Formats the available upgrades, each with the command that performs it.
    pub fn lines(&self) -> Vec<String> {
        let line = |to: Version, what: &str| {
            format!("  {:<10} {what:<32} {}", to.to_string(), crate::cmd!("pitstop upgrade --to {}", to))
        };
        let mut lines = vec![format!("the cluster runs {}", self.now)];
        if !self.behind.is_empty() {
            lines.push(line(self.now, &format!("{} older: finish that", count(self.behind.len(), "node"))));
        }
        match self.patch {
            Some(patch) => lines.push(line(patch, "the newest patch: take it first")),
            None => lines.push(format!("  {:<10} is the newest patch of its minor", self.now.to_string())),
        }
        if let Some(patch) = self.patch.filter(|_| !self.beside.is_empty()) {
            lines.push(format!("  {:<10} {patch} comes with {}", "", Image::words(&self.beside)));
        }
        match self.next {
            Some(next) => lines.push(line(next, "the next minor")),
            None => lines.push("  no newer minor in its repositories yet".to_owned()),
        }
        lines
    }
}

impl Software {
    /// Returns the task that lists the kubeadm versions in the repositories of `minors`. It downloads to a temporary
    /// directory and leaves the host unchanged.
    pub fn offers(&self, minors: [u32; 2]) -> Task {
        let file = self.sources.first().map_or("", |source| source.file.as_str());
        let [now, next] = minors;
        let with_minor = r#"mkdir -p "$d/$m/lists/partial" && sed -E "/cri-o/d; s#/v1\.[0-9]+/(deb|rpm)#/v1.$m/\1#g" "$f" >"$d/$m/${f##*/}""#;
        let with_address =
            r#"u=$(sed -nE "s#^baseurl *= *(.*/v1\.)[0-9]+(/rpm.*)#\1$m\2#p" "$f" | head -n 1)"#;
        let list = "list --showduplicates kubeadm";
        let each = match self.manager {
            Manager::Apt => format!(
                r#"{with_minor}
set -- -o Dir::Etc::sourcelist="$d/$m/${{f##*/}}" -o Dir::Etc::sourceparts=- -o Dir::State::Lists="$d/$m/lists" -o Dir::Cache="$d/$m"
apt-get "$@" -qq update >/dev/null 2>&1; apt-cache "$@" madison kubeadm"#
            ),
            Manager::Dnf | Manager::Dnf5 => format!(
                r#"{with_address}
dnf -q --disablerepo='*' --repofrompath="kubernetes-$m,$u" {list}"#
            ),
            Manager::Yum => format!(
                r#"{with_address}
i=$(sed -nE 's/^\[(.*)\].*/\1/p' "$f" | head -n 1)
yum -q --disablerepo='*' --enablerepo="$i" --disableexcludes=all --setopt="$i.baseurl=$u" --setopt=cachedir="$d/$m" {list}"#
            ),
            Manager::Zypper => format!(
                r#"{with_minor}
zypper -q --non-interactive --no-gpg-checks --reposd-dir "$d/$m" --cache-dir "$d/$m/lists" search --details --match-exact kubeadm"#
            ),
        };
        let line = format!(
            r#"f=$1; d=$(mktemp -d) && trap 'rm -rf "$d"' EXIT && for m in {now} {next}; do {each}; done; true"#
        );
        Task::new("versions", ["sh", "-c", &line, "sh", file])
    }

    /// Parses the output of `list_versions_task`.
    pub fn offered(text: &str) -> Vec<Version> {
        let version = |line: &str| {
            let is_number = |word: &&str| word.starts_with(|first: char| first.is_ascii_digit());
            Version::read(line.split(|ch: char| ch.is_whitespace() || ch == '|').find(is_number)?)
        };
        text.lines().filter(|line| line.contains("kubeadm")).filter_map(version).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_patch_comes_first_and_then_the_next_minor() {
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
            let offers = Offers::new(now, &Software::offered(text), Image::read(images));
            let words = offers.lines().join("\n");
            assert_eq!(offers.advised().expect("a patch").to_string(), "v1.34.10");
            assert!(words.contains("pitstop upgrade --to v1.35.2"), "{words}");
            assert!(words.contains("v1.34.10 comes with coredns v1.12.1, etcd 3.6.5-0"), "{words}");
        }
        let behind = Offers { behind: vec!["cp-3".into()], ..Offers::new(now, &[], Vec::new()) };
        assert!(behind.lines()[1].contains("1 node older: finish that"), "{:?}", behind.lines());
        let last = Offers::new("v1.35.2".parse().expect("a version"), &Software::offered(apt), Vec::new());
        assert_eq!((last.patch, last.next), (None, None));
    }
}
