//! The record of a requested reboot: when it stops other runs, and what removes it.

use super::network::Network;
use super::{bobs_backends, find_record, start_run, take_over};
use pitstop::domain::cluster::node::annotation::REBOOT_REQUESTED;
use pitstop::domain::{GateId, Kind, Request, RunState, RunView, StepKind};
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::Value;
use std::time::Duration;

async fn run_as_bob(env: &TestEnv, kind: Kind, node: &str) -> RunView {
    start_run(&bobs_backends(env), &Request::new(kind, vec![node.into()])).await.finish().await.0
}

fn record(env: &TestEnv, node: &str) -> Value {
    env.sim.store().get(&NODES, "", node).expect("a node")["metadata"]["annotations"][REBOOT_REQUESTED]
        .clone()
}

/// Returns a cluster in which cp-1 has accepted a reboot that takes effect in 10m, and whose run was aborted.
async fn aborted_during_slow_shutdown() -> TestEnv {
    let env = TestEnv::new("[size]\nworkers = 1\n[[node]]\nname = 'cp-1'\nhost = { stop_job = 600 }\n");
    let mut run = start_run(&env.backends, &Request::new(Kind::Reboot, vec!["cp-1".into()])).await;
    run.wait_for_step(StepKind::Down).await;
    run.run.cancel.cancel();
    let stopped = find_record(&env.backends, run.finish().await.0.id.as_str()).await.expect("a journal");
    let (view, _) = take_over(&env.backends, &stopped, true).await.expect("an abort").finish().await;
    assert_eq!(view.state, RunState::Aborted);
    assert_eq!(record(&env, "cp-1"), env.sim.machine("cp-1").expect("a machine").boot_id());
    env
}

#[tokio::test(start_paused = true)]
async fn blocks_other_control_planes_until_the_boot_id_changes() {
    let env = Box::pin(aborted_during_slow_shutdown()).await;
    assert_eq!(run_as_bob(&env, Kind::Uncordon, "cp-1").await.state, RunState::Done);
    let refused = run_as_bob(&env, Kind::Reboot, "cp-2").await;
    let (_, failed) = refused.failed_checks().expect("a failed check");
    assert_eq!(failed.iter().map(|gate| &gate.name).collect::<Vec<_>>(), [&GateId::ControlPlanes]);
    assert_eq!(env.sim.machine("cp-2").expect("a machine").reboots(), 0);

    tokio::time::sleep(Duration::from_mins(13)).await;
    assert_eq!(run_as_bob(&env, Kind::Reboot, "cp-2").await.state, RunState::Done);
    assert_eq!(record(&env, "cp-2"), Value::Null);
}

#[tokio::test(start_paused = true)]
async fn a_user_can_clear_it() {
    let env = Box::pin(aborted_during_slow_shutdown()).await;
    let clear = |node: &mut Value| {
        node["metadata"]["annotations"].as_object_mut().unwrap().remove(REBOOT_REQUESTED);
    };
    env.sim.store().modify(&NODES, "", "cp-1", clear).expect("the node");
    assert_eq!(run_as_bob(&env, Kind::Reboot, "worker-1").await.state, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_request_leaves_none() {
    let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 2\n");
    let mut network = Network::default();
    let mut backends = env.backends.clone();
    network.latency = Some(Duration::from_millis(1));
    backends.cluster = network.cluster(&env.sim);

    let run = start_run(&backends, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    // The inhibitor appears after the last check of the host.
    let host = env.sim.host("worker-1").expect("a host");
    let mut changes = env.sim.store().subscribe(Some(env.sim.store().revision())).expect("a subscription");
    tokio::spawn(async move {
        while changes
            .next()
            .await
            .is_some_and(|it| it.object["metadata"]["annotations"][REBOOT_REQUESTED].is_null())
        {}
        host.update_faults(|faults| faults.reboot_inhibited = true);
    });
    assert_eq!(run.finish().await.0.state, RunState::Failed);
    assert_eq!(
        (record(&env, "worker-1"), env.sim.machine("worker-1").expect("a machine").reboots()),
        (Value::Null, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn blocks_the_defragmentation_of_another_member() {
    let env = Box::pin(aborted_during_slow_shutdown()).await;
    let refused = run_as_bob(&env, Kind::Defrag, "cp-2").await;
    let (_, failed) = refused.failed_checks().expect("a failed check");
    assert_eq!(failed.iter().map(|gate| &gate.name).collect::<Vec<_>>(), [&GateId::EtcdQuorum]);
}

#[tokio::test(start_paused = true)]
async fn blocks_a_power_cut_that_was_confirmed_earlier() {
    use pitstop::backend::power::{Bmc, IpmiOptions, PasswordSource, Protocol};

    use pitstop::domain::{FailureKind, Outcome, RunChange};

    let env = Box::pin(aborted_during_slow_shutdown()).await;
    let mut backends = bobs_backends(&env);
    // Any attempt to use this BMC fails with a local error.
    let protocol = Protocol::Ipmi(IpmiOptions {
        program: env.dir.path().join("ipmitool"),
        interface: "lanplus".into(),
        legacy_boot: false,
    });
    let password = PasswordSource::File(env.dir.path().join("password"));
    let bmc = Bmc { host: "127.0.0.1".into(), port: None, user: "ops".into(), password, protocol };
    backends.settings.service.bmc.insert("cp-2".into(), bmc);

    for kind in [Kind::PowerOff, Kind::PowerCycle] {
        let request = Request::new(kind, vec!["cp-2".into()]);
        let mut events = User::new(&backends).begin_despite_refusals(&request).await.run.events;
        let mut failures = Vec::new();
        while let Some(event) = events.recv().await {
            if let RunChange::StepEnded { outcome: Outcome::Failed(failure), .. } = event.change {
                failures.push(failure.kind);
            }
        }
        assert_eq!(failures, [FailureKind::Denied], "{kind}");
    }
}
