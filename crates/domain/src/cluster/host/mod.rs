//! Facts about a host: its identity, its uptime and anything that would prevent a reboot.

pub mod boot;
pub mod next_boot;
pub mod power;
pub mod volume;

use crate::base::failure::Failure;
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use next_boot::NextBoot;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The label of a host pod, the privileged pod through which a run reaches a host without SSH.
pub const HOST_POD_LABEL: &str = "pitstop.dev/host-pod";
/// The start of every host pod's name.
pub const HOST_POD_PREFIX: &str = "pitstop-host-";

/// Extends the hint of an SSH failure with the alternative to SSH.
pub fn suggest_host_pod(hint: Option<&str>) -> String {
    let first = hint.map(|hint| format!("{hint}; ")).unwrap_or_default();
    format!("{first}without SSH, use --via pod")
}

/// Whether the SSH user may reboot the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Privilege {
    /// The user is root and needs no sudo.
    Root,
    /// `sudo -n` may run any command.
    Sudo,
    /// `sudo -n` may run the reboot command, but not arbitrary commands.
    RebootOnly,
    /// Permission is denied or cannot be verified in advance, for this reason.
    Doubtful(String),
}

impl Privilege {
    /// Returns `true` if the user can read files with root privileges.
    pub fn can_read_as_root(&self) -> bool {
        matches!(self, Self::Root | Self::Sudo)
    }
}

/// A condition on the host that affects a reboot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostFinding {
    /// Stable name of the check (`kexec`, `soft-reboot`, `scheduled-shutdown`, `inhibitor`,
    /// `package-manager`, `package-state`, `kubeadm`, `privilege`, `system`, `shutdown-job`, `patch-sudo`).
    pub check: String,
    /// Whether the condition blocks a reboot. Otherwise it is a warning.
    pub blocks: bool,
    pub text: String,
}

/// The identity and uptime of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostFacts {
    pub at: Stamp,
    /// The contents of `/proc/sys/kernel/random/boot_id`, which changes on every boot.
    pub boot_id: String,
    /// The contents of `/etc/machine-id`. Empty if it could not be read.
    pub machine_id: String,
    pub uptime: Duration,
    /// The running kernel release (`uname -r`).
    pub kernel: String,
    /// The `PRETTY_NAME` from `/etc/os-release`.
    pub os: String,
}

impl HostFacts {
    /// Returns the time at which the host booted, derived from its uptime.
    pub fn boot_time(&self) -> Stamp {
        Stamp(self.at.0.saturating_sub(i64::try_from(self.uptime.as_millis()).unwrap_or(i64::MAX)))
    }
}

/// The results of the pre-reboot checks on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostReadiness {
    pub at: Stamp,
    pub privilege: Privilege,
    pub findings: Vec<HostFinding>,
    pub next_boot: Result<NextBoot, Failure>,
}

impl HostReadiness {
    /// Returns the findings that block a reboot.
    pub fn blocking(&self) -> impl Iterator<Item = &HostFinding> {
        self.findings.iter().filter(|finding| finding.blocks)
    }
}

/// A host key that is not in any known hosts file. All fields are public information.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnknownHost {
    /// The node on this host, or `None` for a jump host.
    pub node: Option<NodeName>,
    /// The name under which the key would be recorded: `host`, or `[host]:port` if the port is not 22.
    pub name: String,
    pub key: String,
    /// The key type, such as `ssh-ed25519`.
    pub algorithm: String,
    /// The fingerprint as `ssh-keygen -l` prints it, starting with `SHA256:`.
    pub fingerprint: String,
    pub file: String,
}

/// Input that SSH needs from the user before it can continue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SshPrompt {
    /// The encrypted key at this path needs a passphrase, and no other key was accepted.
    Passphrase(String),
    /// The host presented an unknown key.
    HostKey(UnknownHost),
}

impl SshPrompt {
    /// Returns the text shown to the user.
    pub fn message(&self) -> String {
        match self {
            Self::Passphrase(path) => format!("key {path} requires a passphrase"),
            Self::HostKey(host) => {
                format!("unknown host key for {}: {} {}", host.name, host.algorithm, host.fingerprint)
            }
        }
    }
}

/// Whether a host needs a reboot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RebootRequirement {
    /// A reboot is needed, for these reasons.
    Needed(Vec<String>),
    /// There is no reboot marker, and the newest installed kernel is running.
    NotNeeded,
    /// The need could not be determined, for this reason.
    Unknown(String),
}

/// The result of checking whether a host needs a reboot, with the time of the check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebootNeed {
    pub at: Stamp,
    pub need: RebootRequirement,
    /// The node's boot ID at the time of the check. Empty if it is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub boot_id: String,
    /// Since when the host has needed a reboot, by its own clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Stamp>,
    /// The marker files, packages and kernel behind the need. A new entry is a new reason to reboot.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub evidence: BTreeSet<String>,
    /// Whether the need outlasted the last reboot, and has no new reason since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_persistent: bool,
}

/// The value of the annotation that records a need which outlasted a reboot.
#[derive(Serialize, Deserialize)]
struct PersistentNeed {
    #[serde(rename = "bootID")]
    boot_id: String,
    reasons: BTreeSet<String>,
}

impl RebootNeed {
    /// Creates a result without details.
    pub fn new(at: Stamp, need: RebootRequirement) -> Self {
        let (boot_id, evidence) = Default::default();
        Self { at, need, boot_id, since: None, evidence, is_persistent: false }
    }

    /// Returns whether the host needs a reboot that is expected to help.
    pub fn is_due(&self) -> bool {
        matches!(self.need, RebootRequirement::Needed(_)) && !self.is_persistent
    }

    /// Returns the annotation value that records this need as persistent, or `None` if there is no need.
    pub fn to_annotation(&self) -> Option<String> {
        let record = PersistentNeed { boot_id: self.boot_id.clone(), reasons: self.evidence.clone() };
        serde_json::to_string(&record).ok().filter(|_| matches!(self.need, RebootRequirement::Needed(_)))
    }

    /// Returns whether `annotation` was written during the same boot and lists every current reason.
    pub fn is_recorded_in(&self, annotation: &str) -> bool {
        serde_json::from_str::<PersistentNeed>(annotation)
            .is_ok_and(|record| record.boot_id == self.boot_id && self.evidence.is_subset(&record.reasons))
    }

    /// Describes the result for `node`.
    pub fn describe(&self, node: &NodeName) -> String {
        match &self.need {
            RebootRequirement::Needed(reasons) if self.is_persistent => {
                format!("{node} still needs a reboot after its last one: {}", reasons.join("; "))
            }
            RebootRequirement::Needed(reasons) => format!("{node} needs a reboot: {}", reasons.join("; ")),
            RebootRequirement::NotNeeded => format!("{node} needs no reboot"),
            RebootRequirement::Unknown(reason) => format!("unknown whether {node} needs a reboot: {reason}"),
        }
    }
}
