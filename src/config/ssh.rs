//! SSH connection settings.

use crate::backend::host::{OpenSsh, SshOptions};
use crate::domain::NodeName;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// SSH connection settings (`[cluster.X.ssh]`). Unset values fall back to the user's OpenSSH configuration.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SshConfig {
    pub enabled: bool,
    pub user: Option<String>,
    pub port: Option<u16>,
    pub identity_files: Vec<PathBuf>,
    /// User certificates to use in addition to `KEY-cert.pub`.
    pub certificates: Vec<PathBuf>,
    pub known_hosts: Vec<PathBuf>,
    /// The file in which accepted host keys are recorded. Defaults to `known_hosts` in the state directory.
    pub record: Option<PathBuf>,
    pub agent: bool,
    /// Jump hosts, outermost first.
    pub jump: Option<Vec<String>>,
    /// Whether to read the user's OpenSSH configuration with `ssh -G`.
    pub use_ssh_config: bool,
    pub ssh_config: Option<PathBuf>,
    /// Whether to query hosts for a pending reboot.
    pub ask_reboot_needed: bool,
    pub connect_timeout: Option<super::Span>,
    pub addresses: BTreeMap<NodeName, String>,
}

impl Default for SshConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            user: None,
            port: None,
            identity_files: Vec::new(),
            certificates: Vec::new(),
            known_hosts: Vec::new(),
            record: None,
            agent: true,
            jump: None,
            use_ssh_config: true,
            ssh_config: None,
            ask_reboot_needed: false,
            connect_timeout: None,
            addresses: BTreeMap::new(),
        }
    }
}

impl SshConfig {
    /// Returns the paths that must be resolved against the configuration directory.
    pub(super) fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let lists = [&mut self.identity_files, &mut self.certificates, &mut self.known_hosts];
        lists.into_iter().flatten().chain(&mut self.record).chain(&mut self.ssh_config)
    }

    /// Returns the options for the SSH client, or `None` if SSH is disabled.
    pub fn options(&self, state_dir: &Path) -> Option<SshOptions> {
        let openssh = || OpenSsh { program: PathBuf::from("ssh"), config: self.ssh_config.clone() };
        self.enabled.then(|| SshOptions {
            user: self.user.clone(),
            port: self.port,
            identity_files: self.identity_files.clone(),
            certificates: self.certificates.clone(),
            known_hosts: self.known_hosts.clone(),
            accepted_keys_file: Some(self.record.clone().unwrap_or_else(|| state_dir.join("known_hosts"))),
            use_agent: self.agent,
            agent_socket: None,
            jump_hosts: self.jump.clone(),
            openssh: self.use_ssh_config.then(openssh),
            auto_check_reboot: self.ask_reboot_needed,
            connect_timeout: self.connect_timeout.map(|timeout| timeout.0),
            addresses: self.addresses.clone(),
        })
    }
}
