//! A simulated cluster for testing how rolling updates are observed.

mod blind;
mod ends;
mod properties;
mod stories;

use super::*;
use crate::budget::{Amount, BudgetRow, Demand};
use crate::cluster::ClusterState;
use crate::feed::{Delta, Liveness, Observation};
use crate::ids::PodKey;
use crate::node::{CordonNote, Readiness, sample};
use crate::pod::PodRow;

pub(super) const BEGIN: Stamp = Stamp(1_795_144_364_000);
pub(super) const OLD: &str = "v1.34.2";
pub(super) const NEW: &str = "v1.35.1";

/// A cluster that tests modify step by step, and the rolling update inferred from it.
pub(super) struct RollStory {
    pub(super) world: ClusterState,
    pub(super) rolling_update: RollingUpdate,
    pub(super) now: Stamp,
    boots: u32,
}

pub(super) fn node(name: &str) -> NodeRow {
    let role = if name.starts_with("cp-") { "control-plane" } else { "worker" };
    NodeRow {
        name: name.into(),
        uid: format!("uid-{name}"),
        roles: vec![role.to_owned()],
        version: OLD.into(),
        kernel: "6.1.0-40".into(),
        os_image: "Debian 12".into(),
        boot_id: format!("boot-{name}"),
        created: Some(Stamp(BEGIN.0 - 86_400_000)),
        ready_since: Some(Stamp(BEGIN.0 - 86_000_000)),
        ..sample()
    }
}

/// Whether one observation may move a node from `phase` to `next`. Every story checks this on every observation.
fn may_become(phase: TurnPhase, next: TurnPhase) -> bool {
    use TurnPhase as P;
    match next {
        P::Cordoned => matches!(phase, P::Waiting | P::Done | P::Cordoned),
        P::Draining => matches!(phase, P::Waiting | P::Done | P::Cordoned | P::Draining | P::Away),
        P::Failed => phase.is_in_turn(),
        P::Waiting | P::Away | P::Back | P::Ready | P::Done => true,
    }
}

impl RollStory {
    /// Creates a cluster with the given node counts. Each node runs three `shop/web` pods under a PDB that allows one
    /// disruption.
    pub(super) fn new(control_planes: usize, workers: usize) -> Self {
        let names = (1..=control_planes)
            .map(|number| format!("cp-{number}"))
            .chain((1..=workers).map(|number| format!("worker-{number}")));
        Self::of(names.map(|name| node(&name)).collect(), WatchArgs::default())
    }

    pub(super) fn of(nodes: Vec<NodeRow>, args: WatchArgs) -> Self {
        let mut story = Self {
            world: ClusterState::default(),
            rolling_update: RollingUpdate::new(args),
            now: BEGIN,
            boots: 0,
        };
        for row in &nodes {
            let pods = (0..3)
                .map(|number| web(row.name.as_str(), number))
                .map(|pod| Delta::Upsert(pod.into()))
                .collect();
            story.world.see(Observation::Pods(pods));
        }
        story.world.see(Observation::Nodes(Delta::Reset(nodes)));
        story.world.see(Observation::Budgets(Delta::Upsert(budget(3, 2, 1))));
        story.world.see(Observation::Liveness(Liveness::Live(BEGIN)));
        story.look();
        story
    }

    pub(super) fn look(&mut self) {
        let phases = |update: &RollingUpdate| -> BTreeMap<String, TurnPhase> {
            update.counted_nodes().map(|track| (track.now.uid.clone(), track.phase)).collect()
        };
        let before = phases(&self.rolling_update);
        self.rolling_update.observe(self.now, &self.world);
        for (uid, next) in phases(&self.rolling_update) {
            let Some(phase) = before.get(&uid) else { continue };
            assert!(may_become(*phase, next), "{uid}: {phase} -> {next}");
        }
    }

    pub(super) fn wait(&mut self, secs: u64) {
        for _ in 0..secs {
            self.now = self.now.plus(Duration::from_secs(1));
            self.look();
        }
    }

    pub(super) fn change(&mut self, name: &str, change: impl FnOnce(&mut NodeRow)) {
        let mut row = self.world.nodes.get(&NodeName::from(name)).cloned().unwrap();
        change(&mut row);
        self.world.see(Observation::Nodes(Delta::Upsert(row)));
        self.look();
    }

    pub(super) fn cordon(&mut self, name: &str, by: &str) {
        let since = Some(self.now);
        let holder = by.to_owned();
        self.change(name, |row| {
            row.cordoned = true;
            row.cordon = Some(CordonNote { run: None, holder, since, reason: None, prior_cordoned: None });
        });
    }

