//! Journals read back: what a run did, whether it ended, and what it left.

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

/// A change that was announced, and its answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announced {
    pub step: usize,
    pub change: Change,
    pub at: Stamp,
    /// When it was answered, whether it was done, and the answer's words; `None` = never answered.
    pub answer: Option<(Stamp, bool, String)>,
}

/// A journal as it was read.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub path: PathBuf,
    pub header: JournalHeader,
    pub later: Vec<JournalHeader>,
    /// What the run told, in order.
    pub events: Vec<RunEvent>,
    /// The events added up; `None` = it ended before its plan was told.
    pub view: Option<RunView>,
    pub checkpoint: Checkpoint,
    /// The changes, in the order of their announcements.
    pub changes: Vec<Announced>,
    /// Changes that were announced and never answered.
    pub unanswered: Vec<Change>,
    pub is_alive: bool,
    /// For a roll: one of its nodes may have been asked to reboot, and its run is not over.
    pub has_turns_asked: bool,
    pub is_torn: bool,
    /// Where it was read from, when that is the cluster and not a file.
    pub copy: Option<Arc<JournalCopy>>,
    /// The maintenance lock, where a process elsewhere holds it for this run, or did until it fell silent.
    pub lock: Option<Box<LeaseRow>>,
    /// The lock was watched, and nobody renews it.
    pub is_idle: bool,
    /// The digest of the review that the user approved for this takeover.
    pub approval: Option<String>,
    /// The cluster's current nodes, used for the commands shown in a rebuilt plan. Empty if they were not read.
    pub cluster_nodes: Vec<NodeRow>,
    /// Length of the whole lines, in bytes.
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

    /// The run's state; one that neither ended nor lives was interrupted.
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

    pub fn is_unfinished(&self) -> bool {
        !self.is_alive && self.view.as_ref().is_none_or(|view| view.ended.is_none())
    }

    /// Whether it is over, not as it should be, and left something changed.
    pub fn is_unsettled(&self) -> bool {
        !self.is_alive
            && !matches!(self.state(), RunState::Done | RunState::Aborted)
            && !self.left().is_empty()
    }

    pub fn left(&self) -> Vec<String> {
        undo::words(self.open())
    }

    /// What it left changed: its own last word, or what its steps add up to.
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
        // rolls of earlier versions have only the words of what their nodes' runs left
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
        // what a run that is done asked for was seen to be so; an abort has looked at all but pods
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

    pub fn request(&self) -> Request {
        let plan = self.plan();
        let (drain, lock) = plan.map(|plan| (plan.drain.clone(), plan.lock)).unwrap_or_default();
        let resolve = plan.and_then(|plan| plan.resolve.clone());
        let roll = plan.and_then(|plan| plan.roll.as_ref()).map(|roll| Box::new(roll.options.clone()));
        let header = &self.header;
        let outage = plan.is_some_and(|plan| plan.outage);
        // whoever goes on with a roll types the name of a node that is still to be touched
        let mut nodes = header.nodes.clone();
        let turns = || self.view.iter().filter_map(|view| view.roll.as_ref()).flat_map(|roll| &roll.turns);
        nodes.sort_by_key(|node| turns().any(|turn| turn.node == *node && turn.is_over()));
        Request { drain, lock, outage, resolve, roll, ..Request::new(header.kind, nodes) }
    }

    pub fn plan(&self) -> Option<&Plan> {
        self.events.iter().find_map(|event| match &event.change {
            RunChange::Planned { plan } => Some(plan),
            _ => None,
        })
    }

    /// When it told something for the last time.
    pub fn last_sign(&self) -> Stamp {
        self.events.last().map_or(self.header.at, |event| event.at)
    }

    /// Whether another process went on with the run after this other record of it ended.
    pub fn goes_beyond(&self, other: &Self) -> bool {
        let age = |record: &Self| (record.later.len(), record.last_header().at);
        age(self) > age(other)
    }

    pub fn last_header(&self) -> &JournalHeader {
        self.later.last().unwrap_or(&self.header)
    }

    /// Whether its reboot may have been asked for. What is saved as asked for, but was never announced, was never sent:
    /// the announcement comes before the request.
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

/// Reads one journal. A last line that was cut off is ignored, as it was written while the program was killed.
pub fn read(path: &Path) -> Result<Record, Report> {
    let text = std::fs::read(path).map_err(|error| trouble(path, "read", &error))?;
    parse(path, &text, is_locked(path), None)
}

pub(super) fn parse(
    path: &Path,
    text: &[u8],
    is_alive: bool,
    copy: Option<&Arc<JournalCopy>>,
) -> Result<Record, Report> {
    let malformed = |number: usize, why: &str| {
        Report::new(FailureKind::Local, format!("{}:{number}: {why}", path.display()))
    };
    // a line counts with its end: the program goes on only when all of it is on the disk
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
            // a disk that lost its power may show the line's end before the line
            Err(_) if lines.peek().is_none() && !is_torn => {
                is_torn = true;
                record.length = record.length.saturating_sub(u64::try_from(line.len()).unwrap_or(0));
            }
            Err(error) => return Err(malformed(number + 1, &error.to_string())),
        }
    }
    // a run that was killed between writing down a change and telling it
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

/// What is wrong with a first line that is no header of ours; a newer format may have other fields in it.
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

/// The progress of a drain is not journalled, its answers are: each pod counts once, however often it was asked for.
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

/// All journals, the newest first; the ones that cannot be read are given as errors.
///
/// A run whose lock and cordon a later run took over, and ended well with, has left nothing of its own any more.
///
/// The runs of a roll's nodes are a part of the roll, and not listed beside it.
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

/// One journal: the run whose id begins with `id`, or the newest.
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
