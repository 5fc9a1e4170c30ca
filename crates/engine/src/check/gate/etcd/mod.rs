//! The etcd checks: quorum without the node, health across two samples, a quorum read, the member's return,
//! and keyspace hashes.

pub(super) mod backups;
pub(super) mod etcd_access;
pub(crate) mod etcd_samples;
pub(super) mod nospace;

use super::input::{Samples, unavailable};
use super::{CheckPurpose, GateInput, RuleOutcome, RuleResult, not_applicable, pass_if_empty};
use crate::store::checkpoint::MemberBefore;
use etcd_access::require_observation;
use etcd_samples::{highest_term, is_requested_transfer};
use pitstop_domain::base::command::LazyText;
use pitstop_domain::base::text::{join, prefixed};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::etcd::{Alarm, HashAgreement, KeyspaceHash, LAG_LIMIT, RESTORE_HINT};
use pitstop_domain::run::guard::{OUTAGE_IMPACT, is_outage_unavoidable};
use pitstop_domain::{
    EtcdView, Failure, GateId, MemberHealth, MemberRow, NodeName, Offender, OffenderKind, cmd,
};
use std::collections::BTreeSet;

/// Returns the latest etcd sample. Fails if etcd is not configured, could not be read, or has no known
/// members.
pub(super) fn latest_view(input: &GateInput) -> Result<&EtcdView, Failure> {
    let samples = input.etcd.as_ref().ok_or_else(|| unavailable("etcd is not configured"))?;
    let view = samples.second.as_ref().map_err(Clone::clone)?;
    for cluster in view.clusters() {
        if let Some(unseen) = &cluster.unseen {
            return Err(unavailable(unseen));
        }
        if cluster.members.is_empty() {
            return Err(unavailable(&format!("no {} members found", cluster.label())));
        }
    }
    Ok(view)
}

/// Returns why etcd is not checked: the cluster uses another datastore or, for a cluster-wide check, etcd is
/// not configured and no node could host it (a managed control plane).
///
/// If there are control-plane nodes, an etcd that was not queried is unknown, never healthy.
fn skip_reason(input: &GateInput) -> Option<&str> {
    let is_managed = input.etcd.is_none()
        && matches!(input.purpose, CheckPurpose::Check | CheckPurpose::Between { .. })
        && input.control_planes().is_some_and(|rows| rows.is_empty());
    if is_managed { Some("etcd is not configured") } else { input.other_store.as_deref() }
}

/// Returns whether the node hosts no etcd member, because each is on another node or at an endpoint named in
/// the configuration.
pub(super) fn hosts_no_member(input: &GateInput, view: &EtcdView) -> bool {
    let Some(node) = &input.node else { return false };
    let is_placed = |member: &MemberRow| member.node.is_some() && !is_unmapped(input, member);
    !view.has_member_on(node) && view.all_members().all(is_placed)
}

/// Returns whether a member is known only by an address that matches no node. It may still run on a node that
/// does not report that address.
fn is_unmapped(input: &GateInput, member: &MemberRow) -> bool {
    // Node names cannot contain a colon, whereas an address with a port does.
    let is_node = |name| input.nodes().is_ok_and(|nodes| nodes.contains_key(name));
    member.node.as_ref().is_some_and(|name| name.as_str().contains(':') && !is_node(name))
}

/// Checks that any one member can be lost, since the node may host any unmapped member. Returns `None` if all
/// members are mapped.
fn quorum_with_unmapped_members(input: &GateInput, view: &EtcdView) -> Option<(Vec<Offender>, String)> {
    let unmapped: Vec<String> =
        view.members.iter().filter(|member| is_unmapped(input, member)).map(MemberRow::label).collect();
    if unmapped.is_empty() {
        return None;
    }
    let quorum = view.quorum()?;
    let summary = format!(
        "{}cannot determine whether the node hosts {}; {}",
        cluster_prefix(view),
        unmapped.join(", "),
        quorum.describe()
    );
    let may_lose_any = quorum.margin().is_some_and(|spare| spare > 0);
    let offenders = if may_lose_any { Vec::new() } else { quorum_offenders(view, &summary) };
    let hint = "list the members in etcd.endpoints, keyed by node name (or any other name if external)";
    Some((offenders.into_iter().map(|offender| offender.hint(hint)).collect(), summary))
}

