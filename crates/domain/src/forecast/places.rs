//! Schedules replacement pods in a simulated drain and explains why some are unschedulable.

use super::Replacement;
use super::health::{Health, health};
use super::play::DrainSimulation;
use crate::ids::Text;
use crate::placement::Obstacle;
use crate::pod::PodRow;
use crate::text::count;
use std::collections::{BTreeMap, HashMap};

/// A replacement pod that has not been scheduled yet.
pub(super) struct Pending<'a> {
    /// The ID of the pod that it replaces.
    pub of: usize,
    pub row: &'a PodRow,
    pub was_ready: bool,
    /// The reason why it is pending, or `None` if the scheduler's filters rejected every node.
    pub why: Option<String>,
}

/// The reason why a replacement could not be scheduled.
pub(super) enum NoPlace {
    /// Scheduling is retried after any change. Holds the reason, unless it is the scheduler's filters.
    Waits(Option<String>),
    /// No node fits until capacity is freed.
    Full,
    /// Required information is missing, so retrying does not help.
    Untold(&'static str),
}

/// Replacements that need not be retried in the current state.
#[derive(Default)]
pub(super) struct WaitingPods<'a> {
    /// Each pod and its missing information, by the ID of the pod it replaces. `None` means that no node fits.
    pods: HashMap<usize, (&'a PodRow, Option<&'static str>)>,
    by_namespace: HashMap<&'a Text, Vec<usize>>,
    full: Vec<Pending<'a>>,
    /// The capacity generation at which the last pod was parked.
    rooms: u64,
}

impl<'a> WaitingPods<'a> {
    fn note(&mut self, pending: &Pending<'a>, untold: Option<&'static str>) {
        self.pods.insert(pending.of, (pending.row, untold));
        self.by_namespace.entry(&pending.row.key.namespace).or_default().push(pending.of);
    }

    /// Parks a replacement permanently because information is missing.
    pub(super) fn add_untold(&mut self, pending: &Pending<'a>, why: &'static str) {
        self.note(pending, Some(why));
    }

    /// Parks a replacement until the capacity generation changes.
    pub(super) fn add_full(&mut self, pending: Pending<'a>, rooms: u64) {
        self.note(&pending, None);
        self.full.push(pending);
        self.rooms = rooms;
    }

    /// Removes and returns the replacements that wait for capacity, if any was freed since they were parked.
    pub(super) fn release(&mut self, rooms: u64) -> Vec<Pending<'a>> {
        if self.full.is_empty() || self.rooms == rooms {
            return Vec::new();
        }
        self.pods.retain(|_, (_, untold)| untold.is_some());
        let pods = &self.pods;
        self.by_namespace.values_mut().for_each(|all| all.retain(|of| pods.contains_key(of)));
        std::mem::take(&mut self.full)
    }

    /// Returns `true` if the replacement of the pod `origin` is parked.
    pub(super) fn has(&self, of: usize) -> bool {
        self.pods.contains_key(&of)
    }

    /// Returns the parked replacements in `namespace`, with the IDs of the pods they replace.
    pub(super) fn within(&self, namespace: &Text) -> impl Iterator<Item = (usize, &'a PodRow)> {
        let all = self.by_namespace.get(namespace).into_iter().flatten();
        all.filter_map(|of| Some((*of, self.pods.get(of)?.0)))
    }
}

/// Caches scheduling failures by owner UID, since the pods of one owner fail for the same reason.
#[derive(Default)]
pub(super) struct Explained<'a> {
    words: HashMap<&'a str, String>,
    /// The capacity generation at which no node fit the owner's pods.
    full: HashMap<&'a str, u64>,
}

