//! The arithmetic of quorum.

use super::MemberRow;
use serde::{Deserialize, Serialize};

/// Voting members and how many of them are healthy. Unstarted members count as voters, learners do not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    pub voters: usize,
    pub healthy: usize,
}

impl Quorum {
    /// ⌊N/2⌋ + 1.
    pub fn needed(self) -> usize {
        self.voters / 2 + 1
    }

    /// How many healthy voters may still be lost; `None` = quorum is already lost.
    pub fn margin(self) -> Option<usize> {
        self.healthy.checked_sub(self.needed())
    }

    pub(super) fn serving_words(self) -> String {
        format!("{} of {} voters serve, {} are needed", self.healthy, self.voters, self.needed())
    }

    pub fn left_without(self, member: &MemberRow) -> usize {
        self.healthy.saturating_sub(usize::from(!member.learner && member.health.is_healthy()))
    }

    /// Whether a member may go away: healthy voters without it must still make a quorum. The member stays a voter
    /// (a reboot is not a removal), so N does not shrink.
    pub fn may_lose(self, member: &MemberRow) -> bool {
        self.left_without(member) >= self.needed()
    }

    /// What is left when a member is removed for good: N shrinks, unlike for a reboot.
    fn after_removal(self, member: &MemberRow) -> Self {
        let voters = self.voters.saturating_sub(usize::from(!member.learner));
        Self { voters, healthy: self.left_without(member) }
    }

    /// Whether a member may be removed: the voters that there are now have to agree on it, and those that are left must have
    /// a quorum of their own.
    pub fn may_remove(self, member: &MemberRow) -> bool {
        let after = self.after_removal(member);
        self.margin().is_some() && after.margin().is_some()
    }

    pub fn words_without(self, member: &MemberRow) -> String {
        let after = self.after_removal(member);
        format!(
            "{} of {} voters are healthy now, quorum is {}; after the removal {} of {}, quorum is {}",
            self.healthy,
            self.voters,
            self.needed(),
            after.healthy,
            after.voters,
            after.needed()
        )
    }

    /// `etcd 3/3, can lose 1`, `etcd 2/3, can lose 0`, `etcd 1/3, QUORUM LOST`.
    pub fn words(self) -> String {
        format!("etcd {}", self.summary())
    }

    /// Formats the counts and the margin: `3/3, can lose 1`.
    pub(super) fn summary(self) -> String {
        match self.margin() {
            Some(spare) => format!("{}/{}, can lose {spare}", self.healthy, self.voters),
            None => format!("{}/{}, QUORUM LOST", self.healthy, self.voters),
        }
    }
}
