//! One replica of an application, from the loss of its Ready pod until another has stayed Ready.
//!
//! ```text
//! Ready --deleted--> Removed --successor--> Awaiting --Ready--> Recovery --stays Ready--> Ready
//!   |                                        ^  |  ^                |
//!   +-----------------fails------------------+  |  +-----fails------+
//!                                 successor  ^  v  deleted
//!                                           Vacant
//! ```

use super::Loss;
use super::sample::Sample;
use crate::base::ids::{NodeName, PodKey};
use crate::base::time::Stamp;
use crate::cluster::pod::{PodRow, TEMPLATE_HASH_LABELS};
use crate::observe::timing::{BLIP, WATCH_LAG};
use std::time::Duration;

/// A successor that fails again this soon has not recovered. Without a probe, a crashing pod is briefly
/// Ready.
pub(super) const PROBATION: Duration = Duration::from_secs(45);
pub(super) const UNSTABLE_RELAPSES: u32 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Blame {
    /// No maintenance is known to explain it. Nodes and pods are watched separately, so that can change.
    Unexplained,
    /// It was unhealthy when it was first seen.
    Earlier,
    /// The maintenance may have moved it unobserved.
    Suspected,
    Node(NodeName),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReplicaState {
    /// Its Ready pod was deleted, and none has followed. So far, this looks like a scale-down.
    Removed,
    /// This pod has to become Ready.
    Awaiting(PodKey),
    /// The pod that it awaited is gone too.
    Vacant,
}

#[derive(Debug, Clone)]
pub(super) struct LostReplica {
    pub state: ReplicaState,
    /// The pod that was lost, or `None` if an earlier process saw that.
    pub original: Option<PodRow>,
    pub loss: Loss,
    pub since: Stamp,
    /// When the loss was observed.
    pub seen: Stamp,
    pub blame: Blame,
    /// Whether the application is known to want the replica. Only then is it reported.
    pub is_wanted: bool,
    /// When that became known, if it was not so at the loss.
    pub confirmed_at: Option<Stamp>,
    /// How often its successor has failed again soon after becoming Ready.
    pub relapses: u32,
}

impl LostReplica {
    pub fn new(pod: &PodRow, loss: Loss, since: Stamp, blame: Blame) -> Self {
        let is_there = loss == Loss::Failed;
        let state = if is_there { ReplicaState::Awaiting(pod.key.clone()) } else { ReplicaState::Removed };
        Self {
            state,
            original: Some(pod.clone()),
            loss,
            since,
            seen: since,
            blame,
            is_wanted: is_there,
            confirmed_at: None,
            relapses: 0,
        }
    }

    /// Returns a replica that an earlier process last saw missing at `since`.
    pub fn inherited(since: Stamp, blame: Blame) -> Self {
        Self {
            state: ReplicaState::Vacant,
            original: None,
            loss: Loss::Removed,
            since,
            seen: since,
            blame,
            is_wanted: true,
            confirmed_at: None,
            relapses: 0,
        }
    }

    pub fn pod(&self) -> Option<&PodKey> {
        match &self.state {
            ReplicaState::Awaiting(pod) => Some(pod),
            ReplicaState::Removed | ReplicaState::Vacant => None,
        }
    }

    pub fn node(&self) -> Option<&NodeName> {
        match &self.blame {
            Blame::Node(node) => Some(node),
            Blame::Unexplained | Blame::Earlier | Blame::Suspected => None,
        }
    }

    /// Returns whether the result of the maintenance depends on the replica.
    pub fn is_at_stake(&self) -> bool {
        matches!(self.blame, Blame::Node(_) | Blame::Suspected)
    }

    /// Returns whether `pod`, which no other replica awaits, was created in place of the lost one.
    pub fn is_succeeded_by(&self, pod: &PodRow, sample: &Sample<'_>) -> bool {
        let Some(original) = &self.original else { return !pod.has_ready_condition };

        // A rollout creates the new pod just before it deletes the old one.
        let is_surge =
            !pod.has_ready_condition && pod.created.is_some_and(|at| self.since.since(at) <= WATCH_LAG);
        pod.succeeds(original, sample.is_new(pod) || is_surge)
    }

    /// Returns whether `pod` comes too late to replace this replica, whose loss neither the maintenance nor the
    /// application's size accounts for. A ReplicaSet replaces a pod at once, so it was scaled down and up.
    pub fn was_scaled_away_before(&self, pod: &PodRow) -> bool {
        // A size that was read after the creation of `pod` says nothing about the time before.
        let was_wanted = self.is_wanted && self.confirmed_at < pod.created;
        self.blame == Blame::Unexplained
            && !was_wanted
            && (&self.state, self.loss) == (&ReplicaState::Removed, Loss::Removed)
            && pod.created.is_some_and(|at| at.since(self.since) > BLIP)
    }

    pub fn await_successor(&mut self, pod: &PodRow, sample: &Sample<'_>) {
        let before = std::mem::replace(&mut self.state, ReplicaState::Awaiting(pod.key.clone()));
        let (ReplicaState::Removed, Loss::Removed, Some(original)) = (before, self.loss, &self.original)
        else {
            return;
        };

        self.since = self.since.min(sample.date(pod.created));
        // After an eviction, the same ReplicaSet creates the next pod.
        if TEMPLATE_HASH_LABELS.iter().any(|label| original.labels.get(label) != pod.labels.get(label)) {
            self.loss = Loss::Superseded;
            self.blame = Blame::Unexplained;
        }
    }
}

/// A pod that has recently become Ready in place of a lost one.
#[derive(Debug, Clone)]
pub(super) struct Recovery {
    pub pod: PodKey,
    pub at: Stamp,
    pub blame: Blame,
    pub has_restarted: bool,
    pub relapses: u32,
}

impl Recovery {
    /// Returns the node that the pod was moved from, if it is probably only between two failures.
    pub fn unstable_after(&self) -> Option<&NodeName> {
        match &self.blame {
            Blame::Node(node) if self.relapses >= UNSTABLE_RELAPSES => Some(node),
            _ => None,
        }
    }
}
