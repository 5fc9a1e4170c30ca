//! The mounts that hold the node's data now, against those that the next boot makes.
//!
//! Sources: fstab(5), proc_pid_mountinfo(5), and systemd.special(7), by which a failed local mount leads to
//! `emergency.target`.

use super::comparison::{BootComparison, Data, Outlook};
use super::component::below;
use super::reading::Reading;
use super::units::{Unit, Units};
use pitstop_domain::cluster::host::next_boot::Topic;

/// Mount options that keep a failed mount from blocking the boot.
const NON_BLOCKING_OPTIONS: [&str; 4] = ["noauto", "nofail", "_netdev", "x-systemd.automount"];

#[derive(Debug, Clone, Copy)]
pub(super) struct FstabEntry<'a> {
    pub source: &'a str,
    point: &'a str,
    kind: &'a str,
    options: &'a str,
}

pub(super) fn fstab(host: &Reading) -> impl Iterator<Item = FstabEntry<'_>> {
    host.get("fstab", "").unwrap_or_default().lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        Some(FstabEntry {
            source: fields.next()?,
            point: fields.next()?.trim_end_matches('/'),
            kind: fields.next()?,
            options: fields.next().unwrap_or_default(),
        })
    })
}

impl FstabEntry<'_> {
    fn has_any_option(self, options: &[&str]) -> bool {
        self.options.split(',').any(|option| options.contains(&option))
    }

    fn is_automatic(self) -> bool {
        !self.has_any_option(&["noauto"]) || self.has_any_option(&["x-systemd.automount"])
    }

    pub(super) fn is_swap(self) -> bool {
        self.kind == "swap" && self.is_automatic()
    }

    pub(super) fn lacks_device(self, host: &Reading) -> bool {
        // fstab and udev escape special characters in different ways.
        let is_plain =
            !self.source.contains('\\') && (self.source.starts_with('/') || !self.source.contains('/'));
        is_plain && self.device().is_some_and(|device| host.stat(&device).is_missing())
    }

    fn device(self) -> Option<String> {
        match self.source.split_once('=') {
            Some((tag @ ("UUID" | "LABEL" | "PARTUUID" | "PARTLABEL"), id)) => {
                Some(format!("/dev/disk/by-{}/{}", tag.to_lowercase(), id.trim_matches('"')))
            }
            _ => (self.source.starts_with("/dev/") || self.kind == "swap" || self.has_any_option(&["loop"]))
                .then(|| self.source.to_owned()),
        }
    }
}

/// Paths have no trailing slash, so the root is empty.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mount<'a> {
    device: &'a str,
    /// The directory of the device that is mounted.
    pub root: &'a str,
    pub point: &'a str,
    is_read_only: bool,
    pub kind: &'a str,
}

fn parse_mount(line: &str) -> Option<Mount<'_>> {
    let (fields, rest) = line.split_once(" - ")?;
    let [_, _, device, root, point, options, ..] = fields.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    Some(Mount {
        device,
        root: root.trim_end_matches('/'),
        point: point.trim_end_matches('/'),
        is_read_only: options.starts_with("ro"),
        kind: rest.split(' ').next().unwrap_or_default(),
    })
}

fn all_mounts(host: &Reading) -> impl Iterator<Item = Mount<'_>> {
    host.get("mounts", "").unwrap_or_default().lines().filter_map(parse_mount)
}

/// Returns whether an access to `path` mounts what holds it.
pub(super) fn is_automounted(host: &Reading, path: &str) -> bool {
    all_mounts(host).any(|mount| mount.kind == "autofs" && below(path, mount.point).is_some())
}

/// Returns the mounts in their order, without those that bind a directory to itself, as the kubelet does.
pub(super) fn mounts(host: &Reading) -> Vec<Mount<'_>> {
    let mut mounts: Vec<Mount<'_>> = Vec::new();
    for mount in all_mounts(host) {
        let is_redundant = holder(&mounts, mount.point).is_some_and(|parent| {
            parent.device == mount.device
                && parent.is_read_only == mount.is_read_only
                && below(mount.root, parent.root) == below(mount.point, parent.point)
        });
        if !is_redundant && mount.kind != "autofs" {
            mounts.push(mount);
        }
    }
    mounts
}

