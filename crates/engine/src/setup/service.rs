//! Options for servicing nodes: the reboot method, user-defined commands and BMC access.

use super::health_options::HealthOptions;
use super::hosts::HostAccess;
use pitstop_backend::{Bmc, local};
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::shell::{self, Mistake, placeholder};
use pitstop_domain::base::text::prefixed;
use pitstop_domain::cluster::kept_answers::ConfiguredAnswers;
use pitstop_domain::{Failure, Gate, GateId, NodeName, Offender, Stamp, cmd};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

/// How a node is rebooted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RebootMethod {
    /// `systemctl reboot` on the host, over SSH or through a host pod.
    #[default]
    Ssh,
    /// A local program, with `{node}` and `{address}` substituted in its arguments.
    Command(Vec<String>),
    /// The user reboots the node manually. The reboot is verified as with the other methods.
    Manual,
}

/// A user-defined command that runs on a host or on the local machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandSpec {
    pub argv: Vec<String>,
    pub timeout: Duration,
}

/// Options for servicing nodes. Contains no secrets, since passwords are read at the point of use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceOptions {
    pub reboot_method: RebootMethod,
    /// After changing this, call `Backends::apply_host_access`.
    pub hosts: HostAccess,
    /// Timeout for the reboot command.
    pub command_timeout: Duration,
    /// The pitstop command line, with the flags needed to find the same configuration and contexts.
    pub program: Vec<String>,
    /// The command to run on the host before its reboot, if any.
    pub patch: Option<CommandSpec>,
    /// Whether a reboot opens connections from hosts to test the pod network.
    pub tests_network: bool,
    /// Whether a new run has `--surge` unless its command says otherwise.
    pub surges: bool,
    /// The acceptances that the configuration keeps. No run stores them, so a resume has those of its own machine.
    pub kept_answers: ConfiguredAnswers,
    /// The name of the configuration's table for this cluster, if it has one.
    pub table: Option<String>,
    /// Commands that a roll can run instead of a reboot, by name.
    pub commands: BTreeMap<String, CommandSpec>,
    /// The names of the commands that are declared to reboot their node.
    pub rebooting_commands: BTreeSet<String>,
    /// Programs that must exit 0 before a command runs for a node, by command name.
    pub guards: BTreeMap<String, Vec<String>>,
    /// Programs that must exit 0 after a command has run for a node, by command name.
    pub checks: BTreeMap<String, Vec<String>>,
    pub bmc: BTreeMap<NodeName, Bmc>,
    pub replace: ReplaceOptions,
    /// The local command that exits 0 once the old cluster of a migration is decommissioned.
    pub move_check: Option<CommandSpec>,
    /// The local hook that runs before any node is changed.
    pub before: Option<CommandSpec>,
    /// The local hook that runs after the nodes are back.
    pub after: Option<CommandSpec>,
    pub health: HealthOptions,
    /// Flags for `kubeadm upgrade`.
    pub kubeadm_flags: Vec<String>,
    /// Path of an archive of the upgrade images that exists on every host. If `None`, the images are pulled.
    pub images: Option<String>,
    /// Why a configured safeguard or command would not take effect. Each of these refuses a run that disrupts
    /// anything.
    pub defects: Vec<Failure>,
    /// Why a configured safeguard or command may not take effect. Every front end shows these.
    pub warnings: Vec<String>,
    /// The safeguards that are set only for unknown contexts.
    pub elsewhere: Vec<String>,
}

/// How a replacement for a lost machine is provisioned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplaceOptions {
    /// The command that provisions the machine. If `None`, the user provisions it manually.
    pub command: Option<CommandSpec>,
    /// An optional command that exits 0 if the provisioner would change nothing else.
    pub check: Option<CommandSpec>,
    /// Additional time allowed for manual provisioning.
    pub manual_timeout: Duration,
}

impl Default for ReplaceOptions {
    fn default() -> Self {
        Self { command: None, check: None, manual_timeout: Duration::from_mins(30) }
    }
}

impl Default for ServiceOptions {
    fn default() -> Self {
        Self {
            reboot_method: RebootMethod::default(),
            hosts: HostAccess::default(),
            command_timeout: Duration::from_mins(2),
            program: vec!["pitstop".to_owned()],
            patch: None,
            tests_network: true,
            surges: false,
            kept_answers: ConfiguredAnswers::default(),
            table: None,
            commands: BTreeMap::new(),
            rebooting_commands: BTreeSet::new(),
            guards: BTreeMap::new(),
            checks: BTreeMap::new(),
            bmc: BTreeMap::new(),
            replace: ReplaceOptions::default(),
            move_check: None,
            before: None,
            after: None,
            health: HealthOptions::default(),
            kubeadm_flags: Vec::new(),
            images: None,
            defects: Vec::new(),
            warnings: Vec::new(),
            elsewhere: Vec::new(),
        }
    }
}

