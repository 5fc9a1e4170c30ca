//! Reads journals to determine what a run did, whether it finished and what it left behind.

use super::{JournalCopy, JournalHeader, JournalLine, VERSION, directory, earlier, trouble};
use crate::domain::change::Change;
use crate::domain::guard::Request;
use crate::domain::ids::NodeName;
use crate::domain::lock::LeaseRow;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Kind, Plan, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::resume::{OnResume, course, is_upgrading};
use crate::domain::run::{Progress, RunChange, RunEvent, RunState, RunView};
use crate::domain::time::Stamp;
use crate::domain::undo::{self, LeftChange};
use crate::engine::checkpoint::Checkpoint;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A change that was announced in the journal, and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announced {
    pub step: usize,
    pub change: Change,
    pub at: Stamp,
    /// The time of the response, whether the change succeeded, and the error message. `None` if no response was
    /// recorded.
    pub answer: Option<(Stamp, bool, String)>,
}

/// A parsed journal.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub path: PathBuf,
    pub header: JournalHeader,
    /// The headers of the processes that resumed the run, in order.
    pub later: Vec<JournalHeader>,
    /// The run's events, in order.
    pub events: Vec<RunEvent>,
    /// The state derived from the events, or `None` if the journal ends before the plan.
    pub view: Option<RunView>,
    pub checkpoint: Checkpoint,
    /// The changes, in the order they were announced.
    pub changes: Vec<Announced>,
    /// Changes that were announced but have no recorded result.
    pub unanswered: Vec<Change>,
    /// Whether a process is currently driving the run.
    pub is_alive: bool,
    /// For a roll, whether an unfinished node run may have requested a reboot.
    pub has_turns_asked: bool,
    /// Whether the last line was only partially written.
    pub is_torn: bool,
    /// The cluster's copy that this record was read from, or `None` for a local file.
    pub copy: Option<Arc<JournalCopy>>,
    /// The maintenance lock, if a process on another machine holds it for this run or held it until it stopped
    /// renewing.
    pub lock: Option<Box<LeaseRow>>,
    /// Whether the lock was watched and found not to be renewed.
    pub is_idle: bool,
    /// The digest of the review that the user approved for this takeover.
    pub approval: Option<String>,
    /// The cluster's current nodes, used for the commands shown in a rebuilt plan. Empty if they were not read.
    pub cluster_nodes: Vec<NodeRow>,
    /// Length in bytes of the complete lines.
    pub(super) length: u64,
}

impl Record {
    fn new(path: &Path, header: JournalHeader, length: usize) -> Self {
        Self {
            path: path.to_owned(),
            header,
            later: Vec::new(),
            events: Vec::new(),
            view: None,
            checkpoint: Checkpoint::default(),
            changes: Vec::new(),
            unanswered: Vec::new(),
            is_alive: false,
            has_turns_asked: false,
            is_torn: false,
            copy: None,
            lock: None,
            is_idle: false,
            approval: None,
            cluster_nodes: Vec::new(),
            length: u64::try_from(length).unwrap_or(u64::MAX),
        }
    }

    /// Returns the run's state. A run that has neither finished nor a live process is interrupted.
    pub fn state(&self) -> RunState {
        match &self.view {
            Some(view) if view.ended.is_some() || self.is_alive => view.state,
            _ => RunState::Interrupted,
        }
    }

    /// Returns whether the journal originates from the in-cluster copy, even if it has since been installed locally.
    pub fn is_imported(&self) -> bool {
        self.header.imported
    }

    /// Returns what a resume does with each step of the plan.
    pub fn course(&self) -> Vec<OnResume> {
        let Some(view) = &self.view else { return Vec::new() };
        // Repeating the cordon and the drain after the uncordon step would leave the node cordoned.
        let is_back =
            view.steps.iter().any(|step| step.step.kind == StepKind::Uncordon && step.state.has_passed());
        course(view, self.has_asked() || is_upgrading(view) || is_back)
    }

    /// Returns whether the run's process exited before the run finished.
    pub fn is_unfinished(&self) -> bool {
        !self.is_alive && self.view.as_ref().is_none_or(|view| view.ended.is_none())
    }

    /// Returns whether the run failed or was interrupted, and left changes behind.
    pub fn is_unsettled(&self) -> bool {
        !self.is_alive
            && !matches!(self.state(), RunState::Done | RunState::Aborted)
            && !self.left().is_empty()
    }

    /// Describes the changes that the run left behind.
    pub fn left(&self) -> Vec<String> {
        undo::words(self.open())
    }

