//! Chooses the etcd member that a snapshot is read from.

use super::{EtcdView, MemberHealth, MemberRow};
use crate::NodeName;

impl EtcdView {
    /// Returns a voter that can serve a snapshot, preferably a healthy follower. The member on `excluded` is chosen only
    /// if it is the only voter.
    ///
    /// Healthy members that keep up rank equally, so the plan, the dialog and the run all name the same one.
    pub fn snapshot_source(&self, excluded: Option<&NodeName>) -> Option<&MemberRow> {
        let is_corrupt = |member: &MemberRow| match &member.health {
            MemberHealth::Unhealthy(problems) => problems.iter().any(|problem| problem.contains("CORRUPT")),
            _ => false,
        };
        let is_only_voter = self.members.iter().filter(|member| !member.learner).count() == 1;
        let may_serve = |member: &&MemberRow| {
            member.is_responsive()
                && !member.learner
                && !is_corrupt(member)
                && (is_only_voter || excluded.is_none() || member.node.as_ref() != excluded)
        };
        let rank = |member: &&MemberRow| {
            let is_healthy = member.health.is_healthy();
            let applied = member.status.as_ref().map_or(0, |status| status.applied);
            let progress = if is_healthy && !member.is_lagging() { u64::MAX } else { applied };
            (is_healthy, !member.is_leader(), progress, member.id)
        };
        self.members.iter().filter(may_serve).max_by_key(rank)
    }
}
