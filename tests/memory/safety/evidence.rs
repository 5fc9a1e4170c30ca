//! Claims about nodes and pods need current evidence: no "stuck" without a connection, no "Ready" from an
//! earlier boot.

use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunChange, RunState, RunView};
use pitstop::sim::api::faults::Connection;
use pitstop::sim::store::resources::{NODES, PODS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const CLUSTER: &str = "[size]\ncontrol_planes = 1\nworkers = 2\n";
const SLOW_TO_STOP: &str = "[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"x\"\nreplicas = 4\ngrace = 5\nstop = \"4s\"\n";

/// Runs `kind` on worker-1 until it ends or needs a decision, and passes each event to `on_event`.
async fn run(stage: &TestEnv, kind: Kind, mut on_event: impl FnMut(&RunChange, &RunView)) -> RunView {
    let request = Request::new(kind, vec!["worker-1".into()]);
    let mut events = User::new(&stage.backends).begin(&request).await.run.events;
    let mut view = RunView::from_first_event(&events.recv().await.expect("a plan")).expect("a plan");
    while let Some(event) =
        tokio::time::timeout(Duration::from_hours(1), events.recv()).await.expect("no hang")
    {
        view.apply(&event);
        on_event(&event.change, &view);
    }
    view
}

fn starts(kind: StepKind, change: &RunChange, view: &RunView) -> bool {
    matches!(change, RunChange::StepStarted { step, .. } if view.steps[*step].step.kind == kind)
}

fn messages(change: &RunChange) -> Vec<String> {
    match change {
        RunChange::Noted { text, .. } => vec![text.clone()],
        RunChange::Progressed { progress, .. } => {
            progress.items.iter().chain([&progress.text]).cloned().collect()
        }
        _ => Vec::new(),
    }
}

#[tokio::test(start_paused = true)]
async fn pods_are_unknown_rather_than_stuck_while_the_connection_is_down() {
    for outage in [Connection::Hanging, Connection::Down] {
        let stage = TestEnv::new(&format!("{CLUSTER}{SLOW_TO_STOP}"));
        let mut log = Vec::new();
        let mut is_cut = false;
        let view = run(&stage, Kind::Drain, |change, _| {
            log.extend(messages(change));
            if !is_cut && log.iter().any(|line| line.contains("grace period ends in")) {
                is_cut = true;
                stage.sim.faults().set_connection_for(outage, Duration::from_secs(90));
            }
        })
        .await;

        assert_eq!(view.state, RunState::Done, "{outage:?}");
        assert_eq!(log.iter().find(|line| line.contains("stuck")), None, "{outage:?}");
        assert!(log.iter().any(|line| line.contains("unknown since")), "{outage:?}: {log:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn pods_are_not_stuck_because_the_local_clock_is_ahead() {
    // Virtual time advances the local clock, while a new simulator starts from the system time.
    pitstop::backend::clock::now();
    tokio::time::sleep(Duration::from_mins(10)).await;
    let stage = TestEnv::new(&format!("{CLUSTER}{SLOW_TO_STOP}"));
    let mut log = Vec::new();
    let view = run(&stage, Kind::Drain, |change, _| log.extend(messages(change))).await;
    assert_eq!(view.state, RunState::Done);
    assert_eq!(log.iter().find(|line| line.contains("stuck")), None);
    assert!(log.iter().any(|line| line.contains("grace period ends in")), "{log:#?}");
}

#[tokio::test(start_paused = true)]
async fn pod_that_the_server_still_lists_is_reported_as_stuck() {
    let stage = TestEnv::new(&format!("{CLUSTER}{SLOW_TO_STOP}finalizer = \"example.net/flush\"\n"));
    let mut log = Vec::new();
    run(&stage, Kind::Drain, |change, _| log.extend(messages(change))).await;
    assert!(log.iter().any(|line| line.contains("is stuck: blocked by finalizer example.net/flush")));
    assert_eq!(log.iter().find(|line| line.contains("unknown since")), None);
}

#[tokio::test(start_paused = true)]
async fn node_stays_cordoned_for_30s_after_it_reports_the_new_boot() {
    let stage = TestEnv::new(&format!("{CLUSTER}[timings]\nnode_grace = \"10m\"\n"));
    let transition = || {
        stage.sim.store().get(&NODES, "", "worker-1").map(|node| {
            let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
            conditions.find(|one| one["type"] == "Ready").map(|one| one["lastTransitionTime"].clone())
        })
    };
    let before = transition();

    let mut back = Instant::now();
    let mut waited = Duration::ZERO;
    let view = run(&stage, Kind::Reboot, |change, view| {
        if starts(StepKind::Verify, change, view) {
            back = Instant::now();
        } else if starts(StepKind::Uncordon, change, view) {
            waited = back.elapsed();
        }
    })
    .await;
    assert_eq!((view.state, transition()), (RunState::Done, before), "the node was never NotReady");
    assert!((30..45).contains(&waited.as_secs()), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn pod_status_from_before_the_reboot_does_not_count_as_ready() {
    let stage = TestEnv::new(CLUSTER);
    let store = stage.sim.store();
    let pods = store.list(&PODS, Some("kube-system"));
    let is_proxy =
        |pod: &Value| pod["metadata"]["name"].as_str().is_some_and(|name| name.starts_with("kube-proxy"));
    let old = pods.iter().find(|pod| is_proxy(pod) && pod["spec"]["nodeName"] == "worker-1").expect("a pod");
    let name = old["metadata"]["name"].as_str().expect("a name");
    let view = run(&stage, Kind::Reboot, |change, view| {
        if matches!(change, RunChange::GateRead { step, .. } if view.steps[*step].step.kind == StepKind::Verify) {
            let restore = |pod: &mut Value| pod["status"] = json!(old["status"]);
            store.modify(&PODS, "kube-system", name, restore).expect("the pod");
        }
    })
    .await;
    assert_eq!(view.state, RunState::Failed);

    let gates = view.steps.iter().flat_map(|step| &step.gates);
    let failed: Vec<&str> =
        gates.filter(|gate| !gate.verdict.allows_progress()).map(|gate| gate.evidence.as_str()).collect();
    assert_eq!(failed, [format!("kube-system/{name} has not been reported as started since the reboot")]);
}

#[tokio::test(start_paused = true)]
async fn daemon_set_pod_status_from_before_the_reboot_keeps_the_node_cordoned() {
    let stage = TestEnv::new(&format!(
        "{CLUSTER}[[workload]]\nkind = 'DaemonSet'\nnamespace = 'edge'\nname = 'agent'\n"
    ));
    let store = stage.sim.store();
    let pods = store.list(&PODS, Some("edge"));
    let old = pods.iter().find(|pod| pod["spec"]["nodeName"] == "worker-1").expect("a pod");
    let name = old["metadata"]["name"].as_str().expect("a name");
    let view = run(&stage, Kind::Reboot, |change, view| {
        if matches!(change, RunChange::GateRead { step, .. } if view.steps[*step].step.kind == StepKind::Verify) {
            let restore = |pod: &mut Value| pod["status"] = json!(old["status"]);
            store.modify(&PODS, "edge", name, restore).expect("the pod");
        }
    })
    .await;
    assert_eq!(view.state, RunState::Failed);

    let mut gates = view.steps.iter().flat_map(|step| &step.gates);
    assert!(gates.any(|gate| gate.evidence.contains("has not been reported as started since the reboot")));
    assert_eq!(store.get(&NODES, "", "worker-1").expect("the node")["spec"]["unschedulable"], true);
}
