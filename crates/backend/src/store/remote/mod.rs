//! Copies stored files to an object store or another directory.
//!
//! A copy is valid only once its sidecar exists. The file is uploaded, read back and compared first; only
//! then is the sidecar written and verified in the same way. An interrupted upload never becomes visible in a
//! bucket.

mod aws;
mod azure;
mod bucket;
mod client;
mod command;
mod directory;
mod errors;
mod google;
mod location;
mod machine;

pub use location::{Bucket, Location, Scheme};

use super::part::sidecar_path;
use crate::error::cancellable;
use crate::input_file;
use crate::{Error, Result};
use pitstop_domain::{Change, Permit};
use serde::Deserialize;
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;

/// S3 settings that override the environment and the AWS configuration files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct S3Options {
    /// The `https://host:port` of an S3-compatible store. Defaults to Amazon S3.
    pub endpoint: Option<String>,
    /// The region. Defaults to `AWS_REGION`, then the profile's region, then `us-east-1`.
    pub region: Option<String>,
    /// The profile in the credentials file. Defaults to `AWS_PROFILE`, then `default`.
    pub profile: Option<String>,
    /// The credentials file. Defaults to `AWS_SHARED_CREDENTIALS_FILE`, then `~/.aws/credentials`.
    pub credentials: Option<PathBuf>,
    /// A PEM file of CAs to trust instead of the system roots. Defaults to `AWS_CA_BUNDLE`.
    pub ca: Option<PathBuf>,
}

/// The destination and settings for copying stored files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upload {
    pub destination: Location,
    /// The settings to use if the destination is S3.
    pub s3: S3Options,
}

/// A copy that was read back and matched its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedCopy {
    /// The URL or path of the copy.
    pub location: String,
    pub size: u64,
}

/// The digest and size from a sidecar of any kind.
#[derive(Debug, Clone, Deserialize)]
struct ExpectedFile {
    sha256: String,
    size: u64,
}

/// A stored file and its sidecar, ready to be copied.
struct SourceFile<'a> {
    path: &'a Path,
    name: String,
    sidecar: Vec<u8>,
    expected: ExpectedFile,
}

/// Receives the bytes sent and read back so far, and their total.
type Progress<'a> = &'a (dyn Fn(u64, u64) + Send + Sync);

const OP: &str = "copy";

impl<'a> SourceFile<'a> {
    fn read(path: &'a Path) -> Result<Self> {
        let fail = |reason: String| Error::local(OP, path.display(), reason);
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or_else(|| fail("invalid file name".into()))?;
        let sidecar = input_file::read(&sidecar_path(path), input_file::SIDECAR)
            .map_err(|error| fail(format!("metadata file: {error}")))?;
        let expected =
            serde_json::from_slice(&sidecar).map_err(|error| fail(format!("metadata file: {error}")))?;
        Ok(Self { path, name: name.to_owned(), sidecar, expected })
    }

    fn io_error(&self, error: std::io::Error) -> Error {
        Error::local(OP, self.path.display(), error)
    }

    /// Fails unless the data read from the file has the size and digest that its sidecar specifies.
    fn verify(&self, size: u64, sha256: &str) -> Result<()> {
        if size == self.expected.size && sha256 == self.expected.sha256 {
            return Ok(());
        }
        Err(Error::local(OP, self.path.display(), "the file does not match its metadata file"))
    }
}

impl Upload {
    /// Copies a stored file and its sidecar and verifies the result. Existing files are never overwritten.
    ///
    /// After a failure or cancellation, the partial copy has no sidecar and is removed if possible.
    /// `progress` receives the bytes sent plus the bytes read back, and a total of twice the file size.
    pub async fn copy(
        &self,
        file: &Path,
        progress: impl Fn(u64, u64) + Send + Sync,
        cancel: &CancellationToken,
        permit: &Permit,
    ) -> Result<VerifiedCopy> {
        permit.check(&Change::File(format!("copy {} to another location", file.display())))?;
        let source = SourceFile::read(file)?;
        match &self.destination {
            Location::Directory(dir) => {
                cancellable(cancel, OP, file.display(), directory::copy(&source, dir, &progress)).await
            }
            Location::Bucket(bucket) => {
                let store = bucket::build_client(bucket, &self.s3)?;
                bucket::copy(&source, bucket, store.as_ref(), &progress, cancel).await
            }
        }
    }
}
