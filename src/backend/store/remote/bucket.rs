//! Copies a file to an object store: uploads it in parts, verifies it by reading it back, then writes the sidecar.

use super::client::Connector;
use super::location::Scheme;
use super::{Bucket, Copied, OP, Original, S3Options, aws, azure, fault, google};
use crate::backend::error::Error;
use crate::backend::store::part::hex;
use crate::domain::report::FailureKind;
use bytes::{Bytes, BytesMut};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path as Key;
use object_store::{BackoffConfig, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig};
use ring::digest::{Context, SHA256};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The size of one upload part. S3 requires at least 5 MiB per part and allows 10,000 parts, so this permits about 80
/// GB, which is ample for etcd.
const PART: usize = 8 * 1024 * 1024;
const AT_ONCE: usize = 3;
const QUIET: Duration = Duration::from_secs(30);
const TIDY: Duration = Duration::from_secs(10);

fn retries() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig {
            init_backoff: Duration::from_millis(200),
            max_backoff: Duration::from_secs(5),
            base: 2.0,
        },
        max_retries: 5,
        retry_timeout: Duration::from_mins(1),
    }
}

/// Builds a client for `bucket` without sending any request.
pub(super) fn open(bucket: &Bucket, s3: &S3Options) -> Result<Box<dyn ObjectStore>, Error> {
    let connector = Connector { ca: aws::ca(s3) };
    let none = |why: &str| fault::no_credentials(bucket, why);
    let built: object_store::Result<Box<dyn ObjectStore>> = match bucket.scheme {
        Scheme::S3 => aws::builder(&bucket.name, s3)
            .map_err(none)?
            .with_http_connector(connector)
            .with_retry(retries())
            .build()
            .map(|store| Box::new(store) as _),
        Scheme::Gs => google::builder(&bucket.name)
            .map_err(none)?
            .with_http_connector(connector)
            .with_retry(retries())
            .build()
            .map(|store| Box::new(store) as _),
        Scheme::Az => azure::builder(&bucket.name)
            .with_http_connector(connector)
            .with_retry(retries())
            .build()
            .map(|store| Box::new(store) as _),
    };
    built.map_err(|error| fault::of("open", bucket, &error))
}

/// Uploads a file, verifies it by reading it back, and only then writes its sidecar.
pub(super) async fn copy(
    original: &Original<'_>,
    bucket: &Bucket,
    store: &dyn ObjectStore,
    progress: &(dyn Fn(u64, u64) + Send + Sync),
    cancel: &CancellationToken,
) -> Result<Copied, Error> {
    let key = Key::from(bucket.key(&original.name));
    let sidecar = Key::from(bucket.key(&format!("{}.json", original.name)));
    let transfer = Transfer { original, bucket, store, progress };
    let cancelled = || Error::new(FailureKind::Cancelled, OP, bucket.to_string(), "cancelled");
    let at = format!("{bucket}/{}", original.name);
    match cancel.run_until_cancelled(transfer.there(&sidecar)).await.ok_or_else(cancelled)?? {
        None => {}
        // An earlier attempt uploaded this file. Accept it if it still verifies.
        Some(known) if known == original.sidecar => {
            let compared = cancel.run_until_cancelled(transfer.compare(&key)).await;
            compared.unwrap_or_else(|| Err(cancelled()))?;
            return Ok(Copied { at, size: original.expected.size });
        }
        Some(_) => {
            let why = "another object of that name exists already; it is not overwritten";
            return Err(Error::new(FailureKind::Conflict, OP, at, why));
        }
    }
    transfer.send(&key, cancel).await?;
    let finishing = async {
        transfer.compare(&key).await?;
        transfer.describe(&sidecar).await
    };
    let finished = cancel.run_until_cancelled(finishing).await.unwrap_or_else(|| Err(cancelled()));
    if let Err(error) = finished {
        // An object without a sidecar is not a valid copy, but try to delete it anyway.
        let _ = timeout(TIDY, store.delete(&key)).await;
        return Err(error);
    }
    Ok(Copied { at, size: original.expected.size })
}

struct Transfer<'a> {
    original: &'a Original<'a>,
    bucket: &'a Bucket,
    store: &'a dyn ObjectStore,
    progress: &'a (dyn Fn(u64, u64) + Send + Sync),
}

