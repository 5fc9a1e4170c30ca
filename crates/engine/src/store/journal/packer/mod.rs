//! Packs the journals of a run and of a roll's node runs into one blob for storage in the cluster.
//!
//! The blob is the gzipped text of the files, each starting with its header, without secrets, command output and superseded
//! lines. Every write sends all of it to etcd, so history that a resume does not need is included only as far as it is cheap.
//! New journal lines are read only once.

use super::import::MAX_LINE_MEMORY;
use super::{MAX_COPY_MEMORY, directory, io_failure, is_run_id};
use crate::store::untrusted::Footprint;
use flate2::Compression;
use flate2::write::GzEncoder;
use pitstop_domain::base::secret::{REDACTED, is_secret_name, redact};
use pitstop_domain::{Failure, RunId, RunState};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom, Write};
use std::ops::BitOr;
use std::path::{Path, PathBuf};

/// The size up to which the copy of a run in progress includes the node runs that the roll is done with.
const ACTIVE_HISTORY_BYTES: usize = 48_000;
/// The same for a run that has ended. It leaves room for other runs in the share of finished ones.
const FINAL_HISTORY_BYTES: usize = 250_000;
/// The memory that reading a copy may need. The rest of the limit covers what a reader adds to the headers.
const MAX_MEMORY: usize = MAX_COPY_MEMORY / 10 * 9;
/// The number of nodes from which the taints of single nodes are omitted. The checkpoint lists those that remain.
const MANY_NODES: usize = 20;

/// Events that are needed to reconstruct a run's state. All others only add to its timeline.
const STATE_EVENTS: [&str; 11] = [
    "planned",
    "recorded",
    "step_started",
    "asked",
    "step_ended",
    "turn_began",
    "queued",
    "undoing",
    "resumed",
    "decided",
    "finished",
];

/// The purpose of a journal line, in order of decreasing importance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LinePriority {
    State,
    /// The intent to make a change, or its result.
    Change,
    Timeline,
}

/// Compressed lines, and the memory that reading them needs.
#[derive(Clone, Default)]
struct Packed {
    bytes: Vec<u8>,
    memory: usize,
}

impl Packed {
    fn append(&mut self, other: &Self) {
        self.bytes.extend_from_slice(&other.bytes);
        self.memory = self.memory.saturating_add(other.memory);
    }
}

/// Returns the memory that a reader needs for `line`, or more than any limit if it would reject the line.
fn memory_of(line: &str) -> usize {
    Footprint::of(line.as_bytes(), MAX_LINE_MEMORY / 10 * 9).map_or(usize::MAX, |footprint| footprint.kept)
}

/// A line as it is stored in the copy.
struct Line {
    priority: LinePriority,
    text: String,
    memory: usize,
}

/// Incrementally packs a run's journal as it grows.
#[derive(Default)]
pub struct JournalPacker {
    directory: PathBuf,
    /// The run's own journal, followed by those of its node runs in the order they started.
    parts: Vec<JournalPart>,
}

#[derive(Default)]
struct JournalPart {
    run: String,
    /// Number of bytes of the file that have been read.
    offset: u64,
    /// Node names, which are exempt from secret removal.
    node_names: BTreeSet<String>,
    lines: Vec<Line>,
    /// The latest checkpoint without its initial state, and that state, which later checkpoints may omit.
    checkpoint: String,
    initial_state: String,
    /// The state that the last `finished` event reports and whether it left changes, unless the run was resumed since.
    end: Option<(String, bool)>,
    /// The current node run of each step of a roll.
    children: BTreeMap<u64, String>,
    /// The node runs whose result the roll has recorded, so that it never reads their journals to resume.
    recorded: BTreeSet<String>,
    /// The compressed lines, until another one is read.
    packed: Packed,
    /// Whether this is a node run that has ended permanently, of which only `packed` is kept.
    is_sealed: bool,
}

