//! Encrypts stored files for the configured recipients in the age format.
//!
//! The key holder decrypts them with `age --decrypt`. pitstop has only public keys and cannot decrypt them.

use super::part::{PartFile, read_sidecar};
use super::retention;
use super::verify::{Checksum, Verifier as _};
use crate::{Error, Result};
use age::stream::StreamWriter;
use parking_lot::Mutex;
use pitstop_domain::{Change, Permit};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use tokio::io::AsyncReadExt;

/// The file extension appended to encrypted files.
pub const ENCRYPTED_EXTENSION: &str = "age";
const OP: &str = "encrypt";
/// The number of bytes read at a time, which equals the age chunk size.
const CHUNK_SIZE: usize = 64 * 1024;

/// An age public key (`age1…`) to encrypt files for. It is not a secret.
#[derive(Clone)]
pub struct Recipient {
    text: String,
    key: Arc<dyn age::Recipient + Send + Sync>,
}

impl FromStr for Recipient {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.to_ascii_uppercase().starts_with("AGE-SECRET-KEY-") {
            // Do not echo the key, because the error may be logged.
            return Err("this is an age secret key; use its public key (age1…) from age-keygen -y".to_owned());
        }
        let key = parse_key(text)
            .map_err(|reason| format!("{text:?} is not an age recipient (age1…): {reason}"))?;
        Ok(Self { text: text.to_owned(), key })
    }
}

#[expect(deprecated, reason = "X25519 keys are still the most common")]
fn parse_key(text: &str) -> Result<Arc<dyn age::Recipient + Send + Sync>, &'static str> {
    let (kind, _) = text.rsplit_once('1').ok_or("invalid format")?;
    Ok(match kind {
        "age" => Arc::new(text.parse::<age::x25519::Recipient>()?),
        "age1pq" => Arc::new(text.parse::<age::pq::Recipient>()?),
        "age1tag" => Arc::new(text.parse::<age::tag::Recipient>()?),
        "age1tagpq" => Arc::new(text.parse::<age::tagpq::Recipient>()?),
        _ => return Err("unsupported key type"),
    })
}

