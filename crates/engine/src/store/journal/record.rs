//! Reads journals to determine what a run did, whether it finished and what it left behind.

use super::succession::Succession;
use super::{JournalCopy, JournalHeader, JournalLine, Origin, VERSION, io_failure, legacy, node_runs};
use crate::store::checkpoint::Checkpoint;
use pitstop_backend::input_file;
use pitstop_domain::cluster::identity::ClusterIdentity;
use pitstop_domain::run::resume::{OnResume, is_upgrading, repeat_presumed_reboot, resume_actions};
use pitstop_domain::run::undo;
use pitstop_domain::{
    Change, Failure, Kind, LeaseRow, Leftover, NodeName, NodeRow, NodeRunView, Plan, Progress, Request,
    RunChange, RunEvent, RunState, RunView, Stamp, StepKind,
};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A change that was announced in the journal, and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnnouncedChange {
    pub step: usize,
    pub change: Change,
    pub at: Stamp,
    /// The time of the response, whether the change succeeded, and the error message. `None` if no response
    /// was recorded.
    pub result: Option<(Stamp, bool, String)>,
    /// Whether the cluster has not responded, because the request timed out or its process ended.
    pub is_unanswered: bool,
}

/// A parsed journal.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub path: PathBuf,
    pub header: JournalHeader,
    /// The headers of the processes that resumed the run, in order.
    pub later_headers: Vec<JournalHeader>,
    /// The run's events, in order.
    pub events: Vec<RunEvent>,
    /// The state derived from the events, or `None` if the journal ends before the plan.
    pub view: Option<RunView>,
    pub checkpoint: Checkpoint,
    /// The changes, in the order they were announced.
    pub changes: Vec<AnnouncedChange>,
    /// Changes that were announced but have no recorded result.
    pub unanswered: Vec<Change>,
    /// Whether a process is currently driving the run.
    pub is_alive: bool,
    /// For a roll, whether an unfinished node run may have requested a reboot.
    pub has_node_reboot_pending: bool,
    /// Whether the last line was only partially written.
    pub is_torn: bool,
    /// The cluster's copy that this record was read from, or `None` for a local file.
    pub copy: Option<Arc<JournalCopy>>,
    /// The maintenance lock, if a process on another machine holds it for this run or held it until it
    /// stopped renewing.
    pub lock: Option<Box<LeaseRow>>,
    /// Whether the lock was watched and found not to be renewed.
    pub is_lock_idle: bool,
    /// Whether the maintenance lock records an abort that the in-cluster copy may lack.
    pub is_aborted_on_lock: bool,
    /// The digest of the review that the user approved for this takeover.
    pub approval: Option<String>,
    /// The cluster's current nodes, used for the commands shown in a rebuilt plan. Empty if they were not
    /// read.
    pub cluster_nodes: Vec<NodeRow>,
    /// What a later run has taken over, if one has taken this run's lock.
    pub succession: Option<Succession>,
    /// Length in bytes of the complete lines.
    pub(super) length: u64,
}

