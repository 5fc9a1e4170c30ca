//! Quorum arithmetic for etcd.

use super::MemberRow;
use serde::{Deserialize, Serialize};

/// The number of voters and healthy voters. Unstarted members count as voters, and learners do not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    pub voters: usize,
    pub healthy: usize,
}

impl Quorum {
    /// Returns the number of voters that form a majority, ⌊N/2⌋ + 1.
    pub fn needed(self) -> usize {
        self.voters / 2 + 1
    }

    /// Returns how many more healthy voters can be lost, or `None` if quorum is already lost.
    pub fn margin(self) -> Option<usize> {
        self.healthy.checked_sub(self.needed())
    }

    /// Describes how many voters are serving and how many are needed.
    pub(super) fn describe_serving(self) -> String {
        format!("{} of {} voters serving, {} required", self.healthy, self.voters, self.needed())
    }

    /// Returns the number of healthy voters other than `member`.
    pub fn healthy_without(self, member: &MemberRow) -> usize {
        self.healthy.saturating_sub(usize::from(!member.learner && member.health.is_healthy()))
    }

    /// Returns `true` if quorum holds while `member` is down. The member remains a voter, so the cluster size
    /// does not change.
    pub fn can_lose(self, member: &MemberRow) -> bool {
        self.healthy_without(member) >= self.needed()
    }

    /// Returns the quorum after `member` is removed. Unlike a reboot, this shrinks the cluster.
    #[must_use]
    pub fn after_removal(self, member: &MemberRow) -> Self {
        let voters = self.voters.saturating_sub(usize::from(!member.learner));
        Self { voters, healthy: self.healthy_without(member) }
    }

    /// Returns `true` if the current voters have quorum to commit the removal of `member`, and the remaining
    /// voters keep quorum.
    pub fn can_remove(self, member: &MemberRow) -> bool {
        let after = self.after_removal(member);
        self.margin().is_some() && after.margin().is_some()
    }

    /// Describes the quorum before and after the removal of `member`.
    pub fn describe_removal(self, member: &MemberRow) -> String {
        let after = self.after_removal(member);
        let before = format!("{} of {} voters healthy (quorum {})", self.healthy, self.voters, self.needed());
        format!("{before}; after removal {} of {} (quorum {})", after.healthy, after.voters, after.needed())
    }

    /// Formats the quorum, such as `etcd 3/3, can lose 1` or `etcd 1/3, QUORUM LOST`.
    pub fn describe(self) -> String {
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
