//! Checks the free space in `/boot`, because a kernel installed into a full partition does not boot.
//!
//! Image-based systems are exempt. They update atomically, and some keep `/boot` full: Flatcar fits two 60 MB kernels
//! into 128 MB.

use super::{CommandOutput, HostTarget, Hosts};
use crate::backend::error::Error;
use crate::domain::host::HostFinding;
use crate::domain::text::bytes;

/// Free space in bytes below which a reboot is blocked.
const LEAST: u64 = 4 * 1024 * 1024;
/// Free space in bytes below which a warning is reported.
const LITTLE: u64 = 64 * 1024 * 1024;

/// The os-release `ID` and `ID_LIKE` values of image-based systems. ostree systems are detected by a marker file
/// instead.
const IMAGES: [&str; 4] = ["flatcar", "coreos", "cos", "bottlerocket"];

impl Hosts {
    /// Returns a finding if `/boot` is low on space or its free space is unknown.
    pub(super) async fn boot_room(&self, target: &HostTarget) -> Result<Option<HostFinding>, Error> {
        let (room, system, ostree) = tokio::join!(
            self.ask(target, &["df", "-Pk", "/boot"]),
            self.ask(target, &["cat", "/etc/os-release"]),
            self.ask(target, &["test", "-e", "/run/ostree-booted"]),
        );
        let is_image = ostree?.status == Some(0) || is_image(&system?.stdout);
        Ok(judge(&room?).filter(|_| !is_image))
    }
}

fn is_image(os_release: &str) -> bool {
    let ids =
        os_release.lines().filter_map(|line| line.strip_prefix("ID=").or(line.strip_prefix("ID_LIKE=")));
    ids.flat_map(|value| value.trim_matches(['"', '\'']).split(' ')).any(|id| IMAGES.contains(&id))
}

/// Evaluates the output of `df -Pk /boot`.
fn judge(output: &CommandOutput) -> Option<HostFinding> {
    let finding = |blocks, text: String| Some(HostFinding { check: "boot-room".to_owned(), blocks, text });
    if output.status != Some(0) {
        return finding(false, "how much room is in /boot is unknown".to_owned());
    }
    let fields: Vec<&str> = output.stdout.lines().nth(1)?.split_whitespace().collect();
    let Some(left) = fields.get(3).and_then(|left| left.parse::<u64>().ok()) else {
        return finding(false, "how much room is in /boot is unknown".to_owned());
    };
    let left = left.saturating_mul(1024);
    match left {
        left if left < LEAST => {
            finding(true, format!("/boot is full ({} left): a kernel in it may be cut off", bytes(left)))
        }
        left if left < LITTLE => finding(false, format!("/boot has only {} left", bytes(left))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_boot_blocks() {
        let said = |left: &str| CommandOutput {
            stdout: format!(
                "Filesystem 1024-blocks Used Available Capacity Mounted on\n/dev/sda2 1992552 9 {left} 9% /boot\n"
            ),
            stderr: String::new(),
            status: Some(0),
            signal: None,
        };
        assert_eq!(judge(&said("1679712")), None);
        assert!(judge(&said("0")).is_some_and(|finding| finding.blocks));
        assert!(judge(&said("20000")).is_some_and(|finding| !finding.blocks));
        assert!(
            judge(&CommandOutput { status: Some(1), ..said("1") })
                .is_some_and(|finding| finding.text.contains("unknown"))
        );
    }

    #[test]
    fn systems_that_are_updated_as_a_whole_are_known() {
        let flatcar =
            "NAME=\"Flatcar Container Linux by Kinvolk\"\nID=flatcar\nID_LIKE=coreos\nVERSION=4230.2.3\n";
        assert!(is_image(flatcar) && is_image("ID=\"cos\"\n"));
        assert!(!is_image("ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\nPLATFORM_ID=platform:el9\n"));
    }
}
