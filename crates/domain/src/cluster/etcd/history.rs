//! The console's chart of each etcd member's outages and elections. [`super::peers`] decides who is stable.

use super::{EtcdView, MemberRow};
use crate::base::time::Stamp;
use crate::cluster::feed::DELAYED_AFTER;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How far back the history reaches.
pub const WINDOW: Duration = Duration::from_mins(5);

/// A member's state, ordered by which one to show if a period had several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthMark {
    Healthy,
    Unknown,
    Elected,
    /// The member ran, but its cluster had no quorum.
    NoQuorum,
    /// The member was down because its node was being serviced.
    Serviced,
    Down,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberHistory {
    /// When each state began, oldest first. The first can be older than the window.
    states: Vec<(Stamp, HealthMark)>,
    /// When the member became the leader.
    pub elections: Vec<Stamp>,
    is_leader: Option<bool>,
}

impl MemberHistory {
    fn enter(&mut self, at: Stamp, mark: HealthMark) {
        if self.states.last().is_none_or(|(_, last)| *last != mark) {
            self.states.push((at, mark));
        }
        while self.states.get(1).is_some_and(|(since, _)| at.since(*since) > WINDOW) {
            self.states.remove(0);
        }
        self.elections.retain(|election| at.since(*election) <= WINDOW);
    }

    /// Returns the kind of the member's last outage within the window.
    pub fn last_outage(&self) -> Option<HealthMark> {
        self.states.iter().map(|(_, mark)| *mark).rfind(|mark| *mark >= HealthMark::Serviced)
    }

    /// Divides the window into `count` periods, and returns the worst state in each, or `None` before the
    /// first sample.
    pub fn strip(&self, now: Stamp, count: u32) -> Vec<Option<HealthMark>> {
        let step = WINDOW / count;
        let period = |index: u32| {
            let ages = step * index..step * (index + 1);
            let at_start = self.states.iter().rfind(|(since, _)| now.since(*since) >= ages.end);
            let within = self.states.iter().filter(|(since, _)| ages.contains(&now.since(*since)));
            let elected = self
                .elections
                .iter()
                .filter(|at| ages.contains(&now.since(**at)))
                .map(|_| HealthMark::Elected);
            within.chain(at_start).map(|(_, mark)| *mark).chain(elected).max()
        };
        (0..count).rev().map(period).collect()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdHistory {
    /// By the member's ID in hexadecimal, because JSON has only text keys.
    members: BTreeMap<String, MemberHistory>,
    last_sample: Option<Stamp>,
    /// The elections that replaced a leader which was under maintenance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    planned_elections: Vec<Stamp>,
}

impl EtcdHistory {
    pub fn of(&self, member: &MemberRow) -> Option<&MemberHistory> {
        self.members.get(&format!("{:x}", member.id))
    }

    /// Returns the number of leader changes within the window.
    pub fn election_count(&self) -> usize {
        self.members.values().map(|member| member.elections.len()).sum()
    }

    /// Like [`Self::election_count`], without the elections that maintenance has caused.
    pub fn unplanned_election_count(&self) -> usize {
        self.election_count().saturating_sub(self.planned_elections.len())
    }

    /// Notes which elections in `view` are planned. Call it before [`Self::record`].
    pub fn record_handovers(&mut self, view: &EtcdView, is_under_maintenance: impl Fn(&MemberRow) -> bool) {
        self.planned_elections.retain(|election| view.at.since(*election) <= WINDOW);
        for cluster in view.clusters() {
            let Some(leader) = cluster.leader() else { continue };
            let has_stepped_down = |member: &&MemberRow| {
                member.id != leader.id && self.of(member).is_some_and(|it| it.is_leader == Some(true))
            };
            if cluster.members.iter().find(has_stepped_down).is_some_and(&is_under_maintenance) {
                self.planned_elections.push(view.at);
            }
        }
    }

    pub fn record(&mut self, view: &EtcdView, is_serviced: impl Fn(&MemberRow) -> bool) {
        // A suspended process has seen nothing since its previous sample.
        let gap = self.last_sample.replace(view.at).filter(|last| view.at.since(*last) > DELAYED_AFTER);
        let mut earlier = std::mem::take(&mut self.members);
        for cluster in view.clusters() {
            for member in &cluster.members {
                let key = format!("{:x}", member.id);
                let mut history = earlier.remove(&key).unwrap_or_default();
                if let Some(since) = gap {
                    history.enter(since, HealthMark::Unknown);
                }

                let mark = if member.health.is_healthy() {
                    HealthMark::Healthy
                } else if is_serviced(member) {
                    HealthMark::Serviced
                } else if cluster.is_unreachable() || member.access_failure().is_some() {
                    HealthMark::Unknown
                } else if cluster.shows_no_leader_for(member) && cluster.has_lost_quorum() {
                    HealthMark::NoQuorum
                } else {
                    HealthMark::Down
                };

                history.enter(view.at, mark);
                if let Some(leader) = cluster.leader() {
                    let is_leader = leader.id == member.id;
                    if history.is_leader.replace(is_leader) == Some(false) && is_leader {
                        history.elections.push(view.at);
                    }
                }
                self.members.insert(key, history);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use HealthMark::{Down, Elected, Healthy};

    #[test]
    fn a_short_outage_shows_until_it_leaves_the_window() {
        let mut history = MemberHistory { elections: vec![Stamp(290_000)], ..MemberHistory::default() };
        for (at, mark) in [(70_000, Healthy), (130_000, Down), (132_000, Healthy)] {
            history.enter(Stamp(at), mark);
        }
        assert_eq!(
            history.strip(Stamp(300_000), 5),
            [None, Some(Healthy), Some(Down), Some(Healthy), Some(Elected)]
        );
        assert_eq!(history.last_outage(), Some(Down));
        history.enter(Stamp(600_000), Healthy);
        assert_eq!(history.last_outage(), None);
    }
}
