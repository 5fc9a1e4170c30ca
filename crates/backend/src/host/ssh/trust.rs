//! Host key verification, and the errors shown when it fails.

use super::keys::fingerprint;
use super::known_hosts::{EntryLocation, HostCertificate, HostKey, HostNames, KeyVerdict, KnownHosts};
use super::prompts::PromptState;
use super::route::Hop;
use super::tokens::SshTokens;
use super::{known_hosts_command, revoked};
use crate::Error;
use crate::clock;
use parking_lot::Mutex;
use pitstop_domain::{FailureKind, SshPrompt, UnknownHost};
use russh::client;
use russh::keys::ssh_key::certificate::CertType;
use russh::keys::{Certificate, HashAlg, PublicKey, PublicKeyOrCertificate};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Returns the hint for an unknown host key. Logging in with `ssh` shows the fingerprint and records the key
/// where pitstop reads it.
fn unknown_key_hint(hop: &Hop) -> String {
    if hop.known_hosts.first().is_some_and(|file| file.as_path() == Path::new("/dev/null")) {
        let host = &hop.target.host;
        return format!(
            "your ssh_config discards host keys (UserKnownHostsFile /dev/null); set ssh.known_hosts to a file \
             containing the output of ssh-keyscan {host}"
        );
    }
    "log in once with ssh, then retry".to_owned()
}

/// A slot in which the handler stores a rejected key and its verdict.
pub(super) type RejectedKey = Arc<Mutex<Option<(KeyVerdict, PublicKey)>>>;

/// The russh handler that verifies the host key during the handshake.
pub(super) struct HostKeyVerifier {
    /// Cleared once a key is accepted, because known hosts files can be large.
    known_hosts: KnownHosts,
    /// The key accepted in the initial handshake. Later key exchanges must present the same key.
    accepted: Option<PublicKey>,
    names: Vec<HostNames>,
    revoked_keys_file: Option<PathBuf>,
    command: Option<(String, SshTokens)>,
    rejected: RejectedKey,
    /// The line with which the host has refused all logins.
    pub(super) closure: Arc<Mutex<Option<String>>>,
}

impl HostKeyVerifier {
    pub(in crate::host) fn new(known_hosts: KnownHosts, hop: &Hop, rejected: RejectedKey) -> Self {
        Self {
            known_hosts,
            accepted: None,
            closure: Arc::default(),
            names: hop.all_names().cloned().collect(),
            revoked_keys_file: hop.revoked_keys_file.clone(),
            command: hop.known_hosts_command.clone(),
            rejected,
        }
    }

    /// Checks the key against `RevokedHostKeys`, then against `KnownHostsCommand` and the known hosts files.
    async fn verify(
        &mut self,
        presented: &PublicKeyOrCertificate,
        key: &PublicKey,
    ) -> Result<KeyVerdict, russh::Error> {
        if let Some(file) = &self.revoked_keys_file {
            let location = EntryLocation { file: file.clone(), line: 0 };
            match revoked::is_revoked(file, presented).await {
                Ok(false) => {}
                Ok(true) => return Ok(KeyVerdict::Revoked(location)),
                Err(reason) => return Ok(KeyVerdict::Unreadable(location, reason)),
            }
        }

        if let Some(command) = &self.command {
            match known_hosts_command::run(command, &self.names[0], Some(key)).await {
                Ok(lines) => self.known_hosts.add(known_hosts_command::OPTION_NAME, lines),
                Err(reason) => {
                    let location = EntryLocation { file: known_hosts_command::OPTION_NAME.into(), line: 0 };
                    return Ok(KeyVerdict::Unreadable(location, reason));
                }
            }
        }
        self.check_known_hosts(presented, key)
    }

    fn check_known_hosts(
        &self,
        presented: &PublicKeyOrCertificate,
        key: &PublicKey,
    ) -> Result<KeyVerdict, russh::Error> {
        let blob = key.to_bytes()?;
        let algorithm = key.algorithm();
        let plain = HostKey { algorithm: algorithm.as_str(), blob: &blob };
        let Some(certificate) = presented.certificate() else {
            return Ok(self.check_all_names(|names| self.known_hosts.check(names, plain)));
        };

        let authority = PublicKey::new(certificate.signature_key().clone(), "").to_bytes()?;
        let problem = certificate_problem(certificate);
        let presented = HostCertificate {
            key: plain,
            authority: &authority,
            principals: certificate.valid_principals(),
            problem: problem.as_deref(),
        };
        Ok(self.check_all_names(|names| self.known_hosts.check_certificate(names, &presented)))
    }

    /// Combines the verdicts for all names of the host.
    ///
    /// A key revoked under any name is rejected, and otherwise a key known under any name is accepted.
    /// Failing both, another key under any name is a mismatch, so that a changed key is never offered as a
    /// new one.
    fn check_all_names(&self, check: impl Fn(&HostNames) -> KeyVerdict) -> KeyVerdict {
        let mut verdicts: Vec<KeyVerdict> = self.names.iter().map(check).collect();
        let is_revoked = |verdict: &KeyVerdict| matches!(verdict, KeyVerdict::Revoked(_));
        let index = verdicts.iter().position(is_revoked);
        let index = index.or_else(|| verdicts.iter().position(|verdict| *verdict == KeyVerdict::Known));
        let index = index.or_else(|| verdicts.iter().position(KeyVerdict::is_changed));
        verdicts.swap_remove(index.unwrap_or_default())
    }
}

