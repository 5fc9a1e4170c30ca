//! A simulated cluster for testing how rolling updates are observed.

pub(crate) mod ahead;
mod applications;
mod comparison;
mod drivers;
mod earlier;
mod finished;
mod late;
mod managed;
mod outages;
mod progress;
mod properties;
mod result;

use super::*;
use crate::base::ids::PodKey;
use crate::cluster::budget::{Amount, BudgetConstraint, BudgetRow};
use crate::cluster::feed::{Delta, Liveness, Observation};
use crate::cluster::node::{CordonNote, Readiness, sample};
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::health::closing::Survey;
use crate::observe::impact::AppReading;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const START: Stamp = Stamp(1_795_144_364_000);
pub(super) const OLD_VERSION: &str = "v1.34.2";
pub(super) const NEW_VERSION: &str = "v1.35.1";

/// A cluster that tests modify step by step, and the rolling update inferred from it.
pub(crate) struct Simulation {
    pub(crate) cluster: ClusterState,
    pub(crate) rolling_update: WatchedUpdate,
    pub(crate) now: Stamp,
    boots: u32,
    /// The replicas of `shop/web`.
    pub(super) desired: Option<usize>,
    /// The replicas of other applications, by name.
    pub(super) sizes: BTreeMap<&'static str, usize>,
    pub(super) survey: Survey,
}

pub(super) fn node(name: &str) -> NodeRow {
    let role = if name.starts_with("cp-") { "control-plane" } else { "worker" };
    NodeRow {
        name: name.into(),
        uid: format!("uid-{name}"),
        roles: vec![role.to_owned()],
        version: OLD_VERSION.into(),
        kernel: "6.1.0-40".into(),
        os_image: "Debian 12".into(),
        boot_id: format!("boot-{name}"),
        created: Some(Stamp(START.0 - 86_400_000)),
        ready_since: Some(Stamp(START.0 - 86_000_000)),
        ..sample()
    }
}

/// Whether one observation may move a node from `phase` to `next`. Every test checks this on every
/// observation.
fn may_become(phase: NodePhase, next: NodePhase) -> bool {
    use NodePhase as P;
    match next {
        P::Cordoned => matches!(phase, P::Waiting | P::Done | P::Cordoned),
        P::Draining => matches!(phase, P::Waiting | P::Done | P::Cordoned | P::Draining | P::Down),
        // A tool can report a failure before it has cordoned the node.
        P::Failed => phase.is_unfinished() || phase == P::Waiting,
        P::Waiting | P::Down | P::Back | P::Ready | P::Done => true,
    }
}

impl Simulation {
    /// Creates a cluster with the given node counts. Each node runs three `shop/web` pods under a PDB that
    /// allows one disruption.
    pub(super) fn new(control_planes: usize, workers: usize) -> Self {
        let names = (1..=control_planes)
            .map(|number| format!("cp-{number}"))
            .chain((1..=workers).map(|number| format!("worker-{number}")));
        Self::with_nodes(names.map(|name| node(&name)).collect(), WatchArgs::default())
    }

    pub(super) fn with_nodes(nodes: Vec<NodeRow>, args: WatchArgs) -> Self {
        let mut sim = Self {
            cluster: ClusterState::default(),
            rolling_update: WatchedUpdate::new(args),
            now: START,
            boots: 0,
            desired: None,
            sizes: BTreeMap::new(),
            survey: Survey::default(),
        };

        for row in &nodes {
            let pods = (0..3)
                .map(|number| web_pod(row.name.as_str(), number))
                .map(|pod| Delta::Upsert(pod.into()))
                .collect();
            sim.cluster.observe(Observation::Pods(pods));
        }

        sim.cluster.observe(Observation::Nodes(Delta::Reset(nodes)));
        sim.cluster.observe(Observation::Budgets(Delta::Upsert(budget(3, 2, 1))));
        sim.cluster.observe(Observation::Liveness(Liveness::Live(START)));
        sim.observe();
        sim
    }

    pub(super) fn observe(&mut self) {
        let phases = |update: &WatchedUpdate| -> BTreeMap<String, NodePhase> {
            update.counted_nodes().map(|track| (track.now.uid.to_string(), track.phase)).collect()
        };
        let before = phases(&self.rolling_update);

        // Unless a test sets the size, the application shrinks with every pod that it loses.
        for query in self.rolling_update.take_queries(self.now) {
            let active = self
                .cluster
                .pods()
                .all()
                .filter(|pod| {
                    pod.is_active()
                        && pod.application() == query.app.name.as_str()
                        && pod.key.namespace == query.app.namespace
                })
                .count();
            let desired = self.sizes.get(query.app.name.as_str()).copied().or(self.desired).or(Some(active));
            self.rolling_update.apply_reading(&AppReading {
                query,
                desired,
                failure: None,
                event: None,
                own_restart: BTreeSet::new(),
            });
        }

        self.rolling_update.observe(self.now, &self.cluster);
        if let Some(request) = self.rolling_update.take_due_survey(self.now, &self.cluster) {
            self.rolling_update.apply_survey(Survey { request, ..self.survey.clone() }, &self.cluster);
            self.rolling_update.observe(self.now, &self.cluster);
        }
        for (uid, next) in phases(&self.rolling_update) {
            let Some(phase) = before.get(&uid) else { continue };
            assert!(may_become(*phase, next), "{uid}: {phase} -> {next}");
        }
    }

    pub(crate) fn advance(&mut self, secs: u64) {
        for _ in 0..secs {
            self.now = self.now.plus(Duration::from_secs(1));
            self.observe();
        }
    }

