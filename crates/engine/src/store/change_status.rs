//! Compares the leftover changes in a run's journal with the current state of the cluster, without changing
//! anything.

use super::journal::Record;
use futures::future::join_all;
use pitstop_backend::clock::now;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::cluster::identity::Kinship;
use pitstop_domain::cluster::node::condition::NodeCondition;
use pitstop_domain::cluster::temporary_change::{SCHEDULED_TAINT, Witness};
use pitstop_domain::run::leftover::ObjectReading;
use pitstop_domain::{
    Change, FailureKind, Kind, Leftover, LeftoverChange, LeftoverState, NodeName, NodeRow, Plan, RollAction,
    RunId, RunView, TemporaryChange,
};
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Fetches the current state of the object that a temporary change modified.
pub async fn fetch_object_state(cluster: &Cluster, change: &TemporaryChange) -> Result<ObjectReading, Error> {
    let if_same = |is_same: bool, reading| if is_same { reading } else { ObjectReading::Replaced };
    let result = match change {
        TemporaryChange::NodesMarked { nodes } => cluster.list_node_objects().await.map(|rows| {
            let is_marked = |name: &&NodeName| {
                let row = rows.iter().find(|row| row.name == **name);
                row.is_some_and(|row| row.taints.iter().any(|taint| taint.starts_with(SCHEDULED_TAINT)))
            };
            ObjectReading::Marked(nodes.iter().filter(is_marked).cloned().collect())
        }),
        TemporaryChange::HostPod { namespace, name, .. } => {
            let pod = cluster.fetch_host_pod(namespace, name).await;
            pod.map(|pod| if pod.is_some() { ObjectReading::Present } else { ObjectReading::Gone })
        }
        TemporaryChange::BudgetChanged { budget, uid, .. } => {
            let current = cluster.fetch_budget(budget).await;
            current.map(|current| if_same(current.row.uid == *uid, ObjectReading::Budget(current.spec)))
        }
        TemporaryChange::OwnerScaled { owner, .. } => {
            let scale = cluster.fetch_scale(owner).await;
            scale.map(|scale| if_same(scale.uid == owner.uid, ObjectReading::Count(scale.replicas)))
        }
        TemporaryChange::Restarting { owner, .. } => {
            let workload = cluster.fetch_workload(&owner.namespace, &owner.as_owner()).await;
            workload.map(|workload| ObjectReading::Rollout { is_complete: workload.is_rolled_out() })
        }
        TemporaryChange::HpaRaised { autoscaler, .. } => {
            let hpa = cluster.fetch_min_replicas(autoscaler).await;
            hpa.map(|hpa| if_same(hpa.uid == autoscaler.uid, ObjectReading::Count(hpa.min.unwrap_or(1))))
        }
    };

    match result {
        Err(error) if error.kind == FailureKind::NotFound => Ok(ObjectReading::Gone),
        Ok(value) if change.field().is_some() && change.state_for(&value) == LeftoverState::Still => {
            let mut claim = Box::pin(find_later_decision(cluster, change, Witness::Later)).await?;
            if claim.is_none() {
                claim = Box::pin(find_later_surge(cluster, change)).await?;
            }
            Ok(match claim {
                Some(why) => ObjectReading::Claimed { value: Box::new(value), why },
                None => value,
            })
        }
        result => result,
    }
}

/// For an edit whose value is still in place, describes the evidence that someone has chosen that value since.
pub(crate) async fn find_later_decision(
    cluster: &Cluster,
    change: &TemporaryChange,
    witness: Witness,
) -> Result<Option<String>, Error> {
    match cluster.fetch_edited(change).await {
        Ok(object) => Ok(change.later_decision(&object.field, witness)),
        // With the `scale` subresource alone, the value is the only evidence.
        Err(error) if error.kind == FailureKind::Forbidden => Ok(None),
        Err(error) => Err(error),
    }
}

/// For a raised count that is still in place, describes the run that has raised it to the same value since.
pub(crate) async fn find_later_surge(
    cluster: &Cluster,
    change: &TemporaryChange,
) -> Result<Option<String>, Error> {
    if !change.is_surge() {
        return Ok(None);
    }
    let nodes = cluster.list_node_objects().await?;
    let records: Vec<_> = nodes.iter().flat_map(|row| &row.surges).collect();
    Ok(change
        .later_surge(&records)
        .map(|record| format!("a later run of {} has set that value", record.holder)))
}

/// Compares the cluster of a run with this one. The result is unknown if that needs the nodes, and they
/// cannot be listed.
pub async fn kinship(cluster: &Cluster, record: &Record) -> Kinship {
    let own = cluster.identity_for(&record.identity()).await;
    let mut recorded = record.identity();
    if record.copy.is_some() || own.compare(&recorded) == Kinship::Same {
        return Kinship::Same;
    }

    if !own.uid.is_empty() && !recorded.uid.is_empty() {
        return Kinship::Different;
    }

    let Ok(rows) = cluster.list_node_objects().await else { return Kinship::Unknown };
    let own = own.with_nodes(rows.iter().map(|row| &row.uid));
    // That its nodes are gone proves nothing if the run may have replaced them, or they have no namesakes.
    let may_replace = record.header.kind == Kind::Replace
        || matches!(record.plan().and_then(Plan::roll_action), Some(RollAction::Command(_)));
    let has_namesake = rows.iter().any(|row| record.header.nodes.contains(&row.name));
    if !recorded.authority.is_empty() && (may_replace || !has_namesake) {
        recorded.nodes.retain(|uid| own.nodes.contains(uid));
    }
    own.compare(&recorded)
}

