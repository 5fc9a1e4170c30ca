//! SSH authentication with public keys and certificates, from an agent or from files. Passwords are not
//! supported.

use super::keys::{self, KeyFile, KeyUnavailable, fingerprint, is_same_key};
use super::prompts::PromptState;
use super::route::Hop;
use super::trust::HostKeyVerifier;
use crate::clock::now;
use crate::{Error, Result};
use pitstop_domain::{FailureKind, SshPrompt};
use russh::Signer;
use russh::client::{AuthResult, Handle};
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::signature::Signer as _;
use russh::keys::ssh_key::Signature;
use russh::keys::ssh_key::private::KeypairData;
use russh::keys::{Algorithm, HashAlg, PrivateKey, PrivateKeyWithHashAlg};
use std::sync::Arc;
use tokio::net::UnixStream;

/// Stays below the server's default `MaxAuthTries` of six.
const MAX_ATTEMPTS: usize = 5;

type Agent = AgentClient<UnixStream>;

/// Offers keys until one is accepted. On failure, the error lists the result for each key.
///
/// Registers a passphrase prompt for every encrypted key that could not be tried.
pub(super) async fn authenticate(
    handle: &mut Handle<HostKeyVerifier>,
    hop: &Hop,
    prompts: &PromptState,
) -> Result<()> {
    let mut login = SshLogin {
        handle,
        user: &hop.user,
        notes: Vec::new(),
        attempts: 0,
        is_finished: false,
        needs_second_factor: false,
    };

    let files = keys::load_key_files(&hop.identity_files, &hop.certificates, prompts, &mut login.notes);
    if files.is_empty() {
        login.notes.push("no key files".to_owned());
    }

    let mut agent = connect_agent(hop, &mut login.notes).await;
    let identities = match &mut agent {
        Some(agent) => list_identities(agent, &mut login.notes).await,
        None => Vec::new(),
    };

    let is_configured = |identity: &_| files.iter().any(|file| matches_key_file(identity, file));
    let (configured, others): (Vec<_>, Vec<_>) = identities.into_iter().partition(is_configured);
    if let Some(agent) = &mut agent
        && login.try_agent_keys(agent, &configured).await
    {
        return Ok(());
    }

    let is_in_agent = |file: &KeyFile| configured.iter().any(|identity| matches_key_file(identity, file));
    for file in &files {
        // A key held by the agent was already tried, but its certificate files were not.
        let signing_agent = agent.as_mut().filter(|_| is_in_agent(file));
        if login.try_certificates(file, signing_agent).await
            || (!is_in_agent(file) && login.try_key_file(file).await)
        {
            return Ok(());
        }
    }

    if let Some(agent) = &mut agent
        && !hop.identities_only
        && login.try_agent_keys(agent, &others).await
    {
        return Ok(());
    }

    let is_locked = |file: &&KeyFile| matches!(file.private, Err(KeyUnavailable::Encrypted));
    for file in files.iter().filter(is_locked).filter(|file| !is_in_agent(file)) {
        prompts.add(SshPrompt::Passphrase(file.path.display().to_string()));
    }
    Err(authentication_error(&login, hop))
}

fn matches_key_file(identity: &AgentIdentity, file: &KeyFile) -> bool {
    file.public.as_ref().is_some_and(|key| is_same_key(key, &identity.public_key()))
}

fn authentication_error(login: &SshLogin<'_>, hop: &Hop) -> Error {
    let (message, hint) = if login.needs_second_factor {
        (
            format!("public key authentication alone is not sufficient for {}", hop.user),
            "allow key-only login for this SSH user (sshd_config: Match User …, AuthenticationMethods publickey)",
        )
    } else {
        (
            format!("no key was accepted for {}", hop.user),
            "enter the key's passphrase when prompted, add the correct key to the agent (ssh-add), or list it in \
             ssh.identity_files",
        )
    };
    let error = Error::new(FailureKind::Unauthorized, "log in to", hop.target.label(), message).hint(hint);
    login.notes.iter().fold(error, Error::because)
}

