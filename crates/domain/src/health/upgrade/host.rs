//! Parses a host's package state and builds the commands that upgrade it.
//!
//! Based on <https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/kubeadm-upgrade/>, its sibling page
//! `change-package-repository`, and the manuals of apt-get, dnf, yum and zypper.

use super::removed_flags::KubeletFlag;
use crate::base::shell;
use crate::base::text::format_bytes;
use crate::base::version::Version;

/// A supported package manager.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PackageManager {
    #[default]
    Apt,
    /// Used by Fedora 41 and later.
    Dnf5,
    /// Used by the Red Hat family from version 8.
    Dnf,
    Yum,
    Zypper,
}

/// The executable of each package manager, in detection order.
pub const PACKAGE_MANAGERS: [(&str, PackageManager); 5] = [
    ("/usr/bin/apt-get", PackageManager::Apt),
    ("/usr/bin/dnf5", PackageManager::Dnf5),
    ("/usr/bin/dnf", PackageManager::Dnf),
    ("/usr/bin/yum", PackageManager::Yum),
    ("/usr/bin/zypper", PackageManager::Zypper),
];
const PACKAGES: [&str; 3] = ["kubeadm", "kubelet", "kubectl"];
const RELATED_PACKAGES: [&str; 2] = ["kubernetes-cni", "cri-tools"];
/// The first minor version whose kubelet does not start on a cgroup v1 host.
const CGROUP_V2_MIN_MINOR: u32 = 35;
/// The first minor version for which the end of containerd 1.x was announced (KEP-4033). Its kubelet still accepts it.
pub const RUNTIME_CONFIG_MIN_MINOR: u32 = 38;
/// The first minor version whose kubelet rejects a subordinate ID range that reaches the invalid ID, `u32::MAX`.
const STRICT_ID_RANGE_MIN_MINOR: u32 = 38;
/// The free space in KiB needed for packages and manifests. kubeadm also copies etcd's data there on every
/// run.
const MIN_FREE_KIB: u64 = 1 << 20;
const SKIP_UNAVAILABLE_REPOS: &str = "--setopt=*.skip_if_unavailable=1";

/// An installed Kubernetes package.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Package {
    /// The package name, such as `kubeadm`.
    pub name: String,
    pub version: Version,
}

/// A repository file that points to the packages of one minor version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepositoryFile {
    pub file: String,
    pub minor: u32,
}

const RESTART_KUBELET: &str = "restart";

/// A named command to run on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    pub name: &'static str,
    pub argv: Vec<String>,
    /// Exit codes other than 0 that also indicate success.
    pub extra_success_codes: &'static [i32],
}

impl Task {
    /// Creates a task that succeeds only with exit code 0.
    pub fn new<T: ToString>(name: &'static str, argv: impl IntoIterator<Item = T>) -> Self {
        Self { name, argv: argv.into_iter().map(|arg| arg.to_string()).collect(), extra_success_codes: &[] }
    }

    /// Returns whether this is the task that restarts the kubelet.
    pub fn restarts_kubelet(&self) -> bool {
        self.name == RESTART_KUBELET
    }
}

/// The state of a host that is relevant to an upgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostSoftware {
    pub manager: PackageManager,
    pub packages: Vec<Package>,
    /// The names of the packages that are on hold.
    pub held: Vec<String>,
    pub sources: Vec<RepositoryFile>,
    /// The free space in KiB in kubeadm's backup directory, or `None` if unknown.
    pub free: Option<u64>,
    /// The size of etcd's data in KiB, or `None` if the host has none.
    pub etcd: Option<u64>,
    /// The CRI socket to pass to kubeadm, if any.
    pub socket: Option<String>,
    /// The file system type of `/sys/fs/cgroup`.
    pub cgroup: String,
    pub kubelet_flags: Vec<KubeletFlag>,
    /// The subordinate user and group IDs of the account `kubelet`.
    pub id_ranges: Vec<IdRange>,
}

/// An entry of `/etc/subuid` or `/etc/subgid`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdRange {
    pub file: String,
    pub last: u64,
}

impl IdRange {
    /// Parses `FILE:ACCOUNT:FIRST:COUNT`.
    pub fn parse(line: &str) -> Option<Self> {
        let [file, _, first, count] = line.trim().split(':').collect::<Vec<_>>()[..] else { return None };
        let end = first.parse::<u64>().ok()?.saturating_add(count.parse().ok()?);
        Some(Self { file: file.to_owned(), last: end.saturating_sub(1) })
    }
}

