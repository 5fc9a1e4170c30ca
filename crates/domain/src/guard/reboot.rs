//! Denies a reboot that would break quorum, or while an etcd alarm is active or another control-plane node is down.

use super::{ACCEPT, AWAY, GuardInput, is_planned};
use crate::etcd::{EtcdView, MemberRow, RESTORE};
use crate::ids::NodeName;
use crate::node::NodeRow;
use crate::report::{FailureKind, Report};
use crate::text::count;

/// Denies a reboot of a Windows node, one that would break quorum, or one during an alarm or while another
/// control-plane node is down.
///
/// With `outage`, the user accepts a planned control-plane outage, but not a quorum loss due to unhealthy members. Only
/// known state is considered. Unknown state is left to the run's checks, which treat it as not passed.
pub(crate) fn deny_unsafe_reboot(node: &NodeName, world: GuardInput<'_>, outage: bool) -> Result<(), Report> {
    if world.node(node).is_some_and(NodeRow::is_windows) {
        let words = format!("{node} runs Windows: its reboot is unsupported here");
        return Err(Report::new(FailureKind::Denied, words).hint(format!(
            "{}, reboot it by its own means, then {}",
            crate::cmd!("pitstop drain {}", node),
            crate::cmd!("pitstop uncordon {}", node)
        )));
    }
    deny_under_alarm(node, world)?;
    let is_accepted = |cluster: &&EtcdView| outage && cluster.quorum().is_some_and(is_planned);
    let clusters = world.etcd().into_iter().flat_map(EtcdView::clusters);
    clusters.filter(|cluster| !is_accepted(cluster)).try_for_each(|cluster| deny_loss_in(node, cluster))?;
    deny_while_another_is_away("rebooting", node, world)
}

/// Denies `action` on a possible control-plane node while another control-plane node is not Ready.
pub(crate) fn deny_while_another_is_away(
    doing: &str,
    node: &NodeName,
    world: GuardInput<'_>,
) -> Result<(), Report> {
    let Some(cluster) = world.listed() else { return Ok(()) };
    if cluster.runs_control_plane(node) == Some(false) {
        return Ok(());
    }
    match cluster.control_plane_away(node) {
        None => Ok(()),
        Some(away) => Err(Report::new(
            FailureKind::Denied,
            format!(
                "{doing} {node} is denied: another control-plane node, {}, is away (not Ready)",
                away.name
            ),
        )
        .hint(bring_back(&away.name))),
    }
}

/// Returns a hint on how to recover or replace a node that is down.
pub(super) fn bring_back(node: &NodeName) -> String {
    format!(
        "bring {node} back first: switch it on, then on it sudo systemctl restart kubelet; if it is lost for good: {}",
        crate::cmd!("pitstop replace {}", node)
    )
}

/// Denies rebooting any control-plane or etcd node during an alarm, since an alarm on one member affects the whole
/// cluster.
fn deny_under_alarm(node: &NodeName, world: GuardInput<'_>) -> Result<(), Report> {
    let (Some(etcd), Some(cluster)) = (world.etcd(), world.cluster) else { return Ok(()) };
    let alarmed = |members| Some((members, EtcdView::alarms(members).into_iter().next()?));
    let Some((members, alarm)) = etcd.clusters().find_map(alarmed) else { return Ok(()) };
    // A worker cannot even be cordoned while etcd rejects writes.
    if !cluster.hosts_control_plane_or_etcd(node) && !etcd.has_nospace() {
        return Ok(());
    }
    let (label, words) = (members.label(), alarm.words(&members.name_of(alarm.member)));
    Err(Report::new(FailureKind::Denied, format!("rebooting {node} is denied: {label} has an {words}")))
}

/// Denies the reboot unless the other healthy voters make up ⌊N/2⌋+1 of all N voters. A reboot does not reduce N.
fn deny_loss_in(node: &NodeName, etcd: &EtcdView) -> Result<(), Report> {
    let (Some(member), Some(quorum)) = (etcd.on_node(node), etcd.quorum()) else { return Ok(()) };
    if quorum.may_lose(member) {
        return Ok(());
    }
    let left = quorum.left_without(member);
    let report = Report::new(
        FailureKind::Denied,
        format!(
            "rebooting {node} is denied: {} of {} {} voters {} healthy; without {node} {left} would be left, below the quorum of {}",
            quorum.healthy,
            quorum.voters,
            etcd.label(),
            if quorum.healthy == 1 { "is" } else { "are" },
            quorum.needed()
        ),
    );
    let learner = etcd.members.iter().filter(|row| row.learner).find_map(MemberRow::cure);
    Err(if let Some(cure) = learner {
        report.hint(cure)
    } else if is_planned(quorum) {
        report.hint(format!(
            "{} can spare none: until {node} is back {AWAY}. Accept it with {ACCEPT}",
            count(quorum.voters, "voter")
        ))
    } else {
        let ill = etcd.members.iter().filter(|row| row.id != member.id && !row.health.is_healthy());
        let names: Vec<&str> =
            ill.map(|row| row.node.as_ref().map_or(row.name.as_str(), NodeName::as_str)).collect();
        match quorum.margin() {
            None => report.hint(RESTORE),
            Some(_) if names.is_empty() => report.hint("bring the other members back first"),
            Some(_) => report.hint(format!("bring {} back first", names.join(" and "))),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::super::{GuardInput, demand};
    use crate::cluster::ClusterState;
    use crate::config::Policy;
    use crate::guard::Request;
    use crate::node::NodeRow;
    use crate::plan::Kind;

    #[test]
    fn a_node_that_runs_windows_is_drained_and_not_rebooted() {
        let labels = [("kubernetes.io/os".to_owned(), "windows".to_owned())].into();
        let row = NodeRow { name: "win-1".into(), labels, ..crate::node::sample() };
        let cluster = ClusterState::of_nodes([row]);
        let may = |kind| {
            demand(&Policy::default(), &Request::new(kind, vec!["win-1".into()]), GuardInput::of(&cluster))
        };
        assert!(may(Kind::Drain).is_ok());
        let denied = may(Kind::Reboot).expect_err("unsupported");
        assert!(denied.message.contains("runs Windows"), "{denied}");
    }

    #[test]
    fn a_roll_that_leaves_a_windows_node_alone_is_not_denied_for_it() {
        let labels = [("kubernetes.io/os".to_owned(), "windows".to_owned())].into();
        let row = NodeRow { name: "win-1".into(), labels, ..crate::node::sample() };
        let roles = vec!["control-plane".to_owned()];
        let master = NodeRow { name: "cp-1".into(), roles, ..crate::node::sample() };
        let cluster = ClusterState::of_nodes([row, master, crate::node::sample()]);
        let other = crate::node::sample().name;
        let roll = |nodes| Request { roll: Some(Box::default()), ..Request::new(Kind::Roll, nodes) };
        let may = |nodes| demand(&Policy::default(), &roll(nodes), GuardInput::of(&cluster));
        assert!(may(vec!["win-1".into(), other]).is_ok());
        assert!(may(vec!["win-1".into()]).is_err(), "nothing would be left to do");
    }
}
