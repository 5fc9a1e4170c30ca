//! An SSH connection and its channels. The connection is only established if the host key is known.

use super::auth::authenticate;
use super::known_hosts::KnownHosts;
use super::known_hosts_command::OPTION_NAME;
use super::prompts::PromptState;
use super::route::Hop;
use super::trust::{HostKeyVerifier, RejectedKey, untrusted_key_error};
use super::{known_hosts_command, proxy_command};
use crate::host::HostTarget;
use crate::{Dialer, Error, Result, Stream};
use pitstop_domain::{FailureKind, LoginFailure};
use russh::client::{self, Config, Handle, Msg};
use russh::keys::Algorithm;
use russh::{AlgorithmKind, Channel, ChannelOpenFailure, Disconnect, Preferred, SshId, cipher, kex};
use std::borrow::Cow;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// The default timeout for a host to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the handshake and authentication. A slow directory service or DNS can take half of it, and
/// a host that goes down mid-login is only detected when it expires.
const LOGIN_TIMEOUT: Duration = Duration::from_mins(1);
/// OpenSSH's default `MaxSessions`. A lower limit on the server is detected at runtime.
const MAX_SESSIONS: usize = 10;
const CHANNEL_OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The keepalive interval, and the number of missed replies after which the connection is closed.
const KEEPALIVE: (Duration, usize) = (Duration::from_secs(5), 3);

/// An open, authenticated SSH connection.
pub(in crate::host) struct HostSession {
    handle: Handle<HostKeyVerifier>,
    /// The address or jump host chain that the session was opened for.
    pub(super) cache_key: String,
    /// The destination as it would be passed to `ssh`, and the host name or address it resolved to.
    pub(in crate::host) host: (String, String),
    /// The jump host session that carries this one, held to keep it open.
    _via: Option<Arc<Self>>,
    pub(in crate::host) used: AtomicBool,
    carries_tunnels: AtomicBool,
    /// The number of concurrent commands that the server is assumed to allow.
    max_channels: AtomicUsize,
    channel_permits: Arc<Semaphore>,
    pub(in crate::host) uid: tokio::sync::OnceCell<u32>,
}

impl HostSession {
    /// Performs the handshake over `stream`, verifies the host key and authenticates, all within
    /// `LOGIN_TIMEOUT`.
    pub(super) async fn open(
        hop: &Hop,
        cache_key: String,
        via: Option<Arc<Self>>,
        stream: Stream,
        prompts: &PromptState,
    ) -> Result<Self> {
        let login = Self::log_in(hop, via.is_some(), stream, prompts);
        let handle = timeout(LOGIN_TIMEOUT, login).await;
        Ok(Self {
            handle: handle.map_err(|_| timeout_error(hop, "login did not complete", LOGIN_TIMEOUT))??,
            cache_key,
            host: (hop.destination.clone(), hop.target.host.clone()),
            _via: via,
            used: AtomicBool::new(true),
            carries_tunnels: AtomicBool::new(false),
            max_channels: AtomicUsize::new(MAX_SESSIONS),
            channel_permits: Arc::new(Semaphore::new(MAX_SESSIONS)),
            uid: tokio::sync::OnceCell::new(),
        })
    }