/// Checks that every etcd cluster keeps quorum without the node's member.
pub(super) fn check_quorum(input: &GateInput) -> RuleResult {
    if let Some(reason) = skip_reason(input) {
        return not_applicable(reason);
    }

    let view = latest_view(input)?;
    let Some(node) = &input.node else { return check_fault_tolerance(input, view) };
    if hosts_no_member(input, view) {
        return not_applicable("the node hosts no etcd member");
    }

    let allows_outage = matches!(input.purpose, CheckPurpose::Before { outage: true, .. });
    let mut offenders = Vec::new();
    let mut summaries = Vec::new();
    let mut is_outage = false;
    for cluster in view.clusters() {
        let (Some(member), Some(quorum)) = (cluster.member_on(node), cluster.quorum()) else {
            if cluster.members.iter().all(|member| member.node.is_some()) {
                if let Some((found, summary)) = quorum_with_unmapped_members(input, cluster) {
                    offenders.extend(found);
                    summaries.push(summary);
                }
                continue;
            }
            let reason = format!("cannot determine which {} member this node hosts", cluster.label());
            return Err(unavailable(&reason));
        };

        let remaining = quorum.healthy_without(member);
        let summary = format!(
            "{}{} of {} voters are healthy; {remaining} without {node}, quorum is {}",
            cluster_prefix(cluster),
            quorum.healthy,
            quorum.voters,
            quorum.needed()
        );

        if !quorum.can_lose(member) {
            // All members are healthy, but there are too few to lose one.
            let is_accepted = allows_outage && is_outage_unavoidable(quorum);
            is_outage |= is_accepted;
            offenders.extend(if is_accepted { Vec::new() } else { quorum_offenders(cluster, &summary) });
        }
        summaries.push(summary);
    }

    if is_outage && offenders.is_empty() {
        return Ok(RuleOutcome::Accepted(format!("planned outage: {OUTAGE_IMPACT}"), summaries.join("; ")));
    }

    require_observation(input, view, &offenders)?;
    pass_if_empty(offenders, summaries.join("; "))
}

/// Checks that every etcd cluster can lose a member. A cluster that is too small for that already was before
/// the run.
fn check_fault_tolerance(input: &GateInput, view: &EtcdView) -> RuleResult {
    let summary = view.describe_clusters().unwrap_or_default();
    let mut offenders = Vec::new();
    for cluster in view.clusters() {
        let quorum = match cluster.quorum() {
            Some(quorum) if !cluster.is_unreachable() => quorum,
            _ => return Err(unavailable(&summary)),
        };

        match quorum.margin() {
            Some(0) if quorum.voters == 1 => {}
            Some(0) if is_outage_unavoidable(quorum) => {
                let problem = format!("has {} members and cannot tolerate a failure", quorum.voters);
                let hint = "add a third control-plane node; with two, etcd loses quorum if either is down";
                let is_check = matches!(input.purpose, CheckPurpose::Check);
                offenders.extend(is_check.then(|| cluster_offender(cluster, problem).hint(hint)));
            }
            None | Some(0) => offenders.extend(quorum_offenders(cluster, &summary)),
            Some(_) => {}
        }
    }

    require_observation(input, view, &offenders)?;
    pass_if_empty(offenders, summary)
}

/// Returns a prefix such as `main: ` if there are several etcd clusters.
pub(super) fn cluster_prefix(view: &EtcdView) -> String {
    if view.name.is_empty() { String::new() } else { format!("{}: ", view.name) }
}

