//! The etcd checks: quorum without the node, health across two samples, a quorum read, the member's return, and
//! keyspace hashes.

use super::nospace;
use super::scene::{Samples, absent};
use super::{GateInput, Judged, Judgement, ReadingPurpose, judged, needless};
use crate::domain::etcd::{Alarm, EtcdView, KeyspaceHash, LAG_LIMIT, MemberHealth, MemberRow, RESTORE};
use crate::domain::gate::Offender;
use crate::domain::guard::{AWAY, is_planned};
use crate::domain::node::NodeRow;
use crate::domain::report::Report;
use crate::domain::table::Table;
use crate::domain::time::brief;
use crate::engine::checkpoint::MemberBefore;

/// Returns the latest etcd sample. Fails if etcd is not configured, could not be read, or has no known members.
pub(super) fn view(scene: &GateInput) -> Result<&EtcdView, Report> {
    let samples = scene.etcd.as_ref().ok_or_else(|| absent("etcd is not configured"))?;
    let view = samples.second.as_ref().map_err(Clone::clone)?;
    for cluster in view.clusters() {
        if let Some(unseen) = &cluster.unseen {
            return Err(absent(unseen));
        }
        if cluster.members.is_empty() {
            return Err(absent(&format!("no {} member is known", cluster.label())));
        }
    }
    Ok(view)
}

/// Returns whether cluster-wide checks skip etcd, because it is not configured and no node could host it (a managed
/// control plane).
///
/// If there are control-plane nodes, an etcd that was not queried is unknown, never healthy.
fn is_left_out(scene: &GateInput) -> bool {
    let has_masters = |nodes: &Table<NodeRow>| nodes.values().any(NodeRow::is_control_plane);
    scene.etcd.is_none()
        && matches!(scene.purpose, ReadingPurpose::Check | ReadingPurpose::Between { .. })
        && scene.nodes().is_ok_and(|nodes| !has_masters(nodes))
}

/// Returns whether the node hosts no etcd member, because each is on another node or at an endpoint named in the
/// configuration.
pub(super) fn hosts_none(scene: &GateInput, view: &EtcdView) -> bool {
    let Some(node) = &scene.node else { return false };
    let is_placed = |member: &MemberRow| member.node.is_some() && !is_adrift(scene, member);
    !view.is_host(node) && view.all_members().all(is_placed)
}

/// Returns whether a member is known only by an address that matches no node. It may still run on a node that does not
/// report that address.
fn is_adrift(scene: &GateInput, member: &MemberRow) -> bool {
    // Node names cannot contain a colon, whereas an address with a port does.
    let is_node = |name| scene.nodes().is_ok_and(|nodes| nodes.contains_key(name));
    member.node.as_ref().is_some_and(|name| name.as_str().contains(':') && !is_node(name))
}

/// Checks that any one member can be lost, since the node may host any unmapped member. Returns `None` if all members
/// are mapped.
fn quorum_anyway(scene: &GateInput, view: &EtcdView) -> Option<(Vec<Offender>, String)> {
    let adrift: Vec<String> =
        view.members.iter().filter(|member| is_adrift(scene, member)).map(MemberRow::label).collect();
    let quorum = view.quorum().filter(|_| !adrift.is_empty())?;
    let sum = format!(
        "{}it is unknown whether the node hosts {}; {}",
        prefix(view),
        adrift.join(", "),
        quorum.words()
    );
    let may_lose_any = quorum.margin().is_some_and(|spare| spare > 0);
    let offenders = if may_lose_any { Vec::new() } else { lost(view, &sum) };
    let hint = "say where the members are in etcd.endpoints: by the name of a node, or by another name";
    Some((offenders.into_iter().map(|offender| offender.hint(hint)).collect(), sum))
}

