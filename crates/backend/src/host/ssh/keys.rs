//! Loads SSH private keys and their certificates from files. Errors describe the problem without quoting file
//! contents.

use super::prompts::PromptState;
use crate::input_file;
use crate::state_file::with_suffix;
use russh::keys::{Certificate, HashAlg, PrivateKey, PublicKey};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why a private key cannot be used.
#[derive(Debug)]
pub(super) enum KeyUnavailable {
    /// The key is encrypted and has not been unlocked.
    Encrypted,
    /// Only the public key is present. It selects a key held by an agent.
    PublicOnly,
    /// The file is unreadable, insecure or malformed.
    Invalid(String),
}

/// An identity file and the certificates for its key.
pub(super) struct KeyFile {
    pub(in crate::host) path: PathBuf,
    /// The public key, which most formats expose even if the private key is encrypted.
    pub(in crate::host) public: Option<PublicKey>,
    pub(in crate::host) private: Result<Arc<PrivateKey>, KeyUnavailable>,
    pub(in crate::host) certificates: Vec<Certificate>,
}

/// Loads the identity files and attaches the certificates that match each key. Unreadable certificates are
/// reported in `notes`.
pub(super) fn load_key_files(
    paths: &[PathBuf],
    certificates: &[PathBuf],
    prompts: &PromptState,
    notes: &mut Vec<String>,
) -> Vec<KeyFile> {
    let mut configured = Vec::new();
    for path in certificates {
        match read_certificate(path) {
            Some(certificate) => configured.push(certificate),
            None => notes.push(format!("{}: not a readable certificate", path.display())),
        }
    }

    let load = |path: &PathBuf| {
        let mut file = load_key_file(path, prompts);
        let adjacent = read_certificate(&with_suffix(path, "-cert.pub"));
        let matches_key = |certificate: &&Certificate| {
            file.public.as_ref().is_some_and(|key| key.key_data() == certificate.public_key())
        };
        let matching: Vec<Certificate> =
            adjacent.iter().chain(&configured).filter(matches_key).cloned().collect();
        file.certificates.extend(matching);
        file
    };
    paths.iter().map(load).collect()
}

fn read_certificate(path: &Path) -> Option<Certificate> {
    Certificate::from_openssh(&input_file::read_text(path, input_file::CREDENTIALS).ok()?).ok()
}

fn read_public_key(path: &Path) -> Option<PublicKey> {
    PublicKey::from_openssh(&input_file::read_text(path, input_file::CREDENTIALS).ok()?).ok()
}

fn load_key_file(path: &Path, prompts: &PromptState) -> KeyFile {
    let read_pub_file = || read_public_key(&with_suffix(path, ".pub"));
    let fail = |public: Option<PublicKey>, reason: KeyUnavailable| KeyFile {
        path: path.to_owned(),
        public: public.or_else(read_pub_file),
        private: Err(reason),
        certificates: Vec::new(),
    };

    let invalid = |reason: String| fail(None, KeyUnavailable::Invalid(reason));
    let text = match input_file::read_text(path, input_file::CREDENTIALS) {
        Ok(text) => zeroize::Zeroizing::new(text),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && read_pub_file().is_some() => {
            return fail(None, KeyUnavailable::PublicOnly);
        }
        Err(error) => return invalid(error.to_string()),
    };

    if let Ok(public) = PublicKey::from_openssh(text.trim()) {
        return fail(Some(public), KeyUnavailable::PublicOnly);
    }
    if let Ok(certificate) = Certificate::from_openssh(text.trim()) {
        let public = PublicKey::new(certificate.public_key().clone(), "");
        return KeyFile { certificates: vec![certificate], ..fail(Some(public), KeyUnavailable::PublicOnly) };
    }

    // Like ssh, check only the user's own files. A key from a mounted Secret belongs to root and is readable
    // by a group.
    let user = rustix::process::getuid().as_raw();
    let is_insecure =
        path.metadata().is_ok_and(|meta| meta.uid() == user && meta.permissions().mode() & 0o077 != 0);
    if is_insecure {
        return invalid(
            "permissions are too open (ssh also rejects this key); run chmod 600 on it".to_owned(),
        );
    }

    let usable = |key: Arc<PrivateKey>| KeyFile {
        path: path.to_owned(),
        public: Some(key.public_key().clone()),
        private: Ok(key),
        certificates: Vec::new(),
    };

    let parsed = PrivateKey::from_openssh(text.as_str()).ok();
    let is_encrypted = parsed.as_ref().is_some_and(PrivateKey::is_encrypted)
        || text.contains("BEGIN ENCRYPTED PRIVATE KEY")
        || text.contains("Proc-Type: 4,ENCRYPTED");
    let public = parsed.map(|key| key.public_key().clone());
    if is_encrypted {
        return match prompts.unlocked_key(path) {
            // Use the key that was unlocked earlier, unless the file now contains a different one.
            Some(key) if public.as_ref().is_none_or(|public| is_same_key(public, key.public_key())) => {
                usable(key)
            }
            _ => fail(public, KeyUnavailable::Encrypted),
        };
    }

    match decode(&text, None) {
        Some(key) => usable(Arc::new(key)),
        None => fail(public, KeyUnavailable::Invalid("not a private key in a supported format".to_owned())),
    }
}

