//! Finds the journals that a command needs by their names, so that years of runs do not slow it down.

use super::settled::SettledRuns;
use super::succession::Succession;
use super::{Entry, Record, directory};
use pitstop_domain::{Failure, Kind, RunId, RunState, Stamp, cmd};
use std::cmp::Reverse;
use std::path::{Path, PathBuf};

/// How many of the newest runs estimates and completions are based on.
const RECENT: usize = 1000;
/// How many later runs in a context are searched for those that took over a run's lock or cordons. They
/// usually follow it closely.
const MAX_HEIRS: usize = 50;

/// The runs of one machine, newest first.
pub struct History {
    state_dir: PathBuf,
    entries: Vec<Entry>,
}

impl History {
    /// Lists the journals without reading them.
    pub fn open(state_dir: &Path) -> Self {
        let runs = directory(state_dir).into();
        let files = std::fs::read_dir(directory(state_dir)).into_iter().flatten().flatten();
        let mut entries: Vec<Entry> = files
            .filter_map(|file| Some(Entry::new(&runs, file.file_name().to_str()?.strip_suffix(".jsonl")?)))
            .collect();
        entries.sort_unstable_by(|a, b| (b.started, &b.id).cmp(&(a.started, &a.id)));
        // Only the headers order the runs that started within one second.
        let recent = entries.len().min(RECENT);
        for tied in entries[..recent].chunk_by_mut(|a, b| a.started == b.started) {
            tied.sort_by_key(|entry| Reverse(entry.heading().map(|heading| heading.at)));
        }
        Self { state_dir: state_dir.to_owned(), entries }
    }

    /// Iterates over all runs, including the node runs of rolls.
    pub fn all(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Iterates over the newest runs, including the node runs of rolls.
    pub fn recent(&self) -> impl Iterator<Item = &Entry> {
        self.all().take(RECENT)
    }

    /// Iterates over the newest runs in `context`. It omits rolls, whose nodes have runs of their own.
    pub fn recent_in<'a>(&'a self, context: &'a str) -> impl Iterator<Item = &'a Entry> {
        self.recent().filter(move |entry| !entry.is(Kind::Roll) && entry.is_in(context))
    }

    /// Iterates over the runs that may have started at `time` or later, oldest first.
    fn since(&self, time: Stamp) -> impl Iterator<Item = &Entry> {
        // A run gets its ID just before it starts.
        let count = self.entries.partition_point(|entry| entry.started.0 >= time.0 - 2000);
        self.entries[..count].iter().rev()
    }

    /// Reads the remedies that may have started between `from` and `to`.
    pub fn remedies(&self, from: Stamp, to: Stamp) -> Vec<Record> {
        let during = self.since(from).take_while(|entry| entry.started <= to);
        during.filter(|entry| entry.is(Kind::Resolve)).flat_map(Entry::read).collect()
    }

    /// Returns whether `entry` is a run of its own, and not part of a roll whose journal exists.
    pub fn is_top_level(&self, entry: &Entry) -> bool {
        let parent = entry.heading().and_then(|heading| heading.parent.as_ref());
        let roll = parent.map(|roll| Entry::new(&directory(&self.state_dir).into(), roll.as_str()));
        roll.is_none_or(|roll| roll.heading().is_none())
    }

    /// Reads a run. Its leftovers omit what a later run has taken over.
    fn read(&self, entry: &Entry) -> Result<Record, Failure> {
        let mut record = entry.read()?;
        if !record.is_alive && !matches!(record.state(), RunState::Done | RunState::Aborted) {
            let later = self.since(record.last_header().at).take(RECENT);
            let (whole, node_runs): (Vec<&Entry>, Vec<&Entry>) = later
                .filter(|other| other.is_in(&record.header.context))
                .partition(|other| self.is_top_level(other));
            let candidates = whole.into_iter().take(MAX_HEIRS).chain(node_runs.into_iter().take(MAX_HEIRS));
            let mut heirs: Vec<Record> =
                candidates.filter_map(|other| other.read_if_heir_of(&record.header.run)).collect();

            // A run that was resumed since then has taken its lock back.
            heirs.retain(|heir| heir.last_activity() >= record.last_header().at);
            record.succession = Succession::of(&record.header.run, &heirs);
        }
        Ok(record)
    }

    /// Reads every journal, including those of node runs.
    pub fn read_all(&self) -> Vec<Result<Record, Failure>> {
        self.all().map(|entry| self.read(entry)).collect()
    }

    /// Reads the newest `limit` runs, and the older ones that are in progress, unsettled or among `also`.
    pub fn read_newest(&self, limit: usize, also: &[&RunId]) -> Vec<Result<Record, Failure>> {
        let mut entries = self.all();
        let newest = entries.by_ref().filter(|entry| self.is_top_level(entry)).take(limit);
        let mut records: Vec<_> = newest.map(|entry| self.read(entry)).collect();

        let unsettled = self.unsettled();
        let mut wanted = also.to_vec();
        wanted.extend(unsettled.iter().map(|record| &record.header.run));
        for (rank, entry) in entries.enumerate() {
            let is_alive =
                rank < RECENT && super::record::is_locked(&entry.path()) && self.is_top_level(entry);
            if is_alive || wanted.iter().any(|run| run.as_str() == entry.id) {
                records.push(self.read(entry));
            }
        }
        records
    }

    /// Reads the runs that a process on this machine is driving.
    pub fn in_progress(&self) -> Vec<Record> {
        let locked = self.recent().filter(|entry| super::record::is_locked(&entry.path()));
        locked.filter(|entry| self.is_top_level(entry)).flat_map(Entry::read).collect()
    }

    /// Reads the runs with these IDs, as far as they exist on this machine.
    pub fn read_named(&self, runs: &[&RunId]) -> Vec<Record> {
        let named = self.all().filter(|entry| runs.iter().any(|run| run.as_str() == entry.id));
        named.flat_map(|entry| self.read(entry)).collect()
    }

    /// Reads the runs among the last few in `context` that are neither done nor aborted.
    pub fn recent_open(&self, context: &str) -> Vec<Record> {
        let last =
            self.recent().filter(|entry| entry.is_in(context) && self.is_top_level(entry)).take(MAX_HEIRS);
        let has_ended =
            |entry: &Entry| entry.path().metadata().is_ok_and(|file| entry.has_ended_cleanly(file.len()));
        last.filter(|entry| !has_ended(entry)).flat_map(|entry| self.read(entry)).collect()
    }

    /// Reads the next few runs of the same kind that were started after the last event of `record`.
    pub fn later_like<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = Record> + 'a {
        let header = &record.header;
        let later = self.since(record.last_activity()).take(RECENT);
        later
            .filter(|entry| entry.is(header.kind) && entry.is_in(&header.context))
            .take(MAX_HEIRS)
            .filter_map(Entry::skim)
    }

