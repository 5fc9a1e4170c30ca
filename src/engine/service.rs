//! How nodes are serviced: who reboots them, what runs on them before, how their power is reached.

use crate::backend::power::Bmc;
use crate::domain::ids::NodeName;
use crate::domain::secret::scrub;
use crate::domain::shell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RebootMethod {
    /// `systemctl reboot` over SSH.
    #[default]
    Ssh,
    /// A program on this machine, with `{node}` and `{address}` filled in.
    Command(Vec<String>),
    /// The engineer, by hand; proven like the others.
    Manual,
}

/// What runs on a host before its reboot, or on this machine instead of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Patch {
    pub argv: Vec<String>,
    pub limit: Duration,
}

/// Choices about servicing, as plain data. Holds no secret: passwords are read where they are needed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceOptions {
    pub executor: RebootMethod,
    pub command_limit: Duration,
    /// This program, with the flags that let it find the same configuration and contexts.
    pub program: Vec<String>,
    /// What runs before; `None` = nothing.
    pub patch: Option<Patch>,
    /// Commands that a roll can run instead of a reboot, by name.
    pub commands: BTreeMap<String, Patch>,
    /// What has to end with 0 before a command runs for a node, and after it, by the command's name.
    pub guards: BTreeMap<String, Vec<String>>,
    pub checks: BTreeMap<String, Vec<String>>,
    pub bmc: BTreeMap<NodeName, Bmc>,
    pub replace: Replace,
    pub before: Option<Patch>,
    pub after: Option<Patch>,
    /// Flags for `kubeadm upgrade`.
    pub kubeadm_flags: Vec<String>,
    /// Where every host has an archive with the images of an upgrade; `None` = they are pulled.
    pub images: Option<String>,
}

/// How a new machine is made in the place of one that is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replace {
    /// Makes it; `None` = the operator does, by hand.
    pub command: Option<Patch>,
    /// Ends with 0 when the provisioner would change nothing else; `None` = that is not asked.
    pub check: Option<Patch>,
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
    /// The command that a person could type instead.
    pub fn words(&self, node: &NodeName, address: Option<&str>) -> String {
        match self {
            Self::Ssh => crate::cmd!("ssh {} sudo -n /usr/bin/systemctl reboot", node),
            Self::Command(argv) => typed(argv, node, address),
            Self::Manual => format!("# reboot {node} by hand, at its console or at its provider"),
        }
    }
}

/// Why a command of this machine cannot be started; `None` = its program is there. It is asked before a node is touched.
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
