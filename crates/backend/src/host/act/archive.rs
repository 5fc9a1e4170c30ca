//! Downloads files from a host as a local tar archive, typically `/etc/kubernetes` and its keys before the
//! host is changed.

use super::tar::{self, TarValidator};
use crate::clock;
use crate::error::cancellable;
use crate::host::transport::OutputChunk;
use crate::host::{CommandOutput, HostTarget, Hosts, quote};
use crate::store::part::PartFile;
use crate::store::{ArchiveFile, ArchiveMeta, format_file_timestamp, sanitize_file_name};
use crate::{Error, Result};
use pitstop_domain::{Change, FailureKind, NodeRow, Permit};
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Maximum time to wait for more output from tar.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const OP: &str = "archive files on";
/// The directory where kubeadm backs up etcd's data on every run, without ever cleaning up.
const KUBEADM_BACKUP_DIR: &str = "/etc/kubernetes/tmp";
const EXCLUDE_KUBEADM_BACKUPS: &str = "--exclude=etc/kubernetes/tmp";

/// The contents of an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ArchiveContents {
    /// Files and directories on the host, relative to `/`, such as `etc/kubernetes`. Missing paths are
    /// skipped, but at least one must exist.
    pub paths: Vec<String>,
    /// Extra entries written before the host's files, as name and contents.
    pub objects: Vec<(String, String)>,
}

impl ArchiveContents {
    /// Creates contents that consist of host paths only.
    pub fn from_paths(paths: &[&str]) -> Self {
        Self { paths: paths.iter().map(|path| (*path).to_owned()).collect(), objects: Vec::new() }
    }
}

impl Hosts {
    /// Stores files from the host as a tar archive in `dir`, readable only by its owner because it contains
    /// private keys.
    ///
    /// `progress` receives the number of bytes written so far. A failure or cancellation leaves nothing
    /// behind.
    pub async fn archive(
        &self,
        node: &NodeRow,
        contents: &ArchiveContents,
        dir: &Path,
        progress: impl Fn(u64) + Send + Sync,
        cancel: &CancellationToken,
        permit: &Permit,
    ) -> Result<ArchiveFile> {
        permit.check(&Change::File(format!("archive files on {}", node.name)))?;
        cancellable(cancel, OP, &node.name, self.download_archive(node, contents, dir, progress)).await
    }

    /// Returns the size in bytes of kubeadm's old backups, which archives exclude. Returns `None` if there
    /// are none or they cannot be read.
    pub async fn kubeadm_backups_size(&self, node: &NodeRow) -> Option<u64> {
        let target = self.target(node);
        let argv = self.as_root(&target, &["du", "-sk", KUBEADM_BACKUP_DIR]).await.ok()?;
        let output = self.run_in_c_locale(&target, &argv).await.ok()?;
        let size: u64 = output.stdout.split_whitespace().next()?.parse().ok()?;
        Some(size * 1024)
    }

    async fn download_archive(
        &self,
        node: &NodeRow,
        contents: &ArchiveContents,
        dir: &Path,
        progress: impl Fn(u64) + Send + Sync,
    ) -> Result<ArchiveFile> {
        let target = self.target(node);
        let taken = clock::now();
        let boot_id = self.read_boot_id(&target).await?;
        let paths = self.existing_paths(&target, &contents.paths).await?;
        let subject = sanitize_file_name(&paths.first().copied().unwrap_or("files").replace('/', "-"));

        let host = sanitize_file_name(node.name.as_str());
        let stamp = format_file_timestamp(taken);
        let name = format!("{host}-{subject}-{stamp}.tar");
        let mut part = PartFile::create(dir, &name).await?;
        let fail = |reason: String| Error::unexpected(OP, target.label(), reason);
        let mut check = TarValidator::default();
        for (name, text) in &contents.objects {
            let entry = tar::encode_entry(name, text.as_bytes(), taken.0 / 1000)
                .map_err(|error| fail(error.to_string()))?;
            check.update(&entry);
            part.write(&entry).await?;
        }
        self.stream_tar(&target, &paths, (&mut part, &mut check), progress).await?;

        let (entries, files) = check.finish().map_err(fail)?;
        let objects = contents.objects.iter().map(|(name, _)| name.clone());
        let describe = |size, sha256| ArchiveMeta {
            node: node.name.0.clone().into(),
            node_uid: node.uid.clone(),
            boot_id,
            paths: objects.chain(paths.iter().map(|path| (*path).to_owned())).collect(),
            entries,
            files,
            sha256,
            size,
            taken,
            sealed: None,
        };
        let (path, meta) = part.commit(describe).await?;
        Ok(ArchiveFile { path, meta })
    }

    /// Returns those of `paths` that exist on the host. A single path is returned unchecked.
    async fn existing_paths<'a>(&self, target: &HostTarget, paths: &'a [String]) -> Result<Vec<&'a str>> {
        let all: Vec<&str> = paths.iter().map(String::as_str).collect();
        if all.len() <= 1 {
            // tar reports a missing path itself.
            return Ok(all);
        }
        let absolute: Vec<String> = paths.iter().map(|path| format!("/{path}")).collect();
        let mut argv = vec!["ls", "-d", "--"];
        argv.extend(absolute.iter().map(String::as_str));
        let argv = self.as_root(target, &argv).await?;
        let output = self.run_on(target, &argv).await?;
        let exists = |path: &&str| output.stdout.lines().any(|line| line.strip_prefix('/') == Some(*path));
        let existing: Vec<&str> = all.into_iter().filter(exists).collect();
        if existing.is_empty() { Err(output.to_error(&argv, target)) } else { Ok(existing) }
    }

    /// Runs `tar` on the host and streams its output into the file and the validator.
    async fn stream_tar(
        &self,
        target: &HostTarget,
        paths: &[&str],
        (part, check): (&mut PartFile, &mut TarValidator),
        progress: impl Fn(u64) + Send + Sync,
    ) -> Result<()> {
        let tar = [&["tar", "-C", "/", EXCLUDE_KUBEADM_BACKUPS, "-cf", "-", "--"], paths].concat();
        let argv = self.as_root(target, &tar).await?;
        let mut running = self.transport().start_transfer(target, quote::join_args(&argv)?).await?;
        let mut errors = Vec::new();
        loop {
            let chunk = timeout(IDLE_TIMEOUT, running.next()).await;
            let Ok(chunk) = chunk else {
                let reason = format!("no data received for {}s", IDLE_TIMEOUT.as_secs());
                return Err(Error::new(FailureKind::Timeout, OP, target.label(), reason));
            };

            match chunk {
                Some(OutputChunk::Stdout(data)) => {
                    check.update(&data);
                    part.write(&data).await?;
                    progress(part.size());
                }
                Some(OutputChunk::Stderr(data)) if errors.len() < 64 * 1024 => {
                    errors.extend_from_slice(&data);
                }
                Some(OutputChunk::Stderr(_)) => {}
                None => break,
            }
        }

        let status = running.end().status;
        if status == Some(0) {
            return Ok(());
        }

        let stderr = String::from_utf8_lossy(&errors).into_owned();
        let output = CommandOutput { stdout: String::new(), stderr, status, signal: None };
        Err(output.to_error(&argv, target))
    }
}
