//! Cases in which new pods fail on updated nodes. From the simulator's store, checks that a roll requests no
//! reboot while a pod that it has moved fails there, or before its application has been Ready there.

use crate::case::{Case, FrontEnd};
use crate::harness::dice::Dice;
use crate::harness::world::World;
use pitstop::sim::Action;
use pitstop::sim::machine::Disruption;
use pitstop::sim::store::feed::{ChangeKind, Subscription};
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::bad_update::{BadUpdate, FOREVER, is_on_rebooted_node};
use pitstop_testkit::history::{Entry, Fact};
use pitstop_testkit::invariants::Violation;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Only a drain replaces their pods, and they are never released or scaled.
const APPS: [&str; 3] = ["fresh", "latest", "nightly"];
/// How long a failure must have been visible.
const NOTICE: Duration = Duration::from_secs(10);

/// Adds the fault to some rolls. Dice of its own leave the case's other choices as they are.
pub fn widen(case: &mut Case) {
    use BadUpdate::{CrashesAfter, NeverReady, NeverStarts, NoPulls};
    let mut dice = Dice::new(case.seed ^ 0x0059_4ead);
    let percent = if has_user(case) { 20 } else { 75 };
    let cluster = &mut case.cluster;
    if case.processes[0].command.starts_with("roll worker") && !cluster.programs && dice.chance(percent) {
        let faults = [NoPulls, NeverStarts, NeverReady, CrashesAfter(0), CrashesAfter(8), CrashesAfter(40)];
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
            [("crash", "true"), ("unpullable", "true"), ("unmountable", "true"), ("ready", FOREVER)]
                .iter()
                .any(|(behavior, value)| annotations[format!("sim.pitstop.dev/{behavior}")] == *value);
        if is_spoiled && is_covered(&pod) {
            let name = pod["metadata"]["name"].as_str().expect("a name").to_owned();
            world.sim.act(Action::DeletePod { namespace: "shop".into(), name }).await;
        }
    }
}

fn is_covered(pod: &Value) -> bool {
    APPS.iter().any(|app| pod["metadata"]["labels"]["app"] == *app)
}

/// A time in which a pod was in some state.
struct Period {
    app: String,
    node: String,
    from: Duration,
    until: Option<Duration>,
}

impl Period {
    fn covers(&self, at: Duration) -> bool {
        self.from <= at && self.until.is_none_or(|until| at < until)
    }

    fn is_visible(&self, at: Duration) -> bool {
        self.covers(at) && self.from + NOTICE <= at
    }
}

/// The first period of each pod.
#[derive(Default)]
struct Periods(BTreeMap<String, Period>);

impl Periods {
    fn note(&mut self, pod: &Value, begins: bool, ends: bool, now: Duration) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let key = format!("{} ({})", text(&pod["metadata"]["name"]), text(&pod["metadata"]["uid"]));
        match self.0.get_mut(&key) {
            Some(period) if ends => _ = period.until.get_or_insert(now),
            None if begins && !ends => {
                let (app, node) = (text(&pod["metadata"]["labels"]["app"]), text(&pod["spec"]["nodeName"]));
                self.0.insert(key, Period { app, node, from: now, until: None });
            }
            Some(_) | None => {}
        }
    }

    fn visible(&self, at: Duration) -> impl Iterator<Item = (&String, &Period)> {
        self.0.iter().filter(move |(_, period)| period.is_visible(at))
    }
}

pub struct Spreading {
    world: Arc<World>,
    changes: Subscription,
    /// When pods have had an error on an updated node.
    failures: Periods,
    /// When pods were on an updated node, and had yet to become Ready.
    starts: Periods,
    /// When each application was first Ready on an updated node.
    proofs: BTreeMap<String, Duration>,
    /// When pods of any application had no node, and no other pod could replace them.
    pinned: Periods,
}

impl Spreading {
    pub fn new(world: &Arc<World>) -> Self {
        let store = world.sim.store();
        Self {
            world: world.clone(),
            changes: store.subscribe(Some(store.revision())).expect("a fresh revision"),
            failures: Periods::default(),
            starts: Periods::default(),
            proofs: BTreeMap::new(),
            pinned: Periods::default(),
        }
    }

    pub async fn follow(&mut self) {
        while let Some(change) = self.changes.next().await {
            if *change.resource == PODS {
                self.observe(&change.object, change.kind != ChangeKind::Deleted);
            }
        }
    }

    fn observe(&mut self, pod: &Value, exists: bool) {
        let now = self.world.history.elapsed();
        let is_removed = !exists || !pod["metadata"]["deletionTimestamp"].is_null();
        let is_pinned = has_condition(pod, "PodScheduled", "False") && !self.has_stand_in(pod);
        self.pinned.note(pod, is_pinned, is_removed || has_condition(pod, "Ready", "True"), now);
        if !is_covered(pod) || !is_on_rebooted_node(&self.world.sim, pod) {
            return;
        }

        // These pods never recover, so a failure lasts through their restarts.
        let reason = &pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"];
        let has_error = reason == "CrashLoopBackOff" || reason == "ImagePullBackOff";
        self.failures.note(pod, has_error, is_removed, now);

        let is_ready = has_condition(pod, "Ready", "True");
        self.starts.note(pod, pod["status"]["phase"] == "Pending", is_ready || is_removed, now);
        if is_ready && !is_removed {
            let app = pod["metadata"]["labels"]["app"].as_str().expect("an application");
            self.proofs.entry(app.to_owned()).or_insert(now);
        }
    }

    /// Returns whether `pod` is a mere copy of one that is Ready.
    fn has_stand_in(&self, pod: &Value) -> bool {
        let owner = &pod["metadata"]["ownerReferences"][0];
        let is_copy = |other: &Value| {
            other["metadata"]["ownerReferences"][0] == *owner
                && other["metadata"]["deletionTimestamp"].is_null()
                && has_condition(other, "Ready", "True")
        };
        let neighbors = self.world.sim.store().list(&PODS, pod["metadata"]["namespace"].as_str());
        owner["kind"] == "ReplicaSet" && neighbors.iter().any(|other| is_copy(other))
    }

    /// Judges the first run. For a later one, the failure dates from before it.
    pub fn check(&self, case: &Case, history: &[Entry], reached: &mut BTreeSet<String>) -> Option<Violation> {
        if has_user(case) {
            return None;
        }
        if !self.failures.0.is_empty() {
            reached.insert("compared spreading".to_owned());
        }
        if !self.starts.0.is_empty() {
            reached.insert("compared proof".to_owned());
        }

        let is_of_first_run = |entry: &&Entry| !matches!(entry.fact, Fact::Confirmed { run: 1.., .. });
        for entry in history.iter().take_while(is_of_first_run) {
            let Fact::Disruption { node, kind: Disruption::Reboot } = &entry.fact else { continue };
            let at = entry.at;
            if self.pinned.0.values().any(|period| period.covers(at)) {
                continue;
            }

            if let Some((pod, failure)) = self.failures.visible(at).next() {
                let detail = format!("{node} was rebooted while {pod} failed on {}", failure.node);
                return Some(Violation { at, class: "spreading".to_owned(), detail });
            }
            let is_proved = |app: &String| self.proofs.get(app).is_some_and(|since| *since <= at);
            if let Some((pod, start)) = self.starts.visible(at).find(|(_, start)| !is_proved(&start.app)) {
                let detail = format!("{node} was rebooted before {pod} was Ready on {}", start.node);
                return Some(Violation { at, class: "proof".to_owned(), detail });
            }
        }
        None
    }
}

fn has_condition(pod: &Value, kind: &str, status: &str) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == kind && condition["status"] == status)
}