impl PartialEq for Recipient {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Recipient {}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for Recipient {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// The sidecar's description of the plaintext in an encrypted file. The sidecar's own digest and size
/// describe the ciphertext.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionMeta {
    /// The hex-encoded SHA-256 digest of the plaintext.
    pub sha256: String,
    pub size: u64,
    pub recipients: Vec<String>,
}

/// Returns whether `path` has the given extension, such as `db` or `tar`, ignoring a trailing `.age`.
pub(super) fn has_extension(path: &Path, extension: &str) -> bool {
    let plaintext = plaintext_path(path);
    plaintext.extension().is_some_and(|actual| actual == extension)
}

/// Returns `path` without its `.age` extension, if it has one.
pub fn plaintext_path(path: &Path) -> PathBuf {
    if path.extension().is_some_and(|actual| actual == ENCRYPTED_EXTENSION) {
        path.with_extension("")
    } else {
        path.to_owned()
    }
}

/// Encrypts a verified stored file to `NAME.age` and removes the plaintext.
///
/// The encrypted file is readable only by its owner, is flushed and read back, and has its own sidecar. If
/// encryption fails, the plaintext is kept.
pub async fn encrypt_file(file: &Path, recipients: &[Recipient], permit: &Permit) -> Result<PathBuf> {
    permit.check(&Change::File(format!("encrypt {}", file.display())))?;
    let fail = |reason: String| Error::local(OP, file.display(), reason);
    let mut meta: Value = read_sidecar(file).map_err(fail)?;
    let dir = file.parent().unwrap_or(Path::new("."));
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let mut part = PartFile::create(dir, &format!("{name}.{ENCRYPTED_EXTENSION}")).await?;
    let encrypted = SharedBuffer::default();
    let mut encryptor = encrypting_writer(recipients, encrypted.clone()).map_err(fail)?;

    let io = |error: io::Error| fail(error.to_string());
    let mut source = tokio::fs::File::open(file).await.map_err(io)?;
    let mut checksum = Checksum::default();
    let mut size = 0_u64;
    let mut buffer = vec![0; CHUNK_SIZE];
    while let count @ 1.. = source.read(&mut buffer).await.map_err(io)? {
        checksum.update(&buffer[..count]);
        size += count as u64;
        encryptor.write_all(&buffer[..count]).map_err(io)?;
        part.write(&encrypted.take()).await?;
    }

    encryptor.finish().map_err(io)?;
    part.write(&encrypted.take()).await?;

    let sha256 = checksum.hex();
    if meta["sha256"] != sha256.as_str() {
        return Err(fail("the checksum does not match its metadata file".to_owned()));
    }
    let encrypted =
        EncryptionMeta { sha256, size, recipients: recipients.iter().map(ToString::to_string).collect() };
    let describe = move |size: u64, sha256: String| {
        meta["sealed"] = serde_json::json!(encrypted);
        meta["size"] = size.into();
        meta["sha256"] = sha256.into();
        meta
    };
    let (path, _) = part.commit(describe).await?;
    retention::remove(file, permit)?;
    Ok(path)
}

fn encrypting_writer(
    recipients: &[Recipient],
    output: SharedBuffer,
) -> Result<StreamWriter<SharedBuffer>, String> {
    let keys = recipients.iter().map(|recipient| &*recipient.key as &dyn age::Recipient);
    let encryptor = age::Encryptor::with_recipients(keys).map_err(|error| error.to_string())?;
    encryptor.wrap_output(output).map_err(|error| error.to_string())
}

/// Ciphertext waiting to be written to disk. Clones share the same buffer.
#[derive(Clone, Default)]
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl SharedBuffer {
    fn take(&self) -> Vec<u8> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::list::tests::write_snapshot;
    use super::super::part::sidecar_path;
    use super::super::{newest_verified, verify};
    use super::*;
    use pitstop_domain::run::config::Policy;
    use pitstop_domain::run::guard::{Confirmation, GuardInput, Request, grant};

    use pitstop_domain::run::kinds::Kind;

    #[test]
    fn parses_recipients_and_rejects_secret_keys() {
        let text = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
        let recipient: Recipient = text.parse().expect("a recipient");
        assert_eq!(recipient.to_string(), text);
        let mut mistyped = text.to_owned();
        mistyped.replace_range(20..21, "q");
        assert!(mistyped.parse::<Recipient>().is_err());
        assert!("ssh-ed25519 AAAA".parse::<Recipient>().is_err());
        let secret = "AGE-SECRET-KEY-1QQPZRY9X8GF2TVDW0S3JN54KHCE6MUA7L";
        let error = secret.parse::<Recipient>().expect_err("a secret");
        assert!(!error.contains("QQPZRY") && error.contains("age-keygen -y"), "{error}");
    }

    fn permit() -> Permit {
        let request = Request::new(Kind::Snapshot, Vec::new());
        let input = GuardInput::default();
        grant(&Policy::default(), &request, input, Confirmation::Key).expect("permit")
    }

    #[tokio::test]
    async fn encrypted_snapshot_replaces_plaintext_and_is_verifiable() {
        let dir = tempfile::tempdir().expect("dir");
        let dir = dir.path();
        let plain = write_snapshot(dir, "etcd-ab-1.db", 1).await;
        let before = verify(&plain).expect("whole").meta;
        let text = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
        let path = encrypt_file(&plain, &[text.parse().expect("reader")], &permit()).await.expect("sealed");
        assert_eq!(path, dir.join("etcd-ab-1.db.age"));
        assert!(!plain.exists() && !sidecar_path(&plain).exists(), "the plain one is gone");

        let actual = newest_verified(dir, Some("ab")).expect("read").expect("found");
        let encryption = actual.meta.sealed.clone().expect("sealed");
        assert_eq!(
            (actual.path, encryption.sha256, encryption.size),
            (path.clone(), before.sha256, before.size)
        );
        assert_eq!(encryption.recipients, [text]);

        let mut bytes = std::fs::read(&path).expect("read");
        assert!(bytes.starts_with(b"age-encryption.org/v1\n-> X25519 "));
        bytes[6000] ^= 1;
        std::fs::write(&path, bytes).expect("write");
        assert!(verify(&path).is_err() && newest_verified(dir, None).expect("read").is_none());
    }

    #[test]
    fn matches_extension_of_encrypted_files() {
        assert!(
            has_extension(Path::new("a/etcd-1.db"), "db")
                && has_extension(Path::new("a/etcd-1.db.age"), "db")
        );
        assert!(
            !has_extension(Path::new("etcd-1.db.json"), "db")
                && !has_extension(Path::new("etcd-1.age"), "db")
        );
        assert_eq!(plaintext_path(Path::new("/s/etcd-1.db.age")), Path::new("/s/etcd-1.db"));
    }
}
