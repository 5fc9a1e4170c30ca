//! Parses a host's package state and builds the commands that upgrade it.
//!
//! Based on <https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/kubeadm-upgrade/>, its sibling page
//! `change-package-repository`, and the manuals of apt-get, dnf, yum and zypper.

use crate::shell;
use crate::text::bytes;
use crate::version::Version;

/// A supported package manager.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Manager {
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
pub const PROGRAMS: [(&str, Manager); 5] = [
    ("/usr/bin/apt-get", Manager::Apt),
    ("/usr/bin/dnf5", Manager::Dnf5),
    ("/usr/bin/dnf", Manager::Dnf),
    ("/usr/bin/yum", Manager::Yum),
    ("/usr/bin/zypper", Manager::Zypper),
];
const PACKAGES: [&str; 3] = ["kubeadm", "kubelet", "kubectl"];
const BESIDE: [&str; 2] = ["kubernetes-cni", "cri-tools"];
/// The first minor version whose kubelet does not start on a cgroup v1 host.
const CGROUP_2: u32 = 35;
/// The free space in KiB needed for packages and manifests. kubeadm also copies etcd's data there on every run.
const LEAST_FREE: u64 = 1 << 20;
const ANY_REPOSITORY: &str = "--setopt=*.skip_if_unavailable=1";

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

/// A named command to run on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    pub name: &'static str,
    pub argv: Vec<String>,
    /// Exit codes other than 0 that also indicate success.
    pub also_good: &'static [i32],
}

impl Task {
    /// Creates a task that succeeds only with exit code 0.
    pub fn new<T: ToString>(name: &'static str, argv: impl IntoIterator<Item = T>) -> Self {
        Self { name, argv: argv.into_iter().map(|word| word.to_string()).collect(), also_good: &[] }
    }
}

/// The state of a host that is relevant to an upgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Software {
    pub manager: Manager,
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
    /// The files that contain a flag that newer kubelets reject.
    pub old_flags: Vec<String>,
}

impl Manager {
    /// Picks the host's native package manager from the `found` executables. There can be several; for example,
    /// `zypper-aptitude` installs an `apt-get`.
    pub fn of(found: &str, os_release: &str) -> Option<Self> {
        let is_there = |(path, _): &&(&str, Self)| found.lines().any(|line| line.trim() == *path);
        let all: Vec<Self> = PROGRAMS.iter().filter(is_there).map(|(_, manager)| *manager).collect();
        let is_suse = os_release.lines().any(|line| line.starts_with("ID") && line.contains("suse"));
        all.iter().find(|manager| is_suse && **manager == Self::Zypper).or(all.first()).copied()
    }

    /// Returns the command that prints the name, version and state of each relevant package.
    pub fn query(self) -> Vec<&'static str> {
        let head: &[&str] = match self {
            Self::Apt => &["dpkg-query", "-W", "-f", r"${Package} ${Version} ${db:Status-Abbrev}\n"],
            _ => &["rpm", "-q", "--qf", r"%{NAME} %{VERSION}-%{RELEASE} ii\n"],
        };
        [head, &PACKAGES, &BESIDE].concat()
    }

    /// Parses the output of `query_command` into the installed packages and the names of those on hold.
    pub fn read(text: &str) -> (Vec<Package>, Vec<String>) {
        let lines = text.lines().filter_map(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [name, version, state] = words[..] else { return None };
            state.ends_with('i').then_some((name, version, state))
        });
        let package = |(name, version, _): (&str, &str, &str)| {
            let version = Version::read(version).filter(|_| PACKAGES.contains(&name))?;
            Some(Package { name: name.to_owned(), version })
        };
        let held = lines.clone().filter(|(.., state)| state.starts_with('h'));
        (lines.filter_map(package).collect(), held.map(|(name, ..)| name.to_owned()).collect())
    }

    /// Returns the task that refreshes the package index. With apt, only the Kubernetes repository is refreshed if it
    /// is defined in a single file.
    fn refresh(self, sources: &[RepositoryFile]) -> Option<Task> {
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
                also_good: &[4, 106],
                ..Task::new("refresh", ["zypper", "--non-interactive", "--gpg-auto-import-keys", "refresh"])
            }),
        }
    }

    fn install(self, name: &'static str, packages: &[&str], to: Version) -> Task {
        let (head, between, after): (&[&str], &str, &str) = match self {
            Self::Apt => {
                let options = &[
                    "apt-get",
                    "-q",
                    "-y",
                    "-o",
                    "DPkg::Lock::Timeout=300",
                    "--allow-change-held-packages",
                    "install",
                ];
                (options, "=", "-*")
            }
            Self::Dnf5 => (
                &["dnf5", "-y", "--refresh", ANY_REPOSITORY, "--setopt=disable_excludes=*", "install"],
                "-",
                "",
            ),
            Self::Dnf => {
                (&["dnf", "-y", "--refresh", ANY_REPOSITORY, "--disableexcludes=all", "install"], "-", "")
            }
            Self::Yum => (&["yum", "-y", ANY_REPOSITORY, "--disableexcludes=all", "install"], "-", ""),
            Self::Zypper => (&["zypper", "--non-interactive", "install"], "=", ""),
        };
        let packages = packages.iter().map(|package| format!("{package}{between}{}{after}", to.bare()));
        let argv = head.iter().map(|word| (*word).to_owned()).chain(packages);
        // These zypper codes mean installed, but: a reboot is needed, zypper was updated, a repository was skipped, or
        // a package script failed.
        let also_good: &[i32] = if self == Self::Zypper { &[102, 103, 106, 107] } else { &[] };
        Task { also_good, ..Task::new(name, argv) }
    }
}

