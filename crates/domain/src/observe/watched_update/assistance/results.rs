//! What the remedies of a watch mean for its verdict and its result.

use super::{Assistance, Attempt, AttemptState};
use crate::base::text::join;
use crate::base::time::Stamp;
use crate::observe::timing::QUIET;
use crate::observe::watched_update::{ExpectedBlock, Stall, WatchedUpdate};

impl Assistance {
    /// Returns `None` for a block that is being resolved, and otherwise adds why it is not.
    pub(crate) fn review(&self, mut stall: Stall, now: Stamp) -> Option<Stall> {
        let (Some(budget), Some(node)) = (&stall.budget, &stall.node) else { return Some(stall) };
        let attempts = || self.attempts.iter().filter(|attempt| attempt.budget == *budget);
        let failed = attempts().find(|attempt| matches!(attempt.state, AttemptState::Failed { .. }));
        let latest = failed.or_else(|| attempts().rfind(|attempt| attempt.node == *node));

        if let Some(reason) = latest.and_then(|attempt| attempt.reason.as_ref()) {
            stall.why += &format!("; not resolved: {reason}");
            return Some(stall);
        }
        if attempts().any(|attempt| attempt.state.is_active()) {
            return None;
        }
        let Some(mandate) = &self.mandate else { return Some(stall) };

        if self.search.as_ref().is_some_and(|search| search.node == *node && search.was_in_vain) {
            stall.why += "; not resolved: nothing shows that the node is being drained";
            return Some(stall);
        }
        let awaits_turn = latest.is_some() && self.is_busy();
        let awaits_evidence = mandate.lists(budget) && now.since(stall.since) < QUIET;
        if awaits_turn || awaits_evidence { None } else { Some(stall) }
    }

    /// Returns the attempts that have come to something.
    pub fn attempts(&self) -> impl Iterator<Item = &Attempt> {
        self.attempts
            .iter()
            .filter(|it| !matches!(it.state, AttemptState::Diagnosing | AttemptState::Unneeded))
    }

    /// Describes the edits that could not be undone.
    pub fn unrestored(&self) -> impl Iterator<Item = &String> {
        self.attempts.iter().flat_map(|attempt| match &attempt.state {
            AttemptState::Failed { unrestored, .. } => &unrestored[..],
            _ => &[],
        })
    }
}

impl WatchedUpdate {
    /// Returns the expected blocks that the watch leaves to the user.
    pub fn unassisted_blocks(&self) -> impl Iterator<Item = &ExpectedBlock> {
        let mandate = self.assistance.mandate.as_ref();
        self.expected_blocks().iter().filter(move |block| mandate.is_none_or(|it| !it.lists(&block.budget)))
    }

    /// Says which blocks the watch has ended, which it has not, and what it has left behind.
    pub fn describe_remedies(&self) -> Vec<String> {
        let mut ended = Vec::new();
        let mut lines: Vec<String> =
            self.assistance.unrestored().map(|edit| format!("not restored: {edit}")).collect();
        for attempt in self.assistance.attempts() {
            let block = format!("{} on {}", attempt.budget, attempt.node);
            // A pod that was lost with its node has not waited for its successor.
            let was_cut_short = self.applications().forced_deletions.iter().any(|it| it.node == attempt.node);
            match &attempt.state {
                AttemptState::Completed { .. } if was_cut_short => {
                    lines.push(format!("the node was deleted during the remedy for {block}"));
                }
                AttemptState::Completed { .. } => ended.push(block),
                AttemptState::Declined { text } | AttemptState::Failed { text, .. } => {
                    let track = self.track(&attempt.node);
                    let remains =
                        track.is_some_and(|track| track.is_unschedulable && track.load.block.is_some());
                    let state = if remains { "block remains" } else { "block not ended by pitstop" };
                    lines.push(format!("{state}: {block}: {text}"));
                }
                AttemptState::Diagnosing | AttemptState::Unneeded | AttemptState::Running { .. } => {}
            }
        }
        if !ended.is_empty() {
            lines.push(format!("blocks ended: {}", join(ended, ", ")));
        }
        lines
    }
}
