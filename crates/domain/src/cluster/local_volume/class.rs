//! Decides what a volume holds from its name, its medium, its host path and its mounts.
//!
//! A doubt is `Unknown`. That costs one prompt, whereas a wrong `Scratch` costs data.

use super::{LocalVolume, Medium, Mount, VolumeUse};
use serde::{Deserialize, Serialize};

/// Containers keep sockets, process IDs and logs below these directories, but also databases and queues.
const PLUMBING_MOUNTS: [&str; 3] = ["/run", "/var/run", "/var/log"];
/// No application has one of these to itself.
const RUNTIME_ROOTS: [&str; 2] = ["/run", "/var/run"];
const SOCKET_WORDS: [&str; 2] = ["sock", "socket"];
const CRASH_DUMPS: &str = "crash";

/// What each host has for itself, besides the directories of [`PLUMBING_MOUNTS`].
const SYSTEM_PATHS: [&str; 31] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc/ca-certificates",
    "/etc/cni",
    "/etc/group",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/pki",
    "/etc/resolv.conf",
    "/etc/ssl",
    "/etc/timezone",
    "/lib/modules",
    "/opt/cni",
    "/proc",
    "/sbin",
    "/sys",
    "/usr/bin",
    "/usr/lib/modules",
    "/usr/sbin",
    "/usr/share/ca-certificates",
    "/usr/share/zoneinfo",
    "/var/crash",
    "/var/lib/cni",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/kubelet",
    "/var/lock",
];

const DATA_WORDS: [&str; 10] =
    ["backup", "data", "database", "datadir", "db", "persistence", "storage", "tsdb", "upload", "wal"];
const DATA_MOUNT: &str = "/var/lib";
/// A volume with one of these words in its name is not taken for data.
const TRANSIENT_WORDS: [&str; 3] = ["cache", "scratch", "socket"];

/// Only this directory itself is scratch space. Some databases keep their files below it.
const TMP: &str = "/tmp";
const CACHES: &str = "/var/cache";

/// What a volume holds, from the least to the most valuable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeClass {
    /// Its pod declares that it may be lost, or its operator is known to keep no state in it.
    Disposable,
    /// Sockets, devices, logs and the host's own files.
    Plumbing,
    Scratch,
    Unknown,
    Data,
}

impl VolumeClass {
    pub fn needs_consent(self) -> bool {
        match self {
            Self::Disposable | Self::Plumbing | Self::Scratch => false,
            Self::Unknown | Self::Data => true,
        }
    }
}

