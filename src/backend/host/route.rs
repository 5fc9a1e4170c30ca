//! Resolves the routes to a host: user, port, keys and jump hosts.
//!
//! Settings come from pitstop's configuration, then the user's OpenSSH configuration (`ssh -G`), then OpenSSH's
//! defaults.

use super::ask::PendingQuestions;
use super::known_hosts::{self, HostNames, KnownHosts};
use super::ssh_config::{Advice, AgentAdvice, is_host_name, is_user_name};
use super::tokens::SshTokens;
use super::{HostTarget, SshOptions, split_address};
use crate::backend::account::account;
use crate::backend::error::Error;
use crate::backend::state_file::with_suffix;
use crate::domain::host::{HostQuestion, NoLogin};
use crate::domain::ids::NodeName;
use crate::domain::report::FailureKind;
use std::path::PathBuf;
use std::time::Duration;

/// The maximum number of jump hosts in a route. This also stops cyclic configurations.
const MOST_JUMPS: usize = 6;

/// A chain of SSH connections that ends at a node's host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HostRoute {
    /// The jump hosts, outermost first.
    pub(super) jumps: Vec<Hop>,
    pub(super) host: Hop,
    /// Whether the route uses the node's name rather than one of its addresses. A host of that name could belong to
    /// another cluster.
    pub(super) is_by_name: bool,
}

/// One SSH connection in a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hop {
    pub(super) target: HostTarget,
    /// The node at this hop, or `None` for a jump host.
    pub(super) node: Option<NodeName>,
    pub(super) user: String,
    /// The `ProxyCommand` that carries the connection. If `None`, it uses TCP or the previous hop.
    pub(super) proxy_command: Option<String>,
    /// The destination as it would be passed to `ssh`.
    pub(super) asked: String,
    pub(super) names: HostNames,
    /// Other names of the same host. A key recorded under any of them is accepted.
    also: Vec<HostNames>,
    pub(super) known_hosts: Vec<PathBuf>,
    /// The `RevokedHostKeys` file.
    pub(super) revoked: Option<PathBuf>,
    pub(super) known_hosts_command: Option<(String, SshTokens)>,
    pub(super) record: Option<PathBuf>,
    pub(super) identity_files: Vec<PathBuf>,
    pub(super) certificates: Vec<PathBuf>,
    /// The agent's socket, or `None` if no agent is used.
    pub(super) agent: Option<PathBuf>,
    /// Whether to offer only those agent keys that match an identity file.
    pub(super) identities_only: bool,
    pub(super) connect_timeout: Option<Duration>,
}

impl Hop {
    /// Returns all names of the host, starting with this hop's own.
    pub(super) fn all_names(&self) -> impl Iterator<Item = &HostNames> {
        std::iter::once(&self.names).chain(&self.also)
    }
}

/// A destination before the SSH configuration is applied.
#[derive(Clone)]
struct Asked<'a> {
    host: String,
    /// An address to connect to instead of the configured `HostName`.
    at: Option<String>,
    port: Option<u16>,
    user: Option<String>,
    node: Option<&'a NodeName>,
}

impl Asked<'_> {
    /// Parses a jump host of the form `[ssh://][user@]host[:port]`.
    fn jump(text: &str) -> Self {
        let text = text.strip_prefix("ssh://").unwrap_or(text);
        let (user, address) = match text.rsplit_once('@') {
            Some((user, address)) => (Some(user.to_owned()), address),
            None => (None, text),
        };
        let (host, port) = split_address(address, 0);
        Self { host, at: None, port: (port != 0).then_some(port), user, node: None }
    }
}

/// Returns the routes to a node's host, most likely first.
///
/// The node's name comes first if the SSH configuration or a known hosts file mentions it, followed by the node's
/// addresses. Otherwise the name depends on DNS alone and comes last.
pub(super) async fn find(options: &SshOptions, target: &HostTarget) -> Result<Vec<HostRoute>, Error> {
    let asked = |host: &String, at: Option<&String>| Asked {
        host: host.clone(),
        at: at.cloned(),
        port: (target.port != 0).then_some(target.port).or(options.port),
        user: options.user.clone(),
        node: Some(&target.node),
    };
    let (first, advice) = way(options, target, asked(&target.host, None)).await?;
    let (mut ways, mut by_name) = (vec![first], Vec::new());
    for host in &target.also {
        let (found, named) = match way(options, target, asked(host, None)).await {
            Ok(found) => found,
            // Another address may still be valid.
            Err(error) if error.kind == FailureKind::Denied => continue,
            Err(error) => return Err(error),
        };
        if *host != *target.node.0 {
            ways.push(found);
            continue;
        }
        let has_entry = !named.is_like(&advice);
        let is_bare = found.host.target.host == *host && found.host.proxy_command.is_none();
        let is_known = has_entry || !is_bare || is_recorded(&found.host);
        by_name.push((is_known, found));
        // Combine the login settings of the `Host` entry with the address that the cluster reports.
        if has_entry && is_bare {
            by_name.push((true, way(options, target, asked(host, Some(&target.host))).await?.0));
        }
    }
    let (known, guessed): (Vec<_>, Vec<_>) = by_name.into_iter().partition(|(is_known, _)| *is_known);
    ways.splice(0..0, known.into_iter().map(|(_, way)| way));
    ways.extend(guessed.into_iter().map(|(_, way)| way));
    let names: Vec<HostNames> = ways.iter().map(|way| way.host.names.clone()).collect();
    for way in &mut ways {
        way.host.also = names.iter().filter(|names| **names != way.host.names).cloned().collect();
    }
    // Simulated nodes may share their names with real hosts, so stay on loopback.
    if is_here(&target.host) {
        ways.retain(|way| is_here(&way.host.target.host));
    }
    Ok(ways)
}

