//! Predicts whether a replacement becomes Ready once it has a node.

use super::Replacement;
use super::health::{Health, is_stranded, predict_health};
use super::scheduling::PendingPod;
use super::simulation::DrainSimulation;
use crate::cluster::pod::PodRow;

/// A replacement that has a node, and starts once its volumes are free.
pub(super) struct StartingPod<'a> {
    id: usize,
    origin: usize,
    row: &'a PodRow,
    is_extra: bool,
    health: Health,
    outcome: Replacement,
}

impl<'a> DrainSimulation<'a, '_> {
    /// Places a replacement on a node. `outcome` applies if nothing keeps it from starting there.
    pub(super) fn bind(&mut self, pending: &PendingPod<'a>, node_index: usize, mut outcome: Replacement) {
        let PendingPod { origin, row, is_extra, .. } = *pending;
        let id = self.space.add(row, node_index);
        self.replacements.insert(id, origin);
        self.ready.insert(id, false);
        if self.space.node(node_index).is_some_and(|node| is_stranded(row, node)) {
            self.stranded.push(id);
        }
        let mut health = self.expected_health(pending);
        if let Some(revision) = self.untested_revision(row) {
            let why = format!("it returns with revision {revision}, which no Ready pod runs");
            health = Health::Uncertain(why.clone());
            outcome = Replacement::Untested { why };
        }
        self.start(StartingPod { id, origin, row, is_extra, health, outcome });
    }

    /// Retries the pods that wait for a volume. Returns whether one of them started.
    pub(super) fn start_pods(&mut self) -> bool {
        let waiting = self.starting.len();
        for pod in std::mem::take(&mut self.starting) {
            self.start(pod);
        }
        self.starting.len() < waiting
    }

    fn start(&mut self, pod: StartingPod<'a>) {
        let Some(placed) = self.space.pod(pod.id) else { return };
        if let Some(why) = self.volume_conflict(&pod, placed.node_index) {
            self.stuck.insert(pod.id, why.clone());
            self.replacement_outcomes
                .insert(pod.origin, Replacement::Nowhere { why, tied_to: None, returns: true });
            self.starting.push(pod);
            return;
        }
        self.stuck.remove(&pod.id);
        self.replacement_outcomes.insert(pod.origin, pod.outcome);
        self.apply_health(pod.id, pod.row, pod.health);
    }

    /// Describes a single-node volume of `pod` that another node is using.
    fn volume_conflict(&self, pod: &StartingPod<'a>, node_index: usize) -> Option<String> {
        for claim in pod.row.claims.iter().filter(|claim| !pod.row.is_ephemeral(claim)) {
            let key = (pod.row.key.namespace.clone(), claim.as_str().into());
            let known = self.input.inspection.single_node_claims.get(&key).copied();
            // A remedy starts a second pod only on a volume that is known to allow it.
            if !known.unwrap_or(pod.is_extra) {
                continue;
            }

            // Nothing attaches a host's directory, so its access mode limits nothing.
            let is_own =
                |(namespace, name): &(String, String)| pod.row.key.namespace == *namespace && name == claim;
            let mut volumes = self.input.cluster.volumes.values();
            if volumes.any(|volume| volume.host_path.is_some() && volume.claim.as_ref().is_some_and(is_own)) {
                continue;
            }

            let users: Vec<_> =
                self.space.pods_with_claim(pod.row, claim).filter(|(id, _)| *id != pod.id).collect();

            // Some drivers do not enforce the access mode, which pods that run on several nodes prove.
            let mut serving = users.iter().filter(|(_, other)| other.row.has_ready_condition);
            if serving.any(|(_, other)| other.row.node != pod.row.node) {
                continue;
            }

            let holder = users.iter().find(|(id, other)| {
                other.node_index != node_index && (self.is_ready(*id) || !self.replacements.contains_key(id))
            });
            if let Some((_, holder)) = holder {
                let limit = if known.is_some() { "attaches" } else { "may attach" };
                return Some(format!(
                    "claim {claim} {limit} to one node only, and {} uses it",
                    holder.row.key.name
                ));
            }
        }
        None
    }

    fn expected_health(&self, pending: &PendingPod<'a>) -> Health {
        let row = pending.row;
        let kind = pending.row.owner_kind();
        let is_builtin = matches!(kind, "ReplicaSet" | "StatefulSet" | "ReplicationController" | "Job");
        match predict_health(row, None, self.input.now) {
            _ if pending.was_ready && !is_builtin => {
                Health::Uncertain(format!("its controller ({kind}) may not recreate it"))
            }
            _ if pending.was_ready => Health::Ready,
            Health::Stuck(why) if self.has_ready_sibling(row) => Health::Uncertain(why),
            other => other,
        }
    }

    /// Returns `true` if another pod of the same owner is Ready, which suggests that a replacement may not
    /// share this pod's problem.
    fn has_ready_sibling(&self, row: &'a PodRow) -> bool {
        let Some(owner) = &row.owner else { return false };
        let is_sibling = |other: &PodRow| {
            other.key != row.key
                && other.owner.as_ref().is_some_and(|other_owner| other_owner.uid == owner.uid)
        };
        let mut residents = self.space.pods_of_workload(row);
        residents.any(|(id, other)| self.is_spare(id) && is_sibling(other.row))
    }
}
