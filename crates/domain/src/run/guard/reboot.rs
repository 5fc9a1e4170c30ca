//! Denies a reboot that would break quorum, or while an etcd alarm is active or another control-plane node is
//! down.

use super::{ACCEPT_OUTAGE_FLAG, GuardInput, OUTAGE_IMPACT, is_outage_unavoidable};
use crate::base::answer::Answer;
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::base::text::pluralize;
use crate::cluster::etcd::{EtcdView, MemberRow, RESTORE_HINT};

/// Denies a reboot that would break quorum, or one during an alarm or while another control-plane node is
/// down.
///
/// With `outage`, the user accepts a planned control-plane outage, but not a quorum loss due to unhealthy
/// members. Only known state is considered. Unknown state is left to the run's checks, which treat it as not
/// passed.
pub(crate) fn deny_unsafe_reboot(
    node: &NodeName,
    input: GuardInput<'_>,
    outage: bool,
) -> Result<(), Failure> {
    deny_during_alarm(node, input)?;
    let is_accepted = |cluster: &&EtcdView| outage && cluster.quorum().is_some_and(is_outage_unavoidable);
    let clusters = input.etcd().into_iter().flat_map(EtcdView::clusters);
    clusters
        .filter(|cluster| !is_accepted(cluster))
        .try_for_each(|cluster| deny_quorum_loss(node, cluster))?;
    if !outage {
        deny_only_control_plane(node, input)?;
    }
    deny_if_other_control_plane_down("rebooting", node, input)
}

/// Denies rebooting the only control-plane node if there is no etcd, or while its members are unknown, as
/// they are without a host pod.
fn deny_only_control_plane(node: &NodeName, input: GuardInput<'_>) -> Result<(), Failure> {
    let is_unknown = input.etcd().is_none_or(|etcd| etcd.quorum().is_none());
    if !is_unknown {
        return Ok(());
    }
    let Some(cluster) = input.listed_cluster() else { return Ok(()) };
    if !cluster.control_planes().map(|row| &row.name).eq([node]) {
        return Ok(());
    }
    Err(Failure::new(
        FailureKind::Denied,
        format!("rebooting {node} is denied: it is the only control-plane node"),
    )
    .with_hint(format!("until {node} is back, {OUTAGE_IMPACT}. Use {ACCEPT_OUTAGE_FLAG} to proceed")))
}

/// Denies `action` on a possible control-plane node while another control-plane node is not Ready.
pub(crate) fn deny_if_other_control_plane_down(
    action: &str,
    node: &NodeName,
    input: GuardInput<'_>,
) -> Result<(), Failure> {
    let Some(cluster) = input.listed_cluster() else { return Ok(()) };
    if cluster.runs_control_plane(node) == Answer::No {
        return Ok(());
    }
    match cluster.unready_control_plane(node) {
        None => Ok(()),
        Some(down) => Err(Failure::new(
            FailureKind::Denied,
            format!("{action} {node} is denied: control-plane node {} is not Ready", down.name),
        )
        .with_hint(recovery_hint(&down.name, input))),
    }
}

/// Returns a hint on how to recover or replace a node that is down.
pub(super) fn recovery_hint(node: &NodeName, input: GuardInput<'_>) -> String {
    if let Some(hint) = input.etcd().and_then(|etcd| etcd.outdated_status_hint(node)) {
        return hint;
    }
    format!(
        "recover {node} first; {} looks for the cause. Only if it is permanently lost, run {}",
        crate::cmd!("pitstop check"),
        crate::cmd!("pitstop replace {}", node)
    )
}

/// Denies rebooting any control-plane or etcd node during an alarm, since an alarm on one member affects the
/// whole cluster.
fn deny_during_alarm(node: &NodeName, input: GuardInput<'_>) -> Result<(), Failure> {
    let (Some(etcd), Some(cluster)) = (input.etcd(), input.cluster) else { return Ok(()) };
    let alarmed = |members| Some((members, EtcdView::alarms(members).into_iter().next()?));
    let Some((members, alarm)) = etcd.clusters().find_map(alarmed) else { return Ok(()) };
    // A worker cannot even be cordoned while etcd rejects writes.
    if !cluster.hosts_control_plane_or_etcd(node) && !etcd.has_nospace() {
        return Ok(());
    }
    let label = members.label();
    let description = alarm.describe(&members.member_name(alarm.member));
    Err(Failure::new(
        FailureKind::Denied,
        format!("rebooting {node} is denied: {label} reports {description}"),
    ))
}