    async fn log_in(
        hop: &Hop,
        is_tunneled: bool,
        stream: Stream,
        prompts: &PromptState,
    ) -> Result<Handle<HostKeyVerifier>> {
        let target = &hop.target;
        let fail = |message: String| Error::local("connect to", target.label(), message);
        let known_hosts = KnownHosts::load(&hop.known_hosts)
            .map_err(|(path, error)| fail(format!("{}: {error}", path.display())))?;
        let mut known = known_hosts.clone();
        if let Some(command) = &hop.known_hosts_command {
            let lines = known_hosts_command::run(command, &hop.names, None).await;
            known.add(OPTION_NAME, lines.map_err(|reason| fail(format!("{OPTION_NAME}: {reason}")))?);
        }

        let config =
            Arc::new(client_config(&known.algorithms(hop.all_names()), known.has_authority(hop.all_names())));
        let refused = RejectedKey::default();
        let guard = HostKeyVerifier::new(known_hosts, hop, Arc::clone(&refused));
        let closure = Arc::clone(&guard.closure);

        // A tunnel that closes indicates nothing about the host at its far end. A port on this machine is
        // usually the near end of one.
        let is_local = target.host == "localhost"
            || target.host.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback());
        let is_direct = !is_tunneled && !is_local && hop.proxy_command.is_none();
        let handshake_timeout = hop.connect_timeout.unwrap_or(LOGIN_TIMEOUT);
        let opened = timeout(handshake_timeout, client::connect_stream(config, stream, guard)).await;
        let mut handle =
            opened.map_err(|_| timeout_error(hop, "no response", handshake_timeout))?.map_err(|error| {
                match refused.lock().take() {
                    Some((verdict, key)) => untrusted_key_error(&verdict, &key, hop, prompts)
                        .with_login_problem(Some(LoginFailure::NotAccepted)),
                    None => map_ssh_error("connect to", target, &error)
                        .with_login_problem(is_direct.then_some(LoginFailure::NotAccepted)),
                }
            })?;

        let logged_in = authenticate(&mut handle, hop, prompts).await;
        logged_in.map_err(|error| match closure.lock().take() {
            Some(notice) => {
                let message = format!("the host refuses logins for now: {notice}");
                Error::new(FailureKind::Unauthorized, "log in to", target.label(), message)
                    .with_login_problem(Some(LoginFailure::Booting))
            }
            None => error.with_login_problem(Some(LoginFailure::NotAccepted)),
        })?;
        Ok(handle)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.handle.is_closed()
    }

    /// Returns whether the session was used since the last call, and resets the flag. A session that has
    /// opened a tunnel always counts as used.
    pub(super) fn take_used(&self) -> bool {
        self.used.swap(false, Ordering::Relaxed) || self.carries_tunnels.load(Ordering::Relaxed)
    }

    /// Opens a channel for a command, waiting if the server's `MaxSessions` limit has been reached.
    pub(super) async fn open_command_channel(
        &self,
        target: &HostTarget,
    ) -> Result<(Channel<Msg>, OwnedSemaphorePermit)> {
        loop {
            let permit = Arc::clone(&self.channel_permits).acquire_owned().await;
            let permit =
                permit.map_err(|_| map_ssh_error("open a channel to", target, &russh::Error::Disconnect))?;
            let open = || timeout(CHANNEL_OPEN_TIMEOUT, self.handle.channel_open_session());
            let is_full = |opened: &_| matches!(opened, Ok(Err(russh::Error::ChannelOpenFailure(_))));
            let mut opened = open().await;
            if is_full(&opened) {
                // OpenSSH counts a closed session until it has processed all pending input. It has done so by
                // the time it replies, so retry once.
                opened = open().await;
            }

            // Keep at least one permit, or the waiting commands would deadlock.
            let decrement = |max: usize| max.checked_sub(1).filter(|max| *max > 0);
            if is_full(&opened)
                && self.max_channels.fetch_update(Ordering::AcqRel, Ordering::Acquire, decrement).is_ok()
            {
                permit.forget();
                continue;
            }
            return map_channel_result(target, opened).map(|channel| (channel, permit));
        }
    }

    /// Opens a stream to `host:port` that is forwarded through this session.
    pub(in crate::host) async fn tunnel(&self, target: &HostTarget, host: &str, port: u16) -> Result<Stream> {
        let opened = self.handle.channel_open_direct_tcpip(host, u32::from(port), "127.0.0.1", 0);
        let opened = timeout(CHANNEL_OPEN_TIMEOUT, opened).await;
        // `MaxSessions` gives the same reason, but does not apply to tunnels.
        if let Ok(Err(russh::Error::ChannelOpenFailure(ChannelOpenFailure::ConnectFailed))) = opened {
            let message = format!("nothing is listening on port {port}, or the host could not connect");
            let closed = Error::unreachable("open a tunnel through", target.label(), message);
            return Err(Error { is_port_closed: true, ..closed });
        }
        let channel = map_channel_result(target, opened)?;
        self.carries_tunnels.store(true, Ordering::Relaxed);
        Ok(Box::new(channel.into_stream()))
    }

    pub(in crate::host) async fn disconnect(&self) {
        // An error means that the connection is already closed.
        let _ = self.handle.disconnect(Disconnect::ByApplication, "", "").await;
    }
}

