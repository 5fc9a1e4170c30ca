//! Finds the applications that a simulated drain leaves without a Ready pod, and gathers what the rule for their
//! last pods needs to know.

use super::Replacement;
use super::health::{Health, predict_health};
use super::simulation::{DrainSimulation, DrainedPod, PodOutcome, SimulatedPod};
use crate::base::text::prefixed;
use crate::cluster::autoscaler::{Denial, NodeProspect, is_autoscaler};
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::Application;
use crate::cluster::workload::outlook::{PodOutlook, Surroundings};
use crate::cluster::workload::replica::Replica;
use crate::forecast::last_pod::{
    Harm, HarmKind, LastPod, LastPodForecast, Place, Ruling, is_left_to_budget, is_replica_of, is_single,
    protected_app,
};
use crate::forecast::pod_class::PodClass;
use crate::forecast::surge::Surge;
use crate::forecast::wave::Wave;
use std::collections::BTreeMap;

/// An application all of whose Ready pods are to be evicted from one node.
pub(super) struct ExposedApp {
    app: Application,
    /// The positions of those pods among the node's pods.
    positions: Vec<usize>,
}

impl<'a> DrainSimulation<'a, '_> {
    pub(super) fn find_exposed_apps(&self, targets: &[DrainedPod<'a>]) -> Vec<ExposedApp> {
        let mut leaving: BTreeMap<Application, Vec<usize>> = BTreeMap::new();
        for (position, target) in targets.iter().enumerate() {
            if target.class == PodClass::Evict
                && self.is_ready(target.id)
                && let Some(app) = protected_app(target.row)
            {
                leaving.entry(app).or_default().push(position);
            }
        }

        let mut exposed = Vec::new();
        for (app, mut positions) in leaving {
            let row = targets[positions[0]].row;
            let is_leaving = |id: usize| positions.iter().any(|position| targets[*position].id == id);
            let others = || {
                let neighbors = self.space.pods_of_workload(row);
                neighbors.filter(|(id, other)| is_replica_of(other.row, row) && !is_leaving(*id))
            };
            if others().any(|(id, _)| self.is_spare(id)) {
                continue;
            }

            if positions.iter().any(|position| self.is_spare(targets[*position].id)) {
                // A pod that keeps crashing leaves first, as one that is not Ready does.
                positions.retain(|position| self.is_spare(targets[*position].id));
            } else if others().any(|(_, other)| {
                !self.targets.contains(&other.node_index)
                    && Replica::of(other.row, self.input.now) == Replica::Flapping
            }) {
                // Every replica keeps crashing, and one of them stays. There is no healthy one to wait for.
                continue;
            }
            exposed.push(ExposedApp { app, positions });
        }
        exposed
    }

    /// Gives the free capacity to one pod of each exposed application first, as the drain does.
    pub(super) fn put_first_in_line(&mut self, exposed: &[ExposedApp], targets: &[DrainedPod<'a>]) {
        for app in exposed {
            let mut pods = app.positions.iter().map(|position| &targets[*position]);
            let Some(first) = pods.find(|pod| self.space.has_other_node(pod.row)) else { continue };
            let leaves_late = !matches!(Wave::of(first.row, &self.input.admission), Wave::Priority(_))
                || (self.growth.is_some() && is_autoscaler(first.row));
            if !leaves_late {
                self.first_in_line.insert(first.id);
            }
        }
    }

    /// Adds a ruling to the last pod of each exposed application among the `pods` of a drained node.
    pub(super) fn rule_on_last_pods(&mut self, mut exposed: Vec<ExposedApp>, pods: &mut [SimulatedPod<'a>]) {
        exposed.retain(|app| !self.is_protected_otherwise(app, pods));
        if exposed.is_empty() {
            return;
        }

        let is_sole = |position: usize| exposed.iter().any(|app| app.positions == [position]);
        let requests_node = |(position, pod): (usize, &SimulatedPod<'_>)| {
            pod.replacement == Replacement::NewNode && !is_sole(position) && !is_autoscaler(pod.row)
        };
        let mut is_node_requested = pods.iter().enumerate().any(requests_node);

        // The first that needs a node requests it, so that is one of low priority and without a volume.
        exposed.sort_by_cached_key(|app| {
            let row = pods[app.positions[0]].row;
            (is_autoscaler(row), Wave::of(row, &self.input.admission), !row.claims.is_empty())
        });
        for ExposedApp { app, positions } in exposed {
            let replicas: Vec<&SimulatedPod<'a>> =
                positions.iter().map(|position| &pods[*position]).collect();
            let last = self.gather_facts(&replicas, pods, is_node_requested);
            let ruling = last.ruling();
            is_node_requested |= ruling == Ruling::RequestsNode;

            let harm = (ruling == Ruling::Stays).then(|| self.describe_harm(&app, last, &replicas));
            pods[positions[positions.len() - 1]].last_pod = Some(LastPodForecast { app, ruling, harm });
        }
    }

    fn neighbors_of(&self, row: &PodRow) -> impl Iterator<Item = &'a PodRow> + use<'a> {
        self.input.cluster.pods().of_workload(row)
    }

    /// Returns whether a successor or a PDB answers for the application.
    fn is_protected_otherwise(&self, app: &ExposedApp, pods: &[SimulatedPod<'a>]) -> bool {
        let row = pods[app.positions[0]].row;
        let has_successor =
            |position: &usize| pods[*position].surge.as_ref().is_some_and(Surge::protects_pod);
        let is_drained =
            |node: &_| self.space.node_index(node).is_some_and(|index| self.targets.contains(&index));
        app.positions.iter().any(has_successor)
            || is_left_to_budget(
                row,
                || self.input.cluster.relatives(row),
                self.input.cluster,
                self.options,
                self.input.now,
                is_drained,
            )
    }

    /// `replicas` are the application's Ready pods, and `pods` all pods of their node.
    fn gather_facts(
        &mut self,
        replicas: &[&SimulatedPod<'a>],
        pods: &[SimulatedPod<'a>],
        is_node_requested: bool,
    ) -> LastPod {
        let row = replicas[0].row;
        let places: Vec<Place> = replicas.iter().map(|pod| self.find_place(pod)).collect();
        let is_single = replicas.len() == 1 && is_single(row, self.neighbors_of(row));

        // Of several Ready replicas, one that has a place leaves first.
        let has_place = |place: &Place| matches!(place, Place::Existing | Place::NewNode);
        let is_replica_coming = if replicas.len() > 1 && places.iter().any(has_place) {
            true
        } else {
            self.is_other_replica_coming(row, pods)
        };

        let place = if places.iter().all(|place| *place == places[0]) { places[0] } else { Place::Lacking };
        let is_node_coming = match place {
            Place::NewNode => is_node_requested || self.facts.is_node_awaited(),
            Place::Lacking => {
                (is_node_requested && self.fits_new_node(row))
                    || (self.facts.is_node_awaited() && self.space.could_use_new_node(row))
            }
            Place::Existing | Place::OnlyHere => false,
        };
        LastPod {
            is_single,
            is_autoscaler: is_autoscaler(row),
            place,
            is_untested: replicas.len() == 1 && self.untested_revision(row).is_some(),
            is_replica_coming,
            is_node_coming,
        }
    }

    /// Returns the revision that the replacement of `row` would have, if no Ready pod runs it.
    pub(super) fn untested_revision(&self, row: &PodRow) -> Option<&'a str> {
        let revision = self.input.inspection.new_pods.get(&row.key)?.revision.as_ref()?;
        (!revision.has_ready_pod).then_some(revision.name.as_str())
    }

    fn find_place(&mut self, pod: &SimulatedPod<'a>) -> Place {
        let new = self.input.inspection.successor(pod.row);
        match &pod.replacement {
            Replacement::Elsewhere | Replacement::Untested { .. } => Place::Existing,
            Replacement::Returns { names_node, .. } => {
                if *names_node {
                    Place::OnlyHere
                } else {
                    Place::Existing
                }
            }
            Replacement::NewNode => Place::NewNode,
            // A PDB blocks the eviction now, but someone may change that.
            Replacement::None
                if matches!(pod.outcome, PodOutcome::Blocked(..))
                    && self.space.select_node(new, self.assumptions.preference, &self.targets).is_some() =>
            {
                Place::Existing
            }
            Replacement::Nowhere { tied_to: Some(node), .. } if pod.row.node.as_ref() == Some(node) => {
                Place::OnlyHere
            }
            Replacement::None | Replacement::Nowhere { .. } | Replacement::Behind { .. } => {
                // A node that the autoscaler has failed to add is one that the application was to get.
                let has_lost_node = |other: &'a PodRow| {
                    is_replica_of(other, pod.row)
                        && matches!(self.facts.prospect(other), NodeProspect::Failed(_))
                };
                if self.space.has_other_node(new)
                    || self.neighbors_of(pod.row).any(has_lost_node)
                    || self.fits_new_node(new)
                {
                    Place::Lacking
                } else {
                    Place::OnlyHere
                }
            }
            Replacement::CannotStart { .. }
            | Replacement::Unclear { .. }
            | Replacement::Lost
            | Replacement::FailsJob { .. } => Place::Lacking,
        }
    }

    fn unready_replicas(&self, row: &'a PodRow) -> impl Iterator<Item = &'a PodRow> + use<'a> {
        let now = self.input.now;
        self.neighbors_of(row).filter(move |other| {
            other.key != row.key && !other.is_spare(now) && other.is_active() && is_replica_of(other, row)
        })
    }

    /// Returns whether a replica of `row` that is not Ready will be, or its replacement among `pods`.
    fn is_other_replica_coming(&mut self, row: &'a PodRow, pods: &[SimulatedPod<'a>]) -> bool {
        let (cluster, now) = (self.input.cluster, self.input.now);
        let is_restarting = |other: &PodRow| {
            let is_stopping = other.deleting.is_some_and(|deadline| now < deadline);
            is_stopping
                && other.owner_kind() == "StatefulSet"
                && other.node != row.node
                && is_replica_of(other, row)
        };
        if self.neighbors_of(row).any(is_restarting) {
            return true;
        }

        let mut is_in_doubt = false;
        for other in self.unready_replicas(row) {
            let evicted = pods.iter().find(|pod| pod.row.key == other.key);
            if evicted.is_some_and(|pod| !pod.replacement.moves()) {
                continue;
            }

            let node = other.node.as_ref().and_then(|node| cluster.nodes.get(node));
            if self.awaits_node(other) || predict_health(other, node, now) == Health::Ready {
                return true;
            }
            // A replacement may not share the problem of a pod that fails on this node.
            let outlook = PodOutlook::of(other, Surroundings { node, ..Surroundings::default() }, now);
            is_in_doubt |= outlook.is_starting() || evicted.is_some();
        }
        self.is_uncertain |= is_in_doubt;
        is_in_doubt && self.assumptions.recovers
    }

    fn describe_harm(&self, app: &Application, last: LastPod, replicas: &[&SimulatedPod<'a>]) -> Harm {
        let cluster = self.input.cluster;
        let pod = replicas[replicas.len() - 1];
        let until = prefixed(" until ", pod.row.node.as_ref().map(|node| format!("{node} is back")));
        let harm = |effect: String, cause: String, advice: &str| Harm {
            app: app.clone(),
            effect,
            cause,
            advice: advice.to_owned(),
            kind: HarmKind::Outage,
            pod: Some(pod.row.key.clone()),
        };

        if let Some(revision) = self.untested_revision(pod.row)
            && last.is_untested
        {
            let cause = format!(
                "{} would return with revision {revision}, which no Ready pod runs",
                pod.row.key.name
            );
            let advice = "finish or undo that rollout first";
            return harm("would lose the last pod that is known to work".to_owned(), cause, advice);
        }
        if last.is_single && last.place == Place::NewNode {
            let cause = "it is the autoscaler, and needs a new node itself".to_owned();
            return Harm {
                kind: HarmKind::LackOfRoom,
                ..harm(format!("would be down{until}"), cause, "add a node")
            };
        }

        let others: Vec<&PodRow> = self.unready_replicas(pod.row).collect();
        let bound = others.iter().find(|other| other.node.is_some());
        if let Some(other) = bound.filter(|_| replicas.len() == 1 && !last.is_single) {
            let node = other.node.as_ref().and_then(|node| cluster.nodes.get(node));
            let state = match predict_health(other, node, self.input.now) {
                Health::Stuck(state) | Health::Uncertain(state) => state,
                Health::Ready => "not Ready".to_owned(),
            };
            let cause = format!("its replica {} is {state}", other.key.name);
            return harm("would lose its last Ready pod".to_owned(), cause, &format!("repair {}", other.key));
        }

        let subject = match replicas.len() {
            1 if last.is_single => "its only replica is here".to_owned(),
            1 => "its last Ready replica is here".to_owned(),
            count => format!("its {count} Ready replicas are all here"),
        };
        let why =
            pod.replacement.why().or_else(|| others.iter().find_map(|other| other.unschedulable_reason()));
        let mut cause = format!(
            "{subject}, and no other node takes one{}",
            prefixed(" ", why.map(|why| format!("({why})")))
        );

        let own_denial = others.iter().find_map(|other| self.facts.prospect(other).denial().cloned());
        let mut denial = None;
        if self.space.could_use_new_node(pod.row) {
            denial =
                own_denial.or_else(|| self.find_denial(pod.row)).or_else(|| self.facts.explain_no_growth());
        }
        let mut advice = "add or uncordon a node, or free capacity".to_owned();
        if let Some(Denial { reason, advice: remedy, .. }) = denial {
            cause += &format!("; {reason}");
            advice = remedy;
        }
        let lacks_only_room = |pod: &&SimulatedPod<'a>| {
            matches!(pod.replacement, Replacement::None | Replacement::Nowhere { returns: true, .. })
        };
        let kind = if replicas.iter().all(lacks_only_room) { HarmKind::LackOfRoom } else { HarmKind::Outage };
        Harm { kind, ..harm(format!("would be down{until}"), cause, &advice) }
    }
}

/// Merges the rulings of several scenarios. In one that has none, the application keeps a Ready pod.
pub(super) fn merge<'s>(
    scenarios: impl Iterator<Item = Option<&'s LastPodForecast>>,
) -> Option<LastPodForecast> {
    let all: Vec<Option<&LastPodForecast>> = scenarios.collect();
    // The first scenario has the typical scheduler.
    let mut merged = all.iter().rev().copied().flatten().max_by_key(|last| last.ruling)?.clone();
    let is_unanimous = all.iter().all(|last| last.is_some_and(|last| last.ruling == merged.ruling));
    if merged.ruling == Ruling::Stays && !is_unanimous {
        merged.ruling = Ruling::MayStay;
    }
    Some(merged)
}
