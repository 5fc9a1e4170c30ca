//! Tests complete control-plane reboots in real time, with real etcd members that stop and start with their
//! simulated machines. Covers the checks before the reboot, the leadership transfer and the checks
//! afterwards.

use crate::outcomes::{describe_step, describe_steps, run_to_completion};
use pitstop::backend::etcd::Etcd;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunState, RunView};
use pitstop::engine::Timing;
use pitstop::sim::machine::Machine;
use pitstop::sim::pace::Pace;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::etcd::{EtcdCluster, healthy_count};
use pitstop_testkit::{User, require};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The state in which a member restarts with its machine.
#[derive(Clone, Copy)]
enum RestartMode {
    DataIntact,
    /// With an empty data directory, as a new member of the same name.
    DataLost,
}

fn default_env(members: &EtcdCluster) -> TestEnv {
    env_with_real_etcd(members, "[size]\ncontrol_planes = 3\nworkers = 2\n").0
}

/// Returns a simulated cluster backed by real etcd members, and a client for the simulated members that they
/// replace.
pub fn env_with_real_etcd(members: &EtcdCluster, scenario: &str) -> (TestEnv, Etcd) {
    let mut env = TestEnv::with_pace(scenario, None, Pace::new(20.0));
    let simulated = env.backends.etcd.replace(members.etcd()).expect("a way to etcd");
    env.backends.settings.timing = Timing {
        settle_control_plane: Duration::from_millis(100),
        verify_interval: Duration::from_millis(300),
        etcd_sample_interval: Duration::from_millis(200),
        poll: Duration::from_millis(50),
        ..Timing::default()
    };
    (env, simulated)
}

async fn run_reboot(env: &TestEnv, node: &str) -> RunView {
    let request = Request::new(Kind::Reboot, vec![node.into()]);
    let run = User::new(&env.backends).begin_despite_refusals(&request).await.run;
    run_to_completion(run).await
}

/// Returns the verdict and evidence of a step's check.
pub fn gate_evidence(view: &RunView, kind: StepKind, gate: &str) -> String {
    let step = view.steps.iter().find(|step| step.step.kind == kind).expect("a step");
    let found = step.gates.iter().find(|found| found.name == gate).expect("a gate");
    format!("{:?}: {}", found.verdict, found.evidence)
}

/// Stops and starts a machine's etcd member as the machine powers off and on.
async fn follow_power_state(members: Arc<Mutex<EtcdCluster>>, machine: Machine, mode: RestartMode) {
    let mut power = machine.power();
    let mut was_on = true;
    while power.changed().await.is_ok() {
        let is_on = power.borrow_and_update().on;
        match (std::mem::replace(&mut was_on, is_on), is_on) {
            (true, false) => stop_member(&mut members.lock().expect("lock"), machine.name(), mode),
            (false, true) => {
                let mut members = members.lock().expect("lock");
                let index = members.index_of(machine.name());
                let initial = members.initial_cluster();
                members.launch(index, &initial, "existing");
            }
            _ => {}
        }
    }
}

