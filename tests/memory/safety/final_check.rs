//! A disruptive request needs evidence from after its confirmation, and counts as sent only if it may have
//! left.

use pitstop::backend::dial::Dialer;
use pitstop::backend::etcd::{Etcd, EtcdOptions};
use pitstop::domain::RollOptions;
use pitstop::domain::{Confirmation, Kind, Request, RunCommand, RunState, StepKind};
use pitstop::engine::{CommandSpec, journal};
use pitstop::sim::api::faults::{Connection, Effect, RequestFilter, Rule};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{NODES, PODS};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

const MINUTE: Duration = Duration::from_mins(1);

fn cluster(control_planes: u32) -> TestEnv {
    TestEnv::new(&format!("[size]\ncontrol_planes = {control_planes}\nworkers = 1\n"))
}

fn reboot() -> Request {
    Request::new(Kind::Reboot, vec!["cp-2".into()])
}

/// Reboots cp-2 step by step up to the prompt for `step`, and returns the command that confirms it.
async fn at_prompt(env: &TestEnv, step: StepKind) -> (RunDriver, RunCommand) {
    let user = User::new(&env.backends).confirming(Confirmation::Typed("cp-2".into())).automatic(false);
    let mut driver = user.begin(&reboot()).await;
    let index = driver.confirm_until(step).await;
    (driver, RunCommand::Confirm(index))
}

#[tokio::test(start_paused = true)]
async fn member_that_fails_at_the_prompt_stops_the_reboot_however_soon_it_is_confirmed() {
    for control_planes in pitstop_testkit::sweep(2, [3, 5]) {
        let env = cluster(control_planes);
        let (driver, confirm) = at_prompt(&env, StepKind::Reboot).await;
        env.set_member_stopped("cp-3", true);
        driver.send(confirm).await;
        let (view, _) = driver.finish().await;
        assert_eq!((view.state, env.reboots("cp-2")), (RunState::Failed, 0));
    }
}

/// Binds a pod to cp-2 without the scheduler, which would respect the cordon.
fn add_pod(env: &TestEnv, adjust: impl FnOnce(&mut Value)) {
    let mut pod = json!({
        "metadata": {"name": "late", "namespace": "default"},
        "spec": {"nodeName": "cp-2", "containers": [{"name": "main", "image": "i"}]},
        "status": {"phase": "Pending"},
    });
    adjust(&mut pod);
    env.sim.store().create(&PODS, pod).expect("a pod");
}

#[tokio::test(start_paused = true)]
async fn each_change_of_the_node_at_the_prompt_stops_the_reboot() {
    type Change = fn(&TestEnv);
    let uncordon: Change = |env| {
        let uncordon = |node: &mut Value| node["spec"]["unschedulable"] = json!(false);
        env.sim.store().modify(&NODES, "", "cp-2", uncordon).expect("the node");
    };
    let register_again: Change = |env| {
        let mut node = Value::clone(&env.sim.store().remove(&NODES, "", "cp-2").expect("the node"));
        node["metadata"] = json!({"name": "cp-2", "labels": node["metadata"]["labels"]});
        env.sim.store().create(&NODES, node).expect("a node");
    };
    let add_finished_pod: Change = |env| {
        add_pod(env, |_| {});
        let finish = |pod: &mut Value| pod["status"]["phase"] = json!("Succeeded");
        env.sim.store().modify(&PODS, "default", "late", finish).expect("the pod");
    };

    let cases: [(&str, Change, u32); 5] = [
        ("uncordoned", uncordon, 0),
        ("registered again, with its cordon", register_again, 0),
        ("a pod that has not started", |env| add_pod(env, |_| {}), 0),
        ("a pod that has finished", add_finished_pod, 1),
        ("a pod on another node", |env| add_pod(env, |pod| pod["spec"]["nodeName"] = json!("worker-1")), 1),
    ];
    for (name, change, reboots) in cases {
        let env = cluster(3);
        let (mut driver, confirm) = at_prompt(&env, StepKind::Reboot).await;
        change(&env);
        driver.send(confirm).await;
        driver.follow_for(MINUTE).await;
        assert_eq!(env.reboots("cp-2"), reboots, "{name}");
        driver.finish().await;
    }
}

#[tokio::test(start_paused = true)]
async fn pod_that_is_still_terminating_at_the_prompt_stops_the_reboot() {
    for (since_deletion, reboots) in [(Duration::ZERO, 0), (Duration::from_secs(6), 1)] {
        let env = cluster(3);
        let (mut driver, confirm) = at_prompt(&env, StepKind::Reboot).await;
        add_pod(&env, |_| {});
        sleep(Duration::from_secs(4)).await;
        env.sim.store().delete(&PODS, "default", "late", &DeleteOptions::default()).expect("the pod");
        sleep(since_deletion).await;

        driver.send(confirm).await;
        driver.follow_for(MINUTE).await;
        assert_eq!(env.reboots("cp-2"), reboots, "{since_deletion:?} after the deletion");
        driver.finish().await;
    }
}

#[tokio::test(start_paused = true)]
async fn held_request_needs_another_confirmation() {
    for is_api_down in [false, true] {
        let env = cluster(3);
        let (mut driver, confirm) = at_prompt(&env, StepKind::Reboot).await;
        sleep(MINUTE).await;
        if is_api_down {
            env.sim.faults().set_connection_for(Connection::Down, MINUTE / 3);
        } else {
            env.set_member_stopped("cp-3", true);
        }

        driver.send(confirm).await;
        driver.follow_for(MINUTE / 3).await;
        env.set_member_stopped("cp-3", false);
        driver.follow_for(MINUTE * 3).await;
        assert_eq!((driver.view().state, env.reboots("cp-2")), (RunState::Failed, 0));

        driver.send(RunCommand::Retry).await;
        driver.follow_for(MINUTE).await;
        assert_eq!(env.reboots("cp-2"), 1, "{:?}", driver.outcome(StepKind::Reboot));
    }
}

