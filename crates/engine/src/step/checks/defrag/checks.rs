//! The read-only checks of a defragmentation, shared by its plan, its preflight and the step of each member.

use crate::setup::settings::Backends;
use futures::future::join_all;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_backend::etcd::EtcdCluster;
use pitstop_domain::base::text::format_bytes;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::node::annotation::REBOOT_REQUESTED;
use pitstop_domain::{
    EtcdView, Failure, Gate, GateId, MemberRow, MemberStatus, NodeName, Offender, OffenderKind, Verdict, cmd,
};
use std::time::Duration;

pub(crate) const NAMES: [GateId; 4] =
    [GateId::EtcdQuorum, GateId::EtcdQuota, GateId::EtcdDisk, GateId::EtcdPause];

const QUORUM_CONDITION: &str = "etcd keeps quorum while each member is blocked";
/// Half the time after which kubeadm's liveness probe kills an unresponsive etcd.
const LONG_PAUSE: Duration = Duration::from_mins(1);

/// The result of one check for one member or cluster.
enum CheckResult {
    Passed(String),
    Unchecked(String),
    Failed(Box<Offender>),
}

/// A voting member that the run is to defragment.
#[derive(Clone, Copy)]
pub(crate) struct DefragTarget<'a> {
    pub(crate) cluster: &'a EtcdCluster,
    pub(crate) member: &'a MemberRow,
}

impl<'a> DefragTarget<'a> {
    /// Returns the voting members on `nodes`, or on any node if `nodes` is empty.
    pub(crate) fn on(clusters: &'a [EtcdCluster], nodes: &[NodeName]) -> Vec<Self> {
        Self::all(clusters).filter(|target| is_selected(target.member, nodes)).collect()
    }

    /// Returns the members of all clusters, including learners.
    pub(crate) fn all(clusters: &'a [EtcdCluster]) -> impl Iterator<Item = Self> {
        clusters
            .iter()
            .flat_map(|cluster| cluster.view.members.iter().map(move |member| Self { cluster, member }))
    }

    pub(crate) fn name(self) -> String {
        member_name(&self.cluster.view, self.member)
    }

    /// Returns why the run skips this member. It never skips one that the user named.
    pub(crate) fn skip_reason(self, is_named: bool) -> Option<String> {
        let view = &self.cluster.view;
        match self.member.current_status() {
            _ if is_named => None,
            None if view.leader().is_some() => Some(format!("{} is unreachable", self.name())),
            Some(status) if view.has_little_to_gain(self.member) => {
                Some(format!("{} has little space to reclaim ({})", self.name(), status.sizes()))
            }
            _ => None,
        }
    }
}

fn is_selected(member: &MemberRow, nodes: &[NodeName]) -> bool {
    !member.learner && member.node.as_ref().is_some_and(|node| nodes.is_empty() || nodes.contains(node))
}

/// Returns `cp-1`, or `cp-1 (events)` if there are several etcd clusters.
pub(crate) fn member_name(view: &EtcdView, member: &MemberRow) -> String {
    if view.name.is_empty() { member.label() } else { format!("{} ({})", member.label(), view.name) }
}

/// Returns the remedy for a member whose live data exceeds its quota.
pub(crate) fn does_not_fit_hint() -> String {
    format!(
        "delete objects (with etcdctl del if the API server rejects the deletion) or raise \
         --quota-backend-bytes on every member, then run {} again",
        cmd!("pitstop defrag")
    )
}

fn failed(name: String, what: impl Into<String>, hint: impl Into<String>) -> CheckResult {
    CheckResult::Failed(Box::new(Offender::new(OffenderKind::EtcdMember, name, what).hint(hint)))
}

fn gate(name: GateId, results: impl IntoIterator<Item = CheckResult>) -> Gate {
    let condition = if name == GateId::EtcdQuorum { QUORUM_CONDITION } else { name.description() };
    let mut passed = Vec::new();
    let mut unchecked = Vec::new();
    let mut offenders = Vec::new();
    for result in results {
        match result {
            CheckResult::Passed(evidence) => passed.push(evidence),
            CheckResult::Unchecked(why) => unchecked.push(why),
            CheckResult::Failed(offender) => offenders.push(*offender),
        }
    }

    if !offenders.is_empty() {
        return Gate::failed(name, condition, offenders, now());
    }

    let verdict = if unchecked.is_empty() { Verdict::Passed } else { Verdict::NotApplicable };
    unchecked.extend(passed);
    unchecked.dedup();
    let evidence =
        if unchecked.is_empty() { "no member needs defragmenting".to_owned() } else { unchecked.join("; ") };
    Gate::new(name, condition, verdict, evidence, now())
}