    pub(super) fn update_node(&mut self, name: &str, change: impl FnOnce(&mut NodeRow)) {
        let mut row = self.cluster.nodes.get(&NodeName::from(name)).cloned().unwrap();
        change(&mut row);
        self.cluster.observe(Observation::Nodes(Delta::Upsert(row)));
        self.observe();
    }

    pub(super) fn cordon(&mut self, name: &str, by: &str) {
        let since = Some(self.now);
        let holder = by.to_owned();
        self.update_node(name, |row| {
            row.cordoned = true;
            row.cordon = Some(CordonNote { run: None, holder, since, reason: None, prior_cordoned: None });
        });
    }

    pub(super) fn uncordon(&mut self, name: &str) {
        self.update_node(name, |row| (row.cordoned, row.cordon) = (false, None));
    }

    /// Terminates all pods on the node and removes them after `secs` seconds.
    pub(super) fn drain(&mut self, name: &str, secs: u64) {
        let keys = self.pods_on(name);
        for key in &keys {
            let mut pod = self.cluster.pods().rows().get(key).cloned().expect("a pod");
            pod.deleting = Some(self.now.plus(Duration::from_secs(30)));
            self.cluster.observe(Observation::Pods(vec![Delta::Upsert(pod.into())]));
        }
        self.advance(secs);
        for key in keys {
            let pod = self.cluster.pods().rows().get(&key).cloned().expect("a pod");
            self.cluster.observe(Observation::Pods(vec![Delta::Remove(pod.into())]));
        }
        self.observe();
    }

    pub(super) fn pods_on(&self, name: &str) -> Vec<PodKey> {
        let is_on_node = |pod: &&PodRow| pod.node.as_ref().is_some_and(|node| node.as_str() == name);
        self.cluster.pods().rows().values().filter(is_on_node).map(|pod| pod.key.clone()).collect()
    }

    pub(crate) fn set_unreachable(&mut self, name: &str) {
        let now = self.now;
        self.update_node(name, |row| (row.readiness, row.ready_since) = (Readiness::Unknown, Some(now)));
    }

    pub(super) fn set_ready(&mut self, name: &str) {
        let now = self.now;
        self.update_node(name, |row| (row.readiness, row.ready_since) = (Readiness::Ready, Some(now)));
    }

    pub(super) fn change_boot_id(&mut self, name: &str) {
        self.boots += 1;
        let boot_id = format!("boot-{name}-{}", self.boots);
        self.update_node(name, |row| row.boot_id = boot_id);
    }

    pub(super) fn remove(&mut self, name: &str) {
        let row = self.cluster.nodes.get(&NodeName::from(name)).cloned().unwrap();
        self.cluster.observe(Observation::Nodes(Delta::Remove(row)));
        self.observe();
    }

    /// Adds a node that is not Ready yet.
    pub(super) fn add(&mut self, name: &str) {
        self.boots += 1;
        let row = NodeRow {
            uid: format!("uid-{name}-{}", self.boots),
            boot_id: format!("boot-{name}-{}", self.boots),
            version: NEW_VERSION.into(),
            readiness: Readiness::NotReady,
            created: Some(self.now),
            ready_since: Some(self.now),
            ..node(name)
        };
        self.cluster.observe(Observation::Nodes(Delta::Upsert(row)));
        self.observe();
    }

    pub(crate) fn reboot(&mut self, name: &str, holder: &str) {
        self.cordon(name, holder);
        self.advance(2);
        self.drain(name, 10);
        self.set_unreachable(name);
        self.advance(30);
        self.change_boot_id(name);
        self.advance(5);
        self.set_ready(name);
        self.advance(3);
        self.uncordon(name);
    }

    pub(super) fn phase(&self, name: &str) -> NodePhase {
        self.rolling_update.track(&NodeName::from(name)).unwrap().phase
    }

    pub(super) fn status_detail(&self, name: &str) -> String {
        let track = self.rolling_update.track(&NodeName::from(name)).unwrap();
        self.rolling_update.status_detail(track, self.now)
    }

    pub(super) fn events(&self, name: &str) -> Vec<TimelineEvent> {
        let is_for_node =
            |entry: &&TimelineEntry| entry.node.as_ref().is_some_and(|node| node.as_str() == name);
        self.rolling_update.timeline.iter().filter(is_for_node).map(|entry| entry.event).collect()
    }

    pub(super) fn outcome(&self) -> Option<UpdateEnd> {
        match self.rolling_update.stage {
            UpdateStage::Ended { how, .. } => Some(how),
            _ => None,
        }
    }

    /// Returns the outcome once the observation after the last node is over.
    pub(super) fn closed(&mut self) -> Option<UpdateEnd> {
        self.advance(summary::ending::OBSERVATION.as_secs());
        self.outcome()
    }

    pub(crate) fn set_budget(&mut self, healthy: i32, desired: i32, allowed: i32) {
        self.cluster.observe(Observation::Budgets(Delta::Upsert(budget(healthy, desired, allowed))));
        self.observe();
    }
}

fn web_pod(node: &str, number: usize) -> PodRow {
    let name = format!("web-{node}-{number}");
    PodRow { node: Some(node.into()), ..crate::cluster::pod::sample_of("shop", "web", &name) }
}

/// Builds the PDB `shop/web`, which requires `desired` pods and has `healthy` ones.
fn budget(healthy: i32, desired: i32, allowed: i32) -> BudgetRow {
    let demand = BudgetConstraint::MinAvailable(Amount::Pods(desired));
    BudgetRow { allowed, ..crate::cluster::budget::sample(demand, healthy, desired, 3) }
}