/// Checks that every etcd cluster keeps quorum without the node's member.
pub(super) fn quorum(scene: &GateInput) -> Judged {
    if is_left_out(scene) {
        return needless("etcd is not configured");
    }
    if let Some(why) = &scene.other_store {
        return needless(why);
    }
    let view = view(scene)?;
    let Some(node) = &scene.node else { return spare(scene, view) };
    if hosts_none(scene, view) {
        return needless("the node hosts no etcd member");
    }
    let accepts = matches!(scene.purpose, ReadingPurpose::Before { outage: true, .. });
    let (mut offenders, mut sums, mut is_outage) = (Vec::new(), Vec::new(), false);
    for cluster in view.clusters() {
        let (Some(member), Some(quorum)) = (cluster.on_node(node), cluster.quorum()) else {
            if cluster.members.iter().all(|member| member.node.is_some()) {
                if let Some((found, sum)) = quorum_anyway(scene, cluster) {
                    offenders.extend(found);
                    sums.push(sum);
                }
                continue;
            }
            let why = format!("it is unknown which {} member this node hosts", cluster.label());
            return Err(absent(&why));
        };
        let left = quorum.left_without(member);
        let sum = format!(
            "{}{} of {} voters are healthy; without {node} {left}, quorum is {}",
            prefix(cluster),
            quorum.healthy,
            quorum.voters,
            quorum.needed()
        );
        if !quorum.may_lose(member) {
            // All members are healthy, but there are too few to lose one.
            let is_accepted = accepts && is_planned(quorum);
            is_outage |= is_accepted;
            offenders.extend(if is_accepted { Vec::new() } else { lost(cluster, &sum) });
        }
        sums.push(sum);
    }
    if is_outage && offenders.is_empty() {
        return Ok(Judgement::Accepted(format!("a planned outage: {AWAY}"), sums.join("; ")));
    }
    judged(offenders, sums.join("; "))
}

/// Checks that every etcd cluster can lose a member. A cluster that is too small for that already was before the run.
fn spare(scene: &GateInput, view: &EtcdView) -> Judged {
    let words = view.words().unwrap_or_default();
    let mut offenders = Vec::new();
    for cluster in view.clusters() {
        let Some(quorum) = cluster.quorum().filter(|_| !cluster.is_silent()) else {
            return Err(absent(&words));
        };
        match quorum.margin() {
            Some(0) if quorum.voters == 1 => {}
            Some(0) if is_planned(quorum) => {
                let what = format!("has {} members, and can lose none", quorum.voters);
                let hint = "add a third control-plane node: with two, etcd stops when either is away";
                let is_check = matches!(scene.purpose, ReadingPurpose::Check);
                offenders.extend(is_check.then(|| whole(cluster, what).hint(hint)));
            }
            None | Some(0) => offenders.extend(lost(cluster, &words)),
            Some(_) => {}
        }
    }
    judged(offenders, words)
}

/// Returns a prefix such as `main: ` if there are several etcd clusters.
pub(super) fn prefix(view: &EtcdView) -> String {
    if view.name.is_empty() { String::new() } else { format!("{}: ", view.name) }
}

/// Returns an offender for each unhealthy voter, or one for the cluster if all voters are healthy.
pub(super) fn lost(view: &EtcdView, sum: &str) -> Vec<Offender> {
    let ill = view.members.iter().filter(|member| !member.learner && !member.health.is_healthy());
    let missed = ill.filter(|member| !member.has_only_nospace());
    let missed = missed.map(|member| about(member, format!("is not healthy: {sum}")));
    let list: Vec<Offender> = if view.has_lost_quorum() {
        missed.map(|offender| offender.hint(RESTORE)).collect()
    } else {
        missed.collect()
    };
    let list: Vec<Offender> = nospace::offender(view).into_iter().chain(list).collect();
    if list.is_empty() { vec![whole(view, sum.to_owned())] } else { list }
}

const DIFFER: crate::domain::command::LazyText = crate::domain::command::LazyText(|| {
    format!(
        "stop writing and take a snapshot of each member; the one that differs from the others has to join again: {}",
        crate::cmd!("pitstop replace NODE")
    )
});
const LOOK: &str = "etcdctl endpoint status --cluster -w table";

/// Builds the offender for a member, with a hint on how to fix it.
pub(super) fn about(member: &MemberRow, what: String) -> Offender {
    let offender = Offender::new("EtcdMember", member.label(), what)
        .since(member.status.as_ref().filter(|_| !member.speaks()).map(|status| status.at))
        .hint(member.cure().unwrap_or_else(|| LOOK.to_owned()));
    match &member.node {
        Some(node) => offender.of(format!("node {node}")),
        None => offender,
    }
}

fn whole(view: &EtcdView, what: String) -> Offender {
    Offender::new("EtcdCluster", view.label(), what).hint(view.cure().unwrap_or_else(|| LOOK.to_owned()))
}