impl client::Handler for HostKeyVerifier {
    type Error = russh::Error;

    async fn auth_banner(&mut self, banner: &str, _: &mut client::Session) -> Result<(), Self::Error> {
        // PAM passes on what systemd has written to /run/nologin. Any other banner is shown at every login.
        const NOTICES: [&str; 2] = ["System is booting up", "System is going down"];
        if let Some(notice) = NOTICES.iter().find(|notice| banner.contains(**notice)) {
            *self.closure.lock() = Some((*notice).to_owned());
        }
        Ok(())
    }

    async fn check_server_key(&mut self, presented: &PublicKeyOrCertificate) -> Result<bool, Self::Error> {
        let key = presented.public_key();
        if let Some(accepted) = &self.accepted {
            return Ok(accepted.key_data() == key.key_data());
        }
        let verdict = self.verify(presented, &key).await?;
        if verdict == KeyVerdict::Known {
            self.accepted = Some(key);
            self.known_hosts = KnownHosts::default();
            return Ok(true);
        }
        *self.rejected.lock() = Some((verdict, key));
        Ok(false)
    }
}

/// Describes why a host certificate is invalid, if it is. Checks the type, critical options, validity period
/// and signature, but not the principals (see `PROTOCOL.certkeys`).
fn certificate_problem(certificate: &Certificate) -> Option<String> {
    let seconds = u64::try_from(clock::now().0 / 1000).unwrap_or_default();
    if certificate.cert_type() != CertType::Host {
        return Some("not a host certificate".to_owned());
    }
    if let Some((option, _)) = certificate.critical_options().iter().next() {
        return Some(format!("unsupported critical option {option}"));
    }
    if seconds < certificate.valid_after() {
        return Some("not yet valid".to_owned());
    }
    if seconds >= certificate.valid_before() {
        return Some("expired".to_owned());
    }

    let signer = certificate.signature_key().fingerprint(HashAlg::Sha256);
    certificate.validate_at(seconds, [&signer]).err().map(|_| "invalid signature".to_owned())
}

/// Builds the error for a rejected host key, with the location of the conflicting entry and a hint.
///
/// For an unknown key, this also queues a prompt to accept it. Other rejections cannot be overridden.
pub(super) fn untrusted_key_error(
    verdict: &KeyVerdict,
    key: &PublicKey,
    hop: &Hop,
    prompts: &PromptState,
) -> Error {
    let algorithm = key.algorithm();
    let algorithm = algorithm.as_str();
    let presented = format!("{algorithm} {}", fingerprint(key));
    let fail = |message: String| Error {
        is_host_key_changed: verdict.is_changed(),
        ..Error::new(FailureKind::Identity, "verify the host key of", hop.target.label(), message)
    };

    let changed_hint = "unless the host was reinstalled, this is a different machine. Verify the new key on the host's console \
         before replacing the entry. If the entry is for a node of another cluster, log in once with ssh to \
         this node's address";
    match verdict {
        KeyVerdict::Known | KeyVerdict::Unknown => {
            prompt_for_key(key, hop, prompts);
            fail("unknown host key".to_owned()).hint(unknown_key_hint(hop))
        }
        KeyVerdict::Changed(location) => {
            fail(format!("host key {presented} does not match the one in {location}")).hint(changed_hint)
        }
        KeyVerdict::OtherAlgorithm(location, recorded) => {
            fail(format!("the host presented {presented}, but {location} has a key of type {recorded}"))
                .hint(changed_hint)
        }
        KeyVerdict::Revoked(location) => {
            fail(format!("host key {presented} is revoked in {location}")).hint("generate a new host key")
        }
        KeyVerdict::AuthorityOnly(location) => {
            prompt_for_key(key, hop, prompts);
            fail(format!(
                "{location} specifies a certificate authority, but host key {presented} is unsigned or signed by a \
                 different one"
            ))
            .hint(unknown_key_hint(hop))
        }
        KeyVerdict::BadCertificate(location, reason) => {
            fail(format!("invalid host certificate (CA in {location}): {reason}"))
                .hint("issue a new host certificate")
        }
        KeyVerdict::Unreadable(location, reason) => {
            fail(format!("could not read {location}: {reason}")).hint("fix or remove it")
        }
    }
}

/// Queues a prompt to accept `key`, unless there is no file to store it in.
fn prompt_for_key(key: &PublicKey, hop: &Hop, prompts: &PromptState) {
    let Some(file) = &hop.accepted_keys_file else { return };
    prompts.add(SshPrompt::HostKey(UnknownHost {
        node: hop.node.clone(),
        name: hop.names.recorded.clone(),
        key: format_key(key),
        algorithm: key.algorithm().as_str().to_owned(),
        fingerprint: fingerprint(key),
        file: file.display().to_string(),
    }));
}

fn format_key(key: &PublicKey) -> String {
    let bare = PublicKey::new(key.key_data().clone(), "");
    bare.to_openssh().unwrap_or_default().trim().to_owned()
}
