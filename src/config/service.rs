//! Settings for rebooting, replacing and upgrading nodes, and for controlling their power.
//!
//! Covers the `drain`, `reboot`, `replace`, `move`, `upgrade`, `around`, `command.NAME` and `bmc.NODE` tables under
//! `[cluster.X]`.

use super::file::{ClusterConfig, Span};
use crate::backend::Bmc;
use crate::backend::power::{IpmiOptions, PasswordSource, Protocol, RedfishOptions};
use crate::engine::service::{ReplaceOptions, ServiceOptions};
use crate::engine::setup::health_options::HealthOptions;
use crate::engine::{CommandSpec, RebootMethod};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// How a node is rebooted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RebootExecutor {
    /// Runs `systemctl reboot` over SSH.
    #[default]
    Ssh,
    Command,
    Manual,
}

/// Drain settings (`[cluster.X.drain]`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DrainConfig {
    /// The default of `--surge`.
    pub surge: bool,
    /// The reasons for findings that are accepted in every run, by the name that `--accept` takes.
    pub accept: crate::domain::cluster::kept_answers::ConfiguredAnswers,
}

/// Reboot settings (`[cluster.X.reboot]`).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RebootConfig {
    pub executor: RebootExecutor,
    /// The program and arguments for the `command` executor.
    pub command: Vec<String>,
    pub command_timeout: Span,
    /// A command to run on the host over SSH before the reboot. Skipped if empty.
    pub patch: Vec<String>,
    pub patch_timeout: Span,
    /// Whether to test the pod network from hosts before and after the reboot.
    pub test_network: bool,
}

impl Default for RebootConfig {
    fn default() -> Self {
        Self {
            executor: RebootExecutor::default(),
            command: Vec::new(),
            command_timeout: Span(Duration::from_mins(2)),
            patch: Vec::new(),
            patch_timeout: Span(Duration::from_mins(30)),
            test_network: true,
        }
    }
}

/// Node replacement settings (`[cluster.X.replace]`).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ReplaceConfig {
    /// The command that provisions a new machine. If empty, the operator replaces it manually.
    pub command: Vec<String>,
    pub command_timeout: Span,
    /// A command that exits 0 if nothing else would be changed. Skipped if empty.
    pub check: Vec<String>,
}

impl Default for ReplaceConfig {
    fn default() -> Self {
        Self { command: Vec::new(), command_timeout: default_command_timeout(), check: Vec::new() }
    }
}

const REPLACE_CHECK_TIMEOUT: Duration = Duration::from_mins(5);

impl ReplaceConfig {
    fn options(&self) -> ReplaceOptions {
        ReplaceOptions {
            command: command_spec(&self.command, self.command_timeout),
            check: command_spec(&self.check, Span(REPLACE_CHECK_TIMEOUT)),
            manual_timeout: self.command_timeout.0,
        }
    }
}

/// Migration settings (`[cluster.X.move]`, where `X` is the old cluster).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MoveConfig {
    /// A command that exits 0 once the old cluster is decommissioned. Skipped if empty.
    pub check: Vec<String>,
    pub timeout: Span,
}

impl Default for MoveConfig {
    fn default() -> Self {
        Self { check: Vec::new(), timeout: Span(Duration::from_mins(5)) }
    }
}

/// Upgrade settings (`[cluster.X.upgrade]`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct UpgradeConfig {
    /// Flags passed to kubeadm on every upgrade, because it does not persist them.
    pub flags: Vec<String>,
    /// The path of an image archive on each host, for air-gapped clusters. If empty, images are pulled.
    pub images: String,
}

/// Hooks that run before and after a run (`[cluster.X.around]`).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HooksConfig {
    /// A command to run locally before a run changes its first node. Skipped if empty.
    pub before: Vec<String>,
    /// A command to run locally when a run ends or is aborted. Skipped if empty.
    pub after: Vec<String>,
    /// A command to run locally before each node is drained. Skipped if empty.
    pub before_node: Vec<String>,
    /// A command to run locally after each node is uncordoned. Skipped if empty.
    pub after_node: Vec<String>,
    pub timeout: Span,
}

impl Default for HooksConfig {
    fn default() -> Self {
        Self {
            before: Vec::new(),
            after: Vec::new(),
            before_node: Vec::new(),
            after_node: Vec::new(),
            timeout: Span(Duration::from_mins(5)),
        }
    }
}

/// Returns the command to run, or `None` if `argv` is empty.
fn command_spec(argv: &[String], timeout: Span) -> Option<CommandSpec> {
    (!argv.is_empty()).then(|| CommandSpec { argv: argv.to_vec(), timeout: timeout.0 })
}

/// The protocol of a baseboard management controller (BMC).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BmcKind {
    /// IPMI, through `ipmitool`.
    Ipmi,
    Redfish,
}