impl<'a> DrainSimulation<'a, '_> {
    /// Schedules a replacement, or returns the reason why it cannot be scheduled.
    pub(super) fn place(&mut self, pending: &Pending<'a>) -> Result<(), NoPlace> {
        let row = pending.row;
        // Pods of one owner have the same requirements, but those with inter-pod rules may fit once other pods have
        // moved.
        let owner = row.owner.as_ref().map(|owner| owner.uid.as_str());
        let is_plain = row.rules.is_none() && row.claims.is_empty() && !row.tolerates_cordon;
        if let Some(owner) = owner.filter(|_| is_plain)
            && self.explained.full.get(owner) == Some(&self.space.rooms_made())
        {
            return Err(NoPlace::Full);
        }
        if let Some(blank) = self.scene.blank(row, self.space.asks_slots(row)) {
            self.is_unsure = true;
            if !self.assumes.recovers {
                return Err(NoPlace::Untold(blank));
            }
        }
        if let Some(why) = self.stands_behind(row) {
            self.lost.push(row);
            self.after.insert(pending.of, Replacement::Behind { why });
            return Ok(());
        }
        if self.waits_for_lower(row) {
            self.is_unsure = true;
            if !self.assumes.recovers {
                let why = "a pod of its StatefulSet with a lower number is not Ready".to_owned();
                return Err(NoPlace::Waits(Some(why)));
            }
        }
        let returns = row.tolerates_cordon && self.space.takes_any(row, &self.targets);
        let home = self.space.choose(row, self.assumes.spreads, &self.targets);
        self.is_unsure |= returns && home.is_some();
        if returns && (home.is_none() || !self.assumes.recovers) {
            let why = "it tolerates the cordon, and may be placed on this node again".to_owned();
            self.after.insert(pending.of, Replacement::Returns { why });
            return Ok(());
        }
        let Some(home) = home else {
            let Some(owner) = owner.filter(|_| is_plain) else { return Err(NoPlace::Waits(None)) };
            self.explained.full.insert(owner, self.space.rooms_made());
            return Err(NoPlace::Full);
        };
        let id = self.started(row, home);
        self.after.insert(pending.of, Replacement::Elsewhere);
        let kind = row.owner.as_ref().map_or("", |owner| owner.kind.as_str());
        let is_usual = matches!(kind, "ReplicaSet" | "StatefulSet" | "ReplicationController" | "Job");
        let health = match health(row, None, self.scene.now) {
            _ if pending.was_ready && !is_usual => {
                Health::Unsure(format!("whether its controller ({kind}) creates another is unknown"))
            }
            _ if pending.was_ready => Health::Ready,
            Health::Stuck(why) if self.has_ready_sibling(row) => Health::Unsure(why),
            other => other,
        };
        self.judge(id, row, health);
        Ok(())
    }

    /// Returns `true` if another pod of the same owner is Ready, which suggests that a replacement may not share this
    /// pod's problem.
    fn has_ready_sibling(&self, row: &PodRow) -> bool {
        let Some(owner) = &row.owner else { return false };
        let is_sibling = |other: &PodRow| {
            other.key != row.key && other.owner.as_ref().is_some_and(|its| its.uid == owner.uid)
        };
        let mut here = self.space.residents_in(&row.key.namespace);
        here.any(|(id, other)| self.is_ready(id) && is_sibling(other.row))
    }

    /// Describes an earlier pod of the same StatefulSet that is stuck. Most StatefulSets create pods in order and would
    /// wait for it.
    fn stands_behind(&self, row: &PodRow) -> Option<String> {
        let (owner, number) = numbered(row)?;
        let mut here = self.space.residents_in(&row.key.namespace);
        here.find_map(|(id, other)| {
            let is_earlier = numbered(other.row).is_some_and(|(of, at)| of == owner && at < number);
            if !is_earlier || self.is_ready(id) || self.replacements.contains(&id) {
                return None;
            }
            match health(other.row, self.space.node(other.place), self.scene.now) {
                Health::Stuck(why) => Some(format!("{} comes first, and is {why}", other.row.key.name)),
                _ => None,
            }
        })
    }

    /// Returns `true` if a pod of the same StatefulSet with a lower ordinal is not Ready, which delays ordered
    /// creation.
    fn waits_for_lower(&self, row: &PodRow) -> bool {
        let Some((owner, number)) = numbered(row) else { return false };
        let is_lower = |other: &PodRow| numbered(other).is_some_and(|(of, at)| of == owner && at < number);
        let mut here = self.space.residents_in(&row.key.namespace);
        self.pending.iter().any(|pending| is_lower(pending.row))
            || self.parked.within(&row.key.namespace).any(|(_, other)| is_lower(other))
            || here.any(|(id, other)| is_lower(other.row) && !self.is_ready(id))
    }

    /// Explains why the replacement of the pod `origin` has not been scheduled.
    pub(super) fn why_homeless(&mut self, of: usize) -> String {
        let row = if let Some((row, untold)) = self.parked.pods.get(&of) {
            if let Some(why) = untold {
                return (*why).to_owned();
            }
            row
        } else {
            let Some(pending) = self.pending.iter().find(|pending| pending.of == of) else {
                return String::new();
            };
            if let Some(why) = &pending.why {
                return why.clone();
            }
            pending.row
        };
        let owner = row.owner.as_ref().map(|owner| owner.uid.as_str()).filter(|_| row.rules.is_none());
        if let Some(known) = owner.and_then(|owner| self.explained.words.get(owner)) {
            return known.clone();
        }
        let words = explain(&self.space.homes(row).1);
        if let Some(owner) = owner {
            self.explained.words.insert(owner, words.clone());
        }
        words
    }
}

/// Returns the owner UID and ordinal of a StatefulSet pod.
fn numbered(pod: &PodRow) -> Option<(&str, u32)> {
    let owner = pod.owner.as_ref().filter(|owner| owner.kind == "StatefulSet")?;
    let number = pod.key.name.rsplit_once('-')?.1.parse().ok()?;
    Some((&owner.uid, number))
}

/// Formats scheduling obstacles, such as `none of 6 nodes takes it: 3 cordoned, 2 short of CPU, 1 tainted dedicated`.
fn explain(obstacles: &BTreeMap<Obstacle, usize>) -> String {
    let total: usize = obstacles.values().sum();
    let parts: Vec<String> =
        obstacles.iter().map(|(obstacle, nodes)| format!("{nodes} {}", obstacle.words())).collect();
    format!("none of {} takes it: {}", count(total, "node"), parts.join(", "))
}