impl PackageManager {
    /// Picks the host's native package manager from the `found` executables. There can be several; for
    /// example, `zypper-aptitude` installs an `apt-get`.
    pub fn detect(found: &str, os_release: &str) -> Option<Self> {
        let is_installed = |(path, _): &&(&str, Self)| found.lines().any(|line| line.trim() == *path);
        let all: Vec<Self> =
            PACKAGE_MANAGERS.iter().filter(is_installed).map(|(_, manager)| *manager).collect();
        let is_suse = os_release.lines().any(|line| line.starts_with("ID") && line.contains("suse"));
        all.iter().find(|manager| is_suse && **manager == Self::Zypper).or(all.first()).copied()
    }

    /// Returns the command that prints the name, version and state of each relevant package.
    pub fn query_command(self) -> Vec<&'static str> {
        let head: &[&str] = match self {
            Self::Apt => &["dpkg-query", "-W", "-f", r"${Package} ${Version} ${db:Status-Abbrev}\n"],
            _ => &["rpm", "-q", "--qf", r"%{NAME} %{VERSION}-%{RELEASE} ii\n"],
        };
        [head, &PACKAGES, &RELATED_PACKAGES].concat()
    }

    /// Parses the output of `query_command` into the installed packages and the names of those on hold.
    pub fn parse_packages(text: &str) -> (Vec<Package>, Vec<String>) {
        let lines = text.lines().filter_map(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let [name, version, state] = fields[..] else { return None };
            state.ends_with('i').then_some((name, version, state))
        });
        let package = |(name, version, _): (&str, &str, &str)| {
            if !PACKAGES.contains(&name) {
                return None;
            }
            let version = Version::parse_lenient(version)?;
            Some(Package { name: name.to_owned(), version })
        };
        let held = lines.clone().filter(|(.., state)| state.starts_with('h'));
        (lines.filter_map(package).collect(), held.map(|(name, ..)| name.to_owned()).collect())
    }

    /// Returns the task that refreshes the package index. With apt, only the Kubernetes repository is
    /// refreshed if it is defined in a single file.
    fn refresh_task(self, sources: &[RepositoryFile]) -> Option<Task> {
        match self {
            Self::Apt => {
                let mut update = ["apt-get", "update", "-q"].map(str::to_owned).to_vec();
                if let [first, others @ ..] = sources
                    && others.iter().all(|other| other.file == first.file)
                {
                    let only = format!("Dir::Etc::sourcelist={}", first.file);
                    let others = [
                        "Dir::Etc::sourceparts=-",
                        "APT::Get::List-Cleanup=0",
                        "APT::Update::Error-Mode=any",
                    ];
                    let options = others.map(str::to_owned).into_iter().chain([only]);
                    update.extend(options.flat_map(|option| ["-o".to_owned(), option]));
                }
                Some(Task::new("refresh", update))
            }
            // dnf refreshes as part of the installation.
            Self::Dnf5 | Self::Dnf => None,
            Self::Yum => Some(Task::new("refresh", ["yum", "clean", "expire-cache"])),
            Self::Zypper => Some(Task {
                // Some repositories were skipped. The installation fails if that matters.
                extra_success_codes: &[4, 106],
                ..Task::new("refresh", ["zypper", "--non-interactive", "--gpg-auto-import-keys", "refresh"])
            }),
        }
    }

    fn install_task(self, name: &'static str, packages: &[&str], to: Version) -> Task {
        let command = match self {
            Self::Apt => "apt-get -q -y -o DPkg::Lock::Timeout=300 --allow-change-held-packages".to_owned(),
            Self::Dnf5 => format!("dnf5 -y --refresh {SKIP_UNAVAILABLE_REPOS} --setopt=disable_excludes=*"),
            Self::Dnf => format!("dnf -y --refresh {SKIP_UNAVAILABLE_REPOS} --disableexcludes=all"),
            Self::Yum => format!("yum -y {SKIP_UNAVAILABLE_REPOS} --disableexcludes=all"),
            Self::Zypper => "zypper --non-interactive".to_owned(),
        };

        let version = to.without_prefix();
        let packages = packages.iter().map(|package| match self {
            Self::Apt => format!("{package}={version}-*"),
            Self::Dnf5 | Self::Dnf | Self::Yum => format!("{package}-{version}"),
            Self::Zypper => format!("{package}={version}"),
        });
        let argv = command.split(' ').chain(["install"]).map(str::to_owned).chain(packages);
        // These zypper codes mean installed, but: a reboot is needed, zypper was updated, a repository was
        // skipped, or a package script failed.
        let extra_success_codes: &[i32] = if self == Self::Zypper { &[102, 103, 106, 107] } else { &[] };
        Task { extra_success_codes, ..Task::new(name, argv) }
    }
}

