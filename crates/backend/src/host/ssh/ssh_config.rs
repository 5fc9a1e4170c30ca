//! Reads the user's OpenSSH configuration by running `ssh -G HOST`.
//!
//! Reimplementing the `ssh_config` parser would get `Match`, `Include` and tokens wrong. `ssh` is never run
//! through a shell, and names that are invalid or could be mistaken for an option are rejected beforehand.

use super::tokens::{Connection, SshTokens};
use crate::process::{self, ProcessError};
use crate::{Error, Result};
use pitstop_domain::FailureKind;
use std::path::PathBuf;
use std::time::Duration;

/// The timeout for `ssh -G`. It typically takes 5 ms, but `Match exec` can be slower.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The `ssh` program used to resolve the user's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenSsh {
    /// The name or path of the program. If it is not installed, only pitstop's settings apply.
    pub program: PathBuf,
    /// A configuration file that replaces the default ones (`-F`).
    pub config: Option<PathBuf>,
}

/// The relevant OpenSSH settings for one host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HostConfig {
    pub(in crate::host) user: Option<String>,
    pub(in crate::host) hostname: Option<String>,
    pub(in crate::host) port: Option<u16>,
    pub(super) alias: Option<String>,
    pub(in crate::host) identity_files: Vec<PathBuf>,
    pub(super) identities_only: bool,
    pub(in crate::host) agent: Option<IdentityAgent>,
    pub(in crate::host) certificates: Vec<PathBuf>,
    pub(in crate::host) known_hosts: Vec<PathBuf>,
    /// The `RevokedHostKeys` file.
    pub(super) revoked_keys_file: Option<PathBuf>,
    pub(in crate::host) known_hosts_command: Option<String>,
    pub(in crate::host) tokens: SshTokens,
    pub(in crate::host) jump: Vec<String>,
    pub(in crate::host) proxy_command: Option<String>,
    /// The same command before its tokens are expanded.
    proxy_template: Option<String>,
    pub(in crate::host) connect_timeout: Option<Duration>,
}

impl HostConfig {
    /// Returns whether both log in as the same user, on the same port and through the same proxies.
    pub(super) fn has_same_path(&self, other: &Self) -> bool {
        (&self.user, self.port, &self.jump, &self.proxy_template)
            == (&other.user, other.port, &other.jump, &other.proxy_template)
    }

    /// Returns whether both have the same settings, ignoring the host name and tokens.
    pub(super) fn has_same_settings(&self, other: &Self) -> bool {
        let normalize = |config: &Self| Self {
            hostname: None,
            proxy_command: None,
            tokens: SshTokens::default(),
            ..config.clone()
        };
        normalize(self) == normalize(other)
    }
}

/// An explicit `IdentityAgent` setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum IdentityAgent {
    Disabled,
    Socket(PathBuf),
}

/// Returns whether `name` is a plausible host name or IP address.
///
/// Allows letters, digits, dots, hyphens and underscores, plus colons and a zone for IPv6. A leading hyphen
/// is rejected because it would be parsed as an option.
pub(crate) fn is_host_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-:%".contains(c);
    !name.is_empty() && name.len() <= 255 && !name.starts_with('-') && name.chars().all(is_allowed)
}

/// Returns whether `name` is safe to pass to `ssh` as a user name.
pub(super) fn is_user_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-@\\+$".contains(c);
    !name.is_empty() && !name.starts_with('-') && name.chars().all(is_allowed)
}

