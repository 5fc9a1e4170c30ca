//! Webhooks that must admit each other's pods. If all of them lose their last backend, none returns.

use super::pod::PodRow;
use crate::base::ids::Text;
use crate::base::labels::Labels;
use serde::{Deserialize, Serialize};

/// A webhook of a cycle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CycleMember {
    pub name: String,
    pub namespace: Text,
    /// The selector of its Service.
    pub backends: Labels,
}

impl CycleMember {
    pub fn is_served_by(&self, pod: &PodRow) -> bool {
        self.namespace == pod.key.namespace && pod.labels.contains_all(&self.backends)
    }
}

/// Webhooks of which each needs all the others, directly or through another one, to get a new backend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookCycle {
    pub members: Vec<CycleMember>,
}

impl WebhookCycle {
    pub fn includes(&self, pod: &PodRow) -> bool {
        self.members.iter().any(|member| member.is_served_by(pod))
    }

    /// The one rule for the order of evictions: the last backend of a member waits while another member has
    /// none. Returns that member. `other_backends` counts a member's working backends, apart from `pod`.
    pub fn awaited_by(
        &self,
        pod: &PodRow,
        other_backends: impl Fn(&CycleMember) -> usize,
    ) -> Option<&CycleMember> {
        let unserved: Vec<&CycleMember> = self.members.iter().filter(|it| other_backends(it) == 0).collect();
        if !unserved.iter().any(|member| member.is_served_by(pod)) {
            return None;
        }
        unserved.into_iter().find(|member| !member.is_served_by(pod))
    }
}

/// The webhook that a last backend waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitedWebhook {
    pub name: String,
    pub is_returning: bool,
}

/// Says why a last backend must stay while the webhook `name` is down.
pub fn describe_wait(name: &str) -> String {
    format!("its webhook and {name} need each other, and {name} is without a backend")
}