/// Returns an offender for each unhealthy voter, or one for the cluster if all voters are healthy.
pub(super) fn quorum_offenders(view: &EtcdView, summary: &str) -> Vec<Offender> {
    let unhealthy = view.members.iter().filter(|member| !member.learner && !member.health.is_healthy());
    let missed = unhealthy.filter(|member| !member.has_only_nospace());
    let missed = missed.map(|member| {
        let state = if member.access_failure().is_some() { "cannot be observed" } else { "is unhealthy" };
        member_offender(member, format!("{state} ({summary})"))
    });
    let missed =
        missed.map(|offender| if view.has_lost_quorum() { offender.hint(RESTORE_HINT) } else { offender });
    let offenders: Vec<Offender> = nospace::offender(view).into_iter().chain(missed).collect();
    if offenders.is_empty() { vec![cluster_offender(view, summary.to_owned())] } else { offenders }
}

const HASH_MISMATCH_HINT: LazyText = LazyText(|| {
    let command = cmd!("pitstop replace NODE");
    format!("stop writes and take a snapshot of each member, then rejoin the member that differs: {command}")
});
const STATUS_HINT: &str = "etcdctl endpoint status --cluster -w table";

/// Builds the offender for a member, with a hint on how to fix it.
pub(super) fn member_offender(member: &MemberRow, problem: String) -> Offender {
    let silent_since =
        if member.is_responsive() { None } else { member.status.as_ref().map(|status| status.at) };
    let offender = Offender::new(OffenderKind::EtcdMember, member.label(), problem)
        .since(silent_since)
        .hint(member.remedy().unwrap_or_else(|| STATUS_HINT.to_owned()));
    Offender { owner: member.node.as_ref().map(|node| format!("node {node}")), ..offender }
}

fn cluster_offender(view: &EtcdView, problem: String) -> Offender {
    Offender::new(OffenderKind::EtcdCluster, view.label(), problem)
        .hint(view.remedy().unwrap_or_else(|| STATUS_HINT.to_owned()))
}

/// Builds the offender for a member's health. It names the node unless the problem concerns the whole
/// cluster, as an alarm, a learner, a full database or a downgrade does.
fn sick_member(view: &EtcdView, member: &MemberRow, problem: String) -> Offender {
    let recovered = MemberRow { health: MemberHealth::Healthy, lag: None, ..member.clone() };
    let is_local = view.alarms().is_empty() && recovered.concerns().is_empty();
    member_offender(member, problem).on_node(if is_local { member.node.as_ref() } else { None })
}

/// Checks that all members are healthy and that the leader and term are stable across two samples.
pub(super) fn check_health(input: &GateInput) -> RuleResult {
    if let Some(reason) = skip_reason(input) {
        return not_applicable(reason);
    }

    let view = match (latest_view(input), nospace::alarm(input)) {
        // The health ports report the alarm even if the member list cannot be read.
        (Err(_), Some(alarm)) => return pass_if_empty(vec![alarm], String::new()),
        (view, _) => view?,
    };
    let mut offenders: Vec<Offender> = view.clusters().flat_map(health_offenders).collect();
    if let Some(samples) = &input.etcd {
        offenders.extend(stability_offenders(input, samples)?);
    }

    let evidence = join(view.clusters().map(|cluster| health_summary(input, cluster)), "; ");
    let excused = super::repair::excuse_own(input, &GateId::EtcdHealthy, &mut offenders);
    require_observation(input, view, &offenders)?;
    pass_if_empty(offenders, evidence + &prefixed("; ", excused) + &format_advice(view))
}

