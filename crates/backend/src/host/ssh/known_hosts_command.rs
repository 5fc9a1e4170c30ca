//! Runs the user's `KnownHostsCommand`, whose output supplements the known hosts files.

use super::keys::fingerprint;
use super::known_hosts::HostNames;
use super::tokens::SshTokens;
use crate::process::{self, ProcessError};
use pitstop_domain::base::shell;
use russh::keys::PublicKey;
use std::time::Duration;

/// The name of the `ssh_config` option.
pub(super) const OPTION_NAME: &str = "KnownHostsCommand";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the command for a host and returns its output. Called once before the host's key is known and again
/// with the presented key.
pub(super) async fn run(
    (command, tokens): &(String, SshTokens),
    names: &HostNames,
    presented: Option<&PublicKey>,
) -> Result<String, String> {
    let none = || "NONE".to_owned();
    let tokens = tokens.with([
        ('H', names.recorded.clone()),
        ('I', if presented.is_some() { "HOSTNAME" } else { "ORDER" }.to_owned()),
        ('t', presented.map_or_else(none, |key| key.algorithm().as_str().to_owned())),
        ('f', presented.map_or_else(none, fingerprint)),
        ('K', presented.and_then(key_base64).unwrap_or_else(none)),
    ]);

    let mut argv = shell::split(command)?.into_iter();
    let program = argv.next().filter(|program| program.starts_with('/')).ok_or("not an absolute path")?;
    let arguments = argv.map(|arg| tokens.expand(&arg)).collect::<Result<Vec<_>, _>>()?;
    let output = process::output(process::command(&program).args(arguments), COMMAND_TIMEOUT).await;
    let output = output.map_err(|error| match error {
        ProcessError::Timeout => format!("{program} timed out"),
        ProcessError::Io(error) => format!("{program}: {error}"),
    })?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!("{program}: {}", output.status))
    }
}

/// Returns the key in base64, without its type.
fn key_base64(key: &PublicKey) -> Option<String> {
    key.to_openssh().ok()?.split(' ').nth(1).map(|encoded| encoded.trim().to_owned())
}
