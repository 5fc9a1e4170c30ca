//! A run waits only for its stability windows, those windows still catch late failures, and a roll's estimate
//! is accurate.

use pitstop::backend::dial::{Dialer, Stream};
use pitstop::backend::host::{Hosts, SshOptions};
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunChange, RunState, RunView};
use pitstop::domain::run::roll::RollOptions;
use pitstop::engine::{Caller, CheckPurpose, GateInput, prepare};
use pitstop::sim::store::resources::{NODES, SERVICES};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Nodes are Ready about 18s after a reboot request, and cp-1 leads etcd.
const CLUSTER: &str = "[size]\nworkers = 3\n[etcd]\nleader = \"cp-1\"\n[timings]\nboot = \"14s\"\n";

fn workload(replicas: u32, stop: &str, ready: &str) -> String {
    format!(
        "[[workload]]\nkind = \"Deployment\"\nnamespace = \"shop\"\nname = \"web\"\nreplicas = {replicas}\n\
         stop = \"{stop}\"\nready = \"{ready}\"\nbudget = {{ max_unavailable = 1 }}\n"
    )
}

/// A finished run, with its times measured from before it was prepared.
struct Timed {
    view: RunView,
    total: Duration,
    estimate: Option<Duration>,
    started: BTreeMap<StepKind, Duration>,
    took: BTreeMap<StepKind, Duration>,
    notes: Vec<String>,
}

impl Timed {
    fn failed_checks(&self) -> Vec<&str> {
        let gates = self.view.steps.iter().flat_map(|step| &step.gates);
        gates.filter(|gate| !gate.verdict.allows_progress()).map(|gate| gate.name.as_str()).collect()
    }
}

/// Prepares and runs `request`. A `fault` is a simulator action and its delay in seconds after the
/// verification starts.
async fn run(env: &TestEnv, request: Request, caller: Caller, mut fault: Option<(u64, Value)>) -> Timed {
    let began = Instant::now();
    let policy = Policy::default();
    let prepared = prepare(&env.backends, &policy, &request, &caller).await.expect("a plan");
    let mut events = User::new(&env.backends).begin_prepared(&prepared).await.expect("a run").run.events;
    let mut view = RunView::from_first_event(&events.recv().await.expect("a plan")).expect("a plan");
    let mut started = BTreeMap::new();
    let mut took = BTreeMap::new();
    let mut notes = Vec::new();
    while let Some(event) = events.recv().await {
        view.apply(&event);
        match event.change {
            RunChange::StepStarted { step, .. } => {
                let kind = view.steps[step].step.kind;
                started.insert(kind, began.elapsed());
                if let Some((delay, action)) = fault.take_if(|_| kind == StepKind::Verify) {
                    let sim = env.sim.clone();
                    let action = serde_json::from_value(action).expect("an action");
                    tokio::spawn(async move {
                        sleep(Duration::from_secs(delay)).await;
                        sim.act(action).await;
                    });
                }
            }
            RunChange::StepEnded { step, took_ms, .. } => {
                took.insert(view.steps[step].step.kind, Duration::from_millis(took_ms));
            }
            RunChange::Noted { text, .. } => notes.push(text),
            _ => {}
        }
    }

    let estimate = prepared.estimate.map(|estimate| estimate.total);
    Timed { view, total: began.elapsed(), estimate, started, took, notes }
}

fn reboot(node: &str) -> Request {
    Request::new(Kind::Reboot, vec![node.into()])
}

fn roll(nodes: &[&str], options: RollOptions) -> Request {
    let nodes = nodes.iter().map(|node| (*node).into()).collect();
    Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) }
}

/// Returns how long the API server takes from now to show `node` as Ready in another boot.
async fn time_until_ready(env: &TestEnv, node: &str) -> Duration {
    let status = || env.sim.store().get(&NODES, "", node).expect("the node")["status"].clone();
    let began = Instant::now();
    let before = status()["nodeInfo"]["bootID"].clone();
    loop {
        sleep(Duration::from_millis(100)).await;
        let status = status();
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        if status["nodeInfo"]["bootID"] != before
            && conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
        {
            return began.elapsed();
        }
    }
}

/// Reboots `node`, and asserts the time that is neither the drain nor the wait until the node is Ready.
async fn assert_overhead(env: &TestEnv, node: &str, caller: Caller, max_secs: u64) {
    let (timed, ready) = tokio::join!(run(env, reboot(node), caller, None), time_until_ready(env, node));
    assert_eq!(timed.view.state, RunState::Done, "{node}: {:?}", timed.failed_checks());
    let down = ready.saturating_sub(timed.started[&StepKind::Reboot]);
    let overhead = timed.total.saturating_sub(timed.took[&StepKind::Drain] + down);
    assert!(overhead <= Duration::from_secs(max_secs), "{node}: {overhead:?} in {:#?}", timed.took);
    let observed = timed.started[&StepKind::Uncordon].saturating_sub(ready);
    assert!(observed >= Duration::from_millis(29_900), "{node} was uncordoned after {observed:?}");
}

