//! A node is back only on evidence that is newer than the action, also if a command returns before its
//! effect.

use futures::FutureExt as _;
use pitstop::backend::substitute::substitute_on_thread;
use pitstop::domain::{GateId, Kind, Request, RollAction, RollOptions, RunChange, RunState, Verdict};
use pitstop::engine::CommandSpec;
use pitstop::engine::gate::{CheckPurpose, GateInput, evaluate_checks};
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use std::process::{ExitStatus, Output};
use std::time::Duration;
use tokio::time::sleep;

/// What the roll's command does to its node.
#[derive(Clone, Copy)]
enum Behavior {
    Nothing,
    PowersOff,
    /// Queues a shutdown job that takes this many seconds.
    QueuesReboot(u64),
    /// Reboots after this many seconds, with no sign on the host until then.
    RebootsUnseen(u64),
    /// Exits 255, as ssh does if its connection is cut or refused.
    LosesSsh {
        reboots: bool,
    },
}

fn cluster(behavior: Behavior) -> TestEnv {
    let mut env = TestEnv::new("[size]\ncontrol_planes = 3\nworkers = 2\n");
    let command = CommandSpec { argv: vec!["true".into(), "{node}".into()], timeout: Duration::from_mins(1) };
    env.backends.settings.service.commands.insert("service".into(), command);

    let sim = env.sim.clone();
    substitute_on_thread(move |args| {
        let host = sim.host(&args[0]).expect("a host").clone();
        let machine = sim.machine(&args[0]).expect("a machine").clone();
        async move {
            match behavior {
                Behavior::Nothing => {}
                Behavior::LosesSsh { reboots } => {
                    if reboots {
                        machine.reboot();
                    }
                    let status = std::os::unix::process::ExitStatusExt::from_raw(255 << 8);
                    return Output { status, stdout: Vec::new(), stderr: Vec::new() };
                }
                Behavior::PowersOff => machine.power_off(),
                Behavior::QueuesReboot(seconds) => {
                    host.update_faults(|faults| faults.stop_job = seconds);
                    host.run("sudo -n systemctl reboot").await;
                }
                Behavior::RebootsUnseen(seconds) => {
                    tokio::spawn(sleep(Duration::from_secs(seconds)).map(move |()| machine.reboot()));
                }
            }
            Output { status: ExitStatus::default(), stdout: Vec::new(), stderr: Vec::new() }
        }
        .boxed()
    });
    env
}

async fn roll(env: &TestEnv, nodes: &[&str]) -> RunDriver {
    let options = RollOptions { action: RollAction::Command("service".into()), ..RollOptions::default() };
    let nodes = nodes.iter().map(|node| (*node).into()).collect();
    User::new(&env.backends)
        .begin(&Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) })
        .await
}

async fn is_cordoned(env: &TestEnv, node: &str) -> bool {
    env.backends.cluster.fetch_node(&node.into()).await.expect("the node").cordoned
}

