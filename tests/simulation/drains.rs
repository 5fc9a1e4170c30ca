//! Drains a node of an ordinary cluster, and judges each eviction by the state of the cluster at that moment.
//!
//! The node may have a database on a local volume, a storage operator's pod, marked work, and a replica whose twin
//! keeps crashing or is on a node that another run drains.

use crate::harness::dice::Dice;
use crate::harness::play::in_virtual_time;
use futures::FutureExt as _;
use pitstop::backend::clock::now;
use pitstop::backend::substitute::substitute_on_thread;
use pitstop::domain::run::window::{Window, Windows};
use pitstop::domain::{Kind, Request, RunCommand, RunState};
use pitstop::engine::Backends;
use pitstop::engine::setup::health_options::HealthCheck;
use pitstop::sim::ChangeKind;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{JOBS, PODS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Output};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const NODE: &str = "worker-1";
const OTHER_NODE: &str = "worker-2";
/// When a brake is applied, counted from the start of the run. The marked work ends a minute later.
const BRAKE_AFTER: Duration = Duration::from_mins(2);
const MARKERS: [(&str, &str); 4] = [
    ("karpenter.sh/do-not-disrupt", "true"),
    ("karpenter.sh/do-not-disrupt", "4h"),
    ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"),
    ("cluster-autoscaler.kubernetes.io/safe-to-evict", "on-completion"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Brake {
    Window,
    Pause,
    Handover,
    HealthCheck,
}

/// The other replica of `shop/cart`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Twin {
    Healthy,
    /// It has crashed once, and is a spare.
    Restarted,
    /// It is Ready between two crashes.
    Flapping,
    /// Another run drains its node at the same time.
    Drained,
}

#[derive(Debug)]
struct Situation {
    kind: Kind,
    workloads: String,
    /// The annotation of a running Job's pod. A brake requires one.
    marker: Option<(&'static str, &'static str)>,
    brake: Option<Brake>,
    twin: Twin,
}

#[derive(Default)]
pub struct Judged {
    pub violations: Vec<String>,
    /// The invariants that had something to judge.
    pub reached: Vec<&'static str>,
}

pub fn workload(kind: &str, namespace: &str, name: &str, fields: &str) -> String {
    format!("[[workload]]\nkind = '{kind}'\nnamespace = '{namespace}'\nname = '{name}'\n{fields}\n")
}

fn choose(dice: &mut Dice) -> Situation {
    let brakes = [Brake::Window, Brake::Pause, Brake::Handover, Brake::HealthCheck];
    let brake = dice.chance(30).then(|| dice.pick(&brakes));
    let twins = [Twin::Healthy, Twin::Healthy, Twin::Restarted, Twin::Flapping, Twin::Drained];
    let twin = if brake.is_some() { Twin::Healthy } else { dice.pick(&twins) };

    // Two reboots would take turns by the lock.
    let kind = if twin == Twin::Drained { Kind::Drain } else { dice.pick(&[Kind::Drain, Kind::Reboot]) };

    let mut workloads = workload("Deployment", "shop", "cart", "replicas = 2\nspread = true\nready = '20s'");
    for index in 0..=dice.up_to(2) {
        let budget = dice.pick(&["", "budget = { min_available = 1 }", "budget = { max_unavailable = 1 }"]);
        let fields = format!("replicas = {}\nready = '{}s'\n{budget}", 2 + dice.up_to(1), 1 + dice.up_to(40));
        workloads += &workload("Deployment", "shop", &format!("client-{index}"), &fields);
    }
    for index in 0..dice.pick(&[0, 1, 1, 2]) {
        workloads += &workload("StatefulSet", "data", &format!("db{index}"), "claim = true\nlocal = true");
    }
    // Nothing here would create this pod again after a reboot.
    if kind == Kind::Drain && dice.chance(50) {
        let fields = format!(
            "owned_by = 'longhorn.io/v1beta2 InstanceManager im'\n\
             labels = {{ 'longhorn.io/component' = 'instance-manager' }}\n\
             budget = {{ min_available = 1, release = '{}' }}",
            dice.pick(&["cordoned", "detached"])
        );
        workloads += &workload("Pod", "longhorn-system", "instance-manager", &fields);
    }
    let marker = (brake.is_some() || dice.chance(20)).then(|| dice.pick(&MARKERS));
    Situation { kind, workloads, marker, brake, twin }
}

/// Starts everything on [`NODE`], apart from the twin, which only fits on [`OTHER_NODE`].
async fn start_cluster(situation: &Situation) -> TestEnv {
    let nodes = "size = { control_planes = 1, workers = 3 }\n\
        node = [{ name = 'worker-2', cordoned = true }, { name = 'worker-3', cordoned = true }]\n\
        event = [{ at = '1ms', action = { do = 'uncordon', node = 'worker-2' } },\
                 { at = '30s', action = { do = 'uncordon', node = 'worker-3' } }]\n";
    let env = TestEnv::new(&format!("{nodes}{}", situation.workloads));
    if let Some((key, value)) = situation.marker {
        // A Job of the scenario would have finished before the start.
        let template = json!({
            "metadata": {"labels": {"app": "train"}, "annotations": {key: value, "sim.pitstop.dev/runs": "5m"}},
            "spec": {"nodeName": NODE, "restartPolicy": "Never", "containers": [{"name": "main", "image": "train"}]},
        });
        let job =
            json!({"metadata": {"namespace": "default", "name": "train"}, "spec": {"template": template}});
        env.sim.store().create(&JOBS, job).expect("a Job");
    }
    sleep(Duration::from_mins(2)).await;
    env
}

fn app_of(pod: &Value) -> &str {
    pod["metadata"]["labels"]["app"].as_str().unwrap_or_default()
}

fn is_deleting(pod: &Value) -> bool {
    !pod["metadata"]["deletionTimestamp"].is_null()
}

pub fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    !is_deleting(pod) && conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
}

