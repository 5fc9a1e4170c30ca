//! Cases with `--surge`. From the simulator's store, checks that no drain takes the last Ready pod of a workload
//! that it covers, or raises the count of one that it must not. A retry must restore the counts, and an undo
//! the field's manager.

use crate::case::{Case, Effect, Fault, Invocation, Mess, ScheduledFault, Target, Trigger, User, Written};
use crate::harness::dice::Dice;
use crate::harness::world::World;
use pitstop::sim::store::feed::{ChangeKind, Subscription};
use pitstop::sim::store::resources::{DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, PODS};
use pitstop_testkit::history::Fact;
use pitstop_testkit::invariants::Violation;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The name of each workload, and what sets it apart.
const COVERED: [(&str, &str); 3] = [
    ("solo", "start = '12s'\nport = 80\nmanaged_by = 'helm'"),
    ("guarded", "budget = { min_available = 1 }"),
    ("scaled", "autoscale = { min = 1, max = 3 }"),
];
/// A GitOps tool declares its count.
const RESTARTED: (&str, &str) = ("synced", "managed_by = 'argocd-controller'");
const EXCLUDED: (&str, &str) = ("strict", "max_surge = 0\nmax_unavailable = 1");

/// Turns the setting on in some cases. Dice of its own leave the case's other choices as they are.
pub fn widen(case: &mut Case) {
    let mut dice = Dice::new(case.seed ^ 0x0005_0a6e);
    let first = &mut case.processes[0];
    let drains_worker =
        ["drain worker", "reboot worker", "roll worker"].iter().any(|it| first.command.starts_with(it));
    if !drains_worker || case.cluster.mess == Some(Mess::TightBudget) || !dice.chance(40) {
        return;
    }

    case.cluster.surges = true;
    // The successors need a node that stays in service.
    if first.command.contains("--max-unavailable") && case.cluster.workers == 2 {
        case.cluster.workers += 1;
    }

    // Few faults would fall into a surge by chance. Each writes twice: to raise a count, and to restore it.
    if dice.chance(50) {
        let effect = dice.pick(&[Effect::LostResponse, Effect::Error, Effect::Late, Effect::Forbidden]);
        let failure = Fault::Requests { target: Target::Writes, effect, times: 1 };
        let fault = dice.pick(&[failure, failure, Fault::Kill, Fault::Kill, Fault::Interrupt]);
        let at = Trigger::WriteTo(Written::Workload, dice.pick(&[1, 2, 3]));
        first.faults.push(ScheduledFault { at, after_ms: dice.pick(&[0, 2, 5000]), fault });

        if fault == Fault::Kill && first.command.starts_with("drain") && dice.chance(70) {
            let retry = Invocation::new(&first.command, User::Second);
            case.processes.truncate(1);
            case.processes.push(Invocation { wait_seconds: dice.pick(&[0, 3, 60]), ..retry });
        }
    }
}

/// Checks that the retry of a killed drain, on a machine without its journal, has restored every count.
pub fn check_retry(world: &World, case: &Case) -> Option<Violation> {
    let [first, retry] = &case.processes[..] else { return None };
    let is_retry = retry.command == first.command && retry.user != first.user && !retry.overlaps;
    let exit_of = |number| {
        world.history.entries().into_iter().find_map(|entry| match entry.fact {
            Fact::Exited { process, code } if process == number => Some(code),
            _ => None,
        })
    };
    if !world.spec.surges || !is_retry || exit_of(0).is_some() || exit_of(1) != Some(0) {
        return None;
    }

    world.reached.lock().insert("compared surge/retry".to_owned());
    let store = world.sim.store();
    let counts = [
        (&DEPLOYMENTS, "solo", "replicas"),
        (&DEPLOYMENTS, "guarded", "replicas"),
        (&HORIZONTAL_POD_AUTOSCALERS, "scaled", "minReplicas"),
    ];
    let (_, name, _) = counts
        .into_iter()
        .find(|(kind, name, field)| store.get(kind, "shop", name).expect("it exists")["spec"][field] != 1)?;
    let detail = format!("the retry exits 0, but {name} stays raised");
    Some(Violation { at: world.history.elapsed(), class: "surge/retry".to_owned(), detail })
}

