//! Decides when a hint may advise removing an etcd member by hand.

use super::{AlarmKind, EtcdView, MemberRow};

impl EtcdView {
    /// Returns the command that removes `member`, unless the member shows a sign of life or etcd must not be
    /// changed.
    pub fn removal_command(&self, member: &MemberRow) -> Option<String> {
        let has_other_alarm = self.alarms().iter().any(|alarm| alarm.kind != AlarmKind::NoSpace);
        // A member that the others follow is alive, even if pitstop cannot reach it.
        let has_other_leader = self.leader().is_some_and(|leader| leader.id != member.id);
        if member.is_responsive() || has_other_alarm || !has_other_leader {
            return None;
        }
        Some(format!("etcdctl member remove {:x}", member.id))
    }
}