/// Returns the topmost mount that contains `path`.
pub(super) fn holder<'a>(mounts: &[Mount<'a>], path: &str) -> Option<Mount<'a>> {
    mounts
        .iter()
        .copied()
        .filter(|mount| below(path, mount.point).is_some())
        .max_by_key(|mount| mount.point.len())
}

fn is_mounted(host: &Reading, point: &str) -> bool {
    host.get("mounts", "").unwrap_or_default().contains(&format!(" {point} "))
}

fn file_systems(host: &Reading) -> impl Iterator<Item = FstabEntry<'_>> {
    fstab(host).filter(|it| it.point.starts_with('/') && it.kind != "swap")
}

/// Returns where the next boot will mount something over `path`, which is on `holder` now.
pub(super) fn find_hiding_mount<'a>(host: &'a Reading, holder: Mount<'_>, path: &str) -> Option<&'a str> {
    let mut pending = file_systems(host).filter(|it| it.is_automatic() && !is_mounted(host, it.point));
    let hiding = pending.find(|it| it.point.len() > holder.point.len() && below(path, it.point).is_some());
    hiding.map(|entry| entry.point)
}

pub(super) fn compare(out: &mut BootComparison<'_>) {
    let host = out.host;
    let mounts = mounts(host);
    let is_mounted = |point: &str| is_mounted(host, point);

    let has_fstab = host.get("fstab", "").is_some_and(|it| it.ends_with("# complete\n"));
    if !mounts.is_empty() && (has_fstab || host.stat("/etc/fstab").is_missing()) {
        out.cover("mounts");
    } else {
        out.skip("mounts");
    }

    // The boot waits for the device that an entry names, whatever is mounted there now.
    for entry in file_systems(host).filter(|entry| !entry.has_any_option(&NON_BLOCKING_OPTIONS)) {
        if entry.lacks_device(host) && !is_mounted_without_udev(out, entry) {
            let text = format!(
                "is in /etc/fstab with the missing device {}, which will block the boot",
                entry.source
            );
            out.stop(Topic::Mount, entry.point, &text, "correct or remove that entry, or add nofail");
        } else if !is_mounted(entry.point)
            && host.stat(entry.point).found().is_none_or(|it| !is_mounted(it.real_path))
            && below(entry.point, "/run").is_none()
        {
            out.warn(
                Topic::Mount,
                entry.point,
                "is in /etc/fstab but not mounted, and the boot will wait for it",
                "test it with mount, or add nofail",
            );
        }
    }

    for (path, data) in out.data.clone() {
        let Some(real_path) = host.stat(&path).found().map(|file| file.real_path) else { continue };
        let Some(mount) = holder(&mounts, real_path) else { continue };
        out.record(
            &path,
            &format!("on {} at {}", mount.kind, if mount.point.is_empty() { "/" } else { mount.point }),
        );
        // Whether the node misses any other data depends on what the mount covers.
        let outlook = Outlook::fails_unless(data != Data::Etcd);

        if let Some(point) = find_hiding_mount(host, mount, real_path) {
            let text =
                format!("is mounted at boot, but not now; that will hide the present content of {path}");
            out.predict(
                outlook,
                Topic::Mount,
                point,
                &text,
                "move the data there first, or correct /etc/fstab",
            );
        } else if mount.kind == "tmpfs" && (data == Data::Etcd || !is_made_at_boot(host, &mounts, mount)) {
            out.predict(
                Outlook::fails_unless(data == Data::Cache || out.may_have_agent()),
                Topic::Mount,
                &path,
                "is in memory (tmpfs), and its content is lost at a reboot",
                "move it to a disk",
            );
        } else if !is_made_at_boot(host, &mounts, mount) {
            let text = format!(
                "is mounted, but not at boot{}",
                if mount.point == path { String::new() } else { format!("; it holds {path}") }
            );
            out.predict(outlook, Topic::Mount, mount.point, &text, "add it to /etc/fstab");
        } else if mount.is_read_only && path.starts_with("/var/") {
            out.warn(
                Topic::Space,
                &path,
                "is on a read-only file system",
                "look for disk errors in the kernel's log",
            );
        }
    }
}