// The limits leave 3s of the documented 35s and 40s for the requests, which take no virtual time.
#[tokio::test(start_paused = true)]
async fn worker_reboot_adds_little_to_the_stability_window() {
    let env = TestEnv::new(&format!("{CLUSTER}{}", workload(3, "3s", "3s")));
    assert_overhead(&env, "worker-1", Caller::Unattended, 32).await;
}

#[tokio::test(start_paused = true)]
async fn control_plane_reboot_waits_for_one_etcd_interval() {
    for (node, caller) in
        [("cp-1", Caller::Unattended), ("cp-2", Caller::Unattended), ("cp-1", Caller::Prompt)]
    {
        assert_overhead(&TestEnv::new(CLUSTER), node, caller, 37).await;
    }
}

#[tokio::test(start_paused = true)]
async fn long_drain_does_not_delay_the_recheck() {
    let pinned = "tolerate_control_plane = true\ngrace = 90\nnode_selector = { \"node-role.kubernetes.io/control-plane\" = \"\" }\n";
    let env = TestEnv::new(&format!("{CLUSTER}{}{pinned}", workload(3, "80s", "3s")));
    let timed = run(&env, reboot("cp-1"), Caller::Unattended, None).await;
    assert!(timed.took[&StepKind::Drain] >= Duration::from_secs(80), "{:#?}", timed.took);
    assert!(timed.took[&StepKind::Recheck] < Duration::from_secs(1), "{:#?}", timed.took);
}

#[tokio::test(start_paused = true)]
async fn hanging_ssh_attempt_does_not_delay_the_result() {
    let mut env = TestEnv::new(CLUSTER);
    let sim = env.sim.clone();
    // The network drops the packets for a host that is down.
    let dialer = Dialer::new(move |address| {
        let sim = sim.clone();
        Box::pin(async move {
            match sim.dial(&address).await {
                Ok(stream) => Ok(Box::new(stream) as Stream),
                Err(_) => std::future::pending().await,
            }
        })
    });

    let options = SshOptions {
        user: Some("ops".into()),
        identity_files: vec![env.dir.path().join("id_ed25519")],
        known_hosts: vec![env.dir.path().join("known_hosts")],
        use_agent: false,
        connect_timeout: Some(Duration::from_secs(45)),
        ..SshOptions::default()
    };
    env.backends.hosts = Some(Hosts::new(options, dialer));
    assert_overhead(&env, "worker-1", Caller::Unattended, 32).await;
}

#[tokio::test(start_paused = true)]
async fn longer_settle_period_follows_the_uncordon_in_full() {
    let mut env = TestEnv::new(CLUSTER);
    env.backends.settings.timing.settle = Duration::from_secs(25);
    let timed = run(&env, reboot("worker-1"), Caller::Unattended, None).await;
    assert_eq!(timed.took[&StepKind::Settle].as_secs(), 25);
}

#[tokio::test(start_paused = true)]
async fn node_that_flaps_late_must_be_ready_for_two_minutes() {
    let flap = json!({ "do": "unsteady", "node": "worker-1", "every": "4s", "times": 1 });
    let timed = run(&TestEnv::new(CLUSTER), reboot("worker-1"), Caller::Unattended, Some((20, flap))).await;
    assert_eq!(timed.view.state, RunState::Done);
    assert!(timed.took[&StepKind::Verify] >= Duration::from_secs(140), "{:#?}", timed.took);
    assert!(timed.notes.iter().any(|note| note.starts_with("restarting the verification: ")));
}

#[tokio::test(start_paused = true)]
async fn late_failure_keeps_the_node_cordoned() {
    // This lag is too small to fail `etcd-healthy`, so only the comparison of two samples detects it.
    let stall = json!({ "do": "etcd-member", "node": "cp-2", "faults": { "lag": 100 } });
    let crash = json!({ "do": "crash", "namespace": "kube-system", "name": "kube-proxy*" });
    for (node, fault, check) in [("cp-2", stall, "etcd-member"), ("worker-1", crash, "critical-pods")] {
        let mut env = TestEnv::new(CLUSTER);
        env.backends.settings.timing.verify_timeout = Duration::from_secs(40);
        let timed = run(&env, reboot(node), Caller::Unattended, Some((27, fault))).await;
        assert_eq!(timed.view.state, RunState::Failed, "{check}");
        assert!(timed.failed_checks().contains(&check), "{:?}", timed.failed_checks());
        assert!(!timed.started.contains_key(&StepKind::Uncordon), "{check}");
    }
}

#[tokio::test(start_paused = true)]
async fn etcd_sample_is_reused_unless_it_is_stale_or_precedes_an_election() {
    let env = TestEnv::new(CLUSTER);
    let wait = async || {
        let began = Instant::now();
        let samples = GateInput::fetch(&env.backends, None, CheckPurpose::Check).await.etcd.expect("etcd");
        let apart = samples.second.expect("a view").at.since(samples.first.expect("a view").at);
        assert!(apart >= Duration::from_millis(4_990), "{apart:?}");
        began.elapsed().as_secs()
    };

    assert_eq!([wait().await, wait().await], [5, 0]);
    sleep(Duration::from_secs(41)).await;
    assert_eq!(wait().await, 5, "the samples are stale");

    for faults in [json!({ "stopped": true }), json!({})] {
        let action = json!({ "do": "etcd-member", "node": "cp-1", "faults": faults });
        env.sim.act(serde_json::from_value(action).expect("an action")).await;
        sleep(Duration::from_secs(5)).await;
    }
    assert_eq!(wait().await, 5, "there was an election");
}

