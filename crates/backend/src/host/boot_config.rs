//! Detects configuration that would keep a node from coming back after a reboot: disabled units, swap that is
//! re-enabled at boot, and mounts whose device is missing.
//!
//! Sources: systemctl(1), fstab(5), systemd.special(7) (a failed local mount leads to `emergency.target`), and the
//! kubelet's `failSwapOn`.

use super::readiness::finding;
use super::{HostTarget, Hosts};
use crate::Result;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::{HostFinding, NodeRow};

/// The standalone kubelet's unit. Swap is only checked for this unit, because the distributions that bundle a kubelet
/// allow swap.
const KUBELET: &str = "kubelet";
pub(super) const RUNTIME_UNITS: [&str; 3] = ["containerd", "crio", "cri-docker"];
/// The units of distributions that bundle the kubelet, keyed by the suffix of the kubelet version.
const DISTRIBUTION_UNITS: [(&str, [&str; 2]); 3] = [
    ("+k3s", ["k3s", "k3s-agent"]),
    ("+rke2", ["rke2-server", "rke2-agent"]),
    ("+k0s", ["k0scontroller", "k0sworker"]),
];
const KUBELET_CONFIG_FILES: [&str; 4] = [
    "/var/lib/kubelet/config.yaml",
    "/var/lib/kubelet/kubeadm-flags.env",
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
];
/// Mount options that keep a failed mount from blocking the boot.
const NON_BLOCKING_OPTIONS: [&str; 4] = ["noauto", "nofail", "_netdev", "x-systemd.automount"];

fn node_units(node: &NodeRow) -> Vec<&'static str> {
    let bundled = DISTRIBUTION_UNITS.iter().find(|(suffix, _)| node.version.contains(suffix));
    bundled.map_or_else(|| [&[KUBELET], &RUNTIME_UNITS[..]].concat(), |(_, units)| units.to_vec())
}

impl Hosts {
    /// Reports disabled units, swap entries and missing devices that would break the node's next boot.
    pub(super) async fn check_boot_config(
        &self,
        target: &HostTarget,
        node: &NodeRow,
        as_root: bool,
    ) -> Result<Vec<HostFinding>> {
        let units = node_units(node);
        let disabled_units = units.iter().map(|unit| self.check_unit_enabled(target, unit));
        let (disabled_units, fstab, mounts, swaps) = tokio::join!(
            futures::future::try_join_all(disabled_units),
            self.run_in_c_locale(target, &["cat", "/etc/fstab"]),
            self.run_in_c_locale(target, &["cat", "/proc/mounts"]),
            self.run_in_c_locale(target, &["cat", "/proc/swaps"]),
        );
        let (fstab, mounts, swaps) = (fstab?.stdout, mounts?.stdout, swaps?.stdout);
        // On a managed node, the provider's agent may start the units.
        let blocks = node.managed_group().is_none();
        let disabled_units = disabled_units?.into_iter().flatten().map(|unit| {
            let message = format!(
                "{unit} is running but not enabled, so the node would not return after a reboot; run systemctl \
                 enable {unit}"
            );
            finding("start", blocks, message)
        });
        let mut findings: Vec<HostFinding> = disabled_units.collect();
        let is_swap_off = swaps.lines().count() == 1;
        if let Some(entry) = parse_fstab(&fstab).find(|entry| entry.is_swap())
            && is_swap_off
            && units.contains(&KUBELET)
            && !self.tolerates_swap(target, as_root).await?
        {
            let message = format!(
                "/etc/fstab re-enables swap ({}), which prevents the kubelet from starting; remove that entry",
                sanitize(entry.source)
            );
            findings.push(finding("swap", true, message));
        }
        let absent: Vec<FstabEntry> =
            parse_fstab(&fstab).filter(|entry| entry.is_required_but_unmounted(&mounts)).collect();
        for entry in absent {
            let device = entry.device_path();
            let listing = self.run_in_c_locale(target, &["ls", "-d", "--", &device]).await?;
            if listing.stderr.contains("No such file") {
                let (mount_point, source) = (sanitize(entry.mount_point), sanitize(entry.source));
                let message = format!(
                    "/etc/fstab mounts {mount_point} from missing device {source}, which would block the boot; \
                     remove that entry"
                );
                findings.push(finding("mount", true, message));
            }
        }
        Ok(findings)
    }