fn health_offenders(view: &EtcdView) -> Vec<Offender> {
    let mut offenders: Vec<Offender> =
        view.disagreement.iter().map(|problem| cluster_offender(view, problem.clone())).collect();
    offenders.extend(nospace::offender(view));

    for member in &view.members {
        let member = &nospace::without_alarm(member);
        let concerns = member.concerns();
        if !concerns.is_empty() {
            offenders.push(sick_member(view, member, concerns.join("; ")));
        }
    }

    offenders.extend(orphaned_alarms(view));
    match view.leader() {
        Some(leader) => {
            let strays = view.divergent_voters(leader).into_iter();
            offenders.extend(strays.map(|(member, problem)| sick_member(view, member, problem)));
        }
        None if view.is_leaderless() => {
            let leaderless =
                cluster_offender(view, "has no leader recognized by a majority of voters".to_owned());
            offenders.push(if view.has_lost_quorum() { leaderless.hint(RESTORE_HINT) } else { leaderless });
        }
        None => {}
    }
    offenders
}

fn health_summary(input: &GateInput, view: &EtcdView) -> String {
    let leader = view.leader().map_or_else(|| "none".to_owned(), MemberRow::label);
    let term = highest_term(view).map_or_else(String::new, |term| format!(", term {term}"));
    let lag = view.members.iter().filter_map(|member| member.lag).max().unwrap_or(0);
    let entries = if lag == 1 { "entry" } else { "entries" };
    let mut earlier = input.etcd.iter().flat_map(|samples| &samples.first).flat_map(EtcdView::clusters);
    let is_transferred = earlier
        .any(|first| first.name == view.name && is_requested_transfer(first, view, &input.transferred_terms));
    let since = if is_transferred { "since the requested transfer" } else { "in both samples" };
    format!("{}leader {leader}{term} {since}, max lag {lag} {entries}", cluster_prefix(view))
}

/// Returns offenders for alarms of members that no longer exist. etcd keeps such alarms and rejects writes
/// because of them.
fn orphaned_alarms(view: &EtcdView) -> Vec<Offender> {
    let is_listed = |alarm: &Alarm| view.members.iter().any(|row| alarm.applies_to(row.id));
    let problem = |alarm: Alarm| format!("has a {} alarm from an unlisted member", alarm.kind);
    let orphans = view.alarms().into_iter().filter(|alarm| !is_listed(alarm));
    orphans.map(|alarm| cluster_offender(view, problem(alarm))).collect()
}

/// Formats the members' advisories, which do not fail the check, without duplicates.
fn format_advice(view: &EtcdView) -> String {
    let advice: BTreeSet<String> = view.all_members().flat_map(MemberRow::advisories).collect();
    advice.into_iter().fold(String::new(), |text, item| text + "; " + &item)
}

fn stability_offenders(input: &GateInput, samples: &Samples) -> Result<Vec<Offender>, Failure> {
    let first = samples.first.as_ref().map_err(Clone::clone)?;
    let second = samples.second.as_ref().map_err(Clone::clone)?;
    let compare = |second: &EtcdView| {
        let first = first.clusters().find(|first| first.name == second.name)?;
        Some(compare_samples(input, first, second))
    };
    Ok(second.clusters().filter_map(compare).flatten().collect())
}

fn compare_samples(input: &GateInput, first: &EtcdView, second: &EtcdView) -> Vec<Offender> {
    let interval = format_duration(second.at.since(first.at));
    let mut offenders = Vec::new();
    let is_requested = is_requested_transfer(first, second, &input.transferred_terms);
    if !is_requested && highest_term(first) != highest_term(second) {
        let problem = format!("changed raft term within {interval}; leader elections are in progress");
        offenders.push(cluster_offender(second, problem));
    } else if !is_requested
        && first.leader().map(|leader| leader.id) != second.leader().map(|leader| leader.id)
    {
        offenders.push(cluster_offender(second, format!("changed leader within {interval}")));
    }

    for member in &second.members {
        if let (Some(earlier_lag), Some(lag)) = (member_lag(first, member.id), member.lag)
            && lag >= LAG_LIMIT
            && lag > earlier_lag
        {
            let problem = format!("is falling behind: lag grew from {earlier_lag} to {lag} entries");
            offenders.push(sick_member(second, member, problem));
        }
    }
    offenders
}