#[tokio::test(start_paused = true)]
async fn reboot_through_host_pods_observes_etcd_for_the_full_interval_before_its_request() {
    let mut env = TestEnv::new(CLUSTER).via_pod();
    let interval = Duration::from_secs(20);
    env.backends.settings.timing.etcd_sample_interval = interval;
    let timed = run(&env, Request::new(Kind::Reboot, vec!["cp-2".into()]), Caller::Prompt, None).await;
    assert_eq!(timed.view.state, RunState::Done);
    assert!(timed.started[&StepKind::Recheck] < interval, "{:#?}", timed.started);
    assert!(timed.started[&StepKind::Reboot] >= interval, "{:#?}", timed.started);
}

#[tokio::test(start_paused = true)]
async fn roll_keeps_its_pauses_and_overlaps_its_own_checks() {
    let control_plane_interval = Some(Duration::from_secs(15));
    let options =
        RollOptions { canary_pause: Duration::ZERO, control_plane_interval, ..RollOptions::default() };
    let timed = run(&TestEnv::new(CLUSTER), roll(&["cp-2", "worker-1"], options), Caller::Prompt, None).await;
    assert_eq!(timed.view.state, RunState::Done);
    assert!(timed.took[&StepKind::Preflight] < Duration::from_secs(1), "{:#?}", timed.took);
    assert!(timed.took[&StepKind::Components] < Duration::from_secs(1), "{:#?}", timed.took);
    let nodes = &timed.view.roll.as_ref().expect("a roll").node_runs;
    let pause = nodes[1].began.expect("a start").since(nodes[0].ended.expect("an end"));
    assert!(pause >= Duration::from_millis(14_990), "{pause:?}");
}

async fn assert_estimate(env: &TestEnv, request: Request) {
    let name = format!("{:?}", request.nodes);
    let timed = run(env, request, Caller::Unattended, None).await;
    assert_eq!(timed.view.state, RunState::Done, "{name}");
    let estimate = timed.estimate.expect("an estimate");
    let total = timed.total;
    assert!(estimate.abs_diff(total) <= total / 5, "{name}: estimated {estimate:?}, took {total:?}");
}

#[tokio::test(start_paused = true)]
async fn first_estimate_of_a_roll_is_within_a_fifth() {
    let no_pauses = RollOptions {
        canary_pause: Duration::ZERO,
        node_interval: Duration::ZERO,
        control_plane_interval: Some(Duration::ZERO),
        ..RollOptions::default()
    };

    let workers = ["worker-1", "worker-2", "worker-3"];
    for (pods, options) in [
        (String::new(), no_pauses.clone()),
        (workload(3, "5s", "10s"), RollOptions::default()),
        (workload(6, "5s", "25s"), no_pauses.clone()),
    ] {
        let env = TestEnv::new(&format!("{CLUSTER}{pods}"));
        if !pods.is_empty() {
            // The simulator's initial pods were Ready from their creation, so their status shows no startup
            // time.
            let restart = json!({ "do": "restart", "namespace": "shop", "name": "web" });
            env.sim.act(serde_json::from_value(restart).expect("an action")).await;
            sleep(Duration::from_mins(3)).await;
        }
        assert_estimate(&env, roll(&workers, options)).await;
    }

    let slow = TestEnv::new(&CLUSTER.replace("14s", "35s"));
    assert_estimate(&slow, roll(&["cp-1", "cp-2", "cp-3"], no_pauses)).await;
}

#[tokio::test(start_paused = true)]
async fn estimate_learns_slow_machines_and_pods_from_one_reboot() {
    let env = TestEnv::new(&format!("{}{}", CLUSTER.replace("14s", "2m"), workload(3, "30s", "3s")));
    assert_eq!(run(&env, reboot("worker-1"), Caller::Unattended, None).await.view.state, RunState::Done);
    assert_estimate(&env, roll(&["worker-2", "worker-3"], RollOptions::default())).await;
}

#[tokio::test(start_paused = true)]
async fn estimate_includes_the_wait_for_load_balancers() {
    let env = TestEnv::new(&format!("{CLUSTER}{}port = 80\n", workload(3, "5s", "8s")));
    let expose = |service: &mut Value| service["spec"]["type"] = json!("LoadBalancer");
    env.sim.store().modify(&SERVICES, "shop", "web", expose).expect("the Service");
    let options = RollOptions { canary_pause: Duration::ZERO, ..RollOptions::default() };
    assert_estimate(&env, roll(&["worker-1", "worker-2"], options)).await;
}