#[tokio::test(start_paused = true)]
async fn next_node_waits_for_a_reboot_that_follows_the_command() {
    for behavior in [Behavior::QueuesReboot(200), Behavior::RebootsUnseen(60)] {
        let env = cluster(behavior);
        let mut driver = roll(&env, &["cp-2", "cp-3"]).await;
        for expected in [0, 1] {
            driver.wait_until(|change| matches!(change, RunChange::NodeRunStarted { .. })).await;
            assert_eq!(env.reboots("cp-2"), expected);
        }
        assert_eq!((driver.finish().await.0.state, env.reboots("cp-3")), (RunState::Done, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn machine_that_the_command_powers_off_stays_cordoned() {
    let env = cluster(Behavior::PowersOff);
    let (view, _) = roll(&env, &["worker-1"]).await.finish().await;
    assert_eq!((view.state, is_cordoned(&env, "worker-1").await), (RunState::Failed, true));
}

#[tokio::test(start_paused = true)]
async fn command_that_changes_nothing_completes() {
    let env = cluster(Behavior::Nothing);
    let (view, _) = roll(&env, &["worker-1"]).await.finish().await;
    assert_eq!((view.state, is_cordoned(&env, "worker-1").await), (RunState::Done, false));
}

#[tokio::test(start_paused = true)]
async fn check_and_uncordon_mention_a_pending_reboot() {
    let env = cluster(Behavior::Nothing);
    let mark = |node: &mut serde_json::Value| {
        node["spec"]["unschedulable"] = true.into();
        node["metadata"]["annotations"]["pitstop.dev/reboot-requested"] =
            node["status"]["nodeInfo"]["bootID"].clone();
    };
    env.sim.store().modify(&NODES, "", "worker-1", mark).expect("the node");
    let gates = evaluate_checks(&GateInput::fetch(&env.backends, None, CheckPurpose::Check).await);
    let is_reported =
        gates.iter().any(|gate| gate.name == GateId::Workers && gate.verdict == Verdict::Failed);
    let uncordon = Request::new(Kind::Uncordon, vec!["worker-1".into()]);
    let prepared = User::new(&env.backends).prepare(&uncordon).await.expect("a plan");
    assert_eq!((is_reported, prepared.warnings.len()), (true, 1));
}

fn with_declared_reboot(behavior: Behavior) -> TestEnv {
    let mut env = cluster(behavior);
    env.backends.settings.service.rebooting_commands.insert("service".into());
    env
}

#[tokio::test(start_paused = true)]
async fn declared_reboot_needs_a_new_boot_id() {
    let env = with_declared_reboot(Behavior::Nothing);
    let (view, _) = roll(&env, &["worker-1"]).await.finish().await;
    assert_eq!((view.state, is_cordoned(&env, "worker-1").await), (RunState::Failed, true));
}

#[tokio::test(start_paused = true)]
async fn declared_reboot_is_recorded_on_the_node_and_not_repeated_by_a_resume() {
    let env = with_declared_reboot(Behavior::RebootsUnseen(150));
    let mut driver = roll(&env, &["worker-1", "worker-2"]).await;
    driver.follow_for(Duration::from_mins(1)).await;
    driver.run.cancel.cancel();
    let (view, _) = driver.finish().await;
    assert!(env.backends.cluster.fetch_node(&"worker-1".into()).await.expect("the node").is_reboot_pending);

    let mut unconfigured = env.backends.clone();
    unconfigured.settings.service.rebooting_commands.clear();
    unconfigured.settings.service.commands.clear();
    let record = pitstop::engine::journal::find(&env.backends.settings.state_dir, Some(view.id.as_str()))
        .expect("a journal");
    let (view, warnings) = User::new(&unconfigured).resume(&record).await.expect("a resume").finish().await;
    assert_eq!(
        (view.state, env.reboots("worker-1"), env.reboots("worker-2")),
        (RunState::Done, 1, 1),
        "{warnings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn run_that_stops_after_its_command_neither_repeats_it_nor_uncordons_early() {
    let mut results = Vec::new();
    for aborts in [false, true] {
        let env = cluster(Behavior::RebootsUnseen(90));
        let mut driver = roll(&env, &["worker-1"]).await;
        driver.follow_for(Duration::from_secs(50)).await;
        driver.run.cancel.cancel();
        let (view, _) = driver.finish().await;
        let record = pitstop::engine::journal::find(&env.backends.settings.state_dir, Some(view.id.as_str()))
            .expect("a journal");
        User::new(&env.backends).take_over(&record, aborts).await.expect("a takeover").finish().await;
        sleep(Duration::from_mins(3)).await;
        results.push((env.reboots("worker-1"), is_cordoned(&env, "worker-1").await));
    }
    assert_eq!(results, [(1, false), (1, true)]);
}

#[tokio::test(start_paused = true)]
async fn boot_id_decides_after_a_command_has_lost_its_connection() {
    for (reboots, state) in [(true, RunState::Done), (false, RunState::Failed)] {
        let env = with_declared_reboot(Behavior::LosesSsh { reboots });
        let (view, _) = roll(&env, &["worker-1"]).await.finish().await;
        assert_eq!((view.state, env.reboots("worker-1")), (state, u32::from(reboots)));
    }
}

#[tokio::test(start_paused = true)]
async fn host_that_boots_again_before_it_is_ready_returns_to_service() {
    let env = cluster(Behavior::Nothing);
    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let mut driver = User::new(&env.backends).begin(&request).await;
    let is_up =
        |change: &RunChange| matches!(change, RunChange::Progressed { progress, .. } if progress.is_host_up);
    driver.wait_until(is_up).await;

    let machine = env.sim.machine("worker-1").expect("a machine");
    machine.power_off();
    machine.power_on();

    assert_eq!((driver.finish().await.0.state, is_cordoned(&env, "worker-1").await), (RunState::Done, false));
}