/// The state of one authentication exchange.
struct SshLogin<'a> {
    handle: &'a mut Handle<HostKeyVerifier>,
    user: &'a str,
    /// The result for each key, reported if authentication fails.
    notes: Vec<String>,
    attempts: usize,
    /// Whether further attempts are pointless.
    is_finished: bool,
    /// Whether a key was accepted but the server requires another method too.
    needs_second_factor: bool,
}

impl SshLogin<'_> {
    /// Records why a key was not used or not accepted.
    fn note(&mut self, key_label: &str, reason: &str) {
        self.notes.push(format!("{key_label}: {reason}"));
    }

    /// Counts an attempt and returns its signature hash: SHA-2 for RSA and none for other keys. The outer
    /// `None` means that the key cannot be offered, because the host supports only SHA-1 or no more attempts
    /// are allowed.
    async fn begin_attempt(&mut self, algorithm: &Algorithm, key_label: &str) -> Option<Option<HashAlg>> {
        let mut hash = None;
        if matches!(algorithm, Algorithm::Rsa { .. }) {
            // The host may not advertise its hashes. OpenSSH has supported SHA-256 since 7.2.
            hash =
                self.handle.best_supported_rsa_hash().await.ok().flatten().unwrap_or(Some(HashAlg::Sha256));
            if hash.is_none() {
                self.note(key_label, "the host accepts RSA only with SHA-1, which pitstop does not support");
                return None;
            }
        }

        if self.is_finished || self.attempts >= MAX_ATTEMPTS {
            self.note(key_label, &format!("not offered, {} keys were already rejected", self.attempts));
            return None;
        }

        self.attempts += 1;
        Some(hash)
    }

    async fn try_agent_keys(&mut self, agent: &mut Agent, identities: &[AgentIdentity]) -> bool {
        for identity in identities {
            let public = identity.public_key();
            let key_label = format!("agent key {}", fingerprint(&public));
            let Some(hash) = self.begin_attempt(&public.algorithm(), &key_label).await else { continue };

            let result = match identity {
                AgentIdentity::PublicKey { key, .. } => {
                    self.handle.authenticate_publickey_with(self.user, key.clone(), hash, agent).await
                }
                AgentIdentity::Certificate { certificate, .. } => {
                    let certificate = certificate.clone();
                    self.handle.authenticate_certificate_with(self.user, certificate, hash, agent).await
                }
            };

            if self.record_result(&key_label, result.map_err(|error| error.to_string())) {
                return true;
            }
        }
        false
    }

    async fn try_certificates(&mut self, file: &KeyFile, signing_agent: Option<&mut Agent>) -> bool {
        let Some(public) = &file.public else { return false };
        let mut signer = match (&file.private, signing_agent) {
            (Ok(key), _) => CertificateSigner::File(Arc::clone(key)),
            (Err(_), Some(agent)) => CertificateSigner::Agent(agent, Box::new(public.clone().into())),
            (Err(_), None) => return false,
        };

        for certificate in &file.certificates {
            let key_label = format!("{} with certificate {:?}", file.path.display(), certificate.key_id());
            if u64::try_from(now().0 / 1000).is_ok_and(|now| now >= certificate.valid_before()) {
                self.notes.push(format!("{key_label}: the certificate has expired; renew it"));
                continue;
            }
            let Some(hash) = self.begin_attempt(&public.algorithm(), &key_label).await else { continue };

            let result = self
                .handle
                .authenticate_certificate_with(self.user, certificate.clone(), hash, &mut signer)
                .await;
            if self.record_result(&key_label, result.map_err(|SigningError(reason)| reason.to_owned())) {
                return true;
            }
        }
        false
    }

    async fn try_key_file(&mut self, file: &KeyFile) -> bool {
        let key_label = file.path.display().to_string();
        let key = match &file.private {
            Ok(key) => Arc::clone(key),
            Err(unavailable) => {
                let reason = match unavailable {
                    KeyUnavailable::Encrypted => "requires a passphrase",
                    KeyUnavailable::PublicOnly => "public key only, and no agent has the private key",
                    KeyUnavailable::Invalid(reason) => reason,
                };
                self.note(&key_label, reason);
                return false;
            }
        };

        let Some(hash) = self.begin_attempt(&key.algorithm(), &key_label).await else { return false };
        let result =
            self.handle.authenticate_publickey(self.user, PrivateKeyWithHashAlg::new(key, hash)).await;
        self.record_result(&key_label, result.map_err(|error| error.to_string()))
    }

    /// Returns whether the attempt succeeded, and records the reason if it did not.
    fn record_result(&mut self, key_label: &str, result: Result<AuthResult, String>) -> bool {
        match result {
            Ok(AuthResult::Success) => return true,
            Ok(AuthResult::Failure { partial_success: true, .. }) => {
                self.note(key_label, "accepted, but the host requires further authentication");
                self.is_finished = true;
                self.needs_second_factor = true;
            }
            Ok(AuthResult::Failure { .. }) => self.notes.push(format!("{key_label}: rejected")),
            Err(reason) => {
                self.notes.push(format!("{key_label}: {reason}"));
                self.is_finished = self.handle.is_closed();
            }
        }
        false
    }
}

