//! Resolves the routes to a host: user, port, keys and jump hosts.
//!
//! Settings come from pitstop's configuration, then the user's OpenSSH configuration (`ssh -G`), then
//! OpenSSH's defaults.

use super::known_hosts::{self, HostNames, KnownHosts};
use super::prompts::PromptState;
use super::ssh_config::{HostConfig, IdentityAgent, is_host_name, is_user_name};
use super::tokens::SshTokens;
use crate::host::{HostTarget, SshOptions, split_address};
use crate::state_file::with_suffix;
use crate::user::current_username;
use crate::{Error, Result};
use pitstop_domain::{FailureKind, LoginFailure, NodeName, SshPrompt};
use std::env::home_dir;
use std::path::PathBuf;
use std::time::Duration;

/// The maximum number of jump hosts in a route. This also stops cyclic configurations.
const MAX_JUMPS: usize = 6;
/// A name that only `Host *` matches. It is never connected to.
const UNLISTED_HOST: &str = "unlisted.invalid";

/// A chain of SSH connections that ends at a node's host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HostRoute {
    /// The jump hosts, outermost first.
    pub(super) jumps: Vec<Hop>,
    pub(in crate::host) host: Hop,
    /// Whether the route uses the node's name rather than one of its addresses. A host of that name could
    /// belong to another cluster.
    pub(super) is_by_name: bool,
    /// Whether the route lacks the settings of the user's `Host` entry. It is used only if that entry is for
    /// another machine.
    pub(super) is_bypass: bool,
}

/// One SSH connection in a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hop {
    pub(in crate::host) target: HostTarget,
    /// The node at this hop, or `None` for a jump host.
    pub(in crate::host) node: Option<NodeName>,
    pub(in crate::host) user: String,
    /// The `ProxyCommand` that carries the connection. If `None`, it uses TCP or the previous hop.
    pub(in crate::host) proxy_command: Option<String>,
    /// The destination as it would be passed to `ssh`.
    pub(in crate::host) destination: String,
    pub(in crate::host) names: HostNames,
    /// Other names of the same host. A key recorded under any of them is accepted.
    other_names: Vec<HostNames>,
    pub(in crate::host) known_hosts: Vec<PathBuf>,
    /// The `RevokedHostKeys` file.
    pub(super) revoked_keys_file: Option<PathBuf>,
    pub(in crate::host) known_hosts_command: Option<(String, SshTokens)>,
    pub(in crate::host) accepted_keys_file: Option<PathBuf>,
    pub(in crate::host) identity_files: Vec<PathBuf>,
    pub(in crate::host) certificates: Vec<PathBuf>,
    /// The agent's socket, or `None` if no agent is used.
    pub(in crate::host) agent: Option<PathBuf>,
    /// Whether to offer only those agent keys that match an identity file.
    pub(super) identities_only: bool,
    pub(in crate::host) connect_timeout: Option<Duration>,
}

impl Hop {
    /// Returns all names of the host, starting with this hop's own.
    pub(super) fn all_names(&self) -> impl Iterator<Item = &HostNames> {
        std::iter::once(&self.names).chain(&self.other_names)
    }
}

/// A destination before the SSH configuration is applied.
#[derive(Clone)]
struct Destination<'a> {
    host: String,
    /// An address to connect to instead of the configured `HostName`.
    address_override: Option<String>,
    port: Option<u16>,
    user: Option<String>,
    node: Option<&'a NodeName>,
}

impl Destination<'_> {
    /// Parses a jump host of the form `[ssh://][user@]host[:port]`.
    fn parse_jump(text: &str) -> Self {
        let text = text.strip_prefix("ssh://").unwrap_or(text);
        let (user, address) =
            text.rsplit_once('@').map_or((None, text), |(user, rest)| (Some(user.into()), rest));
        let (host, port) = split_address(address, 0);
        Self { host, address_override: None, port: (port != 0).then_some(port), user, node: None }
    }
}