impl JournalPart {
    /// Reads the complete lines appended to the file since the last call. Returns the IDs of the node runs that they
    /// mention.
    fn read_new_lines(&mut self, path: &Path) -> std::io::Result<Vec<String>> {
        let mut file = BufReader::new(File::open(path)?);
        file.seek(SeekFrom::Start(self.offset))?;
        let (mut line, mut children) = (Vec::new(), Vec::new());
        while file.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            let value: Value = serde_json::from_slice(&line)?;
            children.extend(self.track_node_runs(&value["event"]));
            self.add_line(value, String::from_utf8_lossy(&line).trim_end());
            self.offset += u64::try_from(line.len()).unwrap_or_default();
            line.clear();
        }
        Ok(children)
    }

    /// Follows which node runs a roll still depends on. Returns the one that `event` starts, if any.
    fn track_node_runs(&mut self, event: &Value) -> Option<String> {
        let has_passed = ["done", "warned", "skipped"].iter().any(|key| event["outcome"].get(key).is_some());
        let step = match event["event"].as_str()? {
            "step_ended" if has_passed => event["step"].as_u64()?,
            "queued" => event["postponed"].as_u64()?,
            _ => {
                let run = event["child_run"].as_str().filter(|run| is_run_id(&RunId::from(*run)))?;
                self.children.insert(event["step"].as_u64().unwrap_or_default(), run.to_owned());
                return Some(run.to_owned());
            }
        };
        self.recorded.extend(self.children.remove(&step));
        None
    }

    fn add_line(&mut self, mut value: Value, text: &str) {
        let event = &value["event"];
        let is_taint = |key: &str| key.starts_with("mark ") || key.starts_with("unmark ");
        let priority = match (value["line"].as_str(), event["event"].as_str()) {
            (_, Some("noted")) if event["output"] == true => return,
            (Some("intent" | "result"), _)
                if self.node_names.len() >= MANY_NODES && value["change"].as_str().is_some_and(is_taint) =>
            {
                return;
            }
            (Some("intent" | "result"), _) => LinePriority::Change,
            (_, Some(event)) if !STATE_EVENTS.contains(&event) => LinePriority::Timeline,
            _ => LinePriority::State,
        };
        self.packed = Packed::default();
        if event["event"] == "finished" {
            let has_leftovers = event["left"].as_array().is_some_and(|left| !left.is_empty());
            self.end = Some((event["state"].as_str().unwrap_or_default().to_owned(), has_leftovers));
        }
        if value["line"] == "header" {
            self.node_names = serde_json::from_value(value["nodes"].clone()).unwrap_or_default();
            self.end = None;
        }
        let is_changed = remove_secrets(&mut value, "", &self.node_names);
        if value["line"] != "memory" {
            let text = if is_changed { value.to_string() } else { text.to_owned() };
            return self.lines.push(Line { priority, memory: memory_of(&text), text });
        }
        let found = value["memory"].as_object_mut().and_then(|fields| fields.remove("found"));
        if let Some(found) = found.filter(|found| !found.is_null()) {
            self.initial_state = found.to_string();
        }
        self.checkpoint = value.to_string();
    }

    fn has_ended(&self, state: RunState) -> bool {
        self.end.as_ref().is_some_and(|(label, _)| label == state.label())
    }

    fn has_leftovers(&self) -> bool {
        self.end.as_ref().is_some_and(|(_, has_leftovers)| *has_leftovers)
    }

    /// Compresses a node run that has ended permanently. Of a successful one, only the state lines are kept.
    fn seal(&mut self) -> std::io::Result<()> {
        let is_done = self.has_ended(RunState::Done);
        if is_done {
            (self.checkpoint, self.initial_state) = Default::default();
        }
        let packed = self.pack(if is_done { LinePriority::State } else { LinePriority::Timeline })?;
        let (run, end) = (std::mem::take(&mut self.run), self.end.take());
        *self = Self { run, end, packed, is_sealed: true, ..Self::default() };
        Ok(())
    }

    fn pack(&self, priority: LinePriority) -> std::io::Result<Packed> {
        let checkpoint = match self.checkpoint.split_once("\"memory\":{") {
            Some((head, rest)) if !self.initial_state.is_empty() => {
                format!("{head}\"memory\":{{\"found\":{},{rest}", self.initial_state)
            }
            _ => self.checkpoint.clone(),
        };
        let checkpoint = Line { priority, memory: memory_of(&checkpoint), text: checkpoint };
        let (mut out, mut memory) = (GzEncoder::new(Vec::new(), Compression::default()), 0_usize);
        for line in self.lines.iter().chain([&checkpoint]) {
            if line.priority <= priority && !line.text.is_empty() {
                writeln!(out, "{}", line.text)?;
                memory = memory.saturating_add(line.memory);
            }
        }
        Ok(Packed { bytes: out.finish()?, memory })
    }
}

impl JournalPacker {
    pub fn new(state_dir: &Path, run: &RunId) -> Self {
        let own = JournalPart { run: run.to_string(), ..JournalPart::default() };
        Self { directory: directory(state_dir), parts: vec![own] }
    }