/// The holder of the private key that signs for a certificate.
enum CertificateSigner<'a> {
    File(Arc<PrivateKey>),
    Agent(&'a mut Agent, Box<AgentIdentity>),
}

struct SigningError(&'static str);

impl From<russh::SendError> for SigningError {
    fn from(_: russh::SendError) -> Self {
        Self("connection lost")
    }
}

impl Signer for CertificateSigner<'_> {
    type Error = SigningError;

    async fn auth_sign(
        &mut self,
        _: &AgentIdentity,
        hash: Option<HashAlg>,
        mut to_sign: Vec<u8>,
    ) -> Result<Vec<u8>, SigningError> {
        let key = match self {
            Self::File(key) => key,
            Self::Agent(agent, identity) => {
                let signed = agent.sign_request(identity, hash, to_sign).await;
                return signed.map_err(|_| SigningError("the agent failed to sign"));
            }
        };

        let signature: Result<Signature, _> = match key.key_data() {
            // An RSA key signs with the negotiated hash.
            KeypairData::Rsa(key) => (key, hash).try_sign(&to_sign),
            _ => key.try_sign(&to_sign),
        };
        let signature = signature.map_err(|_| SigningError("signing with the key failed"))?;
        // The signature is an RFC 4251 string that contains two strings: the algorithm name and the signature
        // bytes.
        let name = signature.algorithm().to_string();
        let value = signature.as_bytes().to_vec();
        let inner = [encode_ssh_string(name.as_bytes()), encode_ssh_string(&value)].concat();
        to_sign.extend_from_slice(&encode_ssh_string(&inner));
        Ok(to_sign)
    }
}

fn encode_ssh_string(bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).unwrap_or_default();
    [&length.to_be_bytes(), bytes].concat()
}

async fn connect_agent(hop: &Hop, notes: &mut Vec<String>) -> Option<Agent> {
    let socket = hop.agent.as_ref()?;
    let connected = AgentClient::connect_uds(socket).await;
    connected.inspect_err(|error| notes.push(format!("agent at {}: {error}", socket.display()))).ok()
}

async fn list_identities(agent: &mut Agent, notes: &mut Vec<String>) -> Vec<AgentIdentity> {
    let identities = agent.request_identities().await;
    match &identities {
        Ok(identities) if identities.is_empty() => notes.push("agent: no keys loaded".to_owned()),
        Ok(_) => {}
        Err(error) => notes.push(format!("agent: {error}")),
    }
    identities.unwrap_or_default()
}
