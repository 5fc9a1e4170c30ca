//! Monitors the simulated cluster during a run, recording unschedulable pods and each PDB's lowest healthy count.

use crate::backend::clock;
use crate::domain::ids::BudgetKey;
use crate::domain::rehearsal::{Lowest, Unplaced};
use crate::domain::text::clean;
use crate::domain::time::Stamp;
use crate::sim::store::resources::{POD_DISRUPTION_BUDGETS, PODS};
use crate::sim::store::{Change, ChangeKind, Store};
use crate::sim::world::read::{condition, int, name, namespace, node_of, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::oneshot;

/// Collects scheduling and PDB statistics from the simulator's store.
#[derive(Debug, Default)]
pub(super) struct RehearsalWatch {
    began: Option<Stamp>,
    /// Pods that were already unscheduled before the run, which are ignored.
    before: BTreeSet<String>,
    waiting: BTreeMap<String, Unplaced>,
    unplaced: Vec<Unplaced>,
    budgets: BTreeMap<BudgetKey, Lowest>,
}

fn key(object: &Value) -> String {
    clean(&format!("{}/{}", namespace(object), name(object)))
}

impl RehearsalWatch {
    /// Records the initial state of the PDBs and pods.
    pub(super) fn begin(store: &Store) -> Self {
        let mut watch = Self { began: Some(clock::now()), ..Self::default() };
        for budget in store.list(&POD_DISRUPTION_BUDGETS, None) {
            watch.budget(&budget, Duration::ZERO);
        }
        let pods = store.list(&PODS, None);
        watch.before = pods.iter().filter(|pod| node_of(pod).is_empty()).map(|pod| key(pod)).collect();
        watch
    }

    /// Processes store changes until `stop` fires.
    pub(super) async fn follow(mut self, store: Store, mut stop: oneshot::Receiver<()>) -> Self {
        let Ok(mut changes) = store.subscribe(None) else { return self };
        loop {
            let change = tokio::select! {
                biased;
                change = changes.next() => change,
                _ = &mut stop => break,
            };
            match change {
                Some(change) => self.take(&change),
                // The subscription lagged behind the history. Resubscribe, since later objects reflect what was missed.
                None => match store.subscribe(None) {
                    Ok(fresh) => changes = fresh,
                    Err(_) => break,
                },
            }
        }
        self
    }

    fn now(&self) -> Duration {
        self.began.map_or(Duration::ZERO, |began| clock::now().since(began))
    }

    fn take(&mut self, change: &Change) {
        let at = self.now();
        if *change.resource == POD_DISRUPTION_BUDGETS && change.kind != ChangeKind::Deleted {
            self.budget(&change.object, at);
        } else if *change.resource == PODS {
            self.pod(&change.object, change.kind == ChangeKind::Deleted, at);
        }
    }

    fn budget(&mut self, budget: &Value, at: Duration) {
        let (Some(healthy), Some(desired)) =
            (int(budget, "/status/currentHealthy"), int(budget, "/status/desiredHealthy"))
        else {
            return;
        };
        let key = BudgetKey { namespace: clean(namespace(budget)).into(), name: clean(name(budget)).into() };
        let lowest = self.budgets.entry(key.clone()).or_insert_with(|| Lowest {
            budget: key,
            at,
            healthy,
            desired,
            before: healthy,
        });
        if healthy < lowest.healthy {
            (lowest.healthy, lowest.desired, lowest.at) = (healthy, desired, at);
        }
    }

    fn pod(&mut self, pod: &Value, is_gone: bool, at: Duration) {
        let name = key(pod);
        if self.before.contains(&name) {
            return;
        }
        if !is_gone && node_of(pod).is_empty() {
            let scheduled =
                condition(pod, "PodScheduled").filter(|one| text(one, "/reason") == "Unschedulable");
            if let Some(why) = scheduled.map(|one| clean(text(one, "/message"))) {
                let avoid = avoid(&why);
                let fresh =
                    Unplaced { at, lasted: Duration::ZERO, pod: name.clone(), why, ended: false, avoid };
                self.waiting.entry(name).or_insert(fresh);
            }
        } else if let Some(waited) = self.waiting.remove(&name) {
            self.unplaced.push(Unplaced { lasted: at.saturating_sub(waited.at), ended: true, ..waited });
        }
    }

    /// Returns the pods that were unschedulable and the PDBs that lost healthy pods.
    pub(super) fn end(mut self) -> (Vec<Unplaced>, Vec<Lowest>) {
        let now = self.now();
        let left = std::mem::take(&mut self.waiting).into_values();
        self.unplaced.extend(left.map(|pod| Unplaced { lasted: now.saturating_sub(pod.at), ..pod }));
        self.unplaced.sort_by(|a, b| (a.at, &a.pod).cmp(&(b.at, &b.pod)));
        let lost = self.budgets.into_values().filter(|budget| budget.healthy < budget.before);
        (self.unplaced, lost.collect())
    }
}

/// Suggests fixes for the scheduler's Unschedulable message.
fn avoid(why: &str) -> Vec<String> {
    let known = [
        ("Insufficient", "another node, or smaller requests: the nodes that are left are full"),
        ("Too many pods", "another node: the ones that are left have as many pods as they take"),
        ("anti-affinity", "one node more than it has pods, or a preference in the place of the rule"),
        ("topology spread", "a node more in the zone that is short of one, or ScheduleAnyway"),
        ("volume node affinity", "nothing but the node's return: its volume is there"),
        ("max volume count", "a node more that takes volumes"),
        ("affinity/selector", "another node with the labels that it asks for"),
    ];
    known.iter().filter(|(word, _)| why.contains(word)).map(|(_, help)| (*help).to_owned()).collect()
}
