//! The state of the etcd cluster at one point in time: its leader, its members and their log positions.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::progress::{CatchUp, Progress};
use super::space::Space;
use super::{EtcdSpec, MemberFaults};
use crate::Machine;
use pitstop_etcd_api::AlarmType;

/// The initial term. Like the initial index and revision, it resembles a long-running cluster.
const INITIAL_TERM: u64 = 7;
const INITIAL_INDEX: u64 = 2_418_133;
const INITIAL_REVISION: i64 = 2_093_447;
/// How many revisions the last compaction trails the initial revision.
const COMPACTION_LAG: i64 = 1_800;

/// A summary of the cluster's health for the API server and tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Health {
    /// Whether a majority of the voting members is active.
    pub quorum: bool,
    /// Whether there is an active leader with quorum, so that linearizable requests succeed.
    pub serving: bool,
    /// The ID of the member that the others consider the leader, or 0 if there is none.
    pub leader: u64,
    pub term: u64,
}

/// The state of one etcd member.
#[derive(Clone, Debug)]
pub struct MemberState {
    pub id: u64,
    pub node: String,
    pub address: String,
    /// Whether the member was permanently removed. A member on a replacement machine can reuse its slot.
    pub is_removed: bool,
    /// The generation of the machine that holds the member's data. Replacing a machine increments it.
    pub machine_generation: u32,
    /// Whether the machine has been up long enough for the member to run.
    pub powered: bool,
    pub up: bool,
    /// When its process started, unless that was before the simulation.
    pub(super) started: Option<Instant>,
    pub faults: MemberFaults,
    /// The size of the database file in bytes.
    pub db_size: u64,
    /// Whether a failed defragmentation left its temporary file behind.
    pub(super) has_temp_file: bool,
    pub(super) catch_up: Option<CatchUp>,
}

impl MemberState {
    /// Returns `true` unless the member is a learner or has been removed.
    pub fn is_voter(&self) -> bool {
        !self.is_removed && !self.faults.learner
    }

    /// Returns `true` if the member is running and not hung, so it can vote and receive entries.
    pub fn is_active(&self) -> bool {
        self.up && !self.faults.hang
    }
}

/// The state of the whole etcd cluster.
#[derive(Debug)]
pub struct State {
    pub cluster_id: u64,
    pub term: u64,
    /// The index of the member that the others consider the leader. It may have failed without them noticing
    /// yet.
    pub leader: Option<usize>,
    pub members: Vec<MemberState>,
    /// The active alarms, as member ID and `AlarmType`.
    pub alarms: BTreeSet<(u64, i32)>,
    pub(super) space: Space,
    progress: Progress,
    compacted: i64,
}

impl State {
    /// Creates one member per machine with the given faults. Members start out running if their machine is on
    /// and their faults allow it.
    pub fn new(spec: &EtcdSpec, machines: &[(Machine, MemberFaults)]) -> Self {
        let names: Vec<&str> = machines.iter().map(|(machine, _)| machine.name()).collect();
        let cluster_id = derive_id(&format!("cluster/{}", names.join("/")));
        let member = |(machine, faults): &(Machine, MemberFaults)| MemberState {
            id: derive_id(&format!("member/{cluster_id}/{}", machine.name())),
            node: machine.name().to_owned(),
            address: machine.address().to_owned(),
            is_removed: false,
            machine_generation: 1,
            powered: machine.is_on(),
            up: machine.is_on() && !faults.stopped && !faults.unstarted,
            started: None,
            faults: faults.clone(),
            db_size: (spec.size_kib * 1024).next_multiple_of(4096).max(4 * 4096),
            has_temp_file: false,
            catch_up: None,
        };

        let mut state = Self {
            cluster_id,
            term: INITIAL_TERM,
            leader: None,
            members: machines.iter().map(member).collect(),
            alarms: BTreeSet::new(),
            space: Space::new(spec),
            progress: Progress::new(INITIAL_INDEX, INITIAL_REVISION, spec.writes_per_second),
            compacted: INITIAL_REVISION - COMPACTION_LAG,
        };
        (0..machines.len()).for_each(|index| state.sync_alarms(index));

        let preferred = state.members.iter().position(|member| member.node == spec.leader);
        if state.has_quorum() {
            state.leader = preferred.filter(|index| state.can_lead(*index)).or_else(|| state.candidate());
        }
        state.sync_progress();
        state
    }

    /// Returns the index of the member on `node`.
    pub fn position(&self, node: &str) -> Option<usize> {
        self.members.iter().position(|member| member.node == node && !member.is_removed)
    }

    /// Iterates over the members that have not been removed.
    pub fn current_members(&self) -> impl Iterator<Item = &MemberState> {
        self.members.iter().filter(|member| !member.is_removed)
    }

    /// Returns the member on `node`.
    pub fn member_on(&self, node: &str) -> Option<&MemberState> {
        self.current_members().find(|member| member.node == node)
    }

