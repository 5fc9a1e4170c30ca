//! Matches evicted pods to their replacements by workload and describes the state of each replacement.

use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::run::progress::{EvictionStatus, PodProgress};
use pitstop_domain::{ClusterState, Delta, NodeName, PodKey, PodPhase, PodRow, Table, Text};
use std::collections::BTreeSet;

/// A pod that has left a drained node.
#[derive(Debug)]
pub(super) struct RemovedPod {
    pub(super) row: PodRow,
    /// Whether nothing will recreate the pod, because it had finished or runs only once.
    pub(super) is_permanent: bool,
}

/// Distinguishes pods created during a drain from those that existed before it.
#[derive(Debug, Default)]
pub(super) struct Replacements {
    drained: Vec<NodeName>,
    /// The initial pod list, or `None` if only the drained nodes' pods are watched.
    initial_pods: Option<Table<PodRow>>,
    /// The removed pods that need no replacement, according to the run's record of impact.
    pub(super) surplus: BTreeSet<PodKey>,
    /// The names of the pods that an earlier attempt has started as successors, by workload.
    successors: Vec<(Application, BTreeSet<Text>)>,
}

/// Describes one removed pod and its replacement.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ReplacementLine {
    pub(super) text: String,
    /// Whether there is no replacement left to wait for.
    pub(super) is_settled: bool,
    pub(super) progress: PodProgress,
}

impl Replacements {
    pub(super) fn new(drained: Vec<NodeName>) -> Self {
        Self { drained, ..Self::default() }
    }

    pub(super) fn with_successors(self, successors: Vec<(Application, BTreeSet<Text>)>) -> Self {
        Self { successors, ..self }
    }

    fn is_new(&self, row: &PodRow) -> bool {
        let is_successor = |(app, pods): &(Application, BTreeSet<Text>)| {
            Application::from_pod(row).as_ref() == Some(app)
                && (pods.is_empty() || pods.contains(&row.key.name))
        };
        self.initial_pods.as_ref().is_some_and(|before| !before.contains_key(&row.key))
            || self.successors.iter().any(is_successor)
    }

    /// Applies an event from the cluster-wide pod watch.
    pub(super) fn apply(&mut self, cluster: &mut ClusterState, delta: Delta<PodRow>) {
        match delta {
            Delta::Reset(rows) => cluster.set_pods(rows.into_iter().collect()),
            Delta::Upsert(row) => cluster.apply_pod_deltas(vec![Delta::Upsert(row.into())]),
            Delta::Remove(row) => cluster.apply_pod_deltas(vec![Delta::Remove(row.into())]),
        }
        self.initial_pods.get_or_insert_with(|| cluster.pods().rows().clone());
    }

    /// Returns the non-DaemonSet pods in `namespace` that are not on a drained node.
    fn pods_elsewhere<'c>(
        &self,
        cluster: &'c ClusterState,
        namespace: &Text,
    ) -> impl Iterator<Item = &'c PodRow> {
        let is_drained = |row: &PodRow| row.node.as_ref().is_some_and(|node| self.drained.contains(node));
        let pods = cluster.pods().in_namespace(namespace).map(|row| &**row);
        pods.filter(move |row| !row.is_daemon() && !is_drained(row))
    }

    /// Returns whether a spare with the same owner runs on another node, so that the workload stays
    /// available without `pod`.
    pub(super) fn has_ready_sibling(&self, cluster: &ClusterState, pod: &PodRow) -> bool {
        let Some(owner) = &pod.owner else { return false };
        self.pods_elsewhere(cluster, &pod.key.namespace).any(|other| {
            other.is_spare(pitstop_backend::clock::now())
                && other.owner.as_ref().is_some_and(|candidate| candidate.uid == owner.uid)
        })
    }

    /// Returns one line per removed pod, in the given order.
    ///
    /// Pods of the same workload are paired in order of removal and creation.
    pub(super) fn lines(&self, cluster: &ClusterState, removed: &[&RemovedPod]) -> Vec<ReplacementLine> {
        let namespaces: BTreeSet<&Text> = removed.iter().map(|removed| &removed.row.key.namespace).collect();
        let candidates = namespaces.into_iter().flat_map(|namespace| self.pods_elsewhere(cluster, namespace));
        let mut new_pods: Vec<&PodRow> = candidates.filter(|row| self.is_new(row)).collect();
        new_pods.sort_by_key(|row| (row.created, &row.key));
        removed.iter().map(|removed| self.line(removed, &mut new_pods)).collect()
    }

    fn line(&self, removed: &RemovedPod, new_pods: &mut Vec<&PodRow>) -> ReplacementLine {
        let make_line = |detail: String, is_settled| ReplacementLine {
            text: format!("{}: removed{detail}", removed.row.key),
            is_settled,
            progress: PodProgress {
                pod: removed.row.key.clone(),
                status: if is_settled { EvictionStatus::Done } else { EvictionStatus::Replacing },
                budget: None,
                reason: detail.trim_start_matches("; ").to_owned(),
            },
        };

        let Some(owner) = &removed.row.owner else {
            return make_line("; will not be recreated".to_owned(), true);
        };
        if removed.is_permanent || self.initial_pods.is_none() {
            return make_line(String::new(), true);
        }
        if self.surplus.contains(&removed.row.key) {
            return make_line("; no replacement is needed".to_owned(), true);
        }

        // After a rollout, the workload's new pods have another owner.
        let app = Application::from_pod(&removed.row);
        let position = new_pods.iter().position(|row| {
            let has_same_owner = row.owner.as_ref().is_some_and(|candidate| candidate.uid == owner.uid);
            let has_same_app = app.is_some() && Application::from_pod(row) == app;
            (has_same_owner || has_same_app) && row.succeeds(&removed.row, true)
        });
        let Some(row) = position.map(|index| new_pods.remove(index)) else {
            return make_line("; no replacement yet".to_owned(), false);
        };
        let (detail, is_ready) = describe_replacement(row);
        let mut line = make_line(format!("; {} {detail}", row.key.name), is_ready);
        line.progress.reason = format!("replacement {detail}");
        line
    }
}

