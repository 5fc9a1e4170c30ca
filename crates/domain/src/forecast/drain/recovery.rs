//! Simulates what happens without any eviction: pods start, missing ones are created, and PDBs are
//! recomputed.

use super::health::{Health, predict_health};
use super::simulation::DrainSimulation;
use crate::cluster::pod::PodRow;
use std::collections::BTreeMap;

impl<'a> DrainSimulation<'a, '_> {
    /// Lets starting pods become Ready and recreates terminating StatefulSet pods. Returns whether anything
    /// changed.
    pub(super) fn recover(&mut self) -> bool {
        let mut has_changed = self.budgets.create_missing_pods();
        has_changed |= self.budgets.refresh();
        has_changed |= self.restart_terminating_pods();

        // Several PDBs can cover a pod, which recovers only once.
        let (mut unready, mut accepted, mut unbound) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let is_staying = |pod: &&PodRow| pod.deleting.is_none();
        let by_key = |pod: &'a PodRow| (&pod.key, pod);
        for budget in self.budgets.rows() {
            let gaps = self.facts.gaps(budget);
            unready.extend(
                gaps.troubled
                    .iter()
                    .copied()
                    .filter(|pod| is_staying(pod) && !pod.has_ready_condition)
                    .map(by_key),
            );
            unbound.extend(gaps.unbound.iter().copied().filter(is_staying).map(by_key));
            // Pods whose eviction was accepted but that are not deleted yet will soon be gone or counted again.
            for name in &budget.disrupted {
                let pods = self.input.cluster.pods().named(&budget.key.namespace, name).filter(is_staying);
                accepted.extend(pods.map(|pod| ((&budget.key, &pod.key), pod)));
            }
        }

        for row in unready.into_values() {
            let Some((id, pod)) = self.space.find(row).and_then(|id| Some((id, self.space.pod(id)?))) else {
                continue;
            };
            let health = predict_health(row, self.space.node(pod.node_index), self.input.now);
            has_changed |= self.apply_health(id, row, health);
        }
        unbound.retain(|_, row| {
            predict_health(row, None, self.input.now) == Health::Ready || self.awaits_node(row)
        });
        for row in accepted.into_values().chain(unbound.into_values()) {
            self.budgets.record_ready(row);
            has_changed = true;
        }
        has_changed
    }

    fn restart_terminating_pods(&mut self) -> bool {
        let mut restarting = BTreeMap::new();
        for row in self.facts.restarting().iter().copied() {
            // Most are in namespaces that the forecast does not involve.
            let Some(rank) = self.space.rank_existing(row) else { continue };
            let Some(id) = self.space.find(row) else { continue };
            if self.space.pod(id).is_some_and(|pod| !self.targets.contains(&pod.node_index)) {
                restarting.insert(rank, (id, row));
            }
        }
        for (id, row) in restarting.values() {
            self.remove_pod(*id, row);
        }
        !restarting.is_empty()
    }
}
