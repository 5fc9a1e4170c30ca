//! The facts about etcd in confirmation dialogs: its state with a node down, the source of a snapshot, and
//! what a defragmentation reclaims.

use crate::model::Model;
use crate::status::phase::source_state;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::ids::NodeName;
use pitstop_domain::base::text::format_bytes;
use pitstop_domain::cluster::etcd::{EtcdView, MemberRow};
use pitstop_domain::cluster::feed::{Source, SourceState};

/// Returns the state of etcd unless it is unknown or out of date.
pub(super) fn current(model: &Model) -> Option<&EtcdView> {
    let is_stale = matches!(source_state(model, Source::Etcd), SourceState::Lost(_));
    model.known.cluster.etcd.as_ref().filter(|etcd| !is_stale && !etcd.is_unreachable())
}

/// Describes each etcd cluster as it will be while `node` is down or, if `is_removed` is set, after its
/// member is removed. Returns nothing for a worker.
pub(super) fn without_node(model: &Model, node: &NodeName, is_removed: bool) -> Vec<Fact> {
    let mut facts = Vec::new();
    for cluster in current(model).into_iter().flat_map(EtcdView::clusters) {
        let (Some(member), Some(now)) = (cluster.member_on(node), cluster.quorum()) else { continue };
        let after = if is_removed {
            now.after_removal(member)
        } else {
            pitstop_domain::cluster::etcd::Quorum { healthy: now.healthy_without(member), ..now }
        };
        let (tone, margin) = match after.margin() {
            None => (FactTone::Bad, "QUORUM IS LOST".to_owned()),
            Some(0) => (FactTone::Attention, "No other may fail".to_owned()),
            Some(spare) => (FactTone::Good, format!("{spare} more may fail")),
        };

        let voters = after.voters;
        let when = if is_removed { format!("Without {node}") } else { format!("While {node} is down") };
        let text = format!("{when}, {} of {voters} members are up. {margin}", after.healthy);
        facts.push(Fact::with_tone(tone, &cluster.label(), text));

        for other in
            cluster.members.iter().filter(|other| other.id != member.id && !other.health.is_healthy())
        {
            let state = if other.access_failure().is_some() { "cannot be observed" } else { "is unhealthy" };
            facts.push(Fact::with_tone(FactTone::Bad, "", format!("{} {state}", other.label())));
        }
        if !is_removed && voters > 1 && member.is_leader() {
            facts.push(Fact::with_tone(FactTone::Attention, "", format!("{node} is the leader now")));
        }
    }

    if facts.is_empty() && current(model).is_none() && model.known.cluster.hosts_control_plane_or_etcd(node) {
        facts.push(Fact::with_tone(FactTone::Attention, "etcd", "Unknown: there is no current status"));
    }
    facts
}

/// Returns whether the member on `node` leads an etcd cluster that has another member to take over.
pub(super) fn is_leader(model: &Model, node: &NodeName) -> bool {
    let mut clusters = current(model).into_iter().flat_map(EtcdView::clusters);
    clusters.any(|etcd| etcd.members.len() > 1 && etcd.member_on(node).is_some_and(MemberRow::is_leader))
}

/// Names the member that a snapshot will be read from, which is not the one on `excluded`.
pub(super) fn snapshot_source(model: &Model, excluded: Option<&NodeName>) -> Fact {
    match current(model).and_then(|etcd| etcd.snapshot_source(excluded)) {
        Some(member) => {
            let size = member.status.as_ref().map_or(0, |status| status.db_size);
            Fact::plain("source", format!("etcd on {}, about {}", member.label(), format_bytes(size)))
        }
        None => Fact::with_tone(FactTone::Attention, "source", "Unknown: no suitable etcd member responds"),
    }
}

/// Explains why etcd cannot be read, unless the run will get its certificates through a host pod.
pub(super) fn missing_access(model: &Model) -> Option<Fact> {
    let reason = current(model)?.unseen.as_ref().filter(|_| !crate::status::needs::uses_host_pods(model))?;
    Some(Fact::with_tone(FactTone::Bad, "etcd", reason))
}

/// Lists the members on `only` (or all) in the order of their defragmentation, with their sizes and the
/// expected saving.
pub(super) fn defragmentation(model: &Model, only: Option<&NodeName>) -> Vec<Fact> {
    let Some(etcd) = current(model) else {
        return vec![Fact::with_tone(FactTone::Attention, "size", "Unknown: there is no current status")];
    };

    let all = etcd.clusters().flat_map(|cluster| cluster.members.iter().map(move |member| (cluster, member)));
    let mut members: Vec<(&EtcdView, &MemberRow)> = all
        .filter(|(_, member)| !member.learner && only.is_none_or(|node| member.node.as_ref() == Some(node)))
        .collect();
    members.sort_by_key(|(_, member)| &member.node);

    let mut facts = Vec::new();
    let mut saving = 0;
    for (cluster, member) in members {
        let text = match member.current_status() {
            None => "unreachable, skipped".to_owned(),
            Some(status) if cluster.has_little_to_gain(member) => {
                format!("{}, little to reclaim, skipped", format_bytes(status.db_size))
            }
            Some(status) => {
                saving += status.db_size.saturating_sub(status.db_in_use);
                let leader = if member.is_leader() { "; transfers leadership first" } else { "" };
                format!(
                    "{} to about {}{leader}",
                    format_bytes(status.db_size),
                    format_bytes(status.db_in_use)
                )
            }
        };

        let name = format!("{} {}", member.label(), cluster.name);
        let label = if only.is_some() { "size" } else { "order" };
        facts.push(Fact::plain(
            if facts.is_empty() { label } else { "" },
            format!("{}: {text}", name.trim_end()),
        ));
    }

    facts.push(Fact::plain("saving", format!("about {}", format_bytes(saving))));
    facts
}

/// States whether a defragmentation will compact the key history first.
pub(super) fn compaction(model: &Model) -> Fact {
    if current(model).is_some_and(|etcd| etcd.clusters().any(EtcdView::is_full)) {
        let text = "etcd is full: its key history is compacted first, which cannot be undone and may reclaim more. \
                    The NOSPACE alarm is disarmed at the end";
        Fact::with_tone(FactTone::Bad, "compaction", text)
    } else {
        Fact::plain("compaction", "Only if etcd is full; otherwise the key history is kept")
    }
}