/// Reads the key at `path` and decrypts it with `passphrase`.
pub(super) fn decrypt_key_file(path: &Path, passphrase: &str) -> Result<PrivateKey, String> {
    let text = input_file::read_text(path, input_file::CREDENTIALS).map_err(|error| error.to_string())?;
    let text = zeroize::Zeroizing::new(text);
    decode(&text, Some(passphrase)).ok_or_else(|| "incorrect passphrase".to_owned())
}

fn decode(text: &str, passphrase: Option<&str>) -> Option<PrivateKey> {
    russh::keys::decode_secret_key(text, passphrase).ok()
}

/// Returns whether two public keys have the same key data, ignoring comments.
pub(super) fn is_same_key(a: &PublicKey, b: &PublicKey) -> bool {
    a.key_data() == b.key_data()
}

/// Returns the SHA-256 fingerprint in the format of `ssh-keygen -l`.
pub(super) fn fingerprint(key: &PublicKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use russh::keys::ssh_encoding::Encode as _;

    /// About one P-256 key in 500 has a private number of fewer than 32 bytes. This one is 2^240.
    #[test]
    fn reads_ecdsa_key_with_a_short_number() {
        const POINT: &str =
            "BPULmbdGiBC3Olp9zwi9F5FcCJZqLsweB2BjBLGkTo3j4rUGHlXxjwyHiZc6Le3Ou+l18Y0hch6FSj87ptt/NYg=";
        let fields = |parts: &[&[u8]]| -> Vec<u8> {
            parts.iter().flat_map(|part| part.encode_vec().unwrap()).collect()
        };
        let mut number = [0; 31];
        number[0] = 1;

        let public = fields(&[b"ecdsa-sha2-nistp256", b"nistp256", &STANDARD.decode(POINT).unwrap()]);
        let mut private = [vec![7; 8], public.clone(), fields(&[&number, b""])].concat();
        private.extend((1..=7).take(private.len().next_multiple_of(8) - private.len()));
        let file = [
            b"openssh-key-v1\0".to_vec(),
            fields(&[b"none", b"none", b""]),
            vec![0, 0, 0, 1],
            fields(&[&public, &private]),
        ];
        let body = STANDARD.encode(file.concat());
        let text =
            format!("-----BEGIN OPENSSH PRIVATE KEY-----\n{body}\n-----END OPENSSH PRIVATE KEY-----\n");

        let key = decode(&text, None).expect("a key");
        assert_eq!(key.key_data().ecdsa().unwrap().private_key_bytes()[1..], number);
    }

    #[test]
    fn reports_invalid_key_files_without_leaking_contents() {
        let dir = tempfile::tempdir().expect("dir");
        let prompts = PromptState::default();
        let write = |name: &str, text: &str, mode: u32| {
            let path = dir.path().join(name);
            std::fs::write(&path, text).expect("write");
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("mode");
            format!("{:?}", load_key_file(&path, &prompts).private.expect_err("not usable"))
        };
        assert!(write("open", "SECRET", 0o644).contains("chmod 600"));
        assert!(!write("junk", "SECRET", 0o600).contains("SECRET"));

        let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIIB\n-----END ENCRYPTED PRIVATE KEY-----\n";
        assert_eq!(write("pkcs8", encrypted, 0o600), "Encrypted");
        let missing = load_key_file(&dir.path().join("none"), &prompts).private.expect_err("missing");
        assert!(matches!(missing, KeyUnavailable::Invalid(reason) if reason.contains("No such file")));
    }

    #[test]
    fn public_key_file_selects_agent_key() {
        let dir = tempfile::tempdir().expect("dir");
        let line = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILM+rvN+ot98qgEN796jTiQfZfG1KaT0PtFDJ/XFSqti user@example.com\n";
        std::fs::write(dir.path().join("work.pub"), line).expect("write");
        for name in ["work.pub", "work"] {
            let file = load_key_file(&dir.path().join(name), &PromptState::default());
            assert!(matches!(file.private, Err(KeyUnavailable::PublicOnly)), "{name}");
            assert_eq!(file.public, PublicKey::from_openssh(line).ok(), "{name}");
        }
    }
}