/// Where the content of a volume is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backing<'a> {
    /// An `emptyDir` on the node's disk.
    Disk,
    /// An `emptyDir` in memory.
    Memory,
    /// A file or directory of the host.
    Host(&'a str),
    /// A path of the host whose type is a socket or a device.
    HostDevice(&'a str),
    /// A directory of the host that the pod has claimed as a PersistentVolume.
    Claim(&'a str),
}

/// Classifies a volume. One with several mounts gets its worst class.
pub fn classify(usage: &VolumeUse, backing: Backing<'_>) -> LocalVolume {
    let mut worst: Option<(VolumeClass, &Mount)> = None;
    // Without a mount, only the name and the backing are evidence.
    let no_mount = Mount::default();
    for mount in usage.mounts.iter().chain(usage.mounts.is_empty().then_some(&no_mount)) {
        let class = class_of(usage, mount, backing);
        if worst.is_none_or(|(known, _)| class > known) {
            worst = Some((class, mount));
        }
    }

    let (class, mount) = worst.unwrap_or((VolumeClass::Unknown, &no_mount));
    let (path, medium) = match backing {
        Backing::Disk => (mount.path.clone(), Medium::Disk),
        Backing::Memory => (mount.path.clone(), Medium::Memory),
        Backing::Host(path) | Backing::HostDevice(path) => (path.into(), Medium::Disk),
        Backing::Claim(path) => (path.into(), Medium::Claim),
    };
    LocalVolume { name: usage.name.clone(), class, path, medium, used_bytes: None }
}

/// The first arm that fits applies. What the owner has declared or named comes before a guess from the mount.
fn class_of(usage: &VolumeUse, mount: &Mount, backing: Backing<'_>) -> VolumeClass {
    let may_be_data = !has_word(&usage.name, &TRANSIENT_WORDS);
    let is_named_data = may_be_data && has_word(&usage.name, &DATA_WORDS);
    let is_mounted_as_data = may_be_data && is_data_mount(&mount.path);
    let on_host = |path: &str| format!("{path}/{}", mount.sub_path);
    let is_stored_as_data = |path: &str| may_be_data && has_word(&on_host(path), &DATA_WORDS);

    match backing {
        _ if usage.is_disposable => VolumeClass::Disposable,
        // Someone has requested storage that outlives the pod, so a claim is never plumbing or scratch space.
        Backing::Claim(path) if is_named_data || is_mounted_as_data || is_stored_as_data(path) => {
            VolumeClass::Data
        }
        Backing::Claim(_) => VolumeClass::Unknown,
        Backing::HostDevice(_) => VolumeClass::Plumbing,
        Backing::Host(path) if is_of_system(&on_host(path), &mount.path, is_mounted_as_data) => {
            VolumeClass::Plumbing
        }
        _ if is_named_data => VolumeClass::Data,

        Backing::Disk if may_hide_data(&usage.name, &mount.path) => VolumeClass::Unknown,
        _ if is_plumbing_mount(&mount.path) => VolumeClass::Plumbing,
        _ if is_mounted_as_data => VolumeClass::Data,
        _ if is_at(&mount.path, TMP) || is_below(&mount.path, CACHES) => VolumeClass::Scratch,

        Backing::Host(path) if is_stored_as_data(path) => VolumeClass::Data,
        Backing::Host(path) if is_below(&on_host(path), CACHES) => VolumeClass::Scratch,
        Backing::Memory => VolumeClass::Scratch,
        Backing::Disk | Backing::Host(_) => VolumeClass::Unknown,
    }
}

/// Returns whether an `emptyDir` on disk is mounted among sockets and logs, where etcd and log forwarders also keep
/// their data.
fn may_hide_data(name: &str, mount: &str) -> bool {
    let is_shared_root = RUNTIME_ROOTS.iter().any(|root| is_at(mount, root));
    is_below_any(mount, &PLUMBING_MOUNTS) && !is_shared_root && !has_word(name, &SOCKET_WORDS)
}

fn is_plumbing_mount(mount: &str) -> bool {
    is_below_any(mount, &PLUMBING_MOUNTS) || parts(mount).last() == Some(CRASH_DUMPS)
}

/// Returns whether the path `host` is a socket, or belongs to the host's own system.
fn is_of_system(host: &str, mount: &str, is_mounted_as_data: bool) -> bool {
    let extension = parts(host).last().and_then(|file| file.rsplit_once('.'));
    if matches!(extension, Some((_, "sock" | "socket"))) {
        return true;
    }

    // Applications keep data below the system's directories too, as on a disk in `/run/media`. They then mount it
    // somewhere else, whereas an agent mounts `/var/lib/kubelet` under that name.
    let is_root = parts(host).next().is_none();
    let is_system = is_root || is_below_any(host, &SYSTEM_PATHS) || is_below_any(host, &PLUMBING_MOUNTS);
    let is_mirrored = !is_root && mount.trim_end_matches('/').ends_with(host.trim_end_matches('/'));
    is_system && (is_mirrored || !is_mounted_as_data)
}

fn is_data_mount(path: &str) -> bool {
    has_word(path, &DATA_WORDS) || is_below(path, DATA_MOUNT)
}

fn parts(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|part| !matches!(*part, "" | "."))
}

fn is_at(path: &str, directory: &str) -> bool {
    parts(path).eq(parts(directory))
}

/// Returns whether `path` is `root` or inside it. A path with `..` may lead anywhere.
fn is_below(path: &str, root: &str) -> bool {
    let mut own = parts(path);
    parts(root).all(|part| own.next() == Some(part)) && own.all(|part| part != "..")
}

fn is_below_any(path: &str, roots: &[&str]) -> bool {
    roots.iter().any(|root| is_below(path, root))
}

/// Returns whether `text` has one of `words` as a whole word, which may be numbered or in the plural.
fn has_word(text: &str, words: &[&str]) -> bool {
    text.split(|ch: char| !ch.is_ascii_alphabetic()).any(|own| {
        let singular = own.strip_suffix('s').unwrap_or(own);
        words.iter().any(|word| word.eq_ignore_ascii_case(singular))
    })
}

#[cfg(test)]
mod tests {
    use super::VolumeClass::{Data, Disposable, Plumbing, Scratch, Unknown};
    use super::*;

    fn usage(name: &str, mounts: &str) -> VolumeUse {
        let mounts = mounts.split_whitespace().map(|path| Mount { path: path.into(), ..Mount::default() });
        VolumeUse { name: name.into(), mounts: mounts.collect(), is_disposable: false }
    }

    #[test]
    fn first_row_that_fits_classifies_an_empty_dir() {
        // The name, the mounts, and the class on disk and in memory.
        let cases = [
            ("datadir", "/var/run/app", Data, Data),
            ("data", "/run", Data, Data),
            ("data", "/srv/crash", Data, Data),
            ("buffer", "/var/log/buffers", Unknown, Plumbing),
            ("logs", "/var/log/", Unknown, Plumbing),
            ("pid", "/run/app", Unknown, Plumbing),
            ("pid", "/var/run/app", Unknown, Plumbing),
            ("data-socket", "/var/run/app", Plumbing, Plumbing),
            ("sock-dir", "/run/app", Plumbing, Plumbing),
            ("scratch-data", "/run /var/run/ /srv/crash/", Plumbing, Plumbing),
            ("metrics-db", "/metrics", Data, Data),
            ("files", "/srv/Storage", Data, Data),
            ("files", "/mnt/data0", Data, Data),
            ("files", "/var/lib/app", Data, Data),
            ("data", "/tmp", Data, Data),
            ("memcached-data", "/srv", Data, Data),
            ("files", "/tmp /var/lib/app /run", Data, Data),
            ("tmp", "/tmp/", Scratch, Scratch),
            ("files", "/var/cache/app /tmp /run", Scratch, Scratch),
            ("data-cache", "/tmp", Scratch, Scratch),
            ("logs", "/tmp/broker-logs", Unknown, Scratch),
            ("files", "/tmp /srv/conf", Unknown, Scratch),
            ("cache", "/data", Unknown, Scratch),
            ("sockets", "/var/lib/plugin", Unknown, Scratch),
            ("metadata", "/srv/datasources", Unknown, Scratch),
            ("files", "/runner /var/logstore /var/library", Unknown, Scratch),
            ("files", "/run/../srv", Unknown, Scratch),
            ("files", "/srv/crash/reports", Unknown, Scratch),
            ("files", "", Unknown, Scratch),
        ];
        for (name, mounts, on_disk, in_memory) in cases {
            let classes = [Backing::Disk, Backing::Memory].map(|it| classify(&usage(name, mounts), it).class);
            assert_eq!(classes, [on_disk, in_memory], "{name} at {mounts}");
        }
    }

    #[test]
    fn host_path_is_classified_by_its_system_then_its_name_then_its_mount() {
        let cases = [
            ("data", "/var/lib/store/member", "/run/store", Data),
            ("exporter", "/var/lib/store/exporter", "/run/store", Plumbing),
            ("data", "/var/log/app", "/logs", Plumbing),
            ("log", "/var/lib/store/log", "/var/log/store", Plumbing),
            ("dumps", "/var/lib/store/crash", "/var/lib/store/crash", Plumbing),
            ("tz-data", "/etc/localtime", "/etc/localtime", Plumbing),
            ("certs", "/etc/ssl/certs", "/certs", Plumbing),
            ("agent", "/srv/agent.sock", "/var/lib/agent.sock", Plumbing),
            ("fuse", "/dev/fuse", "/dev/fuse", Plumbing),
            ("host", "/", "/host", Plumbing),
            ("pods", "/var/lib/kubelet/", "/var/lib/kubelet", Plumbing),
            ("socket-dir", "/var/lib/kubelet/plugins/disk", "/var/lib/csi", Plumbing),
            ("logs", "/var/log/app", "/logs", Plumbing),
            ("files", "/run/media/disk", "/var/lib/app", Data),
            ("files", "/var/log/app", "/data", Data),
            ("files", "/usr/local/app/data", "/srv", Data),
            ("logs", "/data/broker/logs", "/logs", Data),
            ("files", "/var/cache/thumbnails", "/thumbnails", Scratch),
            ("files", "/mnt/fast", "/tmp", Scratch),
            ("etc", "/etc/resolver", "/etc/resolver", Unknown),
            ("files", "/usr/local/app", "/app", Unknown),
            ("files", "/tmp/app", "/app", Unknown),
            ("cache", "/data/resizer-cache", "/cache", Unknown),
        ];
        for (name, host, mount, expected) in cases {
            let volume = classify(&usage(name, mount), Backing::Host(host));
            assert_eq!((volume.class, volume.path.as_str()), (expected, host), "{name} at {mount}");
        }
    }

    #[test]
    fn claim_is_never_plumbing_or_scratch_space() {
        let cases = [
            ("data", "/mnt/logs", "/var/log", Data),
            ("logs", "/mnt/data/logs", "/var/log", Data),
            ("files", "/mnt/disk", "/var/lib/app", Data),
            ("logs", "/var/log/app", "/var/log", Unknown),
            ("cache", "/var/cache/app", "/tmp", Unknown),
            ("sockets", "/run/app", "/run", Unknown),
        ];
        for (name, host, mount, expected) in cases {
            assert_eq!(
                classify(&usage(name, mount), Backing::Claim(host)).class,
                expected,
                "{name} at {mount}"
            );
        }
    }

    #[test]
    fn sub_path_is_part_of_the_host_path() {
        let mut usage = usage("host", "/app");
        usage.mounts[0].sub_path = "srv/db".into();
        assert_eq!(classify(&usage, Backing::Host("/")).class, Data);
    }

    #[test]
    fn declaration_comes_first_and_the_worst_mount_is_named() {
        let usage = usage("files", "/tmp /var/lib/app /srv");
        assert_eq!(classify(&usage, Backing::Disk).path, "/var/lib/app");

        let declared = VolumeUse { is_disposable: true, ..usage };
        for backing in [Backing::Disk, Backing::Host("/srv/db"), Backing::Claim("/srv/db")] {
            assert_eq!(classify(&declared, backing).class, Disposable);
        }
    }
}
