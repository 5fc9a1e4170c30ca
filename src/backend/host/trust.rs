//! Host key verification, and the errors shown when it fails.

use super::ask::PendingQuestions;
use super::keys::fingerprint;
use super::known_hosts::{HostCertificate, HostKey, HostNames, KeyPlace, KeyVerdict, KnownHosts};
use super::route::Hop;
use super::tokens::SshTokens;
use super::{known_hosts_command, revoked};
use crate::backend::clock;
use crate::backend::error::Error;
use crate::domain::host::{HostQuestion, UnknownHost};
use crate::domain::report::FailureKind;
use parking_lot::Mutex;
use russh::client;
use russh::keys::ssh_key::certificate::CertType;
use russh::keys::{Certificate, HashAlg, PublicKey, PublicKeyOrCertificate};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Returns the hint for an unknown host key. Logging in with `ssh` shows the fingerprint and records the key where
/// pitstop reads it.
fn log_in(hop: &Hop) -> String {
    if hop.known_hosts.first().is_some_and(|file| file.as_path() == Path::new("/dev/null")) {
        let host = &hop.target.host;
        return format!(
            "your ssh_config records no keys (UserKnownHostsFile /dev/null): name a file in ssh.known_hosts, with the lines of ssh-keyscan {host}"
        );
    }
    "log in once with ssh, then retry".to_owned()
}

/// A slot in which the handler stores a rejected key and its verdict.
pub(super) type Refused = Arc<Mutex<Option<(KeyVerdict, PublicKey)>>>;

/// The russh handler that verifies the host key during the handshake.
pub(super) struct HostKeyGuard {
    /// Cleared once a key is accepted, because known hosts files can be large.
    known: KnownHosts,
    /// The key accepted in the initial handshake. Later key exchanges must present the same key.
    accepted: Option<PublicKey>,
    names: Vec<HostNames>,
    revoked: Option<PathBuf>,
    command: Option<(String, SshTokens)>,
    refused: Refused,
}

impl HostKeyGuard {
    pub(super) fn new(known: KnownHosts, hop: &Hop, refused: Refused) -> Self {
        Self {
            known,
            accepted: None,
            names: hop.all_names().cloned().collect(),
            revoked: hop.revoked.clone(),
            command: hop.known_hosts_command.clone(),
            refused,
        }
    }

    /// Checks the key against `RevokedHostKeys`, then against `KnownHostsCommand` and the known hosts files.
    async fn judge(
        &mut self,
        shown: &PublicKeyOrCertificate,
        key: &PublicKey,
    ) -> Result<KeyVerdict, russh::Error> {
        if let Some(file) = &self.revoked {
            let place = KeyPlace { file: file.clone(), line: 0 };
            match revoked::is_revoked(file, shown).await {
                Ok(false) => {}
                Ok(true) => return Ok(KeyVerdict::Revoked(place)),
                Err(why) => return Ok(KeyVerdict::Unreadable(place, why)),
            }
        }
        if let Some(command) = &self.command {
            match known_hosts_command::run(command, &self.names[0], Some(key)).await {
                Ok(lines) => self.known.add(known_hosts_command::NAME, lines),
                Err(why) => {
                    let place = KeyPlace { file: known_hosts_command::NAME.into(), line: 0 };
                    return Ok(KeyVerdict::Unreadable(place, why));
                }
            }
        }
        self.by_files(shown, key)
    }

    fn by_files(&self, shown: &PublicKeyOrCertificate, key: &PublicKey) -> Result<KeyVerdict, russh::Error> {
        let blob = key.to_bytes()?;
        let algorithm = key.algorithm();
        let plain = HostKey { algorithm: algorithm.as_str(), blob: &blob };
        let Some(certificate) = shown.certificate() else {
            return Ok(self.by_any_name(|names| self.known.check(names, plain)));
        };
        let authority = PublicKey::new(certificate.signature_key().clone(), "").to_bytes()?;
        let defect = defect(certificate);
        let shown = HostCertificate {
            key: plain,
            authority: &authority,
            principals: certificate.valid_principals(),
            defect: defect.as_deref(),
        };
        Ok(self.by_any_name(|names| self.known.check_certificate(names, &shown)))
    }

    /// Combines the verdicts for all names of the host.
    ///
    /// A key revoked under any name is rejected, and otherwise a key known under any name is accepted. Failing both,
    /// the name used to connect decides, because the other names may belong to a host in another cluster.
    fn by_any_name(&self, judge: impl Fn(&HostNames) -> KeyVerdict) -> KeyVerdict {
        let mut verdicts: Vec<KeyVerdict> = self.names.iter().map(judge).collect();
        let is_revoked = |verdict: &KeyVerdict| matches!(verdict, KeyVerdict::Revoked(_));
        let decides = verdicts.iter().position(is_revoked);
        let decides = decides.or_else(|| verdicts.iter().position(|verdict| *verdict == KeyVerdict::Known));
        verdicts.swap_remove(decides.unwrap_or_default())
    }
}

