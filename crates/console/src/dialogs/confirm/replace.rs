//! Describes the impact of replacing a node: what is permanently lost and what the cluster retains.

use crate::model::Model;
use crate::panes::pod_count;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{NodeName, Request, Stamp};

/// Describes the impact of replacing each node in `request`.
pub(super) fn facts(model: &Model, request: &Request) -> Vec<Fact> {
    request.nodes.iter().flat_map(|node| node_facts(model, node)).collect()
}

/// Returns when a host became unreachable. Uses the time when the node stopped being Ready if that is
/// earlier, because a new console has only its own attempts to go by.
pub(super) fn unreachable_since(model: &Model, node: &NodeName) -> Option<Stamp> {
    let first_failure = model.known.unreachable.get(node)?.since;
    let row = model.known.cluster.nodes.get(node).filter(|row| !row.is_ready());
    Some(row.and_then(|row| row.ready_since).map_or(first_failure, |down| down.min(first_failure)))
}

fn node_facts(model: &Model, node: &NodeName) -> Vec<Fact> {
    let observed = &model.known;
    let mut facts = Vec::new();
    if let Some(since) = unreachable_since(model, node) {
        facts.push(Fact::plain(
            "down",
            format!("host unreachable for {}", format_duration(model.now.since(since))),
        ));
    }

    let mut label = "irreversible";
    let mut quorum_facts = Vec::new();
    for cluster in observed.cluster.etcd.iter().flat_map(|etcd| etcd.clusters()) {
        let (Some(member), Some(quorum)) = (cluster.member_on(node), cluster.quorum()) else { continue };
        let text = format!("removes its {} member {:x}", cluster.label(), member.id);
        facts.push(Fact::with_tone(FactTone::Bad, std::mem::take(&mut label), text));
        let text = quorum.describe_removal(member);
        quorum_facts.push(Fact::plain("quorum", text));
    }

    facts.push(Fact::with_tone(
        FactTone::Bad,
        label,
        "deletes its Node object and all data on its local volumes",
    ));
    facts.extend(quorum_facts);

    if let Some(pods) = pod_count(model, node) {
        let text = format!("{} will be deleted and rescheduled if possible", pluralize(pods, "pod"));
        facts.push(Fact::plain("pods", text));
    }

    facts.push(Fact::with_tone(
        FactTone::Attention,
        "warning",
        "A new machine takes over its name. Never restart the old one: a duplicate identity causes data loss",
    ));
    facts
}
