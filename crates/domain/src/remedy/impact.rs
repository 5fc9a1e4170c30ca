//! What a remedy that bypasses a PodDisruptionBudget (PDB) puts at risk: data and availability.

use super::{BudgetFacts, Remedy};
use crate::base::ids::{BudgetKey, NodeName};
use crate::cluster::operators::Operator;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;

/// Why a pod may hold data that its PDB protects. Returns `None` only for a pod that is known to be stateless.
fn holds_data(pod: &PodRow) -> Option<String> {
    let name = &pod.key.name;
    if let Some(operator) = Operator::from_labels(&pod.labels) {
        return Some(format!("{name} is managed by {} ({})", operator.name, operator.loss));
    }
    if let Some(claim) = pod.claims.iter().find(|claim| !pod.is_ephemeral(claim)) {
        return Some(format!("{name} mounts PersistentVolumeClaim {claim}"));
    }
    if let Some(path) = pod.rules.iter().flat_map(|rules| &rules.host_paths).next() {
        return Some(format!("{name} stores data in hostPath {path}"));
    }
    let owner = pod.owner.as_ref().filter(|owner| owner.kind == "StatefulSet" || !owner.is_builtin())?;
    Some(format!("{name} belongs to {} {}", owner.kind, owner.name))
}

/// Whether removing the `removed` pods leaves one of the workloads in `pods` without a healthy pod.
pub(super) fn causes_downtime(pods: &[&PodRow], removed: impl Fn(&PodRow) -> bool) -> bool {
    let healthy = || pods.iter().copied().filter(|pod| pod.ready && pod.deleting.is_none());
    let has_survivor =
        |lost: &PodRow| healthy().any(|pod| !removed(pod) && pod.workload() == lost.workload());
    healthy().any(|pod| removed(pod) && !has_survivor(pod))
}

/// The effect of deleting every pod of a node, over all PDBs that cover one of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeImpact {
    /// The PDBs that would be violated and that may guard data, each with the evidence.
    pub guarded: Vec<(BudgetKey, String)>,
    /// The PDBs under which a workload would have no healthy pod left.
    pub down: Vec<BudgetKey>,
}

impl NodeImpact {
    /// Computes the impact for `node`. `cluster` must contain the pods and PDBs of all namespaces.
    pub fn of(node: &NodeName, cluster: &ClusterState) -> Self {
        let is_removed =
            |pod: &PodRow| pod.node.as_ref() == Some(node) && pod.needs_eviction() && pod.deleting.is_none();
        let mut impact = Self::default();
        for budget in cluster.budgets().values() {
            let pods: Vec<&PodRow> = cluster.pods_covered_by(budget).collect();
            let removed: Vec<&PodRow> = pods.iter().copied().filter(|pod| is_removed(pod)).collect();
            let is_allowed = budget.allows_disruption()
                && usize::try_from(budget.allowed).is_ok_and(|n| n >= removed.len());
            // These operators decide on each eviction request, whatever the PDB allows.
            let is_vetoed = |pod: &PodRow| {
                Operator::from_labels(&pod.labels)
                    .is_some_and(|operator| operator.intercepts_evictions(cluster.pods().all()))
            };
            let mut bypassed = removed.iter().copied().filter(|pod| !is_allowed || is_vetoed(pod));
            impact.guarded.extend(bypassed.find_map(holds_data).map(|why| (budget.key.clone(), why)));
            if causes_downtime(&pods, is_removed) {
                impact.down.push(budget.key.clone());
            }
        }
        impact
    }
}

/// Why `remedy` must not run: it would bypass a PDB that guards data, or that cannot be ruled out. No flag overrides this.
pub fn data_risk(facts: &BudgetFacts, remedy: Remedy) -> Option<String> {
    if !remedy.can_lose_data() {
        return None;
    }
    if remedy == Remedy::Relax && is_sole_replica(facts) {
        return None;
    }
    if let Some(why) = facts.pods.iter().find_map(|pod| holds_data(&pod.row)) {
        return Some(format!("may cause data loss: {why}"));
    }
    if remedy != Remedy::DisableEviction {
        return None;
    }
    match &facts.node_impact {
        Ok(impact) => {
            let (budget, why) = impact.guarded.first()?;
            Some(format!("may cause data loss: it also bypasses PDB {budget}, and {why}"))
        }
        Err(why) => Some(format!("could not check the node's other pods for data: {why}")),
    }
}

/// Whether the PDB covers the only replica of a workload that no operator manages. Such a pod is no member of a quorum,
/// and finds its data again after a graceful eviction.
fn is_sole_replica(facts: &BudgetFacts) -> bool {
    let ([pod], Some(workload)) = (&facts.pods[..], facts.single_workload()) else { return false };
    let is_managed = Operator::from_labels(&pod.row.labels).is_some()
        || workload.ownership.operator().is_some()
        || facts.ownership.operator().is_some();
    let is_pinned = || {
        facts.cluster.as_ref().is_ok_and(|cluster| {
            crate::forecast::placement::SchedulingModel::for_pods(cluster, []).pinned_node(&pod.row).is_some()
        })
    };
    let leaves_data_behind =
        pod.row.rules.as_ref().is_some_and(|rules| !rules.host_paths.is_empty()) && !is_pinned();
    workload.replicas == Some(1) && !is_managed && !leaves_data_behind
}
