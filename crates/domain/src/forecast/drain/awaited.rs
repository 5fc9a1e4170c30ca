//! Names the pods for which an exhausted PDB waits.

use super::budgets::BlockReason;
use super::health::{Health, is_stranded, predict_health};
use super::simulation::DrainSimulation;
use crate::cluster::pod::PodRow;
use std::collections::BTreeMap;

impl DrainSimulation<'_, '_> {
    /// Describes each pod that must become Ready before the blocking PDB allows another disruption.
    pub(super) fn awaited_pods(&mut self, block: &BlockReason, blocked_pod: &PodRow) -> Vec<String> {
        let BlockReason::Exhausted(key, ..) = block else { return Vec::new() };
        let Some(budget) = self.input.cluster.budgets().get(key) else { return Vec::new() };
        let mut awaited = Vec::new();
        let gaps = self.facts.gaps(budget);
        let existing = gaps.troubled.iter().filter_map(|pod| self.space.find(pod));
        let added = self.stuck.range(self.space.first_added()..).map(|(id, _)| id).chain(&self.stranded);
        let suspects = existing.chain(added.copied()).filter_map(|id| Some((id, self.space.pod(id)?)));
        let suspects: BTreeMap<_, _> = suspects.filter(|(_, pod)| budget.covers(pod.row)).collect();
        for (id, resident) in suspects {
            if resident.row.key == blocked_pod.key || resident.row.is_finished() {
                continue;
            }
            let node = self.space.node(resident.node_index);
            if let Some(node) = node.filter(|node| is_stranded(resident.row, node)) {
                awaited.push(format!("{} (stranded on {}, which is down)", resident.row.key, node.name));
            } else if let Some(why) = self.stuck.get(&id) {
                awaited.push(format!("{} ({why})", resident.row.key));
            }
        }

        for pod in gaps.unbound.iter().filter(|pod| !pod.is_finished()) {
            if let Health::Stuck(why) | Health::Uncertain(why) = predict_health(pod, None, self.input.now) {
                awaited.push(format!("{} ({why})", pod.key));
            }
        }

        let pending = self.pending.iter().map(|pending| (pending.origin, pending.row));
        let unscheduled = pending.chain(self.parked.in_namespace(&key.namespace));
        let unscheduled =
            unscheduled.filter(|(_, row)| budget.covers(row)).map(|(origin, row)| (origin, &row.key));
        for (origin, key) in unscheduled.collect::<Vec<_>>() {
            awaited.push(format!("the replacement of {key} ({})", self.unschedulable_reason(origin)));
        }

        if let Some(count) = self.budgets.missing.get(key) {
            awaited.push(format!("{count} of the desired replicas (not created)"));
        }
        for row in self.lost.iter().filter(|row| budget.covers(row)) {
            awaited.push(format!("the replacement of {} (would not start)", row.key));
        }
        awaited
    }
}
