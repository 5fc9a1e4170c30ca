//! Finds the other mounts that do not return. A pod that uses one would start on an empty directory.

use super::comparison::BootComparison;
use super::component::below;
use super::mounts::{Mount, is_made_at_boot, mounts};
use pitstop_domain::cluster::host::next_boot::Topic;

/// Each mount costs the host a process.
const MAX_MOUNTS: usize = 20;
/// The kernel, package managers and container runtimes mount these for themselves.
const MANAGED_DIRECTORIES: [&str; 14] = [
    "/boot",
    "/dev",
    "/etc",
    "/proc",
    "/run",
    "/snap",
    "/sys",
    "/tmp",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/docker",
    "/var/lib/kubelet",
    "/var/lib/rancher",
    "/var/snap",
];

fn may_hold_data(mount: &Mount<'_>) -> bool {
    // A program serves a FUSE mount, and makes it again when it starts.
    let is_transient = matches!(mount.kind, "tmpfs" | "squashfs" | "nsfs") || mount.kind.starts_with("fuse");
    let is_managed = MANAGED_DIRECTORIES.iter().any(|directory| below(mount.point, directory).is_some());
    !mount.point.is_empty() && !is_transient && !is_managed
}

pub(super) fn compare(out: &mut BootComparison<'_>) {
    let all = mounts(out.host);
    for mount in all.iter().copied().filter(may_hold_data).take(MAX_MOUNTS) {
        if is_made_at_boot(out.host, &all, mount) {
            continue;
        }
        out.warn(Topic::Mount, mount.point, "is mounted, but not at boot", "add it to /etc/fstab");
        if !out.may_have_agent() {
            out.note_manual_mount(mount.point);
        }
    }
}
