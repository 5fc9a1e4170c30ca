//! Hosts over SSH: who they are, commands, reboot, files, tunnels.
//!
//! One connection per host is kept and shared; it is opened only to a host whose key is recorded in a file of known
//! hosts. Each command is one list of words, quoted for the host's shell.

mod archive;
mod ask;
mod auth;
mod boot_room;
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
mod last_words;
mod login;
mod need;
mod output;
mod packages;
mod patch;
mod presence;
mod privilege;
mod proxy_command;
mod quote;
mod readiness;
mod reboot;
mod returns;
mod revoked;
mod route;
mod session;
mod software;
mod ssh_config;
mod tar;
mod tokens;
mod trust;
mod unit;

pub use archive::Contents;
pub use output::PolledOutput;
pub use patch::{PatchLaunch, PatchProcess, PatchStatus, patch_directory};
pub use reboot::RebootAnswer;
pub use ssh_config::OpenSsh;
pub(crate) use ssh_config::is_host_name;
pub use unit::{Unit, unit_name};

use super::dial::{Dialer, Stream, joined, split_port};
use super::error::Error;
use crate::domain::host::HostQuestion;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use route::HostRoute;
use session::HostSession;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const HEAD_START: Duration = Duration::from_secs(1);

/// What the configuration says of SSH. What it leaves open, the operator's own SSH configuration decides ([`OpenSsh`]), then
/// OpenSSH's defaults.
#[derive(Debug, Clone)]
pub struct SshOptions {
    /// Login name of the nodes; `None` = as `ssh` would, else the local user. A jump host without a name in `jump` is logged in to
    /// as `ssh` would; where `ssh` is not asked, with this one.
    pub user: Option<String>,
    /// Port where an address names none; `None` = as `ssh` would, else 22.
    pub port: Option<u16>,
    /// Private keys; empty = as `ssh` would, else `id_ed25519`, `id_ecdsa` and `id_rsa` in `~/.ssh`, as far as they exist.
    pub identity_files: Vec<PathBuf>,
    /// User certificates; the one beside each key (`KEY-cert.pub`) is found without being named.
    pub certificates: Vec<PathBuf>,
    /// Files of known host keys; empty = as `ssh` would, else `~/.ssh/known_hosts`, `~/.ssh/known_hosts2` and their twins in
    /// `/etc/ssh`.
    pub known_hosts: Vec<PathBuf>,
    /// The file in which a key is recorded that the engineer answered for; read beside the others. `None` = none is recorded.
    pub record: Option<PathBuf>,
    pub agent: bool,
    /// The agent's socket; `None` = as `ssh` would, else `$SSH_AUTH_SOCK`.
    pub agent_socket: Option<PathBuf>,
    /// Jump hosts on the way to every node (`[user@]host[:port]`), the outermost first; empty = none; `None` = as `ssh` would.
    pub jump: Option<Vec<String>>,
    /// Whom to ask for the operator's own configuration; `None` = nobody.
    pub openssh: Option<OpenSsh>,
    /// Whether hosts are asked by themselves whether they need a reboot, when they first answer.
    pub asks_reboot_need: bool,
    /// How long a host may take to accept a connection; `None` = as `ssh` would, else 10 s. A login may take longer.
    pub connect_timeout: Option<Duration>,
    /// The one address (`host` or `host:port`) of a node; the others are found by their names and their own addresses.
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
            record: None,
            agent: true,
            agent_socket: None,
            jump: None,
            openssh: None,
            asks_reboot_need: false,
            connect_timeout: None,
            addresses: BTreeMap::new(),
        }
    }
}

/// What came of a command on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandOutput {
    /// Standard output, not cleaned; at most 1 MiB.
    pub stdout: String,
    /// Standard error, not cleaned; at most 1 MiB.
    pub stderr: String,
    /// Exit status; `None` = ended by a signal, or the connection was lost before it came.
    pub status: Option<u32>,
    pub signal: Option<String>,
}

/// The hosts of the nodes; clones share their connections.
#[derive(Clone)]
pub struct Hosts {
    inner: Arc<HostsInner>,
}

