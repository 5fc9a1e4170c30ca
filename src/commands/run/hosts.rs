//! Connects to the hosts before a headless run and prompts for SSH passphrases and unknown host keys.
//!
//! Without a terminal this is skipped, and the checks report what is missing.

use crate::backend::Hosts;
use crate::domain::{Failure, NodeName, NodeRow, SshPrompt, UnknownHost};
use crate::output::prompt::{self, LinePrompt};
use std::path::PathBuf;

const MAX_PASSPHRASE_ATTEMPTS: usize = 3;
/// The maximum number of connection attempts per host. Each jump host or key may need its own prompt.
const MAX_CONNECT_ATTEMPTS: usize = 8;

/// Connects to the host of each node, prompting as needed. Unreachable hosts are left for the checks to
/// report.
pub(super) async fn authenticate_hosts(
    hosts: &Hosts,
    rows: &[NodeRow],
    prompt: &mut LinePrompt,
) -> Result<(), Failure> {
    if !prompt::is_interactive() {
        return Ok(());
    }

    for row in rows {
        for _ in 0..MAX_CONNECT_ATTEMPTS {
            if hosts.boot_id(row).await.is_ok() {
                break;
            }
            let questions = hosts.watch_prompts().borrow().clone();
            let Some(question) = questions.first() else { break };
            let is_answered = match question {
                SshPrompt::Passphrase(path) => prompt_for_passphrase(hosts, path, prompt).await?,
                SshPrompt::HostKey(host) => prompt_for_host_key(hosts, host, prompt).await?,
            };
            if !is_answered {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Prompts for the passphrase of the key at `path`. Returns whether the key was unlocked.
async fn prompt_for_passphrase(hosts: &Hosts, path: &str, prompt: &mut LinePrompt) -> Result<bool, Failure> {
    for _ in 0..MAX_PASSPHRASE_ATTEMPTS {
        let Some(passphrase) =
            prompt.read_secret(&format!("Enter passphrase for key {path} (empty to skip):")).await?
        else {
            return Ok(false);
        };
        match hosts.unlock(&PathBuf::from(path), passphrase).await {
            Ok(()) => return Ok(true),
            Err(error) => crate::output::print_notice(&error.to_failure().to_line()),
        }
    }
    Ok(false)
}

/// Prompts the user to accept an unknown host key. Returns whether the key was recorded.
async fn prompt_for_host_key(
    hosts: &Hosts,
    host: &UnknownHost,
    prompt: &mut LinePrompt,
) -> Result<bool, Failure> {
    crate::output::print_notice(&format!(
        "unknown host key for {}: {} {}",
        host.name, host.algorithm, host.fingerprint
    ));
    crate::output::print_notice(
        "Verify the fingerprint on the host's console. If it differs, this is a different machine",
    );

    let name = host.node.as_ref().map_or(host.name.as_str(), NodeName::as_str);
    let question = format!("type {name} to add the key to {}, or anything else to reject it:", host.file);
    if prompt.read_line(&question).await?.as_deref() != Some(name) {
        return Ok(false);
    }

    match hosts.trust(host) {
        Ok(()) => Ok(true),
        Err(error) => {
            crate::output::print_notice(&error.to_failure().to_line());
            Ok(false)
        }
    }
}