impl Record {
    fn new(path: &Path, header: JournalHeader, length: usize) -> Self {
        Self {
            path: path.to_owned(),
            header,
            later_headers: Vec::new(),
            events: Vec::new(),
            view: None,
            checkpoint: Checkpoint::default(),
            changes: Vec::new(),
            unanswered: Vec::new(),
            is_alive: false,
            has_node_reboot_pending: false,
            is_torn: false,
            copy: None,
            lock: None,
            is_lock_idle: false,
            is_aborted_on_lock: false,
            approval: None,
            cluster_nodes: Vec::new(),
            succession: None,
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

    /// Returns whether the journal originates from the in-cluster copy, even if it has since been installed
    /// locally.
    pub fn is_imported(&self) -> bool {
        self.header.origin == Origin::Imported
    }

    /// Returns the cluster of the run, as its last process has addressed it.
    pub fn identity(&self) -> ClusterIdentity {
        let header = self.last_header();
        let address = ClusterIdentity {
            uid: self.checkpoint.found.as_ref().map(|found| found.cluster_uid.clone()).unwrap_or_default(),
            authority: header.cluster.clone(),
            route: header.route.clone(),
            context: header.context.clone(),
            ..ClusterIdentity::default()
        };
        address.with_nodes(
            self.checkpoint.found.iter().flat_map(|found| found.nodes.values()).map(|node| &node.uid),
        )
    }

    /// Returns what a resume does with each step of the plan.
    pub fn course(&self) -> Vec<OnResume> {
        let Some(view) = &self.view else { return Vec::new() };
        // Repeating the cordon and the drain after the uncordon step would leave the node cordoned.
        let mut uncordons = view.steps.iter().filter(|step| step.step.kind == StepKind::Uncordon);
        let is_back = uncordons.any(|step| step.state.is_done_or_skipped());
        let mut course = resume_actions(view, self.may_have_sent_request() || is_upgrading(view) || is_back);
        if self.checkpoint.boot.is_reboot_presumed {
            repeat_presumed_reboot(view, &mut course);
        }
        course
    }

    /// Returns whether the run's process exited before the run finished.
    pub fn is_unfinished(&self) -> bool {
        !self.is_alive && self.view.as_ref().is_none_or(|view| view.ended.is_none())
    }

    /// Returns whether the run has stopped, and has left changes behind that need a resume or an abort.
    pub fn is_unsettled(&self) -> bool {
        let is_open = match self.state() {
            RunState::Done => false,
            // Unlike a cordon, an edit by a remedy cannot be recognized without its journal.
            RunState::Aborted => {
                self.header.kind == Kind::Resolve && self.view.as_ref().is_some_and(RunView::has_failed_undo)
            }
            _ => true,
        };
        !self.is_alive && is_open && !self.describe_leftovers().is_empty()
    }

    /// Describes the changes that the run left behind.
    pub fn describe_leftovers(&self) -> Vec<String> {
        undo::descriptions(self.leftovers())
    }

    /// Returns the changes that the run left behind, as recorded when it finished or else as derived from its
    /// steps.
    pub fn leftovers(&self) -> Vec<Leftover> {
        let _target = self.command_target().enter();
        let mut leftovers = match &self.view {
            Some(view) if view.ended.is_some() && view.open.is_empty() => {
                view.left.iter().cloned().map(Leftover::from_description).collect()
            }
            Some(view) if view.ended.is_some() => view.leftovers(),
            Some(view) if self.is_alive => undo::collect_leftovers(view, self.state())
                .into_iter()
                .chain(undo::held_lock_leftover(view))
                .collect(),
            Some(view) => undo::unfinished_run_leftovers(view, self.state()),
            None => Vec::new(),
        };

        // Older versions stored only descriptions, also for the node runs of a roll.
        for leftover in leftovers.iter_mut().filter(|leftover| leftover.change.is_none()) {
            leftover.change =
                self.view.as_ref().and_then(|view| legacy::parse_leftover(view, &leftover.description));
        }
        self.rebuild_descriptions(&mut leftovers);

        // A successful run has verified all of its requests, and an abort has verified all but those on pods.
        let is_relevant = |change: &&Change| match self.state() {
            RunState::Done => false,
            RunState::Aborted => change.pod().is_some(),
            _ => true,
        };

        if !self.is_alive {
            let describe =
                |change: &Change| format!("requested, no response received: {}", change.describe());
            let to_leftover = |change| Leftover { description: describe(change), change: None };
            leftovers.extend(self.unanswered.iter().filter(is_relevant).map(to_leftover));
        }
        if let Some(succession) = &self.succession {
            succession.remove_from(&mut leftovers);
        }
        leftovers
    }

    /// Reconstructs the request that the run was planned from.
    pub fn request(&self) -> Request {
        let plan = self.plan();
        let (drain, lock) = plan.map(|plan| (plan.drain.clone(), plan.lock)).unwrap_or_default();
        let resolve = plan.and_then(|plan| plan.resolve.clone());
        let roll = plan.and_then(|plan| plan.roll.as_ref()).map(|roll| Box::new(roll.options.clone()));
        let header = &self.header;
        let outage = plan.is_some_and(|plan| plan.outage);
        // List unfinished nodes first, so that a user who resumes a roll confirms with the name of one of
        // them.
        let mut nodes = header.nodes.clone();
        nodes.sort_by_key(|node| self.node_runs().any(|run| run.node == *node && run.is_finished()));
        Request { drain, lock, outage, resolve, roll, ..Request::new(header.kind, nodes) }
    }

    /// Returns the node runs of a roll. Empty for other runs.
    pub(super) fn node_runs(&self) -> impl Iterator<Item = &NodeRunView> {
        self.view.iter().filter_map(|view| view.roll.as_ref()).flat_map(|roll| &roll.node_runs)
    }

    /// Returns the run's plan, if it was recorded.
    pub fn plan(&self) -> Option<&Plan> {
        self.events.iter().find_map(|event| match &event.change {
            RunChange::Planned { plan } => Some(plan),
            _ => None,
        })
    }

    /// Returns whether this is the first phase of a roll with `--if-needed`, whose journal the second phase
    /// replaces.
    pub fn awaits_selection(&self) -> bool {
        self.plan().is_some_and(Plan::awaits_selection)
    }

    /// Returns the time of the last event, or of the header if there is none.
    pub fn last_activity(&self) -> Stamp {
        self.events.last().map_or(self.header.at, |event| event.at)
    }

    /// Returns whether this record includes a takeover that happened after `other` ended.
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        let age =
            |record: &Self| (!record.awaits_selection(), record.later_headers.len(), record.last_header().at);
        age(self) > age(other)
    }

    /// Returns the header of the process that drove the run most recently.
    pub fn last_header(&self) -> &JournalHeader {
        self.later_headers.last().unwrap_or(&self.header)
    }

    /// Like [`Self::last_header`], but ignores the processes that have only wrapped the run up.
    pub fn last_driver(&self) -> &JournalHeader {
        self.later_headers.iter().rfind(|header| !header.wraps_up).unwrap_or(&self.header)
    }

    /// Returns whether the run's reboot, or for a replacement the node's removal, may have been requested.
    ///
    /// The announcement precedes the request, so a reboot that was saved in the checkpoint but never
    /// announced was never sent.
    pub fn may_have_sent_request(&self) -> bool {
        let is_of_run = |node: &NodeName| self.header.nodes.contains(node);
        let is_announced = |node_of: fn(&Change) -> Option<&NodeName>| {
            self.changes.iter().any(|candidate| node_of(&candidate.change).is_some_and(is_of_run))
        };
        if self.header.kind == Kind::Replace {
            return is_announced(|change| match change {
                Change::RemoveMember { node, .. } | Change::DeleteNode(node) => Some(node),
                _ => None,
            });
        }

        self.has_node_reboot_pending
            || self.checkpoint.command.awaits_return
                && is_announced(
                    |change| if let Change::Command { node, .. } = change { Some(node) } else { None },
                )
            || self.checkpoint.boot.reboot_requested.is_some()
                && is_announced(|change| if let Change::Reboot(node) = change { Some(node) } else { None })
    }
}

/// Reads a journal. A truncated last line is ignored, since the process was killed while writing it.
pub fn read(path: &Path) -> Result<Record, Failure> {
    read_alone(path).map(node_runs::attach)
}

/// Reads a journal without those of its node runs.
pub(super) fn read_alone(path: &Path) -> Result<Record, Failure> {
    let text = input_file::read(path, input_file::JOURNAL).map_err(io_failure(path, "read"))?;
    parse(path, &text, is_locked(path))
}

/// Parses the contents of a journal. Fails on an invalid header, a newer format, or a malformed line other
/// than the last.
pub(super) fn parse(path: &Path, text: &[u8], is_alive: bool) -> Result<Record, Failure> {
    let malformed = |number: usize, reason: &str| failure!(Local, "{}:{number}: {reason}", path.display());
    // A line counts only with its newline, because the run continues only once the whole line is on disk.
    let complete_len = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |index| index + 1);
    let mut is_torn = complete_len < text.len();
    let mut lines = text[..complete_len].split_inclusive(|byte| *byte == b'\n').enumerate().peekable();
    let header = match lines.next().map(|(_, line)| (line, serde_json::from_slice(line))) {
        Some((_, Ok(JournalLine::Header(header)))) => header,
        Some((line, _)) => {
            let reason = newer_format_reason(line);
            return Err(malformed(1, reason.as_deref().unwrap_or("not a pitstop journal")));
        }
        None => {
            let problem = if is_torn { "the first line is truncated" } else { "the journal is empty" };
            return Err(malformed(1, &format!("{problem}; the run was killed before it made any changes")));
        }
    };
    version_error(&header).map_or(Ok(()), |reason| Err(malformed(1, &reason)))?;

