//! Tests uploads to object storage against a real S3 server, including wrong credentials and connections that
//! drop or corrupt data.

mod blobs;
mod clouds;
mod encryption;
pub mod proxy;
pub mod server;

use pitstop::backend::error::Error;
use pitstop::backend::store::remote::VerifiedCopy;
use pitstop::backend::store::{S3Options, Upload};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::run::guard::Permit;
use pitstop::domain::run::kinds::Kind;
use pitstop_testkit::rows;
use server::{BUCKET, KEY_ID, NetworkFault, SECRET, serve, start_faulty_proxy};
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use tokio_util::sync::CancellationToken;

/// Large enough for a two-part upload with a short last part.
const FILE_SIZE: usize = 9 * 1024 * 1024 + 17;
const FILE_NAME: &str = "etcd-1.db";

struct Fixture {
    dir: tempfile::TempDir,
    file: PathBuf,
    endpoint: String,
}

impl Fixture {
    async fn new() -> Self {
        let dir = tempfile::tempdir().expect("dir");
        let bytes: Vec<u8> =
            (0..FILE_SIZE).map(|index| u8::try_from(index * 31 % 251).expect("a byte")).collect();
        let file = dir.path().join(FILE_NAME);
        std::fs::write(&file, &bytes).expect("write");
        let sha256 =
            Sha256::digest(&bytes).iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
        let sidecar = format!("{{\"sha256\": \"{sha256}\", \"size\": {FILE_SIZE}, \"member\": \"cp-1\"}}\n");
        std::fs::write(dir.path().join(format!("{FILE_NAME}.json")), sidecar).expect("write");
        let endpoint = serve(&dir.path().join("s3")).await;
        let fixture = Self { dir, file, endpoint };
        fixture.write_credentials(SECRET);
        fixture
    }

    fn write_credentials(&self, secret: &str) {
        let text = format!("[backup]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {secret}\n");
        std::fs::write(self.dir.path().join("credentials"), text).expect("write");
    }

    fn upload(&self, to: &str, endpoint: &str) -> Upload {
        Upload {
            destination: to.parse().expect("a place"),
            s3: S3Options {
                endpoint: Some(endpoint.to_owned()),
                profile: Some("backup".into()),
                credentials: Some(self.dir.path().join("credentials")),
                ..S3Options::default()
            },
        }
    }

    async fn copy(&self, endpoint: &str) -> Result<VerifiedCopy, Error> {
        let upload = self.upload(&format!("s3://{BUCKET}/etcd/prod"), endpoint);
        upload.copy(&self.file, |_, _| {}, &CancellationToken::new(), &snapshot_permit()).await
    }

    /// Lists the objects in the bucket, skipping the server's dot-prefixed metadata files.
    fn list_objects(&self) -> Vec<String> {
        let mut names = Vec::new();
        let mut dirs = vec![self.dir.path().join("s3").join(BUCKET)];
        while let Some(dir) = dirs.pop() {
            for entry in std::fs::read_dir(dir).expect("dir") {
                let path = entry.expect("entry").path();
                let name = path.file_name().expect("name").to_string_lossy().into_owned();
                match path.is_dir() {
                    true => dirs.push(path),
                    false if name.starts_with('.') => {}
                    false => names.push(name),
                }
            }
        }

        names.sort();
        names
    }
}

fn snapshot_permit() -> Permit {
    rows::permit(Kind::Snapshot, &[])
}

fn assert_no_credentials(error: &Error) {
    let message = format!("{error} {error:?}");
    assert!(
        !message.contains(SECRET) && !message.contains(KEY_ID) && !message.contains("wrong-secret"),
        "{message}"
    );
}

