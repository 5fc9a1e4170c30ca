//! Planned outages, in which a reboot costs a fully healthy etcd cluster its quorum.
//!
//! This is unavoidable with one control-plane node or two etcd members. Losing quorum because a member is unhealthy is
//! always denied.

use super::{GuardInput, Request};
use crate::cluster::ClusterState;
use crate::etcd::{EtcdView, Quorum};
use crate::ids::NodeName;

/// The command-line flag that accepts a planned outage.
pub const ACCEPT: &str = "--accept-outage";

/// The user-facing description of what an outage means.
pub const AWAY: &str =
    "the API server is down, so that nothing is scheduled, healed or changed; running pods continue";

/// Returns `true` if all voters are healthy but there are too few to lose one.
pub fn is_planned(quorum: Quorum) -> bool {
    quorum.voters > 0 && quorum.voters < 3 && quorum.healthy == quorum.voters
}

/// Returns `true` if rebooting `node` is a planned outage. Without a known etcd, as with SQLite, that applies to the
/// only control-plane node.
pub fn is_outage(node: &NodeName, cluster: &ClusterState) -> bool {
    let Some(etcd) = &cluster.etcd else {
        let mut masters = cluster.control_planes();
        return masters.next().is_some_and(|row| row.name == *node) && masters.next().is_none();
    };
    let hosts = |etcd: &&EtcdView| etcd.on_node(node).is_some_and(|member| !member.learner);
    etcd.clusters().filter(hosts).any(|etcd| etcd.quorum().is_some_and(is_planned))
}

impl Request {
    /// Returns `true` if the request accepts an outage and would cause one.
    pub(super) fn accepts_outage(&self, world: GuardInput<'_>) -> bool {
        let is_one = |node: &NodeName| world.cluster.is_some_and(|cluster| is_outage(node, cluster));
        self.outage && self.kind.rules().reboots && self.nodes.iter().any(is_one)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Policy;
    use crate::etcd::{MemberHealth, MemberRow};
    use crate::guard::{ConfirmLevel, Confirmation, demand, grant};
    use crate::kinds::Kind;

    /// Builds a cluster with one etcd member per element, healthy if the element is `true`.
    fn cluster(members: &[bool]) -> ClusterState {
        let member = |(at, is_well): (usize, &bool)| MemberRow {
            id: at as u64 + 1,
            name: format!("cp-{}", at + 1),
            node: Some(format!("cp-{}", at + 1).as_str().into()),
            learner: false,
            health: if *is_well { MemberHealth::Healthy } else { MemberHealth::Unstarted },
            status: None,
            lag: None,
            peer_urls: Vec::new(),
        };
        let members = members.iter().enumerate().map(member).collect();
        let mut cluster = ClusterState::default();
        cluster.etcd = Some(EtcdView { members, ..EtcdView::default() });
        cluster
    }

    fn ask(members: &[bool], outage: bool) -> Result<ConfirmLevel, String> {
        let [reboot, roll] = [Kind::Reboot, Kind::Roll].map(|kind| asked(kind, members, outage));
        assert_eq!(reboot, roll, "a roll reboots too");
        reboot
    }

    fn asked(kind: Kind, members: &[bool], outage: bool) -> Result<ConfirmLevel, String> {
        let cluster = cluster(members);
        let request = Request { outage, ..Request::new(kind, vec!["cp-1".into()]) };
        let policy = Policy { context: "home".into(), ..Policy::default() };
        let world = GuardInput::of(&cluster);
        demand(&policy, &request, world).map_err(|report| report.line())
    }

    #[test]
    fn a_small_cluster_goes_through_a_planned_outage_and_no_accident() {
        for small in [&[true][..], &[true, true]] {
            assert!(
                ask(small, false)
                    .is_err_and(|why| why.contains(ACCEPT) && why.contains("the API server is down"))
            );
            assert_eq!(ask(small, true), Ok(ConfirmLevel::TypeContext("home".into())));
        }
        for broken in [&[true, false][..], &[true, true, false], &[true, false, true, false]] {
            assert!(ask(broken, true).is_err_and(|why| !why.contains(ACCEPT)), "{broken:?}");
        }
        assert_eq!(ask(&[true; 3], true), Ok(ConfirmLevel::TypeName("cp-1".into())), "there is no outage");
    }

    #[test]
    fn the_flag_is_its_own_word_and_a_protected_context_wants_its_name_too() {
        let cluster = cluster(&[true]);
        let request = Request { outage: true, ..Request::new(Kind::Reboot, vec!["cp-1".into()]) };
        let given = |protected: Vec<String>| {
            let policy = Policy { context: "home".into(), protected, ..Policy::default() };
            let world = GuardInput::of(&cluster);
            grant(&policy, &request, world, Confirmation::Flag { context: None }).is_ok()
        };
        assert!(given(Vec::new()) && !given(vec!["h*".into()]));
    }
}
