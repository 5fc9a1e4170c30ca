//! Simulates what happens without any eviction: pods start, missing ones are created, and PDBs are
//! recomputed.

use super::budgets::BudgetModel;
use super::health::{Health, predict_health};
use super::simulation::DrainSimulation;
use crate::base::ids::BudgetKey;
use crate::cluster::budget::{Amount, BudgetConstraint};
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use std::collections::BTreeMap;

impl DrainSimulation<'_> {
    /// Lets starting pods become Ready and recreates terminating StatefulSet pods. Returns whether anything
    /// changed.
    pub(super) fn recover(&mut self) -> bool {
        let mut has_changed = self.create_missing_pods();
        has_changed |= self.budgets.refresh();

        let is_unsettled = |id: usize, row: &PodRow| row.deleting.is_some() || !self.is_ready(id);
        let unsettled: Vec<_> = self.space.pods().filter(|(id, pod)| is_unsettled(*id, pod.row)).collect();
        for (id, resident) in unsettled {
            let row = resident.row;
            let node = self.space.node(resident.node_index);
            let is_gone_soon = row.deleting.is_some() && !self.targets.contains(&resident.node_index);
            if is_gone_soon && node.is_some_and(|node| node.is_ready()) {
                if row.owner_kind() == "StatefulSet" && row.finalizers.is_empty() {
                    self.remove_pod(id, row);
                    has_changed = true;
                }
            } else if row.deleting.is_none() && self.budgets.covers(row) {
                has_changed |= self.apply_health(id, row, predict_health(row, node, self.input.now));
            }
        }

        let cluster = self.input.cluster;
        // Pods whose eviction was accepted but that are not deleted yet will soon be gone or counted again.
        for budget in self.budgets.rows().filter(|budget| !budget.disrupted.is_empty()).collect::<Vec<_>>() {
            let is_accepted = |pod: &&PodRow| {
                pod.deleting.is_none() && budget.disrupted.iter().any(|name| pod.key.name == *name)
            };
            let pods = cluster.pods().in_namespace(&budget.key.namespace);
            for row in pods.map(|pod| &**pod).filter(is_accepted) {
                self.budgets.record_ready(row);
                has_changed = true;
            }
        }

        for row in cluster.pods().unbound().iter().filter(|pod| pod.deleting.is_none()) {
            if self.budgets.covers(row)
                && (predict_health(row, None, self.input.now) == Health::Ready || self.awaits_node(row))
            {
                self.budgets.record_ready(row);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Counts pods that do not exist yet as healthy if recovery is assumed. Returns whether there were any.
    fn create_missing_pods(&mut self) -> bool {
        self.is_uncertain |= !self.missing.is_empty();
        if !self.assumptions.recovers {
            return false;
        }
        for (key, count) in &self.missing {
            self.budgets.add_healthy(key, *count);
        }
        !self.missing.is_empty()
    }
}

/// Counts how many more pods each PDB expects than exist.
///
/// An integer `minAvailable` expects the existing pods, regardless of phase. Any other constraint expects the
/// replica count of their owners.
pub(super) fn count_missing_pods<'a>(
    cluster: &'a ClusterState,
    budgets: &BudgetModel<'a>,
) -> BTreeMap<&'a BudgetKey, i32> {
    let mut missing = BTreeMap::new();
    for budget in budgets.rows() {
        let counts_all = matches!(budget.demand, BudgetConstraint::MinAvailable(Amount::Pods(_)));
        let is_alive =
            |pod: &PodRow| pod.is_active() || (!pod.is_finished() && pod.owner_kind() == "StatefulSet");
        let covered = cluster.pods().covered_by(&budget.key).iter().filter(|pod| counts_all || is_alive(pod));
        let alive = i32::try_from(covered.count()).unwrap_or(i32::MAX);
        if budget.expected > alive {
            missing.insert(&budget.key, budget.expected - alive);
        }
    }
    missing
}