#[tokio::test]
async fn upload_is_verified_and_includes_sidecar() {
    let fixture = Fixture::new().await;
    let reported = Mutex::new(Vec::new());
    let progress = |done, total| reported.lock().expect("lock").push((done, total));
    let upload = fixture.upload(&format!("s3://{BUCKET}/etcd/prod"), &fixture.endpoint);
    let copied = upload
        .copy(&fixture.file, progress, &CancellationToken::new(), &snapshot_permit())
        .await
        .expect("copied");
    assert_eq!(copied.location, format!("s3://{BUCKET}/etcd/prod/{FILE_NAME}"));
    assert_eq!(copied.size, FILE_SIZE as u64);

    let reported = reported.into_inner().expect("lock");
    assert_eq!(reported.last(), Some(&(2 * FILE_SIZE as u64, 2 * FILE_SIZE as u64)), "sent and read back");
    let remote = fixture.dir.path().join("s3").join(BUCKET).join("etcd/prod");
    assert_eq!(fixture.list_objects(), [FILE_NAME.to_owned(), format!("{FILE_NAME}.json")]);

    for name in [FILE_NAME.to_owned(), format!("{FILE_NAME}.json")] {
        let local = fixture.dir.path().join(&name);
        let remote = remote.join(&name);
        assert_eq!(std::fs::read(local).expect("here"), std::fs::read(remote).expect("there"), "{name}");
    }

    let retry = fixture.copy(&fixture.endpoint).await.expect("an earlier try of the same file counts");
    assert_eq!(retry.size, FILE_SIZE as u64);
    let other = remote.join(format!("{FILE_NAME}.json"));
    std::fs::write(&other, "{}").expect("another sidecar");

    let retry = fixture.copy(&fixture.endpoint).await.expect_err("another one is there");
    assert_eq!(retry.kind, FailureKind::Conflict);
    assert!(retry.to_string().contains("not overwriting"), "{retry}");
}

#[tokio::test]
async fn wrong_credentials_yield_one_line_error() {
    let fixture = Fixture::new().await;
    fixture.write_credentials("wrong-secret");
    let error = fixture.copy(&fixture.endpoint).await.expect_err("refused");
    assert_eq!(error.kind, FailureKind::Unauthorized, "{error}");
    let message = error.to_string();
    assert!(
        message.contains("object storage rejected the credentials") && message.lines().count() == 1,
        "{message}"
    );
    assert!(error.hint.as_ref().is_some_and(|hint| hint.contains("~/.aws/credentials")), "{error:?}");
    assert_no_credentials(&error);
    assert_eq!(fixture.list_objects(), Vec::<String>::new());
}

#[tokio::test]
async fn supports_credential_process() {
    let fixture = Fixture::new().await;
    let profile = |process: &str| {
        let text = format!("[backup]\ncredential_process = {process}\n");
        std::fs::write(fixture.dir.path().join("credentials"), text).expect("write");
    };

    let printed = fixture.dir.path().join("printed");
    let text =
        format!("{{\"Version\": 1, \"AccessKeyId\": \"{KEY_ID}\", \"SecretAccessKey\": \"{SECRET}\"}}");
    std::fs::write(&printed, text).expect("write");
    profile(&format!("cat {}", printed.display()));
    fixture.copy(&fixture.endpoint).await.expect("copied");
    profile(&format!("cat {}; echo the vault is sealed >&2; exit 2", printed.display()));

    let error = fixture.copy(&fixture.endpoint).await.expect_err("no credentials");
    assert_eq!(error.kind, FailureKind::Unauthorized, "{error}");
    assert!(error.to_string().contains("the vault is sealed"), "{error}");
    assert_no_credentials(&error);
}

#[tokio::test]
async fn retries_after_dropped_connection() {
    let fixture = Fixture::new().await;
    let (endpoint, connections) =
        start_faulty_proxy(&fixture.endpoint, NetworkFault::DropConnections(2)).await;
    fixture.copy(&endpoint).await.expect("copied in the end");
    assert!(connections.load(Ordering::SeqCst) > 2);
    assert_eq!(fixture.list_objects(), [FILE_NAME.to_owned(), format!("{FILE_NAME}.json")]);
}

