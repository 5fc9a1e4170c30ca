//! Schedules replacement pods in a simulated drain and explains why some are unschedulable.

use super::Replacement;
use super::health::{Health, predict_health};
use super::simulation::DrainSimulation;
use crate::base::ids::Text;
use crate::base::text::{join, pluralize};
use crate::cluster::autoscaler::Denial;
use crate::cluster::node::NodeRow;
use crate::cluster::node::platform::Platform;
use crate::cluster::pod::PodRow;
use crate::forecast::placement::{Obstacle, is_meant_for};
use foldhash::HashMap;
use std::collections::{BTreeMap, BTreeSet};

/// A replacement pod that has not been scheduled yet.
pub(super) struct PendingPod<'a> {
    /// The ID of the pod that it replaces.
    pub origin: usize,
    pub row: &'a PodRow,
    pub was_ready: bool,
    /// The reason why it is pending, or `None` if the scheduler's filters rejected every node.
    pub reason: Option<String>,
    /// Whether the quotas count it.
    pub is_admitted: bool,
    /// The ID of the evicted pod that is to blame for its preemptions.
    pub cause: usize,
    /// Whether a surge adds it beside the pod that it copies.
    pub is_extra: bool,
}

impl<'a> PendingPod<'a> {
    pub(super) fn new(origin: usize, row: &'a PodRow, was_ready: bool) -> Self {
        Self { origin, row, was_ready, reason: None, is_admitted: false, cause: origin, is_extra: false }
    }

    /// Creates a pod that is added beside the Ready pod `row`.
    pub(super) fn extra(origin: usize, row: &'a PodRow) -> Self {
        Self { is_extra: true, ..Self::new(origin, row, true) }
    }
}

/// The reason why a replacement could not be scheduled.
pub(super) enum Unscheduled {
    /// Scheduling is retried after any change. Holds the reason, unless it is the scheduler's filters.
    Retry(Option<String>),
    /// No node fits until capacity is freed.
    NoCapacity,
    /// Required information is missing, so retrying does not help.
    Unknown(&'static str),
}

/// Replacements that need not be retried in the current state.
#[derive(Default)]
pub(super) struct ParkedPods<'a> {
    /// Each pod and its missing information, by the ID of the pod it replaces. `None` means that no node
    /// fits.
    pods: HashMap<usize, (&'a PodRow, Option<&'static str>)>,
    by_namespace: HashMap<&'a Text, Vec<usize>>,
    awaiting_capacity: Vec<PendingPod<'a>>,
    /// The capacity generation at which the last pod was parked.
    generation: u64,
}

impl<'a> ParkedPods<'a> {
    fn insert(&mut self, pending: &PendingPod<'a>, unknown: Option<&'static str>) {
        self.pods.insert(pending.origin, (pending.row, unknown));
        self.by_namespace.entry(&pending.row.key.namespace).or_default().push(pending.origin);
    }

    /// Parks a replacement permanently because information is missing.
    pub(super) fn park_unknown(&mut self, pending: &PendingPod<'a>, reason: &'static str) {
        self.insert(pending, Some(reason));
    }

    /// Parks a replacement until the capacity generation changes.
    pub(super) fn park_until_capacity(&mut self, pending: PendingPod<'a>, generation: u64) {
        self.insert(&pending, None);
        self.awaiting_capacity.push(pending);
        self.generation = generation;
    }

    /// Removes and returns the replacements that wait for capacity, if any was freed since they were parked.
    pub(super) fn release(&mut self, generation: u64) -> Vec<PendingPod<'a>> {
        if self.awaiting_capacity.is_empty() || self.generation == generation {
            return Vec::new();
        }
        self.pods.retain(|_, (_, unknown)| unknown.is_some());
        let pods = &self.pods;
        self.by_namespace.values_mut().for_each(|ids| ids.retain(|origin| pods.contains_key(origin)));
        std::mem::take(&mut self.awaiting_capacity)
    }

    /// Forgets the replacement of the pod `origin`.
    pub(super) fn remove(&mut self, origin: usize) {
        self.pods.remove(&origin);
        self.awaiting_capacity.retain(|pending| pending.origin != origin);
    }

    /// Returns `true` if the replacement of the pod `origin` is parked.
    pub(super) fn contains(&self, origin: usize) -> bool {
        self.pods.contains_key(&origin)
    }

    /// Returns the parked replacements in `namespace`, with the IDs of the pods they replace.
    pub(super) fn in_namespace(&self, namespace: &Text) -> impl Iterator<Item = (usize, &'a PodRow)> {
        let ids = self.by_namespace.get(namespace).into_iter().flatten();
        ids.filter_map(|origin| Some((*origin, self.pods.get(origin)?.0)))
    }
}

