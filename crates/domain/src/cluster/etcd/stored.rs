//! Compares the membership in a member's backend database with the live member list.
//!
//! etcd up to 3.5 lists members from an older store, while 3.6 uses the database. If the two disagree,
//! removed members reappear after the upgrade and can break quorum. See
//! <https://etcd.io/blog/2025/zombie_members_upgrade/>.

use super::MemberRow;
use std::collections::{BTreeMap, BTreeSet};

/// The first etcd version that repairs inconsistent stored membership.
pub const MEMBERSHIP_FIX_VERSION: (u32, u32, u32) = (3, 5, 26);

/// The membership recorded in a member's backend database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredMembers {
    /// The name and learner flag of each member, by ID.
    pub members: BTreeMap<u64, (String, bool)>,
    pub removed: BTreeSet<u64>,
}

impl StoredMembers {
    /// Describes each way in which the stored membership, which 3.6 would use, contradicts the live member
    /// list.
    pub fn differences(&self, listed: &[MemberRow]) -> Vec<String> {
        let is_listed = |id: &u64| listed.iter().any(|row| row.id == *id);
        let stale = self.members.iter().filter(|(id, _)| !is_listed(id) && !self.removed.contains(id));
        let stale = stale.map(|(id, (name, _))| format!("{name} ({id:x}), which is no longer a member"));
        let mismatched = listed.iter().filter_map(|row| {
            let problem = match self.members.get(&row.id) {
                _ if self.removed.contains(&row.id) => "is marked as removed",
                None => "is missing",
                Some((_, true)) if !row.learner => "is stored as a learner",
                Some(_) => return None,
            };
            Some(format!("{} {problem}", row.label()))
        });
        stale.chain(mismatched).collect()
    }
}