/// Returns the routes to a node's host, most likely first.
///
/// If the SSH configuration has an entry for the node's name, or else for one of its addresses, every other
/// route is a bypass. Without an entry, the name comes first if a known hosts file mentions it, and otherwise
/// last.
pub(super) async fn resolve_all(options: &SshOptions, target: &HostTarget) -> Result<Vec<HostRoute>> {
    let destination = |host: &str, address_override: Option<&String>| Destination {
        host: host.to_owned(),
        address_override: address_override.cloned(),
        port: (target.port != 0).then_some(target.port).or(options.port),
        user: options.user.clone(),
        node: Some(&target.node),
    };

    let mut candidates = vec![resolve_route(options, target, destination(&target.host, None)).await?];
    for host in &target.alternatives {
        match resolve_route(options, target, destination(host, None)).await {
            Ok(candidate) => candidates.push(candidate),
            // Another address may still be valid.
            Err(error) if error.kind == FailureKind::Denied => {}
            Err(error) => return Err(error),
        }
    }

    let is_uniform = candidates.iter().all(|(_, config)| config.has_same_settings(&candidates[0].1));
    let defaults = if is_uniform {
        candidates[0].1.clone()
    } else {
        resolve_hop(options, destination(UNLISTED_HOST, None)).await?.1
    };
    let entries = candidates.iter().filter(|(_, config)| !config.has_same_settings(&defaults));
    let entry =
        entries.min_by_key(|(route, _)| !route.is_by_name).map_or(&defaults, |(_, config)| config).clone();

    let mut routes = Vec::new();
    for (route, config) in candidates {
        let route = HostRoute { is_bypass: !config.has_same_path(&entry), ..route };
        let is_bare = route.host.target.host == route.host.destination && route.host.proxy_command.is_none();
        let has_entry = !config.has_same_settings(&defaults);
        if route.is_by_name && has_entry && is_bare {
            // Combine the settings of the entry with the addresses that the cluster reports.
            let addresses = std::iter::once(&target.host).chain(&target.alternatives);
            for address in addresses.filter(|address| **address != route.host.destination) {
                routes.push(
                    resolve_route(options, target, destination(target.node.as_str(), Some(address))).await?.0,
                );
            }
        }

        if route.is_by_name && (has_entry || !is_bare || has_known_key(&route.host)) {
            routes.insert(0, route);
        } else {
            routes.push(route);
        }
    }

    if let Some(rest) = routes.get_mut(1..) {
        rest.sort_by_key(|route| route.is_by_name);
    }

    let names: Vec<HostNames> = routes.iter().map(|route| route.host.names.clone()).collect();
    for route in &mut routes {
        route.host.other_names = names.iter().filter(|names| **names != route.host.names).cloned().collect();
    }

    // Simulated nodes may share their names with real hosts, so stay on loopback.
    if is_loopback(&target.host) {
        routes.retain(|route| is_loopback(&route.host.target.host));
        if routes.iter().all(|route| route.is_bypass) {
            for route in &mut routes {
                route.is_bypass = false;
            }
        }
    }
    Ok(routes)
}

/// Returns whether `host` is `localhost` or a loopback address.
pub(in crate::host) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
}

fn has_known_key(hop: &Hop) -> bool {
    KnownHosts::load(&hop.known_hosts)
        .is_ok_and(|known| !known.algorithms([&hop.names]).is_empty() || known.has_authority([&hop.names]))
}

/// Resolves the route to one destination, and returns it with the OpenSSH settings of its last hop.
async fn resolve_route(
    options: &SshOptions,
    target: &HostTarget,
    destination: Destination<'_>,
) -> Result<(HostRoute, HostConfig)> {
    let is_by_name = destination.address_override.is_none() && destination.host == *target.node.0;
    let (mut host, config) = resolve_hop(options, destination).await?;
    let mut pending: Vec<String> = options.jump_hosts.clone().unwrap_or_else(|| config.jump.clone());
    let mut jumps = Vec::new();
    // Walk outwards from the node.
    while let Some(name) = pending.pop() {
        if jumps.len() >= MAX_JUMPS {
            let message = format!("more than {MAX_JUMPS} jump hosts");
            return Err(Error::local("resolve the SSH route to", target.label(), message));
        }
        let (jump, config) = resolve_hop(options, Destination::parse_jump(&name)).await?;
        jumps.push(jump);
        if pending.is_empty() && options.jump_hosts.is_none() {
            pending = config.jump;
        }
    }

    // Only the outermost hop may use a `ProxyCommand`. Configuring an empty jump host list disables it as
    // well.
    let inner = jumps.len().saturating_sub(1);
    jumps.iter_mut().take(inner).for_each(|jump| jump.proxy_command = None);

    if !jumps.is_empty() || options.jump_hosts.is_some() {
        host.proxy_command = None;
    }
    jumps.reverse();
    Ok((HostRoute { jumps, host, is_by_name, is_bypass: false }, config))
}