/// Returns whether `member` is the one about to go down with the node. Problems that affect only that member do not
/// fail the check.
fn goes(scene: &GateInput, view: &EtcdView, member: &MemberRow) -> bool {
    let is_its_own = member.node.is_some() && member.node == scene.node && !member.learner;
    let goes = matches!(scene.purpose, ReadingPurpose::Before { .. } | ReadingPurpose::Loss { .. });
    is_its_own && view.alarms().is_empty() && goes
}

/// Returns a member's problems. For the member that is going down, returns only those that also affect others.
fn concerns(scene: &GateInput, view: &EtcdView, member: &MemberRow) -> Vec<String> {
    if goes(scene, view, member) {
        MemberRow { health: MemberHealth::Healthy, lag: None, ..member.clone() }.concerns()
    } else {
        member.concerns()
    }
}

/// Checks that all members are healthy and that the leader and term are stable across two samples.
pub(super) fn healthy(scene: &GateInput) -> Judged {
    if is_left_out(scene) {
        return needless("etcd is not configured");
    }
    if let Some(why) = &scene.other_store {
        return needless(why);
    }
    let view = match (view(scene), nospace::alarm(scene)) {
        // The health ports report the alarm even if the member list cannot be read.
        (Err(_), Some(alarm)) => return judged(vec![alarm], String::new()),
        (view, _) => view?,
    };
    let mut offenders: Vec<Offender> = view.clusters().flat_map(|cluster| ailments(scene, cluster)).collect();
    if let Some(samples) = &scene.etcd {
        match stability(scene, samples) {
            Ok(found) => offenders.extend(found),
            Err(report) => return Err(report),
        }
    }
    let evidence: Vec<String> = view.clusters().map(|cluster| standing(scene, cluster)).collect();
    let evidence = format!("{}{}", evidence.join("; "), advice(view));
    judged(offenders, evidence)
}

fn ailments(scene: &GateInput, view: &EtcdView) -> Vec<Offender> {
    let mut offenders: Vec<Offender> =
        view.disagreement.iter().map(|words| whole(view, words.clone())).collect();
    offenders.extend(nospace::offender(view));
    for member in &view.members {
        let member = &nospace::without_alarm(member);
        let concerns = concerns(scene, view, member);
        if !concerns.is_empty() {
            offenders.push(about(member, concerns.join("; ")));
        }
    }
    offenders.extend(alarms_of_nobody(view));
    match view.leader() {
        Some(leader) => {
            let strays = view.strays(leader).into_iter().filter(|(member, _)| !goes(scene, view, member));
            offenders.extend(strays.map(|(member, words)| about(member, words)));
        }
        None if !view.is_silent() => {
            let leaderless = whole(view, "has no leader that most voters agree on".to_owned());
            offenders.push(if view.has_lost_quorum() { leaderless.hint(RESTORE) } else { leaderless });
        }
        None => {}
    }
    offenders
}

fn standing(scene: &GateInput, view: &EtcdView) -> String {
    let leader = view.leader().map_or_else(|| "none".to_owned(), MemberRow::label);
    let term = term(view).map_or_else(String::new, |term| format!(", term {term}"));
    let (gone, stay): (Vec<_>, Vec<_>) = view.members.iter().partition(|member| goes(scene, view, member));
    let lag = stay.iter().filter_map(|member| member.lag).max().unwrap_or(0);
    let words = format!("{}leader {leader}{term} on two samples, {lag} entries behind at most", prefix(view));
    gone.into_iter().fold(words, |words, member| {
        let others = concerns(scene, view, member);
        let own = member.concerns().into_iter().filter(|concern| !others.contains(concern));
        own.fold(words, |words, concern| format!("{words}; {}, which goes, {concern}", member.label()))
    })
}

/// Returns offenders for alarms of members that no longer exist. etcd keeps such alarms and rejects writes because of
/// them.
fn alarms_of_nobody(view: &EtcdView) -> Vec<Offender> {
    let is_listed = |alarm: &Alarm| view.members.iter().any(|row| alarm.names(row.id));
    let orphans = view.alarms().into_iter().filter(|alarm| !is_listed(alarm));
    orphans
        .map(|alarm| whole(view, format!("alarm {} of a member that is not listed", alarm.trouble)))
        .collect()
}

/// Formats the members' advisories, which do not fail the check, without duplicates.
fn advice(view: &EtcdView) -> String {
    let mut words: Vec<String> = view.all_members().flat_map(MemberRow::advice).collect();
    words.sort();
    words.dedup();
    words.into_iter().fold(String::new(), |text, word| text + "; " + &word)
}

