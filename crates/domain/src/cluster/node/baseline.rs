//! Records what a node offers before its maintenance, and finds what it lacks afterward.

use super::condition::{NodeCondition, Polarity};
use super::{NodeRow, OUT_OF_SERVICE};
use crate::base::text::format_bytes;
use crate::cluster::pod::PodRow;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The memory or storage that a new kernel may reserve for itself, limited to between 2% and 10% of the
/// total.
const SIZE_TOLERANCE: u64 = 256 << 20;

/// The state of a node before a run changed it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeBaseline {
    /// `status.allocatable`, with CPU in millicores.
    allocatable: BTreeMap<String, u64>,
    conditions: Vec<NodeCondition>,
    pressure: Vec<String>,
    /// The keys of the taints that blocked scheduling.
    taints: BTreeSet<String>,
    /// The namespace and name of each DaemonSet that had a Ready pod on the node.
    pub daemon_sets: BTreeSet<(String, String)>,
}

/// Returns the namespace and name of the DaemonSet that controls `pod`, if one does.
pub fn daemon_set_of(pod: &PodRow) -> Option<(String, String)> {
    let owner = pod.owner.as_ref().filter(|_| pod.is_daemon())?;
    Some((pod.key.namespace.to_string(), owner.name.to_string()))
}

impl NodeBaseline {
    /// Records `node` and the `pods` on it.
    pub fn record<'a>(node: &NodeRow, pods: impl Iterator<Item = &'a PodRow>) -> Self {
        Self {
            allocatable: allocatable(node),
            conditions: node.conditions.clone(),
            pressure: node.pressure.clone(),
            taints: node.blocking_taints().map(|taint| taint_key(taint).to_owned()).collect(),
            daemon_sets: pods
                .filter(|pod| pod.has_ready_condition && pod.is_active())
                .filter_map(daemon_set_of)
                .collect(),
        }
    }

    /// Describes each resource, condition and taint in which `node` is worse than it was. `peers` are the
    /// other nodes.
    pub fn regressions(&self, node: &NodeRow, peers: &[&NodeRow]) -> Vec<String> {
        let current = allocatable(node);
        let resources = self.allocatable.iter().filter_map(|(name, before)| {
            let now = current.get(name).copied().unwrap_or(0);
            let shown = format_amount(name, now);
            let was = format_amount(name, *before);
            (before.saturating_sub(now) > tolerance(name, *before))
                .then(|| format!("has {shown} allocatable {name} (was {was})"))
        });

        // The `node` check covers NetworkUnavailable.
        let pressure =
            node.pressure.iter().filter(|kind| *kind != "Network" && !self.pressure.contains(kind));
        let pressure = pressure.map(|kind| format!("reports {kind}Pressure=True (was False)"));
        let changed = node.conditions.iter().filter_map(|now| {
            let before = self.conditions.iter().find(|before| before.kind == now.kind);
            let was = before.map_or("not reported", NodeCondition::status_text);
            is_worse(before, now, peers).then(|| format!("reports {now}, which was {was}"))
        });

        let dropped = self.conditions.iter().filter(|before| {
            let was_healthy = before.polarity() == Polarity::HealthyIfTrue && !before.is_problem();
            was_healthy && node.condition(&before.kind).is_none()
        });
        let dropped = dropped.map(|before| format!("no longer reports {}, which was True", before.kind));
        let is_new = |taint: &&str| !self.taints.contains(taint_key(taint)) && !mirrors_condition(taint);
        let taints = node.blocking_taints().filter(is_new).map(|taint| format!("has the new taint {taint}"));
        resources.chain(pressure).chain(changed).chain(dropped).chain(taints).collect()
    }
}

fn allocatable(node: &NodeRow) -> BTreeMap<String, u64> {
    let mut all = BTreeMap::new();
    if let Some(amounts) = &node.allocatable {
        all.extend(
            amounts
                .others
                .iter()
                .flat_map(|others| others.iter())
                .map(|(name, count)| (name.clone(), *count)),
        );
        all.extend([("cpu".to_owned(), amounts.cpu_milli), ("memory".to_owned(), amounts.memory)]);
    }

    all.extend(node.pod_capacity.map(|pods| ("pods".to_owned(), u64::from(pods))));
    // Newer kubelets drop the limits of in-tree volume plugins, which CSINode objects have replaced.
    all.retain(|name, _| !name.starts_with("attachable-volumes-"));
    all
}

fn tolerance(resource: &str, amount: u64) -> u64 {
    match resource {
        "memory" | "ephemeral-storage" => SIZE_TOLERANCE.clamp(amount / 50, amount / 10),
        _ => 0,
    }
}

fn format_amount(resource: &str, amount: u64) -> String {
    match resource {
        "cpu" if amount.is_multiple_of(1000) => (amount / 1000).to_string(),
        "cpu" => format!("{amount}m"),
        "memory" | "ephemeral-storage" => format_bytes(amount),
        _ if resource.starts_with("hugepages-") => format_bytes(amount),
        _ => amount.to_string(),
    }
}

