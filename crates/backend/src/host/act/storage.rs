//! Keeps backups in a root-only directory on a host, for a process whose own disk is ephemeral.
//!
//! Each backup is a directory. It has the suffix `.part` until every file in it has been flushed and
//! verified.

use crate::host::exec::collect;
use crate::host::transport::{Input, OutputChunk, RunningCommand};
use crate::host::{HostTarget, Hosts, quote};
use crate::store::format_file_timestamp;
use crate::store::part::sidecar_path;
use crate::store::verify::{Checksum, Verifier as _};
use crate::{Error, Result, clock};
use futures::SinkExt as _;
use futures::future::{Either, select};
use pitstop_domain::base::text::format_bytes;
use pitstop_domain::{Change, FailureKind, NodeRow, Permit};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

/// The directory that holds the backups on a host.
pub const BACKUP_DIRECTORY: &str = "/var/lib/pitstop/snapshots";
const OP: &str = "store a backup on";
/// How many backups of each series a host keeps.
const KEPT: usize = 2;
/// The space that must stay free in addition to the backup's size, because etcd and the kubelet usually share
/// the disk.
const RESERVE_BYTES: u64 = 1 << 30;
const CHUNK_SIZE: usize = 32 * 1024;
/// How long the host may take to accept one chunk.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// How long the host may take to flush a file and compute its digest.
const VERIFY_TIMEOUT: Duration = Duration::from_mins(10);
/// Writes `$1` bytes of input to `$2` and prints their digest. The input starts only after the first line of
/// output, because the shell of a host pod would otherwise read it as commands. An exec session cannot close
/// its input.
const RECEIVE: &str = r#"umask 077; echo pitstop-send; head -c "$1" >"$2" && sync "$2" && sha256sum <"$2""#;
const READY: &[u8] = b"pitstop-send\n";

impl Hosts {
    /// Copies stored `files` and their sidecars to a new directory on the host, and returns its name in
    /// [`BACKUP_DIRECTORY`]. Then removes the oldest backups of the same `series`.
    ///
    /// `progress` receives the bytes sent so far and the total.
    pub async fn store_backup(
        &self,
        node: &NodeRow,
        series: &str,
        files: &[PathBuf],
        progress: impl Fn(u64, u64) + Send + Sync,
        permit: &Permit,
    ) -> Result<String> {
        permit.check(&Change::File(format!("store a backup on {}", node.name)))?;
        let target = self.target(node);
        let mut sized = Vec::new();
        for path in files.iter().flat_map(|file| [file.clone(), sidecar_path(file)]) {
            let size = path.metadata().map_err(|error| Error::local("read", path.display(), error))?.len();
            sized.push((path, size));
        }

        let total: u64 = sized.iter().map(|(_, size)| size).sum();
        self.run_as_root(&target, &["install", "-d", "-m", "700", BACKUP_DIRECTORY]).await?;
        // A process that was killed leaves these behind. The maintenance lock rules out one that is still
        // writing.
        self.remove_all(&target, &self.find_files(node, BACKUP_DIRECTORY, "*.part").await?).await?;

        let free = self.free_space(node, BACKUP_DIRECTORY).await?;
        let needed = total * 2 + RESERVE_BYTES;
        if free < needed {
            let free = format_bytes(free);
            let needed = format_bytes(needed);
            let message = format!("{BACKUP_DIRECTORY} has {free} free, but needs {needed}");
            return Err(Error::new(FailureKind::Refused, OP, target.label(), message));
        }

        let name = format!("{}-{series}", format_file_timestamp(clock::now()));
        let directory = format!("{BACKUP_DIRECTORY}/{name}");
        let part = format!("{BACKUP_DIRECTORY}/{name}.part");
        let written = async {
            self.run_as_root(&target, &["install", "-d", "-m", "700", &part]).await?;
            let mut done = 0;
            for (path, size) in &sized {
                Box::pin(self.send_file(&target, (path, *size), &part, |sent| progress(done + sent, total)))
                    .await?;
                done += size;
            }
            self.run_as_root(&target, &["mv", &part, &directory]).await?;
            self.run_as_root(&target, &["sync", &directory, BACKUP_DIRECTORY]).await
        };

        if let Err(error) = written.await {
            // The next backup removes whatever remains.
            let _ = self.remove_all(&target, &[part]).await;
            return Err(error);
        }

        if let Err(error) = self.prune_backups(node, series, &directory).await {
            tracing::warn!("old backups were not pruned: {error}");
        }
        Ok(name)
    }