    /// Returns the changes that the run left behind, as recorded when it finished or else as derived from its steps.
    pub fn open(&self) -> Vec<LeftChange> {
        let _target = self.command_target().enter();
        let mut left = match &self.view {
            Some(view) if view.ended.is_some() && view.open.is_empty() => earlier::left(view, self.state()),
            Some(view) if view.ended.is_some() => view.left(),
            Some(view) if self.is_alive => {
                undo::left(view, self.state()).into_iter().chain(undo::held_lock(view)).collect()
            }
            Some(view) => undo::left_unsaid(view, self.state()),
            None => Vec::new(),
        };
        // Rolls from older versions recorded only descriptions of their node runs' leftovers.
        let turns = self.view.iter().filter_map(|view| view.roll.as_ref()).flat_map(|roll| &roll.turns);
        let of_turns: Vec<LeftChange> =
            turns.filter_map(|turn| turn.child.as_ref()).flat_map(|run| run.left()).collect();
        for one in left.iter_mut().filter(|one| one.change.is_none()) {
            one.change = of_turns
                .iter()
                .find(|known| known.is_told_by(&one.words))
                .and_then(|known| known.change.clone());
        }
        self.rebuild_descriptions(&mut left);
        // A successful run has verified all of its requests, and an abort has verified all but those on pods.
        let counts = |change: &&Change| match self.state() {
            RunState::Done => false,
            RunState::Aborted => change.pod().is_some(),
            _ => true,
        };
        if !self.is_alive {
            let words = |change: &Change| format!("asked for, answer not seen: {}", change.words());
            let told = |change| LeftChange { words: words(change), change: None };
            left.extend(self.unanswered.iter().filter(counts).map(told));
        }
        left
    }

    /// Reconstructs the request that the run was planned from.
    pub fn request(&self) -> Request {
        let plan = self.plan();
        let (drain, lock) = plan.map(|plan| (plan.drain.clone(), plan.lock)).unwrap_or_default();
        let resolve = plan.and_then(|plan| plan.resolve.clone());
        let roll = plan.and_then(|plan| plan.roll.as_ref()).map(|roll| Box::new(roll.options.clone()));
        let header = &self.header;
        let outage = plan.is_some_and(|plan| plan.outage);
        // List unfinished nodes first, so that a user who resumes a roll confirms with the name of one of them.
        let mut nodes = header.nodes.clone();
        let turns = || self.view.iter().filter_map(|view| view.roll.as_ref()).flat_map(|roll| &roll.turns);
        nodes.sort_by_key(|node| turns().any(|turn| turn.node == *node && turn.is_over()));
        Request { drain, lock, outage, resolve, roll, ..Request::new(header.kind, nodes) }
    }

    /// Returns the run's plan, if it was recorded.
    pub fn plan(&self) -> Option<&Plan> {
        self.events.iter().find_map(|event| match &event.change {
            RunChange::Planned { plan } => Some(plan),
            _ => None,
        })
    }

    /// Returns the time of the last event, or of the header if there is none.
    pub fn last_sign(&self) -> Stamp {
        self.events.last().map_or(self.header.at, |event| event.at)
    }

    /// Returns whether this record includes a takeover that happened after `other` ended.
    pub fn goes_beyond(&self, other: &Self) -> bool {
        let age = |record: &Self| (record.later.len(), record.last_header().at);
        age(self) > age(other)
    }

    /// Returns the header of the process that drove the run most recently.
    pub fn last_header(&self) -> &JournalHeader {
        self.later.last().unwrap_or(&self.header)
    }

    /// Returns whether the run's reboot, or for a replacement the node's removal, may have been requested.
    ///
    /// The announcement precedes the request, so a reboot that was saved in the checkpoint but never announced was
    /// never sent.
    pub fn has_asked(&self) -> bool {
        let is_of_run = |node: &NodeName| self.header.nodes.contains(node);
        let is_announced = |is_it: fn(&Change) -> Option<&NodeName>| {
            self.changes.iter().any(|known| is_it(&known.change).is_some_and(is_of_run))
        };
        if self.header.kind == Kind::Replace {
            return is_announced(|change| match change {
                Change::RemoveMember { node, .. } | Change::DeleteNode(node) => Some(node),
                _ => None,
            });
        }
        self.has_turns_asked
            || self.checkpoint.reboot_requested.is_some()
                && is_announced(|change| if let Change::Reboot(node) = change { Some(node) } else { None })
    }
}

/// Reads a journal. A truncated last line is ignored, since the process was killed while writing it.
pub fn read(path: &Path) -> Result<Record, Report> {
    let text = std::fs::read(path).map_err(|error| trouble(path, "read", &error))?;
    parse(path, &text, is_locked(path), None)
}