/// In a container, the mounts exist before systemd starts, and their devices have no links.
fn is_mounted_without_udev(out: &BootComparison<'_>, entry: FstabEntry<'_>) -> bool {
    out.host.stat("/dev/disk").is_missing()
        && Unit::query(out.host, entry.point).is_some_and(|unit| out.last_boot().has_started(unit))
}

pub(super) fn is_made_at_boot(host: &Reading, all: &[Mount<'_>], mount: Mount<'_>) -> bool {
    let names_it = |entry: FstabEntry<'_>| {
        entry.point == mount.point
            || (entry.point.starts_with('/')
                && entry.device().is_some()
                && host.stat(entry.point).found().is_some_and(|it| it.real_path == mount.point))
    };
    if mount.point.is_empty()
        || mount.kind == "zfs"
        || is_automounted(host, mount.point)
        || fstab(host).any(|entry| entry.is_automatic() && names_it(entry))
    {
        return true;
    }
    // systemd dates only the lowest of several mounts on one directory.
    if all.iter().filter(|other| other.point == mount.point).count() > 1 {
        return false;
    }

    let Some(unit) = Unit::query(host, mount.point) else { return true };
    if unit.get("SourcePath") == "/etc/fstab" {
        // The entry has `noauto`, or was removed since systemd read the file.
        return fstab(host).any(names_it) && is_pulled_in(host, unit);
    }
    if !unit.get("FragmentPath").is_empty() {
        return unit.dependents().next().is_some() || !unit.get("TriggeredBy").is_empty();
    }
    // An initial RAM disk or a script that has mounted it during this boot will do so again.
    let finished = Unit::query(host, "").and_then(|systemd| systemd.time("Finish"));
    unit.time("InactiveExit").zip(finished).is_none_or(|(mounted, finished)| mounted <= finished)
}

/// Returns whether something that starts at boot needs `mount`, which overrides `noauto` (systemd.mount(5)).
///
/// Other mounts and `local-fs.target` do not count: the former may be a pod's, and the latter is listed only until
/// systemd reads the file again.
fn is_pulled_in(host: &Reading, mount: Unit<'_>) -> bool {
    let units = Units::read(host);
    let mut services = mount.dependents().filter_map(|id| units.find(id)).filter(|unit| unit.is_service());
    units.is_wanted_by_boot(mount) || services.any(|service| units.is_wanted_by_boot(service))
}

/// Returns whether a mount hides the file that the next boot will find at `path`.
pub(super) fn is_covered_by_hand(host: &Reading, path: &str) -> bool {
    let all = mounts(host);
    holder(&all, path).is_some_and(|mount| mount.point == path && !is_made_at_boot(host, &all, mount))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn host(fstab: &str, required_by: &str) -> Reading {
        let sections = [
            ("fstab:", fstab.to_owned()),
            ("mounts:", "2 1 8:16 / /data rw - ext4".to_owned()),
            ("units:/data", format!("Id=data.mount\nSourcePath=/etc/fstab\nRequiredBy={required_by}")),
            (
                &format!("units:{}", super::super::units::QUERY),
                "Id=kubelet.service\nWantedBy=multi-user.target\n\nId=backup.service\nUnitFileState=static"
                    .to_owned(),
            ),
            ("end:", String::new()),
        ];
        let section =
            |(query, answer): &(&str, String)| format!("\n@{query}\n {}", answer.replace('\n', "\n "));
        let mut reading = Reading::new(true);
        reading.add(&BTreeSet::new(), &sections.iter().map(section).collect::<String>()).unwrap();
        reading
    }

    #[test]
    fn noauto_mount_returns_only_if_the_boot_needs_it() {
        let noauto = "/dev/sdb /data ext4 defaults,noauto";
        for (fstab, required_by, expected) in [
            (noauto, "kubelet.service", true),
            (noauto, "multi-user.target", true),
            (noauto, "", false),
            (noauto, "backup.service", false),
            (noauto, "local-fs.target data-pod.mount", false),
            ("", "kubelet.service", false),
        ] {
            let host = host(fstab, required_by);
            let all = mounts(&host);
            assert_eq!(is_made_at_boot(&host, &all, all[0]), expected, "{fstab}, required by {required_by}");
        }
    }
}
