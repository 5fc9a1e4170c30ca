//! Finds the workloads whose replacements return to the node that is being drained.
//!
//! Most tools evict until the node is empty, so such a drain looks busy and never ends.

use crate::base::ids::Text;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::Toleration;
use crate::cluster::workload::apps::Application;
use crate::forecast::last_pod::protected_app;
use crate::observe::timing::POD_MOVE;
use std::collections::{BTreeMap, BTreeSet};

const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// The pods that one revision of a workload has had on the node. A rollout has another revision.
#[derive(Debug, Clone)]
struct Visits {
    /// The UIDs of those that are there now, and not terminating.
    present: BTreeSet<Text>,
    /// How many have left without a replacement coming back yet.
    departures: usize,
    /// The most that it has had there at once.
    size: usize,
    returns: usize,
    first_return: Option<Stamp>,
    last_change: Stamp,
    toleration: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct ReturningPods(BTreeMap<(Application, Text), Visits>);

/// A workload that keeps a drain from ending.
pub struct Returning {
    pub since: Stamp,
    pub text: String,
}

impl ReturningPods {
    /// Compares the pods that are on the node now with the previous ones.
    pub fn observe<'a>(&mut self, pods: impl Iterator<Item = &'a PodRow>, now: Stamp) {
        let mut current: BTreeMap<(Application, Text), Vec<&PodRow>> = BTreeMap::new();
        for pod in pods.filter(|pod| pod.is_active() && pod.needs_eviction() && !pod.runs_to_completion()) {
            let revision = pod.template_hash().unwrap_or_default().into();
            if let Some(app) = protected_app(pod) {
                current.entry((app, revision)).or_default().push(pod);
            }
        }

        for (key, visits) in &mut self.0 {
            visits.update(&current.remove(key).unwrap_or_default(), now);
        }
        for (key, pods) in current {
            let (present, toleration) = (uids(&pods), describe_toleration(pods[0]));
            let visits = Visits {
                size: present.len(),
                present,
                departures: 0,
                returns: 0,
                first_return: None,
                last_change: now,
                toleration,
            };
            self.0.insert(key, visits);
        }
    }

    pub fn find(&self, now: Stamp) -> Option<Returning> {
        let is_endless = |visits: &Visits| {
            let is_current = !visits.present.is_empty() || now.since(visits.last_change) <= POD_MOVE;
            // `kubectl drain` evicts each pod once, and then ignores its replacement.
            visits.returns > visits.size && is_current
        };
        let ((app, _), visits) = self.0.iter().find(|(_, visits)| is_endless(visits))?;
        let cause = match &visits.toleration {
            Some(taints) => format!("it tolerates {taints}; remove that toleration"),
            None => "check its tolerations and nodeName".to_owned(),
        };
        let text = format!("{} returns after each eviction; {cause}", app.path());
        Some(Returning { since: visits.first_return?, text })
    }
}

impl Visits {
    fn update(&mut self, pods: &[&PodRow], now: Stamp) {
        let present = uids(pods);
        if present == self.present {
            return;
        }

        self.departures += self.present.difference(&present).count();
        let returned = present.difference(&self.present).count().min(self.departures);
        if returned > 0 {
            self.departures -= returned;
            self.returns += returned;
            self.first_return.get_or_insert(now);
        }
        self.size = self.size.max(present.len());
        (self.present, self.last_change) = (present, now);
    }
}

fn uids(pods: &[&PodRow]) -> BTreeSet<Text> {
    pods.iter().map(|pod| pod.key.uid.clone()).collect()
}

fn describe_toleration(pod: &PodRow) -> Option<String> {
    let mut tolerations = pod.rules.iter().flat_map(|rules| &rules.tolerations);
    if tolerations.any(|it: &Toleration| it.key.is_empty() && it.exists) {
        return Some("all taints".to_owned());
    }
    pod.tolerates_cordon.then(|| CORDON_TAINT.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::sample_of;

    /// Shows one set of pods after another, and returns whether the drain is then endless.
    fn is_endless(moments: &[&[(&str, &str)]]) -> bool {
        let mut returning = ReturningPods::default();
        for moment in moments {
            let to_pod = |(name, revision): &(&str, &str)| {
                let mut pod = sample_of("shop", "disk", name);
                pod.labels.insert("controller-revision-hash".into(), (*revision).into());
                pod
            };
            returning.observe(moment.iter().map(to_pod).collect::<Vec<_>>().iter(), Stamp(0));
        }
        returning.find(Stamp(0)).is_some()
    }

    #[test]
    fn second_return_of_a_revision_is_endless() {
        assert!(is_endless(&[&[("a", "1")], &[("b", "1")], &[], &[("c", "1")]]));
        assert!(!is_endless(&[&[("a", "1")], &[], &[("b", "1")]]), "one eviction");
        assert!(!is_endless(&[&[("a", "1")], &[("b", "2")], &[("c", "3")]]), "rollouts");
        assert!(
            !is_endless(&[&[("a", "1")], &[("a", "1"), ("b", "1")], &[("a", "1"), ("b", "1"), ("c", "1")]]),
            "growth"
        );
    }
}
