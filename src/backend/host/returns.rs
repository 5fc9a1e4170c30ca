//! Detects configuration that would keep a node from coming back after a reboot: disabled units, swap that is
//! re-enabled at boot, and mounts whose device is missing.
//!
//! Sources: systemctl(1), fstab(5), systemd.special(7) (a failed local mount leads to `emergency.target`), and the
//! kubelet's `failSwapOn`.

use super::readiness::finding;
use super::{HostTarget, Hosts};
use crate::backend::error::Error;
use crate::domain::host::HostFinding;
use crate::domain::node::NodeRow;
use crate::domain::text::clean;

/// The standalone kubelet's unit. Swap is only checked for this unit, because the distributions that bundle a kubelet
/// allow swap.
const KUBELET: &str = "kubelet";
const RUNTIMES: [&str; 3] = ["containerd", "crio", "cri-docker"];
/// The units of distributions that bundle the kubelet, keyed by the suffix of the kubelet version.
const OWN: [(&str, [&str; 2]); 3] = [
    ("+k3s", ["k3s", "k3s-agent"]),
    ("+rke2", ["rke2-server", "rke2-agent"]),
    ("+k0s", ["k0scontroller", "k0sworker"]),
];
const SETTINGS: [&str; 4] = [
    "/var/lib/kubelet/config.yaml",
    "/var/lib/kubelet/kubeadm-flags.env",
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
];
/// Mount options that keep a failed mount from blocking the boot.
const OPTIONAL: [&str; 4] = ["noauto", "nofail", "_netdev", "x-systemd.automount"];

fn units(node: &NodeRow) -> Vec<&'static str> {
    let own = OWN.iter().find(|(word, _)| node.version.contains(word));
    own.map_or_else(|| [&[KUBELET], &RUNTIMES[..]].concat(), |(_, units)| units.to_vec())
}

impl Hosts {
    /// Describes the state of the node's kubelet and container runtime units, such as `kubelet is active`.
    pub async fn unit_states(&self, node: &NodeRow) -> Result<String, Error> {
        let units = units(node);
        let argv = [&["systemctl", "is-active"], &units[..]].concat();
        let said = self.ask(&self.target(node), &argv).await?.stdout;
        let states: Vec<(&str, &str)> = units.iter().copied().zip(said.lines().map(str::trim)).collect();
        // Units that are not installed are also reported as inactive.
        let has_other = states.iter().any(|(unit, state)| *unit != KUBELET && *state == "active");
        let told =
            states.iter().filter(|(unit, state)| *unit == KUBELET || *state != "inactive" || !has_other);
        Ok(told.map(|(unit, state)| clean(&format!("{unit} is {state}"))).collect::<Vec<_>>().join(", "))
    }

    /// Reports disabled units, swap entries and missing devices that would break the node's next boot.
    pub(super) async fn returns(
        &self,
        target: &HostTarget,
        node: &NodeRow,
        as_root: bool,
    ) -> Result<Vec<HostFinding>, Error> {
        let units = units(node);
        let not_started = units.iter().map(|unit| self.not_started(target, unit));
        let (not_started, fstab, mounts, swaps) = tokio::join!(
            futures::future::try_join_all(not_started),
            self.ask(target, &["cat", "/etc/fstab"]),
            self.ask(target, &["cat", "/proc/mounts"]),
            self.ask(target, &["cat", "/proc/swaps"]),
        );
        let (fstab, mounts, swaps) = (fstab?.stdout, mounts?.stdout, swaps?.stdout);
        // On a managed node, the provider's agent may start the units.
        let blocks = node.managed_group().is_none();
        let not_started = not_started?.into_iter().flatten().map(|unit| {
            let words = format!(
                "{unit} runs and is not enabled, so that the node would not come back. First: systemctl enable {unit}"
            );
            finding("start", blocks, words)
        });
        let mut findings: Vec<HostFinding> = not_started.collect();
        let is_off = swaps.lines().count() == 1;
        if let Some(line) = lines(&fstab).find(|line| line.is_swap())
            && is_off
            && units.contains(&KUBELET)
            && !self.may_swap(target, as_root).await?
        {
            let words = format!(
                "/etc/fstab turns swap on again ({}), and the kubelet does not start with it: take that line out",
                clean(line.source)
            );
            findings.push(finding("swap", true, words));
        }
        let absent: Vec<FstabLine> = lines(&fstab).filter(|line| line.is_needed(&mounts)).collect();
        for line in absent {
            let device = line.device();
            if self.ask(target, &["ls", "-d", "--", &device]).await?.stderr.contains("No such file") {
                let (at, from) = (clean(line.at), clean(line.source));
                let words = format!(
                    "/etc/fstab mounts {at} from {from}, which is not there: the host would stop at its start. Take that line out"
                );
                findings.push(finding("mount", true, words));
            }
        }
        Ok(findings)
    }