/// Returns whether a condition has changed for the worse.
///
/// If its type does not reveal what is healthy, any change counts unless most peers that report it have the
/// new status.
fn is_worse(before: Option<&NodeCondition>, now: &NodeCondition, peers: &[&NodeRow]) -> bool {
    let status_before = before.map_or(Some(false), |before| before.status);
    match now.polarity() {
        Polarity::Informational => false,
        Polarity::HealthyIfTrue => now.is_problem() && !before.is_some_and(NodeCondition::is_problem),
        Polarity::ProblemIfTrue => {
            now.status != status_before && now.status != Some(false) && status_before != Some(true)
        }
        Polarity::Unrecognized => {
            let statuses =
                || peers.iter().filter_map(|peer| peer.condition(&now.kind)).map(|other| other.status);
            let is_usual = statuses().filter(|status| *status == now.status).count() * 2 > statuses().count();
            status_before.is_some() && now.status != status_before && !is_usual
        }
    }
}

fn taint_key(taint: &str) -> &str {
    taint.split(['=', ':']).next().unwrap_or_default()
}

/// Returns whether Kubernetes derives the taint from a condition, which is checked itself.
fn mirrors_condition(taint: &str) -> bool {
    taint.starts_with("node.kubernetes.io/") && taint_key(taint) != OUT_OF_SERVICE
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::node::sample;
    use crate::cluster::scheduling::ResourceAmounts;

    fn with_resources(cpu_milli: u64, memory_mib: u64, others: &[(&str, u64)]) -> NodeRow {
        let others = others.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
        let amounts = ResourceAmounts { cpu_milli, memory: memory_mib << 20, others: Some(Box::new(others)) };
        NodeRow { allocatable: Some(amounts), ..sample() }
    }

    fn with_condition(kind: &str, status: Option<bool>) -> NodeRow {
        let condition = NodeCondition { kind: kind.into(), status, reason: String::new(), since: None };
        NodeRow { conditions: vec![condition], ..sample() }
    }

    fn compare(before: &NodeRow, after: &NodeRow) -> Vec<String> {
        NodeBaseline::record(before, std::iter::empty()).regressions(after, &[])
    }

    #[test]
    fn reports_lost_resources_with_both_figures() {
        let before = with_resources(8000, 32_768, &[("example.com/gpu", 8), ("hugepages-1Gi", 4 << 30)]);
        let after = NodeRow { pod_capacity: Some(30), ..with_resources(3500, 30_720, &[]) };
        assert_eq!(
            compare(&before, &after),
            [
                "has 3500m allocatable cpu (was 8)",
                "has 0 allocatable example.com/gpu (was 8)",
                "has 0 B allocatable hugepages-1Gi (was 4.0 GiB)",
                "has 30.0 GiB allocatable memory (was 32.0 GiB)",
                "has 30 allocatable pods (was 110)",
            ]
        );
        assert!(compare(&after, &before).is_empty());
    }

    #[test]
    fn tolerates_what_an_update_changes() {
        for (before, after) in [(4096, 3900), (262_144, 260_000)] {
            let before = with_resources(2000, before, &[("attachable-volumes-aws-ebs", 25)]);
            assert!(compare(&before, &with_resources(2000, after, &[])).is_empty());
        }
        assert_eq!(compare(&with_resources(2000, 1024, &[]), &with_resources(2000, 800, &[])).len(), 1);
    }

    #[test]
    fn reports_only_conditions_that_became_worse() {
        let yes = Some(true);
        let no = Some(false);
        let table = [
            ("KernelDeadlock", no, yes, true),
            ("KernelDeadlock", no, None, true),
            ("KernelDeadlock", yes, yes, false),
            ("KernelDeadlock", yes, no, false),
            ("StorageReady", yes, no, true),
            ("StorageReady", yes, None, true),
            ("StorageReady", no, no, false),
            ("RebootRequired", yes, no, false),
            ("SysctlChanged", no, yes, false),
            ("NvmeWorn", no, yes, true),
            ("NvmeWorn", yes, yes, false),
        ];

        for (kind, before, after, is_reported) in table {
            let found = compare(&with_condition(kind, before), &with_condition(kind, after));
            assert_eq!(found.len(), usize::from(is_reported), "{kind}: {before:?} to {after:?}");
        }
        assert_eq!(compare(&sample(), &with_condition("KernelDeadlock", yes)).len(), 1);
        assert_eq!(compare(&with_condition("StorageReady", yes), &sample()).len(), 1);

        let odd = with_condition("NvmeWorn", yes);
        let usual = with_condition("NvmeWorn", no);
        assert!(NodeBaseline::record(&odd, std::iter::empty()).regressions(&usual, &[&usual]).is_empty());
    }

    #[test]
    fn reports_new_blocking_taints_and_pressure() {
        let tainted =
            |taints: &str| NodeRow { taints: taints.split(' ').map(Into::into).collect(), ..sample() };
        let mut after = tainted(
            "dedicated=b:NoSchedule readiness.k8s.io/gpu=pending:NoSchedule node.kubernetes.io/not-ready:NoExecute \
             node.kubernetes.io/unschedulable:NoSchedule pitstop.dev/scheduled:PreferNoSchedule",
        );

        after.pressure.push("Disk".into());
        assert_eq!(
            compare(&tainted("dedicated=a:NoSchedule"), &after),
            [
                "reports DiskPressure=True (was False)",
                "has the new taint readiness.k8s.io/gpu=pending:NoSchedule"
            ]
        );
    }
}