/// Checks whether the etcd members on `nodes` (all members if empty) can be defragmented. Read-only.
///
/// A failed gate refuses the run. A gate that is not applicable could not be checked, and its evidence is a
/// warning.
pub(crate) async fn checks(backends: &Backends, nodes: &[NodeName]) -> Vec<Gate> {
    if backends.etcd.as_ref().is_some_and(pitstop_backend::etcd::Etcd::needs_discovery)
        && let Ok(rows) = backends.cluster.list_node_objects().await
    {
        crate::setup::locate::locate_etcd(backends, &rows).await;
    }

    let clusters = match super::read(backends).await.map_err(Failure::from) {
        Ok(clusters) => clusters,
        Err(mut failure) => {
            let hint = failure.hint.take().unwrap_or_else(|| {
                format!("run {} to see how pitstop connects to etcd", cmd!("pitstop info"))
            });
            let offender = Offender::new(
                OffenderKind::EtcdCluster,
                "etcd",
                format!("cannot be queried: {}", failure.to_line()),
            );
            return vec![gate(GateId::EtcdQuorum, [CheckResult::Failed(Box::new(offender.hint(hint)))])];
        }
    };

    let mut targets = DefragTarget::on(&clusters, nodes);
    let hosts_none =
        |node: &&NodeName| !targets.iter().any(|target| target.member.node.as_ref() == Some(node));
    let hint = "specify only nodes that host etcd, or none to defragment all members";
    let stranger = |node: &NodeName| failed(node.to_string(), "hosts no voting etcd member", hint);
    let mut strangers: Vec<CheckResult> = nodes.iter().filter(hosts_none).map(stranger).collect();
    if targets.is_empty() && strangers.is_empty() {
        let hint = "list the members in etcd.endpoints";
        strangers.push(failed("etcd".to_owned(), "has no member on a known node", hint));
    }
    targets.retain(|target| target.skip_reason(!nodes.is_empty()).is_none());

    let (quotas, disks) = futures::join!(
        join_all(clusters.iter().map(|cluster| quota(cluster, nodes))),
        join_all(targets.iter().map(|target| disk(*target, false))),
    );

    // The step of each member reads the nodes again, and fails if it cannot.
    let rebooting = list_rebooting(backends).await.unwrap_or_default();
    strangers.extend(targets.iter().flat_map(|target| pending_reboots(*target, &rebooting)));

    vec![
        gate(GateId::EtcdQuorum, strangers.into_iter().chain(targets.iter().copied().map(quorum))),
        gate(GateId::EtcdQuota, quotas.into_iter().flatten()),
        gate(GateId::EtcdDisk, disks),
        gate(GateId::EtcdPause, targets.iter().copied().filter_map(pause)),
    ]
}

/// Checks one member immediately before it is defragmented, after any compaction.
pub(crate) async fn before_member(target: DefragTarget<'_>, rebooting: &[NodeName]) -> [Gate; 2] {
    let results = std::iter::once(quorum(target)).chain(pending_reboots(target, rebooting));
    [gate(GateId::EtcdQuorum, results), gate(GateId::EtcdDisk, [disk(target, true).await])]
}

/// Returns the nodes that have accepted a reboot and have not booted since.
pub(crate) async fn list_rebooting(backends: &Backends) -> Result<Vec<NodeName>, Error> {
    let rows = backends.cluster.list_node_objects().await?;
    Ok(rows.into_iter().filter(|row| row.is_reboot_pending).map(|row| row.name).collect())
}

/// Reports the other members that still serve, but can go down at any moment. `quorum` counts those that are
/// down.
fn pending_reboots(target: DefragTarget<'_>, rebooting: &[NodeName]) -> Vec<CheckResult> {
    let others =
        target.cluster.view.members.iter().filter(|row| row.id != target.member.id && row.is_serving());
    let nodes = others.filter_map(|row| row.node.as_ref()).filter(|node| rebooting.contains(node));
    let report = |node: &NodeName| {
        let clear = cmd!("kubectl annotate node {} {}-", node, REBOOT_REQUESTED);
        let hint = format!("wait until {node} is back; if it will not reboot, run {clear}");
        failed(target.name(), format!("cannot be defragmented: {node} has a pending reboot"), hint)
    };
    nodes.map(report).collect()
}

fn quorum(target: DefragTarget<'_>) -> CheckResult {
    match target.cluster.view.check_can_block(target.member) {
        Ok(evidence) => CheckResult::Passed(evidence),
        Err(why) => failed(
            target.name(),
            format!("cannot be defragmented: {why}"),
            format!("run {}, fix etcd, then retry", cmd!("pitstop check")),
        ),
    }
}

