//! Another tool rolls the nodes while `pitstop watch` runs, and applications are scaled or fail meanwhile.
//! The outages that it reports, and its exit code, are compared with the cluster's history.

pub(super) mod course;
pub(super) mod guest;
pub(super) mod judge;
pub(super) mod nodes;

use crate::availability::{Availability, Period};
use crate::harness::dice::Dice;
use crate::harness::play::in_virtual_time;
use crate::updates::course::{Course, Damage, boots};
use crate::updates::nodes::NodeHistory;
use pitstop::backend::clock::now;
use pitstop::commands::watch::{Detail, watch};
use pitstop::domain::observe::watched_update::WatchArgs;
use pitstop::domain::{Exit, RunEvent};
use pitstop::output::embedding::{Embedder, embed};
use pitstop_testkit::env::TestEnv;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// In milliseconds. The watch samples once a second, and timestamps of pods have whole seconds.
const TOLERANCE: i64 = 3_000;

/// In milliseconds. For this long, the verdict may lag behind an outage.
const MAX_CALM: i64 = 5_000;

/// Keeps the last event of the watch, and its verdicts.
#[derive(Default)]
pub struct Terminal {
    /// The time of each status, and whether it was `ok`.
    verdicts: parking_lot::Mutex<Vec<(i64, bool)>>,
    pub last_line: parking_lot::Mutex<String>,
    interrupts: Notify,
}

impl Embedder for Terminal {
    fn print(&self, line: &str) {
        line.clone_into(&mut self.last_line.lock());
        if let Some(status) = serde_json::from_str::<Value>(line).ok().filter(|it| it["event"] == "status") {
            self.verdicts.lock().push((status["at"].as_i64().expect("a time"), status["verdict"] == "ok"));
        }
    }

    fn observe(&self, _: &RunEvent) {}

    fn interrupts(&self) -> &Notify {
        &self.interrupts
    }
}

/// Returns a cluster whose pool `main` is rolled. No tool touches worker-4, which runs `other`.
fn scenario(dice: &mut Dice, course: Course) -> String {
    let mut text = "size = { control_planes = 1, workers = 4 }\n".to_owned();
    for (number, pool) in [(1, "main"), (2, "main"), (3, "main"), (4, "side"), (5, "side")] {
        if number == 5 && !matches!(course, Course::LosesSpotNode | Course::NeighborsFail) {
            break;
        }
        text += &format!(
            "[[node]]\nname = 'worker-{number}'\nlabels = {{ agentpool = '{pool}', 'cloud.google.com/gke-nodepool' = '{pool}' }}\n"
        );
    }

    // A late watch cannot distinguish an old cordon from one of the update.
    if course != Course::JoinedLate && dice.chance(30) {
        text += "[[node]]\nname = 'cp-1'\ncordoned = true\n";
    }
    text += "[[workload]]\nkind = 'DaemonSet'\nnamespace = 'ops'\nname = 'agent'\ncpu = '1'\n";
    if course != Course::JoinedLate && dice.chance(30) {
        text += "[[workload]]\nkind = 'DaemonSet'\nnamespace = 'ops'\nname = 'broken'\ncrash = true\n";
    }

    let db = if course == Course::DeletesNodeWithPod {
        dice.pick(&[
            "budget = { min_available = 1 }",
            "budget = { min_available = 1 }\nclaim = true\nlocal = true",
        ])
    } else {
        dice.pick(&["claim = true", "claim = true\nlocal = true", "replicas = 2"])
    };
    let workloads = [
        ("Deployment", "solo", "main", ""),
        (
            "Deployment",
            "web",
            "main",
            dice.pick(&["replicas = 3", "replicas = 5", "replicas = 3\nspread = true"]),
        ),
        ("Deployment", "batch", "main", "replicas = 2"),
        ("Deployment", "broken", "main", "crash = true"),
        ("StatefulSet", "db", "main", db),
        ("Deployment", "other", "side", ""),
    ];

    for (kind, name, pool, rest) in workloads {
        // After a missed start, it would make every result unknown.
        if name == "broken" && course == Course::JoinedLate {
            continue;
        }
        let is_outrun = name == "web" && course == Course::OutrunsPods;
        let ready = if is_outrun { 200 } else { dice.pick(&[1, 6, 15, 40]) };
        text += &format!(
            "[[workload]]\nkind = '{kind}'\nnamespace = 'shop'\nname = '{name}'\nready = '{ready}s'\n\
             node_selector = {{ agentpool = '{pool}' }}\n{rest}\n"
        );
    }

    text += &course.actors(dice);

    let events = [
        "do = 'scale', namespace = 'shop', name = 'web', replicas = 2",
        "do = 'scale', namespace = 'shop', name = 'batch', replicas = 0",
        "do = 'scale', namespace = 'shop', name = 'batch', replicas = 4",
        "do = 'scale', namespace = 'shop', name = 'db', replicas = 0",
        "do = 'restart', namespace = 'shop', name = 'batch'",
        "do = 'crash', namespace = 'shop', name = 'other*'",
        "do = 'delete-pod', namespace = 'shop', name = 'other*'",
        "do = 'machine-off', node = 'worker-4'",
    ];
    for _ in 0..dice.up_to(3) {
        let at = 15 + dice.up_to(150);
        let event = dice.pick(&events);
        // The history shows the loss of a deleted node's pod only if the pod is still needed later.
        if course != Course::DeletesNodeWithPod || !event.contains("'db'") {
            text += &format!("[[event]]\nat = '{at}s'\naction = {{ {event} }}\n");
        }
    }

    // The tools wait for every node to be Ready.
    text + "[[event]]\nat = '200s'\naction = { do = 'machine-on', node = 'worker-4' }\n"
}

