//! Checks before a drain that sudo allows the patch command.

use pitstop_backend::Hosts;
use pitstop_backend::host::SudoVerdict;
use pitstop_domain::cluster::host::HostReadiness;
use pitstop_domain::{HostFinding, NodeRow};

const CHECK: &str = "patch-sudo";

/// Adds a finding to `readiness` if `patch` starts with `sudo` and the host denies it or gives no clear
/// answer.
pub(crate) async fn check(hosts: &Hosts, row: &NodeRow, patch: &[String], readiness: &mut HostReadiness) {
    let Some((program, args)) = patch.split_first() else { return };
    if program.rsplit('/').next() != Some("sudo") || readiness.privilege.can_read_as_root() {
        return;
    }

    let (blocks, text) = match hosts.check_sudo(row, args).await {
        SudoVerdict::Allowed => return,
        SudoVerdict::Denied => {
            (true, "sudo does not allow the patch command; add a NOPASSWD rule for it to sudoers".to_owned())
        }
        SudoVerdict::Unknown => (
            false,
            format!("could not verify that sudo on {} allows the patch command without a password", row.name),
        ),
    };
    readiness.findings.push(HostFinding { check: CHECK.to_owned(), blocks, text });
}

/// Returns the warning that [`check`] added if its result was inconclusive.
pub(crate) fn warning(readiness: &HostReadiness) -> Option<String> {
    let finding = readiness.findings.iter().find(|finding| finding.check == CHECK && !finding.blocks)?;
    Some(finding.text.clone())
}