    /// Removes the oldest backups of `series`. `newest` is kept even if a wrong clock gave it an earlier
    /// name.
    async fn prune_backups(&self, node: &NodeRow, series: &str, newest: &str) -> Result<()> {
        let mut older =
            self.find_files(node, BACKUP_DIRECTORY, &format!("????????T??????Z-{series}")).await?;
        older.retain(|path| path != newest);
        older.sort();
        older.truncate(older.len().saturating_sub(KEPT - 1));
        self.remove_all(&self.target(node), &older).await
    }

    /// Removes those of `paths` that are entries of the backup directory.
    async fn remove_all(&self, target: &HostTarget, paths: &[String]) -> Result<()> {
        let is_entry = |path: &&String| {
            let name = path.strip_prefix(BACKUP_DIRECTORY).and_then(|rest| rest.strip_prefix('/'));
            name.is_some_and(|name| name.starts_with(|ch: char| ch.is_ascii_digit()) && !name.contains('/'))
        };
        for path in paths.iter().filter(is_entry) {
            self.run_as_root(target, &["rm", "-rf", path]).await?;
        }
        Ok(())
    }

    async fn run_as_root(&self, target: &HostTarget, argv: &[&str]) -> Result<()> {
        self.read_stdout(target, &self.as_root(target, argv).await?).await.map(drop)
    }

    /// Writes a local file into `directory` on the host, and compares the digest that the host computes.
    async fn send_file(
        &self,
        target: &HostTarget,
        (path, size): (&Path, u64),
        directory: &str,
        progress: impl Fn(u64) + Send + Sync,
    ) -> Result<()> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let length = size.to_string();
        let destination = format!("{directory}/{name}");
        let argv =
            self.as_root(target, &["sh", "-c", RECEIVE, "pitstop-receive", &length, &destination]).await?;
        let (mut running, input) =
            self.transport().start_with_input(target, quote::join_args(&argv)?).await?;

        let timed_out =
            |_| Error::new(FailureKind::Timeout, OP, target.label(), format!("timed out copying {name}"));
        if let Err(reason) =
            timeout(IDLE_TIMEOUT, wait_until_ready(&mut *running)).await.map_err(timed_out)?
        {
            return Err(Error::new(FailureKind::Refused, OP, target.label(), reason));
        }

        // The output is read meanwhile, because the connection also carries its flow control.
        let (digest, (output, _)) =
            match select(pin!(feed(path, input, progress)), pin!(collect(running))).await {
                Either::Left((fed, output)) => {
                    let digest =
                        fed?.ok_or_else(|| Error::unreachable(OP, target.label(), "the transfer stalled"))?;
                    (Some(digest), timeout(VERIFY_TIMEOUT, output).await.map_err(timed_out)?)
                }
                Either::Right((output, feeding)) if output.0.status == Some(0) => (feeding.await?, output),
                Either::Right((output, _)) => (None, output),
            };

        if output.status != Some(0) {
            return Err(output.to_error(&["write", &destination], target));
        }

        if digest.is_none() || output.stdout.split_whitespace().next() != digest.as_deref() {
            return Err(Error::unexpected(
                OP,
                target.label(),
                format!("the checksum of {destination} does not match"),
            ));
        }
        Ok(())
    }
}

/// Waits until the command asks for its input. The error is what it printed instead.
async fn wait_until_ready(running: &mut dyn RunningCommand) -> Result<(), String> {
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    while !stdout.ends_with(READY) {
        match running.next().await {
            Some(OutputChunk::Stdout(data)) => stdout.extend_from_slice(&data),
            Some(OutputChunk::Stderr(data)) => stderr.extend_from_slice(&data),
            None if stderr.is_empty() => return Err("the command ended before it read any data".to_owned()),
            None => return Err(String::from_utf8_lossy(&stderr).trim().to_owned()),
        }
    }
    Ok(())
}

/// Sends the file and returns its digest, or `None` if the host stopped accepting data.
async fn feed(path: &Path, mut input: Input, progress: impl Fn(u64) + Send + Sync) -> Result<Option<String>> {
    let unreadable = |error: std::io::Error| Error::local("read", path.display(), error);
    let mut file = tokio::fs::File::open(path).await.map_err(unreadable)?;
    let mut checksum = Checksum::default();
    let mut sent = 0;
    let mut buffer = vec![0; CHUNK_SIZE];
    loop {
        let length = file.read(&mut buffer).await.map_err(unreadable)?;
        if length == 0 {
            return Ok(Some(checksum.hex()));
        }
        checksum.update(&buffer[..length]);
        if timeout(IDLE_TIMEOUT, input.send(buffer[..length].to_vec())).await != Ok(Ok(())) {
            return Ok(None);
        }
        sent += length as u64;
        progress(sent);
    }
}
