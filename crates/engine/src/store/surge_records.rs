//! Finds the surges of stopped runs from their records on Nodes.
//!
//! A drain of workers holds no lock, so a run on another machine counts as stopped once it no longer renews its
//! record.

use super::change_status::fetch_change_state;
use super::journal::{self, Record};
use crate::setup::settings::Backends;
use futures::future::join_all;
use pitstop_backend::Error;
use pitstop_domain::cluster::temporary_change::SurgeRecord;
use pitstop_domain::{Change, LeftoverState, NodeName, NodeRow, Table};
use std::time::Duration;

pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// How often a record must be read unchanged, with a pause of [`RENEW_INTERVAL`] before each.
const IDLE_READS: u32 = 3;

/// A count that a stopped run has raised, and that is not known to be restored.
pub struct RaisedCount {
    pub record: SurgeRecord,
    pub state: LeftoverState,
}

/// Lists the raised counts that `nodes` record, other than the `known` changes. `notify` is called before a wait.
pub async fn list(
    backends: &Backends,
    nodes: &Table<NodeRow>,
    known: &[Change],
    notify: impl Fn(String),
) -> Vec<RaisedCount> {
    let recording = nodes.values().filter(|row| !row.surges.is_empty());
    let counts = join_all(recording.map(|row| list_on_node(backends, row, known, &notify))).await;
    counts.into_iter().flatten().collect()
}

async fn list_on_node(
    backends: &Backends,
    row: &NodeRow,
    known: &[Change],
    notify: &impl Fn(String),
) -> Vec<RaisedCount> {
    let mut counts = Vec::new();
    for record in row.surges.iter().filter(|record| !known.contains(&Change::Borrow(record.change.clone()))) {
        let state = read_state(backends, record).await;
        if matches!(state, LeftoverState::Still | LeftoverState::Unknown(_)) {
            counts.push(RaisedCount { record: record.clone(), state });
        }
    }

    let records = counts.iter().map(|count| count.record.clone()).collect();
    match keep_stopped(backends, &row.name, records, notify).await {
        Ok(stopped) => counts.retain(|count| stopped.contains(&count.record)),
        Err(error) => {
            let why = format!("its run may still be in progress ({error})");
            for count in &mut counts {
                count.state = LeftoverState::Unknown(why.clone());
            }
        }
    }
    counts
}

pub(crate) async fn read_state(backends: &Backends, record: &SurgeRecord) -> LeftoverState {
    let change = Change::Borrow(record.change.clone());
    Box::pin(fetch_change_state(&backends.cluster, &backends.settings.lease_namespace, &[], &change)).await
}

/// Returns this machine's journal of the run, if that is the one which has written `record`.
pub(crate) fn own_journal(backends: &Backends, record: &SurgeRecord) -> Option<Record> {
    let settings = &backends.settings;
    if record.holder != settings.holder {
        return None;
    }
    journal::read_node_run(&journal::directory(&settings.state_dir), &record.change.site()?.run).ok()?
}

/// Returns those `records` of `node` whose run has stopped.
pub(crate) async fn keep_stopped(
    backends: &Backends,
    node: &NodeName,
    records: Vec<SurgeRecord>,
    notify: impl Fn(String),
) -> Result<Vec<SurgeRecord>, Error> {
    let mut stopped = Vec::new();
    let mut idle = Vec::new();
    for record in records {
        match own_journal(backends, &record) {
            Some(journal) if journal.is_alive => {}
            Some(_) => stopped.push(record),
            None => idle.push(record),
        }
    }

    // A record's age proves nothing: clocks differ, and no run can renew one while the API server is down.
    if let Some(record) = idle.first() {
        notify(format!("checking whether the surge of {} on {node} is still in progress", record.holder));
    }
    for _ in 0..IDLE_READS {
        if idle.is_empty() {
            break;
        }
        tokio::time::sleep(RENEW_INTERVAL).await;
        let current = backends.cluster.fetch_node_object(node).await?.surges;
        idle.retain(|record| current.contains(record));
    }

    stopped.append(&mut idle);
    Ok(stopped)
}