fn stop_member(members: &mut EtcdCluster, name: &str, mode: RestartMode) {
    let index = members.index_of(name);
    members.stop(index);
    if let RestartMode::DataLost = mode {
        let other = usize::from(index == 0);
        let listed = members.etcdctl(other, &["member", "list"]);
        let line = listed.lines().find(|line| line.contains(&format!(" {name},"))).expect("the member");
        let id = line.split(',').next().expect("its id");
        members.etcdctl(other, &["member", "remove", id]);

        let peer = format!("--peer-urls=https://127.0.0.1:{}", members.all[index].peer);
        // etcd rejects a new member until the others have been connected for 5 seconds.
        let add = || members.etcdctl_command(other).args(["member", "add", name, &peer]).output();
        let is_added = (0..40).any(|_| {
            std::thread::sleep(Duration::from_millis(500));
            add().is_ok_and(|output| output.status.success())
        });
        assert!(is_added, "{:?}", add());
        std::fs::remove_dir_all(members.path(&format!("{name}.data"))).expect("its data");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rebooted_leader_rejoins_with_same_member_id() {
    require!("etcd", "etcdctl");
    let members = EtcdCluster::start(3).await;
    for key in 0..50 {
        members.etcdctl(0, &["put", &format!("/registry/pods/{key}"), &"x".repeat(500)]);
    }
    let env = default_env(&members);
    let etcd = members.etcd();
    let before = etcd.fetch_status().await.expect("view").leader().expect("a leader").clone();
    let machine = env.sim.machine(&before.name).expect("a machine").clone();
    let members = Arc::new(Mutex::new(members));
    let power_task =
        tokio::spawn(follow_power_state(Arc::clone(&members), machine.clone(), RestartMode::DataIntact));

    let view = run_reboot(&env, &before.name).await;
    assert_eq!(view.state, RunState::Done, "{}", describe_steps(&view));
    let moved = describe_step(&view, StepKind::MoveLeader);
    assert!(moved.ends_with("is now the leader") && !moved.contains(&before.name), "{moved}");

    let detail = gate_evidence(&view, StepKind::Preflight, "etcd-healthy");
    assert!(detail.starts_with(&format!("Passed: leader {}, term", before.name)), "{detail}");
    assert!(gate_evidence(&view, StepKind::Recheck, "etcd-read").starts_with("Passed: responded in"));
    let detail = gate_evidence(&view, StepKind::Verify, "etcd-member");
    assert!(detail.starts_with(&format!("Passed: {:x}, applied", before.id)), "{detail}");

    let detail = gate_evidence(&view, StepKind::Verify, "etcd-hash");
    assert_eq!(detail, "Passed: 3 members agree at revision 51");
    assert_eq!(machine.reboots(), 1);

    let after = etcd.fetch_status().await.expect("view");
    assert_eq!(
        (healthy_count(&after), after.member_on(&before.name.as_str().into()).map(|row| row.id)),
        (3, Some(before.id))
    );
    power_task.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn run_fails_if_member_rejoins_with_new_id() {
    require!("etcd", "etcdctl");
    let members = EtcdCluster::start(3).await;
    let env = default_env(&members);
    let machine = env.sim.machine("cp-2").expect("a machine").clone();
    let power_task = tokio::spawn(follow_power_state(
        Arc::new(Mutex::new(members)),
        machine.clone(),
        RestartMode::DataLost,
    ));

    let view = run_reboot(&env, "cp-2").await;
    let outcome = describe_step(&view, StepKind::Verify);
    assert_eq!(view.state, RunState::Failed, "{outcome}");
    assert!(outcome.contains("its data directory was lost or replaced; do not continue"), "{outcome}");
    assert!(view.left.iter().any(|leftover| leftover.contains("cp-2 is cordoned")), "{:?}", view.left);
    power_task.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_node_of_stopped_member_may_reboot() {
    require!("etcd", "etcdctl");
    let mut members = EtcdCluster::start(3).await;
    let etcd = members.etcd();
    members.stop(2);
    members.wait_until(&etcd, |view| healthy_count(view) == 2 && view.leader().is_some()).await;
    let env = default_env(&members);
    let view = run_reboot(&env, "cp-2").await;
    let outcome = describe_step(&view, StepKind::Preflight);
    assert!(outcome.contains("2 of 3 voters are healthy; 1 without cp-2, quorum is 2"), "{outcome}");
    assert_eq!(view.state, RunState::Failed);
    assert!(view.left.is_empty(), "{:?}", view.left);

    // The member starts again when its machine reboots.
    let machine = env.sim.machine("cp-3").expect("a machine").clone();
    let restart_task = tokio::spawn(async move {
        let mut power = machine.power();
        let _ = power.wait_for(|power| !power.on).await;
        let _ = power.wait_for(|power| power.on).await;
        let initial = members.initial_cluster();
        members.launch(2, &initial, "existing");
        members
    });
    let view = run_reboot(&env, "cp-3").await;
    let detail = gate_evidence(&view, StepKind::Preflight, "etcd-healthy");
    assert!(detail.contains("under maintenance: cp-3 is unreachable"), "{detail}");
    assert_eq!(view.state, RunState::Done, "{}", describe_steps(&view));
    drop(restart_task.await.expect("the members"));
}
