//! Lists what has changed since the boot, without judging it.

use super::comparison::BootComparison;
use super::last_boot::Change;
use crate::host::inspect::reboot_required::{OSTREE_LOCK, OSTREE_MARKER};
use pitstop_domain::base::text::natural_cmp;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The beginnings of the paths that a boot depends on, with what can make a host unreachable first. They only
/// order the list.
const BOOT_PATHS: [&str; 3] = [
    "/etc/fstab /etc/crypttab /etc/net /etc/NetworkManager /etc/sysconfig/network /etc/systemd/network \
     /etc/udev /etc/default/grub /etc/iptables /etc/nftables /etc/firewalld /etc/ufw /etc/sysconfig/iptables",
    "/etc/kubernetes /etc/containerd /etc/crio /etc/docker /etc/rancher /etc/cni /etc/host /etc/resolv \
     /etc/sysctl /etc/mod /etc/selinux /etc/ssh/sshd /etc/systemd /etc/rc.local",
    "/boot /etc/default /etc/sysconfig /etc/cloud /etc/lvm /etc/mdadm /etc/multipath /etc/iscsi /etc/pam.d",
];
/// The rank of a file that a component reads at its start.
const INPUT_RANK: usize = 1;

/// Runs after the other rows, which name the files that the components read.
pub(super) fn list(out: &mut BootComparison<'_>) {
    let boot = out.last_boot();
    for root in boot.listing().unwrap_or_default().lines().filter_map(|line| line.strip_prefix("partial ")) {
        out.skip(&format!("some changes in {root}"));
    }

    let inputs = std::mem::take(&mut out.inputs);
    let mut changes: Vec<Change<'_>> = boot.changes().collect();
    let edited_inputs = inputs.iter().filter(|(_, time)| **time > boot.tested_until());
    changes.extend(edited_inputs.map(|(path, time)| Change { path, time: *time, is_directory: false }));

    // A directory changes with each new entry. Without one of that age, an entry was removed.
    let mut explained = BTreeSet::new();
    for change in &changes {
        explained.extend(change.path.rsplit_once('/').map(|(parent, _)| (parent, change.time)));
    }
    let is_explained = |it: &Change<'_>| {
        explained.range((it.path, it.time.saturating_sub(1))..=(it.path, i64::MAX)).next().is_some()
    };
    changes.retain(|change| !change.is_directory || !is_explained(change));

    changes.sort_by_cached_key(|change| {
        let has_path = |paths: &&str| paths.split(' ').any(|start| change.path.starts_with(start));
        let rank = BOOT_PATHS.iter().position(has_path).unwrap_or(BOOT_PATHS.len());
        let rank = if inputs.contains_key(change.path) { rank.min(INPUT_RANK) } else { rank };
        (rank, Reverse(change.time), change.path)
    });

    if has_staged_image(out, &changes) {
        out.note_changed("the OS image (an update is staged)");
        out.skip("the staged OS image");
    }
    if let Some(kernel) = next_kernel(out, &changes) {
        out.note_changed(&kernel);
    }
    let mut listed = BTreeSet::new();
    for change in changes.iter().filter(|change| listed.insert(change.path)) {
        out.note_changed(&format!("{}{}", change.path, if change.is_directory { "/" } else { "" }));
    }
}

/// An image replaces the programs and files that were checked, and is installed only at the shutdown.
fn has_staged_image(out: &BootComparison<'_>, changes: &[Change<'_>]) -> bool {
    // A reboot discards a locked deployment.
    let is_staged = out.host.stat(OSTREE_MARKER).found().is_some();
    let is_locked = out.host.stat(OSTREE_LOCK).found().is_some();
    let has_written_slot = kernel_names(changes).any(|name| matches!(name, "a" | "b"));
    (is_staged && !is_locked) || has_written_slot
}

fn kernel_names<'a>(changes: &'a [Change<'_>]) -> impl Iterator<Item = &'a str> {
    changes.iter().filter_map(|change| Some(change.path.rsplit_once("/vmlinuz-")?.1))
}

/// Without an answer from the boot loader, this is the newest kernel, which is its usual choice.
fn next_kernel(out: &BootComparison<'_>, changes: &[Change<'_>]) -> Option<String> {
    let running = out.host.kernel();
    let default = out.host.get("default-kernel", "").unwrap_or_default();
    if let Some((_, version)) = default.trim().rsplit_once("/vmlinuz-") {
        return (version != running).then(|| format!("the kernel ({version} is the default)"));
    }

    let installed = kernel_names(changes).filter(|name| name.starts_with(|it: char| it.is_ascii_digit()));
    let newest = installed.max_by(|first, second| natural_cmp(first, second))?;
    natural_cmp(newest, running).is_gt().then(|| format!("the kernel ({newest} is the newest)"))
}