impl Transfer<'_> {
    fn fail(&self, error: &object_store::Error) -> Error {
        fault::of(OP, self.bucket, error)
    }

    fn tell(&self, done: u64) {
        (self.progress)(done, self.original.expected.size.saturating_mul(2));
    }

    /// Fetches an existing sidecar, or returns `None` if it is missing or access is denied.
    ///
    /// Uses GET rather than HEAD, because a failed HEAD has no body that explains the error.
    async fn there(&self, key: &Key) -> Result<Option<Bytes>, Error> {
        let found = async { self.store.get(key).await?.bytes().await };
        match found.await {
            Ok(text) => Ok(Some(text)),
            Err(error) => match self.fail(&error) {
                error if error.kind == FailureKind::NotFound && !fault::is_no_bucket(&error) => Ok(None),
                // Without permission to list the bucket, a missing key is reported as forbidden.
                error if error.kind == FailureKind::Forbidden => Ok(None),
                error => Err(error),
            },
        }
    }

    /// Performs a multipart upload and aborts it on failure.
    async fn send(&self, key: &Key, cancel: &CancellationToken) -> Result<(), Error> {
        let opening = self.store.put_multipart(key);
        let cancelled = || Error::new(FailureKind::Cancelled, OP, self.bucket.to_string(), "cancelled");
        let opened = cancel.run_until_cancelled(opening).await.ok_or_else(cancelled)?;
        let mut upload = opened.map_err(|error| self.fail(&error))?;
        let sent = cancel.run_until_cancelled(self.send_parts(upload.as_mut())).await;
        let sent = sent.unwrap_or_else(|| Err(cancelled()));
        if sent.is_err() {
            let _ = timeout(TIDY, upload.abort()).await;
        }
        sent
    }

    async fn send_parts(&self, upload: &mut dyn MultipartUpload) -> Result<(), Error> {
        let local = |error: std::io::Error| {
            Error::new(FailureKind::Local, OP, self.original.path.display().to_string(), error.to_string())
        };
        let mut file = tokio::fs::File::open(self.original.path).await.map_err(local)?;
        let (mut hash, mut size, mut sent) = (Context::new(&SHA256), 0, 0);
        let mut under_way = FuturesUnordered::new();
        loop {
            let part = next_part(&mut file).await.map_err(local)?;
            if part.is_empty() {
                break;
            }
            hash.update(&part);
            size += part.len() as u64;
            let length = part.len() as u64;
            let sending = upload.put_part(part.into());
            under_way.push(async move { sending.await.map(|()| length) });
            if under_way.len() >= AT_ONCE
                && let Some(length) = under_way.try_next().await.map_err(|error| self.fail(&error))?
            {
                sent += length;
                self.tell(sent);
            }
        }
        while let Some(length) = under_way.try_next().await.map_err(|error| self.fail(&error))? {
            sent += length;
            self.tell(sent);
        }
        if size != self.original.expected.size || hex(hash.finish().as_ref()) != self.original.expected.sha256
        {
            return Err(self.original.changed());
        }
        upload.complete().await.map(|_| ()).map_err(|error| self.fail(&error))
    }

    async fn compare(&self, key: &Key) -> Result<(), Error> {
        let expected = &self.original.expected;
        let answer = self.store.get(key).await.map_err(|error| self.fail(&error))?;
        let mut stream = answer.into_stream();
        let (mut hash, mut size) = (Context::new(&SHA256), 0);
        loop {
            let Ok(next) = timeout(QUIET, stream.next()).await else {
                let why = format!("while it was read back, nothing came for {} s", QUIET.as_secs());
                return Err(Error::new(FailureKind::Timeout, OP, self.bucket.to_string(), why));
            };
            let Some(bytes) = next else { break };
            let bytes = bytes.map_err(|error| self.fail(&error))?;
            hash.update(&bytes);
            size += bytes.len() as u64;
            self.tell(expected.size.saturating_add(size));
        }
        let sha256 = hex(hash.finish().as_ref());
        if (size, &sha256) == (expected.size, &expected.sha256) {
            return Ok(());
        }
        let why = format!(
            "what came back is not what was sent: {size} bytes with SHA-256 {sha256}, not {} with {}",
            expected.size, expected.sha256
        );
        Err(Error::new(FailureKind::Unexpected, OP, self.bucket.to_string(), why))
    }

    async fn describe(&self, key: &Key) -> Result<(), Error> {
        let text = Bytes::from(self.original.sidecar.clone());
        self.store.put(key, text.clone().into()).await.map_err(|error| self.fail(&error))?;
        let back = async { self.store.get(key).await?.bytes().await };
        let back = back.await.map_err(|error| self.fail(&error))?;
        if back == text {
            return Ok(());
        }
        let _ = timeout(TIDY, self.store.delete(key)).await;
        let why = "the sidecar that came back is not the one that was sent";
        Err(Error::new(FailureKind::Unexpected, OP, self.bucket.to_string(), why))
    }
}

/// Reads the next part of a file. The result is empty at the end of the file.
async fn next_part(file: &mut tokio::fs::File) -> std::io::Result<Bytes> {
    let mut part = BytesMut::with_capacity(PART);
    while part.len() < PART {
        let room = PART - part.len();
        if (&mut *file).take(room as u64).read_buf(&mut part).await? == 0 {
            break;
        }
    }
    Ok(part.freeze())
}