impl Software {
    /// Returns the installed version of the package `name`.
    pub fn version(&self, name: &str) -> Option<Version> {
        self.packages.iter().find(|package| package.name == name).map(|package| package.version)
    }

    /// Returns the tasks that switch to the target's repository and install kubeadm. There are none if the same or a
    /// newer patch is installed.
    pub fn fetch(&self, to: Version) -> Vec<Task> {
        if self.version("kubeadm").is_some_and(|has| has.minor == to.minor && has >= to) {
            return Vec::new();
        }
        let others = self.sources.iter().filter(|source| source.minor != to.minor);
        let mut files: Vec<&str> = others.map(|source| source.file.as_str()).collect();
        files.dedup();
        let mut tasks = Vec::new();
        if !files.is_empty() {
            // The URL may point to a mirror, so change only the minor version. Leave CRI-O repositories alone.
            let change = format!(r"/cri-o/! s#/v1\.[0-9]+/(deb|rpm)#/v1.{}/\1#g", to.minor);
            tasks.push(Task::new("repository", [&["sed", "-E", "-i", &change], &files[..]].concat()));
        }
        tasks.extend(self.manager.refresh(&self.sources));
        tasks.push(self.install("kubeadm-package", &["kubeadm"], to));
        tasks
    }

    /// Returns the tasks that upgrade and restart the kubelet. They also upgrade kubectl if it is installed.
    pub fn kubelet(&self, to: Version) -> Vec<Task> {
        let is_old = |name: &&str| self.version(name).is_some_and(|has| has < to);
        let names: Vec<&str> = ["kubelet", "kubectl"].into_iter().filter(is_old).collect();
        let mut tasks = Vec::new();
        if !names.is_empty() {
            tasks.push(self.install("kubelet-package", &names, to));
        }
        tasks.push(Task::new("daemon-reload", ["systemctl", "daemon-reload"]));
        tasks.push(Task::new("restart", ["systemctl", "restart", "kubelet"]));
        tasks
    }

    fn install(&self, name: &'static str, packages: &[&str], to: Version) -> Task {
        let task = self.manager.install(name, packages, to);
        if self.manager != Manager::Apt || self.held.is_empty() {
            return task;
        }
        let line = format!("{} && apt-mark hold {}", shell::line(&task.argv), shell::line(&self.held));
        Task { argv: vec!["sh".to_owned(), "-c".to_owned(), line], ..task }
    }

