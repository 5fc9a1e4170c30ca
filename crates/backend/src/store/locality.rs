//! Detects whether a backup directory is on the machine that is about to be rebooted, where a backup would be
//! useless.

use std::path::Path;

/// Network file systems, by their `statfs(2)` magic number.
#[cfg(target_os = "linux")]
const NETWORK_FILE_SYSTEMS: [(i64, &str); 7] = [
    (0x6969, "NFS"),
    (0x517B, "SMB"),
    (0xFE53_4D42, "SMB"),
    (0xFF53_4D42, "CIFS"),
    (0x00C3_6400, "Ceph"),
    (0x0BD0_0BD0, "Lustre"),
    (0x4750_4653, "GPFS"),
];

/// Returns the boot ID of the local machine, or `None` if it cannot be read.
pub fn boot_id() -> Option<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(text.trim().to_owned()).filter(|id| !id.is_empty())
}

/// Returns whether `dir`, which need not exist yet, is on a local file system of the machine with the given
/// boot ID.
///
/// The boot ID belongs to the kernel, so this also works inside a container on the node.
pub fn is_on_machine(dir: &Path, machine_boot_id: &str) -> bool {
    !machine_boot_id.is_empty() && boot_id().as_deref() == Some(machine_boot_id) && !is_remote(dir)
}

/// Returns whether `dir`, which need not exist yet, is on a network file system.
#[cfg(target_os = "linux")]
pub fn is_remote(dir: &Path) -> bool {
    let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
    let Ok(stats) = rustix::fs::statfs(existing) else { return false };
    let kind = stats.f_type & 0xFFFF_FFFF;
    NETWORK_FILE_SYSTEMS.iter().any(|(magic, _)| *magic == kind)
}

/// Returns `false`, because network file systems are detected only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn is_remote(_: &Path) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_directory_on_local_machine() {
        let dir = tempfile::tempdir().expect("dir");
        let Some(local_id) = boot_id() else { return };
        assert!(is_on_machine(dir.path(), &local_id));
        assert!(is_on_machine(&dir.path().join("not/there/yet"), &local_id));
        assert!(!is_on_machine(dir.path(), "another-boot"));
        assert!(!is_on_machine(dir.path(), ""), "a node that reports no boot ID");
    }
}
