//! Packs the journals of a run and of a roll's node runs into one blob for storage in the cluster.
//!
//! The blob is the gzipped text of the files, each starting with its header, with secrets and superseded lines removed.
//! For finished node runs, only the steps are kept. New journal lines are read only once.

use super::{Record, directory, io_failure, is_run_id, record};
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use pitstop_backend::state_file::{create_private_dir, write_atomic};
use pitstop_domain::secret::{REDACTED, is_secret_name, redact};
use pitstop_domain::text::sanitize;
use pitstop_domain::{Failure, RunId, RunState};
use serde_json::Value;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::ops::BitOr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum unpacked size of a copy. pitstop never writes anything larger.
const MAX_UNPACKED_BYTES: u64 = 256 << 20;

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

/// Incrementally packs a run's journal as it grows.
#[derive(Default)]
pub struct JournalPacker {
    directory: PathBuf,
    parts: Vec<JournalPart>,
}

#[derive(Default)]
struct JournalPart {
    run: String,
    /// Number of bytes of the file that have been read.
    offset: u64,
    /// Node names, which are exempt from secret removal.
    node_names: Vec<String>,
    lines: Vec<(LinePriority, String)>,
    checkpoint: String,
    is_done: bool,
    /// The final compressed form of a finished node run.
    sealed: Vec<u8>,
}

fn gzip_lines<'a>(lines: impl Iterator<Item = &'a str>) -> std::io::Result<Vec<u8>> {
    let mut out = GzEncoder::new(Vec::new(), Compression::default());
    for line in lines {
        out.write_all(line.as_bytes())?;
        out.write_all(b"\n")?;
    }
    out.finish()
}

impl JournalPart {
    /// Reads the complete lines appended to the file since the last call. Returns the IDs of the node runs that they
    /// mention.
    fn read_new_lines(&mut self, path: &Path) -> std::io::Result<Vec<String>> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(self.offset))?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        let complete_len = text.rfind('\n').map_or(0, |index| index + 1);
        self.offset += u64::try_from(complete_len).unwrap_or_default();
        let mut children = Vec::new();
        for line in text[..complete_len].lines() {
            let mut value: Value = serde_json::from_str(line)?;
            let event = &value["event"];
            let priority = match (value["line"].as_str(), event["event"].as_str()) {
                (Some("intent" | "result"), _) => LinePriority::Change,
                (_, Some(event)) if !STATE_EVENTS.contains(&event) => LinePriority::Timeline,
                _ => LinePriority::State,
            };
            let child = event["child_run"].as_str().filter(|run| is_run_id(&RunId::from(*run)));
            children.extend(child.map(str::to_owned));
            self.is_done = event["event"] == "finished" && event["state"] == RunState::Done.label();
            if value["line"] == "header" {
                self.node_names = serde_json::from_value(value["nodes"].clone()).unwrap_or_default();
            }
            let is_checkpoint = value["line"] == "memory";
            let is_changed = remove_secrets(&mut value, "", &self.node_names);
            let line = if is_changed { value.to_string() } else { line.to_owned() };
            if is_checkpoint { self.checkpoint = line } else { self.lines.push((priority, line)) }
        }
        Ok(children)
    }

    /// Compresses a finished node run, keeping only its state lines.
    fn seal(&mut self) -> std::io::Result<()> {
        self.sealed = self.pack(LinePriority::State, "")?;
        self.lines = Vec::new();
        Ok(())
    }

    fn pack(&self, priority: LinePriority, checkpoint: &str) -> std::io::Result<Vec<u8>> {
        let lines = self.lines.iter().filter(|(own, _)| *own <= priority).map(|(_, line)| line.as_str());
        gzip_lines(lines.chain((!checkpoint.is_empty()).then_some(checkpoint)))
    }
}

impl JournalPacker {
    pub fn new(state_dir: &Path, run: &RunId) -> Self {
        let own = JournalPart { run: run.to_string(), ..JournalPart::default() };
        Self { directory: directory(state_dir), parts: vec![own] }
    }

    /// Packs the journals into at most `max_bytes`, dropping first the finished node runs and then the timeline events
    /// if necessary. Fails if the rest does not fit.
    pub fn pack(&mut self, max_bytes: usize) -> Result<Vec<u8>, Failure> {
        self.refresh()?;
        for (priority, include_finished) in
            [(LinePriority::Timeline, true), (LinePriority::Timeline, false), (LinePriority::Change, false)]
        {
            let bytes =
                self.encode(priority, include_finished).map_err(io_failure(&self.directory, "packed"))?;
            if bytes.len() <= max_bytes {
                return Ok(bytes);
            }
        }
        Err(failure!(Local, "the journal is too large to store in the cluster"))
    }

    fn refresh(&mut self) -> Result<(), Failure> {
        let mut index = 0;
        while let Some(part) = self.parts.get_mut(index) {
            let path = self.directory.join(format!("{}.jsonl", part.run));
            let children = match part.read_new_lines(&path) {
                // The node run has not created its journal yet.
                Err(error) if index > 0 && error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
                read => read.map_err(io_failure(&path, "read"))?,
            };
            for run in children {
                if !self.parts.iter().any(|part| part.run == run) {
                    self.parts.push(JournalPart { run, ..JournalPart::default() });
                }
            }
            if index > 0 && self.parts[index].is_done && !self.parts[index].lines.is_empty() {
                self.parts[index].seal().map_err(io_failure(&path, "packed"))?;
            }
            index += 1;
        }
        Ok(())
    }

