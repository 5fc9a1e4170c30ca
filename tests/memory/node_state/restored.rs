//! A node that returns worse than it was stays cordoned, and no other node starts.

use super::*;
use pitstop::domain::health::gate::Verdict;
use pitstop::sim::store::resources::{DAEMON_SETS, PODS};

/// Breaks something in the simulated cluster.
type Damage = fn(&TestEnv);

const WORKERS: [&str; 2] = [NODE, "worker-2"];

fn set_gpus(env: &TestEnv, count: &str) {
    edit_node(env, NODE, |node| node["status"]["allocatable"]["example.com/gpu"] = json!(count));
}

fn reboots(env: &TestEnv) -> [u32; 2] {
    WORKERS.map(|name| env.sim.machine(name).expect("a machine").reboots())
}

/// Runs `request`, and calls `damage` when the step `at` starts on worker-1.
async fn run_with(env: &TestEnv, request: &Request, at: StepKind, damage: impl Fn(&TestEnv)) -> RunView {
    let on_step = |kind: StepKind| {
        if kind == at {
            damage(env);
        }
        false
    };
    follow(begin(env, request).await, on_step).await.0
}

/// Returns the evidence of the checks that did not pass, in the run and in its node runs.
fn failures(view: &RunView) -> String {
    let children = view.roll.iter().flat_map(|roll| &roll.node_runs).filter_map(|node| node.child.as_deref());
    let gates = children.chain([view]).flat_map(|run| &run.steps).flat_map(|step| &step.gates);
    let failed = gates.filter(|gate| !gate.verdict.allows_progress());
    failed.map(|gate| format!("{}: {}", gate.name, gate.evidence)).collect::<Vec<_>>().join("\n")
}

fn agent_name(env: &TestEnv) -> String {
    let pods = env.sim.store().list(&PODS, Some("edge"));
    let pod = pods.iter().find(|pod| pod["spec"]["nodeName"] == NODE).expect("a pod");
    pod["metadata"]["name"].as_str().expect("a name").to_owned()
}

#[tokio::test(start_paused = true)]
async fn lost_devices_stop_a_roll_on_any_machine_until_accepted() {
    let env = cluster();
    set_gpus(&env, "8");

    let mut view =
        run_with(&env, &request(Kind::Roll, &WORKERS), StepKind::Down, |env| set_gpus(env, "0")).await;
    let elsewhere = other_machine(&env);
    for backends in [None, Some(&env.backends), Some(&elsewhere)] {
        if let Some(backends) = backends {
            view = take_over(backends, &view, Some(&[])).await;
        }
        assert_eq!(failures(&view), "node-restored: worker-1 has 0 allocatable example.com/gpu (was 8)");
        assert!(view.state != RunState::Done && is_cordoned(&env, NODE));
        assert_eq!(reboots(&env), [1, 0]);
    }

    view = take_over(&elsewhere, &view, Some(&["node-restored"])).await;
    assert_eq!((view.state, reboots(&env), is_cordoned(&env, NODE)), (RunState::Done, [1, 1], false));
}