/// Checks that a quorum read succeeds, through a remaining member before the reboot and through the node's
/// own member after it.
pub(super) fn check_quorum_read(input: &GateInput) -> RuleResult {
    if let Some(reason) = &input.other_store {
        return not_applicable(reason);
    }

    let hosted_none = match &input.purpose {
        CheckPurpose::Return { checkpoint, .. } => checkpoint.etcd.member_before.is_none(),
        _ => false,
    };
    if hosted_none || latest_view(input).is_ok_and(|view| hosts_no_member(input, view)) {
        return not_applicable("the node hosts no etcd member");
    }

    match &input.quorum_read {
        Some(Ok(latency)) => pass_if_empty(Vec::new(), format!("responded in {}", format_duration(*latency))),
        Some(Err(failure)) => {
            let offender =
                Offender::new(OffenderKind::EtcdCluster, "etcd", format!("read failed: {failure}"));
            pass_if_empty(vec![offender.hint("etcdctl endpoint health --cluster -w table")], String::new())
        }
        None => Err(unavailable("etcd is not configured")),
    }
}

/// Checks that the node's member has returned with the same ID, is healthy and has caught up with the others.
pub(super) fn check_member_returned(input: &GateInput) -> RuleResult {
    let checkpoint = input.checkpoint().ok_or_else(|| unavailable("the original member was not recorded"))?;
    if let Some(reason) = &input.other_store {
        return not_applicable(reason);
    }

    let view = latest_view(input)?;
    let all: Vec<&MemberBefore> =
        checkpoint.etcd.member_before.iter().chain(&checkpoint.etcd.other_members).collect();
    if all.is_empty() {
        return not_applicable("the node did not host an etcd member");
    }

    let mut offenders = Vec::new();
    let mut summaries = Vec::new();
    for before in all {
        let Some(cluster) = view.clusters().find(|cluster| cluster.name == before.cluster) else {
            let reason = format!("etcd {} was present earlier but is no longer monitored", before.cluster);
            return Err(unavailable(&reason));
        };
        let (found, evidence) = evaluate_return(input, cluster, before);
        offenders.extend(found);
        summaries.push(evidence);
    }
    pass_if_empty(offenders, summaries.join("; "))
}

fn evaluate_return(input: &GateInput, view: &EtcdView, before: &MemberBefore) -> (Vec<Offender>, String) {
    let Some(row) = input.node.as_ref().and_then(|node| view.member_on(node)) else {
        let name = input.node.as_ref().map_or("", NodeName::as_str);
        let problem = "is missing: no member on this node responds";
        return (vec![Offender::new(OffenderKind::EtcdMember, name, problem)], String::new());
    };
    let mut problems = data_loss_signs(view, row, before);
    problems.extend(row.concerns());

    // The member must have every entry from before the reboot, and every entry that the others had in the
    // first sample.
    let mut required = before.index;
    if let Some(first) = first_sample(input, &before.cluster) {
        if let Some(lag) = member_lag(first, row.id)
            && lag >= LAG_LIMIT
        {
            problems.push(format!("was {lag} entries behind in the previous sample"));
        }
        required = required.max(highest_index(first).unwrap_or(0));
    }
    let applied = row.status.as_ref().map_or(0, |status| status.applied);
    if applied < required {
        problems.push(format!("has applied only {applied} of {required} entries"));
    }
    let offenders = problems.into_iter().map(|problem| member_offender(row, problem)).collect();
    (offenders, format!("{}{:x}, applied {applied}", cluster_prefix(view), row.id))
}

/// Returns the earlier sample of the etcd cluster `name`, if it could be read.
fn first_sample<'a>(input: &'a GateInput, name: &str) -> Option<&'a EtcdView> {
    let sample = input.etcd.as_ref()?.first.as_ref().ok()?;
    sample.clusters().find(|cluster| cluster.name == name)
}