fn is_flapping(pod: &Value) -> bool {
    pod["status"]["containerStatuses"][0]["restartCount"].as_u64() > Some(3)
}

/// Makes the twin look as if its container had just been restarted after a run of 30s.
fn restart_twin(env: &TestEnv, restarts: u32) {
    let ago =
        |seconds: i64| jiff::Timestamp::from_second(now().0 / 1000 - seconds).expect("a time").to_string();
    for pod in env.sim.store().list(&PODS, Some("shop")) {
        if app_of(&pod) != "cart" || pod["spec"]["nodeName"] != OTHER_NODE {
            continue;
        }
        let name = pod["metadata"]["name"].as_str().expect("a name");
        let restarted = env.sim.store().modify(&PODS, "shop", name, |pod| {
            let status = &mut pod["status"]["containerStatuses"][0];
            status["restartCount"] = restarts.into();
            status["state"] = json!({"running": {"startedAt": ago(2)}});
            status["lastState"] = json!({"terminated":
                {"exitCode": 1, "reason": "Error", "startedAt": ago(42), "finishedAt": ago(12)}});
        });
        restarted.expect("the twin");
    }
}

async fn keep_flapping(env: &TestEnv, twin: Twin) {
    for restarts in 10.. {
        sleep(Duration::from_secs(30)).await;
        if twin == Twin::Flapping {
            restart_twin(env, restarts);
        }
    }
}

/// Judges the eviction of `pod`, given all pods as they were just before it.
fn judge(pod: &Value, pods: &BTreeMap<String, Arc<Value>>, is_braked: bool, judged: &mut Judged) {
    let name = &pod["metadata"]["name"];
    let mut others = pods.values().filter(|other| other["metadata"]["uid"] != pod["metadata"]["uid"]);
    if is_braked {
        judged.violations.push(format!("drains/brake: {name} was evicted despite the brake"));
    }

    if pod["metadata"]["namespace"] == "data" {
        judged.reached.push("pinned pods leave last");
        let can_move = |other: &&Arc<Value>| {
            other["metadata"]["namespace"] == "shop" && other["spec"]["nodeName"] == NODE && is_ready(other)
        };
        if let Some(other) = others.find(can_move) {
            let other = &other["metadata"]["name"];
            judged.violations.push(format!("drains/pinned: {name} was evicted before {other}"));
        }
    } else if pod["metadata"]["namespace"] == "shop" && is_ready(pod) {
        let is_spare =
            |other: &Arc<Value>| app_of(other) == app_of(pod) && is_ready(other) && !is_flapping(other);
        if !others.any(is_spare) {
            judged.violations.push(format!("drains/outage: {name} was evicted without a spare"));
        }
    }
}

async fn judge_evictions(env: &TestEnv, is_braked: &Cell<bool>, judged: &RefCell<Judged>) {
    let uid = |pod: &Value| pod["metadata"]["uid"].to_string();
    let store = env.sim.store();
    let mut pods: BTreeMap<_, _> = store.list(&PODS, None).into_iter().map(|pod| (uid(&pod), pod)).collect();
    let mut changes = store.subscribe_to(&PODS, store.revision()).expect("the current revision");
    loop {
        let change = changes.next().await.expect("every change");
        let is_gone = change.kind == ChangeKind::Deleted;
        if let Some(before) = pods.get(&uid(&change.object))
            && (is_gone || is_deleting(&change.object))
            && !is_deleting(before)
        {
            judge(before, &pods, is_braked.get(), &mut judged.borrow_mut());
        }

        if is_gone {
            pods.remove(&uid(&change.object));
        } else {
            pods.insert(uid(&change.object), change.object);
        }
    }
}

fn request(kind: Kind, node: &str) -> Request {
    let mut request = Request::new(kind, vec![node.into()]);
    if kind == Kind::Drain {
        // A reboot brings a pinned database back, and a drain does not.
        request.accept.insert("capacity".to_owned(), "known".to_owned());
        for app in ["data/db0", "data/db1"] {
            request.accept.insert(format!("last-replica:{app}"), "known".to_owned());
        }
    }
    request
}