/// Caches scheduling failures by owner UID, since the pods of one owner fail for the same reason.
#[derive(Default)]
pub(super) struct UnschedulableCache<'a> {
    reasons: HashMap<&'a str, String>,
    /// The capacity generation at which no node fit the owner's pods.
    full_at: HashMap<&'a str, u64>,
}

impl<'a> DrainSimulation<'a, '_> {
    /// Schedules a replacement, or returns the reason why it cannot be scheduled.
    pub(super) fn schedule(&mut self, pending: &mut PendingPod<'a>) -> Result<(), Unscheduled> {
        let row = pending.row;
        if !pending.is_admitted {
            self.quotas.admit(row).map_err(|why| Unscheduled::Retry(Some(why)))?;
            pending.is_admitted = true;
        }

        let owner = row.owner.as_ref().map(|owner| owner.uid.as_str());

        if let Some(owner) = plain_owner(row)
            && self.unschedulable.full_at.get(owner) == Some(&self.space.capacity_generation())
        {
            return Err(Unscheduled::NoCapacity);
        }

        if let Some(missing) = self.input.missing_information(row, self.space.has_limited_volumes(row)) {
            self.is_uncertain = true;
            if !self.assumptions.recovers {
                return Err(Unscheduled::Unknown(missing));
            }
        }

        let is_ordered = owner.is_none_or(|owner| !self.input.inspection.parallel_sets.contains(owner));
        if is_ordered && let Some(why) = self.stuck_predecessor(row) {
            self.lost.push(row);
            self.replacement_outcomes.insert(pending.origin, Replacement::Behind { why });
            return Ok(());
        }

        if is_ordered && self.has_unready_predecessor(row) {
            // The policy of a StatefulSet that was not read is unknown.
            self.is_uncertain = true;
            if !self.assumptions.recovers || self.input.inspection.new_pods.contains_key(&row.key) {
                let why = "a StatefulSet pod with a lower ordinal is not Ready".to_owned();
                return Err(Unscheduled::Retry(Some(why)));
            }
        }
        self.place(pending)
    }

    /// Finds a node for a pod that its owner has created.
    fn place(&mut self, pending: &PendingPod<'a>) -> Result<(), Unscheduled> {
        let row = pending.row;
        // Fargate starts a new node for each pod.
        let origin = row.node.as_ref().and_then(|node| self.input.cluster.nodes.get(node));
        if origin.and_then(NodeRow::platform) == Some(Platform::Fargate) {
            self.replacement_outcomes.insert(pending.origin, Replacement::Elsewhere);
            if pending.was_ready {
                self.budgets.record_ready(row);
                self.on_new_nodes.push(row);
            }
            return Ok(());
        }

        if self.input.inspection.names_node(&row.key) {
            let why = "its template sets nodeName, which a cordon does not affect".to_owned();
            self.return_to_node(pending, Replacement::Returns { why, names_node: true });
            return Ok(());
        }

        let returns = row.tolerates_cordon && self.space.fits_any(row, &self.targets);
        let target = self.space.select_node(row, self.assumptions.preference, &self.targets);
        self.is_uncertain |= returns && target.is_some();
        if returns && (target.is_none() || !self.assumptions.recovers) {
            let why = "it tolerates the cordon and may be rescheduled to this node".to_owned();
            self.return_to_node(pending, Replacement::Returns { why, names_node: false });
            return Ok(());
        }

        if target.is_none()
            && let Some(own) = self.unexplained_node(row)
        {
            self.is_uncertain = true;
            if !self.assumptions.recovers {
                return Err(Unscheduled::Unknown(
                    "it requests more than its own node lists, so it is unknown where it fits",
                ));
            }
            let node = self.space.add_node_like(own);
            self.bind(pending, node, Replacement::Elsewhere);
            return Ok(());
        }

        let Some(target) = target.or_else(|| self.preempt(row, pending.cause)) else {
            if let Some(node) = self.add_node_for(row) {
                self.bind(pending, node, Replacement::NewNode);
                return Ok(());
            }
            let Some(owner) = plain_owner(row) else { return Err(Unscheduled::Retry(None)) };
            self.unschedulable.full_at.insert(owner, self.space.capacity_generation());
            return Err(Unscheduled::NoCapacity);
        };
        self.bind(pending, target, Replacement::Elsewhere);
        Ok(())
    }

    /// Returns the node of the pod that `row` replaces, if the model cannot explain why that pod fits there. A
    /// device from a DRA driver, for example, is in no node's allocatable resources.
    pub(super) fn unexplained_node(&self, row: &PodRow) -> Option<usize> {
        let own = self.space.node_index(row.node.as_ref()?)?;
        if self.space.is_large_enough(row, own) {
            return None;
        }
        let running = self.input.cluster.pods().rows().get(&row.key)?;
        (running.has_ready_condition && running.requests == row.requests).then_some(own)
    }

    /// Adds a node for a pod that fits none, if an autoscaler is expected to do so.
    fn add_node_for(&mut self, row: &'a PodRow) -> Option<usize> {
        let growth = self.growth.filter(|growth| growth.admits(&row.requests))?;
        if self.find_denial(row).is_some() {
            return None;
        }

        let template = self.space.find_template(row, growth, &BTreeSet::new())?;
        // Only a node like the drained one will do, as for a volume in its zone. That node's group may be the
        // one that is full.
        if growth.is_partly_full && self.space.find_template(row, growth, &self.targets).is_none() {
            self.is_uncertain = true;
            if !self.assumptions.recovers {
                return None;
            }
        }
        Some(self.space.add_node_like(template))
    }

    /// Returns what the autoscaler has answered for a pod like `row`, which is better evidence than its headroom.
    pub(super) fn find_denial(&self, row: &PodRow) -> Option<Denial> {
        let own = row.node.as_ref().and_then(|node| self.space.node_index(node));
        // Such a pod lacks only a node like the cordoned one. One with a claim may lack its volume instead.
        let is_displaced = |other: &PodRow| {
            let fits = |index| {
                self.space.node(index).is_some_and(|node| node.cordoned && is_meant_for(other, node))
                    && self.space.is_large_enough(other, index)
            };
            other.priority >= 0 && other.claims.is_empty() && own.is_some_and(fits)
        };

        let alike =
            self.facts.denied().iter().find(|(other, _)| other.owner == row.owner || is_displaced(other));
        alike.map(|(_, denial)| denial.clone())
    }

    /// Returns whether an autoscaler's headroom may be enough for a node that takes `row`.
    pub(super) fn fits_new_node(&mut self, row: &'a PodRow) -> bool {
        self.growth.is_some_and(|growth| {
            growth.admits(&row.requests) && self.space.find_template(row, growth, &BTreeSet::new()).is_some()
        })
    }

    /// Sets aside the capacity for the pods that have no node yet, and for the replacements of the `evicted` ones.
    pub(super) fn reserve_capacity(&mut self, evicted: &'a [PodRow]) {
        let unbound = self.input.cluster.pods().unbound().iter().map(|pod| &**pod);
        let queued = unbound.filter(|pod| pod.is_active() && (pod.waiting.is_none() || pod.is_nominated));
        for row in queued.chain(evicted) {
            if let Some(node) = self.space.select_node(row, self.assumptions.preference, &self.targets) {
                self.space.occupy(row, node);
            }
        }
    }

    /// Returns whether an existing pod is unschedulable only until its node has come.
    pub(super) fn awaits_node(&self, row: &'a PodRow) -> bool {
        self.facts.prospect(row).is_awaited()
    }

    fn return_to_node(&mut self, pending: &PendingPod<'a>, outcome: Replacement) {
        let own = pending.row.node.as_ref().and_then(|node| self.space.node_index(node));
        if let Some(index) = own {
            self.bind(pending, index, outcome);
        }
    }

    /// Describes an earlier pod of the same StatefulSet that is stuck. Most StatefulSets create pods in order
    /// and would wait for it.
    fn stuck_predecessor(&self, row: &'a PodRow) -> Option<String> {
        let is_earlier = predecessor_test(row)?;
        let mut members = self.input.cluster.pods().of_workload(row);
        let is_stuck = |other: &'a PodRow| other.unschedulable_reason().is_some() && !self.awaits_node(other);
        if let Some(other) = members.find(|other| is_stuck(other) && is_earlier(other)) {
            return Some(format!("earlier pod {} is unschedulable", other.key.name));
        }

        let mut residents = self.space.pods_of_workload(row);
        residents.find_map(|(id, other)| {
            if self.is_ready(id) || !is_earlier(other.row) || self.replacements.contains_key(&id) {
                return None;
            }
            match predict_health(other.row, self.space.node(other.node_index), self.input.now) {
                Health::Stuck(why) => Some(format!("earlier pod {} is {why}", other.row.key.name)),
                _ => None,
            }
        })
    }

    /// Returns `true` if a pod of the same StatefulSet with a lower ordinal is not Ready, which delays
    /// ordered creation.
    fn has_unready_predecessor(&self, row: &'a PodRow) -> bool {
        let Some(is_lower) = predecessor_test(row) else { return false };
        let mut residents = self.space.pods_of_workload(row);
        self.pending.iter().any(|pending| is_lower(pending.row))
            || self.parked.in_namespace(&row.key.namespace).any(|(_, other)| is_lower(other))
            || residents.any(|(id, other)| !self.is_ready(id) && is_lower(other.row))
    }

    /// Explains why the replacement of the pod `origin` has not been scheduled.
    pub(super) fn unschedulable_reason(&mut self, origin: usize) -> String {
        let row = match self.parked.pods.get(&origin) {
            Some((_, Some(message))) => return (*message).to_owned(),
            Some((row, None)) => *row,
            None => match self.pending.iter().find(|pending| pending.origin == origin) {
                Some(PendingPod { reason: Some(message), .. }) => return message.clone(),
                Some(pending) => pending.row,
                None => return String::new(),
            },
        };

        let owner = row.owner.as_ref().map(|owner| owner.uid.as_str()).filter(|_| row.rules.is_none());
        if let Some(cached) = owner.and_then(|owner| self.unschedulable.reasons.get(owner)) {
            return cached.clone();
        }

        let reason = describe_obstacles(&self.space.feasible_nodes(row).1);
        if let Some(owner) = owner {
            self.unschedulable.reasons.insert(owner, reason.clone());
        }
        reason
    }
}

