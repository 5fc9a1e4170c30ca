//! Detects rollouts of workloads in `kube-system`.
//!
//! Rollouts are inferred from the pods alone, so it does not matter who changed the pod template.

use super::cluster::Pods;
use super::feed::{Delta, Observation};
use super::pod::PodRow;
use super::text::count;
use super::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const HOME: &str = "kube-system";

const EVERY: Duration = Duration::from_secs(10);

/// How long all pods must be Ready on one template before a rollout counts as finished. This covers the gap between an
/// old pod and its replacement.
const STEADY: Duration = Duration::from_secs(5);

/// Tracks the rollouts in `kube-system`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollouts {
    workloads: BTreeMap<String, WorkloadTemplates>,
    is_news: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct WorkloadTemplates {
    /// The templates of the workload's pods, newest last.
    templates: Vec<String>,
    /// The last progress message and when it was reported.
    told: Option<(String, Stamp)>,
    /// Since when all pods have been Ready on one template.
    steady: Option<Stamp>,
}

impl Rollouts {
    /// Notes whether `observation` affects pods in `kube-system`.
    pub fn see(&mut self, seen: &Observation) {
        let Observation::Pods(deltas) = seen else { return };
        self.is_news |= deltas.iter().any(|delta| match delta {
            Delta::Reset(_) => true,
            Delta::Upsert(pod) | Delta::Remove(pod) => pod.key.namespace == HOME,
        });
    }

    /// Returns a message for each rollout whose progress is due to be reported.
    pub fn look(&mut self, at: Stamp, pods: &Pods) -> Vec<String> {
        let goes_on = self.workloads.values().any(|workload| workload.told.is_some());
        if !std::mem::take(&mut self.is_news) && !goes_on {
            return Vec::new();
        }
        let mut found: BTreeMap<&str, Vec<(&str, &PodRow)>> = BTreeMap::new();
        for pod in pods.within(&HOME.into()).filter(|pod| !pod.is_finished()) {
            if let (Some(workload), Some(template)) = (pod.workload(), pod.template()) {
                found.entry(workload).or_default().push((template, pod));
            }
        }
        let tell = |(name, pods): (&str, Vec<(&str, &PodRow)>)| {
            let known = self.workloads.entry(name.to_owned()).or_default();
            known.look(at, &pods).map(|words| format!("{HOME}/{name} {words}"))
        };
        found.into_iter().filter_map(tell).collect()
    }
}

impl WorkloadTemplates {
    fn look(&mut self, at: Stamp, pods: &[(&str, &PodRow)]) -> Option<String> {
        self.learn(pods);
        let new = self.templates.last()?.clone();
        if self.templates.len() < 2 {
            return None;
        }
        let all = count(pods.len(), "pod");
        let is_well = |pod: &PodRow| pod.ready && pod.deleting.is_none();
        let only = pods.first().map(|(template, _)| *template);
        let is_steady = pods.iter().all(|(template, pod)| Some(*template) == only && is_well(pod));
        self.steady = if is_steady { self.steady.or(Some(at)) } else { None };
        if self.steady.is_some_and(|since| at.since(since) >= STEADY) {
            *self = Self { templates: only.map(str::to_owned).into_iter().collect(), ..Self::default() };
            return Some(if only == Some(&new) {
                format!("is rolled out: {all} of the new template")
            } else {
                format!("is back at its earlier template: {all}")
            });
        }
        let ready = pods.iter().filter(|(template, pod)| *template == new && is_well(pod)).count();
        let words = format!("is being rolled out: {ready} of {all} Ready with the new template");
        let is_due = match &self.told {
            None => true,
            Some((told, then)) => *told != words && at.since(*then) >= EVERY,
        };
        if !is_due {
            return None;
        }
        self.told = Some((words.clone(), at));
        Some(words)
    }