    /// Returns `unit` if it is active but would not be started at the next boot, either directly or by another unit.
    async fn not_started<'a>(&self, target: &HostTarget, unit: &'a str) -> Result<Option<&'a str>, Error> {
        let state = self.ask(target, &["systemctl", "is-enabled", unit]).await?;
        if !matches!(state.stdout.trim(), "disabled" | "masked" | "masked-runtime" | "enabled-runtime") {
            return Ok(None);
        }
        let by = ["systemctl", "show", "-p", "WantedBy,RequiredBy,TriggeredBy", unit];
        let active = ["systemctl", "is-active", unit];
        let (active, by) = tokio::join!(self.ask(target, &active), self.ask(target, &by));
        let is_alone = !by?.stdout.lines().any(|line| {
            let (key, value) = line.split_once('=').unwrap_or_default();
            key.ends_with("edBy") && !value.trim().is_empty()
        });
        Ok((active?.stdout.trim() == "active" && is_alone).then_some(unit))
    }

    /// Returns whether a swap entry is harmless, because `failSwapOn` is false or `swap.target` is masked.
    async fn may_swap(&self, target: &HostTarget, as_root: bool) -> Result<bool, Error> {
        let grep = [&["grep", "-hisE", "fail-?swap-?on"], &SETTINGS[..]].concat();
        let grep = if as_root { self.as_root(target, &grep).await? } else { grep };
        let said = self.ask(target, &grep).await?.stdout;
        let all = self.ask(target, &["systemctl", "is-enabled", "swap.target"]).await?;
        Ok(said.contains("false") || all.stdout.trim() == "masked")
    }
}

/// An entry in fstab(5).
#[derive(Debug, Clone, Copy)]
struct FstabLine<'a> {
    source: &'a str,
    at: &'a str,
    kind: &'a str,
    options: &'a str,
}

fn lines(fstab: &str) -> impl Iterator<Item = FstabLine<'_>> {
    let lines = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.filter_map(|line| {
        let mut words = line.split_whitespace();
        let (source, at, kind) = (words.next()?, words.next()?, words.next()?);
        Some(FstabLine { source, at, kind, options: words.next().unwrap_or_default() })
    })
}

impl FstabLine<'_> {
    fn has(&self, options: &[&str]) -> bool {
        self.options.split(',').any(|option| options.contains(&option))
    }

    fn is_swap(&self) -> bool {
        self.kind == "swap" && !self.has(&["noauto"])
    }

    /// Returns whether booting requires this entry's device and it is not currently mounted.
    fn is_needed(&self, mounts: &str) -> bool {
        let is_device = self.source.starts_with("/dev/") || self.source.contains("UUID=");
        let is_device = is_device || self.source.contains("LABEL=");
        let is_mounted = mounts.lines().any(|line| line.split(' ').nth(1) == Some(self.at));
        is_device && self.kind != "swap" && !self.has(&OPTIONAL) && !is_mounted
    }

    fn device(&self) -> String {
        let by =
            [("UUID=", "uuid"), ("LABEL=", "label"), ("PARTUUID=", "partuuid"), ("PARTLABEL=", "partlabel")];
        let found = by.iter().find_map(|(key, dir)| Some((dir, self.source.strip_prefix(key)?)));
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
    fn only_local_devices_that_are_not_mounted_can_hold_up_a_start() {
        let fstab = "# /dev/sdz /old ext4 defaults\nUUID=1-2 / ext4 defaults 0 1\nLABEL=data /data xfs defaults 0 2\n\
                     /dev/sdb1 /more ext4 nofail 0 2\nnas:/x /nas nfs defaults 0 0\ntmpfs /t tmpfs size=1m\n/dev/sdc none swap sw 0 0\n";
        let needed: Vec<String> = lines(fstab)
            .filter(|line| line.is_needed("/dev/sda1 / ext4 rw 0 0\n"))
            .map(|line| line.device())
            .collect();
        assert_eq!(needed, ["/dev/disk/by-label/data"]);
        assert_eq!(lines(fstab).filter(FstabLine::is_swap).count(), 1);
        assert_eq!(lines(&fstab.replace(" sw ", " sw,noauto ")).filter(FstabLine::is_swap).count(), 0);
    }
}