/// Parses the contents of a journal. Fails on an invalid header, a newer format, or a malformed line other than the
/// last.
pub(super) fn parse(
    path: &Path,
    text: &[u8],
    is_alive: bool,
    copy: Option<&Arc<JournalCopy>>,
) -> Result<Record, Report> {
    let malformed = |number: usize, why: &str| {
        Report::new(FailureKind::Local, format!("{}:{number}: {why}", path.display()))
    };
    // A line counts only with its newline, because the run continues only once the whole line is on disk.
    let whole = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    let mut is_torn = whole < text.len();
    let mut lines = text[..whole].split_inclusive(|byte| *byte == b'\n').enumerate().peekable();
    let header = match lines.next().map(|(_, line)| (line, serde_json::from_slice(line))) {
        Some((_, Ok(JournalLine::Header(header)))) => header,
        Some((line, _)) => return Err(malformed(1, &foreign(line))),
        None if is_torn => {
            return Err(malformed(
                1,
                "its first line was cut off: the run was killed before it did anything",
            ));
        }
        None => return Err(malformed(1, "the journal is empty: the run was killed before it did anything")),
    };
    newer(&header).map_or(Ok(()), |why| Err(malformed(1, &why)))?;
    let mut record = Record::new(path, header, whole);
    record.is_alive = is_alive;
    record.copy = copy.cloned();
    while let Some((number, line)) = lines.next() {
        match serde_json::from_slice(line) {
            Ok(JournalLine::Header(header)) => {
                newer(&header).map_or(Ok(()), |why| Err(malformed(number + 1, &why)))?;
                record.later.push(header);
            }
            Ok(line) => add(&mut record, line),
            // After a power loss, the newline may be on disk while the line itself is not.
            Err(_) if lines.peek().is_none() && !is_torn => {
                is_torn = true;
                record.length = record.length.saturating_sub(u64::try_from(line.len()).unwrap_or(0));
            }
            Err(error) => return Err(malformed(number + 1, &error.to_string())),
        }
    }
    // The run may have been killed between saving a temporary change and emitting its event.
    if let Some(view) = &mut record.view {
        view.borrowed.clone_from(&record.checkpoint.borrowed);
    }
    record.is_torn = is_torn;
    super::turns::attach(&mut record);
    Ok(record)
}

fn newer(header: &JournalHeader) -> Option<String> {
    (header.version > VERSION).then(|| {
        format!(
            "written by a newer pitstop ({}, format {}; this one reads up to {VERSION}). Use that one",
            header.program, header.version
        )
    })
}

/// Explains why the first line is not a valid header. A newer format may have different header fields.
fn foreign(line: &[u8]) -> String {
    let value: Option<serde_json::Value> = serde_json::from_slice(line).ok();
    let version =
        value.as_ref().filter(|value| value["line"] == "header").and_then(|value| value["version"].as_u64());
    match version {
        Some(version) if version > u64::from(VERSION) => {
            format!(
                "written by a newer pitstop (format {version}; this one reads up to {VERSION}): use that one"
            )
        }
        _ => "this is not a journal of pitstop".to_owned(),
    }
}

/// Builds the failure for a journal that another process has locked.
pub(super) fn alive(path: &Path) -> Report {
    let record = read(path).ok();
    let who = record.as_ref().map_or_else(String::new, |record| {
        let header = record.last_header();
        format!(" ({}, process {})", header.holder, header.pid)
    });
    let run = path.file_stem().map_or_else(String::new, |stem| stem.to_string_lossy().into_owned());
    Report::new(FailureKind::Denied, format!("run {run} is active in another process{who}"))
        .hint("go to that one. If it is stuck, end it first")
}

