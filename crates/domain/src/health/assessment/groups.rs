//! Merges the findings of nodes, or of a workload's pods, that have failed together.

use super::nodes::NEW_NODE_GRACE;
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::offender::{Offender, OffenderKind};
use crate::base::text::{abbreviate, pluralize, prefixed};
use crate::base::time::Stamp;
use crate::cluster::node::{NodeRow, Readiness, ZONE_LABEL};
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::Application;
use crate::health::finding::Finding;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Nodes that fall silent further apart than this have not failed together.
const MAX_GAP: Duration = Duration::from_mins(2);
const MAX_NAMED: usize = 3;
const MAX_CONSEQUENCES: usize = 6;

/// A property that nodes can share, with the word that introduces its value.
type Property = (&'static str, fn(&NodeRow) -> Option<&str>);
const PROPERTIES: [Property; 5] = [
    ("zone", |row| row.labels.get(ZONE_LABEL)),
    ("pool", NodeRow::pool),
    ("kubelet", |row| Some(&row.version)),
    ("image", |row| Some(&row.os_image)),
    ("kernel", |row| Some(&row.kernel)),
];

/// Replaces each set of at least `min_size` related findings with one.
pub fn group_findings(
    findings: Vec<Finding>,
    cluster: &ClusterState,
    now: Stamp,
    min_size: usize,
) -> Vec<Finding> {
    let mut by_symptom: BTreeMap<Option<&str>, Vec<(usize, &NodeRow)>> = BTreeMap::new();
    let mut by_workload: BTreeMap<Application, Vec<usize>> = BTreeMap::new();
    for (index, finding) in findings.iter().enumerate() {
        if let Some(row) = failed_node(&finding.offender, cluster, now) {
            by_symptom.entry(row.ready_message.as_deref()).or_default().push((index, row));
        } else if let Some(workload) = workload_of(&finding.offender, cluster) {
            by_workload.entry(workload).or_default().push(index);
        }
    }

    let mut slots: Vec<Option<Finding>> = findings.into_iter().map(Some).collect();
    for (message, mut nodes) in by_symptom {
        nodes.sort_by_key(|(_, row)| row.ready_since);
        let is_together = |(_, earlier): &(usize, &NodeRow), (_, later): &(usize, &NodeRow)| {
            message.is_some()
                || later.ready_since.unwrap_or(now).since(earlier.ready_since.unwrap_or(now)) <= MAX_GAP
        };
        for group in nodes.chunk_by(is_together).filter(|group| group.len() >= min_size) {
            slots[group[0].0] = merge_nodes(group, &mut slots, cluster);
        }
    }
    for (workload, indexes) in by_workload.iter().filter(|(_, indexes)| indexes.len() >= min_size) {
        let pods: Vec<Finding> = indexes.iter().filter_map(|index| slots[*index].take()).collect();
        slots[indexes[0]] = merge_pods(workload, pods);
    }
    slots.into_iter().flatten().collect()
}

/// Maintenance may explain a cordoned node, and a silent control-plane node is a risk of its own.
fn failed_node<'c>(offender: &Offender, cluster: &'c ClusterState, now: Stamp) -> Option<&'c NodeRow> {
    let row = cluster
        .nodes
        .get(&NodeName::from(offender.name.as_str()))
        .filter(|row| offender.kind == OffenderKind::Node && !row.cordoned)?;
    let is_grouped = match row.readiness {
        Readiness::Ready => false,
        Readiness::NotReady => {
            row.ready_message.is_some()
                && row.created.is_none_or(|created| now.since(created) >= NEW_NODE_GRACE)
        }
        Readiness::Unknown => !row.is_control_plane() && !cluster.hosts_etcd(&row.name),
    };
    is_grouped.then_some(row)
}

fn workload_of(offender: &Offender, cluster: &ClusterState) -> Option<Application> {
    let node = cluster
        .nodes
        .get(offender.node.as_ref()?)
        .filter(|row| offender.kind == OffenderKind::Pod && !row.cordoned)?;
    let mut pods = cluster.pods().on_node(&node.name).iter();
    Application::from_pod(pods.find(|pod| {
        pod.key.name == offender.name && offender.namespace.as_deref() == Some(&pod.key.namespace)
    })?)
}

