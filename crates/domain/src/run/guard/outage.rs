//! Planned outages, in which a reboot costs a fully healthy etcd cluster its quorum, or the nodes their API
//! address.
//!
//! The former is unavoidable with one control-plane node or two etcd members. Losing quorum because a member
//! is unhealthy is always denied.

use super::{GuardInput, Request};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::cluster::etcd::{EtcdView, Quorum};
use crate::cluster::state::ClusterState;

/// The command-line flag that accepts a planned outage.
pub const ACCEPT_OUTAGE_FLAG: &str = "--accept-outage";

/// The user-facing description of what an outage means.
pub const OUTAGE_IMPACT: &str =
    "the API server is down and nothing can be scheduled, recovered or changed; existing pods keep running";

/// Returns `true` if all voters are healthy but there are too few to lose one.
pub fn is_outage_unavoidable(quorum: Quorum) -> bool {
    quorum.voters > 0 && quorum.voters < 3 && quorum.healthy == quorum.voters
}

/// Returns `true` if rebooting `node` is a planned outage. Without a known etcd, as with SQLite, that applies
/// to the only control-plane node. If etcd's members are unknown, as they are until a run has started a host
/// pod, each control-plane node is assumed to have one.
pub fn causes_outage(node: &NodeName, cluster: &ClusterState) -> bool {
    is_api_endpoint(node, cluster) || has_no_spare_member(node, cluster)
}

/// Returns `true` if the outage is due to a control plane of fewer than three members, so that nothing can avoid
/// it.
pub fn has_no_spare_member(node: &NodeName, cluster: &ClusterState) -> bool {
    let is_one_of_at_most = |limit: usize| {
        cluster.control_planes().any(|row| row.name == *node) && cluster.control_planes().count() <= limit
    };
    let Some(etcd) = &cluster.etcd else { return is_one_of_at_most(1) };
    if etcd.quorum().is_none() {
        return is_one_of_at_most(2);
    }
    let has_voter = |etcd: &&EtcdView| etcd.member_on(node).is_some_and(|member| !member.learner);
    etcd.clusters().filter(has_voter).any(|etcd| etcd.quorum().is_some_and(is_outage_unavoidable))
}

/// Returns whether kubeadm's `controlPlaneEndpoint` is this node itself, instead of a load balancer or a
/// virtual address.
fn is_api_endpoint(node: &NodeName, cluster: &ClusterState) -> bool {
    let Some(row) = cluster.nodes.get(node) else { return false };
    let is_own = |host: &String| {
        cluster.node_of_host(host).is_some_and(|named| named.name == *node)
            || row.address.as_ref() == Some(host)
            || row.addresses.contains(host)
    };
    !cluster.control_plane_endpoint.is_empty() && cluster.control_plane_endpoint.iter().all(is_own)
}

/// Denies rebooting the node through which the other nodes reach the API.
pub(crate) fn deny_api_endpoint(
    node: &NodeName,
    input: GuardInput<'_>,
    purpose: super::PermitPurpose,
) -> Result<(), Failure> {
    if !input.cluster.is_some_and(|cluster| is_api_endpoint(node, cluster)) {
        return Ok(());
    }
    let message = format!("rebooting {node} is denied: it is the cluster's controlPlaneEndpoint");
    let way_out = match purpose {
        super::PermitPurpose::Begin => format!("Use {ACCEPT_OUTAGE_FLAG} to proceed"),
        _ => format!("To proceed, abort this run and start it again with {ACCEPT_OUTAGE_FLAG}"),
    };
    let hint = format!("until {node} is back, the workers cannot reach the API server. {way_out}");
    Err(Failure::new(FailureKind::Denied, message).with_hint(hint))
}

