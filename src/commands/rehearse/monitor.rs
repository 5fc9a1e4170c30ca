//! Monitors the simulated cluster during a run, recording unschedulable pods and each PDB's lowest healthy
//! count.

use crate::backend::clock;
use crate::domain::base::text::sanitize;
use crate::domain::run::rehearsal::{BudgetLow, UnschedulablePod};
use crate::domain::{BudgetKey, Stamp};
use crate::sim::store::Change;
use crate::sim::store::resources::{POD_DISRUPTION_BUDGETS, PODS};
use crate::sim::world::read::{condition, int, name, namespace, node_of, text};
use crate::sim::{ChangeKind, Store};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::oneshot;

/// Collects scheduling and PDB statistics from the simulator's store.
#[derive(Debug, Default)]
pub(super) struct ClusterMonitor {
    started: Option<Stamp>,
    /// Pods that were already unscheduled before the run, which are ignored.
    initially_unscheduled: BTreeSet<String>,
    waiting: BTreeMap<String, UnschedulablePod>,
    unplaced: Vec<UnschedulablePod>,
    budgets: BTreeMap<BudgetKey, BudgetLow>,
}

fn object_key(object: &Value) -> String {
    sanitize(&format!("{}/{}", namespace(object), name(object)))
}

impl ClusterMonitor {
    /// Records the initial state of the PDBs and pods.
    pub(super) fn new(store: &Store) -> Self {
        let mut monitor = Self { started: Some(clock::now()), ..Self::default() };
        for budget in store.list(&POD_DISRUPTION_BUDGETS, None) {
            monitor.observe_budget(&budget, Duration::ZERO);
        }
        let pods = store.list(&PODS, None);
        monitor.initially_unscheduled =
            pods.iter().filter(|pod| node_of(pod).is_empty()).map(|pod| object_key(pod)).collect();
        monitor
    }

    /// Processes store changes until `stop` fires.
    pub(super) async fn run(mut self, store: Store, mut stop: oneshot::Receiver<()>) -> Self {
        let Ok(mut changes) = store.subscribe(None) else { return self };
        loop {
            let change = tokio::select! {
                biased;
                change = changes.next() => change,
                _ = &mut stop => break,
            };

            match change {
                Some(change) => self.handle_change(&change),
                // The subscription lagged behind the history. Resubscribe, since later objects reflect what
                // was missed.
                None => match store.subscribe(None) {
                    Ok(fresh) => changes = fresh,
                    Err(_) => break,
                },
            }
        }
        self
    }

    fn elapsed(&self) -> Duration {
        self.started.map_or(Duration::ZERO, |began| clock::now().since(began))
    }

    fn handle_change(&mut self, change: &Change) {
        let at = self.elapsed();
        if *change.resource == POD_DISRUPTION_BUDGETS && change.kind != ChangeKind::Deleted {
            self.observe_budget(&change.object, at);
        } else if *change.resource == PODS {
            self.observe_pod(&change.object, change.kind == ChangeKind::Deleted, at);
        }
    }

    fn observe_budget(&mut self, budget: &Value, at: Duration) {
        let (Some(healthy), Some(desired)) =
            (int(budget, "/status/currentHealthy"), int(budget, "/status/desiredHealthy"))
        else {
            return;
        };

        let key =
            BudgetKey { namespace: sanitize(namespace(budget)).into(), name: sanitize(name(budget)).into() };
        let lowest = self.budgets.entry(key.clone()).or_insert_with(|| BudgetLow {
            budget: key,
            at,
            healthy,
            desired,
            before: healthy,
        });

        if healthy < lowest.healthy {
            lowest.healthy = healthy;
            lowest.desired = desired;
            lowest.at = at;
        }
    }

    fn observe_pod(&mut self, pod: &Value, is_deleted: bool, at: Duration) {
        let name = object_key(pod);
        if self.initially_unscheduled.contains(&name) {
            return;
        }

        if !is_deleted && node_of(pod).is_empty() {
            let scheduled = condition(pod, "PodScheduled")
                .filter(|scheduled_condition| text(scheduled_condition, "/reason") == "Unschedulable");
            if let Some(why) =
                scheduled.map(|scheduled_condition| sanitize(text(scheduled_condition, "/message")))
            {
                let avoid = suggest_fixes(&why);
                let unplaced = UnschedulablePod {
                    at,
                    lasted: Duration::ZERO,
                    pod: name.clone(),
                    why,
                    ended: false,
                    avoid,
                };
                self.waiting.entry(name).or_insert(unplaced);
            }
        } else if let Some(waited) = self.waiting.remove(&name) {
            self.unplaced.push(UnschedulablePod {
                lasted: at.saturating_sub(waited.at),
                ended: true,
                ..waited
            });
        }
    }

    /// Returns the pods that were unschedulable and the PDBs that lost healthy pods.
    pub(super) fn finish(mut self) -> (Vec<UnschedulablePod>, Vec<BudgetLow>) {
        let now = self.elapsed();
        let still_waiting = std::mem::take(&mut self.waiting).into_values();
        self.unplaced
            .extend(still_waiting.map(|pod| UnschedulablePod { lasted: now.saturating_sub(pod.at), ..pod }));
        self.unplaced.sort_by(|a, b| (a.at, &a.pod).cmp(&(b.at, &b.pod)));
        let degraded = self.budgets.into_values().filter(|budget| budget.healthy < budget.before);
        (self.unplaced, degraded.collect())
    }
}

/// Suggests fixes for the scheduler's Unschedulable message.
fn suggest_fixes(message: &str) -> Vec<String> {
    let fixes = [
        ("Insufficient", "add a node or reduce requests; the remaining nodes are full"),
        ("Too many pods", "add a node; the remaining nodes are at their pod limit"),
        ("anti-affinity", "run one more node than replicas, or use preferred anti-affinity"),
        ("topology spread", "add a node in the zone that lacks one, or use ScheduleAnyway"),
        ("volume node affinity", "wait for the node to return; the volume is bound to it"),
        ("max volume count", "add a node that can attach more volumes"),
        ("affinity/selector", "add a node that matches the pod's node selector or affinity"),
    ];
    fixes.iter().filter(|(pattern, _)| message.contains(pattern)).map(|(_, fix)| (*fix).to_owned()).collect()
}
