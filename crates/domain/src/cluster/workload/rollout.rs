//! Detects rollouts of workloads in `kube-system`.
//!
//! Rollouts are inferred from the pods alone, so it does not matter who changed the pod template.

use crate::base::text::pluralize;
use crate::base::time::Stamp;
use crate::cluster::feed::{Delta, Observation};
use crate::cluster::pod::PodRow;
use crate::cluster::state::Pods;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const NAMESPACE: &str = "kube-system";

const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// How long all pods must be Ready on one template before a rollout counts as finished. This covers the gap
/// between an old pod and its replacement.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Tracks the rollouts in `kube-system`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadRollouts {
    workloads: BTreeMap<String, WorkloadTemplates>,
    is_news: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct WorkloadTemplates {
    /// The templates of the workload's pods, newest last.
    templates: Vec<String>,
    /// The last progress message and when it was reported.
    #[serde(rename = "told")]
    last_report: Option<(String, Stamp)>,
    /// Since when all pods have been Ready on one template.
    steady: Option<Stamp>,
}

impl WorkloadRollouts {
    /// Notes whether `observation` affects pods in `kube-system`.
    pub fn observe(&mut self, observation: &Observation) {
        let Observation::Pods(deltas) = observation else { return };
        self.is_news |= deltas.iter().any(|delta| match delta {
            Delta::Reset(_) => true,
            Delta::Upsert(pod) | Delta::Remove(pod) => pod.key.namespace == NAMESPACE,
        });
    }

    /// Returns a message for each rollout whose progress is due to be reported.
    pub fn poll(&mut self, at: Stamp, pods: &Pods) -> Vec<String> {
        let in_progress = self.workloads.values().any(|workload| workload.last_report.is_some());
        if !std::mem::take(&mut self.is_news) && !in_progress {
            return Vec::new();
        }

        let mut by_workload: BTreeMap<&str, Vec<(&str, &PodRow)>> = BTreeMap::new();
        for pod in pods.in_namespace(&NAMESPACE.into()).filter(|pod| !pod.is_finished()) {
            if let (Some(workload), Some(template)) = (pod.workload(), pod.template_hash()) {
                by_workload.entry(workload).or_default().push((template, pod));
            }
        }

        let report = |(name, pods): (&str, Vec<(&str, &PodRow)>)| {
            let state = self.workloads.entry(name.to_owned()).or_default();
            state.poll(at, &pods).map(|message| format!("{NAMESPACE}/{name} {message}"))
        };
        by_workload.into_iter().filter_map(report).collect()
    }
}

impl WorkloadTemplates {
    fn poll(&mut self, at: Stamp, pods: &[(&str, &PodRow)]) -> Option<String> {
        self.record_templates(pods);
        let new = self.templates.last()?.clone();
        if self.templates.len() < 2 {
            return None;
        }

        let total = pluralize(pods.len(), "pod");
        let is_healthy = |pod: &PodRow| pod.has_ready_condition && pod.deleting.is_none();
        let first_template = pods.first().map(|(template, _)| *template);
        let is_steady =
            pods.iter().all(|(template, pod)| Some(*template) == first_template && is_healthy(pod));
        self.steady = if is_steady { self.steady.or(Some(at)) } else { None };

        if self.steady.is_some_and(|since| at.since(since) >= SETTLE_TIME) {
            *self = Self {
                templates: first_template.map(str::to_owned).into_iter().collect(),
                ..Self::default()
            };
            return Some(if first_template == Some(&new) {
                format!("rolled out: {total} updated")
            } else {
                format!("rolled back to its previous template: {total}")
            });
        }

        let ready = pods.iter().filter(|(template, pod)| *template == new && is_healthy(pod)).count();
        let message = format!("is rolling out: {ready} of {total} updated and Ready");
        let is_due = self.last_report.as_ref().is_none_or(|(last_message, reported_at)| {
            *last_message != message && at.since(*reported_at) >= REPORT_INTERVAL
        });
        if !is_due {
            return None;
        }

        self.last_report = Some((message.clone(), at));
        Some(message)
    }

