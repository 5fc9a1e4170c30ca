//! Builds warnings about the side effects of evicting a pod.

use super::verdict::Merged;
use super::{ForecastInput, has_daemonset};
use crate::cluster::ClusterState;
use crate::config::DrainOptions;
use crate::drain::PodClass;
use crate::ids::{NodeName, Text};
use crate::pod::PodRow;
use crate::time::brief;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Counts active pods by owner UID in the namespaces that have pods on `nodes`.
pub(super) fn siblings<'a>(cluster: &'a ClusterState, nodes: &[NodeName]) -> BTreeMap<&'a str, usize> {
    let leaving = nodes.iter().flat_map(|node| cluster.pods().on(node));
    let namespaces: BTreeSet<&Text> = leaving.map(|pod| &pod.key.namespace).collect();
    let mut siblings = BTreeMap::new();
    for pod in namespaces.into_iter().flat_map(|namespace| cluster.pods().within(namespace)) {
        if let Some(owner) = pod.owner.as_ref().filter(|_| !pod.is_finished() && pod.deleting.is_none()) {
            *siblings.entry(owner.uid.as_str()).or_default() += 1;
        }
    }
    siblings
}

/// Returns the warnings for one pod, such as lost local data, finalizers or bypassed PDBs.
pub(super) fn of(
    scene: &ForecastInput<'_>,
    options: &DrainOptions,
    pod: &Merged<'_>,
    siblings: &BTreeMap<&str, usize>,
) -> Vec<String> {
    let (row, mut words) = (pod.row, Vec::new());
    if let (PodClass::Terminating, Some(end)) = (&pod.class, row.deleting)
        && scene.now > end
    {
        let late = brief(scene.now.since(end));
        words.push(format!("its grace period ended {late} ago; it may be stuck"));
    }
    let holders = row.holders();
    if matches!(pod.class, PodClass::Evict | PodClass::Terminating) && !holders.is_empty() {
        words.push(format!("goes only when its finalizers are removed: {}", holders.join(", ")));
    }
    if pod.class != PodClass::Evict {
        return words;
    }
    if !row.empty_dirs.is_empty() {
        words.push(format!("local data is lost: emptyDir {}", row.empty_dirs.join(", ")));
    }
    if let Some(rules) = row.rules.as_ref().filter(|rules| !rules.host_paths.is_empty()) {
        let paths = rules.host_paths.join(", ");
        words.push(format!("its data in {paths} (hostPath) stays on this node, and is missing elsewhere"));
    }
    words.extend(slow(options, row));
    words.extend(owner(scene, row, siblings));
    words.extend(pod.replacement.warning());
    if options.disable_eviction {
        let covering = scene.cluster.budgets_of(row);
        words.extend(covering.map(|budget| format!("bypasses budget {} ({})", budget.key, budget.demand)));
    }
    words
}

fn slow(options: &DrainOptions, row: &PodRow) -> Option<String> {
    let grace = if options.grace_period < 0 { row.grace_secs } else { options.grace_period };
    let grace = Duration::from_secs(u64::try_from(grace).unwrap_or(0));
    let limit = options.timeout;
    let words = || {
        format!(
            "may take up to {} to stop, longer than the time limit of {} (--timeout)",
            brief(grace),
            brief(limit)
        )
    };
    (!limit.is_zero() && grace > limit).then(words)
}

fn owner(scene: &ForecastInput<'_>, row: &PodRow, siblings: &BTreeMap<&str, usize>) -> Option<String> {
    let Some(owner) = &row.owner else { return Some("it will not come back".to_owned()) };
    if !has_daemonset(scene, row) {
        return Some("its DaemonSet does not exist any more: it will not come back".to_owned());
    }
    let is_counted = matches!(owner.kind.as_str(), "ReplicaSet" | "StatefulSet" | "ReplicationController");
    let is_only = siblings.get(owner.uid.as_str()).copied().unwrap_or(0) <= 1;
    (is_counted && is_only)
        .then(|| format!("the only pod of {} {}: a gap until the next is Ready", owner.kind, owner.name))
}
