//! Expands tokens and environment variables in `ssh_config` paths and commands, most of which `ssh -G` prints
//! verbatim.
//!
//! See TOKENS and ENVIRONMENT VARIABLES in `ssh_config(5)`.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::env::var;
use std::path::PathBuf;

/// The values of the `%` tokens for one connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SshTokens {
    values: Vec<(char, String)>,
    home: String,
}

/// The connection parameters that tokens can refer to.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::host) struct Connection<'a> {
    /// The host as given on the command line, before `HostName` is applied.
    pub(in crate::host) destination: &'a str,
    pub(in crate::host) host: &'a str,
    pub(super) alias: Option<&'a str>,
    pub(in crate::host) port: u16,
    pub(in crate::host) user: &'a str,
    /// The verbatim `ProxyJump` value.
    pub(in crate::host) jump: &'a str,
}

impl SshTokens {
    pub(in crate::host) fn new(connection: &Connection<'_>) -> Self {
        let local_host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let home = var("HOME").unwrap_or_default();
        let Connection { host, port, user, jump, .. } = connection;
        let hash =
            digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{local_host}{host}{port}{user}{jump}").as_bytes());
        let short_host = local_host.split('.').next().unwrap_or_default().to_owned();
        let values = vec![
            ('%', "%".to_owned()),
            ('C', crate::store::part::hex(hash.as_ref())),
            ('d', home.clone()),
            ('h', connection.host.to_owned()),
            ('i', rustix::process::getuid().as_raw().to_string()),
            ('j', connection.jump.to_owned()),
            ('k', connection.alias.unwrap_or(connection.destination).to_owned()),
            ('L', short_host),
            ('l', local_host),
            ('n', connection.destination.to_owned()),
            ('p', connection.port.to_string()),
            ('r', connection.user.to_owned()),
            ('u', super::route::local_user()),
        ];
        Self { values, home }
    }

    /// Returns a copy with additional tokens.
    pub(in crate::host) fn with(&self, extra: impl IntoIterator<Item = (char, String)>) -> Self {
        let mut tokens = self.clone();
        tokens.values.extend(extra);
        tokens
    }

    /// Expands tokens and `${VAR}` references. Fails on an unknown token or an unset variable.
    pub(super) fn expand(&self, text: &str) -> Result<String, String> {
        self.substitute(text, true)
    }

    /// Expands the tokens in a command, leaving variables to the shell.
    pub(super) fn expand_command(&self, text: &str) -> Result<String, String> {
        self.substitute(text, false)
    }

    fn substitute(&self, text: &str, with_variables: bool) -> Result<String, String> {
        let mut out = String::new();
        let mut rest = text;
        while let Some(index) = rest.find(['%', '$']) {
            out.push_str(&rest[..index]);
            rest = &rest[index..];
            if let Some((name, after)) = split_variable(rest).filter(|_| with_variables) {
                out.push_str(&var(name).map_err(|_| format!("variable {name} in {text} is not set"))?);
                rest = after;
            } else if let Some(token) = rest.strip_prefix('%') {
                let value = self.values.iter().find(|(name, _)| token.starts_with(*name));
                let (_, value) = value.ok_or_else(|| format!("unknown token in {text}"))?;
                out.push_str(value);
                rest = &token[1..];
            } else {
                out.push('$');
                rest = &rest[1..];
            }
        }

        out.push_str(rest);
        Ok(out)
    }

    /// Expands tokens, variables and a leading `~/` in a path.
    pub(super) fn expand_path(&self, text: &str) -> Result<PathBuf, String> {
        let text = self.expand(text)?;
        Ok(match text.strip_prefix("~/") {
            Some(rest) => PathBuf::from(&self.home).join(rest),
            None => PathBuf::from(text),
        })
    }
}

/// Splits a leading `${NAME}` into the name and the remaining text.
fn split_variable(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix("${")?.split_once('}')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares against the control socket path in the error message of `ssh -O check`, so no connection is
    /// made. Socket paths must be shorter than 108 bytes.
    #[test]
    fn expansion_matches_openssh() {
        if std::process::Command::new("ssh").arg("-V").output().is_err() {
            assert!(std::env::var_os("CI").is_none_or(|value| value.is_empty()), "ssh is missing");
            // The test harness would hide the output of `eprintln!`.
            std::io::Write::write_all(
                &mut std::io::stderr(),
                b"skipped expansion_matches_openssh: missing ssh\n",
            )
            .unwrap();
            return;
        }

        let connection = Connection {
            destination: "Node.Lab",
            host: "127.0.0.1",
            alias: Some("other"),
            port: 2222,
            user: "ann",
            jump: "",
        };

        for text in ["/none/%C", "/none/%h-%i-%k", "/none/%L-%l", "/none/%n-%p-%r-%u-%%-${HOME}-$x"] {
            let output = std::process::Command::new("ssh")
                .args([
                    "-F",
                    "/dev/null",
                    "-O",
                    "check",
                    "-p",
                    "2222",
                    "-l",
                    "ann",
                    "-o",
                    "HostName=127.0.0.1",
                ])
                .args(["-o", "HostKeyAlias=other", "-o", &format!("ControlPath={text}"), "Node.Lab"])
                .output()
                .expect("ssh runs");

            let expanded = SshTokens::new(&connection).expand(text).expect("known");
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(stderr.contains(&format!("({expanded})")), "{expanded}: {stderr}");
        }
    }

    /// OpenSSH reads the home directory from the account instead, so the two cannot be compared on every
    /// machine.
    #[test]
    fn home_directory_comes_from_the_environment() {
        let tokens = SshTokens::new(&Connection::default());
        let key = PathBuf::from(var("HOME").expect("set")).join("key");
        assert_eq!(tokens.expand_path("%d/key"), Ok(key.clone()));
        assert_eq!(tokens.expand_path("~/key"), Ok(key));
    }

    #[test]
    fn rejects_unknown_tokens_and_unset_variables() {
        let tokens = SshTokens::new(&Connection::default());
        for invalid in ["/a/%Q", "100%"] {
            assert!(tokens.expand(invalid).expect_err("no token").contains("unknown"), "{invalid}");
        }
        assert!(tokens.expand("${NO_SUCH_VARIABLE}/a").expect_err("not set").contains("NO_SUCH_VARIABLE"));
        assert_eq!(
            tokens.with([('H', "[h]:22".to_owned())]).expand("%H 100%%").as_deref(),
            Ok("[h]:22 100%")
        );
        assert!(tokens.expand_path("~/a").expect("a path").ends_with("a"));
    }
}