    /// Reads every run that failed or was interrupted and has left changes behind, however old it is.
    pub fn unsettled(&self) -> Vec<Record> {
        let mut settled = SettledRuns::load(&self.state_dir);
        let mut found = Vec::new();
        for entry in self.all() {
            let Ok(length) = entry.path().metadata().map(|file| file.len()) else { continue };
            if settled.confirm(&entry.id, length) {
                continue;
            }

            if entry.has_ended_cleanly(length) {
                settled.add(&entry.id, length);
            } else if self.is_top_level(entry)
                && let Ok(record) = self.read(entry)
            {
                if record.is_unsettled() {
                    found.push(record);
                } else if !record.is_alive {
                    settled.add(&entry.id, length);
                }
            }
        }

        settled.save();
        found
    }
}

/// Reads all runs, newest first. An unreadable journal yields an error. Node runs are part of their roll.
pub fn list(state_dir: &Path) -> Vec<Result<Record, Failure>> {
    let history = History::open(state_dir);
    let top_level = history.all().filter(|entry| history.is_top_level(entry));
    let mut records: Vec<_> = top_level.map(|entry| history.read(entry)).collect();
    records.sort_by_key(|record| Reverse(record.as_ref().map_or(0, |record| record.header.at.0)));
    records
}

/// Reads the journal of the run whose ID starts with `id`, or the newest one if `id` is `None`.
pub fn find(state_dir: &Path, id: Option<&str>) -> Result<Record, Failure> {
    let history = History::open(state_dir);
    let Some(id) = id else {
        let newest =
            history.all().filter(|entry| history.is_top_level(entry)).find_map(|entry| entry.read().ok());
        return newest
            .ok_or_else(|| failure!(NotFound, "no runs found in {}", directory(state_dir).display()));
    };

    let found: Vec<&Entry> = history.all().filter(|entry| entry.id.starts_with(id)).collect();
    if let Some(exact) = found.iter().find(|entry| entry.id == id) {
        return history.read(exact);
    }

    match found.as_slice() {
        [one] => history.read(one),
        [] => Err(failure!(NotFound, "run {id:?} not found on this machine").with_hint(format!(
            "list runs with {}; journals are stored on the machine that started the run",
            cmd!("pitstop runs list")
        ))),
        many => Err(failure!(Local, "{} runs match {id:?}; specify a longer ID prefix", many.len())),
    }
}
