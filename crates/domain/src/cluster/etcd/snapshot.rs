//! Chooses the etcd member that a snapshot is read from.

use super::{Alarm, EtcdView, MemberRow};
use crate::base::ids::NodeName;

impl EtcdView {
    /// Returns a voter that can serve a snapshot, preferably a healthy follower. The member on `excluded` is
    /// chosen only if it is the only voter.
    ///
    /// Healthy members that keep up rank equally, so the plan, the dialog and the run all name the same one.
    pub fn snapshot_source(&self, excluded: Option<&NodeName>) -> Option<&MemberRow> {
        let is_only_voter = self.members.iter().filter(|member| !member.learner).count() == 1;
        let may_serve = |member: &&MemberRow| {
            member.is_responsive()
                && !member.learner
                && !member.status.as_ref().is_some_and(|status| is_corrupt(member.id, &status.errors))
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

/// Returns whether the errors in a member's status report corruption of that member or of all members.
fn is_corrupt(member: u64, errors: &[String]) -> bool {
    let applies = |error: &String| Alarm::parse(error).is_none_or(|alarm| alarm.applies_to(member));
    errors.iter().any(|error| error.contains("CORRUPT") && applies(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corruption_applies_to_the_member_that_the_alarm_names() {
        let errors = ["memberID:1 alarm:CORRUPT".to_owned(), "memberID:2 alarm:NOSPACE".to_owned()];
        assert!(is_corrupt(1, &errors) && !is_corrupt(2, &errors));
        assert!(is_corrupt(2, &["alarm:CORRUPT".to_owned()]));
    }
}