impl client::Handler for HostKeyGuard {
    type Error = russh::Error;

    async fn check_server_key(&mut self, shown: &PublicKeyOrCertificate) -> Result<bool, Self::Error> {
        let key = shown.public_key();
        if let Some(accepted) = &self.accepted {
            return Ok(accepted.key_data() == key.key_data());
        }
        let verdict = self.judge(shown, &key).await?;
        if verdict == KeyVerdict::Known {
            self.accepted = Some(key);
            self.known = KnownHosts::default();
            return Ok(true);
        }
        *self.refused.lock() = Some((verdict, key));
        Ok(false)
    }
}

/// Describes why a host certificate is invalid, if it is. Checks the type, critical options, validity period and
/// signature, but not the principals (see `PROTOCOL.certkeys`).
fn defect(certificate: &Certificate) -> Option<String> {
    let seconds = u64::try_from(clock::now().0 / 1000).unwrap_or_default();
    if certificate.cert_type() != CertType::Host {
        return Some("it is a user's certificate".to_owned());
    }
    if let Some((option, _)) = certificate.critical_options().iter().next() {
        return Some(format!("it has the critical option {option}, which is unknown"));
    }
    if seconds < certificate.valid_after() {
        return Some("it is not valid yet".to_owned());
    }
    if seconds >= certificate.valid_before() {
        return Some("it has expired".to_owned());
    }
    let signer = certificate.signature_key().fingerprint(HashAlg::Sha256);
    certificate.validate_at(seconds, [&signer]).err().map(|_| "its signature does not hold".to_owned())
}

/// Builds the error for a rejected host key, with the location of the conflicting entry and a hint.
///
/// For an unknown key, this also queues a prompt to accept it. Other rejections cannot be overridden.
pub(super) fn not_trusted(
    verdict: &KeyVerdict,
    key: &PublicKey,
    hop: &Hop,
    desk: &PendingQuestions,
) -> Error {
    let algorithm = key.algorithm();
    let algorithm = algorithm.as_str();
    let shown = format!("{algorithm} {}", fingerprint(key));
    let fail = |message: String| Error::new(FailureKind::Identity, "trust", hop.target.label(), message);
    let changed = "if the host was not reinstalled, another machine answers. Compare the new key on the host's \
                   own console before you replace the line";
    match verdict {
        KeyVerdict::Known | KeyVerdict::Unknown => {
            ask(key, hop, desk);
            fail("host key unknown".to_owned()).hint(log_in(hop))
        }
        KeyVerdict::Changed(place) => {
            fail(format!("the host shows another key than the one in {place}: {shown}")).hint(changed)
        }
        KeyVerdict::OtherAlgorithm(place, recorded) => {
            fail(format!("the host shows {shown}, but {place} records a key of type {recorded}"))
                .hint(changed)
        }
        KeyVerdict::Revoked(place) => {
            fail(format!("the host's key is revoked in {place}: {shown}")).hint("the host needs a new key")
        }
        KeyVerdict::AuthorityOnly(place) => {
            ask(key, hop, desk);
            fail(format!(
                "a certificate authority is recorded ({place}), but the host shows a plain key, or one that another authority signed: {shown}"
            ))
            .hint(log_in(hop))
        }
        KeyVerdict::BadCertificate(place, why) => {
            fail(format!("the host's certificate by the authority in {place} does not hold: {why}"))
                .hint("the host needs a new certificate")
        }
        KeyVerdict::Unreadable(place, why) => {
            fail(format!("{place} cannot be read: {why}")).hint("repair or remove it")
        }
    }
}

/// Queues a prompt to accept `key`, unless there is no file to store it in.
fn ask(key: &PublicKey, hop: &Hop, desk: &PendingQuestions) {
    let Some(file) = &hop.record else { return };
    desk.ask(HostQuestion::HostKey(UnknownHost {
        node: hop.node.clone(),
        name: hop.names.recorded.clone(),
        key: line_of(key),
        algorithm: key.algorithm().as_str().to_owned(),
        fingerprint: fingerprint(key),
        file: file.display().to_string(),
    }));
}

fn line_of(key: &PublicKey) -> String {
    let bare = PublicKey::new(key.key_data().clone(), "");
    bare.to_openssh().unwrap_or_default().trim().to_owned()
}
