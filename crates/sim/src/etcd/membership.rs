//! Membership changes in the simulated etcd: removing a member under etcd's rules, and adding its replacement.
//!
//! Sources: etcd `server/etcdserver/server.go` (`mayRemoveMember`, with the default strict check) and
//! `api/membership/cluster.go` (`IsReadyToRemoveVotingMember`).

use tokio::time::Instant;
use tonic::Status;

use super::progress::{CATCH_UP, CatchUp};
use super::state::{State, id};
use super::{Ensemble, MemberFaults};

/// The most entries that a new member lags after receiving the leader's last snapshot (`--snapshot-count`).
const SINCE_SNAPSHOT: u64 = 10_000;

impl Ensemble {
    /// Permanently removes the member with this ID and stops its process.
    ///
    /// # Errors
    /// Returns etcd's status code and message if the ID is unknown, too few members would remain, or there is no
    /// quorum.
    pub async fn remove(&self, member: u64) -> Result<(), Status> {
        self.lock().may_remove(member)?;
        self.agree().await?;
        let is_removed = self.update(|state| state.remove(member));
        is_removed.then_some(()).ok_or_else(|| Status::not_found("etcdserver: member not found"))
    }
}

impl State {
    /// Runs etcd's safety checks for removing a member. An unknown ID passes here and is rejected after consensus.
    fn may_remove(&self, member: u64) -> Result<(), Status> {
        let voters = || self.members.iter().filter(|known| known.is_voter());
        let Some(target) = voters().find(|known| known.id == member) else { return Ok(()) };
        let left = voters().filter(|known| known.id != member);
        let started = left.clone().filter(|known| !known.faults.unstarted).count();
        if started < left.count() / 2 + 1 {
            return Err(Status::failed_precondition(
                "etcdserver: re-configuration failed due to not enough started members",
            ));
        }
        // Removing an inactive member does not reduce the active quorum.
        let (count, active) = (voters().count(), voters().filter(|known| known.takes_part()).count());
        if target.takes_part() && active - 1 < 1 + (count - 1) / 2 {
            return Err(Status::unavailable("etcdserver: unhealthy cluster"));
        }
        Ok(())
    }

    /// Permanently removes a member. Returns `false` if the ID is unknown.
    fn remove(&mut self, member: u64) -> bool {
        let place = self.members.iter().position(|known| known.id == member && !known.is_removed);
        let Some(index) = place else { return false };
        self.append();
        self.set_up(index, false, CATCH_UP);
        self.members[index].is_removed = true;
        true
    }

    /// Fills the slot of a removed member with an unstarted learner that has a new ID and no data.
    pub fn admit(&mut self, index: usize, computer: u32) {
        let now = Instant::now();
        let from = self.committed(now).saturating_sub(SINCE_SNAPSHOT);
        self.append();
        let member = &mut self.members[index];
        member.id = id(&format!("member/{}/{computer}", member.id));
        (member.is_removed, member.computer) = (false, computer);
        member.faults = MemberFaults { learner: true, unstarted: true, ..MemberFaults::default() };
        member.catch_up = Some(CatchUp { since: now, from, takes: CATCH_UP });
    }
}
