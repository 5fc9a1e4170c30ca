//! SSH prompts for the user: key passphrases and confirmation of unknown host keys.
//!
//! Nothing blocks on a prompt. A connection attempt registers its prompt and fails, and the next attempt uses
//! the response. Passphrases are discarded after use, while the decrypted keys stay in memory.

use super::SshClient;
use super::keys;
use super::known_hosts::{HostKey, KeyVerdict, KnownHosts};
use crate::input_file;
use crate::state_file::create_private_dir;
use crate::{Error, Result};
use parking_lot::Mutex;
use pitstop_domain::{FailureKind, SshPrompt, UnknownHost};
use russh::keys::{PrivateKey, PublicKey};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// The pending prompts and the keys that have been decrypted.
#[derive(Default)]
pub(in crate::host) struct PromptState {
    prompts: watch::Sender<Vec<SshPrompt>>,
    keys: Mutex<BTreeMap<PathBuf, Arc<PrivateKey>>>,
}

impl PromptState {
    /// Registers a prompt unless it is already pending.
    pub(in crate::host) fn add(&self, prompt: SshPrompt) {
        self.prompts.send_if_modified(|prompts| {
            let is_new = !prompts.contains(&prompt);
            if is_new {
                // Keep only the newest key for each host.
                prompts.retain(|pending| !is_same_host(pending, &prompt));
                prompts.push(prompt);
            }
            is_new
        });
    }

    /// Removes the prompts that match the predicate.
    pub(super) fn remove_where(&self, predicate: impl Fn(&SshPrompt) -> bool) {
        self.prompts.send_if_modified(|prompts| {
            let before = prompts.len();
            prompts.retain(|prompt| !predicate(prompt));
            prompts.len() != before
        });
    }

    /// Returns the decrypted key for `path`, if it has been unlocked.
    pub(super) fn unlocked_key(&self, path: &Path) -> Option<Arc<PrivateKey>> {
        self.keys.lock().get(path).cloned()
    }
}

fn is_same_host(a: &SshPrompt, b: &SshPrompt) -> bool {
    matches!((a, b), (SshPrompt::HostKey(a), SshPrompt::HostKey(b)) if a.name == b.name)
}

impl SshClient {
    /// Subscribes to the list of pending prompts.
    pub(in crate::host) fn watch_prompts(&self) -> watch::Receiver<Vec<SshPrompt>> {
        self.inner.prompts.prompts.subscribe()
    }

    /// Decrypts a key file and keeps the key in memory until the process exits. The passphrase is zeroized on
    /// return and never appears in an error.
    pub(in crate::host) async fn unlock(&self, path: &Path, passphrase: Zeroizing<String>) -> Result<()> {
        let display_path = path.display().to_string();
        let fail = |reason: &str| Error::new(FailureKind::Unauthorized, "decrypt key", &display_path, reason);
        let file = path.to_owned();
        // bcrypt is slow by design.
        let decrypted = tokio::task::spawn_blocking(move || keys::decrypt_key_file(&file, &passphrase)).await;
        let key = decrypted.map_err(|_| fail("decryption failed"))?.map_err(|reason| fail(&reason))?;
        self.inner.prompts.keys.lock().insert(path.to_owned(), Arc::new(key));
        self.inner.prompts.remove_where(|prompt| *prompt == SshPrompt::Passphrase(display_path.clone()));
        Ok(())
    }

    /// Adds a host key from a pending prompt to pitstop's own known hosts file (`record` in the options).
    ///
    /// Only a key that the host presented and that conflicts with no entry is accepted, never a changed or
    /// revoked one.
    pub(in crate::host) fn trust(&self, host: &UnknownHost) -> Result<()> {
        let fail = |kind, reason: &str| Error::new(kind, "save the host key of", &host.name, reason);
        let prompt = SshPrompt::HostKey(host.clone());
        if !self.inner.prompts.prompts.borrow().contains(&prompt) {
            return Err(fail(FailureKind::Conflict, "this key does not match the pending prompt"));
        }

        let file = PathBuf::from(&host.file);
        let known_hosts = KnownHosts::load(std::slice::from_ref(&file))
            .map_err(|(_, error)| fail(FailureKind::Local, &error.to_string()))?;
        let key = PublicKey::from_openssh(&host.key)
            .map_err(|error| fail(FailureKind::Unexpected, &error.to_string()))?;
        let blob = key.to_bytes().map_err(|error| fail(FailureKind::Unexpected, &error.to_string()))?;
        let algorithm = key.algorithm();
        let presented = HostKey { algorithm: algorithm.as_str(), blob: &blob };

        match known_hosts.check_name(&host.name, presented) {
            KeyVerdict::Known => {}
            KeyVerdict::Unknown | KeyVerdict::AuthorityOnly(_) => {
                append_line(&file, &format!("{} {}\n", host.name, host.key))
                    .map_err(|error| fail(FailureKind::Local, &format!("{}: {error}", file.display())))?;
            }
            _ => return Err(fail(FailureKind::Identity, "the known hosts file conflicts with this key")),
        }

        self.inner.prompts.remove_where(|pending| *pending == prompt);
        Ok(())
    }
}

/// Appends a line to `file` and syncs it. A new file is accessible only to its owner.
fn append_line(file: &Path, line: &str) -> std::io::Result<()> {
    if let Some(dir) = file.parent() {
        create_private_dir(dir)?;
    }
    let lacks_newline = input_file::read(file, input_file::HOST_KEYS)
        .is_ok_and(|text| !text.is_empty() && !text.ends_with(b"\n"));
    let mut out = std::fs::OpenOptions::new().append(true).create(true).mode(0o600).open(file)?;
    let line = if lacks_newline { format!("\n{line}") } else { line.to_owned() };
    out.write_all(line.as_bytes())?;
    out.sync_all()
}
