//! A run's journal: an append-only file of JSON lines, synced before and after each change.
//!
//! Each run has one file, `runs/ID.jsonl` in the state directory, readable only by its owner. The first line
//! is a versioned header, and each process that resumes the run appends another. The `intent` line that
//! announces a change and the `result` line that records its outcome are synced before the run continues, so
//! killing the process at any time loses nothing important.
//!
//! The file is locked while its run is active, which lets other processes distinguish an active run from an
//! interrupted one.

mod commands;
mod copy;
mod crash;
mod entry;
mod history;
mod import;
mod legacy;
mod node_runs;
mod origin;
mod packer;
mod record;
mod settled;
mod succession;
#[cfg(test)]
mod tests;

pub use copy::JournalCopy;
pub use entry::Entry;
pub use history::{History, find, list};
pub(crate) use import::{Allowance, MAX_COPY_MEMORY};
pub use node_runs::{read_node_run, read_node_runs, read_postponed_runs};
pub use origin::Origin;
pub use packer::JournalPacker;
pub use record::{AnnouncedChange, Record, read};

use crate::store::checkpoint::Checkpoint;
use crate::store::spec::RunSpec;
use parking_lot::Mutex;
use pitstop_backend::input_file;
use pitstop_backend::state_file::create_private_dir;
use pitstop_domain::{Change, Failure, Kind, NodeName, RunChange, RunEvent, RunId, Stamp, TemporaryChange};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fmt::Display;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The format version that this program writes. It reads this version and all older ones.
///
/// - 1: `header`, `event`, `intent`, `result` and `memory` lines.
/// - 2: additional headers, and the events `decided`, `resumed` and `compared`.
/// - 3: rolls with a run per node (`parent` in the header, events `turn_began` and `queued`).
///   Also the events `measured` and `counted`, for probes and components.
/// - 4: a checkpoint no longer repeats the cordons, which the changes show.
pub const VERSION: u32 = 4;

/// Identifies a run and the process that started or resumed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalHeader {
    pub version: u32,
    pub run: RunId,
    pub kind: Kind,
    pub nodes: Vec<NodeName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<RunId>,
    /// Addresses of the probes that were specified manually, except any that may contain a secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probes: Vec<String>,
    pub context: String,
    /// The authority in the cluster's identity. Like `route`, it is empty in journals from older versions.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub route: String,
    /// The flags, such as `--context`, that this process added to the commands in the text it recorded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub command_flags: String,
    /// The user who started the process, as `user@host`.
    pub holder: String,
    /// The UID of the Job that the process belonged to, if it was a runner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The user who created that Job with `--detach`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
    /// Whether the process only returned the run's nodes to service, and did not continue the run as its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wraps_up: bool,
    /// How the run was confirmed: `key`, `typed` or `flag`.
    pub confirmed: String,
    pub program: String,
    pub pid: u32,
    pub at: Stamp,
    /// The run's specification. Only the first header of a top-level run has one, and none written by older
    /// versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<Box<RunSpec>>,
    #[serde(flatten)]
    pub origin: Origin,
}

/// One line of a journal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "line", rename_all = "snake_case")]
pub enum JournalLine {
    Header(JournalHeader),
    Event {
        event: RunEvent,
    },
    Intent {
        at: Stamp,
        step: usize,
        change: String,
        /// The change in structured form, or `None` in journals from older versions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        what: Option<Change>,
    },
    Result {
        at: Stamp,
        step: usize,
        change: String,
        done: bool,
        #[serde(rename = "words")]
        message: String,
        /// Whether the request failed without a response, so that it may still take effect.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        unanswered: bool,
    },
    #[serde(rename = "memory")]
    Checkpoint {
        at: Stamp,
        #[serde(rename = "memory")]
        checkpoint: Box<Checkpoint>,
    },
}

/// An open journal file, locked for this process.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    writer: Mutex<LineWriter<File>>,
}

impl Drop for Journal {
    /// Closing the file is not enough: a child process that is just starting has a copy of the descriptor,
    /// and with it the lock.
    fn drop(&mut self) {
        drop(self.writer.get_mut().disk.unlock());
    }
}