struct HostsInner {
    options: SshOptions,
    dialer: Dialer,
    slots: Mutex<BTreeMap<String, SessionSlot>>,
    /// Nodes whose hosts were only looked at, the last one at the end.
    shown: Mutex<VecDeque<NodeName>>,
    desk: ask::PendingQuestions,
    /// The address by which a login to each node's host went well last.
    led: Mutex<BTreeMap<NodeName, String>>,
}

type SessionSlot = Arc<tokio::sync::Mutex<Option<Arc<HostSession>>>>;

impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosts").field("user", &self.inner.options.user).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct HostTarget {
    node: NodeName,
    host: String,
    port: u16,
    /// What else may lead to a node's host: its name, its other addresses.
    also: Vec<String>,
    /// By which the host is known when only its name led there.
    machine_id: String,
}

impl HostTarget {
    fn new(node: NodeName, host: String, port: u16) -> Self {
        Self { node, host, port, also: Vec::new(), machine_id: String::new() }
    }

    /// `host:port`, with brackets around an IPv6 host; without the port where it is still open (0).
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
                shown: Mutex::default(),
                desk: ask::PendingQuestions::default(),
                led: Mutex::default(),
            }),
        }
    }

    /// A connection from the host to an address (`127.0.0.1:2379`), as an open stream.
    pub async fn tunnel(&self, node: &NodeRow, address: &str) -> Result<Stream, Error> {
        let target = self.target(node);
        let (host, port) = split_address(address, 0);
        let (session, is_new) = self.session(&target).await?;
        match session.tunnel(&target, &host, port).await {
            // the host answered: it is the address that cannot be reached
            Err(error) if !is_new && (session.is_lost() || error.kind == FailureKind::Timeout) => {
                self.forget(&target, &session).await;
                self.session(&target).await?.0.tunnel(&target, &host, port).await
            }
            answer => answer,
        }
        .map_err(|mut error| {
            error.causes.push(format!("through it to {}", crate::domain::text::clean(address)));
            error
        })
    }

    pub fn asks_reboot_need(&self) -> bool {
        self.inner.options.asks_reboot_need
    }

    fn target(&self, node: &NodeRow) -> HostTarget {
        if let Some(address) = self.inner.options.addresses.get(&node.name) {
            let (host, port) = split_address(address, 0);
            return HostTarget::new(node.name.clone(), host, port);
        }
        let mut also = vec![node.name.to_string()];
        for address in &node.addresses {
            if !also.contains(address) && Some(address) != node.address.as_ref() && is_host_name(address) {
                also.push(address.clone());
            }
        }
        let (host, port) = split_address(&node.address.clone().unwrap_or_else(|| also.remove(0)), 0);
        HostTarget {
            also,
            machine_id: node.machine_id.clone(),
            ..HostTarget::new(node.name.clone(), host, port)
        }
    }

    /// The connection to a host, opened when there is none; and whether it was opened now.
    async fn session(&self, target: &HostTarget) -> Result<(Arc<HostSession>, bool), Error> {
        let slot = self.slot(target.node.as_str());
        let mut slot = slot.lock().await;
        let asked = target.address();
        if let Some(session) = usable(slot.as_ref(), &asked) {
            return Ok((session, false));
        }
        *slot = None;
        // boxed: the handshake is the large part of every future here
        let session = Box::pin(self.connect(target, &asked)).await?;
        *slot = Some(Arc::clone(&session));
        self.close_when_idle(target.node.to_string(), &session);
        self.inner.desk.settle(|question| {
            matches!(question, HostQuestion::HostKey(host) if host.node.as_ref() == Some(&target.node))
        });
        Ok((session, true))
    }

    /// Opens a connection by the first way that leads to the host. One that is slow to answer does not hold up the others.
    async fn connect(&self, target: &HostTarget, asked: &str) -> Result<Arc<HostSession>, Error> {
        let ways = route::find(&self.inner.options, target).await?;
        let (mut waiting, mut begun, mut failed) = (ways.iter(), FuturesUnordered::new(), Vec::new());
        loop {
            begun.extend(waiting.next().map(|way| async move { (way, self.reach(way).await) }));
            let reached = tokio::select! {
                Some(reached) = begun.next() => reached,
                () = tokio::time::sleep(HEAD_START), if waiting.len() > 0 => continue,
                else => {
                    // while a host is away, what stands at another of its addresses is another machine
                    let led = self.inner.led.lock().get(&target.node).cloned();
                    let is_it = |(way, _): &(&HostRoute, Error)| Some(way.host.target.address()) == led;
                    if let Some(at) = failed.iter().position(is_it) {
                        failed = vec![failed.swap_remove(at)];
                    }
                    return Err(route::why(failed, &self.inner.desk, target));
                }
            };
            let (way, reached) = reached;
            let opened = match reached {
                Ok((via, stream)) => self.log_in(way, target, (via, stream), asked).await,
                Err(error) => Err(error),
            };
            match opened {
                Ok(session) => {
                    self.inner.led.lock().insert(target.node.clone(), way.host.target.address());
                    return Ok(session);
                }
                Err(error) => failed.push((way, error)),
            }
        }
    }

    async fn log_in(
        &self,
        way: &HostRoute,
        target: &HostTarget,
        (via, stream): (Option<Arc<HostSession>>, Stream),
        asked: &str,
    ) -> Result<Arc<HostSession>, Error> {
        let session = HostSession::open(&way.host, asked.to_owned(), via, stream, &self.inner.desk).await?;
        let session = Arc::new(session);
        if way.is_by_name && !target.machine_id.is_empty() {
            exec::is_machine(&session, &way.host.target, &target.machine_id).await?;
        }
        Ok(session)
    }

    /// A stream to the host, through the jump hosts on the way; their connections are kept and shared by all nodes behind them.
    async fn reach(&self, way: &HostRoute) -> Result<(Option<Arc<HostSession>>, Stream), Error> {
        let HostsInner { dialer, desk, .. } = &*self.inner;
        let (mut via, mut name) = (None, String::from("jump"));
        for hop in &way.jumps {
            name.push_str(&format!(" {}@{}", hop.user, hop.target.address()));
            let slot = self.slot(&name);
            let mut slot = slot.lock().await;
            if let Some(session) = usable(slot.as_ref(), &name) {
                via = Some(session);
                continue;
            }
            let opened = async {
                let stream = session::reach(hop, via.as_ref(), dialer).await?;
                HostSession::open(hop, name.clone(), via.take(), stream, desk).await
            };
            // what a jump host does tells nothing of the node behind it
            let session = Arc::new(opened.await.map_err(|error| error.without_login(None))?);
            *slot = Some(Arc::clone(&session));
            via = Some(session);
        }
        let stream = session::reach(&way.host, via.as_ref(), dialer).await?;
        Ok((via, stream))
    }

    async fn session_kept(&self, target: &HostTarget) -> Option<Arc<HostSession>> {
        self.slot(target.node.as_str()).lock().await.clone()
    }

    /// Does not use a connection again.
    async fn forget(&self, target: &HostTarget, session: &Arc<HostSession>) {
        let slot = self.slot(target.node.as_str());
        let mut slot = slot.lock().await;
        if slot.as_ref().is_some_and(|kept| Arc::ptr_eq(kept, session)) {
            *slot = None;
        }
    }

    fn slot(&self, name: &str) -> SessionSlot {
        let mut slots = self.inner.slots.lock();
        Arc::clone(slots.entry(name.to_owned()).or_default())
    }
}

fn usable(slot: Option<&Arc<HostSession>>, asked: &str) -> Option<Arc<HostSession>> {
    let session = slot.filter(|session| !session.is_lost() && session.asked == asked)?;
    session.used.store(true, Ordering::Relaxed);
    Some(Arc::clone(session))
}

/// Host and port of `host`, `host:port`, `[v6]`, `[v6]:port` or a bare IPv6 address.
pub(super) fn split_address(address: &str, default_port: u16) -> (String, u16) {
    let (host, port) = split_port(address);
    (host.to_owned(), port.unwrap_or(default_port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        let split = |text| split_address(text, 22);
        assert_eq!(split("10.0.0.1"), ("10.0.0.1".into(), 22));
        assert_eq!(split("cp-1.lab:2222"), ("cp-1.lab".into(), 2222));
        assert_eq!(split("fe80::1"), ("fe80::1".into(), 22));
        assert_eq!(split("[fe80::1]"), ("fe80::1".into(), 22));
        assert_eq!(split("[fe80::1]:2222"), ("fe80::1".into(), 2222));
    }
}
