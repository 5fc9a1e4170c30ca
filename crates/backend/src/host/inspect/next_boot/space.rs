//! The free space for the node's data, and in `/boot`, where a kernel that was installed without any does not
//! boot.

use super::comparison::BootComparison;
use pitstop_domain::base::text::format_bytes;
use pitstop_domain::cluster::host::next_boot::Topic;

const MIB: u64 = 1024 * 1024;
/// Below this, a file system counts as full.
const MIN_FREE_BYTES: u64 = 4 * MIB;

/// The os-release IDs of systems that update atomically. Some keep `/boot` full: Flatcar fits two kernels of
/// 60 MB into 128 MB.
const IMAGE_BASED_IDS: [&str; 4] = ["flatcar", "coreos", "cos", "bottlerocket"];

pub(super) fn compare(out: &mut BootComparison<'_>) {
    let lines = out.host.matches("^ID(_LIKE)?=.*", "/etc/os-release");
    let ids = lines.iter().filter_map(|line| Some(line.text.split_once('=')?.1));
    let mut ids = ids.flat_map(|value| value.trim_matches(['"', '\'']).split(' '));
    let is_image_based =
        out.host.stat("/run/ostree-booted").found().is_some() || ids.any(|id| IMAGE_BASED_IDS.contains(&id));

    // Configuration can be on a small or read-only file system.
    for path in out.data.clone().keys().filter(|path| !path.starts_with("/etc/")) {
        compare_path(out, path, 512 * MIB, &format!("nothing can be written to {path}"));
    }
    if !is_image_based {
        compare_path(out, "/boot", 64 * MIB, "a kernel image may be truncated");
    }
}

fn compare_path(out: &mut BootComparison<'_>, path: &str, low: u64, consequence: &str) {
    let exists = !out.host.stat(path).is_missing();
    let answer = out.host.get("space", path).unwrap_or_default();
    let field = |line: usize, column: usize| answer.lines().nth(line)?.split_whitespace().nth(column);
    let number = |line, column| field(line, column)?.parse::<u64>().ok();
    let Some((free, point)) = number(1, 3).map(|kib| kib.saturating_mul(1024)).zip(field(1, 5)) else {
        if exists {
            out.skip(&format!("the free space in {path}"));
        }
        return;
    };

    out.cover("free space");
    let subject = format!("the file system {point}");
    if free < MIN_FREE_BYTES {
        out.stop(
            Topic::Space,
            &subject,
            &format!("is full ({} free); {consequence}", format_bytes(free)),
            "free some space",
        );
    } else if number(3, 3) == Some(0) && number(3, 1) > Some(0) {
        out.stop(Topic::Space, &subject, &format!("has no free inode; {consequence}"), "delete unused files");
    } else if free < low {
        out.warn(Topic::Space, &subject, &format!("has only {} free", format_bytes(free)), "free some space");
    }
}