impl OpenSsh {
    /// Runs `ssh -G` for `host`. Returns `None` if the program is not installed.
    pub(super) async fn resolve_config(
        &self,
        host: &str,
        port: Option<u16>,
        user: Option<&str>,
    ) -> Result<Option<HostConfig>> {
        let fail = |kind, reason: &str| Error::new(kind, "read the SSH configuration for", host, reason);
        let mut command = process::command(&self.program);
        command.arg("-G");

        if let Some(file) = &self.config {
            command.arg("-F").arg(file);
        }
        if let Some(port) = port {
            command.arg("-p").arg(port.to_string());
        }

        // `Match user` and some tokens depend on the user.
        if let Some(user) = user {
            command.arg("-l").arg(user);
        }
        command.arg("--").arg(host);

        let output = match process::output(&mut command, RESOLVE_TIMEOUT).await {
            Ok(output) => output,
            Err(ProcessError::Io(error)) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(ProcessError::Io(error)) => return Err(fail(FailureKind::Local, &error.to_string())),
            Err(ProcessError::Timeout) => {
                return Err(fail(FailureKind::Timeout, "ssh -G timed out after 5s"));
            }
        };

        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            // Prefer the line that locates the error. The last line only reports that `ssh` is terminating.
            let mut lines = stderr.lines().filter(|line| !line.trim().is_empty());
            let line = lines.find(|line| line.contains(": line ")).or_else(|| stderr.lines().last());
            let line = line.unwrap_or("ssh -G failed");
            return Err(
                fail(FailureKind::Local, line).hint("fix your ssh_config, or set ssh.use_ssh_config = false")
            );
        }

        let config = parse(&String::from_utf8_lossy(&output.stdout), host);
        config.map(Some).map_err(|reason| fail(FailureKind::Local, &reason).hint("fix your ssh_config"))
    }
}

/// Parses the output of `ssh -G`, which has one lowercase key and its value per line. Tokens in file names
/// are not yet expanded.
fn parse(text: &str, destination: &str) -> Result<HostConfig, String> {
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    let lines: Vec<(&str, &str)> = lines.map(|(key, value)| (key, value.trim())).collect();
    let all = |key: &'static str| {
        let values_of_key =
            lines.iter().copied().filter(move |(name, _)| *name == key).map(|(_, value)| value);
        values_of_key.filter(|value| !value.eq_ignore_ascii_case("none"))
    };
    let first = |key: &'static str| all(key).next();
    let hostname = first("hostname");
    let alias = first("hostkeyalias");
    let user = first("user");

    let port = first("port").and_then(|port| port.parse().ok());
    let jump = first("proxyjump");
    let tokens = SshTokens::new(&Connection {
        destination,
        host: hostname.unwrap_or(destination),
        alias,
        port: port.unwrap_or(22),
        user: user.unwrap_or_default(),
        jump: jump.unwrap_or_default(),
    });

    let paths = |values: &mut dyn Iterator<Item = &str>| -> Result<Vec<PathBuf>, String> {
        values.map(|value| tokens.expand_path(value)).collect()
    };
    let known_hosts = all("userknownhostsfile").chain(all("globalknownhostsfile"));
    let known_hosts: Result<Vec<Vec<PathBuf>>, String> =
        known_hosts.map(|value| split_paths(value, &tokens)).collect();

    Ok(HostConfig {
        user: user.map(str::to_owned),
        hostname: hostname.map(str::to_owned),
        port,
        alias: alias.map(str::to_owned),
        identity_files: paths(&mut all("identityfile"))?,
        identities_only: first("identitiesonly") == Some("yes"),
        agent: parse_identity_agent(&lines, &tokens)?,
        certificates: paths(&mut all("certificatefile"))?,
        known_hosts: known_hosts?.concat(),
        revoked_keys_file: first("revokedhostkeys").map(|file| tokens.expand_path(file)).transpose()?,
        known_hosts_command: first("knownhostscommand").map(str::to_owned),
        jump: jump.map(|hops| hops.split(',').map(|hop| hop.trim().to_owned()).collect()).unwrap_or_default(),
        proxy_template: first("proxycommand").map(str::to_owned),
        proxy_command: first("proxycommand").map(|command| tokens.expand_command(command)).transpose()?,
        connect_timeout: first("connecttimeout").and_then(|text| text.parse().ok()).map(Duration::from_secs),
        tokens,
    })
}