fn term(view: &EtcdView) -> Option<u64> {
    view.members.iter().filter_map(|member| member.status.as_ref()).map(|status| status.term).max()
}

fn stability(scene: &GateInput, samples: &Samples) -> Result<Vec<Offender>, Report> {
    let first = samples.first.as_ref().map_err(Clone::clone)?;
    let second = samples.second.as_ref().map_err(Clone::clone)?;
    let pairs = second.clusters().filter_map(|second| {
        let first = first.clusters().find(|first| first.name == second.name)?;
        Some((first, second))
    });
    Ok(pairs.flat_map(|(first, second)| between(scene, first, second)).collect())
}

fn between(scene: &GateInput, first: &EtcdView, second: &EtcdView) -> Vec<Offender> {
    let span = brief(second.at.since(first.at));
    let mut offenders = Vec::new();
    if term(first) != term(second) {
        let what = format!("changed its raft term within {span}: elections are going on");
        offenders.push(whole(second, what));
    } else if first.leader().map(|leader| leader.id) != second.leader().map(|leader| leader.id) {
        offenders.push(whole(second, format!("changed its leader within {span}")));
    }
    for member in &second.members {
        let earlier = first.members.iter().find(|known| known.id == member.id).and_then(|known| known.lag);
        if let (Some(then), Some(lag)) = (earlier, member.lag)
            && lag >= LAG_LIMIT
            && lag > then
            && !goes(scene, second, member)
        {
            offenders.push(about(member, format!("falls further behind: {then}, then {lag} entries")));
        }
    }
    offenders
}

/// Checks that a quorum read succeeds, through a remaining member before the reboot and through the node's own member
/// after it.
pub(super) fn read(scene: &GateInput) -> Judged {
    if let Some(why) = &scene.other_store {
        return needless(why);
    }
    let hosted_none = matches!(&scene.purpose, ReadingPurpose::Return { checkpoint, .. } if checkpoint.member_before.is_none());
    if hosted_none || view(scene).is_ok_and(|view| hosts_none(scene, view)) {
        return needless("the node hosts no etcd member");
    }
    match &scene.quorum_read {
        Some(Ok(took)) => judged(Vec::new(), format!("answered in {}", brief(*took))),
        Some(Err(report)) => judged(
            vec![
                Offender::new("EtcdCluster", "etcd", format!("read failed: {}", report.line()))
                    .hint("etcdctl endpoint health --cluster -w table"),
            ],
            String::new(),
        ),
        None => Err(absent("etcd is not configured")),
    }
}

/// Checks that the node's member has returned with the same ID, is healthy and has caught up with the others.
pub(super) fn member(scene: &GateInput) -> Judged {
    let Some(checkpoint) = scene.checkpoint() else {
        return Err(absent("the member before is unknown"));
    };
    if let Some(why) = &scene.other_store {
        return needless(why);
    }
    let view = view(scene)?;
    let all: Vec<&MemberBefore> = checkpoint.member_before.iter().chain(&checkpoint.members_beside).collect();
    if all.is_empty() {
        return needless("the node hosted no etcd member before");
    }
    let (mut offenders, mut words) = (Vec::new(), Vec::new());
    for before in all {
        let Some(cluster) = view.clusters().find(|cluster| cluster.name == before.cluster) else {
            let why = format!("etcd {} was there before, and is not looked at now", before.cluster);
            return Err(absent(&why));
        };
        let (found, evidence) = returned(scene, cluster, before);
        offenders.extend(found);
        words.push(evidence);
    }
    judged(offenders, words.join("; "))
}

fn returned(scene: &GateInput, view: &EtcdView, before: &MemberBefore) -> (Vec<Offender>, String) {
    let row = scene.node.as_ref().and_then(|node| view.on_node(node));
    let Some(row) = row else {
        let name = scene.node.as_ref().map_or("", |node| node.as_str());
        let what = "is not there: no member on this node answers";
        return (vec![Offender::new("EtcdMember", name, what)], String::new());
    };
    let mut offenders = losses(view, row, before);
    offenders.extend(row.concerns());
    let applied = row.status.as_ref().map_or(0, |status| status.applied);
    let sample = scene.etcd.as_ref().and_then(|samples| samples.first.as_ref().ok());
    let first = sample.and_then(|view| view.clusters().find(|cluster| cluster.name == before.cluster));
    if let Some(behind) = first.and_then(|view| lag_of(view, row.id)).filter(|lag| *lag >= LAG_LIMIT) {
        offenders.push(format!("was {behind} entries behind at the sample before"));
    }
    // It must have every entry from before the reboot and every entry that the others had in the first sample.
    let head = first.and_then(head).map_or(before.index, |head| head.max(before.index));
    if applied < head {
        offenders.push(format!("has applied {applied} of the {head} entries that there were"));
    }
    let offenders = offenders.into_iter().map(|what| about(row, what)).collect();
    (offenders, format!("{}{:x}, applied {applied}", prefix(view), row.id))
}

