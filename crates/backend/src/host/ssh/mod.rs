//! The SSH transport, and its connections.

pub(super) mod auth;
pub(super) mod idle;
pub(super) mod keys;
pub(super) mod known_hosts;
pub(super) mod known_hosts_command;
pub(super) mod login;
pub(super) mod presence;
pub(super) mod prompts;
pub(super) mod proxy_command;
pub(super) mod revoked;
pub(super) mod route;
pub(super) mod session;
pub(super) mod ssh_config;
pub(super) mod ssh_exec;
pub(super) mod tokens;
pub(super) mod trust;

use super::{HostTarget, SshOptions, is_host_name, split_address};
use crate::{Dialer, Error, Result, Stream};
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use pitstop_domain::{FailureKind, NodeName, NodeRow, SshPrompt};
use route::HostRoute;
use session::HostSession;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a connection attempt may be pending before the next route is tried in parallel.
const CONNECT_ATTEMPT_DELAY: Duration = Duration::from_secs(1);

/// An SSH client for the hosts of a cluster's nodes. Clones share their connections.
#[derive(Clone)]
pub(super) struct SshClient {
    pub(super) inner: Arc<SshState>,
}

pub(super) struct SshState {
    pub(super) options: SshOptions,
    pub(super) dialer: Dialer,
    /// Cached sessions, keyed by node name or jump host chain.
    slots: Mutex<BTreeMap<String, SessionSlot>>,
    /// Nodes whose hosts were contacted only for display, most recent last.
    pub(super) displayed: Mutex<VecDeque<NodeName>>,
    pub(super) prompts: prompts::PromptState,
    pub(super) boots: super::inspect::boot_memory::BootMemory,
    /// The address of the last successful login for each node.
    last_addresses: Mutex<BTreeMap<NodeName, String>>,
}

type SessionSlot = Arc<tokio::sync::Mutex<Option<Arc<HostSession>>>>;

impl SshClient {
    pub(super) fn new(options: SshOptions, dialer: Dialer) -> Self {
        Self {
            inner: Arc::new(SshState {
                options,
                dialer,
                slots: Mutex::default(),
                displayed: Mutex::default(),
                prompts: prompts::PromptState::default(),
                boots: super::inspect::boot_memory::BootMemory::default(),
                last_addresses: Mutex::default(),
            }),
        }
    }

    /// Opens a stream to `address` (such as `127.0.0.1:2379`) that is forwarded through the node's host.
    pub(super) async fn forward(&self, node: &NodeRow, address: &str) -> Result<Stream> {
        let target = self.endpoint(node);
        let (host, port) = split_address(address, 0);
        let (session, is_new) = self.session(&target).await?;
        match session.tunnel(&target, &host, port).await {
            // Reconnect only if a cached session is stale. If the host responded, `address` itself is
            // unreachable.
            Err(error) if !is_new && (session.is_closed() || error.kind == FailureKind::Timeout) => {
                self.discard_session(&target, &session).await;
                self.session(&target).await?.0.tunnel(&target, &host, port).await
            }
            result => result,
        }
        .map_err(|error| error.because(format!("forwarding to {address}")))
    }

    pub(super) fn endpoint(&self, node: &NodeRow) -> HostTarget {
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
    pub(super) async fn session(&self, target: &HostTarget) -> Result<(Arc<HostSession>, bool)> {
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
        self.dismiss_key_prompts(&target.node);
        Ok((session, true))
    }

    fn dismiss_key_prompts(&self, node: &NodeName) {
        self.inner.prompts.remove_where(
            |prompt| matches!(prompt, SshPrompt::HostKey(host) if host.node.as_ref() == Some(node)),
        );
    }

    /// Connects over the first route that succeeds. Attempts overlap, so a slow route does not delay the
    /// others.
    pub(super) async fn connect(&self, target: &HostTarget, cache_key: &str) -> Result<Arc<HostSession>> {
        let routes = route::resolve_all(&self.inner.options, target).await?;
        let (mut bypasses, mut remaining): (VecDeque<_>, VecDeque<_>) =
            routes.iter().partition(|route| route.is_bypass);

        let mut attempts = FuturesUnordered::new();
        let mut failures = Vec::new();
        let mut is_key_changed = false;
        loop {
            attempts.extend(
                remaining.pop_front().map(|route| async move { (route, self.dial_route(route).await) }),
            );

            let dialed = tokio::select! {
                biased;
                Some(dialed) = attempts.next() => dialed,
                () = tokio::time::sleep(CONNECT_ATTEMPT_DELAY), if !remaining.is_empty() => continue,
                else => {
                    // Prefer the error from the last working address: while the host is down, anything that
                    // responds at another of its addresses is a different machine.
                    let last_address = self.inner.last_addresses.lock().get(&target.node).cloned();
                    let is_last_address = |(route, _): &(&HostRoute, Error)| {
                        Some(route.host.target.address()) == last_address
                    };
                    if let Some(index) = failures.iter().position(is_last_address) {
                        failures = vec![failures.swap_remove(index)];
                    }
                    return Err(route::select_error(failures, &self.inner.prompts, target));
                }
            };

            let (route, dialed) = dialed;
            let opened = async {
                let (via, stream) = dialed?;
                let prompts = &self.inner.prompts;
                let mut hop = route.host.clone();
                // Routes can have different sources of known keys. Without this file, there is no prompt.
                if is_key_changed {
                    hop.accepted_keys_file = None;
                }

                let session =
                    Arc::new(HostSession::open(&hop, cache_key.to_owned(), via, stream, prompts).await?);
                // A host that was reached by node name must have the node's machine ID.
                if route.is_by_name && !target.machine_id.is_empty() {
                    let verified =
                        ssh_exec::verify_machine_id(&session, &hop.target, &target.machine_id).await;
                    // The entry is for a machine of the same name in another cluster.
                    if verified
                        .as_ref()
                        .is_err_and(|error| error.no_login == Some(pitstop_domain::LoginFailure::NoRoute))
                    {
                        remaining.append(&mut bypasses);
                    }
                    verified?;
                }
                Ok::<_, Error>(session)
            };

            match opened.await {
                Ok(session) => {
                    self.inner.last_addresses.lock().insert(target.node.clone(), route.host.target.address());
                    return Ok(session);
                }
                Err(error) => {
                    if error.is_host_key_changed {
                        is_key_changed = true;
                        self.dismiss_key_prompts(&target.node);
                    }
                    failures.push((route, error));
                }
            }
        }
    }

    /// Opens a stream to the host through the route's jump hosts, and returns it with the innermost jump
    /// session.
    ///
    /// Jump host sessions are cached and shared by all nodes behind them.
    async fn dial_route(&self, route: &HostRoute) -> Result<(Option<Arc<HostSession>>, Stream)> {
        let SshState { dialer, prompts, .. } = &*self.inner;
        let mut via = None;
        let mut name = String::from("jump");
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

    /// Closes the cached connection to a host, if there is one.
    pub(super) async fn disconnect(&self, target: &HostTarget) {
        let session = self.slot(target.node.as_str()).lock().await.take();
        if let Some(session) = session {
            session.disconnect().await;
        }
    }

    /// Removes `session` from the cache so that it is not reused.
    pub(super) async fn discard_session(&self, target: &HostTarget, session: &Arc<HostSession>) {
        let slot = self.slot(target.node.as_str());
        let mut slot = slot.lock().await;
        if slot.as_ref().is_some_and(|cached| Arc::ptr_eq(cached, session)) {
            *slot = None;
        }
    }

    pub(super) fn slot(&self, name: &str) -> SessionSlot {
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
