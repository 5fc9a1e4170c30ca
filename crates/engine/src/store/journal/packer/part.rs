//! One journal's share of the in-cluster copy.

use super::redact::remove_secrets;
use crate::store::journal::import::MAX_LINE_MEMORY;
use crate::store::journal::{JournalLine, is_run_id};
use crate::store::untrusted::Footprint;
use flate2::Compression;
use flate2::write::GzEncoder;
use pitstop_domain::run::progress::Priority;
use pitstop_domain::{Change, Outcome, RunChange, RunId, RunState, Stamp};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::path::Path;

/// The number of nodes from which the taints of single nodes are omitted. The checkpoint lists those that
/// remain.
const MANY_NODES: usize = 20;
/// The checkpoint's field with the cluster's state before the run. It is large, so a journal has it only
/// once.
const INITIAL_STATE: &str = "found";

/// Compressed lines, and the memory that reading them needs.
#[derive(Clone, Default)]
pub(super) struct Packed {
    pub bytes: Vec<u8>,
    pub memory: usize,
}

impl Packed {
    pub fn append(&mut self, other: &Self) {
        self.bytes.extend_from_slice(&other.bytes);
        self.memory = self.memory.saturating_add(other.memory);
    }
}

/// A line as it is stored in the copy.
struct Line {
    priority: Priority,
    text: String,
    /// What a reader needs for the line, or more than any limit if it would reject the line.
    memory: usize,
}

impl Line {
    fn new(priority: Priority, text: String) -> Self {
        let footprint = Footprint::of(text.as_bytes(), MAX_LINE_MEMORY / 10 * 9);
        Self { priority, memory: footprint.map_or(usize::MAX, |footprint| footprint.kept), text }
    }
}

/// A [`JournalLine::Checkpoint`] whose fields stay serialized, which takes a fraction of the memory.
#[derive(Serialize)]
#[serde(tag = "line", rename = "memory")]
struct CheckpointLine {
    at: Stamp,
    #[serde(rename = "memory")]
    fields: BTreeMap<String, Box<RawValue>>,
}

/// How a run has ended.
#[derive(Clone, Copy)]
pub(super) struct End {
    pub state: RunState,
    pub has_leftovers: bool,
}

/// What a roll's journal shows about its node runs.
#[derive(Default)]
pub(super) struct NodeRuns {
    /// Those that have started since the packer last took this list.
    pub started: Vec<RunId>,
    /// The current one of each step.
    current: BTreeMap<usize, RunId>,
    /// Those whose result the roll has recorded, so that it never reads their journals to resume.
    pub recorded: BTreeSet<RunId>,
}

impl NodeRuns {
    fn apply(&mut self, change: &RunChange) {
        match change {
            // The ID becomes a file name.
            RunChange::NodeRunStarted { step, run } if is_run_id(run) => {
                self.current.insert(*step, run.clone());
                self.started.push(run.clone());
            }
            RunChange::StepEnded {
                step,
                outcome: Outcome::Done(_) | Outcome::Warned(_) | Outcome::Skipped(_),
                ..
            }
            | RunChange::Queued { postponed: Some(step), .. } => {
                self.recorded.extend(self.current.remove(step));
            }
            _ => {}
        }
    }
}

#[derive(Default)]
pub(super) struct JournalPart {
    /// The number of bytes of the file that have been read.
    offset: u64,
    node_names: BTreeSet<String>,
    /// The journal keys of the taints whose intent was omitted, until their result has been omitted too.
    omitted_taints: BTreeSet<String>,
    lines: Vec<Line>,
    checkpoint: Option<CheckpointLine>,
    /// All lines in compressed form, until another one is read.
    cache: Option<Packed>,
    /// `None` until the run has ended, and again after a resume.
    pub end: Option<End>,
    pub node_runs: NodeRuns,
    /// Whether this is a node run that has ended permanently, of which only `cache` and `end` are kept.
    pub is_sealed: bool,
}

