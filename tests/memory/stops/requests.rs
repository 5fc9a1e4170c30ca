//! The last comparisons, which the clients make just before they send a request.

use super::*;
use pitstop::backend::Clearance;
use pitstop::domain::Change;
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::permits::permit;

#[tokio::test(start_paused = true)]
async fn node_that_was_replaced_gets_no_marks() {
    let env = TestEnv::new("minimal");
    let (cluster, permit) = (&env.backends.cluster, permit(Kind::Reboot, &[NODE]));
    let row = cluster.fetch_node_object(&NODE.into()).await.expect("the node");
    let other = cluster.set_autoscaler_guard(&row, &Change::Guard("worker-2".into()), &permit).await;
    assert_eq!(other.err().map(|it| it.kind), Some(FailureKind::Unexpected));

    recreate(&env, &NODES, "", NODE);
    let guard = cluster.set_autoscaler_guard(&row, &Change::Guard(NODE.into()), &permit).await;
    let label = cluster.set_load_balancer_label(&row, true, &permit).await;
    assert_eq!(
        [guard.err(), label.err()].map(|error| error.map(|it| it.kind)),
        [Some(FailureKind::Identity); 2]
    );
    assert_eq!(count_writes(&env, "patch", "/nodes/"), 0);
}

#[tokio::test(start_paused = true)]
async fn host_with_another_boot_id_is_not_rebooted() {
    let env = TestEnv::new("minimal");
    let mut row = env.backends.cluster.fetch_node_object(&NODE.into()).await.expect("the node");
    row.boot_id = "another".into();
    let cleared = std::future::ready(Ok(Clearance::issue(NODE.into())));
    let hosts = env.backends.hosts.as_ref().expect("hosts");
    let refusal = hosts.reboot(&row, &permit(Kind::Reboot, &[NODE]), cleared).await.err();
    assert_eq!((refusal.map(|it| it.kind), env.reboots(NODE)), (Some(FailureKind::Identity), 0));
}

#[tokio::test(start_paused = true)]
async fn node_that_reports_another_boot_than_its_host_is_not_rebooted() {
    let env = TestEnv::new("minimal");
    let run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Reboot).await;
    let other = env.sim.machine("worker-2").expect("a machine").boot_id();
    let report = |node: &mut Value| node["status"]["nodeInfo"]["bootID"] = json!(other);
    env.sim.store().modify(&NODES, "", NODE, report).expect("the node");
    assert_stop(&proceed(run).await, StepKind::Reboot, FailureKind::Identity);
    assert_eq!(env.reboots(NODE), 0);
}

#[tokio::test(start_paused = true)]
async fn stop_while_a_reboot_is_being_recorded_sends_nothing() {
    let env = TestEnv::new("minimal");
    let mut run = begin_until(&env, &request(Kind::Reboot, NODE), StepKind::Reboot).await;
    slow_down(&env, "patch", "nodes");
    run.send(RunCommand::Automatic).await;
    run.follow_for(during_request(0)).await;
    run.run.cancel.cancel();
    let (view, _) = run.finish().await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!((view.steps.iter().any(|step| step.request_sent), env.reboots(NODE)), (false, 0));
}

#[tokio::test(start_paused = true)]
async fn snapshot_needs_etcd() {
    let mut env = TestEnv::new("minimal");
    env.backends.etcd = None;
    let run =
        User::new(&env.backends).begin_despite_refusals(&Request::new(Kind::Snapshot, Vec::new())).await;
    assert!(matches!(stop_of(&run.finish().await.0), Some((StepKind::Backup, _))));
}

#[tokio::test(start_paused = true)]
async fn roll_warns_if_the_cluster_is_worse_at_its_end() {
    let mut env = TestEnv::new("size = { control_planes = 1, workers = 3 }\n");
    env.backends.settings.timing.verify_timeout = Duration::from_secs(40);
    let roll = Some(Box::new(RollOptions { canary: false, ..RollOptions::default() }));
    slow_down(&env, "list", "*");
    let mut run = User::new(&env.backends).begin(&Request { roll, ..request(Kind::Roll, NODE) }).await;
    run.wait_for_step(StepKind::Components).await;
    env.sim.act(Action::Scale { namespace: "kube-system".into(), name: "coredns".into(), replicas: 0 }).await;
    run.abandon();
    run.wait_for_end().await;
    let outcome = run.outcome(StepKind::Components);
    assert!(matches!(outcome, Outcome::Warned(_)), "{outcome:?}");
}
