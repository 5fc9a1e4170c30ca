//! Compares the leftover changes in a run's journal with the current state of the cluster, without changing anything.

use super::journal::Record;
use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::backend::kube::Cluster;
use crate::domain::change::{Change, MARK, TemporaryChange};
use crate::domain::ids::{NodeName, RunId};
use crate::domain::node::NodeRow;
use crate::domain::open_change::{ObjectReading, OpenChange, OpenState};
use crate::domain::report::FailureKind;
use crate::domain::run::RunView;
use crate::domain::undo::LeftChange;
use futures::future::join_all;
use std::time::Duration;

const READING: Duration = Duration::from_secs(5);

/// Fetches the current state of the object that a temporary change modified.
pub async fn read(cluster: &Cluster, change: &TemporaryChange) -> Result<ObjectReading, Error> {
    let read = match change {
        TemporaryChange::NodesMarked { nodes } => cluster.node_objects().await.map(|rows| {
            let is_marked = |name: &&NodeName| {
                let row = rows.iter().find(|row| row.name == **name);
                row.is_some_and(|row| row.taints.iter().any(|taint| taint.starts_with(MARK)))
            };
            ObjectReading::Marked(nodes.iter().filter(is_marked).cloned().collect())
        }),
        TemporaryChange::BudgetChanged { budget, uid, .. } => cluster.budget(budget).await.map(|now| {
            if now.row.uid == *uid { ObjectReading::Budget(now.spec) } else { ObjectReading::Another }
        }),
        TemporaryChange::OwnerScaled { owner, .. } => cluster.scale(owner).await.map(|now| {
            if now.uid == owner.uid { ObjectReading::Count(now.replicas) } else { ObjectReading::Another }
        }),
        TemporaryChange::HpaRaised { autoscaler, .. } => cluster.bound(autoscaler).await.map(|now| {
            if now.uid == autoscaler.uid {
                ObjectReading::Count(now.min.unwrap_or(1))
            } else {
                ObjectReading::Another
            }
        }),
    };
    match read {
        Err(error) if error.kind == FailureKind::NotFound => Ok(ObjectReading::Gone),
        read => read,
    }
}

/// Returns whether the run took place on this cluster.
///
/// Different clusters may share a context name, as all kubeadm clusters do, and one cluster may present two certificate
/// authorities. A cluster therefore counts as different only if none of the run's nodes matches.
pub(super) async fn is_of(cluster: &Cluster, record: &Record) -> bool {
    let Some(found) = record.checkpoint.found.as_ref().filter(|found| !found.nodes.is_empty()) else {
        return true;
    };
    if record.header.cluster == cluster.identity() {
        return true;
    }
    let is_known = |row: &NodeRow| found.nodes.get(&row.name).is_some_and(|known| known.uid == row.uid);
    cluster.node_objects().await.map_or(true, |rows| rows.iter().any(is_known))
}

/// Returns each of the run's leftover changes with its current state. The maintenance lock is looked up in `namespace`.
pub async fn verify(cluster: &Cluster, namespace: &str, record: &Record) -> Vec<OpenChange> {
    if !is_of(cluster, record).await {
        return unknown(record, "its context leads to other nodes now, perhaps to another cluster");
    }
    let runs = record.view.as_ref().map_or_else(|| vec![record.header.run.clone()], RunView::runs);
    let look = async |left: LeftChange| {
        let now = match &left.change {
            Some(change) => Some(look(cluster, namespace, &runs, change).await),
            None => None,
        };
        OpenChange { what: left.words, now }
    };
    join_all(record.open().into_iter().map(look)).await
}

/// Returns the run's leftover changes with an unknown state, for when the cluster cannot be queried.
pub fn unknown(record: &Record, why: &str) -> Vec<OpenChange> {
    let now = |change: &Option<Change>| change.as_ref().map(|_| OpenState::Unknown(why.to_owned()));
    record.open().into_iter().map(|left| OpenChange { now: now(&left.change), what: left.words }).collect()
}

/// Returns the current state of one change. `runs` holds the IDs of the run and its node runs.
pub(super) async fn look(cluster: &Cluster, namespace: &str, runs: &[RunId], change: &Change) -> OpenState {
    match tokio::time::timeout(READING, compare(cluster, namespace, runs, change)).await {
        Ok(Ok(now)) => now,
        Ok(Err(error)) => OpenState::Unknown(error.to_string()),
        Err(_) => OpenState::Unknown("its cluster does not answer".to_owned()),
    }
}

async fn compare(
    cluster: &Cluster,
    namespace: &str,
    runs: &[RunId],
    change: &Change,
) -> Result<OpenState, Error> {
    Ok(match change {
        Change::Borrow(borrowed) => borrowed.standing(&read(cluster, borrowed).await?),
        Change::TakeLock => match cluster.lease_read(namespace).await? {
            None => OpenState::PutBack,
            Some(row) if row.run.as_ref().is_some_and(|run| runs.contains(run)) => OpenState::Still,
            Some(row) => OpenState::Changed(format!("it is held by {}", row.words(now()))),
        },
        Change::Cordon(node) => with(cluster, node, |row| cordon(row, runs)).await?,
        Change::Uncordon(node) => with(cluster, node, opened).await?,
        _ => OpenState::Unknown("nothing in the cluster tells".to_owned()),
    })
}

async fn with(
    cluster: &Cluster,
    node: &NodeName,
    judge: impl FnOnce(&NodeRow) -> OpenState,
) -> Result<OpenState, Error> {
    match cluster.node_object(node).await {
        Err(error) if error.kind == FailureKind::NotFound => {
            Ok(OpenState::Changed("the node is gone".to_owned()))
        }
        row => Ok(judge(&row?)),
    }
}

fn cordon(row: &NodeRow, runs: &[RunId]) -> OpenState {
    match &row.cordon {
        _ if !row.cordoned => OpenState::PutBack,
        Some(note) if note.run.as_ref().is_some_and(|run| runs.contains(run)) => OpenState::Still,
        Some(note) => {
            let of = note.run.as_ref().map(|run| format!(" for run {run}")).unwrap_or_default();
            OpenState::Changed(format!("it is cordoned by {}{of}", note.holder))
        }
        None => OpenState::Changed("it is cordoned, not by this run".to_owned()),
    }
}

fn opened(row: &NodeRow) -> OpenState {
    if row.cordoned { OpenState::PutBack } else { OpenState::Still }
}