    fn encode(&self, priority: LinePriority, include_finished: bool) -> std::io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for part in &self.parts {
            if !part.lines.is_empty() {
                bytes.extend(part.pack(priority, &part.checkpoint)?);
            } else if include_finished {
                bytes.extend(&part.sealed);
            }
        }
        Ok(bytes)
    }
}

/// Redacts values whose key or content suggests a secret, and returns whether anything changed. Object names are never
/// redacted.
fn remove_secrets(value: &mut Value, key: &str, names: &[String]) -> bool {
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

/// The journals of a run and its node runs, as read from the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalCopy {
    parts: Vec<(RunId, String)>,
    /// The origin of the copy, for use in messages.
    origin: PathBuf,
}

/// Removes control characters from all text. The specification is kept intact and escaped when it is shown.
fn sanitize_strings(value: &mut Value) {
    match value {
        Value::String(text) => *text = sanitize(text),
        Value::Array(items) => items.iter_mut().for_each(sanitize_strings),
        Value::Object(fields) => fields.values_mut().for_each(sanitize_strings),
        _ => {}
    }
}

/// Rewrites one line of a copy for local use, and returns it with its run ID if it is a header.
fn import_line(line: &str, context: &str) -> Result<(String, Option<RunId>), String> {
    // Invalid JSON is reported, with its line number, when the journal is parsed.
    let Ok(mut value) = serde_json::from_str::<Value>(line) else { return Ok((line.to_owned(), None)) };
    let spec = value.as_object_mut().ok_or("a line is not a JSON object")?.remove("spec");
    sanitize_strings(&mut value);
    if value["line"] != "header" {
        return Ok((value.to_string(), None));
    }
    let run = RunId::from(value["run"].as_str().unwrap_or_default());
    if !is_run_id(&run) {
        return Err(format!("{:?} is not a valid run ID", run.as_str()));
    }
    value["spec"] = spec.unwrap_or_default();
    value["context"] = context.into();
    value["imported"] = true.into();
    value["approved"] = Value::Array(Vec::new());
    Ok((value.to_string(), Some(run)))
}

impl JournalCopy {
    /// Decompresses and validates a copy. Context names differ between machines, so each header's context is replaced
    /// with `context`.
    pub fn unpack(bytes: &[u8], context: &str, origin: &str) -> Result<Arc<Self>, Failure> {
        let damaged = |reason: String| {
            failure!(Unexpected, "cannot read {origin}: {reason}")
                .with_hint("resume the run on the machine where it was started")
        };
        let mut text = String::new();
        let read = MultiGzDecoder::new(bytes).take(MAX_UNPACKED_BYTES + 1).read_to_string(&mut text);
        read.map_err(|error| damaged(error.to_string()))?;
        if u64::try_from(text.len()).is_ok_and(|length| length > MAX_UNPACKED_BYTES) {
            return Err(damaged("it is too large".to_owned()));
        }
        let mut parts: Vec<(RunId, String)> = Vec::new();
        for line in text.lines() {
            let (line, header) = import_line(line, context).map_err(damaged)?;
            if let Some(run) = header.filter(|run| parts.last().is_none_or(|(last, _)| last != run)) {
                if parts.iter().any(|(id, _)| *id == run) {
                    return Err(damaged(format!("it contains run {run} twice")));
                }
                parts.push((run, String::new()));
            }
            let Some((_, text)) = parts.last_mut() else {
                return Err(damaged("not a pitstop journal".to_owned()));
            };
            text.push_str(&line);
            text.push('\n');
        }
        if parts.is_empty() {
            return Err(damaged("it is empty".to_owned()));
        }
        Ok(Arc::new(Self { parts, origin: origin.into() }))
    }

    /// Parses the journal of the top-level run.
    pub fn record(self: &Arc<Self>) -> Result<Record, Failure> {
        let (_, text) = &self.parts[0];
        record::parse(&self.origin, text.as_bytes(), false, Some(self))
    }

    /// Returns the IDs of the journals in this copy, starting with the top-level run.
    pub fn runs(&self) -> impl Iterator<Item = &RunId> {
        self.parts.iter().map(|(run, _)| run)
    }

    /// Parses the journal of a roll's node run. Returns `None` if this copy does not contain it.
    pub fn node_run(self: &Arc<Self>, run: &RunId) -> Result<Option<Record>, Failure> {
        let found = self.parts.iter().find(|(id, _)| id == run);
        found.map(|(_, text)| record::parse(&self.origin, text.as_bytes(), false, Some(self))).transpose()
    }

    /// Writes the journals to the state directory so that the run can be resumed here, and returns the path of the
    /// top-level one.
    ///
    /// An existing journal is replaced only if another process has resumed its run since. The old file is kept under
    /// another name.
    pub fn install(&self, state_dir: &Path) -> Result<PathBuf, Failure> {
        let directory = directory(state_dir);
        create_private_dir(&directory).map_err(io_failure(&directory, "created"))?;
        let path_of = |run: &RunId| directory.join(format!("{run}.jsonl"));
        for (run, text) in &self.parts {
            let path = path_of(run);
            if path.exists() {
                let copy = record::parse(&self.origin, text.as_bytes(), false, None)?;
                if super::read(&path).is_ok_and(|local| local.is_alive || !copy.is_ahead_of(&local)) {
                    continue;
                }
                let backup_path = path.with_extension(format!("{}.before", copy.last_header().at.0));
                std::fs::rename(&path, backup_path).map_err(io_failure(&path, "backed up"))?;
            }
            write_atomic(&path, |out| out.write_all(text.as_bytes()))
                .map_err(io_failure(&path, "written"))?;
        }
        Ok(path_of(&self.parts[0].0))
    }
}
