//! SSH prompts for the user: key passphrases and confirmation of unknown host keys.
//!
//! Nothing blocks on a prompt. A connection attempt registers its prompt and fails, and the next attempt uses the
//! response. Passphrases are discarded after use, while the decrypted keys stay in memory.

use super::Hosts;
use super::keys;
use super::known_hosts::{HostKey, KeyVerdict, KnownHosts};
use crate::backend::error::Error;
use crate::backend::state_file::create_private_dir;
use crate::domain::host::{HostQuestion, UnknownHost};
use crate::domain::report::FailureKind;
use parking_lot::Mutex;
use russh::keys::{PrivateKey, PublicKey};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// The pending prompts and the keys that have been decrypted.
pub(super) struct PendingQuestions {
    questions: watch::Sender<Vec<HostQuestion>>,
    keys: Mutex<BTreeMap<PathBuf, Arc<PrivateKey>>>,
}

impl Default for PendingQuestions {
    fn default() -> Self {
        Self { questions: watch::Sender::new(Vec::new()), keys: Mutex::default() }
    }
}

impl PendingQuestions {
    /// Registers a prompt unless it is already pending.
    pub(super) fn ask(&self, question: HostQuestion) {
        self.questions.send_if_modified(|questions| {
            let is_new = !questions.contains(&question);
            if is_new {
                // Keep only the newest key for each host.
                questions.retain(|asked| !is_same_host(asked, &question));
                questions.push(question);
            }
            is_new
        });
    }

    /// Removes the prompts that match the predicate.
    pub(super) fn settle(&self, is_settled: impl Fn(&HostQuestion) -> bool) {
        self.questions.send_if_modified(|questions| {
            let before = questions.len();
            questions.retain(|question| !is_settled(question));
            questions.len() != before
        });
    }

    /// Returns the decrypted key for `path`, if it has been unlocked.
    pub(super) fn key(&self, path: &Path) -> Option<Arc<PrivateKey>> {
        self.keys.lock().get(path).cloned()
    }
}

fn is_same_host(a: &HostQuestion, b: &HostQuestion) -> bool {
    matches!((a, b), (HostQuestion::HostKey(a), HostQuestion::HostKey(b)) if a.name == b.name)
}

impl Hosts {
    /// Subscribes to the list of pending prompts.
    pub fn questions(&self) -> watch::Receiver<Vec<HostQuestion>> {
        self.inner.desk.questions.subscribe()
    }

    /// Decrypts a key file and keeps the key in memory until the process exits. The passphrase is zeroized on return
    /// and never appears in an error.
    pub async fn unlock(&self, path: &Path, passphrase: Zeroizing<String>) -> Result<(), Error> {
        let shown = path.display().to_string();
        let fail = |why: &str| Error::new(FailureKind::Unauthorized, "open the key", &shown, why);
        let file = path.to_owned();
        // bcrypt is slow by design.
        let opened = tokio::task::spawn_blocking(move || keys::open(&file, &passphrase)).await;
        let key = match opened {
            Ok(Ok(key)) => key,
            Ok(Err(why)) => return Err(fail(&why)),
            Err(_) => return Err(fail("it could not be opened")),
        };
        let mut kept = self.inner.desk.keys.lock();
        kept.insert(path.to_owned(), Arc::new(key));
        drop(kept);
        self.inner.desk.settle(|question| *question == HostQuestion::Passphrase(shown.clone()));
        Ok(())
    }

    /// Adds a host key from a pending prompt to pitstop's own known hosts file (`record` in the options).
    ///
    /// Only a key that the host presented and that conflicts with no entry is accepted, never a changed or revoked one.
    pub fn trust(&self, host: &UnknownHost) -> Result<(), Error> {
        let fail = |kind, why: &str| Error::new(kind, "record the key of", &host.name, why);
        let question = HostQuestion::HostKey(host.clone());
        if !self.inner.desk.questions.borrow().contains(&question) {
            return Err(fail(FailureKind::Conflict, "this key was not shown, or another one was meanwhile"));
        }
        let file = PathBuf::from(&host.file);
        let known = KnownHosts::load(std::slice::from_ref(&file))
            .map_err(|(_, error)| fail(FailureKind::Local, &error.to_string()))?;
        let key = PublicKey::from_openssh(&host.key)
            .map_err(|error| fail(FailureKind::Unexpected, &error.to_string()))?;
        let blob = key.to_bytes().map_err(|error| fail(FailureKind::Unexpected, &error.to_string()))?;
        let algorithm = key.algorithm();
        let shown = HostKey { algorithm: algorithm.as_str(), blob: &blob };
        match known.check_name(&host.name, shown) {
            KeyVerdict::Known => {}
            KeyVerdict::Unknown | KeyVerdict::AuthorityOnly(_) => {
                append(&file, &format!("{} {}\n", host.name, host.key))
                    .map_err(|error| fail(FailureKind::Local, &format!("{}: {error}", file.display())))?;
            }
            _ => return Err(fail(FailureKind::Identity, "the file speaks against this key")),
        }
        self.inner.desk.settle(|asked| *asked == question);
        Ok(())
    }
}

/// Appends a line to `file` and syncs it. A new file is accessible only to its owner.
fn append(file: &Path, line: &str) -> std::io::Result<()> {
    if let Some(dir) = file.parent() {
        create_private_dir(dir)?;
    }
    let is_open_ended = std::fs::read(file).is_ok_and(|text| !text.is_empty() && !text.ends_with(b"\n"));
    let mut out = std::fs::OpenOptions::new().append(true).create(true).mode(0o600).open(file)?;
    let line = if is_open_ended { format!("\n{line}") } else { line.to_owned() };
    out.write_all(line.as_bytes())?;
    out.sync_all()
}