/// Selects the most informative error from several failed routes.
///
/// A failed login ranks first, then a changed key, an unknown key, a refused connection and no response. Ties
/// go to a route by address. Host key prompts from the other routes are dismissed.
pub(super) fn select_error(
    failures: Vec<(&HostRoute, Error)>,
    prompts: &PromptState,
    target: &HostTarget,
) -> Error {
    let rank = |(route, error): &(&HostRoute, Error)| {
        let score = match error.no_login {
            Some(LoginFailure::Booting) => 7,
            Some(LoginFailure::NotAccepted) if error.kind != FailureKind::Identity => 6,
            Some(LoginFailure::NotAccepted) if error.is_host_key_changed => 5,
            Some(LoginFailure::NotAccepted) => 4,
            None => 3,
            Some(LoginFailure::Refused) => 2,
            Some(LoginFailure::Silent) => 1,
            Some(LoginFailure::NoRoute) => 0,
        };
        (score, !route.is_by_name)
    };

    let Some((route, error)) = failures.into_iter().max_by_key(rank) else {
        return Error::unexpected("resolve the SSH route to", target.label(), "no route found");
    };

    prompts.remove_where(|prompt| {
        matches!(prompt, SshPrompt::HostKey(host)
            if host.node.as_ref() == Some(&target.node) && route.host.names.recorded != host.name)
    });

    if matches!(error.no_login, Some(LoginFailure::Silent | LoginFailure::NoRoute)) && error.hint.is_none() {
        return error.hint("if the host has another address, set it in ssh.addresses");
    }
    error
}

/// Validates a destination and resolves its connection settings.
async fn resolve_hop(options: &SshOptions, destination: Destination<'_>) -> Result<(Hop, HostConfig)> {
    let Destination { host: name, address_override, port, user, node } = destination;
    let label = node.map_or_else(|| format!("jump host {name}"), NodeName::to_string);
    let reject = |reason: &str| {
        Error::new(FailureKind::Denied, "connect to", &label, reason).hint("set its address in ssh.addresses")
    };
    if !is_host_name(&name) {
        return Err(reject("invalid address"));
    }
    if user.as_deref().is_some_and(|user| !is_user_name(user)) {
        return Err(reject("invalid SSH user name"));
    }

    let config = match &options.openssh {
        Some(ssh) => ssh.resolve_config(&name, port, user.as_deref()).await?.unwrap_or_default(),
        None => HostConfig::default(),
    };
    let host = address_override.or_else(|| config.hostname.clone()).unwrap_or_else(|| name.clone());
    if !is_host_name(&host) {
        return Err(reject("invalid HostName in ssh_config"));
    }

    let port = port.or(config.port).unwrap_or(22);
    let user =
        user.or_else(|| config.user.clone()).or_else(|| options.user.clone()).unwrap_or_else(local_user);
    let known_hosts_command = config.known_hosts_command.clone().filter(|_| options.known_hosts.is_empty());
    let certificates =
        if options.certificates.is_empty() { &config.certificates } else { &options.certificates };
    let hop = Hop {
        names: match &config.alias {
            Some(alias) => HostNames::from_alias(alias),
            None => HostNames::from_address(&host, port),
        },
        other_names: Vec::new(),
        destination: name,
        target: HostTarget::new(NodeName(label.into()), host, port),
        node: node.cloned(),
        user,
        proxy_command: config.proxy_command.clone(),
        known_hosts: known_hosts_files(options, &config),
        revoked_keys_file: config.revoked_keys_file.clone(),
        known_hosts_command: known_hosts_command.map(|command| (command, config.tokens.clone())),
        accepted_keys_file: options.accepted_keys_file.clone(),
        identity_files: identity_files(options, &config),
        certificates: certificates.clone(),
        agent: agent_socket(options, &config),
        identities_only: config.identities_only,
        connect_timeout: options.connect_timeout.or(config.connect_timeout),
    };
    Ok((hop, config))
}