#[tokio::test]
async fn persistent_connection_loss_fails_and_leaves_no_objects() {
    let fixture = Fixture::new().await;
    let (endpoint, _) =
        start_faulty_proxy(&fixture.endpoint, NetworkFault::DropConnections(usize::MAX)).await;
    let error = fixture.copy(&endpoint).await.expect_err("lost");
    assert_eq!(error.kind, FailureKind::Unreachable, "{error:?}");
    assert!(error.to_string().contains("connection lost"), "{error}");
    assert_no_credentials(&error);
    assert_eq!(fixture.list_objects(), Vec::<String>::new());
}

#[tokio::test]
async fn reports_refused_connection() {
    let fixture = Fixture::new().await;
    let closed_endpoint = format!("http://127.0.0.1:{}", pitstop_testkit::ports::free_port());
    let error = fixture.copy(&closed_endpoint).await.expect_err("connection refused");
    assert_eq!(error.kind, FailureKind::Unreachable, "{error:?}");
    assert!(error.to_string().contains("refused"), "{error}");
}

#[tokio::test]
async fn deletes_upload_that_fails_verification() {
    let fixture = Fixture::new().await;
    let (endpoint, _) = start_faulty_proxy(&fixture.endpoint, NetworkFault::CorruptDownload).await;
    let error = fixture.copy(&endpoint).await.expect_err("altered");
    assert!(error.to_string().contains("read-back mismatch"), "{error}");
    assert_eq!(fixture.list_objects(), Vec::<String>::new());
}

#[tokio::test]
async fn cancelled_upload_leaves_no_objects() {
    let fixture = Fixture::new().await;
    let upload = fixture.upload(&format!("s3://{BUCKET}"), &fixture.endpoint);
    let cancel = CancellationToken::new();
    let progress = |_, _| cancel.cancel();
    let error =
        upload.copy(&fixture.file, progress, &cancel, &snapshot_permit()).await.expect_err("cancelled");
    assert_eq!(error.kind, FailureKind::Cancelled);
    assert_eq!(fixture.list_objects(), Vec::<String>::new());
}

#[tokio::test]
async fn rejects_file_that_does_not_match_sidecar() {
    let fixture = Fixture::new().await;
    let mut bytes = std::fs::read(&fixture.file).expect("read");
    bytes[9_000_000] ^= 1;
    std::fs::write(&fixture.file, bytes).expect("write");
    let error = fixture.copy(&fixture.endpoint).await.expect_err("changed");
    assert!(error.to_string().contains("does not match its metadata file"), "{error}");
    assert_eq!(fixture.list_objects(), Vec::<String>::new());
}

#[tokio::test]
async fn copies_to_local_directory() {
    let fixture = Fixture::new().await;
    let other = fixture.dir.path().join("other");
    let to = format!("file://{}", other.display());
    let copied = fixture
        .upload(&to, "")
        .copy(&fixture.file, |_, _| {}, &CancellationToken::new(), &snapshot_permit())
        .await;
    assert_eq!(Path::new(&copied.expect("copied").location), other.join(FILE_NAME));
    assert_eq!(
        std::fs::read(other.join(FILE_NAME)).expect("read"),
        std::fs::read(&fixture.file).expect("read")
    );
    assert!(other.join(format!("{FILE_NAME}.json")).exists());

    let retry = || async {
        fixture
            .upload(&to, "")
            .copy(&fixture.file, |_, _| {}, &CancellationToken::new(), &snapshot_permit())
            .await
    };

    retry().await.expect("an earlier try of the same file counts");
    std::fs::write(other.join(FILE_NAME), "spoiled").expect("write");
    assert_eq!(retry().await.expect_err("differs from the sidecar").kind, FailureKind::Conflict);

    let denied = rows::permit(Kind::Drain, &["w"]);
    let error =
        fixture.upload(&to, "").copy(&fixture.file, |_, _| {}, &CancellationToken::new(), &denied).await;
    assert_eq!(error.expect_err("denied").kind, FailureKind::Denied);
}
