//! A roll stops for an application that it has touched and that fails later, and for nothing else.

mod decisions;
mod exemptions;
mod proof;

use crate::interrupted::repeated::with_yes;
use pitstop::domain::{Exit, Kind, Request, RollOptions};
use pitstop::engine::journal;
use pitstop::engine::service::CommandSpec;
use pitstop::sim::Action;
use pitstop::sim::store::resources::{DEPLOYMENTS, PODS};
use pitstop_testkit::bad_update::BadUpdate;
use pitstop_testkit::env::TestEnv;
use serde_json::Value;
use std::time::Duration;
use tokio::time::sleep;

/// Starts a cluster whose Deployments in `shop` all run on `home`. Each entry of `apps` has their other fields.
pub(crate) async fn cluster(workers: usize, home: &str, apps: &[&str]) -> TestEnv {
    // The history would lack the confirmation of a command line.
    TestEnv { auditor: None, ..audited_cluster(workers, home, apps).await }
}

async fn audited_cluster(workers: usize, home: &str, apps: &[&str]) -> TestEnv {
    let others: Vec<String> =
        (1..=workers).map(|it| format!("worker-{it}")).filter(|it| it != home).collect();
    let mut text = format!("size = {{ control_planes = 1, workers = {workers} }}\n");
    for node in &others {
        text += &format!("[[node]]\nname = '{node}'\ncordoned = true\n");
    }
    for fields in apps {
        let kind = if fields.contains("kind = ") { "" } else { "kind = 'Deployment'" };
        text += &format!("[[workload]]\nnamespace = 'shop'\n{kind}\n{}\n", fields.replace("; ", "\n"));
    }

    let env = TestEnv::new(&text);
    for node in others {
        env.sim.act(Action::Uncordon { node }).await;
    }
    sleep(Duration::from_mins(1)).await;
    env
}

fn roll(options: RollOptions) -> Request {
    let nodes = vec!["worker-1".into(), "worker-2".into()];
    Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) }
}

fn reboots(env: &TestEnv) -> [u32; 2] {
    ["worker-1", "worker-2"].map(|node| env.reboots(node))
}