/// Reads one list of the final event.
fn reported(account: &Value, list: &str) -> Vec<Period> {
    let entries = account["applications"][list].as_array().into_iter().flatten();
    let period = |entry: &Value| Period {
        app: entry["app"]["name"].as_str().expect("a name").to_owned(),
        from: entry["from"].as_i64().expect("a time"),
        until: entry["until"].as_i64().expect("a time"),
        is_over: entry["is_over"] == true,
        is_down: entry["ready"] == 0,
        follows_eviction: list != "unrelated",
        is_restart: false,
    };
    entries.filter(|entry| entry["app"]["namespace"] == "shop").map(period).collect()
}

/// The API shows the pod of a deleted Node as Ready until it is collected, but it is lost at once.
fn date_from_deletions(actual: &mut [Period], deletions: &[(String, i64)]) {
    for (app, deleted) in deletions {
        if let Some(period) = actual.iter_mut().find(|it| it.app == *app && it.from >= *deleted) {
            // The update deletes the node of `db`, and a provider that of `other`.
            (period.from, period.follows_eviction) = (*deleted, app == "db");
        }
    }
}

fn is_same(first: &Period, second: &Period) -> bool {
    first.app == second.app
        && first.is_down == second.is_down
        && first.follows_eviction == second.follows_eviction
        && (first.from - second.from).abs() <= TOLERANCE
        && (first.until - second.until).abs() <= TOLERANCE
}

fn compare(actual: &[Period], account: &Value, course: Course) -> Vec<String> {
    let mut stated = ["outages", "degraded", "unrelated"].map(|list| reported(account, list)).concat();
    let mut actual = actual.to_vec();
    // The history does not follow a pod beyond its first recovery, so it cannot attribute a late crash.
    if course == Course::CrashesLate {
        for period in stated.iter_mut().chain(&mut actual).filter(|period| period.app == "web") {
            period.follows_eviction = true;
        }
    }

    let is_long = |period: &&Period| period.until - period.from > TOLERANCE;
    let mut violations = Vec::new();

    for period in actual.iter().filter(is_long) {
        let is_stated = if period.is_down {
            stated.iter().any(|other| is_same(period, other))
        } else {
            // Pods that a scale-up adds prolong a shortfall, and are no loss.
            !period.follows_eviction
                || stated.iter().any(|other| other.covers(&period.app, period.from, TOLERANCE))
        };
        if !is_stated && !period.is_restart {
            violations.push(format!("watch/missed: {period:?}"));
        }
    }

    for period in stated.iter().filter(is_long) {
        let is_short_at = |at| actual.iter().any(|other| other.covers(&period.app, at, TOLERANCE));
        let is_true = if period.app == "broken" {
            !period.follows_eviction
        } else if period.is_down {
            actual.iter().any(|other| is_same(period, other))
        } else {
            (period.from..period.until).step_by(1000).all(is_short_at)
        };
        if !is_true {
            violations.push(format!("watch/invented: {period:?}"));
        }
    }
    violations
}

