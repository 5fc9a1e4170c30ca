//! Since when each etcd member has been healthy, and whether the others are stable enough for one to go down.
//!
//! A member in a crash loop responds between its crashes, so one healthy sample proves nothing.

use super::{EtcdView, MemberRow};
use crate::base::ids::NodeName;
use crate::base::time::{Stamp, format_duration};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest interval between two samples that still counts as continuous observation.
const MAX_GAP: Duration = Duration::from_secs(30);

/// The start of a member's present period of health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    pub member: u64,
    pub since: Stamp,
    /// Whether `since` is only the start of this process's observation, for lack of other evidence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_presumed: bool,
    /// Whether the stability window has passed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_settled: bool,
}

/// Combines this process's samples with what the cluster has recorded.
#[derive(Debug, Default)]
pub struct HealthySince {
    members: BTreeMap<u64, Track>,
}

#[derive(Debug, Default)]
struct Track {
    /// The first and the last of the healthy samples that have followed each other without a gap.
    observed: Option<(Stamp, Stamp)>,
    has_failed: bool,
    /// The latest return that a sample or the cluster has shown.
    returned: Option<Stamp>,
    /// When `returned` was last known to be the latest.
    confirmed: Option<Stamp>,
}

impl HealthySince {
    pub fn observe(&mut self, view: &EtcdView) {
        for cluster in view.clusters() {
            // If no member can be reached, the fault may be this machine's.
            let shows_failures = cluster.unseen.is_none() && !cluster.is_unreachable();
            for member in &cluster.members {
                let track = self.members.entry(member.id).or_default();
                // A full database is no outage of the member, and must not delay its defragmentation.
                if member.health.is_healthy() || member.has_only_nospace() {
                    track.observe_health(view.at);
                } else {
                    track.observed = None;
                    track.confirmed = None;
                    track.has_failed |= shows_failures
                        && member.access_failure().is_none_or(|failure| failure.kind.is_transient());
                }
            }
        }
    }

    /// Records that, according to the cluster at `now`, the member last returned at `returned`.
    pub fn record_return(&mut self, member: u64, returned: Stamp, now: Stamp) {
        self.members.entry(member).or_default().record_return(returned, now);
    }

    /// Returns an entry for each member that was healthy in the last sample.
    pub fn recoveries(&self) -> Vec<Recovery> {
        let mut recoveries = Vec::new();
        for (&member, track) in &self.members {
            let Some((first, _)) = track.observed else { continue };
            let known = track.returned.filter(|_| track.confirmed.is_some());
            recoveries.push(Recovery {
                member,
                since: known.unwrap_or(first),
                is_presumed: known.is_none(),
                is_settled: false,
            });
        }
        recoveries
    }
}

impl Track {
    fn observe_health(&mut self, at: Stamp) {
        let continued = self.observed.filter(|(_, last)| at.since(*last) <= MAX_GAP);
        if continued.is_none() {
            self.confirmed.take_if(|confirmed| at.since(*confirmed) > MAX_GAP);
        }
        self.observed = Some((continued.map_or(at, |(first, _)| first), at));

        if std::mem::take(&mut self.has_failed) {
            self.record_return(at, at);
        }
    }

    fn record_return(&mut self, returned: Stamp, now: Stamp) {
        // The limit keeps a clock that was set back from blocking maintenance.
        self.returned = self.returned.max(Some(returned)).min(Some(now));
        self.confirmed = Some(now);
    }
}

impl EtcdView {
    /// Marks the members that have been healthy for the whole `window`.
    #[must_use]
    pub fn with_stability_window(mut self, window: Duration) -> Self {
        for recovery in &mut self.recoveries {
            recovery.is_settled = self.at.since(recovery.since) >= window;
        }
        self
    }

    pub fn recovery_of(&self, member: &MemberRow) -> Option<&Recovery> {
        self.recoveries.iter().find(|recovery| recovery.member == member.id)
    }

    /// Returns when `member` came back, if that is known to be within the stability window.
    pub fn recent_return(&self, member: &MemberRow) -> Option<Stamp> {
        let recovery = self.recovery_of(member)?;
        (!recovery.is_settled && !recovery.is_presumed).then_some(recovery.since)
    }

    /// Iterates over the voters of all clusters outside `node`.
    pub fn peers_of<'a>(&'a self, node: &'a NodeName) -> impl Iterator<Item = &'a MemberRow> {
        self.all_members().filter(move |member| !member.learner && member.node.as_ref() != Some(node))
    }

    /// Describes a voter outside `node` that is up, but is not known to have been so for the stability
    /// window.
    pub fn unsettled_peer(&self, node: &NodeName) -> Option<String> {
        self.peers_of(node).find_map(|member| {
            let recovery = self.recovery_of(member).filter(|recovery| !recovery.is_settled)?;
            let state = if recovery.is_presumed { "observed" } else { "back" };
            let duration = format_duration(Duration::from_secs(self.at.since(recovery.since).as_secs()));
            Some(format!("etcd member {} has been {state} for only {duration}", member.label()))
        })
    }

    /// Returns whether a voter outside `node` was seen to be down recently, and is not merely unobserved.
    pub fn has_faulty_peer(&self, node: &NodeName) -> bool {
        self.peers_of(node).any(|member| {
            let is_down = !member.health.is_healthy() && member.access_failure().is_none();
            is_down || self.recent_return(member).is_some()
        })
    }

    /// Describes a voter outside `node` that is unhealthy or unsettled, if there is one.
    pub fn unreliable_peer(&self, node: &NodeName) -> Option<String> {
        match self.peers_of(node).find(|member| !member.health.is_healthy()) {
            Some(member) if member.access_failure().is_some() => {
                Some(format!("etcd member {} cannot be observed", member.label()))
            }
            Some(member) => Some(format!("etcd member {} is unhealthy", member.label())),
            None => self.unsettled_peer(node),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observe(history: &mut HealthySince, seconds: i64) -> (Stamp, bool) {
        history.members.entry(1).or_default().observe_health(Stamp(seconds * 1000));
        let recovery = history.recoveries()[0];
        (recovery.since, recovery.is_presumed)
    }

    #[test]
    fn evidence_covers_only_the_time_that_was_observed_since() {
        let mut history = HealthySince::default();
        assert_eq!(observe(&mut history, 100), (Stamp(100_000), true));

        history.record_return(1, Stamp(5), Stamp(101_000));
        assert_eq!(observe(&mut history, 120), (Stamp(5), false));
        assert_eq!(observe(&mut history, 140), (Stamp(5), false));
        assert_eq!(observe(&mut history, 900), (Stamp(900_000), true), "after a suspension");
    }
}