#[tokio::test(start_paused = true)]
async fn member_that_was_seen_failing_must_stay_healthy() {
    let env = cluster(3);
    let mut driver = User::new(&env.backends).begin(&reboot()).await;
    driver.wait_for_step(StepKind::Drain).await;
    for (is_stopped, seconds) in [(true, 20), (false, 12), (true, 10), (false, 25)] {
        env.set_member_stopped("cp-3", is_stopped);
        driver.follow_for(Duration::from_secs(seconds)).await;
        assert!(driver.view().steps.iter().all(|step| !step.request_sent));
    }
    assert_eq!((driver.finish().await.0.state, env.reboots("cp-2")), (RunState::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn patch_command_needs_the_final_check() {
    let mut env = cluster(3);
    env.backends.settings.service.patch = Some(CommandSpec { argv: vec!["true".into()], timeout: MINUTE });
    let (driver, confirm) = at_prompt(&env, StepKind::Patch).await;
    env.set_member_stopped("cp-3", true);
    driver.send(confirm).await;
    let (view, _) = driver.finish().await;
    assert_eq!((view.state, view.patch), (RunState::Failed, None));
}

async fn assert_abort_returns_the_node(env: &TestEnv) {
    env.sim.faults().clear();
    sleep(MINUTE).await;
    let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
    let (view, _) = User::new(&env.backends).abort(&record).await.expect("an abort").finish().await;
    let node = env.backends.cluster.fetch_node(&"cp-2".into()).await.expect("the node");
    assert_eq!(
        (node.cordoned, node.is_reboot_pending, env.reboots("cp-2")),
        (false, false, 0),
        "{:?}",
        view.left
    );
}

fn requests(verb: &str, resource: &str) -> RequestFilter {
    RequestFilter { verbs: vec![verb.into()], resource: Some(resource.into()), ..RequestFilter::default() }
}

#[tokio::test(start_paused = true)]
async fn reboot_that_could_not_be_recorded_was_not_requested() {
    let env = cluster(3);
    let (driver, confirm) = at_prompt(&env, StepKind::Reboot).await;
    env.sim.faults().forbid(requests("patch", "nodes"));
    driver.send(confirm).await;
    driver.finish().await;
    assert_abort_returns_the_node(&env).await;
}

#[tokio::test(start_paused = true)]
async fn stop_during_the_repeated_check_leaves_no_pending_reboot() {
    for is_member_down in [true, false] {
        let env = cluster(3);
        let (mut driver, _) = at_prompt(&env, StepKind::Reboot).await;
        sleep(Duration::from_secs(12)).await;
        env.sim.faults().add(Rule::always(requests("patch", "nodes"), Effect::DelayMs(4000)));
        driver.send(RunCommand::Automatic).await;
        driver.follow_for(Duration::from_secs(1)).await;
        env.sim.faults().clear();

        if is_member_down {
            env.set_member_stopped("cp-3", true);
        } else {
            env.sim.faults().add(Rule::always(requests("list", "pods"), Effect::Fail(503)));
        }

        driver.follow_for(MINUTE / 3).await;
        driver.run.cancel.cancel();
        driver.finish().await;
        assert_abort_returns_the_node(&env).await;
    }
}

#[tokio::test(start_paused = true)]
async fn peer_without_an_etcd_member_must_show_that_it_is_still_up() {
    let node = |number| {
        format!(
            "[[node]]\nname = 'cp-{number}'\nlabels = {{ 'microk8s.io/cluster' = 'true' }}\n\
         without = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler']\n"
        )
    };

    for (fails, reboots) in [(false, 1), (true, 0)] {
        let mut env = TestEnv::new(&format!(
            "[size]\ncontrol_planes = 3\nworkers = 1\n{}",
            [1, 2, 3].map(node).concat()
        ));
        let unreachable =
            Dialer::new(|_| Box::pin(async { Err(std::io::ErrorKind::ConnectionRefused.into()) }));
        env.backends.etcd = Some(Etcd::new(EtcdOptions::default(), unreachable, env.backends.hosts.clone()));

        // In memory, the API servers cannot be probed one by one.
        let request = Request { accept: [("api".to_owned(), "known".to_owned())].into(), ..reboot() };
        let mut driver = User::new(&env.backends).automatic(false).begin(&request).await;
        let confirm = RunCommand::Confirm(driver.confirm_until(StepKind::Reboot).await);
        if fails {
            env.sim.machine("cp-3").expect("a machine").power_off();
        }
        driver.send(confirm).await;
        driver.finish().await;
        assert_eq!(env.reboots("cp-2"), reboots);
    }
}

#[tokio::test(start_paused = true)]
async fn percentage_of_unavailable_workers_refers_to_those_of_the_roll() {
    let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 4\n");
    let options = RollOptions { max_unavailable: "50%".parse().expect("a limit"), ..RollOptions::default() };
    let request = Request {
        roll: Some(Box::new(options)),
        ..Request::new(Kind::Roll, vec!["worker-1".into(), "worker-2".into()])
    };
    let mut backends = env.backends.clone();
    backends.settings.service.patch =
        Some(CommandSpec { argv: vec!["sleep".into(), "100".into()], timeout: MINUTE * 5 });
    let mut driver = User::new(&backends).begin(&request).await;
    driver.follow_for(MINUTE / 2).await;
    env.sim.machine("worker-4").expect("a machine").power_off();
    assert_eq!((driver.finish().await.0.state, env.reboots("worker-1")), (RunState::Failed, 0));
}
