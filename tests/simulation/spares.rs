//! The invariant "A spare is seen": no drain evicts the last Ready pod of an application in reliance on one that had
//! left, and two drains never evict the last two.
//!
//! One or two users drain nodes with the replicas of `shop/cart`. Their connections die silently or they are suspended,
//! while a replica is deleted or the other drain evicts one.

use crate::drains::{Judged, is_ready, workload};
use crate::harness::dice::Dice;
use crate::harness::play::in_virtual_time;
use pitstop::domain::{Kind, Outcome, Request, StepKind, StepState};
use pitstop::sim::ChangeKind;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::link::{Delivered, Link};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The comparisons that the seeds must make.
pub const COMPARISONS: [&str; 5] = [EVICTION, UNSEEN, SUSPENDED, AFTER_WAIT, TWO_DRAINS];
const EVICTION: &str = "evictions of a Ready replica";
const UNSEEN: &str = "spares that left while a connection was dead";
const SUSPENDED: &str = "spares that left during a suspension";
const AFTER_WAIT: &str = "evictions after a wait, a suspension or a reconnect";
const TWO_DRAINS: &str = "pairs of drains with the last two replicas";

const NODES: [&str; 2] = ["worker-1", "worker-2"];
/// No drain can react to what happens this shortly before its request, unless it has waited since.
const REACTION_TIME: Duration = Duration::from_secs(3);
/// How long a dead watch can go unnoticed.
const SILENCE: Duration = Duration::from_secs(25);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    SilentWatches,
    Reconnect,
    Suspension { seconds: u64, loses_watches: bool },
}

/// When a fault begins.
#[derive(Debug, Clone, Copy)]
enum Onset {
    /// This long after the drain step has started.
    After(Duration),
    /// While the response to this read of the cordoned nodes is on its way. Such a read precedes an eviction.
    Reading(usize),
}

#[derive(Debug)]
struct Drain {
    node: &'static str,
    delay: Duration,
    round_trip: Duration,
    fault: Option<(Onset, Fault)>,
}

#[derive(Debug)]
struct Situation {
    workloads: String,
    drains: Vec<Drain>,
    /// For how long the evictions of `cart` fail.
    refused_for: Duration,
    /// Whether someone deletes the other replica when the fault of a lone drain begins.
    deletes_spare: bool,
}

fn choose(dice: &mut Dice) -> Situation {
    let priority = dice.pick(&["", "priority_class = 'system-cluster-critical'"]);
    let budget = dice.pick(&["", "", "", "budget = { min_available = 0 }"]);
    let fields =
        format!("replicas = 2\nspread = true\nready = '{}s'\n{priority}\n{budget}", 20 + dice.up_to(40));
    let mut workloads = workload("Deployment", "shop", "cart", &fields);
    let stop = dice.pick(&[1, 10, 30, 30]);
    workloads +=
        &workload("Deployment", "back", "slow", &format!("replicas = 4\nspread = true\nstop = '{stop}s'"));

    let mut nodes = NODES.to_vec();
    if dice.chance(50) {
        nodes.reverse();
    }
    nodes.truncate(dice.pick(&[1, 2, 2]));
    let drains = nodes.into_iter().map(|node| choose_drain(dice, node)).collect();
    let refused_for = Duration::from_secs(dice.pick(&[0, 0, 12, 35]));
    Situation { workloads, drains, refused_for, deletes_spare: dice.chance(85) }
}

fn choose_drain(dice: &mut Dice, node: &'static str) -> Drain {
    let suspension =
        Fault::Suspension { seconds: dice.pick(&[5, 20, 45, 90]), loses_watches: dice.chance(70) };
    let fault =
        dice.pick(&[Fault::SilentWatches, Fault::SilentWatches, Fault::Reconnect, suspension, suspension]);
    let onset = if dice.chance(40) {
        Onset::Reading(dice.pick(&[1, 1, 2, 3, 8]))
    } else {
        let latest = dice.pick(&[8_000, 30_000]);
        Onset::After(Duration::from_millis(1_000 + dice.up_to(latest)))
    };
    Drain {
        node,
        delay: Duration::from_millis(dice.pick(&[0, 0, 150, 3_000])),
        round_trip: Duration::from_millis(dice.pick(&[20, 80, 200])),
        fault: dice.chance(80).then_some((onset, fault)),
    }
}