    /// Raises or clears a member's alarms to match its faults.
    pub fn sync_alarms(&mut self, index: usize) {
        let MemberState { id, faults, .. } = &self.members[index];
        for (is_raised, alarm) in [(faults.nospace, AlarmType::Nospace), (faults.corrupt, AlarmType::Corrupt)]
        {
            let alarm = (*id, alarm.into());
            if is_raised {
                self.alarms.insert(alarm);
            } else {
                self.alarms.remove(&alarm);
            }
        }
    }

    /// Returns `true` if a majority of the voting members is active. Unstarted members count as voters.
    pub fn has_quorum(&self) -> bool {
        let voters = self.members.iter().filter(|member| member.is_voter());
        2 * voters.clone().filter(|member| member.is_active()).count() > voters.count()
    }

    /// Returns `true` if there is an active leader with quorum.
    pub fn is_serving(&self) -> bool {
        self.has_quorum() && self.leader.is_some_and(|index| self.can_lead(index))
    }

    /// Returns a summary of the cluster's health.
    pub fn health(&self) -> Health {
        Health {
            quorum: self.has_quorum(),
            serving: self.is_serving(),
            leader: self.leader.map_or(0, |index| self.members[index].id),
            term: self.term,
        }
    }

    /// Returns `true` if the member is an active voter.
    pub fn can_lead(&self, index: usize) -> bool {
        self.members.get(index).is_some_and(|member| member.is_voter() && member.is_active())
    }

    /// Returns the most up-to-date active voter other than the current leader.
    pub fn candidate(&self) -> Option<usize> {
        (0..self.members.len())
            .filter(|index| Some(*index) != self.leader && self.can_lead(*index))
            .min_by_key(|index| (self.members[*index].faults.lag, *index))
    }

    /// Makes `leader` the leader in a new term.
    pub fn elect(&mut self, leader: usize) {
        self.leader = Some(leader);
        self.term += 1;
        self.progress.append();
        self.sync_progress();
    }

    /// Resumes or pauses the log after a change of members or leader.
    pub fn sync_progress(&mut self) {
        let serving = self.is_serving();
        self.progress.set_running(serving, Instant::now());
        self.enforce_quota();
    }

    /// Starts or stops a member's process. A restarted member needs `catch_up_time` to catch up.
    pub fn set_running(&mut self, index: usize, up: bool, catch_up_time: std::time::Duration) {
        let now = Instant::now();
        let applied = self.applied(index, now);
        if let Some(member) = self.members.get_mut(index)
            && member.up != up
        {
            member.up = up;
            member.started = Some(now);
            // `from` is the applied index when the member stopped, and it does not advance while the member
            // is down.
            member.catch_up = Some(match member.catch_up {
                Some(catch_up) if up => CatchUp { since: now, duration: catch_up_time, ..catch_up },
                _ => CatchUp { since: now, from: applied, duration: catch_up_time },
            });
        }
        self.sync_progress();
    }

    /// Returns the last index that the cluster has committed.
    pub fn committed(&self, now: Instant) -> u64 {
        self.progress.index(now)
    }

    /// Returns the commit index as seen by one member.
    pub fn member_committed(&self, index: usize, now: Instant) -> u64 {
        self.applied(index, now) + self.members[index].faults.lag
    }

    /// Returns the last index that a member has applied.
    pub fn applied(&self, index: usize, now: Instant) -> u64 {
        let member = &self.members[index];
        let committed = self.committed(now);
        let reached = match member.catch_up {
            Some(catch_up) if member.up => catch_up.applied(committed, now),
            Some(catch_up) => catch_up.from,
            None => committed,
        };
        reached.saturating_sub(member.faults.lag)
    }

    /// Returns the keyspace revision of a member.
    pub fn revision(&self, index: usize, now: Instant) -> i64 {
        self.progress.revision_at(self.applied(index, now))
    }

    /// Returns the revision of the last compaction.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Discards history up to `revision`.
    pub fn compact(&mut self, revision: i64) {
        self.compacted = revision;
        self.space.history = 0;
        self.append();
    }

    /// Appends a Raft entry that changes no key.
    pub fn append(&mut self) {
        self.progress.append();
    }

    /// Returns a 32-bit hash of a member's keyspace at `revision`. It is the same on all members that have
    /// not diverged.
    pub fn hash(&self, index: usize, revision: i64) -> u32 {
        let salt = if self.members[index].faults.diverged { self.members[index].id } else { 0 };
        let hash = derive_id(&format!("hash/{}/{revision}/{salt}", self.cluster_id));
        u32::try_from(hash >> 32).unwrap_or_default()
    }
}

/// Derives a deterministic, nonzero ID from `seed`.
pub(super) fn derive_id(seed: &str) -> u64 {
    let digest = Sha256::digest(seed);
    let bytes = digest.iter().take(8);
    bytes.fold(0_u64, |value, byte| (value << 8) | u64::from(*byte)).max(1)
}