/// Opens a stream to a hop through the jump session `via`, through its `ProxyCommand`, or over TCP.
pub(super) async fn dial(hop: &Hop, via: Option<&Arc<HostSession>>, dialer: &Dialer) -> Result<Stream> {
    let target = &hop.target;
    if let Some(jump) = via {
        // A jump host gives the same answer for a closed port and for a machine that is off.
        let tunnel = jump.tunnel(target, &target.host, target.port).await;
        return tunnel.map_err(|error| Error { is_port_closed: false, ..error });
    }

    let connect_timeout = hop.connect_timeout.unwrap_or(CONNECT_TIMEOUT);
    let dialed = async {
        match &hop.proxy_command {
            Some(command) => proxy_command::spawn(command),
            None => dialer.dial(&target.address()).await,
        }
    };

    match timeout(connect_timeout, dialed).await {
        Ok(dialed) => dialed.map_err(|error| {
            Error::unreachable("connect to", target.label(), &error)
                .with_login_problem(classify_dial_error(&error))
        }),
        Err(_) => Err(timeout_error(hop, "no connection", connect_timeout)),
    }
}

fn timeout_error(hop: &Hop, problem: &str, duration: Duration) -> Error {
    Error::timeout("connect to", hop.target.label(), problem, duration)
        .with_login_problem(Some(LoginFailure::Silent))
}

/// Classifies a failed connection attempt. DNS errors have no `ErrorKind` of their own and are matched by
/// message.
fn classify_dial_error(error: &std::io::Error) -> Option<LoginFailure> {
    match error.kind() {
        ErrorKind::ConnectionRefused => Some(LoginFailure::Refused),
        ErrorKind::TimedOut => Some(LoginFailure::Silent),
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::AddrNotAvailable => {
            Some(LoginFailure::NoRoute)
        }
        _ if error.to_string().contains("lookup address") => Some(LoginFailure::NoRoute),
        _ => None,
    }
}

fn map_channel_result<T>(target: &HostTarget, opened: Result<Result<T, russh::Error>, Elapsed>) -> Result<T> {
    let op = "open a channel to";
    let opened =
        opened.map_err(|_| Error::timeout(op, target.label(), "no response", CHANNEL_OPEN_TIMEOUT))?;
    opened.map_err(|error| map_ssh_error(op, target, &error))
}

/// Key exchanges for a hardened or FIPS host that accepts no other.
const FALLBACK_KEX: [kex::Name; 11] = [
    kex::MLKEM768NISTP256_SHA256,
    kex::MLKEM1024NISTP384_SHA384,
    kex::ECDH_SHA2_NISTP256,
    kex::ECDH_SHA2_NISTP384,
    kex::ECDH_SHA2_NISTP521,
    kex::DH_G16_SHA512,
    kex::DH_G18_SHA512,
    kex::DH_G17_SHA512,
    kex::DH_G15_SHA512,
    // Last, because their implementation is slow and a pre-release. X25519 protects the exchange too.
    kex::SNTRUP761X25519_SHA512,
    kex::SNTRUP761X25519_SHA512_OPENSSH,
];