async fn start_cluster(situation: &Situation) -> TestEnv {
    let nodes = "size = { control_planes = 1, workers = 3 }\nnode = [{ name = 'worker-3', cordoned = true }]\n\
        event = [{ at = '1ms', action = { do = 'uncordon', node = 'worker-3' } }]\n";
    let env = TestEnv::new(&format!("{nodes}{}", situation.workloads));
    sleep(Duration::from_mins(2)).await;
    env
}

/// The moment at which a replica stopped being Ready.
struct Departure {
    at: Instant,
    pod: String,
    /// How many Ready replicas that has left.
    remaining: usize,
}

fn name_of(pod: &Value) -> String {
    pod["metadata"]["name"].as_str().expect("a name").to_owned()
}

async fn record_departures(env: &TestEnv, departures: &RefCell<Vec<Departure>>) {
    let store = env.sim.store();
    let mut ready: BTreeSet<String> =
        store.list(&PODS, Some("shop")).iter().map(|pod| name_of(pod)).collect();
    let mut changes = store.subscribe_to(&PODS, store.revision()).expect("the current revision");
    loop {
        let change = changes.next().await.expect("every change");
        if change.object["metadata"]["namespace"] != "shop" {
            continue;
        }
        let pod = name_of(&change.object);
        if change.kind != ChangeKind::Deleted && is_ready(&change.object) {
            ready.insert(pod);
        } else if ready.remove(&pod) {
            departures.borrow_mut().push(Departure { at: Instant::now(), pod, remaining: ready.len() });
        }
    }
}

/// What one user's drain has done and suffered.
#[derive(Default)]
struct Trace {
    requests: Vec<Delivered>,
    /// The fault, with its start and its end.
    fault: Option<(Fault, Instant, Instant)>,
    failure: Option<String>,
}

impl Trace {
    /// Returns when the drain sent the request that has evicted `pod`.
    fn eviction_of(&self, pod: &str) -> Option<Instant> {
        self.requests.iter().find(|it| it.is_success && it.evicted_pod() == Some(pod)).map(|it| it.sent)
    }

    /// Returns when the last wait, suspension or reconnect ended that preceded the eviction of `pod` at `sent`.
    fn last_pause(&self, pod: &str, sent: Instant) -> Option<Instant> {
        let refusals = self.requests.iter().filter(|it| !it.is_success && it.evicted_pod() == Some(pod));
        let fault = self.fault.filter(|(fault, ..)| *fault != Fault::SilentWatches).map(|(.., end)| end);
        refusals.map(|it| it.sent).chain(fault).filter(|end| *end < sent).max()
    }
}

async fn await_onset(link: &Link, onset: Onset) {
    match onset {
        Onset::After(delay) => sleep(delay).await,
        Onset::Reading(count) => {
            let is_reading =
                |it: &&Delivered| it.uri.query().is_some_and(|query| query.contains("unschedulable"));
            while link.delivered().iter().filter(is_reading).count() < count {
                sleep(Duration::from_millis(5)).await;
            }
        }
    }
}

fn delete_spare(env: &TestEnv, drained: &str) {
    let store = env.sim.store();
    for pod in store.list(&PODS, Some("shop")) {
        if pod["spec"]["nodeName"] != drained && NODES.iter().any(|node| pod["spec"]["nodeName"] == *node) {
            store.delete(&PODS, "shop", &name_of(&pod), &DeleteOptions::default()).expect("the spare");
        }
    }
}

async fn inject(env: &TestEnv, situation: &Situation, drain: &Drain, link: &Link, trace: &RefCell<Trace>) {
    let Some((onset, fault)) = drain.fault else { return };
    await_onset(link, onset).await;
    let began = Instant::now();
    match fault {
        Fault::SilentWatches => link.silence_watches(),
        Fault::Reconnect => link.reconnect(),
        Fault::Suspension { .. } => link.suspend(),
    }

    // An eviction that is on its way arrives first.
    sleep(drain.round_trip).await;
    if situation.deletes_spare && situation.drains.len() == 1 {
        delete_spare(env, drain.node);
    }

    let mut ended = began;
    if let Fault::Suspension { seconds, loses_watches } = fault {
        sleep(Duration::from_secs(seconds)).await;
        if loses_watches {
            link.silence_watches();
        }
        link.wake();
        ended = Instant::now();
    }
    trace.borrow_mut().fault = Some((fault, began, ended));
}