/// Returns the name of the local user, which is the default SSH user.
pub(super) fn local_user() -> String {
    let from_env = std::env::var("USER").ok().filter(|name| !name.is_empty());
    from_env.unwrap_or_else(current_username)
}

fn known_hosts_files(options: &SshOptions, config: &HostConfig) -> Vec<PathBuf> {
    let mut files = match (options.known_hosts.is_empty(), config.known_hosts.is_empty()) {
        (false, _) => options.known_hosts.clone(),
        (true, false) => config.known_hosts.clone(),
        (true, true) => known_hosts::default_files(home_dir().as_deref()),
    };
    if let Some(accepted_keys) = &options.accepted_keys_file
        && !files.contains(accepted_keys)
    {
        files.push(accepted_keys.clone());
    }
    files
}

fn identity_files(options: &SshOptions, config: &HostConfig) -> Vec<PathBuf> {
    if !options.identity_files.is_empty() {
        return options.identity_files.clone();
    }
    // A public key file alone is enough to select a key in the agent.
    let exists = |path: &PathBuf| path.exists() || with_suffix(path, ".pub").exists();
    if config.identity_files.iter().any(exists) {
        // `ssh -G` also lists the default files, whether or not they exist.
        return config.identity_files.iter().filter(|path| exists(path)).cloned().collect();
    }
    let defaults =
        ["id_ed25519", "id_ecdsa", "id_rsa"].map(|name| home_dir().map(|home| home.join(".ssh").join(name)));
    defaults.into_iter().flatten().filter(exists).collect()
}

fn agent_socket(options: &SshOptions, config: &HostConfig) -> Option<PathBuf> {
    if !options.use_agent {
        return None;
    }
    match (&options.agent_socket, &config.agent) {
        (Some(socket), _) | (None, Some(IdentityAgent::Socket(socket))) => Some(socket.clone()),
        (None, Some(IdentityAgent::Disabled)) => None,
        (None, None) => std::env::var_os("SSH_AUTH_SOCK").map(PathBuf::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> SshOptions {
        SshOptions {
            user: Some("ops".to_owned()),
            identity_files: vec!["/k".into()],
            ..SshOptions::default()
        }
    }

    fn target(host: &str, port: u16) -> HostTarget {
        HostTarget::new("cp-1".into(), host.to_owned(), port)
    }

    #[tokio::test]
    async fn jump_hosts_precede_target_and_use_own_user() {
        let jump = Some(vec!["gate@outer:2222".to_owned(), "inner".to_owned()]);
        let options = SshOptions { jump_hosts: jump, port: Some(2200), ..options() };
        let routes = resolve_all(&options, &target("10.0.0.1", 0)).await.expect("a way");
        let [route] = &routes[..] else { panic!("{routes:?}") };
        let hops = route.jumps.iter().chain([&route.host]);
        let labels: Vec<String> = hops.map(|hop| format!("{}@{}", hop.user, hop.target.address())).collect();
        assert_eq!(labels, ["gate@outer:2222", "ops@inner:22", "ops@10.0.0.1:2200"]);
        assert!(route.jumps.iter().all(|hop| hop.node.is_none()) && route.host.node.is_some());
    }

    #[tokio::test]
    async fn rejects_host_names_with_options_or_shell_syntax() {
        for host in ["-oProxyCommand=touch /tmp/x", "$(reboot)", "a;b", "a b", "", "`id`"] {
            let error = resolve_all(&options(), &target(host, 0)).await.expect_err(host);
            assert_eq!(error.kind, FailureKind::Denied, "{error}");
        }
    }
}
