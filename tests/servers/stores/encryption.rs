//! Tests that encrypted backups can be decrypted by Debian's `age`, and only with a recipient's key.

use super::snapshot_permit;
use pitstop::backend::store::Recipient;
use pitstop::backend::store::encryption::encrypt_file;
use pitstop_testkit::require;
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn run_tool(name: &str, args: &[&Path]) -> Output {
    Command::new(name).args(args).output().unwrap_or_else(|error| {
        panic!("{name} cannot be started ({error}): tests/run installs what the tests need")
    })
}

/// Generates an age identity and returns its file and its recipient.
fn generate_identity(dir: &Path, name: &str) -> (PathBuf, Recipient) {
    let file = dir.join(name);
    assert!(run_tool("age-keygen", &[Path::new("-o"), &file]).status.success());
    let public = run_tool("age-keygen", &[Path::new("-y"), &file]).stdout;
    let public = String::from_utf8(public).expect("text");
    (file, public.trim().parse().expect("a recipient"))
}

fn decrypt(key: &Path, encrypted: &Path) -> Output {
    run_tool("age", &[Path::new("--decrypt"), Path::new("-i"), key, encrypted])
}

/// Writes a backup file of `length` bytes and its sidecar. Returns the path and contents.
fn write_backup(dir: &Path, length: usize) -> (PathBuf, Vec<u8>) {
    let bytes: Vec<u8> = (0..length).map(|index| u8::try_from(index * 31 % 251).expect("a byte")).collect();
    let file = dir.join(format!("cp-1-etc-kubernetes-{length}.tar"));
    std::fs::write(&file, &bytes).expect("write");
    let sha256 = Sha256::digest(&bytes).iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
    let sidecar = format!("{{\"sha256\": \"{sha256}\", \"size\": {length}, \"node\": \"cp-1\"}}\n");
    std::fs::write(format!("{}.json", file.display()), sidecar).expect("write");
    (file, bytes)
}

#[tokio::test]
async fn age_decrypts_only_with_recipient_keys() {
    require!("age", "age-keygen");
    let dir = tempfile::tempdir().expect("dir");
    let dir = dir.path();
    let (ann, for_ann) = generate_identity(dir, "ann.key");
    let (bob, for_bob) = generate_identity(dir, "bob.key");
    let (eve, _) = generate_identity(dir, "eve.key");

    // Cover the edge cases around age's 64 KiB chunk boundaries.
    for length in [0, 1, 65_535, 65_536, 65_537, 131_072, 1_000_000] {
        let (file, bytes) = write_backup(dir, length);
        let encrypted = encrypt_file(&file, &[for_ann.clone(), for_bob.clone()], &snapshot_permit())
            .await
            .expect("sealed");
        assert!(!file.exists(), "only the encrypted file remains");

        for key in [&ann, &bob] {
            let decrypted = decrypt(key, &encrypted);
            assert!(decrypted.status.success(), "{length}: {}", String::from_utf8_lossy(&decrypted.stderr));
            assert!(decrypted.stdout == bytes, "{length}: other bytes");
        }

        let refused = decrypt(&eve, &encrypted);
        assert!(!refused.status.success() && refused.stdout.is_empty(), "{length}");

        let mut bytes = std::fs::read(&encrypted).expect("read");
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        std::fs::write(&encrypted, bytes).expect("write");
        assert!(!decrypt(&ann, &encrypted).status.success(), "{length}: a changed byte is noticed");
    }
}