    let mut record = Record::new(path, header, complete_len);
    record.is_alive = is_alive;
    while let Some((number, line)) = lines.next() {
        // A process of this version may have continued an older journal.
        let is_old = record.last_header().version <= legacy::LAST_FORMAT;
        match if is_old { legacy::parse_line(line) } else { serde_json::from_slice(line) } {
            Ok(JournalLine::Header(header)) => {
                version_error(&header).map_or(Ok(()), |reason| Err(malformed(number + 1, &reason)))?;
                record.later_headers.push(header);
            }
            Ok(mut line) => {
                if is_old {
                    legacy::complete(&mut line, &mut record);
                }
                apply_line(&mut record, line);
            }
            // After a power loss, the newline may be on disk while the line itself is not.
            Err(_) if lines.peek().is_none() && !is_torn => {
                is_torn = true;
                record.length = record.length.saturating_sub(u64::try_from(line.len()).unwrap_or(0));
            }
            Err(error) => return Err(malformed(number + 1, &error.to_string())),
        }
    }
    record.checkpoint.unfold_taints(&record.header.nodes);

    // The run may have been killed between saving a temporary change and emitting its event.
    if let Some(view) = &mut record.view {
        view.temporary_changes.clone_from(&record.checkpoint.edits.pending_reverts);
    }
    record.is_torn = is_torn;
    Ok(record)
}