fn add(record: &mut Record, line: JournalLine) {
    match line {
        JournalLine::Header(_) => {}
        JournalLine::Event { event } => {
            match &mut record.view {
                Some(view) => view.apply(&event),
                None => record.view = RunView::begin(&event),
            }
            record.events.push(event);
        }
        JournalLine::Intent { at, step, change, what } => {
            let change = what.unwrap_or_else(|| earlier::change(&change));
            if let Some(view) = record.view.as_mut().filter(|_| change.is_recorded()) {
                view.record(step, &change, false);
            }
            record.changes.push(Announced { step, change: change.clone(), at, answer: None });
            record.unanswered.push(change);
        }
        JournalLine::Result { at, step, change, done, words } => {
            let open = |known: &&mut Announced| known.change.words() == change && known.answer.is_none();
            if let Some(known) = record.changes.iter_mut().rev().find(open) {
                known.answer = Some((at, done, words));
                if let Some(view) = record.view.as_mut().filter(|_| done && known.change.is_recorded()) {
                    view.record(step, &known.change, true);
                }
                if let (true, Some(pod)) = (done, known.change.pod()) {
                    let uid = pod.uid.to_string();
                    count_moved(record, step, uid);
                }
            }
            record.unanswered.retain(|open| open.words() != change);
        }
        JournalLine::Checkpoint { mut checkpoint, .. } => {
            crate::domain::apps::merge_baseline(&mut checkpoint.apps, &record.checkpoint.apps);
            let moved = std::mem::take(&mut record.checkpoint.moved);
            record.checkpoint = Checkpoint { moved, ..*checkpoint };
        }
    }
}

/// Rebuilds a drain's evicted pod count from its results, since progress is not journaled. Each pod counts once,
/// regardless of retries.
fn count_moved(record: &mut Record, step: usize, uid: String) {
    let moved = record.checkpoint.moved.entry(step).or_default();
    moved.insert(uid);
    let count = u64::try_from(moved.len()).ok();
    let Some(view) = record.view.as_mut().and_then(|view| view.steps.get_mut(step)) else { return };
    view.progress.get_or_insert_with(Progress::default).moved = count;
}

fn is_locked(path: &Path) -> bool {
    File::open(path)
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(std::fs::TryLockError::WouldBlock)))
}

fn paths(state_dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(directory(state_dir)) else { return Vec::new() };
    entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "jsonl"))
        .collect()
}

/// Lists the journals, newest first. An unreadable journal yields an error entry.
///
/// A run has no leftovers if a later run took over its lock and cordon and ended cleanly. Node runs are part of their
/// roll and are not listed separately.
pub fn list(state_dir: &Path) -> Vec<Result<Record, Report>> {
    let mut records = list_all(state_dir);
    let rolls: BTreeSet<String> =
        records.iter().flatten().map(|record| record.header.run.0.clone()).collect();
    records.retain(|record| {
        let roll = record.as_ref().ok().and_then(|record| record.header.parent.as_ref());
        roll.is_none_or(|roll| !rolls.contains(roll.as_str()))
    });
    records
}

/// Lists all journals, including those of node runs, newest first.
pub fn list_all(state_dir: &Path) -> Vec<Result<Record, Report>> {
    let mut records: Vec<Result<Record, Report>> = paths(state_dir).iter().map(|path| read(path)).collect();
    let inherited: BTreeSet<String> = records
        .iter()
        .flatten()
        .filter(|record| matches!(record.state(), RunState::Done | RunState::Aborted))
        .filter_map(|record| Some(record.checkpoint.took_over.as_ref()?.0.clone()))
        .collect();
    for record in records.iter_mut().flatten() {
        if inherited.contains(record.header.run.as_str())
            && let Some(view) = &mut record.view
        {
            view.ended.get_or_insert(record.header.at);
            view.left.clear();
            view.open.clear();
            record.unanswered.clear();
        }
    }
    let began = |record: &Result<Record, Report>| record.as_ref().map_or(0, |record| record.header.at.0);
    records.sort_by_key(|record| std::cmp::Reverse(began(record)));
    records
}

/// Reads the journal of the run whose ID starts with `id`, or the newest one if `id` is `None`.
pub fn find(state_dir: &Path, id: Option<&str>) -> Result<Record, Report> {
    let Some(id) = id else {
        let newest = list(state_dir).into_iter().flatten().next();
        return newest.ok_or_else(|| {
            let place = directory(state_dir);
            Report::new(FailureKind::NotFound, format!("there is no run in {}", place.display()))
        });
    };
    let stem = |path: &Path| path.file_stem().map(|stem| stem.to_string_lossy().into_owned());
    let mut found = paths(state_dir);
    found.retain(|path| stem(path).is_some_and(|stem| stem.starts_with(id)));
    if let Some(exact) = found.iter().position(|path| stem(path).as_deref() == Some(id)) {
        found = vec![found.swap_remove(exact)];
    }
    match found.as_slice() {
        [one] => read(one),
        [] => Err(Report::new(FailureKind::NotFound, format!("there is no run {id:?} on this machine"))
            .hint(format!(
                "{}; a run of another machine has its journal there",
                crate::cmd!("pitstop runs list")
            ))),
        many => Err(Report::new(
            FailureKind::Local,
            format!("{} runs begin with {id:?}: give more of the id", many.len()),
        )),
    }
}