impl ServiceOptions {
    /// Adds a defect for each command that cannot run as written, and a warning for each that may not.
    pub fn review_commands(&mut self) {
        let mut commands: Vec<(String, &[String])> = Vec::new();
        for (name, command) in [
            ("the patch command", &self.patch),
            ("around.before", &self.before),
            ("around.after", &self.after),
            ("around.before_node", &self.health.before_node),
            ("around.after_node", &self.health.after_node),
            ("replace.command", &self.replace.command),
            ("replace.check", &self.replace.check),
            ("move.check", &self.move_check),
        ] {
            commands.extend(command.as_ref().map(|command| (name.to_owned(), &command.argv[..])));
        }

        if let RebootMethod::Command(argv) = &self.reboot_method {
            commands.push(("reboot.command".to_owned(), argv));
        }
        for (name, command) in &self.commands {
            commands.push((format!("command.{name}.argv"), &command.argv));
        }
        for (key, by_name) in [("before", &self.guards), ("check", &self.checks)] {
            commands.extend(by_name.iter().map(|(name, argv)| (format!("command.{name}.{key}"), &argv[..])));
        }
        for check in self.health.checks.iter().filter(|check| check.bounds.is_none()) {
            commands.push((format!("health check {}", check.name), &check.args));
        }

        for (name, argv) in commands {
            match shell::find_mistake(argv) {
                Some(Mistake::Certain(why)) => {
                    self.defects.push(failure!(Denied, "{name} would not run as written").with_hint(why));
                }
                Some(Mistake::Possible(why)) => {
                    self.warnings.push(format!("{name} may not run as intended: {why}"));
                }
                None => {}
            }
        }
    }

    /// Returns a failed check that lists the defects, if there are any.
    pub fn check_defects(&self, now: Stamp) -> Option<Gate> {
        let offender = |failure: &Failure| Offender {
            hint: failure.hint.clone(),
            ..Offender::new("Configuration", "safeguards", format!("({})", failure.message))
        };
        let offenders: Vec<Offender> = self.defects.iter().map(offender).collect();
        if offenders.is_empty() { None } else { Some(GateId::Safeguards.failed(offenders, now)) }
    }
}

impl RebootMethod {
    /// Returns the equivalent command line for a user to run.
    pub fn command_line(&self, node: &NodeName, address: Option<&str>) -> String {
        match self {
            Self::Ssh => cmd!("ssh {} sudo -n /usr/bin/systemctl reboot", node),
            Self::Command(argv) => format_command_line(argv, node, address),
            Self::Manual => format!("# reboot {node} manually from its console or provider"),
        }
    }
}

/// Returns an error message if the program in `argv` cannot be found locally. Called before any node is
/// changed.
pub fn missing_program_error(argv: &[String]) -> Option<String> {
    let program = argv.first()?;
    let is_program = |path: &Path| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    let exists = if program.contains('/') {
        is_program(Path::new(program))
    } else {
        let path = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&path).any(|dir| is_program(&dir.join(program)))
    };

    if exists {
        return None;
    }
    if Path::new(program).is_file() && program.contains('/') {
        return Some(format!("command {program} is not executable"));
    }

    let advice = prefixed("; ", local::advice_for_missing(program));
    Some(format!("command {} is not on PATH or does not exist{advice}", redact(program)))
}

/// Formats `argv` as a shell command line, with placeholders substituted and secrets redacted.
pub fn format_command_line(argv: &[String], node: &NodeName, address: Option<&str>) -> String {
    let mut values = vec![("node", node.as_str())];
    values.extend(address.map(|address| ("address", address)));
    redact(&shell::join(placeholder::fill_all(argv, &values)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_missing_program() {
        let error_for = |program: &str| missing_program_error(&[program.to_owned(), "{node}".to_owned()]);
        assert_eq!(error_for("sh"), None);
        assert_eq!(error_for("/bin/sh"), None);
        assert!(
            error_for("no-such-program").is_some_and(|message| message.contains("no-such-program is not on"))
        );
        assert!(error_for("/no/such").is_some());
        assert!(error_for("/etc/passwd").is_some_and(|message| message.contains("not executable")));
    }
}