/// BMC connection settings for one node (`[cluster.X.bmc.NODE]`).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BmcConfig {
    pub kind: BmcKind,
    pub host: String,
    pub port: Option<u16>,
    pub user: String,
    /// A file whose first line is the password.
    pub password_file: Option<PathBuf>,
    /// A command whose first line of output is the password.
    #[serde(default)]
    pub password_command: Vec<String>,
    /// The IPMI interface: `lanplus` or `lan`.
    pub interface: Option<String>,
    /// The path of `ipmitool` (IPMI only).
    pub ipmitool: Option<PathBuf>,
    /// Whether the machine boots in legacy BIOS mode instead of UEFI (IPMI only).
    #[serde(default)]
    pub legacy_boot: bool,
    /// The CA certificate (Redfish only).
    pub ca: Option<PathBuf>,
    /// The SHA-256 fingerprint of the server certificate (Redfish only).
    pub fingerprint: Option<String>,
    pub system: Option<String>,
    /// Whether to use session authentication (Redfish only).
    #[serde(default)]
    pub session: bool,
}

impl BmcConfig {
    /// Returns the paths that must be resolved against the configuration directory.
    pub(super) fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        self.password_file.iter_mut().chain(&mut self.ca)
    }

    fn to_bmc(&self) -> Bmc {
        let protocol = match self.kind {
            BmcKind::Ipmi => Protocol::Ipmi(IpmiOptions {
                program: self.ipmitool.clone().unwrap_or_else(|| PathBuf::from("ipmitool")),
                interface: self.interface.clone().unwrap_or_else(|| "lanplus".to_owned()),
                legacy_boot: self.legacy_boot,
            }),
            BmcKind::Redfish => Protocol::Redfish(RedfishOptions {
                ca: self.ca.clone(),
                fingerprint: self.fingerprint.clone(),
                system: self.system.clone(),
                session: self.session,
            }),
        };

        let password = match &self.password_file {
            Some(path) => PasswordSource::File(path.clone()),
            None => PasswordSource::Command(self.password_command.clone()),
        };
        Bmc { host: self.host.clone(), port: self.port, user: self.user.clone(), password, protocol }
    }
}

/// A command that a roll can run for each node (`[cluster.X.command.NAME]`).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommandConfig {
    /// The program and its arguments. `{node}`, `{address}`, `{role}`, `{turn}` and `{first}` are
    /// substituted.
    pub argv: Vec<String>,
    /// A precondition that runs before the command for each node and must exit 0. Skipped if empty.
    #[serde(default)]
    pub before: Vec<String>,
    /// A command that exits 0 if running `argv` would change nothing further. Skipped if empty.
    #[serde(default)]
    pub check: Vec<String>,
    /// Whether the command reboots the node.
    #[serde(default)]
    pub reboots: bool,
    #[serde(default = "default_command_timeout")]
    pub timeout: Span,
}

fn default_command_timeout() -> Span {
    Span(Duration::from_mins(30))
}

impl ClusterConfig {
    /// Returns the hook that `select` picks from each named command, omitting empty ones.
    fn command_hooks(&self, select: fn(&CommandConfig) -> &Vec<String>) -> BTreeMap<String, Vec<String>> {
        let hooks = self.command.iter().map(|(name, command)| (name.clone(), select(command).clone()));
        hooks.filter(|(_, argv)| !argv.is_empty()).collect()
    }

    /// Collects the reboot, replace, upgrade, hook and BMC settings into `ServiceOptions`.
    pub fn service_options(&self) -> ServiceOptions {
        let reboot = &self.reboot;
        let executor = match reboot.executor {
            RebootExecutor::Ssh => RebootMethod::Ssh,
            RebootExecutor::Command => RebootMethod::Command(reboot.command.clone()),
            RebootExecutor::Manual => RebootMethod::Manual,
        };

        let to_spec =
            |command: &CommandConfig| CommandSpec { argv: command.argv.clone(), timeout: command.timeout.0 };
        ServiceOptions {
            reboot_method: executor,
            hosts: self.hosts.host_access(&self.maintenance_namespace),
            command_timeout: reboot.command_timeout.0,
            patch: command_spec(&reboot.patch, reboot.patch_timeout),
            tests_network: reboot.test_network,
            surges: self.drain.surge,
            kept_answers: self.drain.accept.clone(),
            commands: self.command.iter().map(|(name, command)| (name.clone(), to_spec(command))).collect(),
            rebooting_commands: self
                .command
                .iter()
                .filter(|(_, command)| command.reboots)
                .map(|(name, _)| name.clone())
                .collect(),
            guards: self.command_hooks(|command| &command.before),
            checks: self.command_hooks(|command| &command.check),
            bmc: self.bmc.iter().map(|(node, bmc)| (node.clone(), bmc.to_bmc())).collect(),
            replace: self.replace.options(),
            move_check: command_spec(&self.migration.check, self.migration.timeout),
            before: command_spec(&self.around.before, self.around.timeout),
            after: command_spec(&self.around.after, self.around.timeout),
            health: HealthOptions {
                // These also depend on the top level of the configuration.
                checks: Vec::new(),
                monitoring: self.monitoring.0.clone(),
                before_node: command_spec(&self.around.before_node, self.around.timeout),
                after_node: command_spec(&self.around.after_node, self.around.timeout),
            },
            kubeadm_flags: self.upgrade.flags.clone(),
            images: (!self.upgrade.images.is_empty()).then(|| self.upgrade.images.clone()),
            ..ServiceOptions::default()
        }
    }
}
