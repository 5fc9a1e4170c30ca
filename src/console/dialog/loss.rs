//! Describes the impact of replacing a node: what is permanently lost and what the cluster retains.

use super::{Fact, FactTone};
use crate::console::model::Model;
use crate::console::panes::pods_on;
use crate::domain::guard::Request;
use crate::domain::ids::NodeName;
use crate::domain::text::count;
use crate::domain::time::{Stamp, brief};

/// Describes the impact of replacing each node in `request`.
pub(super) fn facts(model: &Model, request: &Request) -> Vec<Fact> {
    request.nodes.iter().flat_map(|node| of_node(model, node)).collect()
}

/// Returns when a host became unreachable. Uses the time when the node stopped being Ready if that is earlier, because
/// a new console has only its own attempts to go by.
pub(super) fn silent_since(model: &Model, node: &NodeName) -> Option<Stamp> {
    let away = model.known.away.get(node)?.since;
    let row = model.known.cluster.nodes.get(node).filter(|row| !row.is_ready());
    Some(row.and_then(|row| row.ready_since).map_or(away, |down| down.min(away)))
}

fn of_node(model: &Model, node: &NodeName) -> Vec<Fact> {
    let known = &model.known;
    let mut facts = Vec::new();
    if let Some(since) = silent_since(model, node) {
        facts.push(Fact::plain(
            "away",
            format!("no answer from its host for {}", brief(model.now.since(since))),
        ));
    }
    let (mut label, mut sums) = ("lost for good", Vec::new());
    for cluster in known.cluster.etcd.iter().flat_map(|etcd| etcd.clusters()) {
        let (Some(member), Some(quorum)) = (cluster.on_node(node), cluster.quorum()) else { continue };
        let words = format!("its {} member {:x} is removed", cluster.label(), member.id);
        facts.push(Fact::toned(FactTone::Bad, std::mem::take(&mut label), words));
        let words = quorum.words_without(member);
        sums.push(Fact::plain("quorum", words));
    }
    facts.push(Fact::toned(FactTone::Bad, label, "its Node object, and all data on its local volumes"));
    facts.extend(sums);
    if let Some(pods) = pods_on(model, node) {
        let words = format!("{} on it: deleted, and started elsewhere where possible", count(pods, "pod"));
        facts.push(Fact::plain("pods", words));
    }
    facts.push(Fact::toned(
        FactTone::Attention,
        "then",
        "A new machine takes its name. Never start the old one again: two with one identity lose data",
    ));
    facts
}