#[tokio::test(start_paused = true)]
async fn resume_before_the_reboot_keeps_the_baseline() {
    let env = cluster();
    set_gpus(&env, "8");
    let run = begin(&env, &request(Kind::Reboot, &[NODE])).await;
    let (view, _) = follow(run, |kind| kind == StepKind::Drain).await;
    set_gpus(&env, "4");
    let view = take_over(&env.backends, &view, Some(&[])).await;
    assert_eq!(failures(&view), "node-restored: worker-1 has 4 allocatable example.com/gpu (was 8)");
    set_gpus(&env, "8");
    assert_eq!(take_over(&env.backends, &view, Some(&[])).await.state, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn loss_after_the_uncordon_holds_a_resumed_roll() {
    let mut env = cluster();
    env.backends.settings.timing.settle = Duration::from_mins(1);
    set_gpus(&env, "8");

    let view =
        run_with(&env, &request(Kind::Roll, &WORKERS), StepKind::Settle, |env| set_gpus(env, "0")).await;
    let elsewhere = other_machine(&env);
    let view = take_over(&elsewhere, &view, Some(&[])).await;
    assert!(
        view.held.as_deref().is_some_and(|why| why.contains("example.com/gpu (was 8)")),
        "{:?}",
        view.held
    );
    assert_eq!(reboots(&env), [1, 0]);

    set_gpus(&env, "8");
    assert_eq!(take_over(&elsewhere, &view, Some(&[])).await.state, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn new_conditions_taints_and_failing_agents_keep_the_node_cordoned() {
    let read_only =
        |env: &TestEnv| add_condition(env, json!({"type": "ReadonlyFilesystem", "status": "True"}));
    let tainted = |env: &TestEnv| {
        let taint = json!([{"key": "readiness.k8s.io/storage", "effect": "NoSchedule"}]);
        edit_node(env, NODE, |node| node["spec"]["taints"] = taint);
    };

    let crashing = |env: &TestEnv| {
        let crash = |pod: &mut Value| pod["metadata"]["annotations"]["sim.pitstop.dev/crash"] = json!("true");
        env.sim.store().modify(&PODS, "edge", &agent_name(env), crash).expect("the pod");
    };
    let cases: [(Damage, &str); 3] = [
        (read_only, "worker-1 reports ReadonlyFilesystem=True, which was not reported"),
        (tainted, "worker-1 has the new taint readiness.k8s.io/storage:NoSchedule"),
        (crashing, "edge/gateway-"),
    ];

    for (damage, expected) in cases {
        let env = cluster();
        let view = run_with(&env, &request(Kind::Reboot, &[NODE]), StepKind::Down, damage).await;
        assert!(failures(&view).starts_with(&format!("node-restored: {expected}")), "{}", failures(&view));
        assert!(view.state == RunState::Failed && is_cordoned(&env, NODE), "{expected}");
    }
}

#[tokio::test(start_paused = true)]
async fn harmless_differences_do_not_stop_a_run() {
    let env = cluster();
    add_condition(&env, json!({"type": "KernelDeadlock", "status": "True"}));
    let update = |env: &TestEnv| {
        edit_node(env, NODE, |node| node["status"]["allocatable"]["memory"] = json!("32790000Ki"));
        add_condition(env, json!({"type": "SysctlChanged", "status": "True"}));
        let name = agent_name(env);
        env.sim.store().remove(&DAEMON_SETS, "edge", "gateway");
        env.sim.store().remove(&PODS, "edge", &name);
    };
    let view = run_with(&env, &request(Kind::Reboot, &[NODE]), StepKind::Down, update).await;
    assert!(!failures(&view).contains("node-restored") && !is_cordoned(&env, NODE), "{}", failures(&view));
}

#[tokio::test(start_paused = true)]
async fn check_reports_only_problem_conditions() {
    let env = cluster();
    for kind in ["KernelReady", "SysctlChanged", "example.com/Spot"] {
        add_condition(&env, json!({"type": kind, "status": "True"}));
    }
    assert_eq!(check(&env, "node-conditions").await.verdict, Verdict::Passed);

    add_condition(
        &env,
        json!({"type": "ReadonlyFilesystem", "status": "True", "reason": "FilesystemIsReadOnly"}),
    );
    add_condition(&env, json!({"type": "StorageReady", "status": "False"}));
    assert_eq!(
        check(&env, "node-conditions").await.evidence,
        "worker-1 reports ReadonlyFilesystem=True (FilesystemIsReadOnly), StorageReady=False"
    );
}

#[tokio::test(start_paused = true)]
async fn abort_keeps_degraded_node_cordoned() {
    for request in [request(Kind::Reboot, &[NODE]), request(Kind::Roll, &WORKERS)] {
        let env = cluster();
        set_gpus(&env, "8");
        let view = run_with(&env, &request, StepKind::Down, |env| set_gpus(env, "0")).await;
        let view = take_over(&env.backends, &view, None).await;
        assert_eq!((view.state, is_cordoned(&env, NODE)), (RunState::Aborted, true), "{}", request.kind);
        assert!(view.left.iter().any(|text| text.contains("example.com/gpu (was 8)")), "{:?}", view.left);
    }
}

#[tokio::test(start_paused = true)]
async fn failure_of_another_node_stops_the_roll_but_not_the_return_of_this_one() {
    let env = TestEnv::new(&CLUSTER.replace("workers = 2", "workers = 3"));
    let cut_power = |env: &TestEnv| env.sim.machine("worker-3").expect("a machine").power_off();
    let view = run_with(&env, &request(Kind::Roll, &WORKERS), StepKind::Down, cut_power).await;
    assert_eq!((is_cordoned(&env, NODE), reboots(&env)), (false, [1, 0]));
    assert!(view.state != RunState::Done && failures(&view).contains("worker-3"), "{}", failures(&view));
}

#[tokio::test(start_paused = true)]
async fn roll_continues_if_the_other_node_recovers_in_time() {
    let env = TestEnv::new(&CLUSTER.replace("workers = 2", "workers = 3"));
    let interrupt_power = |env: &TestEnv| {
        let machine = env.sim.machine("worker-3").expect("a machine").clone();
        machine.power_off();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_mins(3)).await;
            machine.power_on();
        });
    };
    let view = run_with(&env, &request(Kind::Roll, &WORKERS), StepKind::Down, interrupt_power).await;
    assert_eq!((view.state, reboots(&env)), (RunState::Done, [1, 1]), "{}", failures(&view));
}