/// The invariant "No false calm": the verdict is not `ok` while the update has left a replicated application
/// without a Ready pod.
fn find_false_calm(actual: &[Period], verdicts: &[(i64, bool)], course: Course) -> Vec<String> {
    let is_replicated = |period: &Period| matches!(period.app.as_str(), "web" | "batch");
    let mut violations = Vec::new();
    let mut has_compared = false;
    for period in actual.iter().filter(|it| it.is_down && it.follows_eviction && is_replicated(it)) {
        // No verdict is printed until the activity is known to be an update.
        let moments = (period.from + MAX_CALM..period.until - TOLERANCE).step_by(1000);
        let calm: Vec<bool> =
            moments.filter_map(|at| Some(verdicts.iter().rfind(|(since, _)| *since <= at)?.1)).collect();
        has_compared |= !calm.is_empty();
        if calm.contains(&true) {
            violations.push(format!("watch/false-calm: {period:?}"));
        }
    }

    if course == Course::OutrunsPods && !has_compared {
        violations.push("watch/coverage: no replicated application was down".to_owned());
    }
    violations
}

fn is_right_exit(
    exit: Exit,
    course: Course,
    actual: &[Period],
    has_old_nodes: bool,
    has_lasting_damage: bool,
) -> bool {
    if has_old_nodes {
        return course == Course::Abandoned && exit == Exit::Findings;
    }

    // Only a lost volume and a crash last. Any other pod needs less time than the watch has to allow.
    let lasting = || actual.iter().filter(|period| !period.is_over);
    let is_harmed = has_lasting_damage
        || lasting().any(|period| match period.app.as_str() {
            "db" => period.follows_eviction,
            "web" => course == Course::CrashesLate,
            _ => false,
        });
    match exit {
        Exit::Done => !is_harmed,
        Exit::Findings => is_harmed,
        _ => course == Course::JoinedLate && lasting().next().is_some() && !is_harmed,
    }
}

/// Plays the update of a seed, and describes each violation.
pub fn play(seed: u64, prints_history: bool) -> Vec<String> {
    let mut dice = Dice::new(seed);
    let course = Course::of(seed);
    let mut scenario = scenario(&mut dice, course);
    let mut prefix = "worker-";
    if dice.chance(30) {
        prefix = "gke-prod-europe-west4-spot-e2-std-4-0c5e77aa-6hm";
        scenario = scenario.replace("workers = 4", "workers = 0").replace("worker-", prefix);
    }

    let played = in_virtual_time(seed, || async {
        let env = TestEnv::new(&scenario);
        let mut availability = Availability::new(env.sim.store());
        let mut nodes = NodeHistory::new(env.sim.store());
        let damage = Damage::default();
        let watched_from = std::cell::Cell::new(0);
        let terminal = Arc::new(Terminal::default());
        let first_boots = boots(&env);
        let command = Box::pin(async {
            course.before_watch(&env, prefix).await;
            watched_from.set(now().0);
            watch(&env.backends, WatchArgs::default(), None, None, Detail::Json, None).await
        });

        let exit = tokio::select! {
            exit = embed(terminal.clone(), command) => exit.expect("a result"),
            () = course.during_watch(&env, prefix, &damage) => unreachable!(),
            () = nodes.follow() => panic!("the history is incomplete"),
            () = availability.follow() => panic!("the history is incomplete"),
            () = tokio::time::sleep(Duration::from_hours(1)) => {
                return vec![format!("watch/exit: none after {}", terminal.last_line.lock())];
            }
        };

        let account: Value = serde_json::from_str(&terminal.last_line.lock()).expect("an event");
        let mut actual = availability.periods(now().0);
        date_from_deletions(&mut actual, &damage.deletions.borrow());
        if prints_history {
            println!("{scenario}\n{actual:?}\n{account}");
        }

        let mut violations = nodes.compare(&account, watched_from.get() + TOLERANCE, TOLERANCE);
        // The history knows nothing of a missed start.
        if course != Course::JoinedLate {
            violations.extend(compare(&actual, &account, course));
            violations.extend(find_false_calm(&actual, &terminal.verdicts.lock(), course));
        }
        if course == Course::NeighborsFail && !nodes.has_long_outage() {
            violations.push("watch/coverage: no node was down".to_owned());
        }

        let text = account["text"].as_str().unwrap_or_default();
        if let Some(word) = damage.lasting.get().filter(|word| !text.contains(word)) {
            violations.push(format!("watch/missed: {word} in {text}"));
        }

        let has_old_nodes = !first_boots.is_disjoint(&boots(&env));
        if !is_right_exit(exit, course, &actual, has_old_nodes, damage.lasting.get().is_some()) {
            violations.push(format!("watch/exit: {exit:?} after {}", account["text"]));
        }
        violations
    });

    let violations = played.unwrap_or_else(|_| vec!["panic".to_owned()]);
    violations.into_iter().map(|violation| format!("seed {seed} ({course:?}): {violation}")).collect()
}
