//! Database size rules: when etcd is full, and when defragmenting a member is worthwhile.

use super::{Alarm, AlarmKind, EtcdView, MemberRow, MemberStatus};
use crate::base::ids::NodeName;
use crate::base::offender::{Offender, OffenderKind};
use crate::base::text::format_bytes;
use std::time::Duration;

/// Bytes per second that a defragmentation is assumed to copy on a slow disk.
const SLOW_DISK: u64 = 32 * 1024 * 1024;

impl MemberStatus {
    /// Returns the free disk space in bytes that a defragmentation needs: a copy of the data in use, plus
    /// 10%.
    pub fn defragment_space(&self) -> u64 {
        self.db_in_use.saturating_add(self.db_in_use / 10)
    }

    /// Estimates how long a defragmentation blocks the member on a slow disk.
    pub fn defragment_time(&self) -> Duration {
        Duration::from_secs(self.db_in_use / SLOW_DISK)
    }

    /// Formats the sizes: `20.0 MiB, 13.0 MiB in use, quota 2.0 GiB`.
    pub fn sizes(&self) -> String {
        let quota = self.quota.map_or_else(|| "unknown".to_owned(), format_bytes);
        format!("{}, {} in use, quota {quota}", format_bytes(self.db_size), format_bytes(self.db_in_use))
    }
}

impl MemberRow {
    /// Returns the member's status if it responded to the latest request.
    pub fn current_status(&self) -> Option<&MemberStatus> {
        self.status.as_ref().filter(|_| self.is_responsive())
    }

    /// Whether the database file is known to have reached the member's quota.
    pub fn is_over_quota(&self) -> bool {
        self.current_status().is_some_and(|status| status.quota.is_some_and(|quota| status.db_size >= quota))
    }

    /// Whether the member follows a leader and reports NOSPACE alarms, but no other error.
    pub fn has_only_nospace(&self) -> bool {
        let is_nospace =
            |error: &String| Alarm::parse(error).is_some_and(|alarm| alarm.kind == AlarmKind::NoSpace);
        let errors = self.status.as_ref().map_or(&[][..], |status| &status.errors);
        self.is_serving() && !errors.is_empty() && errors.iter().all(is_nospace)
    }
}

impl EtcdView {
    /// Whether this cluster has a NOSPACE alarm.
    pub fn has_nospace(&self) -> bool {
        self.alarms().iter().any(|alarm| alarm.kind == AlarmKind::NoSpace)
    }

    /// Whether this cluster rejects writes, or will reject the next one because a member is over its quota.
    pub fn is_full(&self) -> bool {
        self.has_nospace() || self.members.iter().any(MemberRow::is_over_quota)
    }

    /// Whether defragmenting `member` would reclaim less than 10% of its file.
    ///
    /// Always false for a member that is, or may be, close to its quota: etcd's figure for the space in use
    /// lags behind a compaction, and even a small gain may get the member below the quota.
    pub fn has_little_to_gain(&self, member: &MemberRow) -> bool {
        member.current_status().is_some_and(|status| {
            let is_near_quota =
                status.quota.map_or(self.has_nospace(), |quota| status.db_size >= quota / 5 * 4);
            !is_near_quota && status.db_size.saturating_sub(status.db_in_use) < status.db_size / 10
        })
    }

    /// Returns the advice for an unhealthy `node` if a NOSPACE alarm may be all that keeps it so.
    ///
    /// A node that has recovered cannot store its new status. A member on the node that is not serving shows
    /// a problem that does not depend on that status, so the usual advice applies.
    pub fn outdated_status_hint(&self, node: &NodeName) -> Option<String> {
        if !self.has_nospace() || self.member_on(node).is_some_and(|member| !member.is_serving()) {
            return None;
        }
        Some(format!(
            "{node} may have recovered, but cannot update its status while etcd is full; first run {}",
            crate::cmd!("pitstop defrag")
        ))
    }

    /// Returns the steps that replace `member` if it is down during a NOSPACE alarm.
    ///
    /// `replace` needs an etcd that accepts writes, and `defrag` needs the size of every member. etcd still
    /// accepts a change of membership, so removing the member first unblocks both.
    pub fn lost_member_hint(&self, member: &MemberRow) -> Option<String> {
        let node = member.node.as_ref().filter(|_| self.has_nospace())?;
        let removal = self.removal_command(member)?;
        Some(format!(
            "if {node} is permanently lost, keep it powered off and run, in this order: {}, {removal}, {}, {}",
            crate::cmd!("pitstop snapshot"),
            crate::cmd!("pitstop defrag"),
            crate::cmd!("pitstop replace {}", node)
        ))
    }

    /// Describes this cluster's NOSPACE alarms as one offender of the given kind.
    pub fn nospace_offender(&self, kind: OffenderKind) -> Option<Offender> {
        let alarms = self.alarms().into_iter().filter(|alarm| alarm.kind == AlarmKind::NoSpace);
        let mut members: Vec<String> =
            alarms.filter_map(|alarm| Some(self.member_name(Some(alarm.member?)))).collect();
        members.sort();
        let on = if members.is_empty() { String::new() } else { format!(" on {}", members.join(", ")) };
        let what = format!("is full and rejects writes (alarm NOSPACE{on})");
        let hint = format!("reclaim space and disarm the alarm: {}", crate::cmd!("pitstop defrag"));
        self.has_nospace().then(|| Offender::new(kind, self.label(), what).hint(hint))
    }
}
