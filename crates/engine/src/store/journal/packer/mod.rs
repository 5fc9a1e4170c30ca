//! Packs the journals of a run and of a roll's node runs into one blob for storage in the cluster.
//!
//! The blob is the gzipped text of the files, each starting with its header, without secrets, command output
//! and superseded lines. Every write sends all of it to etcd, so history that a resume does not need is
//! included only as far as it is cheap. New journal lines are read only once.

mod part;
mod redact;

use super::{MAX_COPY_MEMORY, directory, io_failure};
use part::{JournalPart, Packed};
use pitstop_domain::run::progress::Priority;
use pitstop_domain::{Failure, RunId};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The size up to which the copy of a run in progress includes the node runs that the roll is done with.
const ACTIVE_HISTORY_BYTES: usize = 48_000;
/// The same for a run that has ended. It leaves room for other runs in the share of finished ones.
const FINAL_HISTORY_BYTES: usize = 250_000;
/// The memory that reading a copy may need. The rest of the limit covers what a reader adds to the headers.
const MAX_MEMORY: usize = MAX_COPY_MEMORY / 10 * 9;

/// How much a copy must include.
#[derive(Clone, Copy)]
struct Extent {
    lowest: Priority,
    /// Whether it includes every finished node run that has left changes.
    has_leftovers: bool,
}

impl Extent {
    const LARGEST_FIRST: [Self; 3] = [
        Self { lowest: Priority::Timeline, has_leftovers: true },
        Self { lowest: Priority::Change, has_leftovers: true },
        Self { lowest: Priority::Change, has_leftovers: false },
    ];

    fn needs(self, part: &JournalPart) -> bool {
        !part.is_sealed || self.has_leftovers && part.end.is_some_and(|end| end.has_leftovers)
    }
}

/// Incrementally packs a run's journal as it grows.
#[derive(Default)]
pub struct JournalPacker {
    path: PathBuf,
    own: JournalPart,
    /// In the order in which they started.
    node_runs: Vec<(RunId, JournalPart)>,
}

impl JournalPacker {
    pub fn new(state_dir: &Path, run: &RunId) -> Self {
        Self { path: directory(state_dir).join(format!("{run}.jsonl")), ..Self::default() }
    }

    /// Packs the journals into at most `max_bytes`, and within the memory limit of a reader. Fails if what a
    /// resume needs does not fit.
    pub fn pack(&mut self, max_bytes: usize) -> Result<Vec<u8>, Failure> {
        self.own.read_new_lines(&self.path).map_err(io_failure(&self.path, "read"))?;
        self.read_node_runs()?;

        for extent in Extent::LARGEST_FIRST {
            let packed = self.concatenate(extent, max_bytes).map_err(io_failure(&self.path, "packed"))?;
            if packed.bytes.len() <= max_bytes && packed.memory <= MAX_MEMORY {
                return Ok(packed.bytes);
            }
        }

        Err(failure!(Local, "the journal is too large to store in the cluster")
            .with_hint("roll fewer nodes at a time, for example one node pool with --selector"))
    }

    fn read_node_runs(&mut self) -> Result<(), Failure> {
        for run in self.own.node_runs.started.drain(..) {
            if !self.node_runs.iter().any(|(known, _)| *known == run) {
                self.node_runs.push((run, JournalPart::default()));
            }
        }

        for (run, part) in self.node_runs.iter_mut().filter(|(_, part)| !part.is_sealed) {
            let path = self.path.with_file_name(format!("{run}.jsonl"));
            match part.read_new_lines(&path) {
                // The node run has not created its journal yet, or an earlier copy omitted it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                read => read.map_err(io_failure(&path, "read"))?,
            }

            // Until the roll has recorded the result, this journal is all that keeps a successor from
            // rebooting the node again.
            if self.own.node_runs.recorded.contains(run) {
                part.seal_if_over().map_err(io_failure(&path, "packed"))?;
            }
        }
        Ok(())
    }

    /// Joins the parts that a resume or an abort needs, and as many of the others as the history's share
    /// allows.
    fn concatenate(&mut self, extent: Extent, max_bytes: usize) -> io::Result<Packed> {
        let mut copy = self.own.pack(extent.lowest)?;
        let share = if self.own.end.is_some() { FINAL_HISTORY_BYTES } else { ACTIVE_HISTORY_BYTES };

        // The needed parts are chosen first, and then the newest of the others.
        let mut candidates: Vec<_> =
            self.node_runs.iter_mut().map(|(_, part)| part).enumerate().rev().collect();
        candidates.sort_by_key(|(_, part)| !extent.needs(part));

        let mut total = copy.clone();
        let mut chosen = BTreeMap::new();
        for (position, part) in candidates {
            let packed = part.pack(extent.lowest)?;
            total.append(&packed);
            let is_full = total.bytes.len() > share.min(max_bytes) || total.memory > MAX_MEMORY;
            if is_full && !extent.needs(part) {
                break;
            }
            chosen.insert(position, packed);
        }

        for packed in chosen.values() {
            copy.append(packed);
        }
        Ok(copy)
    }
}