impl Request {
    /// Returns `true` if the request accepts an outage and would cause one.
    pub(super) fn accepts_outage(&self, input: GuardInput<'_>) -> bool {
        let is_affected = |node: &NodeName| input.cluster.is_some_and(|cluster| causes_outage(node, cluster));
        self.outage && self.kind.rules().reboots && self.nodes.iter().any(is_affected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::etcd::{MemberHealth, MemberRow};
    use crate::cluster::node::{NodeRow, sample};
    use crate::run::config::Policy;
    use crate::run::guard::{
        ConfirmLevel, Confirmation, PermitPurpose, grant, required_level, required_level_for,
    };
    use crate::run::kinds::Kind;

    /// Builds a cluster with one etcd member per element, healthy if the element is `true`.
    fn cluster(members: &[bool]) -> ClusterState {
        let member = |(index, is_healthy): (usize, &bool)| MemberRow {
            id: index as u64 + 1,
            name: format!("cp-{}", index + 1),
            node: Some(format!("cp-{}", index + 1).as_str().into()),
            learner: false,
            health: if *is_healthy { MemberHealth::Healthy } else { MemberHealth::Unstarted },
            status: None,
            lag: None,
            peer_urls: Vec::new(),
        };

        let members = members.iter().enumerate().map(member).collect();
        let mut cluster = ClusterState::default();
        cluster.etcd = Some(EtcdView { members, ..EtcdView::default() });
        cluster
    }

    fn reboot_level(members: &[bool], outage: bool) -> Result<ConfirmLevel, String> {
        let [reboot, roll] = [Kind::Reboot, Kind::Roll].map(|kind| level_for_kind(kind, members, outage));
        assert_eq!(reboot, roll, "a roll reboots too");
        reboot
    }

    fn level_for_kind(kind: Kind, members: &[bool], outage: bool) -> Result<ConfirmLevel, String> {
        let cluster = cluster(members);
        let request = Request { outage, ..Request::new(kind, vec!["cp-1".into()]) };
        let policy = Policy { context: "home".into(), ..Policy::default() };
        let input = GuardInput::from_cluster(&cluster);
        required_level(&policy, &request, input).map_err(|failure| failure.to_line())
    }

    #[test]
    fn allows_planned_outage_only_if_all_members_are_healthy() {
        for small in [&[true][..], &[true, true]] {
            assert!(
                reboot_level(small, false).is_err_and(|message| message.contains(ACCEPT_OUTAGE_FLAG)
                    && message.contains("the API server is down"))
            );
            assert_eq!(reboot_level(small, true), Ok(ConfirmLevel::TypeContext("home".into())));
        }

        for broken in [&[true, false][..], &[true, true, false], &[true, false, true, false]] {
            assert!(
                reboot_level(broken, true).is_err_and(|message| !message.contains(ACCEPT_OUTAGE_FLAG)),
                "{broken:?}"
            );
        }

        assert_eq!(
            reboot_level(&[true; 3], true),
            Ok(ConfirmLevel::TypeName("cp-1".into())),
            "there is no outage"
        );
    }

    #[test]
    fn resume_gets_the_checks_of_a_new_run_until_its_request_is_sent() {
        let node =
            |name: &str| NodeRow { name: name.into(), roles: vec!["control-plane".into()], ..sample() };
        let mut plain = ClusterState::from_nodes(["cp-1", "cp-2", "cp-3"].map(node));
        plain.etcd = cluster(&[true; 3]).etcd;
        let mut endpoint = plain.clone();
        endpoint.control_plane_endpoint = vec!["cp-1".to_owned()];
        let reboot = Request::new(Kind::Reboot, vec!["cp-1".into()]);
        let mut undrained = reboot.clone();
        undrained.drain.skip = true;

        for (cluster, request, is_safe) in
            [(&plain, &reboot, true), (&endpoint, &reboot, false), (&plain, &undrained, false)]
        {
            let is_allowed = |request_sent| {
                let purpose = PermitPurpose::Resume { request_sent };
                required_level_for(purpose, &Policy::default(), request, GuardInput::from_cluster(cluster))
                    .is_ok()
            };
            assert_eq!([false, true].map(is_allowed), [is_safe, true], "{request:?}");
        }
    }

    #[test]
    fn protected_context_requires_context_flag_for_outage() {
        let cluster = cluster(&[true]);
        let request = Request { outage: true, ..Request::new(Kind::Reboot, vec!["cp-1".into()]) };
        let is_granted = |protected: Vec<String>| {
            let policy = Policy { context: "home".into(), protected, ..Policy::default() };
            let input = GuardInput::from_cluster(&cluster);
            grant(&policy, &request, input, Confirmation::Flag { context: None }).is_ok()
        };
        assert!(is_granted(Vec::new()) && !is_granted(vec!["h*".into()]));
    }
}
