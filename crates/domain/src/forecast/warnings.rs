//! Builds warnings about the side effects of evicting a pod.

use super::verdict::MergedPod;
use super::{ForecastInput, Hazard, has_daemonset};
use crate::time::format_duration;
use crate::{ClusterState, DrainOptions, NodeName, PodClass, PodRow, Text};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of active pods by owner UID.
type OwnerCounts<'a> = BTreeMap<&'a str, usize>;

/// Counts active pods by owner UID in the namespaces that have pods on `nodes`.
pub(super) fn count_pods_by_owner<'a>(cluster: &'a ClusterState, nodes: &[NodeName]) -> OwnerCounts<'a> {
    let leaving = nodes.iter().flat_map(|node| cluster.pods().on_node(node));
    let namespaces: BTreeSet<&Text> = leaving.map(|pod| &pod.key.namespace).collect();
    let mut siblings = BTreeMap::new();
    for pod in namespaces.into_iter().flat_map(|namespace| cluster.pods().in_namespace(namespace)) {
        if let Some(owner) = pod.owner.as_ref().filter(|_| pod.is_active()) {
            *siblings.entry(owner.uid.as_str()).or_default() += 1;
        }
    }
    siblings
}

/// Returns the warnings for one pod, such as lost local data, finalizers or bypassed PDBs.
pub(super) fn for_pod(
    input: &ForecastInput<'_>,
    options: &DrainOptions,
    pod: &MergedPod<'_>,
    siblings: &OwnerCounts<'_>,
) -> Vec<String> {
    let (row, mut warnings) = (pod.row, Vec::new());
    if let (PodClass::Terminating, Some(deadline)) = (&pod.class, row.deleting)
        && input.now > deadline
    {
        let delay = format_duration(input.now.since(deadline));
        warnings.push(format!("its grace period expired {delay} ago; it may be stuck"));
    }
    let finalizers = row.custom_finalizers();
    if matches!(pod.class, PodClass::Evict | PodClass::Terminating) && !finalizers.is_empty() {
        warnings.push(format!("not deleted until its finalizers are removed: {}", finalizers.join(", ")));
    }
    if matches!(pod.class, PodClass::Evict | PodClass::Refuse(_)) {
        warnings.extend(crate::pod_wait::warning(row, options));
    }
    if pod.class != PodClass::Evict {
        return warnings;
    }
    if !row.empty_dirs.is_empty() {
        warnings.push(format!("local data will be lost: emptyDir {}", row.empty_dirs.join(", ")));
    }
    if let Some(rules) = row.rules.as_ref().filter(|rules| !rules.host_paths.is_empty()) {
        let paths = rules.host_paths.join(", ");
        warnings.push(format!("hostPath data in {paths} stays on this node and is unavailable elsewhere"));
    }
    warnings.extend(grace_period_warning(options, row));
    warnings.extend(owner_warning(input, row, siblings));
    warnings.extend(pod.replacement.warning());
    if let Some(Hazard::Inconclusive(why)) = input.inspection.hazards.get(&row.key) {
        warnings.push(format!("its replacement may not start: {why}"));
    }
    if options.disable_eviction {
        let covering = input.cluster.budgets_covering(row);
        warnings.extend(covering.map(|budget| format!("bypasses PDB {} ({})", budget.key, budget.demand)));
    }
    warnings
}

fn grace_period_warning(options: &DrainOptions, row: &PodRow) -> Option<String> {
    let grace = if options.grace_period < 0 { row.grace_secs } else { options.grace_period };
    let grace = Duration::from_secs(u64::try_from(grace).unwrap_or(0));
    (!options.timeout.is_zero() && grace > options.timeout).then(|| {
        let (grace, timeout) = (format_duration(grace), format_duration(options.timeout));
        format!("may take up to {grace} to terminate, longer than --timeout ({timeout})")
    })
}

fn owner_warning(input: &ForecastInput<'_>, row: &PodRow, siblings: &OwnerCounts<'_>) -> Option<String> {
    let Some(owner) = &row.owner else { return Some("will not be recreated".to_owned()) };
    if !has_daemonset(input, row) {
        return Some("will not be recreated; its DaemonSet no longer exists".to_owned());
    }
    let is_replicated = matches!(owner.kind.as_str(), "ReplicaSet" | "StatefulSet" | "ReplicationController");
    let is_only = siblings.get(owner.uid.as_str()).copied().unwrap_or(0) <= 1;
    (is_replicated && is_only).then(|| {
        format!("single replica of {} {}: unavailable until its replacement is Ready", owner.kind, owner.name)
    })
}