    /// Appends new templates, ordered by the creation time of their first pod.
    fn learn(&mut self, pods: &[(&str, &PodRow)]) {
        let present: BTreeSet<&str> = pods.iter().map(|(template, _)| *template).collect();
        let mut new: Vec<(Option<Stamp>, &str)> = present
            .iter()
            .filter(|template| !self.templates.iter().any(|known| known == *template))
            .map(|template| {
                let own = pods.iter().filter(|(of, _)| of == template);
                (own.filter_map(|(_, pod)| pod.created).min(), *template)
            })
            .collect();
        new.sort_unstable();
        self.templates.extend(new.into_iter().map(|(_, template)| template.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::ClusterState;
    use crate::pod::{Owner, sample};

    /// Builds a `coredns` pod with the given template, created at time `number`.
    fn dns(number: i64, template: &str, ready: bool) -> PodRow {
        let owner = format!("coredns-{template}");
        let owner = Owner {
            api_version: "apps/v1".into(),
            kind: "ReplicaSet".into(),
            name: owner.into(),
            uid: "u".into(),
        };
        let labels = BTreeMap::from([("pod-template-hash".to_owned(), template.to_owned())]);
        PodRow {
            owner: Some(owner.into()),
            labels: labels.into(),
            ready,
            created: Some(Stamp(number)),
            ..sample(HOME, &format!("coredns-{template}-{number}"))
        }
    }

    /// Returns the messages reported for `pods` at `secs` seconds after the start.
    fn look(rollouts: &mut Rollouts, secs: i64, pods: &[PodRow]) -> Vec<String> {
        let pods = Observation::Pods(vec![Delta::Reset(pods.iter().cloned().map(Into::into).collect())]);
        rollouts.see(&pods);
        let mut cluster = ClusterState::default();
        cluster.see(pods);
        rollouts.look(Stamp(secs * 1000), cluster.pods())
    }

    #[test]
    fn a_rollout_is_told_from_its_first_pod_to_its_last() {
        let mut seen = Rollouts::default();
        let old = [dns(1, "old", true), dns(2, "old", true)];
        assert_eq!(look(&mut seen, 0, &old), [""; 0]);
        let begun = [dns(1, "old", true), dns(2, "old", true), dns(3, "new", false)];
        let words = "kube-system/coredns is being rolled out: 0 of 3 pods Ready with the new template";
        assert_eq!(look(&mut seen, 1, &begun), [words]);
        // A drain that reschedules a pod of the old template does not start another rollout.
        let moved = [dns(4, "old", true), dns(3, "new", true)];
        assert_eq!(look(&mut seen, 2, &moved), [""; 0], "told of every ten seconds");
        let words = "kube-system/coredns is being rolled out: 1 of 2 pods Ready with the new template";
        assert_eq!(look(&mut seen, 12, &moved), [words]);
        let new = [dns(3, "new", true), dns(5, "new", true)];
        assert_eq!(look(&mut seen, 13, &new), [""; 0]);
        let words = "kube-system/coredns is rolled out: 2 pods of the new template";
        assert_eq!(look(&mut seen, 18, &new), [words]);
        assert_eq!(look(&mut seen, 30, &new), [""; 0]);
        // Returning to the previous template is a new rollout.
        assert_eq!(look(&mut seen, 31, &[dns(3, "new", true), dns(6, "old", true)]).len(), 1);
    }

    #[test]
    fn a_rollout_that_is_undone_ends_with_the_earlier_template() {
        let mut seen = Rollouts::default();
        look(&mut seen, 0, &[dns(1, "old", true)]);
        look(&mut seen, 1, &[dns(1, "old", true), dns(3, "new", false)]);
        assert_eq!(look(&mut seen, 2, &[dns(1, "old", true)]), [""; 0]);
        let words = "kube-system/coredns is back at its earlier template: 1 pod";
        assert_eq!(look(&mut seen, 7, &[dns(1, "old", true)]), [words]);
    }
}