    /// Appends new templates, ordered by the creation time of their first pod.
    fn record_templates(&mut self, pods: &[(&str, &PodRow)]) {
        let mut present: BTreeSet<&str> = pods.iter().map(|(template, _)| *template).collect();
        present.retain(|template| !self.templates.iter().any(|known| known == template));
        let first_created = |template: &str| {
            pods.iter().filter(|(other, _)| *other == template).filter_map(|(_, pod)| pod.created).min()
        };
        let mut new: Vec<_> =
            present.into_iter().map(|template| (first_created(template), template)).collect();
        new.sort_unstable();
        self.templates.extend(new.into_iter().map(|(_, template)| template.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::{Owner, sample};
    use crate::cluster::state::ClusterState;

    /// Builds a `coredns` pod with the given template, created at time `number`.
    fn dns(number: i64, template: &str, ready: bool) -> PodRow {
        let owner = format!("coredns-{template}");
        let owner = Owner {
            api_version: "apps/v1".into(),
            kind: "ReplicaSet".into(),
            name: owner.into(),
            uid: "u".into(),
        };

        let labels = crate::base::labels::Labels::from([("pod-template-hash", template)]);
        PodRow {
            owner: Some(owner.into()),
            labels: labels.into(),
            has_ready_condition: ready,
            created: Some(Stamp(number)),
            ..sample(NAMESPACE, &format!("coredns-{template}-{number}"))
        }
    }

    /// Returns the messages reported for `pods` at `secs` seconds after the start.
    fn poll_at(rollouts: &mut WorkloadRollouts, secs: i64, pods: &[PodRow]) -> Vec<String> {
        let pods = Observation::Pods(vec![Delta::Reset(pods.iter().cloned().map(Into::into).collect())]);
        rollouts.observe(&pods);
        let mut cluster = ClusterState::default();
        cluster.observe(pods);
        rollouts.poll(Stamp(secs * 1000), cluster.pods())
    }

    #[test]
    fn reports_rollout_from_start_to_finish() {
        let mut rollouts = WorkloadRollouts::default();
        let old = [dns(1, "old", true), dns(2, "old", true)];
        assert_eq!(poll_at(&mut rollouts, 0, &old), [""; 0]);

        let begun = [dns(1, "old", true), dns(2, "old", true), dns(3, "new", false)];
        let message = "kube-system/coredns is rolling out: 0 of 3 pods updated and Ready";
        assert_eq!(poll_at(&mut rollouts, 1, &begun), [message]);

        // A drain that reschedules a pod of the old template does not start another rollout.
        let moved = [dns(4, "old", true), dns(3, "new", true)];
        assert_eq!(poll_at(&mut rollouts, 2, &moved), [""; 0], "reported every ten seconds");

        let message = "kube-system/coredns is rolling out: 1 of 2 pods updated and Ready";
        assert_eq!(poll_at(&mut rollouts, 12, &moved), [message]);
        let new = [dns(3, "new", true), dns(5, "new", true)];
        assert_eq!(poll_at(&mut rollouts, 13, &new), [""; 0]);

        let message = "kube-system/coredns rolled out: 2 pods updated";
        assert_eq!(poll_at(&mut rollouts, 18, &new), [message]);
        assert_eq!(poll_at(&mut rollouts, 30, &new), [""; 0]);
        // Returning to the previous template is a new rollout.
        assert_eq!(poll_at(&mut rollouts, 31, &[dns(3, "new", true), dns(6, "old", true)]).len(), 1);
    }

    #[test]
    fn reports_rollback_to_earlier_template() {
        let mut rollouts = WorkloadRollouts::default();
        poll_at(&mut rollouts, 0, &[dns(1, "old", true)]);
        poll_at(&mut rollouts, 1, &[dns(1, "old", true), dns(3, "new", false)]);
        assert_eq!(poll_at(&mut rollouts, 2, &[dns(1, "old", true)]), [""; 0]);
        let message = "kube-system/coredns rolled back to its previous template: 1 pod";
        assert_eq!(poll_at(&mut rollouts, 7, &[dns(1, "old", true)]), [message]);
    }
}