impl JournalPart {
    /// Reads the complete lines that were appended to the file since the last call.
    pub fn read_new_lines(&mut self, path: &Path) -> io::Result<()> {
        let mut file = BufReader::new(File::open(path)?);
        file.seek(SeekFrom::Start(self.offset))?;

        let mut line = Vec::new();
        while file.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            self.add_line(&line)?;
            self.offset += line.len() as u64;
            line.clear();
        }
        Ok(())
    }

    fn add_line(&mut self, bytes: &[u8]) -> io::Result<()> {
        let priority = match serde_json::from_slice(bytes)? {
            JournalLine::Checkpoint { at, .. } => return self.replace_checkpoint(at, bytes),
            JournalLine::Header(header) => {
                self.node_names = header.nodes.iter().map(ToString::to_string).collect();
                self.end = None;
                Some(Priority::State)
            }
            JournalLine::Event { event } => self.apply_event(&event.change),
            JournalLine::Intent { change, what: Some(Change::Mark(_) | Change::Unmark(_)), .. }
                if self.node_names.len() >= MANY_NODES =>
            {
                self.omitted_taints.insert(change);
                None
            }
            JournalLine::Intent { .. } => Some(Priority::Change),
            JournalLine::Result { change, .. } => {
                if self.omitted_taints.remove(&change) {
                    None
                } else {
                    Some(Priority::Change)
                }
            }
        };
        let Some(priority) = priority else { return Ok(()) };

        // Redaction works on the JSON itself, so that the fields of a newer version survive it.
        let mut value: Value = serde_json::from_slice(bytes)?;
        let text = if remove_secrets(&mut value, "", &self.node_names) {
            value.to_string()
        } else {
            String::from_utf8_lossy(bytes).trim_end().to_owned()
        };

        self.lines.push(Line::new(priority, text));
        self.cache = None;
        Ok(())
    }

    /// Returns the event's priority, or `None` if it must not be stored in the cluster.
    fn apply_event(&mut self, change: &RunChange) -> Option<Priority> {
        match change {
            RunChange::Noted { is_output: true, .. } => return None,
            RunChange::Finished { state, left, .. } => {
                self.end = Some(End { state: *state, has_leftovers: !left.is_empty() });
            }
            _ => self.node_runs.apply(change),
        }
        Some(change.priority())
    }

    fn replace_checkpoint(&mut self, at: Stamp, bytes: &[u8]) -> io::Result<()> {
        let mut line: Value = serde_json::from_slice(bytes)?;
        remove_secrets(&mut line, "", &self.node_names);

        let mut fields = self.checkpoint.take().map(|earlier| earlier.fields).unwrap_or_default();
        fields.retain(|name, _| name == INITIAL_STATE);
        for (name, value) in line["memory"].as_object().into_iter().flatten() {
            if name != INITIAL_STATE || !value.is_null() {
                fields.insert(name.clone(), to_raw_value(value)?);
            }
        }

        self.checkpoint = Some(CheckpointLine { at, fields });
        self.cache = None;
        Ok(())
    }

    /// Frees the lines of a node run that cannot be resumed. Of a successful one, only the state is kept.
    pub fn seal_if_over(&mut self) -> io::Result<()> {
        let packed = match self.end.map(|end| end.state) {
            _ if self.lines.is_empty() => Packed::default(),
            Some(RunState::Done) => {
                self.checkpoint = None;
                self.compress(Priority::State)?
            }
            Some(RunState::Aborted) => self.compress(Priority::Timeline)?,
            _ => return Ok(()),
        };

        *self = Self { end: self.end, cache: Some(packed), is_sealed: true, ..Self::default() };
        Ok(())
    }

    /// Returns the lines down to the priority `lowest`. A sealed part is returned as it is.
    pub fn pack(&mut self, lowest: Priority) -> io::Result<Packed> {
        if !self.lines.is_empty() {
            if lowest != Priority::Timeline {
                return self.compress(lowest);
            }
            if self.cache.is_none() {
                self.cache = Some(self.compress(lowest)?);
            }
        }
        Ok(self.cache.clone().unwrap_or_default())
    }

    fn compress(&self, lowest: Priority) -> io::Result<Packed> {
        let checkpoint = match &self.checkpoint {
            Some(checkpoint) => Some(Line::new(Priority::State, serde_json::to_string(checkpoint)?)),
            None => None,
        };

        let mut out = GzEncoder::new(Vec::new(), Compression::default());
        let mut memory = 0_usize;
        for line in self.lines.iter().chain(&checkpoint).filter(|line| line.priority <= lowest) {
            writeln!(out, "{}", line.text)?;
            memory = memory.saturating_add(line.memory);
        }
        Ok(Packed { bytes: out.finish()?, memory })
    }
}
