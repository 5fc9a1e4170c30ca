//! Checks host keys against the `RevokedHostKeys` file, which is either a list of public keys or a key
//! revocation list (KRL).

use crate::input_file;
use crate::process;
use russh::keys::{Certificate, PublicKey, PublicKeyOrCertificate};
use std::io::ErrorKind;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

/// The magic bytes at the start of a KRL (see OpenSSH's `PROTOCOL.krl`).
const KRL_MAGIC: &[u8] = b"SSHKRL\n\0";
/// The timeout for `ssh-keygen`, which only has to read the list.
const KEYGEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether `file` revokes the presented key, its certificate or the certificate's authority.
pub(super) async fn is_revoked(file: &Path, presented: &PublicKeyOrCertificate) -> Result<bool, String> {
    let list = input_file::read(file, input_file::HOST_KEYS).map_err(|error| error.to_string())?;
    let certificate = presented.certificate();
    let authority = certificate.map(|certificate| PublicKey::new(certificate.signature_key().clone(), ""));
    let keys: Vec<PublicKey> = std::iter::once(presented.public_key()).chain(authority).collect();
    if !list.starts_with(KRL_MAGIC) {
        return is_in_key_list(&String::from_utf8_lossy(&list), &keys);
    }

    let text =
        |result: Result<String, _>| result.map_err(|error: russh::keys::ssh_key::Error| error.to_string());
    let mut lines = keys.iter().map(|key| text(key.to_openssh())).collect::<Result<Vec<_>, _>>()?;
    lines.extend(certificate.map(Certificate::to_openssh).map(text).transpose()?);

    for line in lines {
        if is_in_krl(file, &line).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_in_key_list(list: &str, keys: &[PublicKey]) -> Result<bool, String> {
    let lines = list.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    for line in lines {
        let revoked = PublicKey::from_openssh(line).map_err(|error| error.to_string())?;
        if keys.iter().any(|key| key.key_data() == revoked.key_data()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Queries the KRL with `ssh-keygen -Q`, which exits 0 for a valid key, and prints `REVOKED` and exits 1 for
/// a revoked one.
async fn is_in_krl(file: &Path, key: &str) -> Result<bool, String> {
    let fail = |error: std::io::Error| match error.kind() {
        ErrorKind::NotFound => "ssh-keygen is required but not installed".to_owned(),
        _ => format!("ssh-keygen: {error}"),
    };

    let mut command = process::command("ssh-keygen");
    command.args(["-Q", "-f"]).arg(file).arg("/dev/stdin").env("LC_ALL", "C");

    let mut child = command.stdin(Stdio::piped()).spawn().map_err(fail)?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(format!("{}\n", key.trim()).as_bytes()).await.map_err(fail)?;
    }

    let output =
        timeout(KEYGEN_TIMEOUT, child.wait_with_output()).await.map_err(|_| "ssh-keygen timed out")?;
    let output = output.map_err(fail)?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    match output.status.code() {
        Some(0) => Ok(false),
        Some(1) if stdout.contains("REVOKED") => Ok(true),
        _ => Err(format!("ssh-keygen: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}