/// Returns the signs that a member came back without its data. Waiting resolves none of them.
fn losses(view: &EtcdView, row: &MemberRow, before: &MemberBefore) -> Vec<String> {
    let mut signs = Vec::new();
    if row.id != before.id {
        signs.push(format!(
            "is {:x} now and was {:x}: its data directory was lost or replaced. Stop here",
            row.id, before.id
        ));
    }
    if view.cluster_id.is_some() && before.cluster_id.is_some() && view.cluster_id != before.cluster_id {
        signs.push("belongs to another etcd cluster now, stop here".to_owned());
    }
    // The member has applied every entry, yet its revision is lower than before.
    let status = row.status.as_ref().filter(|status| row.speaks() && status.applied >= before.index);
    if let Some(revision) = status.map(|status| status.revision).filter(|now| *now < before.revision) {
        signs.push(format!(
            "its revision went back from {} to {revision}: its data was replaced, stop here",
            before.revision
        ));
    }
    signs
}

/// Describes the evidence that the node's member came back without its data, if there is any.
pub fn lost_data(scene: &GateInput) -> Option<String> {
    let ReadingPurpose::Return { checkpoint, .. } = &scene.purpose else { return None };
    let (view, node) = (view(scene).ok()?, scene.node.as_ref()?);
    checkpoint.member_before.iter().chain(&checkpoint.members_beside).find_map(|before| {
        let cluster = view.clusters().find(|cluster| cluster.name == before.cluster)?;
        let row = cluster.on_node(node)?;
        let signs = losses(cluster, row, before);
        (!signs.is_empty()).then(|| format!("etcd member {} {}", row.label(), signs.join("; ")))
    })
}

fn head(view: &EtcdView) -> Option<u64> {
    let speaking = view.members.iter().filter(|member| member.speaks());
    speaking.filter_map(|member| Some(member.status.as_ref()?.index)).max()
}

fn lag_of(view: &EtcdView, id: u64) -> Option<u64> {
    view.members.iter().find(|member| member.id == id)?.lag
}

/// Checks that the members of each cluster have identical keyspace hashes.
pub(super) fn hash(scene: &GateInput) -> Judged {
    if let Some(why) = &scene.other_store {
        return needless(why);
    }
    if view(scene).is_ok_and(|view| view.clusters().all(|cluster| cluster.members.len() == 1)) {
        return needless("there is only one member");
    }
    match &scene.hash {
        Some(Ok(all)) => compared(all),
        Some(Err(report)) => Err(report.clone()),
        None if scene.etcd.is_some() => {
            Err(absent("read when everything else is in order, as each member reads all its keys"))
        }
        None => Err(absent("etcd is not configured")),
    }
}

/// Compares hashes within each cluster, skipping clusters that have a single member.
fn compared(all: &[KeyspaceHash]) -> Judged {
    let (mut offenders, mut words) = (Vec::new(), Vec::new());
    for hash in all.iter().filter(|hash| all.len() == 1 || hash.readings.len() > 1) {
        match hash.agrees() {
            Some(true) => {
                words.push(format!("{} members agree at revision {}", hash.readings.len(), hash.revision));
            }
            Some(false) => {
                let said: Vec<String> =
                    hash.readings.iter().map(|said| format!("{} {:08x}", said.member, said.hash)).collect();
                let why = format!("keyspaces differ at revision {}: {}", hash.revision, said.join(", "));
                let offender = Offender::new("EtcdCluster", "etcd", why);
                offenders.push(offender.hint(DIFFER));
            }
            None if offenders.is_empty() => {
                return Err(absent("the members cannot be compared now"));
            }
            None => {}
        }
    }
    judged(offenders, words.join("; "))
}