impl HostSoftware {
    /// Returns the installed version of the package `name`.
    pub fn version(&self, name: &str) -> Option<Version> {
        self.packages.iter().find(|package| package.name == name).map(|package| package.version)
    }

    /// Returns the tasks that switch to the target's repository and install kubeadm. There are none if the
    /// same or a newer patch is installed.
    pub fn kubeadm_tasks(&self, to: Version) -> Vec<Task> {
        if self.version("kubeadm").is_some_and(|installed| installed.minor == to.minor && installed >= to) {
            return Vec::new();
        }

        let others = self.sources.iter().filter(|source| source.minor != to.minor);
        let mut files: Vec<&str> = others.map(|source| source.file.as_str()).collect();
        files.dedup();

        let mut tasks = Vec::new();
        if !files.is_empty() {
            // The URL may point to a mirror, so change only the minor version. Leave CRI-O repositories
            // alone.
            let script = format!(r"/cri-o/! s#/v1\.[0-9]+/(deb|rpm)#/v1.{}/\1#g", to.minor);
            tasks.push(Task::new("repository", [&["sed", "-E", "-i", &script], &files[..]].concat()));
        }

        tasks.extend(self.manager.refresh_task(&self.sources));
        tasks.push(self.install_task("kubeadm-package", &["kubeadm"], to));
        tasks
    }

    /// Returns the tasks that upgrade and restart the kubelet. They also upgrade kubectl if it is installed.
    pub fn kubelet_tasks(&self, to: Version) -> Vec<Task> {
        let is_old = |name: &&str| self.version(name).is_some_and(|installed| installed < to);
        let names: Vec<&str> = ["kubelet", "kubectl"].into_iter().filter(is_old).collect();
        let install = (!names.is_empty()).then(|| self.install_task("kubelet-package", &names, to));
        let mut tasks = Vec::from_iter(install);
        tasks.push(Task::new("daemon-reload", ["systemctl", "daemon-reload"]));
        tasks.push(Task::new(RESTART_KUBELET, ["systemctl", "restart", "kubelet"]));
        tasks
    }

    fn install_task(&self, name: &'static str, packages: &[&str], to: Version) -> Task {
        let task = self.manager.install_task(name, packages, to);
        if self.manager != PackageManager::Apt || self.held.is_empty() {
            return task;
        }
        let line = format!("{} && apt-mark hold {}", shell::join(&task.argv), shell::join(&self.held));
        Task { argv: vec!["sh".to_owned(), "-c".to_owned(), line], ..task }
    }