pub(super) fn version_error(header: &JournalHeader) -> Option<String> {
    (header.version > VERSION).then(|| {
        format!(
            "written by a newer pitstop ({}, format {}; this version supports up to {VERSION}); upgrade pitstop",
            header.program, header.version
        )
    })
}

/// Explains why `line` cannot be parsed if it is the header of a newer format, which may have different
/// fields.
pub(super) fn newer_format_reason(line: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct AnyHeader<'a> {
        line: &'a str,
        version: u64,
    }
    let AnyHeader { line, version } = serde_json::from_slice(line).ok()?;
    (line == "header" && version > u64::from(VERSION)).then(|| {
        format!(
            "written by a newer pitstop (format {version}; this version supports up to {VERSION}); upgrade pitstop"
        )
    })
}

/// Builds the failure for a journal that another process has locked.
pub(super) fn active_elsewhere_failure(path: &Path) -> Failure {
    let record = read(path).ok();
    let holder = record.as_ref().map_or_else(String::new, |record| {
        let header = record.last_header();
        format!(" ({}, PID {})", header.holder, header.pid)
    });
    let run = path.file_stem().map_or_else(String::new, |stem| stem.to_string_lossy().into_owned());
    failure!(Denied, "run {run} is active in another process{holder}")
        .with_hint("use that process, or stop it first if it is stuck")
}

fn apply_line(record: &mut Record, line: JournalLine) {
    match line {
        JournalLine::Header(_) => {}
        JournalLine::Event { event } => {
            match &mut record.view {
                Some(view) => view.apply(&event),
                None => record.view = RunView::from_first_event(&event),
            }
            record.events.push(event);
        }
        JournalLine::Intent { at, step, change, what: structured } => {
            let change = structured.unwrap_or_else(|| legacy::parse_change(&change));
            if let Some(view) = record.view.as_mut().filter(|_| change.is_recorded()) {
                view.record(step, &change, false);
            }

            record.changes.push(AnnouncedChange {
                step,
                change: change.clone(),
                at,
                result: None,
                is_unanswered: true,
            });

            // The status is best effort, and leaves nothing to follow up.
            if !matches!(change, Change::Publish(_)) {
                record.unanswered.push(change);
            }
        }
        JournalLine::Result { at, step, change, done, message, unanswered } => {
            let pending = |announced: &&mut AnnouncedChange| {
                announced.change.journal_key() == change && announced.result.is_none()
            };
            if let Some(announced) = record.changes.iter_mut().rev().find(pending) {
                announced.result = Some((at, done, message));
                announced.is_unanswered = unanswered;
                if let Some(view) = record.view.as_mut().filter(|_| done && announced.change.is_recorded()) {
                    view.record(step, &announced.change, true);
                }
                if let (true, Some(pod)) = (done, announced.change.pod()) {
                    let uid = pod.uid.to_string();
                    count_moved(record, step, uid);
                }
            }
            record.unanswered.retain(|pending| pending.journal_key() != change);
        }
        JournalLine::Checkpoint { mut checkpoint, .. } => {
            checkpoint.found = checkpoint.found.take().or(record.checkpoint.found.take());
            let moved = std::mem::take(&mut record.checkpoint.drain.moved);
            checkpoint.drain.moved = moved;
            record.checkpoint = *checkpoint;
        }
    }
}

/// Rebuilds a drain's evicted pod count from its results, since progress is not journaled. Each pod counts
/// once, regardless of retries.
fn count_moved(record: &mut Record, step: usize, uid: String) {
    let moved = record.checkpoint.drain.moved.entry(step).or_default();
    moved.insert(uid);
    let count = u64::try_from(moved.len()).ok();
    let Some(view) = record.view.as_mut().and_then(|view| view.steps.get_mut(step)) else { return };
    view.progress.get_or_insert_with(Progress::default).moved = count;
}

pub(super) fn is_locked(path: &Path) -> bool {
    File::open(path)
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(std::fs::TryLockError::WouldBlock)))
}
