//! SSH access to node hosts: identity checks, commands, reboots, file transfer and tunnels.
//!
//! One connection per host is cached and shared. A connection is only established if the host key is in a known hosts
//! file. Commands are passed as argument lists and quoted for the remote shell.

mod archive;
mod auth;
mod boot_config;
mod boot_space;
mod disk;
mod dpkg;
mod exec;
mod expiry;
mod facts;
mod idle;
mod inhibitors;
mod keys;
mod known_hosts;
mod known_hosts_command;
mod kubelet_log;
mod login;
mod output;
mod packages;
mod patch;
mod presence;
mod privilege;
mod prompts;
mod proxy_command;
mod quote;
mod readiness;
mod reboot;
mod reboot_required;
mod revoked;
mod route;
mod session;
mod software;
mod ssh_config;
mod tar;
mod tokens;
mod trust;
mod unit;

pub use archive::ArchiveContents;
pub use output::PolledOutput;
pub use patch::{PatchLaunch, PatchProcess, PatchStatus, patch_directory};
pub use privilege::SudoVerdict;
pub use reboot::RebootResponse;
pub use ssh_config::OpenSsh;
pub(crate) use ssh_config::is_host_name;
pub use unit::{Unit, unit_name};

use super::dial::{joined, split_port};
use crate::{Dialer, Error, Result, Stream};
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use pitstop_domain::{FailureKind, NodeName, NodeRow, SshPrompt};
use route::HostRoute;
use session::HostSession;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a connection attempt may be pending before the next route is tried in parallel.
const CONNECT_ATTEMPT_DELAY: Duration = Duration::from_secs(1);

/// The SSH settings from pitstop's configuration.
///
/// Unset options fall back to the user's OpenSSH configuration, then to OpenSSH's defaults.
#[derive(Debug, Clone)]
pub struct SshOptions {
    /// The SSH user for nodes. Defaults to the user that `ssh` would choose, then to the local user.
    ///
    /// A jump host without a user in `jump` uses the user that `ssh` would choose, or this one if `ssh` is not
    /// consulted.
    pub user: Option<String>,
    /// The port for addresses that do not specify one. Defaults to the port that `ssh` would use, then to 22.
    pub port: Option<u16>,
    /// Private key files. If empty, defaults to the files that `ssh` would use, then to whichever of `id_ed25519`,
    /// `id_ecdsa` and `id_rsa` exist in `~/.ssh`.
    pub identity_files: Vec<PathBuf>,
    /// User certificates. The certificate next to each key (`KEY-cert.pub`) is found automatically.
    pub certificates: Vec<PathBuf>,
    /// Known hosts files. If empty, defaults to the files that `ssh` would use, then to `~/.ssh/known_hosts`,
    /// `~/.ssh/known_hosts2` and their counterparts in `/etc/ssh`.
    pub known_hosts: Vec<PathBuf>,
    /// The file that stores host keys accepted by the user, read in addition to `known_hosts`. If `None`, no keys are
    /// stored.
    pub accepted_keys_file: Option<PathBuf>,
    /// Whether to authenticate with the SSH agent.
    pub use_agent: bool,
    /// The agent's socket. Defaults to the socket that `ssh` would use, then to `$SSH_AUTH_SOCK`.
    pub agent_socket: Option<PathBuf>,
    /// The jump hosts (`[user@]host[:port]`) for every node, outermost first. An empty list disables jump hosts, and
    /// `None` defers to the OpenSSH configuration.
    pub jump_hosts: Option<Vec<String>>,
    /// The `ssh` program that resolves the user's OpenSSH configuration. If `None`, that configuration is ignored.
    pub openssh: Option<OpenSsh>,
    /// Whether to check automatically if a host needs a reboot when it first responds.
    pub auto_check_reboot: bool,
    /// The timeout for a host to accept a connection, not including authentication. Defaults to the timeout that `ssh`
    /// would use, then to 10 seconds.
    pub connect_timeout: Option<Duration>,
    /// Address overrides (`host` or `host:port`) by node. Other nodes are reached by their name or the addresses in
    /// their status.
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

/// An SSH client for the hosts of a cluster's nodes. Clones share their connections.
#[derive(Clone)]
pub struct Hosts {
    inner: Arc<HostsInner>,
}

struct HostsInner {
    options: SshOptions,
    dialer: Dialer,
    /// Cached sessions, keyed by node name or jump host chain.
    slots: Mutex<BTreeMap<String, SessionSlot>>,
    /// Nodes whose hosts were contacted only for display, most recent last.
    displayed: Mutex<VecDeque<NodeName>>,
    prompts: prompts::PromptState,
    /// The address of the last successful login for each node.
    last_addresses: Mutex<BTreeMap<NodeName, String>>,
}

type SessionSlot = Arc<tokio::sync::Mutex<Option<Arc<HostSession>>>>;

impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosts").field("user", &self.inner.options.user).finish_non_exhaustive()
    }
}