    /// Returns the reasons why the host cannot be upgraded. `allows_cgroup_v1` reflects the kubelet setting
    /// `failCgroupV1: false`.
    pub fn upgrade_blockers(&self, to: Version, allows_cgroup_v1: bool) -> Vec<String> {
        let mut blockers = Vec::new();
        for name in ["kubeadm", "kubelet"] {
            if self.version(name).is_none() {
                blockers.push(format!("{name} was not installed from a package; upgrade this host manually"));
            }
        }

        // Packages are never downgraded, but a newer kubeadm patch works just as well.
        let is_newer = |package: &&Package| {
            package.version > to && !(package.name == "kubeadm" && package.version.minor == to.minor)
        };
        for Package { name, version } in self.packages.iter().filter(is_newer) {
            blockers.push(format!(
                "package {name} {version} is newer than {to}; upgrade to that version instead"
            ));
        }

        let uses_cgroup_v1 = !self.cgroup.is_empty() && self.cgroup != "cgroup2fs";
        if to.minor >= CGROUP_V2_MIN_MINOR && uses_cgroup_v1 && !allows_cgroup_v1 {
            blockers.push(format!(
                "the host uses cgroup v1, which prevents kubelet 1.{CGROUP_V2_MIN_MINOR} or later from starting; \
                 boot it with cgroup v2, or temporarily allow v1 (failCgroupV1: false in ConfigMap \
                 kube-system/kubelet-config)"
            ));
        }

        if to.minor >= STRICT_ID_RANGE_MIN_MINOR {
            for IdRange { file, last } in self.id_ranges.iter().filter(|range| range.last >= u32::MAX.into())
            {
                blockers.push(format!(
                    "the range of kubelet in {file} ends at {last}, which prevents kubelet \
                     1.{STRICT_ID_RANGE_MIN_MINOR} or later from starting; lower its count by a multiple of 65536, \
                     so that it ends below {}",
                    u32::MAX
                ));
            }
        }

        // The backups of earlier runs are not deleted.
        let needed = MIN_FREE_KIB.max(2 * self.etcd.unwrap_or_default());
        if let Some(free) = self.free.filter(|free| *free < needed) {
            blockers.push(format!(
                "{} free for kubeadm backups in /etc/kubernetes/tmp, {} required; you can delete old \
                 kubeadm-backup-* there",
                format_bytes(free * 1024),
                format_bytes(needed * 1024)
            ));
        }

        blockers
            .extend(self.kubelet_flags.iter().filter_map(|flag| flag.obstacle(self.version("kubelet"), to)));
        blockers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn software(manager: PackageManager) -> HostSoftware {
        let text = "kubeadm 1.35.5-1.1 hi \nkubelet 1.35.5-1.1 hi \nkubectl 1.35.5-1.1 ii \nkubernetes-cni 0.8.7-00 hi \n";
        let (packages, held) = PackageManager::parse_packages(text);
        HostSoftware {
            manager,
            packages,
            held,
            sources: vec![RepositoryFile {
                file: "/etc/apt/sources.list.d/kubernetes.list".into(),
                minor: 35,
            }],
            free: Some(8 << 20),
            etcd: Some(1 << 20),
            socket: None,
            cgroup: "cgroup2fs".into(),
            ..HostSoftware::default()
        }
    }

    fn lines(tasks: &[Task]) -> Vec<String> {
        tasks.iter().map(|task| task.argv.join(" ")).collect()
    }

    #[test]
    fn ignores_packages_that_are_not_installed() {
        let text = "kubeadm 1.36.3-150500.1.1 ii\npackage kubectl is not installed\nkubelet 1.30.0-1.1 rc \n";
        let names: Vec<String> =
            PackageManager::parse_packages(text).0.into_iter().map(|package| package.name).collect();
        assert_eq!(names, ["kubeadm"]);
    }

    #[test]
    fn apt_switches_repository_and_restores_holds() {
        let to = "v1.36.3".parse().unwrap();
        let [repository, refresh, install] = &software(PackageManager::Apt).kubeadm_tasks(to)[..] else {
            panic!("three")
        };

        let script =
            r"sed -E -i /cri-o/! s#/v1\.[0-9]+/(deb|rpm)#/v1.36/\1#g /etc/apt/sources.list.d/kubernetes.list";
        assert_eq!(repository.argv.join(" "), script);
        let only = "Dir::Etc::sourcelist=/etc/apt/sources.list.d/kubernetes.list".to_owned();
        assert!(refresh.argv.contains(&only), "an unrelated broken repository must not matter: {refresh:?}");

        let hold = "&& apt-mark hold kubeadm kubelet kubernetes-cni";
        let install = install.argv.join(" ");
        assert!(install.contains("install 'kubeadm=1.36.3-*' &&") && install.ends_with(hold), "{install}");

        let kubelet = lines(&software(PackageManager::Apt).kubelet_tasks(to));
        assert!(
            kubelet[0].ends_with(&format!("'kubelet=1.36.3-*' 'kubectl=1.36.3-*' {hold}")),
            "{kubelet:?}"
        );
        assert_eq!(kubelet[1..], ["systemctl daemon-reload", "systemctl restart kubelet"]);
    }

    #[test]
    fn builds_install_command_per_package_manager() {
        let to = "v1.36.3".parse().unwrap();
        let install = |manager| lines(&software(manager).kubeadm_tasks(to)).pop().unwrap();
        for (manager, begin, end) in [
            (PackageManager::Dnf, "dnf -y --refresh ", " --disableexcludes=all install kubeadm-1.36.3"),
            (
                PackageManager::Dnf5,
                "dnf5 -y --refresh ",
                " --setopt=disable_excludes=* install kubeadm-1.36.3",
            ),
            (PackageManager::Yum, "yum -y ", " --disableexcludes=all install kubeadm-1.36.3"),
            (PackageManager::Zypper, "zypper --non-interactive", " install kubeadm=1.36.3"),
        ] {
            let line = install(manager);
            assert!(line.starts_with(begin) && line.ends_with(end), "{line}");
        }

        let both = "/usr/bin/apt-get\n/usr/bin/zypper\n";
        assert_eq!(
            PackageManager::detect(both, "ID=\"opensuse-leap\"\nID_LIKE=\"suse opensuse\"\n"),
            Some(PackageManager::Zypper)
        );
        assert_eq!(PackageManager::detect(both, "ID=debian\n"), Some(PackageManager::Apt));
    }

    #[test]
    fn skips_packages_that_are_up_to_date() {
        let mut software = software(PackageManager::Apt);
        software.packages =
            PackageManager::parse_packages("kubeadm 1.36.5-1.1 ii \nkubelet 1.36.3-1.1 ii \n").0;
        let to = "v1.36.3".parse().unwrap();
        assert_eq!(software.kubeadm_tasks(to), []);
        assert_eq!(
            lines(&software.kubelet_tasks(to)),
            ["systemctl daemon-reload", "systemctl restart kubelet"]
        );
    }

    #[test]
    fn kubelet_1_38_needs_valid_id_ranges() {
        for (range, to, count) in [
            ("/etc/subuid:kubelet:65536:4294901760", "v1.38.0", 1),
            ("/etc/subuid:kubelet:65536:4294901760", "v1.37.3", 0),
            ("/etc/subgid:kubelet:65536:4294836224", "v1.38.0", 0),
        ] {
            let host = HostSoftware {
                id_ranges: IdRange::parse(range).into_iter().collect(),
                ..software(PackageManager::Apt)
            };
            let blockers = host.upgrade_blockers(to.parse().unwrap(), false);
            assert_eq!(blockers.len(), count, "{range} {to}: {blockers:?}");
        }
    }

    #[test]
    fn reports_upgrade_blockers() {
        let to = "v1.35.6".parse().unwrap();
        assert_eq!(software(PackageManager::Apt).upgrade_blockers(to, false), Vec::<String>::new());
        let ahead = software(PackageManager::Apt).upgrade_blockers("v1.34.9".parse().unwrap(), false);
        assert_eq!(ahead.len(), 3, "nothing is downgraded: {ahead:?}");

        let broken = HostSoftware {
            packages: Vec::new(),
            free: Some(2048),
            cgroup: "tmpfs".into(),
            kubelet_flags: KubeletFlag::find_all("/etc/default/kubelet", "--pod-infra-container-image"),
            ..software(PackageManager::Apt)
        };
        assert_eq!(broken.upgrade_blockers(to, false).len(), 5, "{:?}", broken.upgrade_blockers(to, false));
        assert_eq!(broken.upgrade_blockers(to, true).len(), 4);

        for (file, line, to, blocks) in [
            (
                "/etc/default/kubelet",
                "KUBELET_EXTRA_ARGS=--feature-gates=A=true,MemoryManager=true",
                "v1.36.1",
                true,
            ),
            ("/var/lib/kubelet/config.yaml", "  MemoryManager: true", "v1.36.1", true),
            ("/var/lib/kubelet/config.yaml", "  NodeSwap: true", "v1.36.1", false),
            ("/var/lib/kubelet/config.yaml", "  NodeSwap: true", "v1.38.0", true),
            ("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--node-labels=MemoryManager=true", "v1.36.1", false),
        ] {
            let host = HostSoftware {
                kubelet_flags: KubeletFlag::find_all(file, line),
                ..software(PackageManager::Apt)
            };
            let blockers = host.upgrade_blockers(to.parse().unwrap(), false);
            assert_eq!(blockers.iter().any(|it| it.starts_with(file)), blocks, "{line} {to}");
        }

        let large = HostSoftware { etcd: Some(5 << 20), ..software(PackageManager::Apt) };
        assert!(
            large.upgrade_blockers(to, false)[0].contains("10.0 GiB required"),
            "{:?}",
            large.upgrade_blockers(to, false)
        );
        assert_eq!(broken.upgrade_blockers("v1.34.9".parse().unwrap(), false).len(), 3);
    }
}