async fn quota(cluster: &EtcdCluster, nodes: &[NodeName]) -> Vec<CheckResult> {
    let view = &cluster.view;
    let mut results: Vec<CheckResult> = live_data_fits(cluster).await.into_iter().collect();
    for member in &view.members {
        let name = member_name(view, member);
        results.push(match member.current_status() {
            None if view.is_full() => CheckResult::Unchecked(format!(
                "{name} is unreachable, and the alarm stays until its size can be checked"
            )),
            None => CheckResult::Unchecked(format!("{name} is unreachable and will be skipped")),
            Some(status) if member.is_over_quota() && !is_selected(member, nodes) => {
                let what = format!(
                    "is over its quota ({}) and would not be defragmented, so etcd would stay full",
                    status.sizes()
                );
                failed(name, what, not_selected_hint(member))
            }
            Some(status) if view.is_full() && status.quota.is_none() => CheckResult::Unchecked(format!(
                "the quota of {name} is unknown, so only a test write will show whether its data fits ({})",
                status.sizes()
            )),
            Some(status) => CheckResult::Passed(format!("{name}: {}", status.sizes())),
        });
    }
    results
}

/// Returns the remedy for a member over its quota that the run does not defragment.
pub(crate) fn not_selected_hint(member: &MemberRow) -> String {
    let id = member.id;
    if member.learner {
        format!("a learner cannot be defragmented; remove it with etcdctl member remove {id:x}, then retry")
    } else {
        format!("run {} without node names to defragment every member", cmd!("pitstop defrag"))
    }
}

/// Checks the member with the smallest quota among those whose data in use exceeds it.
///
/// The data in use includes history that a compaction drops, so only the live data proves that a run cannot
/// succeed.
async fn live_data_fits(cluster: &EtcdCluster) -> Option<CheckResult> {
    let exceeded = |status: &MemberStatus| status.quota.filter(|quota| status.db_in_use >= *quota);
    let members = cluster.view.members.iter().filter(|member| !member.learner);
    let members = members.filter_map(|member| Some((member, exceeded(member.current_status()?)?)));
    let (member, quota) = members.min_by_key(|(_, quota)| *quota)?;
    let name = member_name(&cluster.view, member);
    let live = cluster.live_data(member, quota).await;

    let size = format_bytes(quota);
    let hint = does_not_fit_hint();
    Some(if live.bytes >= quota {
        failed(
            name,
            format!("holds more live data than its quota of {size}, so defragmenting cannot help"),
            hint,
        )
    } else if live.is_complete {
        CheckResult::Passed(format!("live data: {}", format_bytes(live.bytes)))
    } else {
        CheckResult::Unchecked(format!(
            "the data in use on {name} exceeds its quota of {size}; if compaction does not free enough, {hint}"
        ))
    })
}

async fn disk(target: DefragTarget<'_>, is_compacted: bool) -> CheckResult {
    let DefragTarget { cluster, member } = target;
    let name = target.name();
    let Some(mut needed) = member.current_status().map(MemberStatus::defragment_space) else {
        return CheckResult::Unchecked(format!("{name} is unreachable"));
    };

    let free = match cluster.free_disk_space(member).await {
        Ok(free) => free,
        Err(error) => {
            let why = error.message;
            return CheckResult::Unchecked(format!(
                "could not check free disk space on {name} ({why}); it needs {}",
                format_bytes(needed)
            ));
        }
    };

    if free < needed && cluster.view.is_full() {
        // The data in use includes history. Allow twice the live data for page overhead.
        let live = cluster.live_data(member, free).await;
        if live.is_complete {
            needed = needed.min(live.bytes.saturating_mul(2));
        } else if live.bytes < free && !is_compacted {
            let free = format_bytes(free);
            let message = format!("{name} has only {free} free; pitstop will recheck after compaction");
            return CheckResult::Unchecked(message);
        }
    }

    let sizes = format!("{} of free disk space and needs {}", format_bytes(free), format_bytes(needed));
    if free >= needed {
        return CheckResult::Passed(format!("{name} has {sizes}"));
    }

    let hint = format!(
        "free {} on the file system of {}, then retry",
        format_bytes(needed - free),
        cluster.database_dir()
    );
    failed(name, format!("has only {sizes} for a second copy of its data"), hint)
}

fn pause(target: DefragTarget<'_>) -> Option<CheckResult> {
    let name = target.name();
    let status = target.member.current_status()?;
    let time = status.defragment_time();
    Some(if time < LONG_PAUSE {
        CheckResult::Passed(format!("less than {} per member", format_duration(LONG_PAUSE)))
    } else {
        CheckResult::Unchecked(format!(
            "{name} has {} in use and may be blocked for {} on a slow disk; kubeadm's liveness probe kills etcd after \
             about 2m, so consider raising its failureThreshold first",
            format_bytes(status.db_in_use),
            format_duration(time)
        ))
    })
}
