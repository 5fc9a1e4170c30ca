//! Connects to the hosts before a headless run and prompts for SSH passphrases and unknown host keys.
//!
//! Without a terminal this is skipped, and the checks report what is missing.

use super::prompt::{self, LinePrompt};
use crate::backend::host::Hosts;
use crate::domain::host::{HostQuestion, UnknownHost};
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::report::Report;
use std::path::PathBuf;

const TRIES: usize = 3;
/// The maximum number of connection attempts per host. Each jump host or key may need its own prompt.
const ROUNDS: usize = 8;

/// Connects to the host of each node, prompting as needed. Unreachable hosts are left for the checks to report.
pub(super) async fn introduce(
    hosts: &Hosts,
    rows: &[NodeRow],
    prompt: &mut LinePrompt,
) -> Result<(), Report> {
    if !prompt::is_possible() {
        return Ok(());
    }
    for row in rows {
        for _ in 0..ROUNDS {
            if hosts.boot_id(row).await.is_ok() {
                break;
            }
            let questions = hosts.questions().borrow().clone();
            let Some(question) = questions.first() else { break };
            let is_answered = match question {
                HostQuestion::Passphrase(path) => unlock(hosts, path, prompt).await?,
                HostQuestion::HostKey(host) => trust(hosts, host, prompt).await?,
            };
            if !is_answered {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Prompts for the passphrase of the key at `path`. Returns whether the key was unlocked.
async fn unlock(hosts: &Hosts, path: &str, prompt: &mut LinePrompt) -> Result<bool, Report> {
    for _ in 0..TRIES {
        let Some(typed) = prompt.ask_masked(&format!("passphrase of the key {path} (empty = none):")).await?
        else {
            return Ok(false);
        };
        match hosts.unlock(&PathBuf::from(path), typed).await {
            Ok(()) => return Ok(true),
            Err(error) => super::notice(&error.report().line()),
        }
    }
    Ok(false)
}

/// Prompts the user to accept an unknown host key. Returns whether the key was recorded.
async fn trust(hosts: &Hosts, host: &UnknownHost, prompt: &mut LinePrompt) -> Result<bool, Report> {
    super::notice(&format!(
        "the host {} shows a key that is not recorded: {} {}",
        host.name, host.algorithm, host.fingerprint
    ));
    super::notice("Compare it on the host's own console. If it differs, another machine answers");
    let name = host.node.as_ref().map_or(host.name.as_str(), NodeName::as_str);
    let question = format!("type {name} to record it in {}, anything else to refuse:", host.file);
    if prompt.ask(&question).await?.as_deref() != Some(name) {
        return Ok(false);
    }
    match hosts.trust(host) {
        Ok(()) => Ok(true),
        Err(error) => {
            super::notice(&error.report().line());
            Ok(false)
        }
    }
}