/// Maximum number of lines buffered while the disk is full.
const MAX_PENDING_LINES: usize = 10_000;

trait Disk {
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()>;
    fn truncate_to(&mut self, length: u64) -> std::io::Result<()>;
    fn flush(&mut self) -> std::io::Result<()>;
}

impl Disk for File {
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.write_all(bytes)
    }

    fn truncate_to(&mut self, length: u64) -> std::io::Result<()> {
        self.set_len(length)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.sync_data()
    }
}

/// Writes whole lines only. A partially written line is truncated, so that the next one is not appended to
/// it.
#[derive(Debug)]
struct LineWriter<D> {
    disk: D,
    /// Length in bytes of the complete lines written so far.
    valid_len: u64,
    /// Lines that could not be written and must not be lost. They are written before the next line.
    pending: VecDeque<Vec<u8>>,
    /// Set once truncating a partial line or syncing has failed, after which the file's contents are unknown.
    is_broken: bool,
}

impl<D: Disk> LineWriter<D> {
    fn new(disk: D) -> Self {
        Self { disk, valid_len: 0, pending: VecDeque::new(), is_broken: false }
    }

    /// Continues after the first `valid_len` bytes, truncating any partial line that follows them.
    fn resume(mut disk: D, valid_len: u64) -> std::io::Result<Self> {
        disk.truncate_to(valid_len)?;
        disk.flush()?;
        Ok(Self { disk, valid_len, pending: VecDeque::new(), is_broken: false })
    }

    fn write(&mut self, line: &[u8], is_durable: bool) -> std::io::Result<()> {
        while let Some(first) = self.pending.pop_front() {
            if let Err(error) = self.append_line(&first, false) {
                self.pending.push_front(first);
                return Err(error);
            }
        }
        self.append_line(line, is_durable)
    }

    fn buffer(&mut self, line: Vec<u8>) {
        if self.pending.len() < MAX_PENDING_LINES {
            self.pending.push_back(line);
        }
    }

    fn append_line(&mut self, line: &[u8], is_durable: bool) -> std::io::Result<()> {
        if self.is_broken {
            return Err(std::io::Error::other("a previous line was only partially written"));
        }
        if let Err(error) = self.disk.append(line) {
            self.is_broken = self.disk.truncate_to(self.valid_len).is_err();
            return Err(error);
        }

        self.valid_len += u64::try_from(line.len()).unwrap_or(u64::MAX);
        if is_durable {
            let flushed = self.disk.flush();
            self.is_broken = flushed.is_err();
            return flushed;
        }
        Ok(())
    }
}

/// The number of nodes beyond which a journal does not repeat what it has recorded about all of them.
pub(crate) const LARGE_RUN: usize = 50;

fn is_long_list(change: &TemporaryChange) -> bool {
    matches!(change, TemporaryChange::NodesMarked { nodes } if nodes.len() > LARGE_RUN)
}

/// Returns the directory that holds the journals.
pub fn directory(state_dir: &Path) -> PathBuf {
    state_dir.join("runs")
}

/// Returns whether `run` is safe to use as a file name in the journal directory and to print.
pub fn is_run_id(run: &RunId) -> bool {
    let id = run.as_str();
    !id.is_empty() && !id.starts_with('.') && !id.contains(|ch: char| ch.is_control() || "/\\".contains(ch))
}

/// Returns a function that converts an I/O error on the journal at `path` into a failure.
fn io_failure<E: Display>(path: &Path, action: &str) -> impl FnOnce(E) -> Failure {
    move |error| {
        failure!(Local, "journal {} could not be {action}: {error}", path.display())
            .with_hint("pitstop makes no changes without a journal; free up disk space or set XDG_STATE_HOME")
    }
}