pub fn workloads() -> String {
    let workload = |(name, more): &(&str, &str)| {
        format!("[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\n{more}\n")
    };
    COVERED.iter().chain(&[RESTARTED, EXCLUDED]).map(workload).collect()
}

pub struct Surges {
    world: Arc<World>,
    changes: Subscription,
    /// The UIDs of the Ready pods of each covered workload.
    ready: BTreeMap<String, BTreeSet<String>>,
    violations: Vec<Violation>,
}

impl Surges {
    pub fn new(world: &Arc<World>) -> Self {
        let store = world.sim.store();
        let (revision, pods) = store.list_with_revision(&PODS, Some("shop"));
        let changes = store.subscribe(Some(revision)).expect("a fresh revision");
        let mut surges =
            Self { world: world.clone(), changes, ready: BTreeMap::new(), violations: Vec::new() };
        for pod in pods {
            surges.observe_pod(&pod, true);
        }

        if world.spec.surges {
            // The autoscaler sets the count of its own Deployment.
            let settings = ["Deployment solo", "Deployment guarded", "HPA scaled"];
            world.history.add(Fact::Surgeable(settings.map(str::to_owned).into()));
        }
        surges
    }

    pub async fn follow(&mut self) {
        while let Some(change) = self.changes.next().await {
            match change.object["kind"].as_str() {
                Some("Pod") => self.observe_pod(&change.object, change.kind != ChangeKind::Deleted),
                Some("Deployment") => self.observe_deployment(&change.object),
                _ => {}
            }
        }
    }

    /// Returns the violations, once every run has been recovered.
    pub fn finish(mut self) -> Vec<Violation> {
        if let Some(solo) = self.world.sim.store().get(&DEPLOYMENTS, "shop", "solo")
            && solo["spec"]["replicas"] == 1
        {
            let mut entries = solo["metadata"]["managedFields"].as_array().into_iter().flatten();
            let owner = entries.find(|entry| entry["fieldsV1"]["f:spec"]["f:replicas"].is_object());
            if owner.is_none_or(|entry| entry["manager"] != "helm") && !self.has_printed("--force-conflicts")
            {
                self.violate("surge/owner", format!("the count of solo belongs to {owner:?}"));
            }
        }
        self.violations
    }

    fn has_printed(&self, text: &str) -> bool {
        self.world
            .history
            .entries()
            .iter()
            .any(|entry| matches!(&entry.fact, Fact::Note(line) if line.contains(text)))
    }

    fn observe_deployment(&mut self, deployment: &Value) {
        let name = &deployment["metadata"]["name"];
        if deployment["spec"]["replicas"] == 1 {
            return;
        }
        if name == EXCLUDED.0 || name == RESTARTED.0 {
            self.violate("surge/excluded", format!("{name} was scaled up"));
        } else if COVERED.iter().any(|(covered, _)| name == covered) {
            self.world.reached.lock().insert("compared surge".to_owned());
        }
    }

    fn observe_pod(&mut self, pod: &Value, exists: bool) {
        let metadata = &pod["metadata"];
        let Some((app, _)) =
            COVERED.iter().chain(&[RESTARTED]).find(|(name, _)| metadata["labels"]["app"] == *name)
        else {
            return;
        };
        let conditions = || pod["status"]["conditions"].as_array().into_iter().flatten();
        let is_ready = conditions().any(|it| it["type"] == "Ready" && it["status"] == "True");
        let is_removed = !exists || !metadata["deletionTimestamp"].is_null();

        let ready = self.ready.entry((*app).to_owned()).or_default();
        let uid = metadata["uid"].to_string();
        if is_ready && !is_removed {
            ready.insert(uid);
        } else if ready.remove(&uid) && ready.is_empty() && is_removed {
            // A pod on a node that fails stops being Ready long before it is deleted.
            self.violate("surge/downtime", format!("{}, the last Ready pod, was removed", metadata["name"]));
        }
    }

    fn violate(&mut self, class: &str, detail: String) {
        if self.violations.iter().all(|known| known.class != class) {
            self.violations.push(Violation {
                at: self.world.history.elapsed(),
                class: class.to_owned(),
                detail,
            });
        }
    }
}