/// Returns a window that closes within a minute before the brake is due.
fn closing_window() -> Windows {
    let clock = |seconds: i64| {
        let at = jiff::Timestamp::from_second(now().0 / 1000 + seconds).expect("a time");
        at.strftime("%H:%M").to_string()
    };
    let closes = BRAKE_AFTER.as_secs().cast_signed();
    Windows(vec![Window::new(&[], &clock(-3600), &clock(closes), "UTC").expect("a window")])
}

/// Returns the switch for the check's result.
fn add_health_check(backends: &mut Backends) -> Rc<Cell<bool>> {
    let (name, args, timeout) = ("storage".to_owned(), vec!["true".to_owned()], Duration::from_mins(1));
    let check = HealthCheck { name, args, timeout, command_timeout: timeout, ..HealthCheck::default() };
    backends.settings.service.health.checks.push(check);

    let is_healthy = Rc::new(Cell::new(true));
    let switch = is_healthy.clone();
    substitute_on_thread(move |_| {
        let status = ExitStatus::from_raw(if is_healthy.get() { 0 } else { 1 << 8 });
        std::future::ready(Output { status, stdout: Vec::new(), stderr: Vec::new() }).boxed()
    });
    switch
}

/// Runs on `node`, and returns the final state, or `None` if the run is refused.
async fn run(backends: &Backends, kind: Kind, node: &str) -> Option<RunState> {
    let driver = User::new(backends).try_begin(&request(kind, node)).await.ok()?;
    let (view, _) = driver.finish().await;
    if view.state != RunState::Done && std::env::var_os("PITSTOP_SIMULATE_HISTORY").is_some() {
        println!("{}", pitstop_testkit::driver::describe_run(&view));
    }
    Some(view.state)
}

async fn run_into_brake(env: &TestEnv, kind: Kind, brake: Brake, is_braked: &Cell<bool>) {
    let mut backends = env.backends.clone();
    if brake == Brake::Window {
        backends.settings.timing.windows = closing_window();
    }
    let is_healthy = add_health_check(&mut backends);
    let mut driver = User::new(&backends).begin(&request(kind, NODE)).await;
    // No pod may leave during the wait either.
    is_braked.set(true);
    driver.follow_for(BRAKE_AFTER).await;

    // A run that has ignored the marker may have ended.
    let send = |command| drop(driver.run.commands.try_send(command));
    match brake {
        Brake::Window => {}
        Brake::Pause => send(RunCommand::Pause),
        Brake::Handover => send(RunCommand::HandOver),
        Brake::HealthCheck => is_healthy.set(false),
    }
    driver.follow_for(Duration::from_mins(4)).await;
    driver.run.cancel.cancel();
    driver.finish().await;
}

/// Returns the states of the runs that should have finished.
async fn drive(env: &TestEnv, situation: &Situation, is_braked: &Cell<bool>) -> Vec<Option<RunState>> {
    if let Some(brake) = situation.brake {
        Box::pin(run_into_brake(env, situation.kind, brake, is_braked)).await;
        return Vec::new();
    }

    let own = Box::pin(run(&env.backends, situation.kind, NODE));
    match situation.twin {
        Twin::Healthy => vec![own.await],
        Twin::Restarted => {
            restart_twin(env, 1);
            vec![own.await]
        }
        Twin::Flapping => {
            restart_twin(env, 9);
            own.await;
            Vec::new()
        }
        Twin::Drained => {
            let evictions =
                RequestFilter { resource: Some("pods/eviction".into()), ..RequestFilter::default() };
            env.sim.faults().add(Rule::always(evictions, Effect::DelayMs(400)));
            let mut colleague = env.backends.clone();
            colleague.settings.state_dir = env.dir.path().join("colleague");
            <[_; 2]>::from(tokio::join!(own, Box::pin(run(&colleague, Kind::Drain, OTHER_NODE)))).to_vec()
        }
    }
}

async fn observe(situation: &Situation) -> Judged {
    let env = start_cluster(situation).await;
    let (is_braked, judged) = (Cell::new(false), RefCell::new(Judged::default()));
    let states = tokio::select! {
        biased;
        () = judge_evictions(&env, &is_braked, &judged) => panic!("the observer has ended"),
        () = keep_flapping(&env, situation.twin) => panic!("the twin has stopped flapping"),
        states = drive(&env, situation, &is_braked) => states,
    };

    let mut judged = judged.into_inner();
    if states.iter().any(|state| *state != Some(RunState::Done)) {
        judged.violations.push(format!("drains/stop: safe work ended as {states:?}"));
    }
    judged.reached.extend(situation.brake.map(|_| "brakes hold after a wait"));
    judged.reached.extend((situation.twin == Twin::Flapping).then_some("a twin keeps crashing"));
    judged.reached.extend((situation.twin == Twin::Drained).then_some("two runs at once"));
    judged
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
