//! Matches evicted pods to their replacements by owner and describes the state of each replacement.

use crate::domain::cluster::ClusterState;
use crate::domain::feed::Delta;
use crate::domain::ids::{NodeName, PodKey, Text};
use crate::domain::pod::{Owner, PodPhase, PodRow};
use crate::domain::shared::Shared;
use crate::domain::table::Table;
use std::collections::BTreeSet;

/// A pod that has left a drained node.
#[derive(Debug)]
pub(super) struct RemovedPod {
    pub(super) key: PodKey,
    pub(super) owner: Option<Shared<Owner>>,
    /// Whether nothing will recreate the pod, because it had finished or has no owner.
    pub(super) is_for_good: bool,
}

/// Distinguishes pods created during a drain from those that existed before it.
#[derive(Debug, Default)]
pub(super) struct Successors {
    drained: Vec<NodeName>,
    /// The initial pod list, or `None` if only the drained nodes' pods are watched.
    before: Option<Table<PodRow>>,
}

/// Describes one removed pod and its replacement.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SuccessorLine {
    pub(super) text: String,
    /// Whether there is no replacement left to wait for.
    pub(super) is_settled: bool,
}

impl Successors {
    pub(super) fn new(drained: Vec<NodeName>) -> Self {
        Self { drained, before: None }
    }

    /// Applies an event from the cluster-wide pod watch.
    pub(super) fn changed(&mut self, cluster: &mut ClusterState, delta: Delta<PodRow>) {
        match delta {
            Delta::Reset(rows) => cluster.put_pods(rows.into_iter().collect()),
            Delta::Upsert(row) => cluster.change_pods(vec![Delta::Upsert(row.into())]),
            Delta::Remove(row) => cluster.change_pods(vec![Delta::Remove(row.into())]),
        }
        self.before.get_or_insert_with(|| cluster.pods().rows().clone());
    }

    /// Returns the non-DaemonSet pods in `namespace` that are not on a drained node.
    fn elsewhere<'c>(&self, cluster: &'c ClusterState, namespace: &Text) -> impl Iterator<Item = &'c PodRow> {
        let is_here = |row: &PodRow| row.node.as_ref().is_some_and(|node| self.drained.contains(node));
        cluster
            .pods()
            .within(namespace)
            .map(|row| &**row)
            .filter(move |row| !row.is_daemon() && !is_here(row))
    }

    /// Returns whether a Ready pod with the same owner runs on another node, so that the workload stays available
    /// without `pod`.
    pub(super) fn has_ready_sibling(&self, cluster: &ClusterState, pod: &PodRow) -> bool {
        let Some(owner) = &pod.owner else { return false };
        self.elsewhere(cluster, &pod.key.namespace).any(|other| {
            other.ready
                && other.deleting.is_none()
                && other.owner.as_ref().is_some_and(|known| known.uid == owner.uid)
        })
    }

    /// Returns one line per removed pod, in the given order.
    ///
    /// Pods with the same owner are paired in order of removal and creation. StatefulSet pods are paired by name.
    pub(super) fn lines(&self, cluster: &ClusterState, gone: &[&RemovedPod]) -> Vec<SuccessorLine> {
        let namespaces: BTreeSet<&Text> = gone.iter().map(|gone| &gone.key.namespace).collect();
        let is_new =
            |row: &&PodRow| self.before.as_ref().is_some_and(|before| !before.contains_key(&row.key));
        let near = namespaces.into_iter().flat_map(|namespace| self.elsewhere(cluster, namespace));
        let mut new: Vec<&PodRow> = near.filter(is_new).collect();
        new.sort_by_key(|row| (row.created, &row.key));
        gone.iter().map(|gone| self.line(gone, &mut new)).collect()
    }

    fn line(&self, gone: &RemovedPod, new: &mut Vec<&PodRow>) -> SuccessorLine {
        let of = |words: String, is_settled| SuccessorLine {
            text: format!("{}: gone{words}", gone.key),
            is_settled,
        };
        let Some(owner) = &gone.owner else { return of("; it will not come back".to_owned(), true) };
        if gone.is_for_good || self.before.is_none() {
            return of(String::new(), true);
        }
        let is_named = owner.kind == "StatefulSet";
        let place = new.iter().position(|row| {
            row.owner.as_ref().is_some_and(|known| known.uid == owner.uid)
                && (!is_named || row.key.name == gone.key.name)
        });
        match place.map(|at| new.remove(at)) {
            None => of("; nothing has taken its place yet".to_owned(), false),
            Some(row) => {
                let (words, is_ready) = state(row);
                of(format!("; {} {words}", row.key.name), is_ready)
            }
        }
    }
}

fn state(row: &PodRow) -> (String, bool) {
    let why = row.waiting.as_ref().map_or_else(String::new, |why| format!(": {why}"));
    match &row.node {
        _ if row.is_finished() => ("has ended".to_owned(), true),
        None => (format!("is Pending{why}"), false),
        Some(node) if row.ready => (format!("runs on {node}, Ready"), true),
        Some(node) if row.phase == PodPhase::Pending => (format!("starts on {node}{why}"), false),
        Some(node) => (format!("runs on {node}, not Ready yet{why}"), false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::pod::sample;

    fn on(node: &str, name: &str) -> PodRow {
        PodRow { node: Some(node.into()), ..sample("shop", name) }
    }

    fn gone(row: &PodRow) -> RemovedPod {
        RemovedPod { key: row.key.clone(), owner: row.owner.clone(), is_for_good: false }
    }

    #[test]
    fn each_pod_that_went_is_told_where_it_runs_now() {
        let (mut known, mut cluster) = (Successors::new(vec!["w1".into()]), ClusterState::default());
        let old = [on("w1", "a"), on("w1", "b"), on("w2", "c")];
        known.changed(&mut cluster, Delta::Reset(old.to_vec()));
        assert!(known.has_ready_sibling(&cluster, &old[0]));
        let went = [&gone(&old[0]), &gone(&old[1])];
        let texts = |known: &Successors, cluster: &ClusterState| -> Vec<String> {
            known.lines(cluster, &went).into_iter().map(|line| line.text).collect()
        };
        assert_eq!(
            texts(&known, &cluster)[0],
            "shop/a: gone; nothing has taken its place yet",
            "c was there before"
        );
        known.changed(&mut cluster, Delta::Upsert(on("w2", "d")));
        let pending = PodRow {
            node: None,
            ready: false,
            phase: PodPhase::Pending,
            waiting: Some("Unschedulable: 0/2 nodes are available".into()),
            ..sample("shop", "e")
        };
        known.changed(&mut cluster, Delta::Upsert(pending));
        assert_eq!(
            texts(&known, &cluster),
            [
                "shop/a: gone; d runs on w2, Ready",
                "shop/b: gone; e is Pending: Unschedulable: 0/2 nodes are available"
            ]
        );
        assert!(!known.lines(&cluster, &went)[1].is_settled);
    }

    #[test]
    fn what_is_not_followed_is_not_claimed() {
        let lines = Successors::default().lines(&ClusterState::default(), &[&gone(&on("w1", "a"))]);
        assert_eq!(lines[0].text, "shop/a: gone");
    }
}
