//! Reads a host's boot ID, machine ID, uptime, kernel version and operating system.

use crate::host::{HostTarget, Hosts};
use crate::{Error, Result, clock};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::{HostFacts, NodeRow};
use std::time::Duration;

pub(in crate::host) const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

impl Hosts {
    /// Reads `/proc/sys/kernel/random/boot_id`, which changes with every kernel start.
    ///
    /// Unlike uptime or a lost connection, a changed boot ID proves that the host rebooted.
    pub async fn boot_id(&self, node: &NodeRow) -> Result<String> {
        self.read_boot_id(&self.target(node)).await
    }

    /// Reads the boot ID of `target`. Fails if it is empty.
    pub(in crate::host) async fn read_boot_id(&self, target: &HostTarget) -> Result<String> {
        let id = self.read_single_line(target, &["cat", BOOT_ID_PATH]).await?;
        if id.is_empty() {
            return Err(Error::unexpected(
                "read the boot ID of",
                target.label(),
                format!("{BOOT_ID_PATH} is empty"),
            ));
        }
        Ok(id)
    }

    /// Reads the host's identity and uptime. Fields other than the boot ID and uptime are left empty if they
    /// cannot be read.
    pub async fn fetch_facts(&self, node: &NodeRow) -> Result<HostFacts> {
        let target = self.target(node);
        let boot_id = self.read_boot_id(&target).await?;
        let (uptime, machine_id, kernel, os) = tokio::join!(
            self.read_stdout(&target, &["cat", "/proc/uptime"]),
            self.read_stdout(&target, &["cat", "/etc/machine-id"]),
            self.read_stdout(&target, &["uname", "-r"]),
            self.read_stdout(&target, &["cat", "/etc/os-release"]),
        );

        let uptime = uptime?;
        let Some(uptime) = parse_uptime(&uptime) else {
            let message = format!("unexpected /proc/uptime content {uptime:?}");
            return Err(Error::unexpected("read the uptime of", target.label(), message));
        };

        Ok(HostFacts {
            at: clock::now(),
            boot_id,
            machine_id: machine_id.map(|text| sanitize(text.trim())).unwrap_or_default(),
            uptime,
            kernel: kernel.map(|text| sanitize(text.trim())).unwrap_or_default(),
            os: os.ok().and_then(|text| parse_pretty_name(&text)).unwrap_or_default(),
        })
    }
}

/// Parses the first field of `/proc/uptime`, in fractional seconds.
pub(super) fn parse_uptime(text: &str) -> Option<Duration> {
    let seconds: f64 = text.split_whitespace().next()?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

/// Returns the unquoted `PRETTY_NAME` of an os-release file.
fn parse_pretty_name(text: &str) -> Option<String> {
    let value = text.lines().find_map(|line| line.trim().strip_prefix("PRETTY_NAME="))?;
    Some(sanitize(value.trim().trim_matches(['"', '\''])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_uptime_and_os_release() {
        assert_eq!(parse_uptime("12345.67 98765.43\n"), Some(Duration::from_millis(12_345_670)));
        assert_eq!(parse_uptime("soon"), None);
        assert_eq!(parse_uptime("-1"), None);
        let text = "NAME=\"Debian\"\nPRETTY_NAME=\"Debian GNU/Linux 12 (bookworm)\"\n";
        assert_eq!(parse_pretty_name(text).as_deref(), Some("Debian GNU/Linux 12 (bookworm)"));
    }
}
