//! The journal of a run: append-only JSON lines, on disk before and after each change.
//!
//! One file per run, `runs/ID.jsonl` in the state directory, readable by its owner only. The first line is a header
//! with a version (one more for each process that goes on with the run); a line that announces a change (`intent`) and one that tells its end (`result`) are flushed to the
//! disk before the run goes on, so that killing the program at any instant loses nothing that matters. The file is
//! locked while its run lives, which is how another process tells a living run from an interrupted one.

mod commands;
mod copy;
mod death;
mod earlier;
mod record;
#[cfg(test)]
mod tests;
mod turns;

pub use copy::{JournalCopy, JournalPacker};
pub use record::{Announced, Record, find, list, list_all, read};
pub use turns::{turn, turns};

use crate::backend::state_file::create_private_dir;
use crate::domain::change::Change;
use crate::domain::ids::{NodeName, RunId};
use crate::domain::plan::Kind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{RunChange, RunEvent};
use crate::domain::time::Stamp;
use crate::engine::checkpoint::Checkpoint;
use crate::engine::spec::RunSpec;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::fs::{File, OpenOptions, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};

/// The version of the format that this program writes, and the newest that it reads; it reads all older ones.
///
/// 1: header, event, intent, result, memory. 2: further headers of later processes, and the events `decided`, `resumed`
/// and `compared`. 3: rolls, whose nodes have runs of their own: the header's `parent`, and the events `turn_began` and `queued`;
/// probes and components: `measured` and `counted`.
pub const VERSION: u32 = 3;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalHeader {
    pub version: u32,
    pub run: RunId,
    pub kind: Kind,
    pub nodes: Vec<NodeName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<RunId>,
    /// The probes that were given by hand, by their addresses; one whose address may hold a secret is not kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probes: Vec<String>,
    pub context: String,
    /// What tells its cluster from others whose context has the same name; empty = an earlier version did not write it down.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// The flags, such as `--context`, that this process added to the commands in the text it recorded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub command_flags: String,
    /// Who started it: `user@host`.
    pub holder: String,
    /// How it was confirmed: `key`, `typed` or `flag`.
    pub confirmed: String,
    pub program: String,
    pub pid: u32,
    pub at: Stamp,
    /// The run's specification. Only the first header of a top-level run has one, and none written by older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<Box<RunSpec>>,
    /// Whether this header came from the in-cluster copy. Set whenever a copy is read, regardless of its content.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub imported: bool,
    /// Digests of the commands and destinations that were trusted on this machine. Removed whenever a copy is read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub approved: BTreeSet<String>,
}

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
        /// The same as data; `None` = an earlier version wrote words only.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        what: Option<Change>,
    },
    Result {
        at: Stamp,
        step: usize,
        change: String,
        done: bool,
        words: String,
    },
    #[serde(rename = "memory")]
    Checkpoint {
        at: Stamp,
        #[serde(rename = "memory")]
        checkpoint: Box<Checkpoint>,
    },
}

#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    pages: Mutex<JournalPages<File>>,
}

const WAITING: usize = 10_000;

trait Disk {
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()>;
    fn cut(&mut self, length: u64) -> std::io::Result<()>;
    fn flush(&mut self) -> std::io::Result<()>;
}

impl Disk for File {
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.write_all(bytes)
    }

    fn cut(&mut self, length: u64) -> std::io::Result<()> {
        self.set_len(length)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.sync_data()
    }
}

/// Whole lines only: one that was written in part is cut off again, as the next would be glued to it.
#[derive(Debug)]
struct JournalPages<D> {
    disk: D,
    good: u64,
    /// Lines that found no room and must not get lost: they come before the next one.
    waiting: VecDeque<Vec<u8>>,
    /// A part of a line could not be cut off, or a flush failed, after which nothing tells what is on the disk.
    is_broken: bool,
}

impl<D: Disk> JournalPages<D> {
    fn new(disk: D) -> Self {
        Self { disk, good: 0, waiting: VecDeque::new(), is_broken: false }
    }

    /// Goes on behind the whole lines; what was written in part behind them is cut off.
    fn after(mut disk: D, good: u64) -> std::io::Result<Self> {
        disk.cut(good)?;
        disk.flush()?;
        Ok(Self { disk, good, waiting: VecDeque::new(), is_broken: false })
    }

    fn write(&mut self, line: &[u8], is_durable: bool) -> std::io::Result<()> {
        while let Some(first) = self.waiting.pop_front() {
            if let Err(error) = self.put(&first, false) {
                self.waiting.push_front(first);
                return Err(error);
            }
        }
        self.put(line, is_durable)
    }

    fn keep(&mut self, line: Vec<u8>) {
        if self.waiting.len() < WAITING {
            self.waiting.push_back(line);
        }
    }

