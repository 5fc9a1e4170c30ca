//! Decides when a watch resolves a block of another tool's drain, and records what came of it.
//!
//! A front end performs each [`Errand`], and passes its [`ErrandNews`] back. The diagnosis chooses the remedy, which
//! is an ordinary run. Nothing here is stored, apart from the timeline.

mod attempt;
mod held_nodes;
mod mandate;
mod results;

pub use attempt::{Attempt, AttemptState};
pub use mandate::{AssistanceOffer, KARPENTER_LIMIT, LeftBlock, Mandate};

use super::{TimelineEntry, TimelineEvent, WatchedUpdate};
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::time::Stamp;
use crate::cluster::state::ClusterState;
use crate::observe::timing::{BLIP, POD_MOVE, WATCH_LAG};
use crate::observe::verdict::{Judgment, UpdateVerdict};
use attempt::Retry;
use held_nodes::{DrainSign, HeldNode};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Errand {
    /// Finds out whether the API servers are refusing evictions, which can only be those of this node.
    AwaitRefusal(NodeName),
    /// Diagnoses the block, and applies its remedy if the mandate covers that.
    Resolve { budget: BudgetKey, node: NodeName, drained: Vec<NodeName>, mandate: Mandate },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrandNews {
    Refusals { node: NodeName, were_seen: bool },
    Attempt { budget: BudgetKey, node: NodeName, state: AttemptState },
}

/// The search for refused evictions on the only node that could cause them.
#[derive(Debug, Clone, Default)]
struct RefusalSearch {
    node: NodeName,
    is_reading: bool,
    seen: Option<Stamp>,
    was_in_vain: bool,
    retry: Retry,
}

#[derive(Debug, Clone, Default)]
pub struct Assistance {
    /// Without one, no remedy starts. Those in progress still finish.
    pub mandate: Option<Mandate>,
    attempts: Vec<Attempt>,
    search: Option<RefusalSearch>,
}

impl Assistance {
    /// Returns whether a remedy is in progress, or about to be.
    pub fn is_busy(&self) -> bool {
        self.attempts.iter().any(|attempt| attempt.state.is_active())
    }

    /// Returns whether a remedy has started, and not ended.
    pub fn has_running_remedy(&self) -> bool {
        self.running().next().is_some()
    }

    /// Describes the remedies in progress.
    pub fn running(&self) -> impl Iterator<Item = &str> {
        self.attempts.iter().filter_map(|attempt| match &attempt.state {
            AttemptState::Running { text, .. } => Some(text.as_str()),
            _ => None,
        })
    }

    /// Returns the attempt for this block. A completed one is history: the PDB may block the node again.
    fn open_attempt(&mut self, budget: &BudgetKey, node: &NodeName) -> &mut Attempt {
        let is_open = |attempt: &Attempt| {
            attempt.budget == *budget
                && attempt.node == *node
                && !matches!(attempt.state, AttemptState::Completed { .. })
        };
        let index = self.attempts.iter().position(is_open).unwrap_or(self.attempts.len());
        if index == self.attempts.len() {
            self.attempts.push(Attempt {
                budget: budget.clone(),
                node: node.clone(),
                state: AttemptState::Unneeded,
                reason: None,
                runs_alone: false,
                retry: Retry::default(),
            });
        }
        &mut self.attempts[index]
    }

    /// Returns whether a remedy for the PDB is in progress or has failed. A failed one is not repeated.
    fn is_taken(&self, budget: &BudgetKey) -> bool {
        let mut attempts = self.attempts.iter().filter(|attempt| attempt.budget == *budget);
        attempts
            .any(|attempt| attempt.state.is_active() || matches!(attempt.state, AttemptState::Failed { .. }))
    }

    /// Each remedy is forecast alone. Two together could fill the last node, so one that could then preempt a pod
    /// runs without others.
    fn has_room(&self, runs_alone: bool) -> bool {
        let mut active = self.attempts.iter().filter(|attempt| attempt.state.is_active());
        !active.any(|attempt| runs_alone || attempt.runs_alone)
    }

    /// Forgets what concerns only an earlier update.
    pub(super) fn begin_update(&mut self) {
        self.attempts.retain(|attempt| {
            attempt.state.is_active() || matches!(attempt.state, AttemptState::Failed { .. })
        });
    }

    /// Marks the node whose evictions were seen refused, and returns the errand that looks for more, if it is due.
    fn search_refusals(&mut self, held: &mut [HeldNode], now: Stamp) -> Option<Errand> {
        let mut suspects = held.iter_mut().filter(|node| node.sign != DrainSign::Absent);
        let (Some(node), None) = (suspects.next(), suspects.next()) else {
            self.search = None;
            return None;
        };

        self.search.take_if(|search| search.node != node.name);
        if node.sign == DrainSign::Evident || node.blocks.is_empty() {
            return None;
        }
        let search = self
            .search
            .get_or_insert_with(|| RefusalSearch { node: node.name.clone(), ..RefusalSearch::default() });
        if search.seen.is_some_and(|at| now.since(at) < POD_MOVE) {
            node.sign = DrainSign::Evident;
            return None;
        }
        if search.is_reading || !search.retry.is_due(now) {
            return None;
        }
        search.is_reading = true;
        Some(Errand::AwaitRefusal(node.name.clone()))
    }
}

impl WatchedUpdate {
    /// Returns the errands to start now. Pass all their news to [`Self::apply_errand_news`].
    pub fn take_due_errands(&mut self, now: Stamp, cluster: &ClusterState) -> Vec<Errand> {
        if self.assistance.mandate.is_none() || !self.has_fresh_data(now, cluster) {
            return Vec::new();
        }

        let mut held = held_nodes::find(self, cluster, now);
        let mut errands = Vec::from_iter(self.assistance.search_refusals(&mut held, now));
        held.retain(|node| node.sign == DrainSign::Evident);
        let drained: Vec<NodeName> = held.iter().map(|node| node.name.clone()).collect();

        for node in &held {
            for (budget, priority) in &node.blocks {
                errands.extend(self.take_block(budget, *priority, &node.name, &drained, now, cluster));
            }
        }
        errands
    }

    fn take_block(
        &mut self,
        budget: &BudgetKey,
        priority: i32,
        node: &NodeName,
        drained: &[NodeName],
        now: Stamp,
        cluster: &ClusterState,
    ) -> Option<Errand> {
        if self.assistance.is_taken(budget) || !self.assistance.open_attempt(budget, node).retry.is_due(now) {
            return None;
        }
        let runs_alone = cluster.pods().all().any(|pod| pod.priority < priority);
        if !self.assistance.has_room(runs_alone) {
            return None;
        }

        let (budget, node) = (budget.clone(), node.clone());
        if Judgment::of(self, cluster, now).verdict == UpdateVerdict::Failing {
            let state = AttemptState::Declined { text: "the update is failing".to_owned() };
            self.apply_errand_news(ErrandNews::Attempt { budget, node, state }, now);
            return None;
        }

        let mandate = self.assistance.mandate.clone()?;
        let attempt = self.assistance.open_attempt(&budget, &node);
        attempt.state = AttemptState::Diagnosing;
        attempt.runs_alone = runs_alone;
        Some(Errand::Resolve { budget, node, drained: drained.to_vec(), mandate })
    }

    /// After a sleep or an outage, the watches need a moment to catch up.
    fn has_fresh_data(&self, now: Stamp, cluster: &ClusterState) -> bool {
        let coverage = &self.coverage;
        let is_current = coverage.is_live && coverage.live.is_some_and(|at| now.since(at) <= WATCH_LAG);
        let has_caught_up = coverage.gaps.latest().is_none_or(|(_, until)| now.since(until) >= BLIP);
        is_current && has_caught_up && cluster.is_live() && cluster.has_pods_and_budgets()
    }

    pub fn apply_errand_news(&mut self, news: ErrandNews, now: Stamp) {
        match news {
            ErrandNews::Refusals { node, were_seen } => {
                let search = self.assistance.search.as_mut();
                let Some(search) = search.filter(|search| search.node == node && search.is_reading) else {
                    return;
                };
                search.is_reading = false;
                search.was_in_vain = !were_seen;
                if were_seen {
                    search.seen = Some(now);
                } else {
                    search.retry.postpone(now);
                }
            }
            ErrandNews::Attempt { budget, node, state } => {
                let attempt = self.assistance.open_attempt(&budget, &node);
                let entry = advance(attempt, state, now);
                self.timeline.extend(Vec::from_iter(entry));
            }
        }
    }
}

/// Moves the attempt to `state`, and returns the timeline's entry if that is news.
fn advance(attempt: &mut Attempt, state: AttemptState, now: Stamp) -> Option<TimelineEntry> {
    let Attempt { budget, node, .. } = &*attempt;
    let known_reason = attempt.reason.as_ref();
    let (entry, reason) = match &state {
        AttemptState::Diagnosing | AttemptState::Unneeded => (None, None),
        AttemptState::Declined { text } => {
            let entry =
                (TimelineEvent::RemedyDeclined, format!("PDB {budget} on {node} is left to you: {text}"));
            (known_reason.is_none().then_some(entry), Some(text.clone()))
        }
        AttemptState::Running { text, .. } => {
            (Some((TimelineEvent::RemedyStarted, format!("{node} is draining; {text}"))), None)
        }
        AttemptState::Completed { text, .. } => (Some((TimelineEvent::RemedyCompleted, text.clone())), None),
        AttemptState::Failed { text, .. } => {
            (Some((TimelineEvent::RemedyFailed, text.clone())), Some(text.clone()))
        }
    };

    if !state.is_active() {
        attempt.retry.postpone(now);
    }
    attempt.state = state;
    attempt.reason = reason;
    let (event, text) = entry?;
    Some(TimelineEntry { node: Some(attempt.node.clone()), ..TimelineEntry::new(now, event, text) })
}
