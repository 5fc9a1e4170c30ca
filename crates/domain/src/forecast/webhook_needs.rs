//! Finds the webhooks that must admit each other's pods.

use super::drain::{Health, predict_health};
use super::pod_webhook::PodWebhook;
use crate::base::labels::Labels;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::webhook_cycle::{CycleMember, WebhookCycle};
use std::collections::BTreeSet;

/// A webhook, with what was read of its namespace.
#[derive(Debug, Clone)]
pub struct ObservedWebhook<'a> {
    pub webhook: &'a PodWebhook,
    /// The pods of the namespace.
    pub neighbors: Vec<PodRow>,
    /// `None` if they are not needed, or cannot be read.
    pub namespace_labels: Option<Labels>,
}

impl ObservedWebhook<'_> {
    /// Returns whether `member` stands for this webhook. One Service often backs several.
    pub fn is(&self, member: &CycleMember) -> bool {
        member.namespace == self.webhook.namespace.as_str() && member.backends == self.webhook.backends
    }

    fn to_member(&self) -> CycleMember {
        let PodWebhook { name, namespace, backends, .. } = self.webhook;
        CycleMember { name: name.clone(), namespace: namespace.as_str().into(), backends: backends.clone() }
    }

    pub fn backends(&self) -> impl Iterator<Item = &PodRow> {
        self.neighbors.iter().filter(|pod| !pod.is_finished() && self.webhook.is_served_by(pod))
    }

    /// Returns whether `other` may have to admit a new backend. Without a pod, its labels are unknown.
    fn needs(&self, other: &PodWebhook) -> bool {
        let is_selected = self.backends().next().is_none()
            || self.backends().any(|pod| other.object_selector.matches(&pod.labels));
        is_selected && other.may_cover_namespace(&self.webhook.namespace, self.namespace_labels.as_ref())
    }

    /// Returns whether the webhook should get a Ready backend without intervention.
    pub fn is_returning(&self, now: Stamp) -> bool {
        self.backends().any(|pod| match pod.deleting {
            // Some controllers create the replacement only after the old pod has stopped.
            Some(deadline) => now < deadline,
            None => !matches!(predict_health(pod, None, now), Health::Stuck(_)),
        })
    }
}

pub fn find_cycles(webhooks: &[ObservedWebhook<'_>]) -> Vec<WebhookCycle> {
    let needed: Vec<BTreeSet<usize>> = (0..webhooks.len()).map(|at| all_needed(webhooks, at)).collect();

    let mut cycles = Vec::new();
    for (at, own) in needed.iter().enumerate() {
        let mutual = own.iter().filter(|other| needed[**other].contains(&at));
        let mut members: Vec<CycleMember> = Vec::new();
        for other in mutual.map(|other| &webhooks[*other]) {
            if !members.iter().any(|member| other.is(member)) {
                members.push(other.to_member());
            }
        }

        let cycle = WebhookCycle { members };
        if cycle.members.len() > 1 && !cycles.contains(&cycle) {
            cycles.push(cycle);
        }
    }
    cycles
}

/// Returns the indexes of the webhooks that the one at `start` needs, directly or through others.
fn all_needed(webhooks: &[ObservedWebhook<'_>], start: usize) -> BTreeSet<usize> {
    let mut needed = BTreeSet::new();
    let mut unvisited = vec![start];
    while let Some(at) = unvisited.pop() {
        for (index, other) in webhooks.iter().enumerate() {
            if webhooks[at].needs(other.webhook) && needed.insert(index) {
                unvisited.push(index);
            }
        }
    }
    needed
}