    /// Returns `unit` if it is active but would not be started at the next boot, either directly or by another unit.
    async fn check_unit_enabled<'a>(&self, target: &HostTarget, unit: &'a str) -> Result<Option<&'a str>> {
        let state = self.run_in_c_locale(target, &["systemctl", "is-enabled", unit]).await?;
        if !matches!(state.stdout.trim(), "disabled" | "masked" | "masked-runtime" | "enabled-runtime") {
            return Ok(None);
        }
        let dependents = ["systemctl", "show", "-p", "WantedBy,RequiredBy,TriggeredBy", unit];
        let active = ["systemctl", "is-active", unit];
        let (active, dependents) =
            tokio::join!(self.run_in_c_locale(target, &active), self.run_in_c_locale(target, &dependents));
        let has_no_dependents = !dependents?.stdout.lines().any(|line| {
            let (key, value) = line.split_once('=').unwrap_or_default();
            key.ends_with("edBy") && !value.trim().is_empty()
        });
        Ok((active?.stdout.trim() == "active" && has_no_dependents).then_some(unit))
    }

    /// Returns whether a swap entry is harmless, because `failSwapOn` is false or `swap.target` is masked.
    async fn tolerates_swap(&self, target: &HostTarget, as_root: bool) -> Result<bool> {
        let grep = [&["grep", "-hisE", "fail-?swap-?on"], &KUBELET_CONFIG_FILES[..]].concat();
        let grep = if as_root { self.as_root(target, &grep).await? } else { grep };
        let stdout = self.run_in_c_locale(target, &grep).await?.stdout;
        let swap_target = self.run_in_c_locale(target, &["systemctl", "is-enabled", "swap.target"]).await?;
        Ok(stdout.contains("false") || swap_target.stdout.trim() == "masked")
    }
}

/// An entry in fstab(5).
#[derive(Debug, Clone, Copy)]
struct FstabEntry<'a> {
    source: &'a str,
    mount_point: &'a str,
    fs_type: &'a str,
    options: &'a str,
}

fn parse_fstab(fstab: &str) -> impl Iterator<Item = FstabEntry<'_>> {
    let lines = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.filter_map(|line| {
        let mut fields = line.split_whitespace();
        let (source, mount_point, fs_type) = (fields.next()?, fields.next()?, fields.next()?);
        Some(FstabEntry { source, mount_point, fs_type, options: fields.next().unwrap_or_default() })
    })
}

impl FstabEntry<'_> {
    fn has_any_option(&self, options: &[&str]) -> bool {
        self.options.split(',').any(|option| options.contains(&option))
    }

    fn is_swap(&self) -> bool {
        self.fs_type == "swap" && !self.has_any_option(&["noauto"])
    }

    /// Returns whether booting requires this entry's device and it is not currently mounted.
    fn is_required_but_unmounted(&self, mounts: &str) -> bool {
        let is_device = self.source.starts_with("/dev/") || self.source.contains("UUID=");
        let is_device = is_device || self.source.contains("LABEL=");
        let is_mounted = mounts.lines().any(|line| line.split(' ').nth(1) == Some(self.mount_point));
        is_device && self.fs_type != "swap" && !self.has_any_option(&NON_BLOCKING_OPTIONS) && !is_mounted
    }

    fn device_path(&self) -> String {
        let tags =
            [("UUID=", "uuid"), ("LABEL=", "label"), ("PARTUUID=", "partuuid"), ("PARTLABEL=", "partlabel")];
        let found = tags.iter().find_map(|(key, dir)| Some((dir, self.source.strip_prefix(key)?)));
        found.map_or_else(
            || self.source.to_owned(),
            |(dir, id)| format!("/dev/disk/by-{dir}/{}", id.trim_matches('"')),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_required_unmounted_devices_and_swap() {
        let fstab = "# /dev/sdz /old ext4 defaults\nUUID=1-2 / ext4 defaults 0 1\nLABEL=data /data xfs defaults 0 2\n\
                     /dev/sdb1 /more ext4 nofail 0 2\nnas:/x /nas nfs defaults 0 0\ntmpfs /t tmpfs size=1m\n/dev/sdc none swap sw 0 0\n";
        let needed: Vec<String> = parse_fstab(fstab)
            .filter(|line| line.is_required_but_unmounted("/dev/sda1 / ext4 rw 0 0\n"))
            .map(|line| line.device_path())
            .collect();
        assert_eq!(needed, ["/dev/disk/by-label/data"]);
        assert_eq!(parse_fstab(fstab).filter(FstabEntry::is_swap).count(), 1);
        assert_eq!(parse_fstab(&fstab.replace(" sw ", " sw,noauto ")).filter(FstabEntry::is_swap).count(), 0);
    }
}