/// The SSH endpoint of a node or jump host.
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

    /// Formats the target as `host:port`, with brackets around an IPv6 host. An unresolved port (0) is omitted.
    fn address(&self) -> String {
        if self.port == 0 { self.host.clone() } else { joined(&self.host, self.port) }
    }

    fn label(&self) -> String {
        format!("{} ({})", self.node, self.address())
    }
}

impl Hosts {
    pub fn new(options: SshOptions, dialer: Dialer) -> Self {
        Self {
            inner: Arc::new(HostsInner {
                options,
                dialer,
                slots: Mutex::default(),
                displayed: Mutex::default(),
                prompts: prompts::PromptState::default(),
                last_addresses: Mutex::default(),
            }),
        }
    }

    /// Opens a stream to `address` (such as `127.0.0.1:2379`) that is forwarded through the node's host.
    pub async fn tunnel(&self, node: &NodeRow, address: &str) -> Result<Stream> {
        let target = self.target(node);
        let (host, port) = split_address(address, 0);
        let (session, is_new) = self.session(&target).await?;
        match session.tunnel(&target, &host, port).await {
            // Reconnect only if a cached session is stale. If the host responded, `address` itself is unreachable.
            Err(error) if !is_new && (session.is_closed() || error.kind == FailureKind::Timeout) => {
                self.discard_session(&target, &session).await;
                self.session(&target).await?.0.tunnel(&target, &host, port).await
            }
            result => result,
        }
        .map_err(|error| error.because(format!("forwarding to {address}")))
    }

    /// Returns whether hosts are checked automatically for a pending reboot.
    pub fn auto_check_reboot(&self) -> bool {
        self.inner.options.auto_check_reboot
    }

    fn target(&self, node: &NodeRow) -> HostTarget {
        if let Some(address) = self.inner.options.addresses.get(&node.name) {
            let (host, port) = split_address(address, 0);
            return HostTarget::new(node.name.clone(), host, port);
        }
        let mut alternatives = vec![node.name.to_string()];
        for address in &node.addresses {
            if !alternatives.contains(address)
                && Some(address) != node.address.as_ref()
                && is_host_name(address)
            {
                alternatives.push(address.clone());
            }
        }
        let (host, port) = split_address(&node.address.clone().unwrap_or_else(|| alternatives.remove(0)), 0);
        HostTarget { node: node.name.clone(), host, port, alternatives, machine_id: node.machine_id.clone() }
    }

    /// Returns the session for a host, connecting if necessary, and whether it was newly opened.
    async fn session(&self, target: &HostTarget) -> Result<(Arc<HostSession>, bool)> {
        let slot = self.slot(target.node.as_str());
        let mut slot = slot.lock().await;
        let cache_key = target.address();
        if let Some(session) = reusable_session(slot.as_ref(), &cache_key) {
            return Ok((session, false));
        }
        *slot = None;
        // Boxed because the handshake dominates the size of every future in this module.
        let session = Box::pin(self.connect(target, &cache_key)).await?;
        *slot = Some(Arc::clone(&session));
        self.close_when_idle(target.node.to_string(), &session);
        self.inner.prompts.remove_where(
            |prompt| matches!(prompt, SshPrompt::HostKey(host) if host.node.as_ref() == Some(&target.node)),
        );
        Ok((session, true))
    }