/// Splits a list of paths. `ssh -G` does not quote paths that contain spaces, so the longest one that exists
/// is chosen.
fn split_paths(line: &str, tokens: &SshTokens) -> Result<Vec<PathBuf>, String> {
    let parts: Vec<&str> = line.split_whitespace().collect();
    let mut paths = Vec::new();
    let mut start = 0;
    while start < parts.len() {
        let name = |end: &usize| tokens.expand_path(&parts[start..*end].join(" "));
        let ends = (start + 1..=parts.len()).rev();
        let end = ends.into_iter().find(|end| name(end).is_ok_and(|path| path.exists())).unwrap_or(start + 1);
        paths.push(name(&end)?);
        start = end;
    }
    Ok(paths)
}

/// Parses `IdentityAgent`, which is a socket path, an environment variable (`$X`), `SSH_AUTH_SOCK` or `none`.
fn parse_identity_agent(lines: &[(&str, &str)], tokens: &SshTokens) -> Result<Option<IdentityAgent>, String> {
    let Some((_, value)) = lines.iter().find(|(key, _)| *key == "identityagent") else { return Ok(None) };
    Ok(match *value {
        "SSH_AUTH_SOCK" => None,
        none if none.eq_ignore_ascii_case("none") => Some(IdentityAgent::Disabled),
        value => {
            let from_env = value.strip_prefix('$').and_then(std::env::var_os).map(PathBuf::from);
            Some(IdentityAgent::Socket(from_env.map_or_else(|| tokens.expand_path(value), Ok)?))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ssh_config_output() {
        let home = PathBuf::from(std::env::var("HOME").unwrap_or_default());
        let text = "user x\nhostname 10.0.0.9\nport 2222\nidentityfile ~/.ssh/id_%h\nidentitiesonly yes\n\
                    identityagent none\ncertificatefile none\nproxyjump ops@bastion:2222,second\n\
                    userknownhostsfile /tmp/%n ~/%k\nglobalknownhostsfile none\nproxycommand none\n\
                    hostkeyalias other\nrevokedhostkeys /r/%p\nknownhostscommand /bin/keys %H\n";
        let config = parse(text, "cp-1").expect("understood");
        assert_eq!(config.user.as_deref(), Some("x"));
        assert_eq!((config.hostname.as_deref(), config.port), (Some("10.0.0.9"), Some(2222)));
        assert_eq!(config.identity_files, [home.join(".ssh/id_10.0.0.9")]);
        assert_eq!(config.known_hosts, [PathBuf::from("/tmp/cp-1"), home.join("other")]);
        assert_eq!(config.jump, ["ops@bastion:2222", "second"]);
        assert_eq!(config.agent, Some(IdentityAgent::Disabled));
        assert_eq!(config.revoked_keys_file, Some(PathBuf::from("/r/2222")));
        assert_eq!(config.known_hosts_command.as_deref(), Some("/bin/keys %H"), "with its tokens");
        assert!(config.identities_only && config.certificates.is_empty() && config.proxy_command.is_none());
        assert!(parse("identityfile ${NO_SUCH_VARIABLE}/x\n", "cp-1").is_err());
    }

    #[test]
    fn parses_paths_with_spaces() {
        let dir = tempfile::tempdir().expect("a directory");
        let first = dir.path().join("Jane Doe hosts");
        let other = dir.path().join("more");
        std::fs::write(&first, "").expect("written");
        let line = format!("userknownhostsfile {} {}\n", first.display(), other.display());
        assert_eq!(parse(&line, "cp-1").expect("understood").known_hosts, [first, other]);
    }

    #[test]
    fn rejects_invalid_host_and_user_names() {
        for good in ["cp-1", "10.0.0.1", "fe80::1%eth0", "a.b_c"] {
            assert!(is_host_name(good), "{good}");
        }
        for bad in ["", "-oProxyCommand=x", "a b", "a;b", "$(id)", "a\nb", "`id`", "a/b", "x'y"] {
            assert!(!is_host_name(bad), "{bad}");
        }
        assert!(is_user_name("ops") && !is_user_name("-l") && !is_user_name("a b"));
    }
}
