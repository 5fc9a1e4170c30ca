//! Reads the blob that [`JournalPacker`](super::JournalPacker) stores in the cluster, and installs its journals on this machine.

use super::{Record, directory, io_failure, is_run_id, record};
use flate2::read::MultiGzDecoder;
use pitstop_backend::state_file::{create_private_dir, write_atomic};
use pitstop_domain::text::sanitize;
use pitstop_domain::{Failure, RunId};
use serde_json::Value;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum unpacked size of a copy. pitstop never writes anything larger.
const MAX_UNPACKED_BYTES: u64 = 256 << 20;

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
