//! Copies a file to an object store: uploads it in parts, verifies it by reading it back, then writes the
//! sidecar.

use super::client::Connector;
use super::location::Scheme;
use super::{Bucket, OP, Progress, S3Options, SourceFile, VerifiedCopy, aws, azure, errors, google};
use crate::error::cancellable;
use crate::input_file;
use crate::store::verify::{Checksum, Verifier as _};
use crate::{Error, Result};
use bytes::{Bytes, BytesMut};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path as Key;
use object_store::{BackoffConfig, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig};
use pitstop_domain::FailureKind;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The size of one upload part. S3 requires at least 5 MiB per part and allows 10,000 parts, so this permits
/// about 80 GB, which is ample for etcd.
const PART_SIZE: usize = 8 * 1024 * 1024;
const MAX_CONCURRENT_PARTS: usize = 3;
const READ_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

fn retry_config() -> RetryConfig {
    let backoff = BackoffConfig {
        init_backoff: Duration::from_millis(200),
        max_backoff: Duration::from_secs(5),
        base: 2.0,
    };
    RetryConfig { backoff, max_retries: 5, retry_timeout: Duration::from_mins(1) }
}

/// `object_store` reads these files itself, without a limit.
fn check_credential_files(scheme: Scheme) -> Result<()> {
    let variables: &[&str] = match scheme {
        Scheme::S3 => &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
        Scheme::Gs => {
            &["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SERVICE_ACCOUNT_PATH"]
        }
        Scheme::Az => &["AZURE_FEDERATED_TOKEN_FILE"],
    };
    for variable in variables {
        let Some(path) = std::env::var_os(variable) else { continue };
        input_file::check_size(path.as_ref(), input_file::CREDENTIALS)
            .map_err(|error| crate::Error::local("read the file in", *variable, error))?;
    }
    Ok(())
}

/// Builds a client for `bucket` without sending any request.
pub(super) fn build_client(bucket: &Bucket, s3: &S3Options) -> Result<Box<dyn ObjectStore>> {
    check_credential_files(bucket.scheme)?;

    let connector = Connector { ca: aws::ca_bundle(s3) };
    let missing_credentials = |reason: &str| errors::missing_credentials(bucket, reason);
    // The three builders have the same methods, but share no trait.
    macro_rules! build {
        ($builder:expr) => {{
            let built = $builder.with_http_connector(connector).with_retry(retry_config()).build();
            Box::new(built.map_err(|error| errors::from_build_error(bucket, &error))?)
        }};
    }
    Ok(match bucket.scheme {
        Scheme::S3 => build!(aws::builder(&bucket.name, s3).map_err(missing_credentials)?),
        Scheme::Gs => build!(google::builder(&bucket.name).map_err(missing_credentials)?),
        Scheme::Az => build!(azure::builder(&bucket.name)),
    })
}

/// Uploads a file, verifies it by reading it back, and only then writes its sidecar.
pub(super) async fn copy(
    source: &SourceFile<'_>,
    bucket: &Bucket,
    store: &dyn ObjectStore,
    progress: Progress<'_>,
    cancel: &CancellationToken,
) -> Result<VerifiedCopy> {
    let key = Key::from(bucket.key(&source.name));
    let sidecar = Key::from(bucket.key(&format!("{}.json", source.name)));
    let transfer = Transfer { source, bucket, store, progress };
    let url = format!("{bucket}/{}", source.name);

    match cancellable(cancel, OP, bucket, transfer.fetch_sidecar(&sidecar)).await? {
        None => {}
        // An earlier attempt uploaded this file. Accept it if it still verifies.
        Some(existing) if existing == source.sidecar => {
            cancellable(cancel, OP, bucket, transfer.verify_object(&key)).await?;
            return Ok(VerifiedCopy { location: url, size: source.expected.size });
        }
        Some(_) => {
            let reason = "a different object with that name already exists; not overwriting";
            return Err(Error::new(FailureKind::Conflict, OP, url, reason));
        }
    }
    transfer.upload(&key, cancel).await?;

    let finishing = async {
        transfer.verify_object(&key).await?;
        transfer.write_sidecar(&sidecar).await
    };
    if let Err(error) = cancellable(cancel, OP, bucket, finishing).await {
        // An object without a sidecar is not a valid copy, but try to delete it anyway.
        let _ = timeout(CLEANUP_TIMEOUT, store.delete(&key)).await;
        return Err(error);
    }
    Ok(VerifiedCopy { location: url, size: source.expected.size })
}

struct Transfer<'a> {
    source: &'a SourceFile<'a>,
    bucket: &'a Bucket,
    store: &'a dyn ObjectStore,
    progress: Progress<'a>,
}