/// Returns whether the run may have taken place on this cluster.
pub async fn is_same_cluster(cluster: &Cluster, record: &Record) -> bool {
    kinship(cluster, record).await != Kinship::Different
}

/// Returns each of the run's leftover changes with its current state. The maintenance lock is looked up in
/// `namespace`.
pub async fn verify(cluster: &Cluster, namespace: &str, record: &Record) -> Vec<LeftoverChange> {
    if !is_same_cluster(cluster, record).await {
        return unverified(record, "its context now has different nodes and may point to another cluster");
    }
    let runs = record.view.as_ref().map_or_else(|| vec![record.header.run.clone()], RunView::run_ids);
    let verify_one = async |leftover: Leftover| {
        let state = match &leftover.change {
            Some(change) => Some(fetch_change_state(cluster, namespace, &runs, change).await),
            None => None,
        };
        LeftoverChange { what: leftover.description, now: state }
    };
    join_all(record.leftovers().into_iter().map(verify_one)).await
}

/// Returns the run's leftover changes with an unknown state, for when the cluster cannot be queried.
pub fn unverified(record: &Record, reason: &str) -> Vec<LeftoverChange> {
    let unknown = |leftover: Leftover| LeftoverChange {
        now: leftover.change.map(|_| LeftoverState::Unknown(reason.to_owned())),
        what: leftover.description,
    };
    record.leftovers().into_iter().map(unknown).collect()
}

/// Returns the current state of one change. `runs` holds the IDs of the run and its node runs.
pub(crate) async fn fetch_change_state(
    cluster: &Cluster,
    namespace: &str,
    runs: &[RunId],
    change: &Change,
) -> LeftoverState {
    match tokio::time::timeout(READ_TIMEOUT, evaluate_change(cluster, namespace, runs, change)).await {
        Ok(Ok(state)) => state,
        Ok(Err(error)) => LeftoverState::Unknown(error.to_string()),
        Err(_) => LeftoverState::Unknown("its cluster is unreachable".to_owned()),
    }
}

async fn evaluate_change(
    cluster: &Cluster,
    namespace: &str,
    runs: &[RunId],
    change: &Change,
) -> Result<LeftoverState, Error> {
    Ok(match change {
        Change::Borrow(temporary) => temporary.state_for(&fetch_object_state(cluster, temporary).await?),
        Change::TakeLock => match cluster.fetch_lease(namespace).await? {
            None => LeftoverState::PutBack,
            Some(row) if row.run.as_ref().is_some_and(|run| runs.contains(run)) => LeftoverState::Still,
            Some(row) => LeftoverState::Changed(format!("it is held by {}", row.describe(now()))),
        },
        Change::Cordon(node) => evaluate_node(cluster, node, |row| cordon_state(row, runs)).await?,
        Change::Exclude(node) => evaluate_node(cluster, node, exclusion_state).await?,
        Change::Guard(node) => evaluate_node(cluster, node, guard_state).await?,
        Change::Mark(node) => {
            let taint = TemporaryChange::NodesMarked { nodes: vec![node.clone()] };
            taint.state_for(&fetch_object_state(cluster, &taint).await?)
        }
        Change::Tidy(node) => {
            let state = |row: &NodeRow| {
                let is_marked = row.has_stale_marks
                    || row.has_stale_annotations
                    || row.conditions.iter().any(NodeCondition::is_own);
                if is_marked { LeftoverState::Still } else { LeftoverState::PutBack }
            };
            evaluate_node(cluster, node, state).await?
        }
        Change::Uncordon(node) => evaluate_node(cluster, node, uncordon_state).await?,
        _ => LeftoverState::Unknown("cannot be verified from cluster state".to_owned()),
    })
}

async fn evaluate_node(
    cluster: &Cluster,
    node: &NodeName,
    evaluate: impl FnOnce(&NodeRow) -> LeftoverState,
) -> Result<LeftoverState, Error> {
    match cluster.fetch_node_object(node).await {
        Err(error) if error.kind == FailureKind::NotFound => {
            Ok(LeftoverState::Changed("the node was deleted".to_owned()))
        }
        row => Ok(evaluate(&row?)),
    }
}

pub(crate) fn cordon_state(row: &NodeRow, runs: &[RunId]) -> LeftoverState {
    match &row.cordon {
        _ if !row.cordoned => LeftoverState::PutBack,
        Some(note) if note.run.as_ref().is_some_and(|run| runs.contains(run)) => LeftoverState::Still,
        Some(note) => {
            let run_suffix = note.run.as_ref().map(|run| format!(" for run {run}")).unwrap_or_default();
            LeftoverState::Changed(format!("it was cordoned by {}{run_suffix}", note.holder))
        }
        None => LeftoverState::Changed("it was cordoned by another user or tool".to_owned()),
    }
}

fn exclusion_state(row: &NodeRow) -> LeftoverState {
    if row.is_excluded_by_pitstop() { LeftoverState::Still } else { LeftoverState::PutBack }
}

fn guard_state(row: &NodeRow) -> LeftoverState {
    if row.kept_from.is_empty() { LeftoverState::PutBack } else { LeftoverState::Still }
}

fn uncordon_state(row: &NodeRow) -> LeftoverState {
    if row.cordoned { LeftoverState::PutBack } else { LeftoverState::Still }
}
