//! Access to node hosts: identity checks, commands, reboots, file transfer and tunnels.
//!
//! The operations on [`Hosts`] are argument lists, quoted for a POSIX shell. They run over either transport:
//! SSH (`ssh`) or a privileged pod on the node (`pod`).

mod act;
mod exec;
mod inspect;
mod pod;
mod quote;
mod ssh;
mod transport;

pub use act::archive::ArchiveContents;
pub use act::output::PolledOutput;
pub use act::patch::{PatchLaunch, PatchProcess, PatchStatus, patch_directory};
pub use act::reboot::RebootResponse;
pub use act::storage::BACKUP_DIRECTORY;
pub use act::unit::{Unit, unit_name};
pub use inspect::privilege::SudoVerdict;
pub use pod::HostPods;
pub use ssh::ssh_config::OpenSsh;
pub(crate) use ssh::ssh_config::is_host_name;
pub use transport::{Hosts, Via};

use super::dial::{joined, split_port};
use pitstop_domain::NodeName;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The SSH settings from pitstop's configuration.
///
/// Unset options fall back to the user's OpenSSH configuration, then to OpenSSH's defaults.
#[derive(Debug, Clone)]
pub struct SshOptions {
    /// The SSH user for nodes. Defaults to the user that `ssh` would choose, then to the local user.
    ///
    /// A jump host without a user in `jump` uses the user that `ssh` would choose, or this one if `ssh` is
    /// not consulted.
    pub user: Option<String>,
    /// The port for addresses that do not specify one. Defaults to the port that `ssh` would use, then to 22.
    pub port: Option<u16>,
    /// Private key files. If empty, defaults to the files that `ssh` would use, then to whichever of
    /// `id_ed25519`, `id_ecdsa` and `id_rsa` exist in `~/.ssh`.
    pub identity_files: Vec<PathBuf>,
    /// User certificates. The certificate next to each key (`KEY-cert.pub`) is found automatically.
    pub certificates: Vec<PathBuf>,
    /// Known hosts files. If empty, defaults to the files that `ssh` would use, then to `~/.ssh/known_hosts`,
    /// `~/.ssh/known_hosts2` and their counterparts in `/etc/ssh`.
    pub known_hosts: Vec<PathBuf>,
    /// The file that stores host keys accepted by the user, read in addition to `known_hosts`. If `None`, no
    /// keys are stored.
    pub accepted_keys_file: Option<PathBuf>,
    /// Whether to authenticate with the SSH agent.
    pub use_agent: bool,
    /// The agent's socket. Defaults to the socket that `ssh` would use, then to `$SSH_AUTH_SOCK`.
    pub agent_socket: Option<PathBuf>,
    /// The jump hosts (`[user@]host[:port]`) for every node, outermost first. An empty list disables jump
    /// hosts, and `None` defers to the OpenSSH configuration.
    pub jump_hosts: Option<Vec<String>>,
    /// The `ssh` program that resolves the user's OpenSSH configuration. If `None`, that configuration is
    /// ignored.
    pub openssh: Option<OpenSsh>,
    /// Whether to check automatically if a host needs a reboot when it first responds.
    pub auto_check_reboot: bool,
    /// The timeout for a host to accept a connection, not including authentication. Defaults to the timeout
    /// that `ssh` would use, then to 10 seconds.
    pub connect_timeout: Option<Duration>,
    /// Address overrides (`host` or `host:port`) by node. Other nodes are reached by their name or the
    /// addresses in their status.
    pub addresses: BTreeMap<NodeName, String>,
}

impl Default for SshOptions {
    fn default() -> Self {
        Self {
            user: None,
            port: None,
            identity_files: Vec::new(),
            certificates: Vec::new(),
            known_hosts: Vec::new(),
            accepted_keys_file: None,
            use_agent: true,
            agent_socket: None,
            jump_hosts: None,
            openssh: None,
            auto_check_reboot: false,
            connect_timeout: None,
            addresses: BTreeMap::new(),
        }
    }
}

/// The output and exit status of a remote command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandOutput {
    /// Unsanitized standard output, truncated to 1 MiB.
    pub stdout: String,
    /// Unsanitized standard error, truncated to 1 MiB.
    pub stderr: String,
    /// The exit status, or `None` if the command was killed by a signal or the connection was lost first.
    pub status: Option<u32>,
    /// The name of the signal that killed the command, if any.
    pub signal: Option<String>,
}

/// A node or jump host, and the address at which the transport reaches it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HostTarget {
    node: NodeName,
    host: String,
    /// The port, or 0 if it is not resolved yet.
    port: u16,
    /// Other names that may reach the host: the node's name and its remaining addresses.
    alternatives: Vec<String>,
    /// The node's machine ID, used to verify a host that was reached by node name.
    machine_id: String,
}

impl HostTarget {
    fn new(node: NodeName, host: String, port: u16) -> Self {
        Self { node, host, port, alternatives: Vec::new(), machine_id: String::new() }
    }

    /// Formats the target as `host:port`, with brackets around an IPv6 host. An unresolved port (0) is
    /// omitted.
    fn address(&self) -> String {
        if self.port == 0 { self.host.clone() } else { joined(&self.host, self.port) }
    }

    fn label(&self) -> String {
        format!("{} ({})", self.node, self.address())
    }
}

/// Splits `host`, `host:port`, `[v6]`, `[v6]:port` or a bare IPv6 address into host and port.
pub(crate) fn split_address(address: &str, default_port: u16) -> (String, u16) {
    let (host, port) = split_port(address);
    (host.to_owned(), port.unwrap_or(default_port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_host_and_port() {
        let split = |text| split_address(text, 22);
        assert_eq!(split("10.0.0.1"), ("10.0.0.1".into(), 22));
        assert_eq!(split("cp-1.lab:2222"), ("cp-1.lab".into(), 2222));
        assert_eq!(split("fe80::1"), ("fe80::1".into(), 22));
        assert_eq!(split("[fe80::1]"), ("fe80::1".into(), 22));
        assert_eq!(split("[fe80::1]:2222"), ("fe80::1".into(), 2222));
    }
}
