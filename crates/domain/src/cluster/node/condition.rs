//! Node conditions that components other than the kubelet report, and what their status means.
//!
//! The API does not define whether `True` is good or bad, so the meaning is inferred from the words of the
//! type.

use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The condition that is `True` while a tool maintains the node.
pub const MAINTENANCE_IN_PROGRESS: &str = "MaintenanceInProgress";
/// The condition that is `True` once a tool has drained the node.
pub const DRAINED: &str = "Drained";
/// The prefix of the `reason` of every condition that pitstop sets.
pub const OWN_REASON_PREFIX: &str = "Pitstop";

const PROBLEM_WORDS: &str = "broken corrupt corrupted crash crashed dead deadlock degraded disconnected down error errors \
    exhausted expired fail failed failing failure failures fatal fault faulty frequent full hang hung issue issues lost \
    missing offline oom out overheating panic pressure problem problems readonly stuck unavailable unhealthy unreachable \
    unready unresponsive";
const INFORMATIONAL_WORDS: &str = "changed deprecated drain drained draining maintenance needed needs pending planned \
    progress reboot required scheduled swap terminating update updates upgrade upgrades";
const HEALTHY_WORDS: &str = "available configured connected health healthy initialized installed loaded ok online \
    operational reachable ready registered running synced synchronized up valid voter working";

/// What a condition's type says about its status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Polarity {
    /// `True` is healthy, as with `EtcdIsVoter` and `StorageReady`.
    HealthyIfTrue,
    /// `True` is a problem, as with `ReadonlyFilesystem` and `KernelDeadlock`.
    ProblemIfTrue,
    /// Neither status is a problem, as with `SysctlChanged` and `MaintenancePlanned`.
    Informational,
    Unrecognized,
}

/// An entry of a node's `status.conditions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCondition {
    #[serde(rename = "type")]
    pub kind: String,
    /// `None` if the status is `Unknown`.
    pub status: Option<bool>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// `lastTransitionTime`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Stamp>,
}

impl NodeCondition {
    /// Infers from the type what the status means.
    pub fn polarity(&self) -> Polarity {
        let name = self.kind.rsplit('/').next().unwrap_or_default();
        let words = split_words(&name.replace("ReadOnly", "Readonly"));
        let has = |list: &str| list.split(' ').any(|known| words.iter().any(|word| word == known));
        let is_negated = has("no not");
        if has(PROBLEM_WORDS) {
            if is_negated { Polarity::HealthyIfTrue } else { Polarity::ProblemIfTrue }
        } else if has(INFORMATIONAL_WORDS) {
            Polarity::Informational
        } else if has(HEALTHY_WORDS) {
            if is_negated { Polarity::ProblemIfTrue } else { Polarity::HealthyIfTrue }
        } else {
            Polarity::Unrecognized
        }
    }

    /// Returns `true` if the condition reports a problem, or does not confirm the health that it stands for.
    pub fn is_problem(&self) -> bool {
        match self.polarity() {
            Polarity::HealthyIfTrue => self.status != Some(true),
            Polarity::ProblemIfTrue => self.status == Some(true),
            Polarity::Informational | Polarity::Unrecognized => false,
        }
    }

    /// Returns `true` if pitstop set the condition.
    pub fn is_own(&self) -> bool {
        self.reason.starts_with(OWN_REASON_PREFIX)
    }

    /// Returns the status as the API spells it.
    pub fn status_text(&self) -> &'static str {
        match self.status {
            Some(true) => "True",
            Some(false) => "False",
            None => "Unknown",
        }
    }
}

/// Formats the condition as in `ReadonlyFilesystem=True (FilesystemIsReadOnly)`.
impl fmt::Display for NodeCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.kind, self.status_text())?;
        if self.reason.is_empty() { Ok(()) } else { write!(f, " ({})", self.reason) }
    }
}

/// Splits a name such as `NTPProblem` or `gpu-ready` into lowercase words.
fn split_words(name: &str) -> Vec<String> {
    let chars: Vec<char> = name.chars().collect();
    let is_lower = |index: usize| chars.get(index).is_some_and(char::is_ascii_lowercase);
    let mut spaced = String::new();
    for (index, ch) in chars.iter().enumerate() {
        if ch.is_ascii_uppercase() && (is_lower(index + 1) || index.checked_sub(1).is_some_and(is_lower)) {
            spaced.push(' ');
        }
        spaced.push(if ch.is_ascii_alphabetic() { ch.to_ascii_lowercase() } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn infers_polarity_of_common_conditions() {
        let table = [
            (
                Polarity::ProblemIfTrue,
                "ReadonlyFilesystem ReadOnlyRootFileSystem KernelDeadlock FrequentKubeletRestart NTPProblem OutOfDisk \
                 CorruptDockerOverlay2 ContainerRuntimeUnhealthy GPUMissing example.com/DriverNotReady UpgradeFailed",
            ),
            (
                Polarity::HealthyIfTrue,
                "EtcdIsVoter KernelReady StorageReady AcceleratedHardwareReady example.com/cni-ready GPUHealthy DiskOK \
                 NoDiskErrors",
            ),
            (
                Polarity::Informational,
                "SysctlChanged Swap DeprecatedUsingV1Alpha2Cri VMEventScheduled MaintenanceInProgress Drained \
                 GracefulNodeShutdownInProgress RebootRequired UpdateAvailable",
            ),
            (Polarity::Unrecognized, "NvmeWorn failure.example.com/Spot"),
        ];

        for (polarity, kinds) in table {
            for kind in kinds.split(' ') {
                let with =
                    |status| NodeCondition { kind: kind.into(), status, reason: String::new(), since: None };
                assert_eq!(with(None).polarity(), polarity, "{kind}");
                assert_eq!(with(Some(true)).is_problem(), polarity == Polarity::ProblemIfTrue, "{kind}");
                assert_eq!(with(Some(false)).is_problem(), polarity == Polarity::HealthyIfTrue, "{kind}");
            }
        }
    }
}