    pub(super) fn uncordon(&mut self, name: &str) {
        self.change(name, |row| (row.cordoned, row.cordon) = (false, None));
    }

    /// Terminates all pods on the node and removes them after `secs` seconds.
    pub(super) fn drain(&mut self, name: &str, secs: u64) {
        let keys = self.pods_on(name);
        for key in &keys {
            let mut pod = self.world.pods().rows().get(key).cloned().expect("a pod");
            pod.deleting = Some(self.now.plus(Duration::from_secs(30)));
            self.world.see(Observation::Pods(vec![Delta::Upsert(pod.into())]));
        }
        self.wait(secs);
        for key in keys {
            let pod = self.world.pods().rows().get(&key).cloned().expect("a pod");
            self.world.see(Observation::Pods(vec![Delta::Remove(pod.into())]));
        }
        self.look();
    }

    pub(super) fn pods_on(&self, name: &str) -> Vec<PodKey> {
        let on = |pod: &&PodRow| pod.node.as_ref().is_some_and(|node| node.as_str() == name);
        self.world.pods().rows().values().filter(on).map(|pod| pod.key.clone()).collect()
    }

    pub(super) fn away(&mut self, name: &str) {
        let now = self.now;
        self.change(name, |row| (row.readiness, row.ready_since) = (Readiness::Unknown, Some(now)));
    }

    pub(super) fn ready(&mut self, name: &str) {
        let now = self.now;
        self.change(name, |row| (row.readiness, row.ready_since) = (Readiness::Ready, Some(now)));
    }

    pub(super) fn boot(&mut self, name: &str) {
        self.boots += 1;
        let boot_id = format!("boot-{name}-{}", self.boots);
        self.change(name, |row| row.boot_id = boot_id);
    }

    pub(super) fn remove(&mut self, name: &str) {
        let row = self.world.nodes.get(&NodeName::from(name)).cloned().unwrap();
        self.world.see(Observation::Nodes(Delta::Remove(row)));
        self.look();
    }

    /// Adds a node that is not Ready yet.
    pub(super) fn add(&mut self, name: &str) {
        self.boots += 1;
        let row = NodeRow {
            uid: format!("uid-{name}-{}", self.boots),
            boot_id: format!("boot-{name}-{}", self.boots),
            version: NEW.into(),
            readiness: Readiness::NotReady,
            created: Some(self.now),
            ready_since: Some(self.now),
            ..node(name)
        };
        self.world.see(Observation::Nodes(Delta::Upsert(row)));
        self.look();
    }

    pub(super) fn reboot(&mut self, name: &str, by: &str) {
        self.cordon(name, by);
        self.wait(2);
        self.drain(name, 10);
        self.away(name);
        self.wait(30);
        self.boot(name);
        self.wait(5);
        self.ready(name);
        self.wait(3);
        self.uncordon(name);
    }

    pub(super) fn phase(&self, name: &str) -> TurnPhase {
        self.rolling_update.track(&NodeName::from(name)).unwrap().phase
    }

    pub(super) fn waits(&self, name: &str) -> String {
        let track = self.rolling_update.track(&NodeName::from(name)).unwrap();
        self.rolling_update.waits_for(track, self.now)
    }

    pub(super) fn told(&self, name: &str) -> Vec<Event> {
        let of = |line: &&TimelineEntry| line.node.as_ref().is_some_and(|node| node.as_str() == name);
        self.rolling_update.timeline.iter().filter(of).map(|line| line.event).collect()
    }

    pub(super) fn how(&self) -> Option<RollEnd> {
        match self.rolling_update.stage {
            RollStage::Ended { how, .. } => Some(how),
            _ => None,
        }
    }

    pub(super) fn budget(&mut self, healthy: i32, desired: i32, allowed: i32) {
        self.world.see(Observation::Budgets(Delta::Upsert(budget(healthy, desired, allowed))));
        self.look();
    }
}

fn web(node: &str, number: usize) -> PodRow {
    let name = format!("web-{node}-{number}");
    PodRow { node: Some(node.into()), ..crate::pod::sample_of("shop", "web", &name) }
}

/// Builds the PDB `shop/web`, which requires `desired` pods and has `healthy` ones.
fn budget(healthy: i32, desired: i32, allowed: i32) -> BudgetRow {
    let demand = Demand::MinAvailable(Amount::Pods(desired));
    BudgetRow { allowed, ..crate::budget::sample(demand, healthy, desired, 3) }
}
