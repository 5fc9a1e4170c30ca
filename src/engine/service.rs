//! Options for servicing nodes: the reboot method, user-defined commands and BMC access.

use crate::backend::power::Bmc;
use crate::domain::ids::NodeName;
use crate::domain::secret::scrub;
use crate::domain::shell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// How a node is rebooted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RebootMethod {
    /// `systemctl reboot` over SSH.
    #[default]
    Ssh,
    /// A local program, with `{node}` and `{address}` substituted in its arguments.
    Command(Vec<String>),
    /// The user reboots the node manually. The reboot is verified as with the other methods.
    Manual,
}

/// A user-defined command that runs on a host or on the local machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Patch {
    pub argv: Vec<String>,
    pub limit: Duration,
}

/// Options for servicing nodes. Contains no secrets, since passwords are read at the point of use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceOptions {
    pub executor: RebootMethod,
    /// Timeout for the reboot command.
    pub command_limit: Duration,
    /// The pitstop command line, with the flags needed to find the same configuration and contexts.
    pub program: Vec<String>,
    /// The command to run on the host before its reboot, if any.
    pub patch: Option<Patch>,
    /// Commands that a roll can run instead of a reboot, by name.
    pub commands: BTreeMap<String, Patch>,
    /// Programs that must exit 0 before a command runs for a node, by command name.
    pub guards: BTreeMap<String, Vec<String>>,
    /// Programs that must exit 0 after a command has run for a node, by command name.
    pub checks: BTreeMap<String, Vec<String>>,
    pub bmc: BTreeMap<NodeName, Bmc>,
    pub replace: Replace,
    /// The local hook that runs before any node is changed.
    pub before: Option<Patch>,
    /// The local hook that runs after the nodes are back.
    pub after: Option<Patch>,
    /// Flags for `kubeadm upgrade`.
    pub kubeadm_flags: Vec<String>,
    /// Path of an archive of the upgrade images that exists on every host. If `None`, the images are pulled.
    pub images: Option<String>,
}

/// How a replacement for a lost machine is provisioned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replace {
    /// The command that provisions the machine. If `None`, the user provisions it manually.
    pub command: Option<Patch>,
    /// An optional command that exits 0 if the provisioner would change nothing else.
    pub check: Option<Patch>,
    /// Additional time allowed for manual provisioning.
    pub by_hand: Duration,
}

impl Default for Replace {
    fn default() -> Self {
        Self { command: None, check: None, by_hand: Duration::from_mins(30) }
    }
}

impl Default for ServiceOptions {
    fn default() -> Self {
        Self {
            executor: RebootMethod::default(),
            command_limit: Duration::from_mins(2),
            program: vec!["pitstop".to_owned()],
            patch: None,
            commands: BTreeMap::new(),
            guards: BTreeMap::new(),
            checks: BTreeMap::new(),
            bmc: BTreeMap::new(),
            replace: Replace::default(),
            before: None,
            after: None,
            kubeadm_flags: Vec::new(),
            images: None,
        }
    }
}

impl RebootMethod {
    /// Returns the equivalent command line for a user to run.
    pub fn words(&self, node: &NodeName, address: Option<&str>) -> String {
        match self {
            Self::Ssh => crate::cmd!("ssh {} sudo -n /usr/bin/systemctl reboot", node),
            Self::Command(argv) => typed(argv, node, address),
            Self::Manual => format!("# reboot {node} by hand, at its console or at its provider"),
        }
    }
}

/// Returns an error message if the program in `argv` cannot be found locally. Called before any node is changed.
pub fn missing(argv: &[String]) -> Option<String> {
    let program = argv.first()?;
    let is_there = if program.contains('/') {
        Path::new(program).is_file()
    } else {
        let path = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&path).any(|dir| dir.join(program).is_file())
    };
    (!is_there).then(|| format!("the program {program} is not on this machine, or not on PATH"))
}

/// Formats `argv` as a shell command line, with placeholders substituted and secrets redacted.
pub fn typed(argv: &[String], node: &NodeName, address: Option<&str>) -> String {
    let fill = |word: &String| {
        let word = word.replace("{node}", node.as_str());
        address.map_or_else(|| word.clone(), |address| word.replace("{address}", address))
    };
    scrub(&shell::line(argv.iter().map(fill)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_is_not_there_is_noticed_beforehand() {
        let missing = |program: &str| missing(&[program.to_owned(), "{node}".to_owned()]);
        assert_eq!(missing("sh"), None);
        assert_eq!(missing("/bin/sh"), None);
        assert!(missing("no-such-program").is_some_and(|why| why.contains("no-such-program is not on")));
        assert!(missing("/no/such").is_some());
    }
}