fn merge_pods(workload: &Application, pods: Vec<Finding>) -> Option<Finding> {
    let count = pluralize(pods.len(), "pod");
    let oldest = pods.into_iter().min_by_key(|finding| finding.offender.since)?;
    let pod = &oldest.offender;
    let offender = Offender {
        kind: workload.kind.as_str().into(),
        name: workload.name.to_string(),
        what: format!("has {count} failing; {} {}", pod.name, pod.what),
        pod: Some(pod.name.clone()),
        hint: Some(format!(
            "check what has changed in the {}, and read a pod's log: {}",
            workload.kind,
            crate::cmd!("kubectl -n {} logs {}", workload.namespace, pod.name)
        )),
        node: None,
        owner: None,
        ..pod.clone()
    };
    Some(Finding { offender, ..oldest })
}

/// Takes the findings of the nodes out of `slots`, together with those of the PDBs that have pods on them.
fn merge_nodes(
    group: &[(usize, &NodeRow)],
    slots: &mut [Option<Finding>],
    cluster: &ClusterState,
) -> Option<Finding> {
    let names: BTreeSet<&NodeName> = group.iter().map(|(_, row)| &row.name).collect();
    let mut own: Vec<Finding> = group.iter().filter_map(|(index, _)| slots[*index].take()).collect();

    let is_violated_by_them = |finding: &mut Finding| {
        let Offender { kind, namespace: Some(namespace), name, .. } = &finding.offender else { return false };
        let key = BudgetKey { namespace: namespace.as_str().into(), name: name.as_str().into() };
        let mut pods = cluster.pods().covered_by(&key).iter();
        *kind == OffenderKind::Pdb
            && pods.any(|pod| pod.node.as_ref().is_some_and(|node| names.contains(node)))
    };
    let budgets: Vec<String> = slots
        .iter_mut()
        .filter_map(|slot| slot.take_if(is_violated_by_them))
        .map(|it| it.offender.title())
        .collect();
    let others: BTreeSet<String> =
        own.iter_mut().flat_map(|finding| std::mem::take(&mut finding.consequences)).collect();

    let mut consequences = Vec::new();
    if !budgets.is_empty() {
        consequences.push(format!(
            "{} ({})",
            pluralize(budgets.len(), "PDB"),
            abbreviate(&budgets, MAX_NAMED)
        ));
    }

    if !others.is_empty() {
        consequences.push(abbreviate(&others, MAX_CONSEQUENCES));
    }

    let offender = describe_nodes(group[0].1, &names, cluster);
    Some(Finding {
        offender,
        consequences,
        nodes: names.into_iter().cloned().collect(),
        ..own.into_iter().next()?
    })
}

fn describe_nodes(first: &NodeRow, names: &BTreeSet<&NodeName>, cluster: &ClusterState) -> Offender {
    let has_control_plane =
        cluster.nodes.values().any(|row| row.is_control_plane() && names.contains(&row.name));
    let peers = cluster.nodes.values().filter(|row| has_control_plane || !row.is_control_plane());
    let (failed, spared): (Vec<&NodeRow>, Vec<&NodeRow>) = peers.partition(|row| names.contains(&row.name));

    // A value that every node has explains nothing. One that no healthy node has explains most.
    let candidates = PROPERTIES.iter().filter_map(|(word, read)| {
        let value = read(first).filter(|value| failed.iter().all(|row| read(row) == Some(value)))?;
        let healthy = spared.iter().filter(|row| row.is_ready() && read(row) == Some(value)).count();
        let label = if value.starts_with(word) { value.to_owned() } else { format!("{word} {value}") };
        (healthy * 2 < spared.iter().filter(|row| row.is_ready()).count()).then_some((healthy > 0, label))
    });
    let shared = candidates.min_by_key(|(is_partial, _)| *is_partial);

    let total = pluralize(failed.len() + spared.len(), if has_control_plane { "node" } else { "worker" });
    let listed =
        if names.len() <= MAX_NAMED { format!(" ({})", abbreviate(names, MAX_NAMED)) } else { String::new() };
    let scope = prefixed(
        ", ",
        shared
            .as_ref()
            .map(|(is_partial, label)| format!("all {} {label}", if *is_partial { "in" } else { "of" })),
    );

    let (what, hint) = match (&first.ready_message, &shared) {
        (Some(message), _) => (
            format!("are NotReady{scope}: {message}"),
            "their kubelets run; fix what they report, which has one cause".to_owned(),
        ),
        (None, Some((_, label))) => (
            format!("are down{scope}"),
            format!("check {label} before any single node, because they failed together"),
        ),
        (None, None) => (
            "are down".to_owned(),
            "they failed together; check what they share, such as the network or the way to the API"
                .to_owned(),
        ),
    };

    Offender::new("Nodes", format!("{} of {total}{listed}", names.len()), what)
        .since(first.ready_since)
        .hint(hint)
}