    fn put(&mut self, line: &[u8], is_durable: bool) -> std::io::Result<()> {
        if self.is_broken {
            return Err(std::io::Error::other("an earlier line was not written in full"));
        }
        if let Err(error) = self.disk.append(line) {
            self.is_broken = self.disk.cut(self.good).is_err();
            return Err(error);
        }
        self.good += u64::try_from(line.len()).unwrap_or(u64::MAX);
        if is_durable {
            let flushed = self.disk.flush();
            self.is_broken = flushed.is_err();
            return flushed;
        }
        Ok(())
    }
}

pub fn directory(state_dir: &Path) -> PathBuf {
    state_dir.join("runs")
}

/// Returns whether `run` is safe to use as a file name in the journal directory and to print.
pub fn is_run_id(run: &RunId) -> bool {
    let id = run.as_str();
    !id.is_empty() && !id.starts_with('.') && !id.contains(|ch: char| ch.is_control() || "/\\".contains(ch))
}

fn trouble(path: &Path, what: &str, error: &std::io::Error) -> Report {
    Report::new(FailureKind::Local, format!("the journal {} cannot be {what}: {error}", path.display()))
        .hint("nothing is changed without a journal: make room or set XDG_STATE_HOME")
}

impl Journal {
    /// Begins the journal of a run. A file of that name must not exist.
    pub fn create(state_dir: &Path, header: JournalHeader) -> Result<Self, Report> {
        let directory = directory(state_dir);
        let path = directory.join(format!("{}.jsonl", header.run));
        create_private_dir(&directory).map_err(|error| trouble(&path, "created", &error))?;
        let mut options = OpenOptions::new();
        options.append(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.open(&path).map_err(|error| trouble(&path, "created", &error))?;
        file.try_lock().map_err(|error| trouble(&path, "locked", &std::io::Error::other(error)))?;
        let journal = Self { path, pages: Mutex::new(JournalPages::new(file)) };
        journal.write(&JournalLine::Header(header), true)?;
        if let Ok(directory) = File::open(directory) {
            // the name itself, too; a file system without that call is not a reason to stop
            drop(directory.sync_all());
        }
        Ok(journal)
    }

    /// Opens the journal of a run that another process left, to go on with it: at most one process has it.
    pub fn reopen(path: &Path) -> Result<(Self, Record), Report> {
        let mut options = OpenOptions::new();
        let file =
            options.read(true).append(true).open(path).map_err(|error| trouble(path, "opened", &error))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(record::alive(path)),
            Err(TryLockError::Error(error)) => return Err(trouble(path, "locked", &error)),
        }
        // read only now: until the lock was ours, somebody else may have written
        let text = std::fs::read(path).map_err(|error| trouble(path, "read", &error))?;
        let record = record::parse(path, &text, false, None)?;
        let pages =
            JournalPages::after(file, record.length).map_err(|error| trouble(path, "written", &error))?;
        Ok((Self { path: path.to_owned(), pages: Mutex::new(pages) }, record))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Adds a line; `is_durable` = it is on the disk when this returns. Lines that were kept come first: nothing is
    /// announced as long as what happened before does not stand in the journal.
    ///
    /// A line is some hundred bytes, written where it is called: waiting for the disk is the point.
    pub fn write(&self, line: &JournalLine, is_durable: bool) -> Result<(), Report> {
        let text = self.text(line)?;
        let mut pages = self.pages.lock();
        let written = pages.write(&text, is_durable || death::is_due(&text));
        written.map_err(|error| trouble(&self.path, "written", &error))?;
        death::strike(&text);
        Ok(())
    }

    /// Adds a line about something that has happened already. When there is no room for it, it is kept and written before
    /// the next one.
    pub fn write_or_keep(&self, line: &JournalLine, is_durable: bool) -> Result<(), Report> {
        let text = self.text(line)?;
        let mut pages = self.pages.lock();
        if let Err(error) = pages.write(&text, is_durable || death::is_due(&text)) {
            pages.keep(text);
            return Err(trouble(&self.path, "written", &error));
        }
        death::strike(&text);
        Ok(())
    }

    fn text(&self, line: &JournalLine) -> Result<Vec<u8>, Report> {
        let mut text = serde_json::to_vec(line)
            .map_err(|error| trouble(&self.path, "written", &std::io::Error::other(error)))?;
        text.push(b'\n');
        Ok(text)
    }

    /// Adds an event; the ones that end something are durable, mere progress, and how probes are doing, is left out.
    pub fn event(&self, event: &RunEvent) -> Result<(), Report> {
        let is_durable = match event.change {
            // the run of a node has a journal of its own
            RunChange::Progressed { .. }
            | RunChange::Probed { .. }
            | RunChange::Recorded { patch: None, .. }
            | RunChange::Paced { .. }
            | RunChange::Child { .. } => return Ok(()),
            RunChange::TurnBegan { .. }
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
            // it stands in the lines before
            *view = None;
        }
        self.write_or_keep(&JournalLine::Event { event }, is_durable)
    }
}
