//! Cases in which new pods fail on updated nodes. From the simulator's store, checks that a roll requests no
//! reboot while a pod that it has moved fails there.

use crate::case::{Case, FrontEnd};
use crate::dice::Dice;
use crate::world::World;
use pitstop::sim::Action;
use pitstop::sim::machine::Disruption;
use pitstop::sim::store::feed::{ChangeKind, Subscription};
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::bad_update::{BadUpdate, is_on_rebooted_node};
use pitstop_testkit::history::{Entry, Fact};
use pitstop_testkit::invariants::Violation;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Only a drain replaces their pods, and they are never released or scaled.
const APPS: [&str; 3] = ["fresh", "latest", "nightly"];
/// How long a failure must have been visible.
const NOTICE: Duration = Duration::from_secs(10);

/// Adds the fault to some rolls. Dice of its own leave the case's other choices as they are.
pub fn widen(case: &mut Case) {
    use BadUpdate::{CrashesAfter, NoPulls};
    let mut dice = Dice::new(case.seed ^ 0x0059_4ead);
    let percent = if has_user(case) { 20 } else { 75 };
    let cluster = &mut case.cluster;
    if case.processes[0].command.starts_with("roll worker") && !cluster.programs && dice.chance(percent) {
        let faults = [NoPulls, NoPulls, CrashesAfter(0), CrashesAfter(8), CrashesAfter(40)];
        cluster.bad_update = Some(dice.pick(&faults));
    }
}

/// Returns whether someone can accept a failure.
fn has_user(case: &Case) -> bool {
    case.processes.iter().any(|it| matches!(it.front_end, FrontEnd::Keys | FrontEnd::Console))
}

/// The pods stop slowly, so that their replacements can fail before the drain ends. The first application has
/// enough of them to be on every worker.
pub fn workloads() -> String {
    let workload = |(name, replicas)| {
        format!(
            "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\nreplicas = {replicas}\n\
             stop = '25s'\n"
        )
    };
    APPS.into_iter().zip([5, 1, 1]).map(workload).collect()
}

/// Lets the pods fail until the faults heal, and then replaces them.
pub async fn spoil(world: Arc<World>, fault: BadUpdate) {
    world.reached.lock().insert("fault BadUpdate".to_owned());
    world.healed.run_until_cancelled(fault.affect(world.sim.clone(), &APPS)).await;

    for pod in world.sim.store().list(&PODS, Some("shop")) {
        let annotations = &pod["metadata"]["annotations"];
        let is_spoiled =
            ["crash", "unpullable"].iter().any(|it| annotations[format!("sim.pitstop.dev/{it}")] == "true");
        if is_spoiled && is_covered(&pod) {
            let name = pod["metadata"]["name"].as_str().expect("a name").to_owned();
            world.sim.act(Action::DeletePod { namespace: "shop".into(), name }).await;
        }
    }
}

fn is_covered(pod: &Value) -> bool {
    APPS.iter().any(|app| pod["metadata"]["labels"]["app"] == *app)
}

/// The time in which a pod has visibly failed on an updated node.
struct Failure {
    pod: String,
    node: String,
    from: Duration,
    until: Option<Duration>,
}

pub struct Spreading {
    world: Arc<World>,
    changes: Subscription,
    failures: Vec<Failure>,
}

impl Spreading {
    pub fn new(world: &Arc<World>) -> Self {
        let store = world.sim.store();
        let changes = store.subscribe(Some(store.revision())).expect("a fresh revision");
        Self { world: world.clone(), changes, failures: Vec::new() }
    }

    pub async fn follow(&mut self) {
        while let Some(change) = self.changes.next().await {
            if *change.resource == PODS && is_covered(&change.object) {
                self.observe(&change.object, change.kind != ChangeKind::Deleted);
            }
        }
    }

    fn observe(&mut self, pod: &Value, exists: bool) {
        let now = self.world.history.elapsed();
        let name = pod["metadata"]["name"].as_str().expect("a name");
        let is_removed = !exists || !pod["metadata"]["deletionTimestamp"].is_null();
        let reason = &pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"];
        let has_error = reason == "CrashLoopBackOff" || reason == "ImagePullBackOff";

        // These pods never recover, so a failure lasts through their restarts.
        match self.failures.iter_mut().find(|failure| failure.pod == name) {
            Some(failure) if is_removed => _ = failure.until.get_or_insert(now),
            None if has_error && !is_removed && is_on_rebooted_node(&self.world.sim, pod) => {
                let node = pod["spec"]["nodeName"].as_str().expect("a node").to_owned();
                self.failures.push(Failure { pod: name.to_owned(), node, from: now, until: None });
            }
            Some(_) | None => {}
        }
    }

    /// Judges the first run. For a later one, the failure dates from before it.
    pub fn check(&self, case: &Case, history: &[Entry], reached: &mut BTreeSet<String>) -> Option<Violation> {
        if has_user(case) {
            return None;
        }
        if !self.failures.is_empty() {
            reached.insert("compared spreading".to_owned());
        }

        let is_of_first_run = |entry: &&Entry| !matches!(entry.fact, Fact::Confirmed { run: 1.., .. });
        for entry in history.iter().take_while(is_of_first_run) {
            let Fact::Disruption { node, kind: Disruption::Reboot } = &entry.fact else { continue };
            let is_visible =
                |it: &&Failure| it.from + NOTICE <= entry.at && it.until.is_none_or(|until| entry.at < until);
            if let Some(Failure { pod, node: updated, .. }) = self.failures.iter().find(is_visible) {
                let detail = format!("{node} was rebooted while {pod} failed on {updated}");
                return Some(Violation { at: entry.at, class: "spreading".to_owned(), detail });
            }
        }
        None
    }
}
