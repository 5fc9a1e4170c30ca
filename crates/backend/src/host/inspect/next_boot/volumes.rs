//! The mounts that hold the node's PersistentVolumes. If one does not return, a pod starts on an empty directory.

use super::comparison::{BootComparison, Outlook};
use super::component::below;
use super::mounts::{Mount, find_hiding_mount, holder, is_automounted, is_made_at_boot, mounts};
use super::reading::{Lookup, Reading};
use pitstop_domain::base::text::{pluralize, sanitize};
use pitstop_domain::cluster::host::next_boot::Topic;
use pitstop_domain::cluster::host::volume::{HostVolume, VolumeMount};

/// Each volume costs the host a few processes, and the script has a timeout.
const MAX_VOLUMES: usize = 250;
/// Block devices, sockets and the kernel's files. No mount keeps data there.
const VIRTUAL_DIRECTORIES: [&str; 3] = ["/dev", "/proc", "/sys"];
/// `probe.sh` omits the mounts of containers by these parts of their paths.
const OMITTED_PARTS: [&str; 4] = ["/pods/", "/overlay/", "/overlay2/", "/plugins/"];

pub(super) fn compare(out: &mut BootComparison<'_>) {
    let (host, volumes) = (out.host, out.volumes);
    let all = mounts(host);
    if volumes.len() > MAX_VOLUMES {
        out.skip(&format!("the mounts of {}", pluralize(volumes.len() - MAX_VOLUMES, "more volume")));
    }

    for volume in volumes.iter().take(MAX_VOLUMES) {
        let path = match host.stat(&volume.path) {
            Lookup::Found(file) => Some(file.real_path),
            // It is on another host, or has no data yet.
            Lookup::Missing => continue,
            Lookup::Unknown => None,
        };
        if path.is_some_and(|path| VIRTUAL_DIRECTORIES.iter().any(|it| below(path, it).is_some())) {
            continue;
        }

        match path.filter(|path| is_listed(path)).and_then(|path| Some((path, holder(&all, path)?))) {
            Some((path, mount)) => compare_mount(out, volume, path, mount, &all),
            None => out.skip(&format!("the mount of volume {}", volume.row.name)),
        }
    }
}

/// Returns whether the host's list would show a mount that holds `path`. The kernel escapes blanks in it.
fn is_listed(path: &str) -> bool {
    let is_omitted = below(path, "/run").is_some() || OMITTED_PARTS.iter().any(|part| path.contains(part));
    !is_omitted && !path.contains([' ', '\t', '\\'])
}

fn compare_mount(
    out: &mut BootComparison<'_>,
    volume: &HostVolume,
    path: &str,
    mount: Mount<'_>,
    all: &[Mount<'_>],
) {
    let name = &volume.row.name;
    let is_claimed = volume.row.claim.is_some();
    out.cover("the mounts of volumes");
    // An unclaimed volume has no data to lose. If an agent does not mount a disk again, its node stays cordoned.
    let outlook = Outlook::fails_unless(!is_claimed || out.may_have_agent());

    if let Some(point) = find_hiding_mount(out.host, mount, path) {
        let text = format!("is mounted at boot, but not now; that will hide the content of volume {name}");
        let hint = "move the data there first, or correct /etc/fstab";
        return out.predict(outlook, Topic::Mount, point, &text, hint);
    }

    if mount.kind == "tmpfs" {
        let text = format!("is in memory (tmpfs), so a reboot empties volume {name}");
        out.predict(outlook, Topic::Mount, &volume.path, &text, "move it to a disk");
    } else if !is_made_at_boot(out.host, all, mount) {
        let text = format!("is mounted, but not at boot; it holds volume {name}");
        out.predict(outlook, Topic::Mount, mount.point, &text, "add it to /etc/fstab");
    }

    if is_claimed && !mount.point.is_empty() {
        out.expect_mount(VolumeMount {
            point: sanitize(mount.point),
            root: sanitize(mount.root),
            volume: name.clone(),
        });
    }
}

/// Returns those of `expected` that are not mounted as before, or `None` if the host has listed no mounts.
pub(super) fn find_missing(host: &Reading, expected: &[VolumeMount]) -> Option<Vec<VolumeMount>> {
    let all = mounts(host);
    let is_back = |wanted: &VolumeMount| match holder(&all, &wanted.point) {
        Some(mount) if mount.point == wanted.point => mount.root == wanted.root,
        _ => is_automounted(host, &wanted.point),
    };
    (!all.is_empty()).then(|| expected.iter().filter(|wanted| !is_back(wanted)).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Returns a host with a root file system and this line of `mountinfo`, which was mounted after the boot.
    fn host_with(line: &str) -> Reading {
        let mut host = Reading::new(true);
        let output = format!(
            "\n@mounts:\n 1 0 8:1 / / rw - ext4\n {line}\n@units:/mnt/db\n InactiveExitTimestampMonotonic=9\n\
             @units:\n FinishTimestampMonotonic=5\n@end:\n"
        );
        host.add(&BTreeSet::new(), &output).unwrap();
        host
    }

    #[test]
    fn zfs_and_automounts_return_unlike_a_mount_by_hand() {
        for (lines, returns) in [
            ("2 1 8:2 / /mnt/db rw - ext4", false),
            ("2 1 0:9 / /mnt/db rw - zfs", true),
            ("2 1 0:9 / /mnt rw - autofs\n 3 2 8:2 / /mnt/db rw - ext4", true),
        ] {
            let host = host_with(lines);
            let all = mounts(&host);
            assert_eq!(is_made_at_boot(&host, &all, holder(&all, "/mnt/db/a").unwrap()), returns, "{lines}");
        }
    }

    #[test]
    fn mount_is_back_on_any_device_but_not_from_another_directory() {
        let expected = [VolumeMount { point: "/mnt/db".into(), root: "/a".into(), volume: "db".into() }];
        for (line, is_back) in [
            ("2 1 8:32 /a /mnt/db rw - ext4", true),
            ("2 1 0:9 / /mnt/db rw - autofs", true),
            ("2 1 8:1 /disk/a /mnt/db rw - ext4", false),
            ("2 1 8:2 /a /mnt/db2 rw - ext4", false),
        ] {
            assert_eq!(find_missing(&host_with(line), &expected).unwrap().is_empty(), is_back, "{line}");
        }
        assert_eq!(find_missing(&Reading::new(true), &expected), None);
    }
}
