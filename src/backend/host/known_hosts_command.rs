//! `KnownHostsCommand`: a program of the operator's that prints known hosts, beside those in files.

use super::keys::fingerprint;
use super::known_hosts::HostNames;
use super::tokens::SshTokens;
use crate::backend::process::{self, ProcessError};
use crate::domain::shell;
use russh::keys::PublicKey;
use std::time::Duration;

pub(super) const NAME: &str = "KnownHostsCommand";
const LIMIT: Duration = Duration::from_secs(5);

/// What it prints for a host: before its key is known, and once more for the key that it shows.
pub(super) async fn run(
    (command, tokens): &(String, SshTokens),
    names: &HostNames,
    shown: Option<&PublicKey>,
) -> Result<String, String> {
    let none = || "NONE".to_owned();
    let tokens = tokens.with([
        ('H', names.recorded.clone()),
        ('I', if shown.is_some() { "HOSTNAME" } else { "ORDER" }.to_owned()),
        ('t', shown.map_or_else(none, |key| key.algorithm().as_str().to_owned())),
        ('f', shown.map_or_else(none, fingerprint)),
        ('K', shown.and_then(body).unwrap_or_else(none)),
    ]);
    let mut words = shell::split(command)?.into_iter();
    let program = words.next().filter(|program| program.starts_with('/')).ok_or("it is no absolute path")?;
    let arguments = words.map(|word| tokens.expand(&word)).collect::<Result<Vec<_>, _>>()?;
    let output = process::output(process::command(&program).args(arguments), LIMIT).await;
    let output = output.map_err(|error| match error {
        ProcessError::Timeout => format!("{program} does not end"),
        ProcessError::Io(error) => format!("{program}: {error}"),
    })?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!("{program}: {}", output.status))
    }
}

/// The key in base64, without its type.
fn body(key: &PublicKey) -> Option<String> {
    key.to_openssh().ok()?.split(' ').nth(1).map(|body| body.trim().to_owned())
}