fn cordoned(env: &TestEnv) -> Vec<String> {
    let nodes = env.nodes().into_iter().filter(|node| node["spec"]["unschedulable"] == true);
    nodes.map(|node| node["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

fn was_cordoned(env: &TestEnv, node: &str) -> bool {
    let history = journal::History::open(&env.backends.settings.state_dir);
    let mut records = history.recent_in("sim").filter_map(journal::Entry::skim);
    records.any(|record| {
        record.header.nodes == [node.into()]
            && record.view.is_some_and(|view| view.has_completed(pitstop::domain::StepKind::Cordon))
    })
}

fn names_a_suspect(env: &TestEnv) -> bool {
    let history = journal::History::open(&env.backends.settings.state_dir);
    let mut records = history.recent_in("sim").filter_map(journal::Entry::skim);
    records.any(|record| std::fs::read_to_string(&record.path).unwrap().contains("is the suspect"))
}

pub(crate) async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(Duration::from_millis(200)).await;
    }
}

/// Completes 20s after the uncordon of `node`, by when its applications have recovered.
async fn after_return_of(env: &TestEnv, node: &str) {
    until(|| env.reboots(node) > 0 && cordoned(env).is_empty()).await;
    sleep(Duration::from_secs(20)).await;
}

pub(crate) fn pods(env: &TestEnv, app: &str) -> Vec<Value> {
    let all = env.sim.store().list(&PODS, Some("shop"));
    let is_member = |pod: &Value| {
        pod["metadata"]["labels"]["app"] == app && pod["metadata"]["deletionTimestamp"].is_null()
    };
    all.iter().filter(|pod| is_member(pod)).map(|pod| Value::clone(pod)).collect()
}

pub(crate) async fn crash(env: &TestEnv, app: &str, node: &str) {
    let on_node: Vec<Value> =
        pods(env, app).into_iter().filter(|it| it["spec"]["nodeName"] == node).collect();
    assert!(!on_node.is_empty(), "{app} has no pod on {node}");
    for pod in on_node {
        let name = pod["metadata"]["name"].as_str().unwrap().to_owned();
        env.sim.act(Action::Crash { namespace: "shop".into(), name }).await;
    }
}

fn edit_deployment(env: &TestEnv, name: &str, edit: impl FnOnce(&mut Value)) {
    env.sim.store().modify(&DEPLOYMENTS, "shop", name, |object| edit(&mut object["spec"])).unwrap();
}

/// Runs `request` with `--yes` while `meanwhile` runs, which need not end.
pub(crate) async fn run_beside(env: &TestEnv, request: Request, meanwhile: impl Future<Output = ()>) -> Exit {
    let beside = async {
        meanwhile.await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        exit = beside => exit,
        exit = Box::pin(with_yes(&env.backends, request)) => exit,
    }
}

/// Its replacement has time to fail while it stops.
const LATEST: &str = "name = 'latest'; stop = '25s'";
/// It can only move to a node outside the roll.
const ORDERS: &str = "name = 'orders'; affinity = { 'kubernetes.io/hostname' = ['worker-1', 'worker-3'] }";
const AGENT: &str = "name = 'agent'; kind = 'DaemonSet'";

#[tokio::test(start_paused = true)]
async fn reboot_is_withheld_while_a_replacement_fails_on_an_updated_node() {
    for (fault, keep_going) in
        [(BadUpdate::NoPulls, false), (BadUpdate::CrashesAfter(8), false), (BadUpdate::NoPulls, true)]
    {
        let env = cluster(2, "worker-2", &[LATEST]).await;
        let request = roll(RollOptions { keep_going, ..RollOptions::default() });
        let exit = run_beside(&env, request, fault.affect(env.sim.clone(), &["latest"])).await;
        assert_eq!((exit, reboots(&env), cordoned(&env)), (Exit::Findings, [1, 0], vec![]), "{fault:?}");

        let record = journal::find(&env.backends.settings.state_dir, None).unwrap();
        let view = record.view.unwrap();
        let gates = view.steps.iter().flat_map(|step| &step.gates);
        let suspects: Vec<_> = gates.flat_map(|gate| &gate.offenders).map(|it| it.node.clone()).collect();
        assert_eq!(suspects, [Some("worker-1".into())]);
        assert!(names_a_suspect(&env));
    }
}

#[tokio::test(start_paused = true)]
async fn node_stays_cordoned_once_its_patch_has_started() {
    for (crashes_after, is_patched) in [(8, false), (60, true)] {
        let mut env = cluster(2, "worker-2", &[LATEST]).await;
        let argv = vec!["sleep".to_owned(), "90".to_owned()];
        env.backends.settings.service.patch = Some(CommandSpec { argv, timeout: Duration::from_mins(5) });

        let fault = BadUpdate::CrashesAfter(crashes_after).affect(env.sim.clone(), &["latest"]);
        let exit = run_beside(&env, roll(RollOptions::default()), fault).await;
        assert_eq!((exit, reboots(&env)), (Exit::Findings, [1, 0]));
        assert_eq!(cordoned(&env).len(), usize::from(is_patched));
    }
}

#[tokio::test(start_paused = true)]
async fn reboot_follows_if_the_replacement_recovers_in_time() {
    let env = cluster(2, "worker-2", &[LATEST]).await;
    let repair = async {
        let is_failing =
            || pods(&env, "latest").iter().any(|pod| pod.to_string().contains("ImagePullBackOff"));
        tokio::select! {
            () = BadUpdate::NoPulls.affect(env.sim.clone(), &["latest"]) => {}
            () = until(is_failing) => {}
        }
        sleep(Duration::from_secs(90)).await;
        assert_eq!(reboots(&env), [1, 0]);
        env.sim.act(Action::DeletePod { namespace: "shop".into(), name: "latest-*".into() }).await;
    };
    let exit = run_beside(&env, roll(RollOptions::default()), repair).await;
    assert_eq!((exit, reboots(&env)), (Exit::Done, [1, 1]));
    assert!(!names_a_suspect(&env));
}

#[tokio::test(start_paused = true)]
async fn crash_during_the_canarys_pause_stops_the_roll_before_the_next_cordon() {
    for (workload, app, node) in [(ORDERS, "orders", "worker-3"), (AGENT, "agent", "worker-1")] {
        let env = cluster(3, "worker-1", &[workload]).await;
        let fault = async {
            after_return_of(&env, "worker-1").await;
            crash(&env, app, node).await;
        };
        let exit = run_beside(&env, roll(RollOptions::default()), fault).await;
        assert_eq!((exit, reboots(&env)), (Exit::Findings, [1, 0]), "{app}");
        assert!(was_cordoned(&env, "worker-1") && !was_cordoned(&env, "worker-2"), "{app}");
    }
}

#[tokio::test(start_paused = true)]
async fn crash_during_the_last_node_is_a_finding() {
    let env = cluster(3, "worker-1", &[ORDERS]).await;
    let fault = async {
        until(|| env.reboots("worker-2") > 0).await;
        crash(&env, "orders", "worker-3").await;
    };
    let exit = run_beside(&env, roll(RollOptions::default()), fault).await;
    assert_eq!((exit, reboots(&env), cordoned(&env)), (Exit::Findings, [1, 1], vec![]));
}

#[tokio::test(start_paused = true)]
async fn keep_going_passes_a_failure_only_on_a_node_that_was_not_updated() {
    for (workload, app, node, second) in [(ORDERS, "orders", "worker-3", 1), (AGENT, "agent", "worker-1", 0)]
    {
        let env = cluster(3, "worker-1", &[workload]).await;
        let fault = async {
            after_return_of(&env, "worker-1").await;
            crash(&env, app, node).await;
        };
        let exit =
            run_beside(&env, roll(RollOptions { keep_going: true, ..RollOptions::default() }), fault).await;
        assert_eq!((exit, reboots(&env)), (Exit::Findings, [1, second]), "{app}");
    }
}
