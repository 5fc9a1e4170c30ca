//! Decides whether a member is down, and whether quorum is lost. Neither follows from a failure to connect.

use super::{EtcdView, MemberHealth, MemberRow};
use crate::base::failure::{Failure, FailureKind, LoginFailure};
use crate::cluster::feed::{Source, TableKind};
use crate::cluster::sighting::{Presence, Sighting};
use crate::cluster::state::ClusterState;

impl MemberRow {
    /// Returns why the last poll got no response.
    pub fn poll_failure(&self) -> Option<&Failure> {
        match &self.health {
            MemberHealth::Silent(failure) | MemberHealth::Stopped(failure) => Some(failure),
            MemberHealth::Healthy | MemberHealth::Unhealthy(_) | MemberHealth::Unstarted => None,
        }
    }

    /// Returns the failure if the poll was turned away before it could reach the member.
    pub fn access_failure(&self) -> Option<&Failure> {
        use FailureKind::{Forbidden, Local, Unauthorized};

        let MemberHealth::Silent(failure) = &self.health else { return None };
        let is_turned_away = matches!(
            failure.no_login,
            Some(LoginFailure::NotAccepted | LoginFailure::Booting | LoginFailure::Refused)
        ) || matches!(failure.kind, Unauthorized | Forbidden | Local);
        is_turned_away.then_some(failure)
    }

    /// Returns what the poll and the API server together show about the member's process.
    pub fn sighting(&self, cluster: &ClusterState) -> Sighting {
        let (presence, source) = match &self.health {
            MemberHealth::Healthy | MemberHealth::Unhealthy(_) => (Presence::Up, Source::Etcd),
            MemberHealth::Unstarted | MemberHealth::Stopped(_) => (Presence::Down, Source::Etcd),
            MemberHealth::Silent(_) if self.is_reported_down(cluster) => (Presence::Down, Source::Api),
            MemberHealth::Silent(failure) if failure.no_login.is_some() => {
                (Presence::Unobservable, Source::Ssh)
            }
            MemberHealth::Silent(_) => (Presence::Unobservable, Source::Etcd),
        };
        Sighting { presence, source, last_up: self.status.as_ref().map(|status| status.at) }
    }

    fn is_reported_down(&self, cluster: &ClusterState) -> bool {
        let Some(node) = self.node.as_ref().and_then(|node| cluster.nodes.get(node)) else { return false };
        if !cluster.was_listed(TableKind::Nodes) {
            return false;
        }
        if !node.is_ready() {
            // etcd outlives its kubelet, so this counts only if the host is silent too.
            return self.access_failure().is_none();
        }

        let mut pods = cluster.pods().on_node(&node.name).iter();
        pods.any(|pod| pod.mirror && !pod.has_ready_condition && pod.key.name.starts_with("etcd-"))
    }
}

impl EtcdView {
    /// The one rule for whether the cluster has quorum.
    pub fn quorum_presence(&self) -> Presence {
        // A member gives up its leader within an election timeout of the loss of quorum.
        if self.voters().any(MemberRow::is_serving) {
            return Presence::Up;
        }
        let Some(quorum) = self.quorum().filter(|_| !self.is_unreachable()) else {
            return Presence::Unobservable;
        };

        // The members that respond may be cut off from a majority that only this machine cannot query.
        let is_locked_out =
            |member: &&MemberRow| member.access_failure().is_some_and(|it| !it.kind.is_transient());
        if self.voters().filter(is_locked_out).count() >= quorum.needed() {
            return Presence::Unobservable;
        }
        Presence::Down
    }

    /// Returns `true` if etcd is known to serve neither reads nor writes.
    pub fn has_lost_quorum(&self) -> bool {
        self.quorum_presence() == Presence::Down
    }

    pub fn unresponsive_members(&self) -> impl Iterator<Item = &MemberRow> {
        self.members.iter().filter(|member| !member.is_responsive())
    }

    /// Returns `true` if the member responds and has no leader. A follower's health port never names its
    /// leader, so a partial view does not show this.
    pub fn shows_no_leader_for(&self, member: &MemberRow) -> bool {
        self.unseen.is_none() && member.is_responsive() && !member.is_serving()
    }

    /// Returns `true` if the member has no leader, while others have one.
    pub fn is_cut_off(&self, member: &MemberRow) -> bool {
        self.shows_no_leader_for(member) && self.quorum_presence() == Presence::Up
    }

    /// Returns `true` if enough voters respond to show a leader.
    pub fn has_responding_majority(&self) -> bool {
        self.count_voters(MemberRow::is_responsive).margin().is_some()
    }

    /// Returns `true` if there is evidence that no leader has a majority.
    pub fn is_leaderless(&self) -> bool {
        let has_witnesses = self.unseen.is_none() && self.has_responding_majority();
        self.has_lost_quorum() || (has_witnesses && self.leader().is_none())
    }
}
