//! Finds the unfinished runs of the cluster in use, on this machine and in the in-cluster copy.

use super::change_status::kinship;
use super::journal::{self, History, Record};
use super::{remote_runs, spec};
use crate::setup::settings::Backends;
use futures::TryFutureExt as _;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::identity::Kinship;
use pitstop_domain::run::repeat::{Likeness, RETRY_PERIOD};
use pitstop_domain::run::resume::resume_blocker;
use pitstop_domain::{Change, Failure, NodeName, NodeRunView, Request, RunState, StepKind, StepView};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

/// The API server may be down with the node of the very run that is looked for.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(5);

pub struct UnfinishedRun {
    pub record: Record,
    /// Whether a later run has set about the same work.
    is_replaced: bool,
}

/// Which of this machine's journals to search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// The last few, so that years of runs do not delay a new one.
    Recent,
    All,
}

/// Lists the runs that are in progress or have stopped after a change, newest first.
pub async fn list(backends: &Backends, reach: Reach) -> Vec<UnfinishedRun> {
    let read = remote_runs::with_retry(|| remote_runs::list_runs(backends).map_err(Failure::from));
    // Without the copies, the lock still keeps a new run from starting over another user's.
    let remote = timeout(CLUSTER_TIMEOUT, Box::pin(read)).await.ok().and_then(Result::ok).unwrap_or_default();

    let history = History::open(&backends.settings.state_dir);
    let mut local = if reach == Reach::All { history.unsettled() } else { Vec::new() };
    // A run that has left nothing behind can still have rebooted its nodes.
    for record in history.recent_open(&backends.settings.context) {
        if local.iter().all(|known| known.header.run != record.header.run) {
            local.push(record);
        }
    }
    let mut records = remote_runs::merge_selected_runs(&history, local, remote);
    records.sort_by_key(|record| std::cmp::Reverse(record.last_activity()));

    let mut runs = Vec::new();
    for record in records.iter().filter(|record| is_open(record)) {
        // Overlooking the run would repeat its reboot. A resume compares the machines once the API is back.
        let by_address = |_| backends.cluster.identity().compare(&record.identity());
        if timeout(CLUSTER_TIMEOUT, kinship(&backends.cluster, record)).await.unwrap_or_else(by_address)
            != Kinship::Same
        {
            continue;
        }
        let is_replaced = records.iter().any(|later| replaces(later, record))
            || history.later_like(record).any(|later| replaces(&later, record));
        if !is_replaced || record.is_alive || record.is_unsettled() {
            runs.push(UnfinishedRun { record: record.clone(), is_replaced });
        }
    }
    runs
}

fn is_open(record: &Record) -> bool {
    let Some(view) = &record.view else { return false };
    match record.state() {
        RunState::Done => false,
        RunState::Aborted => view.has_failed_undo(),
        _ => record.is_alive || record.is_unsettled() || has_begun_work(record),
    }
}

fn has_begun_work(record: &Record) -> bool {
    let is_preparation = |change: &Change| match change {
        Change::File(_) | Change::Publish(_) | Change::TakeLock | Change::ReturnLock => true,
        Change::Borrow(temporary) | Change::Return(temporary) => temporary.is_host_pod(),
        _ => false,
    };
    record.state() == RunState::Done
        || record.changes.iter().any(|announced| !is_preparation(&announced.change))
}

fn replaces(later: &Record, record: &Record) -> bool {
    later.header.at > record.last_activity()
        && has_begun_work(later)
        && later.request().likeness_to(&record.request()) != Likeness::Unrelated
        && later.identity().compare(&record.identity()) == Kinship::Same
}

impl UnfinishedRun {
    /// Compares `request` with what the user of this run has requested.
    ///
    /// With `is_selection`, a selector or `--all` has chosen its nodes. Nodes that have joined or left since
    /// the run started then make no difference.
    pub async fn likeness(&self, backends: &Backends, request: &Request, is_selection: bool) -> Likeness {
        let record = &self.record;
        let Some(plan) = record.plan().filter(|_| self.can_resume(backends)) else {
            return Likeness::Unrelated;
        };
        let mut earlier = Request { nodes: requested_nodes(record), ..spec::request_of(plan) };
        let mut request = request.clone();

        if is_selection
            && request.likeness_to(&earlier) == Likeness::Overlapping
            && let Ok(rows) = backends.cluster.list_node_objects().await
        {
            let old = rows.iter().filter(|row| row.created.is_none_or(|created| created <= record.header.at));
            let old: BTreeSet<&NodeName> = old.map(|row| &row.name).collect();
            request.nodes.retain(|node| old.contains(node));
            earlier.nodes.retain(|node| old.contains(node));
        }

        request.likeness_to(&earlier)
    }

    /// Returns the nodes to which the run may have sent a reboot request or a roll's command.
    pub fn serviced_nodes(&self) -> Vec<NodeName> {
        let Some(view) = self.record.view.as_ref().filter(|view| view.kind.rules().reboots) else {
            return Vec::new();
        };
        let Some(roll) = &view.roll else {
            return if self.record.may_have_sent_request() { view.nodes.clone() } else { Vec::new() };
        };

        let is_sent = |step: &StepView| {
            step.request_sent && matches!(step.step.kind, StepKind::Reboot | StepKind::Command)
        };
        let is_serviced = |run: &&NodeRunView| {
            view.steps.get(run.step).is_some_and(|step| step.state.is_done())
                || run.child.as_ref().is_some_and(|child| child.steps.iter().any(is_sent))
        };
        roll.node_runs.iter().filter(is_serviced).map(|run| run.node.clone()).collect()
    }

    fn can_resume(&self, backends: &Backends) -> bool {
        let record = &self.record;
        !self.is_replaced
            && record.last_header().context == backends.settings.context
            && record.view.as_ref().is_some_and(|view| resume_blocker(view).is_none())
    }
}

pub fn was_interrupted_recently(record: &Record) -> bool {
    record.state() == RunState::Interrupted && now().since(record.last_activity()) <= RETRY_PERIOD
}

/// Returns the nodes of the run, with those that a roll has left out or found to need no reboot.
fn requested_nodes(record: &Record) -> Vec<NodeName> {
    let query =
        record.copy.is_none().then(|| journal::read(&record.path.with_extension("query")).ok()).flatten();
    let mut nodes = Vec::new();
    for plan in std::iter::once(record).chain(&query).filter_map(Record::plan) {
        nodes.extend(plan.nodes.iter().cloned());
        nodes.extend(plan.roll.iter().flat_map(|roll| &roll.left_alone).map(|entry| entry.node.clone()));
    }
    nodes
}