/// Builds the client configuration, excluding SHA-1 host key algorithms.
///
/// Algorithms with a recorded key are preferred, so that the host presents a key that can be verified if it
/// has one (see `order_hostkeyalgs` in OpenSSH's `sshconnect2.c`). Certificates are requested only if an
/// authority is recorded for the host, and then take precedence over plain keys.
fn client_config(recorded: &[String], has_authority: bool) -> Config {
    let is_strong = |key: &&Algorithm| !matches!(key, Algorithm::Rsa { hash: None } | Algorithm::Dsa);
    let mut keys: Vec<Algorithm> = Preferred::DEFAULT.key.iter().filter(is_strong).cloned().collect();
    keys.sort_by_key(|key| {
        let name = match key {
            Algorithm::Rsa { .. } => "ssh-rsa",
            other => other.as_str(),
        };
        !recorded.iter().any(|known| known == name)
    });
    let certificates = if has_authority { keys.clone() } else { Vec::new() };

    let mut config = Config::default();
    config.client_id = SshId::Standard(Cow::Borrowed(concat!("SSH-2.0-pitstop_", env!("CARGO_PKG_VERSION"))));
    config.preferred.key = Cow::Owned(keys);
    config.preferred.host_key_certificates = Cow::Owned(certificates);
    config.preferred.kex.to_mut().retain(|name| !FALLBACK_KEX.contains(name));
    config.preferred.kex.to_mut().extend(FALLBACK_KEX);
    config.preferred.cipher.to_mut().push(cipher::AES_128_GCM);
    config.keepalive_interval = Some(KEEPALIVE.0);
    config.keepalive_max = KEEPALIVE.1;
    config.nodelay = true;
    config
}

/// Converts a russh error from the operation `op` into an `Error`.
pub(super) fn map_ssh_error(op: &'static str, target: &HostTarget, error: &russh::Error) -> Error {
    use russh::Error as E;

    let fail = |kind, message: &str| Error::new(kind, op, target.label(), message);
    let unreachable = |message: &str| fail(FailureKind::Unreachable, message);
    match error {
        E::ChannelOpenFailure(ChannelOpenFailure::AdministrativelyProhibited) => {
            fail(FailureKind::Forbidden, "prohibited by the SSH server")
                .hint("set AllowTcpForwarding local in its sshd_config")
        }
        E::ChannelOpenFailure(ChannelOpenFailure::ConnectFailed) => {
            unreachable("the host could not connect, or its MaxSessions limit was reached")
        }
        E::ChannelOpenFailure(reason) => fail(FailureKind::Refused, &format!("refused: {reason:?}")),
        E::NoCommonAlgo { kind, ours, theirs } => {
            let setting = match kind {
                AlgorithmKind::Kex => "KexAlgorithms",
                AlgorithmKind::Key => "HostKeyAlgorithms",
                AlgorithmKind::Cipher => "Ciphers",
                AlgorithmKind::Mac => "MACs",
                AlgorithmKind::Compression => "Compression",
            };
            let message = format!("no common algorithm for {setting}; the host offers {}", theirs.join(", "));
            let supported = ours[..ours.len().min(3)].join(" or ");
            fail(FailureKind::Unexpected, &message)
                .hint(format!("add {supported} to {setting} in its sshd_config"))
        }
        E::IO(error) => unreachable(&error.to_string()),
        E::KeepaliveTimeout | E::ConnectionTimeout => unreachable("connection timed out"),
        E::Disconnect | E::HUP | E::SendError | E::RecvError | E::Join(_) => unreachable("connection lost"),
        other => fail(FailureKind::Unexpected, &other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefers_recorded_algorithms_and_excludes_sha1() {
        let names = |recorded: &[&str]| -> Vec<String> {
            let recorded: Vec<String> = recorded.iter().map(|name| (*name).to_owned()).collect();
            client_config(&recorded, false).preferred.key.iter().map(|key| key.as_str().to_owned()).collect()
        };
        assert_eq!(names(&[])[0], "ssh-ed25519");
        assert_eq!(names(&["ssh-rsa"])[..2], ["rsa-sha2-512", "rsa-sha2-256"]);
        // The recorded algorithms keep their default relative order.
        let both = names(&["ssh-rsa", "ecdsa-sha2-nistp384"]);
        assert_eq!(both[..3], ["ecdsa-sha2-nistp384", "rsa-sha2-512", "rsa-sha2-256"]);
        assert!(!names(&["ssh-rsa"]).contains(&"ssh-rsa".to_owned()));
    }
}
