//! The interface between host operations and the ways of reaching a host.

use super::pod::HostPods;
use super::ssh::SshClient;
use super::{HostTarget, SshOptions};
use crate::{Cluster, Dialer, Error, Result, Stream};
use bytes::Bytes;
use futures::Sink;
use futures::future::BoxFuture;
use pitstop_domain::{NodeName, NodeRow, SshPrompt, UnknownHost};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;
use std::pin::Pin;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// How hosts are reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Via {
    /// Log in over SSH
    #[default]
    Ssh,
    /// Run a short-lived privileged pod on the node
    Pod,
}

/// A chunk of a command's output.
pub(super) enum OutputChunk {
    Stdout(Bytes),
    Stderr(Bytes),
}

/// How a command ended. No field is set if the connection was lost first.
#[derive(Debug, Clone, Default)]
pub(super) struct CommandEnd {
    pub(super) status: Option<u32>,
    pub(super) signal: Option<String>,
    /// Whether the server refused to run the command.
    pub(super) refused: bool,
}

impl CommandEnd {
    /// Container runtimes report a signal as 128 plus its number, and so does a shell that waits for the
    /// command, as dash does even for its last one. These are the signals that a shutdown sends.
    pub(super) fn from_status(status: u32) -> Self {
        let signal = match status {
            129 => "HUP",
            137 => "KILL",
            143 => "TERM",
            _ => return Self { status: Some(status), ..Self::default() },
        };
        Self { signal: Some(signal.to_owned()), ..Self::default() }
    }
}

/// A command that is running on a host.
pub(super) trait RunningCommand: Send {
    /// Returns the next chunk, or `None` once the command has ended or the connection is lost.
    fn next(&mut self) -> BoxFuture<'_, Option<OutputChunk>>;

    /// Returns how the command ended, once `next` has returned `None`.
    fn end(&self) -> &CommandEnd;
}

/// The result of starting a command.
pub(super) type Started = Result<Box<dyn RunningCommand>>;

/// The standard input of a command. It cannot be closed.
pub(super) type Input = Pin<Box<dyn Sink<Vec<u8>, Error = ()> + Send>>;

/// The result of starting a command that reads input.
pub(super) type StartedWithInput = Result<(Box<dyn RunningCommand>, Input)>;

/// A way to run commands on hosts and to connect to their ports.
pub(super) trait HostTransport: Sync {
    /// Returns where the node's host is reached.
    fn target(&self, node: &NodeRow) -> HostTarget;

    /// Starts a shell command line with no input. The line is sent at most once.
    ///
    /// `before_send` is awaited once the host is connected. Nothing has run if that or the connection fails.
    fn start<'a>(
        &'a self,
        target: &'a HostTarget,
        line: String,
        before_send: BoxFuture<'a, Result<()>>,
    ) -> BoxFuture<'a, Started>;

    /// Starts one of many short command lines, which may share a session.
    fn start_short<'a>(&'a self, target: &'a HostTarget, line: String) -> BoxFuture<'a, Started> {
        self.start(target, line, Box::pin(async { Ok(()) }))
    }

    /// Starts a command line with a large output, without delaying other commands.
    fn start_transfer<'a>(&'a self, target: &'a HostTarget, line: String) -> BoxFuture<'a, Started> {
        self.start(target, line, Box::pin(async { Ok(()) }))
    }

    /// Starts a command line with a large input. Send none before the command has produced output.
    fn start_with_input<'a>(
        &'a self,
        target: &'a HostTarget,
        line: String,
    ) -> BoxFuture<'a, StartedWithInput>;

    /// Opens a stream to `address` as seen from the node's host.
    fn tunnel<'a>(&'a self, node: &'a NodeRow, address: &'a str) -> BoxFuture<'a, Result<Stream>>;
}

/// A client for the hosts of a cluster's nodes. Clones share their connections.
#[derive(Clone)]
pub struct Hosts(Transport);

#[derive(Clone)]
enum Transport {
    Ssh(SshClient),
    /// Keeps the SSH client, if one is configured, for resuming a run that was started over SSH.
    Pod(HostPods, Option<SshClient>),
}

impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Hosts").field(&if self.pods().is_some() { Via::Pod } else { Via::Ssh }).finish()
    }
}

impl Hosts {
    /// Creates a client that uses SSH.
    pub fn new(options: SshOptions, dialer: Dialer) -> Self {
        Self(Transport::Ssh(SshClient::new(options, dialer)))
    }

    /// Returns the client to use instead of `current` for the transport `via`, or `None` if that is SSH and
    /// it is disabled.
    pub fn switch(current: Option<Self>, via: Via, cluster: &Cluster) -> Option<Self> {
        let ssh = current.and_then(|hosts| match hosts.0 {
            Transport::Ssh(ssh) => Some(ssh),
            Transport::Pod(_, ssh) => ssh,
        });
        match via {
            Via::Ssh => ssh.map(Transport::Ssh).map(Self),
            Via::Pod => Some(Self(Transport::Pod(HostPods::new(cluster.clone()), ssh))),
        }
    }

    /// Returns the pods that commands run in, or `None` if the client uses SSH.
    pub fn pods(&self) -> Option<&HostPods> {
        match &self.0 {
            Transport::Ssh(_) => None,
            Transport::Pod(pods, _) => Some(pods),
        }
    }

    pub(super) fn ssh(&self) -> Option<&SshClient> {
        match &self.0 {
            Transport::Ssh(ssh) => Some(ssh),
            Transport::Pod(..) => None,
        }
    }

    /// Makes the next SSH command for `node` open a new connection.
    pub fn forget_connection(&self, node: &pitstop_domain::NodeName) {
        if let Some(ssh) = self.ssh() {
            ssh.forget_connection(node);
        }
    }

    pub(super) fn transport(&self) -> &dyn HostTransport {
        match &self.0 {
            Transport::Ssh(ssh) => ssh,
            Transport::Pod(pods, _) => pods,
        }
    }

    pub(super) fn target(&self, node: &NodeRow) -> HostTarget {
        self.transport().target(node)
    }

    /// Opens a stream to `address` (such as `127.0.0.1:2379`) that is forwarded through the node's host.
    pub async fn tunnel(&self, node: &NodeRow, address: &str) -> Result<Stream> {
        self.transport().tunnel(node, address).await
    }

    fn require_ssh(&self) -> Result<&SshClient> {
        self.ssh().ok_or_else(|| Error::local("use SSH", "", "hosts are reached through pods"))
    }

    /// Returns whether hosts are checked automatically for a pending reboot.
    pub fn auto_check_reboot(&self) -> bool {
        self.ssh().is_some_and(|ssh| ssh.inner.options.auto_check_reboot)
    }

    /// Records that a host was queried only for display, so that its SSH connection can be closed early.
    pub fn mark_displayed(&self, node: &NodeName) {
        if let Some(ssh) = self.ssh() {
            ssh.mark_displayed(node);
        }
    }

    /// Subscribes to the list of pending SSH prompts.
    pub fn watch_prompts(&self) -> watch::Receiver<Vec<SshPrompt>> {
        self.ssh().map_or_else(|| watch::channel(Vec::new()).1, SshClient::watch_prompts)
    }

    /// Decrypts an SSH key file and keeps the key in memory until the process exits.
    pub async fn unlock(&self, path: &Path, passphrase: Zeroizing<String>) -> Result<()> {
        self.require_ssh()?.unlock(path, passphrase).await
    }

    /// Records the SSH host key from a pending prompt.
    pub fn trust(&self, host: &UnknownHost) -> Result<()> {
        self.require_ssh()?.trust(host)
    }

    /// Returns the `ssh` command and arguments that open a shell on the node's host.
    pub fn ssh_command(&self, node: &NodeRow) -> Result<Vec<String>> {
        self.require_ssh()?.ssh_command(node)
    }

    /// Returns a reason to believe that the node's machine is running although it could not be reached.
    pub async fn evidence_of_running(&self, node: &NodeRow, failure: &Error) -> Option<&'static str> {
        match self.ssh() {
            Some(ssh) => ssh.evidence_of_running(node, failure).await,
            None => Some("a pod cannot reach a host whose kubelet is down"),
        }
    }
}