/// Returns the owner's UID if all of its pods fit or fail alike. A pod with inter-pod rules may fit once
/// others have moved.
fn plain_owner(row: &PodRow) -> Option<&str> {
    let is_plain = row.rules.is_none() && row.claims.is_empty() && !row.tolerates_cordon;
    row.owner.as_ref().filter(|_| is_plain).map(|owner| owner.uid.as_str())
}

/// Returns a test for the pods that precede `pod` in its StatefulSet, or `None` if it has no StatefulSet.
fn predecessor_test(pod: &PodRow) -> Option<impl Fn(&PodRow) -> bool> {
    let (owner, ordinal) = stateful_set_ordinal(pod)?;
    Some(move |other: &PodRow| {
        stateful_set_ordinal(other).is_some_and(|(uid, n)| uid == owner && n < ordinal)
    })
}

/// Returns the owner UID and ordinal of a StatefulSet pod.
fn stateful_set_ordinal(pod: &PodRow) -> Option<(&str, u32)> {
    let owner = pod.owner.as_ref().filter(|owner| owner.kind == "StatefulSet")?;
    let ordinal = pod.key.name.rsplit_once('-')?.1.parse().ok()?;
    Some((&owner.uid, ordinal))
}

/// Formats scheduling obstacles, such as `0/5 nodes available: 3 cordoned, 2 with insufficient CPU`.
fn describe_obstacles(obstacles: &BTreeMap<Obstacle, usize>) -> String {
    let total: usize = obstacles.values().sum();
    let parts = obstacles.iter().map(|(obstacle, nodes)| format!("{nodes} {}", obstacle.describe()));
    format!("0/{} available: {}", pluralize(total, "node"), join(parts, ", "))
}