impl Transfer<'_> {
    fn map_error(&self, error: &object_store::Error) -> Error {
        errors::from_store_error(OP, self.bucket, error)
    }

    fn report_progress(&self, done: u64) {
        (self.progress)(done, self.source.expected.size.saturating_mul(2));
    }

    /// Fetches an existing sidecar, or returns `None` if it is missing or access is denied.
    ///
    /// Uses GET rather than HEAD, because a failed HEAD has no body that explains the error.
    async fn fetch_sidecar(&self, key: &Key) -> Result<Option<Bytes>> {
        let result = async { self.store.get(key).await?.bytes().await };
        match result.await {
            Ok(text) => Ok(Some(text)),
            Err(ref error @ object_store::Error::NotFound { .. }) if !errors::is_missing_bucket(error) => {
                Ok(None)
            }
            Err(error) => match self.map_error(&error) {
                // Without permission to list the bucket, a missing key is reported as forbidden.
                error if error.kind == FailureKind::Forbidden => Ok(None),
                error => Err(error),
            },
        }
    }

    /// Performs a multipart upload and aborts it on failure.
    async fn upload(&self, key: &Key, cancel: &CancellationToken) -> Result<()> {
        let opening = async { self.store.put_multipart(key).await.map_err(|error| self.map_error(&error)) };
        let mut upload = cancellable(cancel, OP, self.bucket, opening).await?;
        let sent = cancellable(cancel, OP, self.bucket, self.upload_parts(upload.as_mut())).await;
        if sent.is_err() {
            let _ = timeout(CLEANUP_TIMEOUT, upload.abort()).await;
        }
        sent
    }

    async fn upload_parts(&self, upload: &mut dyn MultipartUpload) -> Result<()> {
        let local_error = |error| self.source.io_error(error);
        let mut file = tokio::fs::File::open(self.source.path).await.map_err(local_error)?;
        let mut hash = Checksum::default();
        let mut size = 0;
        let mut sent = 0;
        let mut in_flight = FuturesUnordered::new();
        loop {
            let part = read_part(&mut file).await.map_err(local_error)?;
            if part.is_empty() {
                break;
            }

            hash.update(&part);
            let length = part.len() as u64;
            size += length;

            let sending = upload.put_part(part.into());
            in_flight.push(async move { sending.await.map(|()| length) });
            if in_flight.len() >= MAX_CONCURRENT_PARTS
                && let Some(length) = in_flight.try_next().await.map_err(|error| self.map_error(&error))?
            {
                sent += length;
                self.report_progress(sent);
            }
        }

        while let Some(length) = in_flight.try_next().await.map_err(|error| self.map_error(&error))? {
            sent += length;
            self.report_progress(sent);
        }
        self.source.verify(size, &hash.hex())?;
        upload.complete().await.map(|_| ()).map_err(|error| self.map_error(&error))
    }

    async fn verify_object(&self, key: &Key) -> Result<()> {
        let expected = &self.source.expected;
        let response = self.store.get(key).await.map_err(|error| self.map_error(&error))?;
        let mut stream = response.into_stream();
        let mut hash = Checksum::default();
        let mut size = 0;
        loop {
            let Ok(next) = timeout(READ_IDLE_TIMEOUT, stream.next()).await else {
                let reason = format!("read-back stalled for {}s", READ_IDLE_TIMEOUT.as_secs());
                return Err(Error::new(FailureKind::Timeout, OP, self.bucket, reason));
            };
            let Some(bytes) = next else { break };
            let bytes = bytes.map_err(|error| self.map_error(&error))?;
            hash.update(&bytes);
            size += bytes.len() as u64;
            self.report_progress(expected.size.saturating_add(size));
        }

        let sha256 = hash.hex();
        if (size, &sha256) == (expected.size, &expected.sha256) {
            return Ok(());
        }

        let reason = format!(
            "read-back mismatch: got {size} bytes with SHA-256 {sha256}, expected {} with {}",
            expected.size, expected.sha256
        );
        Err(Error::unexpected(OP, self.bucket, reason))
    }

    async fn write_sidecar(&self, key: &Key) -> Result<()> {
        let text = Bytes::from(self.source.sidecar.clone());
        self.store.put(key, text.clone().into()).await.map_err(|error| self.map_error(&error))?;
        let stored = async { self.store.get(key).await?.bytes().await };
        let stored = stored.await.map_err(|error| self.map_error(&error))?;
        if stored == text {
            return Ok(());
        }
        let _ = timeout(CLEANUP_TIMEOUT, self.store.delete(key)).await;
        let reason = "the metadata file read back differs from the one uploaded";
        Err(Error::unexpected(OP, self.bucket, reason))
    }
}

/// Reads the next part of a file. The result is empty at the end of the file.
async fn read_part(file: &mut tokio::fs::File) -> std::io::Result<Bytes> {
    let mut part = BytesMut::with_capacity(PART_SIZE);
    while part.len() < PART_SIZE {
        let remaining = PART_SIZE - part.len();
        if (&mut *file).take(remaining as u64).read_buf(&mut part).await? == 0 {
            break;
        }
    }
    Ok(part.freeze())
}