    /// Returns the reasons why the host cannot be upgraded. `allows_cgroup_v1` reflects the kubelet setting
    /// `failCgroupV1: false`.
    pub fn obstacles(&self, to: Version, may_cgroup_1: bool) -> Vec<String> {
        let mut obstacles = Vec::new();
        for name in ["kubeadm", "kubelet"] {
            if self.version(name).is_none() {
                obstacles.push(format!("{name} does not come from a package: upgrade that host by hand"));
            }
        }
        // Packages are never downgraded, but a newer kubeadm patch works just as well.
        let is_newer =
            |one: &&Package| one.version > to && !(one.name == "kubeadm" && one.version.minor == to.minor);
        obstacles.extend(self.packages.iter().filter(is_newer).map(|one| {
            format!("its package {} {} is newer than {to}: upgrade to that version", one.name, one.version)
        }));
        if to.minor >= CGROUP_2 && !may_cgroup_1 && !self.cgroup.is_empty() && self.cgroup != "cgroup2fs" {
            obstacles.push(format!(
                "it runs with cgroup v1, and kubelets from 1.{CGROUP_2} on do not start there: boot it with cgroup v2, or allow v1 for a \
                 while (failCgroupV1: false in ConfigMap kube-system/kubelet-config)"
            ));
        }
        // The backups of earlier runs are not deleted.
        let needed = LEAST_FREE.max(2 * self.etcd.unwrap_or_default());
        if let Some(free) = self.free.filter(|free| *free < needed) {
            obstacles.push(format!(
                "{} are free for kubeadm's copies in /etc/kubernetes/tmp, and {} are needed: old kubeadm-backup-* in it can be deleted",
                bytes(free * 1024),
                bytes(needed * 1024)
            ));
        }
        if to.minor >= CGROUP_2 {
            obstacles.extend(self.old_flags.iter().map(|file| {
                format!("{file} has --pod-infra-container-image, with which kubelets from 1.{CGROUP_2} on do not start")
            }));
        }
        obstacles
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn software(manager: Manager) -> Software {
        let text = "kubeadm 1.35.5-1.1 hi \nkubelet 1.35.5-1.1 hi \nkubectl 1.35.5-1.1 ii \nkubernetes-cni 0.8.7-00 hi \n";
        let (packages, held) = Manager::read(text);
        Software {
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
            old_flags: Vec::new(),
        }
    }

    fn lines(tasks: &[Task]) -> Vec<String> {
        tasks.iter().map(|task| task.argv.join(" ")).collect()
    }

    #[test]
    fn what_is_not_installed_is_no_package() {
        let text = "kubeadm 1.36.3-150500.1.1 ii\npackage kubectl is not installed\nkubelet 1.30.0-1.1 rc \n";
        let names: Vec<String> = Manager::read(text).0.into_iter().map(|package| package.name).collect();
        assert_eq!(names, ["kubeadm"]);
    }

    #[test]
    fn apt_gets_the_new_minor_and_what_was_held_is_held_again() {
        let to = "v1.36.3".parse().unwrap();
        let [repository, refresh, install] = &software(Manager::Apt).fetch(to)[..] else { panic!("three") };
        let change =
            r"sed -E -i /cri-o/! s#/v1\.[0-9]+/(deb|rpm)#/v1.36/\1#g /etc/apt/sources.list.d/kubernetes.list";
        assert_eq!(repository.argv.join(" "), change);
        let only = "Dir::Etc::sourcelist=/etc/apt/sources.list.d/kubernetes.list".to_owned();
        assert!(refresh.argv.contains(&only), "a dead repository of somebody else: {refresh:?}");
        let hold = "&& apt-mark hold kubeadm kubelet kubernetes-cni";
        let install = install.argv.join(" ");
        assert!(install.contains("install 'kubeadm=1.36.3-*' &&") && install.ends_with(hold), "{install}");
        let kubelet = lines(&software(Manager::Apt).kubelet(to));
        assert!(
            kubelet[0].ends_with(&format!("'kubelet=1.36.3-*' 'kubectl=1.36.3-*' {hold}")),
            "{kubelet:?}"
        );
        assert_eq!(kubelet[1..], ["systemctl daemon-reload", "systemctl restart kubelet"]);
    }

    #[test]
    fn each_manager_is_spoken_to_in_its_own_words() {
        let to = "v1.36.3".parse().unwrap();
        let install = |manager| lines(&software(manager).fetch(to)).pop().unwrap();
        for (manager, begin, end) in [
            (Manager::Dnf, "dnf -y --refresh ", " --disableexcludes=all install kubeadm-1.36.3"),
            (Manager::Dnf5, "dnf5 -y --refresh ", " --setopt=disable_excludes=* install kubeadm-1.36.3"),
            (Manager::Yum, "yum -y ", " --disableexcludes=all install kubeadm-1.36.3"),
            (Manager::Zypper, "zypper --non-interactive", " install kubeadm=1.36.3"),
        ] {
            let line = install(manager);
            assert!(line.starts_with(begin) && line.ends_with(end), "{line}");
        }
        let both = "/usr/bin/apt-get\n/usr/bin/zypper\n";
        assert_eq!(
            Manager::of(both, "ID=\"opensuse-leap\"\nID_LIKE=\"suse opensuse\"\n"),
            Some(Manager::Zypper)
        );
        assert_eq!(Manager::of(both, "ID=debian\n"), Some(Manager::Apt));
    }

    #[test]
    fn what_is_there_is_not_fetched_again() {
        let mut software = software(Manager::Apt);
        software.packages = Manager::read("kubeadm 1.36.5-1.1 ii \nkubelet 1.36.3-1.1 ii \n").0;
        let to = "v1.36.3".parse().unwrap();
        assert_eq!(software.fetch(to), []);
        assert_eq!(lines(&software.kubelet(to)), ["systemctl daemon-reload", "systemctl restart kubelet"]);
    }

    #[test]
    fn a_host_says_why_it_cannot_go() {
        let to = "v1.35.6".parse().unwrap();
        assert_eq!(software(Manager::Apt).obstacles(to, false), Vec::<String>::new());
        let ahead = software(Manager::Apt).obstacles("v1.34.9".parse().unwrap(), false);
        assert_eq!(ahead.len(), 3, "nothing is downgraded: {ahead:?}");
        let poor = Software {
            packages: Vec::new(),
            free: Some(2048),
            cgroup: "tmpfs".into(),
            old_flags: vec!["/etc/default/kubelet".into()],
            ..software(Manager::Apt)
        };
        assert_eq!(poor.obstacles(to, false).len(), 5, "{:?}", poor.obstacles(to, false));
        assert_eq!(poor.obstacles(to, true).len(), 4);
        let large = Software { etcd: Some(5 << 20), ..software(Manager::Apt) };
        assert!(
            large.obstacles(to, false)[0].contains("10.0 GiB are needed"),
            "{:?}",
            large.obstacles(to, false)
        );
        assert_eq!(poor.obstacles("v1.34.9".parse().unwrap(), false).len(), 3);
    }
}
