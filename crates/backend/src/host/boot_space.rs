//! Checks the free space in `/boot`, because a kernel installed into a full partition does not boot.
//!
//! Image-based systems are exempt. They update atomically, and some keep `/boot` full: Flatcar fits two 60 MB kernels
//! into 128 MB.

use super::{CommandOutput, HostTarget, Hosts};
use crate::Result;
use pitstop_domain::HostFinding;
use pitstop_domain::base::text::format_bytes;

/// Free space in bytes below which a reboot is blocked.
const MIN_FREE_BYTES: u64 = 4 * 1024 * 1024;
/// Free space in bytes below which a warning is reported.
const LOW_FREE_BYTES: u64 = 64 * 1024 * 1024;

/// The os-release `ID` and `ID_LIKE` values of image-based systems. ostree systems are detected by a marker file
/// instead.
const IMAGE_BASED_IDS: [&str; 4] = ["flatcar", "coreos", "cos", "bottlerocket"];

impl Hosts {
    /// Returns a finding if `/boot` is low on space or its free space is unknown.
    pub(super) async fn check_boot_space(&self, target: &HostTarget) -> Result<Option<HostFinding>> {
        let (df, os_release, ostree) = tokio::join!(
            self.run_in_c_locale(target, &["df", "-Pk", "/boot"]),
            self.run_in_c_locale(target, &["cat", "/etc/os-release"]),
            self.run_in_c_locale(target, &["test", "-e", "/run/ostree-booted"]),
        );
        let is_exempt = ostree?.status == Some(0) || is_image_based(&os_release?.stdout);
        Ok(evaluate_df(&df?).filter(|_| !is_exempt))
    }
}

fn is_image_based(os_release: &str) -> bool {
    let ids =
        os_release.lines().filter_map(|line| line.strip_prefix("ID=").or(line.strip_prefix("ID_LIKE=")));
    ids.flat_map(|value| value.trim_matches(['"', '\'']).split(' ')).any(|id| IMAGE_BASED_IDS.contains(&id))
}

/// Evaluates the output of `df -Pk /boot`.
fn evaluate_df(output: &CommandOutput) -> Option<HostFinding> {
    let finding = |blocks, text: String| Some(HostFinding { check: "boot-room".to_owned(), blocks, text });
    if output.status != Some(0) {
        return finding(false, "could not determine free space in /boot".to_owned());
    }
    let fields: Vec<&str> = output.stdout.lines().nth(1)?.split_whitespace().collect();
    let Some(available) = fields.get(3).and_then(|available| available.parse::<u64>().ok()) else {
        return finding(false, "could not determine free space in /boot".to_owned());
    };
    let available = available.saturating_mul(1024);
    let free = format_bytes(available);
    match available {
        ..MIN_FREE_BYTES => {
            finding(true, format!("/boot is full ({free} free); a kernel image may be truncated"))
        }
        MIN_FREE_BYTES..LOW_FREE_BYTES => finding(false, format!("/boot has only {free} free")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_boot_partition_blocks_reboot() {
        let df_output = |available: &str| CommandOutput {
            stdout: format!(
                "Filesystem 1024-blocks Used Available Capacity Mounted on\n/dev/sda2 1992552 9 {available} 9% /boot\n"
            ),
            stderr: String::new(),
            status: Some(0),
            signal: None,
        };
        assert_eq!(evaluate_df(&df_output("1679712")), None);
        assert!(evaluate_df(&df_output("0")).is_some_and(|finding| finding.blocks));
        assert!(evaluate_df(&df_output("20000")).is_some_and(|finding| !finding.blocks));
        assert!(
            evaluate_df(&CommandOutput { status: Some(1), ..df_output("1") })
                .is_some_and(|finding| finding.text.contains("could not determine"))
        );
    }

    #[test]
    fn detects_image_based_systems() {
        let flatcar =
            "NAME=\"Flatcar Container Linux by Kinvolk\"\nID=flatcar\nID_LIKE=coreos\nVERSION=4230.2.3\n";
        assert!(is_image_based(flatcar) && is_image_based("ID=\"cos\"\n"));
        assert!(!is_image_based("ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\nPLATFORM_ID=platform:el9\n"));
    }
}
