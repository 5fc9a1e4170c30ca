//! Cases with a node autoscaler. From the simulator's store, checks that no application loses its last Ready
//! replica to an eviction while a node is coming for another of its pods.

use crate::case::{Case, Distribution, Fault};
use crate::dice::Dice;
use crate::world::World;
use pitstop::sim::store::feed::{ChangeKind, Subscription};
use pitstop::sim::store::resources::PODS;
use pitstop::sim::world::node_autoscaler::AWAITED_NODE;
use pitstop_testkit::invariants::Violation;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Autoscaler {
    pub is_karpenter: bool,
    pub behavior: Behavior,
    /// The only worker that is large enough for the application `crowd`.
    pub large_node: String,
    /// Whether `crowd` has a PDB.
    pub has_budget: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Behavior {
    Grows,
    /// It grows, and removes the workers that are left empty.
    Shrinks,
    IsFull,
    Fails,
}

impl Autoscaler {
    /// Returns whether `crowd` can leave its node. If the run `surges`, its last replica needs room for a successor.
    pub fn lets_drain_finish(&self, surges: bool) -> bool {
        match self.behavior {
            Behavior::Grows | Behavior::Shrinks => true,
            Behavior::IsFull => !self.has_budget && !surges,
            Behavior::Fails => false,
        }
    }

    pub fn scenario(&self, workers: u32) -> String {
        let kind = if self.is_karpenter { "karpenter" } else { "cluster-autoscaler" };
        let max = if self.behavior == Behavior::IsFull { workers } else { workers + 2 };
        let behavior = match self.behavior {
            Behavior::Grows | Behavior::IsFull => "",
            Behavior::Shrinks => "scale_down = '2m'",
            Behavior::Fails => "failure = { after = '50s', message = 'quota exceeded' }",
        };
        let budget = if self.has_budget { "budget = { max_unavailable = 1 }" } else { "" };
        format!(
            "[autoscaler]\nkind = '{kind}'\nmin = {workers}\nmax = {max}\ndelay = '130s'\n{behavior}\n\
             [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'crowd'\nreplicas = 3\n\
             memory = '8Gi'\n{budget}\n"
        )
    }

    /// Returns the keys to add to the table of the worker `node`.
    pub fn node_keys(&self, node: &str) -> &'static str {
        if node == self.large_node { "" } else { "memory = '6Gi'\n" }
    }
}

/// Adds an autoscaler to some cases. Dice of its own leave the case's other choices as they are.
pub fn widen(case: &mut Case) {
    use Behavior::{Fails, Grows, IsFull, Shrinks};

    let mut dice = Dice::new(case.seed ^ 0x000a_5ca1);
    let command = &case.processes[0].command;
    let drains_worker =
        ["drain worker", "reboot worker", "roll worker"].iter().any(|it| command.starts_with(it));
    let cluster = &case.cluster;
    // These expect every machine to have a Node, and each blocked drain to have a remedy.
    let mut faults = case.processes.iter().flat_map(|process| &process.faults);
    let is_special = faults.any(|it| matches!(it.fault, Fault::Exclude))
        // A bad update would take the first boot of a new machine for a reboot by the roll.
        || cluster.bad_update.is_some()
        || cluster.has_twin
        || cluster.programs
        || cluster.distribution == Distribution::Microk8s
        || matches!(cluster.mess, Some(crate::case::Mess::TightBudget));
    if !drains_worker || is_special || !dice.chance(35) {
        return;
    }

    let large_node = command.split(' ').nth(1).expect("a node").to_owned();
    case.cluster.autoscaler = Some(Autoscaler {
        is_karpenter: dice.chance(40),
        behavior: dice.pick(&[Grows, Grows, Grows, Shrinks, Shrinks, IsFull, Fails]),
        large_node,
        has_budget: dice.chance(35),
    });
    for process in &mut case.processes {
        process.command = process.command.replace("--timeout 2m", "--timeout 8m");
    }
}

/// The UIDs of an application's pods.
#[derive(Default)]
struct Replicas {
    ready: BTreeSet<String>,
    awaiting_node: BTreeSet<String>,
}

pub struct Patience {
    world: Arc<World>,
    changes: Subscription,
    apps: BTreeMap<String, Replicas>,
    pub violation: Option<Violation>,
}

impl Patience {
    pub fn new(world: &Arc<World>) -> Self {
        let store = world.sim.store();
        let (revision, pods) = store.list_with_revision(&PODS, Some("shop"));
        let changes = store.subscribe(Some(revision)).expect("a fresh revision");
        let mut patience = Self { world: world.clone(), changes, apps: BTreeMap::new(), violation: None };
        for pod in pods {
            patience.observe(&pod, true);
        }
        patience
    }

    pub async fn follow(&mut self) {
        while let Some(change) = self.changes.next().await {
            if change.object["kind"] == "Pod" && change.object["metadata"]["namespace"] == "shop" {
                self.observe(&change.object, change.kind != ChangeKind::Deleted);
            }
        }
    }

    fn observe(&mut self, pod: &Value, exists: bool) {
        let metadata = &pod["metadata"];
        let has_condition = |field: &str, value: &str| {
            let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
            conditions.any(|it| it[field] == value && it["status"] == "True")
        };
        let is_present = exists && metadata["deletionTimestamp"].is_null();
        let has_request = metadata["annotations"][AWAITED_NODE].as_str().is_some_and(|node| !node.is_empty());

        let app = self.apps.entry(metadata["labels"]["app"].to_string()).or_default();
        let uid = metadata["uid"].to_string();
        if is_present && has_request && pod["spec"]["nodeName"].is_null() {
            app.awaiting_node.insert(uid.clone());
            if !app.ready.is_empty() {
                self.world.reached.lock().insert("compared patience".to_owned());
            }
        } else {
            app.awaiting_node.remove(&uid);
        }

        if is_present && has_condition("type", "Ready") {
            app.ready.insert(uid);
            return;
        }
        let was_last = app.ready.remove(&uid) && app.ready.is_empty();
        if was_last && !app.awaiting_node.is_empty() && has_condition("reason", "EvictionByEvictionAPI") {
            self.violation.get_or_insert(Violation {
                at: self.world.history.elapsed(),
                class: "patience/last-replica".to_owned(),
                detail: format!(
                    "{}, the last Ready pod, was evicted while a node was coming",
                    metadata["name"]
                ),
            });
        }
    }
}