/// Denies the reboot unless the other healthy voters make up ⌊N/2⌋+1 of all N voters. A reboot does not
/// reduce N.
fn deny_quorum_loss(node: &NodeName, etcd: &EtcdView) -> Result<(), Failure> {
    let (Some(member), Some(quorum)) = (etcd.member_on(node), etcd.quorum()) else { return Ok(()) };
    if quorum.can_lose(member) {
        return Ok(());
    }
    let unobserved: Vec<&MemberRow> =
        etcd.members.iter().filter(|row| row.id != member.id && row.access_failure().is_some()).collect();
    if let Some(first) = unobserved.first() {
        let names = crate::base::text::join(unobserved.iter().map(|row| row.label()), " and ");
        let message = format!(
            "rebooting {node} is denied: etcd on {names} cannot be observed, so quorum is not assured"
        );
        return Err(Failure { hint: first.remedy(), ..Failure::new(FailureKind::Denied, message) });
    }

    let remaining = quorum.healthy_without(member);
    let failure = Failure::new(
        FailureKind::Denied,
        format!(
            "rebooting {node} is denied: {} of {} {} voters {} healthy; without {node}, {remaining} would remain, \
             below the quorum of {}",
            quorum.healthy,
            quorum.voters,
            etcd.label(),
            if quorum.healthy == 1 { "is" } else { "are" },
            quorum.needed()
        ),
    );

    let joining = etcd
        .members
        .iter()
        .filter(|row| row.learner || row.health == crate::cluster::etcd::MemberHealth::Unstarted)
        .find_map(MemberRow::remedy);

    Err(if let Some(remedy) = joining {
        failure.with_hint(remedy)
    } else if is_outage_unavoidable(quorum) {
        failure.with_hint(format!(
            "etcd with {} cannot lose a member. Until {node} is back, {OUTAGE_IMPACT}. Use {ACCEPT_OUTAGE_FLAG} to \
             proceed",
            pluralize(quorum.voters, "voter")
        ))
    } else {
        let unhealthy = etcd.members.iter().filter(|row| row.id != member.id && !row.health.is_healthy());
        let names: Vec<&str> =
            unhealthy.map(|row| row.node.as_ref().map_or(row.name.as_str(), NodeName::as_str)).collect();
        if etcd.has_lost_quorum() {
            failure.with_hint(RESTORE_HINT)
        } else if names.is_empty() {
            failure.with_hint("recover the other members first")
        } else {
            failure.with_hint(format!("recover {} first", names.join(" and ")))
        }
    })
}

#[cfg(test)]
mod tests {
    use crate::cluster::node::NodeRow;
    use crate::cluster::state::ClusterState;
    use crate::run::config::Policy;
    use crate::run::guard::Request;
    use crate::run::guard::{GuardInput, required_level};
    use crate::run::kinds::Kind;

    #[test]
    fn virtual_node_can_be_drained_but_not_rebooted() {
        let labels = [("type", "virtual-kubelet")].into();
        let row = NodeRow { name: "virtual-1".into(), labels, ..crate::cluster::node::sample() };
        let cluster = ClusterState::from_nodes([row]);
        let check = |kind| {
            required_level(
                &Policy::default(),
                &Request::new(kind, vec!["virtual-1".into()]),
                GuardInput::from_cluster(&cluster),
            )
        };
        assert!(check(Kind::Drain).is_ok());
        let denied = check(Kind::Reboot).expect_err("unsupported");
        assert!(denied.message.contains("virtual nodes have no machine"), "{denied}");
    }

    #[test]
    fn roll_is_allowed_if_it_skips_virtual_node() {
        let labels = [("type", "virtual-kubelet")].into();
        let row = NodeRow { name: "virtual-1".into(), labels, ..crate::cluster::node::sample() };
        let roles = vec!["control-plane".to_owned()];
        let control_plane = NodeRow { name: "cp-1".into(), roles, ..crate::cluster::node::sample() };
        let cluster = ClusterState::from_nodes([row, control_plane, crate::cluster::node::sample()]);
        let other = crate::cluster::node::sample().name;
        let roll = |nodes| Request { roll: Some(Box::default()), ..Request::new(Kind::Roll, nodes) };
        let check =
            |nodes| required_level(&Policy::default(), &roll(nodes), GuardInput::from_cluster(&cluster));
        assert!(check(vec!["virtual-1".into(), other]).is_ok());
        assert!(check(vec!["virtual-1".into()]).is_err(), "nothing would be left to do");
    }
}
