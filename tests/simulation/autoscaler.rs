//! Cases with a full cluster, most with a node autoscaler. From the simulator's store, checks that no application loses its last Ready
//! replica to an eviction while a node is coming for another of its pods.

use crate::case::{Case, Distribution, Fault};
use crate::harness::dice::Dice;
use crate::harness::world::World;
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
    /// How many applications with a single replica fit only that worker.
    #[serde(default)]
    pub singles: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Behavior {
    Grows,
    /// It grows, and removes the workers that are left empty.
    Shrinks,
    IsFull,
    Fails,
    /// Its only headroom is in a group that the pods cannot use.
    Misfits,
    /// It has just crashed, so its status is still fresh.
    Crashed,
    /// There is none, and the cluster is full.
    Absent,
    /// There is none, and the other workers are reserved for something else.
    OnlyWorker,
}

/// The memory of a pod that fits only the large worker, or a new one.
pub const LARGE: &str = "6500Mi";

impl Autoscaler {
    /// Returns whether the large pods can leave their node. If the run `surges`, each needs capacity for a successor.
    pub fn lets_drain_finish(&self, surges: bool) -> bool {
        match self.behavior {
            Behavior::Grows | Behavior::Shrinks => true,
            Behavior::OnlyWorker => !self.has_budget && !surges,
            Behavior::IsFull | Behavior::Fails | Behavior::Misfits | Behavior::Crashed | Behavior::Absent => {
                false
            }
        }
    }

    pub fn shows_headroom(&self) -> bool {
        !matches!(self.behavior, Behavior::IsFull | Behavior::Absent | Behavior::OnlyWorker)
    }

    pub fn scenario(&self, workers: u32) -> String {
        let workload = |name: &str, keys: &str| {
            format!(
                "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\nmemory = '{LARGE}'\n{keys}\n"
            )
        };
        let budget = if self.has_budget { "budget = { max_unavailable = 1 }" } else { "" };
        let mut workloads: String =
            (1..=self.singles).map(|number| workload(&format!("lone-{number}"), "")).collect();
        // Two single replicas come without it, so that one of them has to request the node.
        if self.singles < 2 {
            workloads += &workload("crowd", &format!("replicas = 3\n{budget}"));
        }

        let kind = if self.is_karpenter { "karpenter" } else { "cluster-autoscaler" };
        let max = if self.behavior == Behavior::IsFull { workers } else { workers + 2 };
        let behavior = match self.behavior {
            Behavior::Absent | Behavior::OnlyWorker => return workloads,
            Behavior::Grows | Behavior::IsFull => "",
            Behavior::Shrinks => "scale_down = '2m'",
            Behavior::Fails => "failure = { after = '50s', message = 'quota exceeded' }",
            Behavior::Misfits => "taints = ['gpu=true:NoSchedule']",
            Behavior::Crashed => "scan = '24h'",
        };
        format!(
            "[autoscaler]\nkind = '{kind}'\nmin = {workers}\nmax = {max}\ndelay = '130s'\n{behavior}\n{workloads}"
        )
    }

    /// Returns the keys to add to the table of the worker `node`.
    pub fn node_keys(&self, node: &str) -> &'static str {
        match self.behavior {
            _ if node == self.large_node => "",
            Behavior::OnlyWorker => "taints = ['reserved=true:NoSchedule']\n",
            _ => "memory = '6Gi'\n",
        }
    }
}

/// Adds an autoscaler to some cases. Dice of its own leave the case's other choices as they are.
pub fn widen(case: &mut Case) {
    use Behavior::{Absent, Crashed, Fails, Grows, IsFull, Misfits, OnlyWorker, Shrinks};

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
    if !drains_worker || is_special || !dice.chance(50) {
        return;
    }

    let large_node = command.split(' ').nth(1).expect("a node").to_owned();
    let mut autoscaler = Autoscaler {
        is_karpenter: dice.chance(40),
        behavior: dice.pick(&[Grows, Grows, Grows, Shrinks, Shrinks, IsFull, Fails]),
        large_node,
        has_budget: dice.chance(35),
        singles: dice.pick(&[0, 1, 1, 2]),
    };
    if dice.chance(45) {
        autoscaler.behavior = dice.pick(&[Misfits, Crashed, Absent]);
        // The workloads of the other cases need more than one worker.
        if !cluster.is_busy && !cluster.surges && cluster.owner.is_none() && dice.chance(60) {
            autoscaler.behavior = OnlyWorker;
        }
    }
    case.cluster.autoscaler = Some(autoscaler);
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