fn is_here(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
}

fn is_recorded(hop: &Hop) -> bool {
    KnownHosts::load(&hop.known_hosts)
        .is_ok_and(|known| !known.algorithms([&hop.names]).is_empty() || known.has_authority([&hop.names]))
}

/// Resolves the route to one destination, and returns it with the OpenSSH settings of its last hop.
async fn way(
    options: &SshOptions,
    target: &HostTarget,
    asked: Asked<'_>,
) -> Result<(HostRoute, Advice), Error> {
    let is_by_name = asked.at.is_none() && asked.host == *target.node.0;
    let (mut host, advice) = hop(options, asked).await?;
    let mut pending: Vec<String> = options.jump.clone().unwrap_or_else(|| advice.jump.clone());
    let mut jumps = Vec::new();
    // Walk outwards from the node.
    while let Some(name) = pending.pop() {
        if jumps.len() >= MOST_JUMPS {
            let words = format!("more than {MOST_JUMPS} jump hosts");
            return Err(Error::new(FailureKind::Local, "find the way to", target.label(), words));
        }
        let (jump, advice) = hop(options, Asked::jump(&name)).await?;
        jumps.push(jump);
        if pending.is_empty() && options.jump.is_none() {
            pending = advice.jump;
        }
    }
    // Only the outermost hop may use a `ProxyCommand`. Configuring an empty jump host list disables it as well.
    let inner = jumps.len().saturating_sub(1);
    jumps.iter_mut().take(inner).for_each(|jump| jump.proxy_command = None);
    if !jumps.is_empty() || options.jump.is_some() {
        host.proxy_command = None;
    }
    jumps.reverse();
    Ok((HostRoute { jumps, host, is_by_name }, advice))
}

/// Selects the most informative error from several failed routes.
///
/// A failed login ranks above a refused connection, which ranks above no response. Ties go to a route by address. Host
/// key prompts from the other routes are dismissed.
pub(super) fn why(failed: Vec<(&HostRoute, Error)>, desk: &PendingQuestions, target: &HostTarget) -> Error {
    let told = |(way, error): &(&HostRoute, Error)| {
        let answer = match error.no_login {
            Some(NoLogin::NotAccepted) if error.kind != FailureKind::Identity => 5,
            Some(NoLogin::NotAccepted) => 4,
            None => 3,
            Some(NoLogin::Refused) => 2,
            Some(NoLogin::Silent) => 1,
            Some(NoLogin::NoRoute) => 0,
        };
        (answer, !way.is_by_name)
    };
    let Some((way, error)) = failed.into_iter().max_by_key(told) else {
        return Error::new(FailureKind::Unexpected, "find the way to", target.label(), "there is none");
    };
    desk.settle(|question| {
        matches!(question, HostQuestion::HostKey(host)
            if host.node.as_ref() == Some(&target.node) && way.host.names.recorded != host.name)
    });
    if matches!(error.no_login, Some(NoLogin::Silent | NoLogin::NoRoute)) && error.hint.is_none() {
        return error.hint("where another address leads to it, name that in ssh.addresses");
    }
    error
}