async fn run(env: &TestEnv, situation: &Situation, drain: &Drain) -> Trace {
    sleep(drain.delay).await;
    let link = Link::new(drain.round_trip);
    let mut request = Request::new(Kind::Drain, vec![drain.node.into()]);
    request.drain.timeout = Duration::from_mins(10);
    let mut running = User::new(&link.connect(env, drain.node)).begin(&request).await;
    running.abandon();
    while running.next_event().await.is_some() && !running.view().has_completed(StepKind::Cordon) {}

    let trace = RefCell::new(Trace::default());
    let faults = async {
        inject(env, situation, drain, &link, &trace).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = faults => {}
        _ = running.wait_for_end() => {}
    }

    let failure = running.view().steps.iter().find_map(|step| match &step.state {
        StepState::Ended(Outcome::Failed(failure), _) if step.step.kind == StepKind::Drain => {
            Some(failure.to_line())
        }
        _ => None,
    });
    Trace { requests: link.delivered(), failure, ..trace.into_inner() }
}

fn judge(departures: &[Departure], traces: &[Trace]) -> Judged {
    let mut judged = Judged::default();
    let evictor = |pod: &str| traces.iter().find_map(|trace| Some((trace, trace.eviction_of(pod)?)));
    for (index, departure) in departures.iter().enumerate() {
        let pod = &departure.pod;
        let Some((trace, sent)) = evictor(pod) else { continue };
        let paused = trace.last_pause(pod, sent);
        judged.reached.push(EVICTION);
        judged.reached.extend(paused.map(|_| AFTER_WAIT));

        let Some(spare) = departures[..index].last() else { continue };
        let was_evicted = evictor(&spare.pod).is_some();
        judged.reached.extend(was_evicted.then_some(TWO_DRAINS));
        judged.reached.extend(trace.fault.and_then(|(fault, began, ended)| match fault {
            Fault::Suspension { .. } => (began..=ended).contains(&spare.at).then_some(SUSPENDED),
            Fault::SilentWatches | Fault::Reconnect => {
                (began..began + SILENCE).contains(&spare.at).then_some(UNSEEN)
            }
        }));

        let was_knowable = spare.at + REACTION_TIME < sent || paused.is_some_and(|end| spare.at < end);
        let gap = departure.at - spare.at;
        if departure.remaining == 0 && was_evicted {
            judged
                .violations
                .push(format!("spares/two-drains: {pod} was evicted {gap:?} after {}", spare.pod));
        } else if departure.remaining == 0 && was_knowable {
            judged
                .violations
                .push(format!("spares/unseen: {pod} was evicted {gap:?} after {} had left", spare.pod));
        }
    }

    let failures = traces.iter().filter_map(|trace| trace.failure.as_ref());
    judged
        .violations
        .extend(failures.map(|failure| format!("spares/stop: a safe drain has failed: {failure}")));
    judged
}

async fn observe(situation: &Situation) -> Judged {
    let env = start_cluster(situation).await;
    let (resource, namespace) = (Some("pods/eviction".into()), Some("shop".into()));
    let refusal =
        Rule::always(RequestFilter { resource, namespace, ..RequestFilter::default() }, Effect::Fail(500));
    env.sim.faults().add(Rule { duration: Some(situation.refused_for), ..refusal });

    let departures = RefCell::default();
    let runs = situation.drains.iter().map(|drain| Box::pin(run(&env, situation, drain)));
    let traces = tokio::select! {
        biased;
        () = record_departures(&env, &departures) => panic!("the observer has ended"),
        traces = futures::future::join_all(runs) => traces,
    };
    judge(&departures.take(), &traces)
}

pub fn play(seed: u64, is_verbose: bool) -> Judged {
    let situation = choose(&mut Dice::new(seed));
    if is_verbose {
        println!("seed {seed}: {situation:?}");
    }
    let judged = in_virtual_time(seed, || Box::pin(observe(&situation)));
    let mut judged = judged.unwrap_or_else(|_| panic!("seed {seed} has panicked"));
    for violation in &mut judged.violations {
        violation.insert_str(0, &format!("seed {seed}: "));
    }
    judged
}