fn describe_replacement(row: &PodRow) -> (String, bool) {
    let reason = row.waiting.as_ref().map_or_else(String::new, |reason| format!(": {reason}"));
    match &row.node {
        _ if row.is_finished() => ("has finished".to_owned(), true),
        None => (format!("is Pending{reason}"), false),
        Some(node) if row.has_ready_condition => (format!("is Ready on {node}"), true),
        Some(node) if row.phase == PodPhase::Pending => (format!("is starting on {node}{reason}"), false),
        Some(node) => (format!("is running on {node}, not Ready yet{reason}"), false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::cluster::pod::{Owner, sample};

    fn pod_on(node: &str, name: &str) -> PodRow {
        PodRow { node: Some(node.into()), ..sample("shop", name) }
    }

    fn removed_pod(row: &PodRow) -> RemovedPod {
        RemovedPod { row: row.clone(), is_permanent: false }
    }

    #[test]
    fn pairs_removed_pods_with_replacements() {
        let mut replacements = Replacements::new(vec!["w1".into()]);
        let mut cluster = ClusterState::default();
        let old = [pod_on("w1", "a"), pod_on("w1", "b"), pod_on("w2", "c")];
        replacements.apply(&mut cluster, Delta::Reset(old.to_vec()));
        assert!(replacements.has_ready_sibling(&cluster, &old[0]));

        let removed = [&removed_pod(&old[0]), &removed_pod(&old[1])];
        let texts = |replacements: &Replacements, cluster: &ClusterState| -> Vec<String> {
            replacements.lines(cluster, &removed).into_iter().map(|line| line.text).collect()
        };
        assert_eq!(
            texts(&replacements, &cluster)[0],
            "shop/a: removed; no replacement yet",
            "c was there before"
        );

        replacements.apply(&mut cluster, Delta::Upsert(pod_on("w2", "d")));
        let pending = PodRow {
            node: None,
            has_ready_condition: false,
            phase: PodPhase::Pending,
            waiting: Some("Unschedulable: 0/2 nodes are available".into()),
            ..sample("shop", "e")
        };

        replacements.apply(&mut cluster, Delta::Upsert(pending));
        assert_eq!(
            texts(&replacements, &cluster),
            [
                "shop/a: removed; d is Ready on w2",
                "shop/b: removed; e is Pending: Unschedulable: 0/2 nodes are available"
            ]
        );
        assert!(!replacements.lines(&cluster, &removed)[1].is_settled);
    }

    #[test]
    fn pod_of_a_new_revision_is_a_replacement() {
        let of_revision = |node: &str, hash: &str| {
            let mut pod = pod_on(node, &format!("web-{hash}-x"));
            let owner = Owner::clone(pod.owner.as_ref().unwrap());
            pod.owner = Some(Owner { name: format!("web-{hash}").into(), uid: hash.into(), ..owner }.into());
            pod.labels = [("pod-template-hash", hash)].into_iter().collect::<pitstop_domain::Labels>().into();
            pod
        };
        let mut replacements = Replacements::new(vec!["w1".into()]);
        let mut cluster = ClusterState::default();
        let old = of_revision("w1", "aaa");
        replacements.apply(&mut cluster, Delta::Reset(vec![old.clone()]));
        replacements.apply(&mut cluster, Delta::Upsert(of_revision("w2", "bbb")));
        assert!(replacements.lines(&cluster, &[&removed_pod(&old)])[0].is_settled);
    }

    #[test]
    fn omits_replacement_when_pods_are_not_watched() {
        let lines =
            Replacements::default().lines(&ClusterState::default(), &[&removed_pod(&pod_on("w1", "a"))]);
        assert_eq!(lines[0].text, "shop/a: removed");
    }

    #[test]
    fn sibling_must_serve_on_another_node() {
        use pitstop_domain::Stamp;
        use pitstop_domain::cluster::pod::sample_of;

        let cases = [
            (pod_on("w2", "b"), true),
            (pod_on("w1", "b"), false),
            (PodRow { has_ready_condition: false, ..pod_on("w2", "b") }, false),
            (PodRow { deleting: Some(Stamp(0)), ..pod_on("w2", "b") }, false),
            (sample_of("shop", "other", "b"), false),
        ];
        for (other, expected) in cases {
            let mut replacements = Replacements::new(vec!["w1".into()]);
            let mut cluster = ClusterState::default();
            replacements.apply(&mut cluster, Delta::Reset(vec![other.clone()]));
            assert_eq!(replacements.has_ready_sibling(&cluster, &pod_on("w1", "a")), expected, "{other:?}");
        }
    }
}