    /// Connects over the first route that succeeds. Attempts overlap, so a slow route does not delay the others.
    async fn connect(&self, target: &HostTarget, cache_key: &str) -> Result<Arc<HostSession>> {
        let routes = route::resolve_all(&self.inner.options, target).await?;
        let (mut remaining, mut attempts, mut failures) =
            (routes.iter(), FuturesUnordered::new(), Vec::new());
        loop {
            attempts
                .extend(remaining.next().map(|route| async move { (route, self.dial_route(route).await) }));
            let dialed = tokio::select! {
                Some(dialed) = attempts.next() => dialed,
                () = tokio::time::sleep(CONNECT_ATTEMPT_DELAY), if remaining.len() > 0 => continue,
                else => {
                    // Prefer the error from the last working address: while the host is down, anything that responds at
                    // another of its addresses is a different machine.
                    let last_address = self.inner.last_addresses.lock().get(&target.node).cloned();
                    let is_last_address = |(route, _): &(&HostRoute, Error)| Some(route.host.target.address()) == last_address;
                    if let Some(index) = failures.iter().position(is_last_address) {
                        failures = vec![failures.swap_remove(index)];
                    }
                    return Err(route::select_error(failures, &self.inner.prompts, target));
                }
            };
            let (route, dialed) = dialed;
            let opened = async {
                let (via, stream) = dialed?;
                let (hop, prompts) = (&route.host, &self.inner.prompts);
                let session =
                    Arc::new(HostSession::open(hop, cache_key.to_owned(), via, stream, prompts).await?);
                // A host that was reached by node name must have the node's machine ID.
                if route.is_by_name && !target.machine_id.is_empty() {
                    exec::verify_machine_id(&session, &hop.target, &target.machine_id).await?;
                }
                Ok(session)
            };
            match opened.await {
                Ok(session) => {
                    self.inner.last_addresses.lock().insert(target.node.clone(), route.host.target.address());
                    return Ok(session);
                }
                Err(error) => failures.push((route, error)),
            }
        }
    }

    /// Opens a stream to the host through the route's jump hosts, and returns it with the innermost jump session.
    ///
    /// Jump host sessions are cached and shared by all nodes behind them.
    async fn dial_route(&self, route: &HostRoute) -> Result<(Option<Arc<HostSession>>, Stream)> {
        let HostsInner { dialer, prompts, .. } = &*self.inner;
        let (mut via, mut name) = (None, String::from("jump"));
        for hop in &route.jumps {
            name.push_str(&format!(" {}@{}", hop.user, hop.target.address()));
            let slot = self.slot(&name);
            let mut slot = slot.lock().await;
            if let Some(session) = reusable_session(slot.as_ref(), &name) {
                via = Some(session);
                continue;
            }
            let opened = async {
                let stream = session::dial(hop, via.as_ref(), dialer).await?;
                HostSession::open(hop, name.clone(), via.take(), stream, prompts).await
            };
            // A jump host failure indicates nothing about the state of the node behind it.
            let session = Arc::new(opened.await.map_err(|error| error.with_login_problem(None))?);
            *slot = Some(Arc::clone(&session));
            via = Some(session);
        }
        let stream = session::dial(&route.host, via.as_ref(), dialer).await?;
        Ok((via, stream))
    }

    async fn cached_session(&self, target: &HostTarget) -> Option<Arc<HostSession>> {
        self.slot(target.node.as_str()).lock().await.clone()
    }

    /// Removes `session` from the cache so that it is not reused.
    async fn discard_session(&self, target: &HostTarget, session: &Arc<HostSession>) {
        let slot = self.slot(target.node.as_str());
        let mut slot = slot.lock().await;
        if slot.as_ref().is_some_and(|cached| Arc::ptr_eq(cached, session)) {
            *slot = None;
        }
    }

    fn slot(&self, name: &str) -> SessionSlot {
        let mut slots = self.inner.slots.lock();
        Arc::clone(slots.entry(name.to_owned()).or_default())
    }
}

/// Returns the cached session if it is still open and was opened for `cache_key`, and marks it as used.
fn reusable_session(slot: Option<&Arc<HostSession>>, cache_key: &str) -> Option<Arc<HostSession>> {
    let session = slot.filter(|session| !session.is_closed() && session.cache_key == cache_key)?;
    session.used.store(true, Ordering::Relaxed);
    Some(Arc::clone(session))
}

/// Splits `host`, `host:port`, `[v6]`, `[v6]:port` or a bare IPv6 address into host and port.
pub(super) fn split_address(address: &str, default_port: u16) -> (String, u16) {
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