impl Journal {
    /// Creates and locks the journal of a new run. Fails if the file already exists.
    pub fn create(state_dir: &Path, header: JournalHeader) -> Result<Self, Failure> {
        let directory = directory(state_dir);
        let path = directory.join(format!("{}.jsonl", header.run));
        create_private_dir(&directory).map_err(io_failure(&path, "created"))?;

        let file = OpenOptions::new().append(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(io_failure(&path, "created"))?;
        file.try_lock().map_err(io_failure(&path, "locked"))?;

        let journal = Self { path, writer: Mutex::new(LineWriter::new(file)) };
        // On a full disk, an empty file would stay behind as an unreadable run.
        journal
            .write(&JournalLine::Header(header), true)
            .inspect_err(|_| drop(std::fs::remove_file(&journal.path)))?;

        if let Ok(directory) = File::open(directory) {
            // Sync the directory entry too. Not all file systems support this, so ignore errors.
            drop(directory.sync_all());
        }
        Ok(journal)
    }

    /// Opens and locks an existing journal to resume its run. Fails if another process holds it.
    pub fn reopen(path: &Path) -> Result<(Self, Record), Failure> {
        let file =
            OpenOptions::new().read(true).append(true).open(path).map_err(io_failure(path, "opened"))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(record::active_elsewhere_failure(path)),
            Err(TryLockError::Error(error)) => return Err(io_failure(path, "locked")(error)),
        }
        // Read only after locking, since another process may have been writing until then.
        let text = input_file::read(path, input_file::JOURNAL).map_err(io_failure(path, "read"))?;
        let record = node_runs::attach(record::parse(path, &text, false)?);
        let writer = LineWriter::resume(file, record.length).map_err(io_failure(path, "written"))?;
        Ok((Self { path: path.to_owned(), writer: Mutex::new(writer) }, record))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Appends a line, syncing it to disk if `is_durable` is set.
    ///
    /// Buffered lines are written first, so no change is announced until everything before it is in the
    /// journal. The write deliberately blocks: lines are a few hundred bytes, and callers must wait for the
    /// disk.
    pub fn write(&self, line: &JournalLine, is_durable: bool) -> Result<(), Failure> {
        let text = self.encode(line)?;
        let mut writer = self.writer.lock();
        let written = writer.write(&text, is_durable || crash::is_triggered_by(&text));
        written.map_err(io_failure(&self.path, "written"))?;
        crash::kill_if_triggered(&text);
        Ok(())
    }

    /// Appends a line about something that has already happened. If the write fails, the line is buffered and
    /// written before the next one.
    pub fn write_or_buffer(&self, line: &JournalLine, is_durable: bool) -> Result<(), Failure> {
        let text = self.encode(line)?;
        let mut writer = self.writer.lock();
        if let Err(error) = writer.write(&text, is_durable || crash::is_triggered_by(&text)) {
            writer.buffer(text);
            return Err(io_failure(&self.path, "written")(error));
        }
        crash::kill_if_triggered(&text);
        Ok(())
    }

    fn encode(&self, line: &JournalLine) -> Result<Vec<u8>, Failure> {
        let mut text = serde_json::to_vec(line).map_err(io_failure(&self.path, "written"))?;
        text.push(b'\n');
        Ok(text)
    }

    /// Appends an event, syncing those that mark a decision or the end of something. Transient events such as
    /// progress and probe readings are not journaled.
    pub fn write_event(&self, event: &RunEvent) -> Result<(), Failure> {
        let is_durable = match event.change {
            // Node runs have their own journals.
            RunChange::Progressed { .. }
            | RunChange::Probed { .. }
            | RunChange::Down { .. }
            | RunChange::Recorded { patch: None, .. }
            | RunChange::Paced { .. }
            | RunChange::Child { .. } => return Ok(()),
            // The checkpoint has the same list, which shrinks by one with each node of a roll.
            RunChange::TemporaryChanges { ref changes } if changes.iter().any(is_long_list) => return Ok(()),
            RunChange::NodeRunStarted { .. }
            | RunChange::Queued { .. }
            | RunChange::StepEnded { .. }
            | RunChange::Finished { .. }
            | RunChange::Undoing { .. }
            | RunChange::Decided { .. }
            | RunChange::Resumed { .. } => true,
            _ => false,
        };

        let mut event = event.clone();
        if let RunChange::Resumed { view, .. } = &mut event.change {
            // The view can be rebuilt from the preceding lines.
            *view = None;
        }
        self.write_or_buffer(&JournalLine::Event { event }, is_durable)
    }
}
