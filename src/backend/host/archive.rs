//! Downloads files from a host as a local tar archive, typically `/etc/kubernetes` and its keys before the host is
//! changed.

use super::exec::OutputPiece;
use super::tar::{self, TarCheck};
use super::{CommandOutput, HostTarget, Hosts};
use crate::backend::clock;
use crate::backend::error::Error;
use crate::backend::store::part::{PartFile, hex};
use crate::backend::store::{ArchiveFile, ArchiveMeta, safe_for_name, stamp_for_name};
use crate::domain::change::Change;
use crate::domain::guard::Permit;
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;
use ring::digest::{Context, SHA256};
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Maximum time to wait for more output from tar.
const QUIET: Duration = Duration::from_secs(30);
const OP: &str = "archive files of";
/// The directory where kubeadm backs up etcd's data on every run, without ever cleaning up.
const COPIES: &str = "/etc/kubernetes/tmp";
const LEFT_OUT: &str = "--exclude=etc/kubernetes/tmp";

/// The contents of an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// Files and directories on the host, relative to `/`, such as `etc/kubernetes`. Missing paths are skipped, but at
    /// least one must exist.
    pub paths: Vec<String>,
    /// Extra entries written before the host's files, as name and contents.
    pub objects: Vec<(String, String)>,
}

impl Contents {
    /// Creates contents that consist of host paths only.
    pub fn of(paths: &[&str]) -> Self {
        Self { paths: paths.iter().map(|path| (*path).to_owned()).collect(), objects: Vec::new() }
    }
}

impl Hosts {
    /// Stores files from the host as a tar archive in `dir`, readable only by its owner because it contains private
    /// keys.
    ///
    /// `progress` receives the number of bytes written so far. A failure or cancellation leaves nothing behind.
    pub async fn archive(
        &self,
        node: &NodeRow,
        contents: &Contents,
        dir: &Path,
        progress: impl Fn(u64) + Send + Sync,
        cancel: &CancellationToken,
        permit: &Permit,
    ) -> Result<ArchiveFile, Error> {
        permit.check(&Change::File(format!("archive files of {}", node.name)))?;
        match cancel.run_until_cancelled(self.archive_slowly(node, contents, dir, progress)).await {
            Some(result) => result,
            None => Err(Error::new(FailureKind::Cancelled, OP, node.name.as_str(), "cancelled")),
        }
    }

    /// Returns the size in bytes of kubeadm's old backups, which archives exclude. Returns `None` if there are none or
    /// they cannot be read.
    pub async fn old_copies(&self, node: &NodeRow) -> Option<u64> {
        let target = self.target(node);
        let argv = self.as_root(&target, &["du", "-sk", COPIES]).await.ok()?;
        let output = self.ask(&target, &argv).await.ok()?;
        let size: u64 = output.stdout.split_whitespace().next()?.parse().ok()?;
        Some(size * 1024)
    }

    async fn archive_slowly(
        &self,
        node: &NodeRow,
        contents: &Contents,
        dir: &Path,
        progress: impl Fn(u64) + Send + Sync,
    ) -> Result<ArchiveFile, Error> {
        let target = self.target(node);
        let taken = clock::now();
        let boot_id = self.boot_id_of(&target).await?;
        let paths = self.present(&target, &contents.paths).await?;
        let subject = safe_for_name(&paths.first().copied().unwrap_or("files").replace('/', "-"));
        let name = format!("{}-{subject}-{}.tar", safe_for_name(node.name.as_str()), stamp_for_name(taken));
        let mut part = PartFile::create(dir, &name).await?;
        let (mut check, mut hash) = (TarCheck::default(), Context::new(&SHA256));
        for (name, text) in &contents.objects {
            let entry = tar::entry(name, text.as_bytes(), taken.0 / 1000);
            check.update(&entry);
            hash.update(&entry);
            part.write(&entry).await?;
        }
        let sink = Sink { part: &mut part, check: &mut check, hash: &mut hash };
        self.receive(&target, &paths, sink, progress).await?;
        let fail = |why: String| Error::new(FailureKind::Unexpected, OP, target.label(), why);
        let (entries, files) = check.finish().map_err(fail)?;
        let objects = contents.objects.iter().map(|(name, _)| name.clone());
        let describe = |size, sha256| ArchiveMeta {
            node: node.name.0.clone().into(),
            boot_id,
            paths: objects.chain(paths.iter().map(|path| (*path).to_owned())).collect(),
            entries,
            files,
            sha256,
            size,
            taken,
            sealed: None,
        };
        let (path, meta) = part.finish(hex(hash.finish().as_ref()), describe).await?;
        Ok(ArchiveFile { path, meta })
    }

    /// Returns those of `paths` that exist on the host. A single path is returned unchecked.
    async fn present<'a>(&self, target: &HostTarget, paths: &'a [String]) -> Result<Vec<&'a str>, Error> {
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
        let has = |path: &&str| output.stdout.lines().any(|line| line.strip_prefix('/') == Some(*path));
        let found: Vec<&str> = all.into_iter().filter(has).collect();
        if found.is_empty() { Err(output.failure(&argv, target)) } else { Ok(found) }
    }

    /// Runs `tar` on the host and streams its output into `sink`.
    async fn receive(
        &self,
        target: &HostTarget,
        paths: &[&str],
        sink: Sink<'_>,
        progress: impl Fn(u64) + Send + Sync,
    ) -> Result<(), Error> {
        let tar = [&["tar", "-C", "/", LEFT_OUT, "-cf", "-", "--"], paths].concat();
        let argv = self.as_root(target, &tar).await?;
        let mut running = self.start(target, &argv).await?;
        let mut errors = Vec::new();
        loop {
            let piece = timeout(QUIET, running.next()).await;
            let Ok(piece) = piece else {
                let why = format!("nothing came for {} s", QUIET.as_secs());
                return Err(Error::new(FailureKind::Timeout, OP, target.label(), why));
            };
            match piece {
                Some(OutputPiece::Out(data)) => {
                    sink.check.update(&data);
                    sink.hash.update(&data);
                    sink.part.write(&data).await?;
                    progress(sink.part.size());
                }
                Some(OutputPiece::Err(data)) if errors.len() < 64 * 1024 => errors.extend_from_slice(&data),
                Some(OutputPiece::Err(_)) => {}
                None => break,
            }
        }
        if running.status() == Some(0) {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&errors).into_owned();
        let output = CommandOutput { stdout: String::new(), stderr, status: running.status(), signal: None };
        Err(output.failure(&argv, target))
    }
}

/// The destinations of archive data: the file, the tar validator and the checksum.
struct Sink<'a> {
    part: &'a mut PartFile,
    check: &'a mut TarCheck,
    hash: &'a mut Context,
}