/// Returns the signs that a member came back without its data. Waiting resolves none of them.
fn data_loss_signs(view: &EtcdView, row: &MemberRow, before: &MemberBefore) -> Vec<String> {
    let mut signs = Vec::new();
    if row.id != before.id {
        signs.push(format!(
            "changed ID to {:x} from {:x}: its data directory was lost or replaced; do not continue",
            row.id, before.id
        ));
    }
    if view.cluster_id.is_some() && before.cluster_id.is_some() && view.cluster_id != before.cluster_id {
        signs.push("now belongs to a different etcd cluster; do not continue".to_owned());
    }

    // The member has applied every entry, yet its revision is lower than before.
    let status = row.status.as_ref().filter(|status| row.is_responsive() && status.applied >= before.index);
    if let Some(revision) = status.map(|status| status.revision).filter(|now| *now < before.revision) {
        signs.push(format!(
            "regressed from revision {} to {revision}: its data was replaced; do not continue",
            before.revision
        ));
    }
    signs
}

/// Describes the evidence that the node's member came back without its data, if there is any.
pub fn detect_data_loss(input: &GateInput) -> Option<String> {
    let CheckPurpose::Return { checkpoint, .. } = &input.purpose else { return None };
    let view = latest_view(input).ok()?;
    let node = input.node.as_ref()?;
    checkpoint.etcd.member_before.iter().chain(&checkpoint.etcd.other_members).find_map(|before| {
        let cluster = view.clusters().find(|cluster| cluster.name == before.cluster)?;
        let row = cluster.member_on(node)?;
        let signs = data_loss_signs(cluster, row, before);
        (!signs.is_empty()).then(|| format!("etcd member {} {}", row.label(), signs.join("; ")))
    })
}

fn highest_index(view: &EtcdView) -> Option<u64> {
    let speaking = view.members.iter().filter(|member| member.is_responsive());
    speaking.filter_map(|member| Some(member.status.as_ref()?.index)).max()
}

fn member_lag(view: &EtcdView, id: u64) -> Option<u64> {
    view.members.iter().find(|member| member.id == id)?.lag
}

/// Checks that the members of each cluster have identical keyspace hashes.
pub(super) fn check_hashes(input: &GateInput) -> RuleResult {
    if let Some(reason) = &input.other_store {
        return not_applicable(reason);
    }
    if latest_view(input).is_ok_and(|view| view.clusters().all(|cluster| cluster.members.len() == 1)) {
        return not_applicable("only one member");
    }

    match &input.hash {
        Some(Ok(all)) => compare_hashes(all),
        Some(Err(failure)) => Err(failure.clone()),
        None if input.etcd.is_some() => Err(unavailable(
            "deferred until all other checks pass, because each member must read all its keys",
        )),
        None => Err(unavailable("etcd is not configured")),
    }
}

/// Compares hashes within each cluster, skipping clusters that have a single member.
fn compare_hashes(all: &[KeyspaceHash]) -> RuleResult {
    let mut offenders = Vec::new();
    let mut summaries = Vec::new();
    for hash in all.iter().filter(|hash| all.len() == 1 || hash.readings.len() > 1) {
        let KeyspaceHash { readings, revision, .. } = hash;
        match hash.agreement() {
            HashAgreement::AllMatch => {
                summaries.push(format!("{} members agree at revision {revision}", readings.len()));
            }
            HashAgreement::Mismatch => {
                let hashes =
                    join(readings.iter().map(|one| format!("{} {:08x}", one.member, one.hash)), ", ");
                let problem = format!("keyspaces differ at revision {revision}: {hashes}");
                offenders
                    .push(Offender::new(OffenderKind::EtcdCluster, "etcd", problem).hint(HASH_MISMATCH_HINT));
            }
            HashAgreement::Incomparable if offenders.is_empty() => {
                return Err(unavailable("cannot compare the members right now"));
            }
            HashAgreement::Incomparable => {}
        }
    }
    pass_if_empty(offenders, summaries.join("; "))
}