    /// Packs the journals into at most `max_bytes`, and within the memory limit of a reader. If necessary, drops first
    /// the timeline events and then the finished node runs that left changes. Fails if the rest does not fit.
    pub fn pack(&mut self, max_bytes: usize) -> Result<Vec<u8>, Failure> {
        self.refresh()?;
        for (priority, keeps_leftovers) in
            [(LinePriority::Timeline, true), (LinePriority::Change, true), (LinePriority::Change, false)]
        {
            let packed = self
                .encode(priority, keeps_leftovers, max_bytes)
                .map_err(io_failure(&self.directory, "packed"))?;
            if packed.bytes.len() <= max_bytes && packed.memory <= MAX_MEMORY {
                return Ok(packed.bytes);
            }
        }
        Err(failure!(Local, "the journal is too large to store in the cluster")
            .with_hint("roll fewer nodes at a time, for example one node pool with --selector"))
    }

    fn refresh(&mut self) -> Result<(), Failure> {
        let mut index = 0;
        while let Some(part) = self.parts.get_mut(index) {
            index += 1;
            if part.is_sealed {
                continue;
            }
            let path = self.directory.join(format!("{}.jsonl", part.run));
            let children = match part.read_new_lines(&path) {
                // The node run has not created its journal yet, or an earlier copy omitted it.
                Err(error) if index > 1 && error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
                read => read.map_err(io_failure(&path, "read"))?,
            };
            for run in children {
                if !self.parts.iter().any(|part| part.run == run) {
                    self.parts.push(JournalPart { run, ..JournalPart::default() });
                }
            }
            // Until the roll has recorded the result, this journal is all that keeps a successor from rebooting the node again.
            let is_recorded = self.parts[0].recorded.contains(&self.parts[index - 1].run);
            let part = &mut self.parts[index - 1];
            let is_over = part.has_ended(RunState::Done) || part.has_ended(RunState::Aborted);
            if is_recorded && part.lines.is_empty() {
                part.is_sealed = true;
            } else if is_recorded && is_over {
                part.seal().map_err(io_failure(&path, "packed"))?;
            } else if part.packed.bytes.is_empty() && !part.lines.is_empty() {
                part.packed = part.pack(LinePriority::Timeline).map_err(io_failure(&path, "packed"))?;
            }
        }
        Ok(())
    }

    /// Concatenates the parts that a resume or an abort needs, and as many of the others as the history's share allows.
    fn encode(
        &self,
        priority: LinePriority,
        keeps_leftovers: bool,
        max_bytes: usize,
    ) -> std::io::Result<Packed> {
        let is_needed = |part: &JournalPart| !part.is_sealed || keeps_leftovers && part.has_leftovers();
        let mut chosen: BTreeMap<usize, Packed> = BTreeMap::new();
        for (index, part) in self.parts.iter().enumerate().filter(|(_, part)| is_needed(part)) {
            let is_packed = priority == LinePriority::Timeline || part.lines.is_empty();
            chosen.insert(index, if is_packed { part.packed.clone() } else { part.pack(priority)? });
        }
        let limit = if self.parts[0].end.is_some() { FINAL_HISTORY_BYTES } else { ACTIVE_HISTORY_BYTES };
        let mut total = concatenate(chosen.values());
        for (index, part) in self.parts.iter().enumerate().rev().filter(|(_, part)| !is_needed(part)) {
            total.append(&part.packed);
            if total.bytes.len() > limit.min(max_bytes) || total.memory > MAX_MEMORY {
                break;
            }
            chosen.insert(index, part.packed.clone());
        }
        Ok(concatenate(chosen.values()))
    }
}

fn concatenate<'a>(parts: impl Iterator<Item = &'a Packed>) -> Packed {
    let mut all = Packed::default();
    parts.for_each(|part| all.append(part));
    all
}

/// Redacts values whose key or content suggests a secret, and returns whether anything changed. Object names are never
/// redacted.
fn remove_secrets(value: &mut Value, key: &str, names: &BTreeSet<String>) -> bool {
    match value {
        // A specification is redacted when it is captured.
        Value::Object(_) if key == "spec" => false,
        Value::String(_) if matches!(key, "name" | "namespace" | "run" | "child_run" | "parent") => false,
        Value::String(text) if names.contains(text) => false,
        Value::String(text) => {
            let clean = if is_secret_name(key) { REDACTED.to_owned() } else { redact(text) };
            let is_changed = clean != *text;
            *text = clean;
            is_changed
        }
        Value::Array(children) => {
            children.iter_mut().map(|child| remove_secrets(child, key, names)).fold(false, BitOr::bitor)
        }
        Value::Object(children) => children
            .iter_mut()
            .map(|(key, child)| remove_secrets(child, key, names))
            .fold(false, BitOr::bitor),
        _ => false,
    }
}
