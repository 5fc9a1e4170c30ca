//! Membership changes in the simulated etcd: removing a member under etcd's rules, and adding its
//! replacement.
//!
//! Sources: etcd `server/etcdserver/server.go` (`mayRemoveMember`, with the default strict check) and
//! `api/membership/cluster.go` (`IsReadyToRemoveVotingMember`).

use tokio::time::Instant;
use tonic::Status;

use super::progress::{CATCH_UP_DURATION, CatchUp};
use super::state::{State, derive_id};
use super::{Ensemble, MemberFaults};

/// The most entries that a new member lags after receiving the leader's last snapshot (`--snapshot-count`).
const SNAPSHOT_COUNT: u64 = 10_000;

impl Ensemble {
    /// Permanently removes the member with this ID and stops its process.
    ///
    /// # Errors
    /// Returns etcd's status code and message if the ID is unknown, too few members would remain, or there is
    /// no quorum.
    pub async fn remove(&self, member: u64) -> Result<(), Status> {
        self.lock().check_removal(member)?;
        self.require_consensus().await?;
        let is_removed = self.update(|state| state.remove(member));
        is_removed.then_some(()).ok_or_else(|| Status::not_found("etcdserver: member not found"))
    }
}

impl State {
    /// Runs etcd's safety checks for removing a member. An unknown ID passes here and is rejected after
    /// consensus.
    fn check_removal(&self, member: u64) -> Result<(), Status> {
        let voters = || self.members.iter().filter(|candidate| candidate.is_voter());
        let Some(target) = voters().find(|candidate| candidate.id == member) else { return Ok(()) };
        let remaining = voters().filter(|candidate| candidate.id != member);
        let started = remaining.clone().filter(|candidate| !candidate.faults.unstarted).count();
        if started < remaining.count() / 2 + 1 {
            return Err(Status::failed_precondition(
                "etcdserver: re-configuration failed due to not enough started members",
            ));
        }

        // Removing an inactive member does not reduce the active quorum.
        let count = voters().count();
        let active = voters().filter(|candidate| candidate.is_active()).count();
        if target.is_active() && active - 1 < 1 + (count - 1) / 2 {
            return Err(Status::unavailable("etcdserver: unhealthy cluster"));
        }
        Ok(())
    }

    /// Permanently removes a member. Returns `false` if the ID is unknown.
    fn remove(&mut self, member: u64) -> bool {
        let position =
            self.members.iter().position(|candidate| candidate.id == member && !candidate.is_removed);
        let Some(index) = position else { return false };
        self.append();
        self.set_running(index, false, CATCH_UP_DURATION);
        self.members[index].is_removed = true;
        true
    }

    /// Fills the slot of a removed member with an unstarted learner that has a new ID and no data.
    pub fn add_learner(&mut self, index: usize, generation: u32) {
        let now = Instant::now();
        let from = self.committed(now).saturating_sub(SNAPSHOT_COUNT);
        self.append();
        let member = &mut self.members[index];
        member.id = derive_id(&format!("member/{}/{generation}", member.id));
        member.is_removed = false;
        member.machine_generation = generation;
        member.faults = MemberFaults { learner: true, unstarted: true, ..MemberFaults::default() };
        member.catch_up = Some(CatchUp { since: now, from, duration: CATCH_UP_DURATION });
    }
}
