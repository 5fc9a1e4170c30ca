//! One journal file, of which a caller can read as little as it needs.

use super::JournalLine;
use super::record::{self, Record};
use pitstop_backend::input_file;
use pitstop_domain::{Failure, Kind, NodeName, Plan, RunChange, RunId, RunState, Stamp};
use serde::Deserialize;
use std::cell::OnceCell;
use std::fs::File;
use std::io::BufRead;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The fields of a journal's first line by which runs are selected.
#[derive(Debug, Deserialize)]
pub struct Heading {
    pub nodes: Vec<NodeName>,
    pub parent: Option<RunId>,
    pub context: String,
    pub at: Stamp,
}

/// A journal that has not been read yet.
#[derive(Debug)]
pub struct Entry {
    pub(super) id: String,
    /// Shared, because there can be tens of thousands of entries.
    directory: Arc<Path>,
    /// The start of the run, to the second.
    pub(super) started: Stamp,
    heading: OnceCell<Option<Box<Heading>>>,
}

impl Entry {
    pub(super) fn new(directory: &Arc<Path>, id: &str) -> Self {
        let mut entry = Self {
            id: id.to_owned(),
            directory: directory.clone(),
            started: Stamp(0),
            heading: OnceCell::new(),
        };
        let from_heading = || Some(Stamp(entry.heading()?.at.0 / 1000 * 1000));
        entry.started = time_in_id(&entry.id).or_else(from_heading).unwrap_or(Stamp(0));
        entry
    }

    pub(super) fn path(&self) -> PathBuf {
        self.directory.join(format!("{}.jsonl", self.id))
    }

    /// Returns whether the run is of `kind`, without reading the file.
    pub fn is(&self, kind: Kind) -> bool {
        self.id.strip_prefix(&kind.to_string()).is_some_and(|rest| rest.starts_with('-'))
    }

    pub fn is_in(&self, context: &str) -> bool {
        self.heading().is_some_and(|heading| heading.context == context)
    }

    /// Reads the first line. Returns `None` if it is not a header.
    pub fn heading(&self) -> Option<&Heading> {
        self.heading.get_or_init(|| serde_json::from_str(&self.lines()?.next()?).ok()).as_deref()
    }

    /// Reads the journal as far as its plan.
    pub fn plan(&self) -> Option<Plan> {
        self.lines()?.skip(1).find_map(|line| {
            // `from_str` would compile the parser of every journal type a second time.
            let line = serde_json::from_slice(line.as_bytes()).ok()?;
            let JournalLine::Event { event } = line else { return None };
            let RunChange::Planned { plan } = event.change else { return None };
            Some(plan)
        })
    }

    fn lines(&self) -> Option<impl Iterator<Item = String>> {
        Some(input_file::open(&self.path(), input_file::JOURNAL).ok()?.lines().map_while(Result::ok))
    }

    /// Reads the whole journal, with those of its node runs.
    pub fn read(&self) -> Result<Record, Failure> {
        record::read(&self.path())
    }

    /// Reads the run for statistics. This omits node runs, checks, the log and all checkpoints but the last.
    pub fn skim(&self) -> Option<Record> {
        let bytes = input_file::read(&self.path(), input_file::JOURNAL).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        // Quotes within a JSON string are escaped, so only the structure can match.
        let is_checkpoint = |line: &str| line.starts_with(r#"{"line":"memory""#);
        let is_detail =
            |line: &str| line.contains(r#""event":"gate_read""#) || line.contains(r#""event":"noted""#);
        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        let last_checkpoint = lines.iter().rposition(|line| is_checkpoint(line) && line.ends_with('\n'));

        let mut kept = String::new();
        for (index, line) in lines.into_iter().enumerate() {
            if Some(index) == last_checkpoint || !(is_checkpoint(line) || is_detail(line)) {
                kept.push_str(line);
            }
        }
        record::parse(&self.path(), kept.as_bytes(), record::is_locked(&self.path())).ok()
    }

    /// Returns whether the last line shows that the run is done or aborted. `false` proves nothing.
    pub(super) fn has_ended_cleanly(&self, length: u64) -> bool {
        #[derive(Deserialize)]
        struct Line<'a> {
            #[serde(borrow)]
            event: Event<'a>,
        }
        #[derive(Deserialize)]
        struct Event<'a> {
            #[serde(rename = "event")]
            kind: &'a str,
            state: RunState,
            goal: Option<pitstop_domain::run::goal::GoalReport>,
        }

        let mut buffer = [0; 2048];
        let start = length.saturating_sub(buffer.len() as u64);
        let Ok(count) = File::open(self.path()).and_then(|file| file.read_at(&mut buffer, start)) else {
            return false;
        };
        let last =
            buffer[..count].strip_suffix(b"\n").and_then(|text| text.rsplit(|byte| *byte == b'\n').next());
        let Ok(Line { event }) = serde_json::from_slice(last.unwrap_or_default()) else { return false };
        // The abort of a remedy may have failed to revert its edit, and any abort to reach the in-cluster copy.
        let has_failure = event.goal.is_some_and(|goal| goal.failure.is_some());
        let is_undone = event.state == RunState::Aborted && !self.is(Kind::Resolve) && !has_failure;
        event.kind == "finished" && (event.state == RunState::Done || is_undone)
    }

    /// Reads this run if it took over the lock or a cordon of `run`.
    pub(super) fn read_if_heir_of(&self, run: &RunId) -> Option<Record> {
        input_file::read_text(&self.path(), input_file::JOURNAL)
            .ok()
            .filter(|text| text.contains(run.as_str()))?;
        self.skim().filter(|record| {
            record.checkpoint.took_over.as_ref() == Some(run) || record.checkpoint.replaced.contains(run)
        })
    }
}

/// Reads the time from an ID such as `reboot-cp-1-20261231T033319-0726`.
fn time_in_id(id: &str) -> Option<Stamp> {
    let time: jiff::civil::DateTime =
        id.rsplit('-').nth(1).filter(|part| part.contains('T'))?.parse().ok()?;
    Some(Stamp(jiff::tz::Offset::UTC.to_timestamp(time).ok()?.as_millisecond()))
}