/// Validates a destination and resolves its connection settings.
async fn hop(options: &SshOptions, asked: Asked<'_>) -> Result<(Hop, Advice), Error> {
    let called = asked.node.map_or_else(|| format!("jump host {}", asked.host), |node| node.0.clone().into());
    let refuse = |what: &str| {
        Error::new(FailureKind::Denied, "connect to", &called, what).hint("give its address in ssh.addresses")
    };
    if !is_host_name(&asked.host) {
        return Err(refuse("its address is not a valid one"));
    }
    if asked.user.as_deref().is_some_and(|user| !is_user_name(user)) {
        return Err(refuse("the login name is none that is safe to hand on"));
    }
    let advice = match &options.openssh {
        Some(ssh) => ssh.advise(&asked.host, asked.port, asked.user.as_deref()).await?.unwrap_or_default(),
        None => Advice::default(),
    };
    let host = asked.at.or_else(|| advice.hostname.clone()).unwrap_or_else(|| asked.host.clone());
    if !is_host_name(&host) {
        return Err(refuse("the name that ssh_config gives it is not a valid host name"));
    }
    let port = asked.port.or(advice.port).unwrap_or(22);
    let user = asked
        .user
        .or_else(|| advice.user.clone())
        .or_else(|| options.user.clone())
        .unwrap_or_else(local_user);
    let hop = Hop {
        names: match &advice.alias {
            Some(alias) => HostNames::of_alias(alias),
            None => HostNames::of_address(&host, port),
        },
        also: Vec::new(),
        asked: asked.host,
        target: HostTarget::new(NodeName(called.into()), host, port),
        node: asked.node.cloned(),
        user,
        proxy_command: advice.proxy_command.clone(),
        known_hosts: known_hosts(options, &advice),
        revoked: advice.revoked.clone(),
        known_hosts_command: advice
            .known_hosts_command
            .clone()
            .filter(|_| options.known_hosts.is_empty())
            .map(|command| (command, advice.tokens.clone())),
        record: options.record.clone(),
        identity_files: identity_files(options, &advice),
        certificates: if options.certificates.is_empty() {
            advice.certificates.clone()
        } else {
            options.certificates.clone()
        },
        agent: agent(options, &advice),
        identities_only: advice.identities_only,
        connect_timeout: options.connect_timeout.or(advice.connect_timeout),
    };
    Ok((hop, advice))
}

/// Returns the name of the local user, which is the default SSH user.
pub(super) fn local_user() -> String {
    let named = std::env::var("USER").ok().filter(|name| !name.is_empty());
    named.or_else(account).unwrap_or_else(|| "root".to_owned())
}

fn home() -> Option<PathBuf> {
    std::env::home_dir()
}

fn known_hosts(options: &SshOptions, advice: &Advice) -> Vec<PathBuf> {
    let mut files = match (options.known_hosts.is_empty(), advice.known_hosts.is_empty()) {
        (false, _) => options.known_hosts.clone(),
        (true, false) => advice.known_hosts.clone(),
        (true, true) => known_hosts::default_files(home().as_deref()),
    };
    if let Some(own) = &options.record
        && !files.contains(own)
    {
        files.push(own.clone());
    }
    files
}

fn identity_files(options: &SshOptions, advice: &Advice) -> Vec<PathBuf> {
    if !options.identity_files.is_empty() {
        return options.identity_files.clone();
    }
    // A public key file alone is enough to select a key in the agent.
    let is_there = |path: &PathBuf| path.exists() || with_suffix(path, ".pub").exists();
    if advice.identity_files.iter().any(is_there) {
        // `ssh -G` also lists the default files, whether or not they exist.
        return advice.identity_files.iter().filter(|path| is_there(path)).cloned().collect();
    }
    let usual =
        ["id_ed25519", "id_ecdsa", "id_rsa"].map(|name| home().map(|home| home.join(".ssh").join(name)));
    usual.into_iter().flatten().filter(is_there).collect()
}

fn agent(options: &SshOptions, advice: &Advice) -> Option<PathBuf> {
    if !options.agent {
        return None;
    }
    match (&options.agent_socket, &advice.agent) {
        (Some(socket), _) | (None, Some(AgentAdvice::Socket(socket))) => Some(socket.clone()),
        (None, Some(AgentAdvice::None)) => None,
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
    async fn jump_hosts_come_first_and_have_logins_of_their_own() {
        let jump = Some(vec!["gate@outer:2222".to_owned(), "inner".to_owned()]);
        let options = SshOptions { jump, port: Some(2200), ..options() };
        let ways = find(&options, &target("10.0.0.1", 0)).await.expect("a way");
        let [way] = &ways[..] else { panic!("{ways:?}") };
        let hops = way.jumps.iter().chain([&way.host]);
        let shown: Vec<String> = hops.map(|hop| format!("{}@{}", hop.user, hop.target.address())).collect();
        assert_eq!(shown, ["gate@outer:2222", "ops@inner:22", "ops@10.0.0.1:2200"]);
        assert!(way.jumps.iter().all(|hop| hop.node.is_none()) && way.host.node.is_some());
    }

    #[tokio::test]
    async fn names_from_the_cluster_cannot_become_options_or_commands() {
        for host in ["-oProxyCommand=touch /tmp/x", "$(reboot)", "a;b", "a b", "", "`id`"] {
            let error = find(&options(), &target(host, 0)).await.expect_err(host);
            assert_eq!(error.kind, FailureKind::Denied, "{error}");
        }
    }
}
