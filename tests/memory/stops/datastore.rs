//! etcd cannot be backed up, or changes during its defragmentation.

use super::*;
use pitstop::backend::etcd::{Etcd, EtcdOptions};
use pitstop::domain::run::guard::{GuardInput, required_level};
use pitstop::domain::{Failure, GateId, MemberHealth, Policy, Verdict};
use pitstop::engine::PlanInput;
use pitstop::sim::store::resources::{LEASES, NODES};

const FULL: &str = "[etcd]\nsize_kib = 320\nused_kib = 128\nhistory_kib = 192\nquota_kib = 256\n";
const ROOMY: &str = "[etcd]\nsize_kib = 768\nused_kib = 64\nquota_kib = 1024\n";

fn defrag() -> Request {
    Request::new(Kind::Defrag, Vec::new())
}

#[tokio::test(start_paused = true)]
async fn reboot_is_denied_if_the_other_members_cannot_be_observed() {
    let env = TestEnv::new(HA);
    let mut cluster = PlanInput::fetch(&env.backends).await.expect("facts").cluster;
    let reboot = request(Kind::Reboot, "cp-2");
    assert!(required_level(&Policy::default(), &reboot, GuardInput::from_cluster(&cluster)).is_ok());
    let view = cluster.etcd.as_mut().expect("etcd");
    view.members[2].health = MemberHealth::Silent(Failure::new(FailureKind::Unauthorized, "bad certificate"));
    let denial = required_level(&Policy::default(), &reboot, GuardInput::from_cluster(&cluster))
        .expect_err("a denial");
    assert!(denial.kind == FailureKind::Denied && denial.message.contains("cannot be observed"), "{denial}");
}

#[tokio::test(start_paused = true)]
async fn plan_without_certificates_still_reports_an_unhealthy_member() {
    let env = TestEnv::new(HA);
    let mut view = PlanInput::fetch(&env.backends).await.expect("facts").cluster.etcd.expect("a view");
    view.members[0].health = MemberHealth::Unhealthy(vec!["no leader".into()]);
    let env = env.via_pod();
    let mut gates =
        [GateId::EtcdHealthy.gate(Verdict::Unknown, "no certificate", pitstop::backend::clock::now())];
    let deferred =
        pitstop::engine::host_access::preview::defer_checks(&env.backends, Some(&view), &mut gates).await;
    assert_eq!((deferred.len(), &gates[0].verdict), (0, &Verdict::Failed));
}

#[cfg(target_os = "linux")]
#[tokio::test(start_paused = true)]
async fn backup_is_not_kept_only_on_the_node_that_reboots() {
    let env = TestEnv::new(HA);
    let run = begin_until(&env, &request(Kind::Reboot, "cp-2"), StepKind::Backup).await;
    let own = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("a boot ID");
    let report = |node: &mut Value| node["status"]["nodeInfo"]["bootID"] = json!(own.trim());
    run.send(RunCommand::Automatic).await;
    let view = finish_despite(run, async || drop(env.sim.store().modify(&NODES, "", "cp-2", report))).await;
    assert_stop(&view, StepKind::Backup, FailureKind::Denied);
}

#[tokio::test(start_paused = true)]
async fn defragmentation_needs_access_to_etcd() {
    let env = TestEnv::new(ROOMY);
    let cut_off = |_: &mut Plan, backends: &mut Backends| {
        let dialer = pitstop::backend::Dialer::new(|_| {
            Box::pin(async { Err(std::io::ErrorKind::HostUnreachable.into()) })
        });
        backends.etcd = Some(Etcd::new(EtcdOptions::default(), dialer, None));
    };
    assert_stop(
        &begin_altered(&env, &defrag(), cut_off).await.finish().await.0,
        StepKind::Preflight,
        FailureKind::Denied,
    );
}

#[tokio::test(start_paused = true)]
async fn defragmentation_stops_while_the_api_is_not_ready() {
    let env = TestEnv::new(ROOMY);
    let mut run = User::new(&env.backends).begin(&defrag()).await;
    run.wait_for_step(StepKind::Defragment).await;
    let readiness = RequestFilter { path: Some("/readyz".into()), ..RequestFilter::default() };
    env.sim.faults().add(Rule::always(readiness, Effect::Fail(500)));
    assert_stop(&run.finish().await.0, StepKind::Defragment, FailureKind::Denied);
}

#[tokio::test(start_paused = true)]
async fn alarm_is_not_reported_as_ended_without_a_leader() {
    for step in [StepKind::Disarm, StepKind::Unlock] {
        // The API server has its own etcd, so that the run can continue.
        let (mut env, store) = (TestEnv::new("default"), TestEnv::new(FULL));
        env.backends.etcd.clone_from(&store.backends.etcd);
        let mut run = User::new(&env.backends).begin(&defrag()).await;
        run.wait_for_step(StepKind::Disarm).await;
        run.follow_for(Duration::from_secs(3)).await;
        slow_down(&env, "*", "leases");
        if step == StepKind::Unlock {
            run.wait_for_step(step).await;
        }
        store.set_member_stopped("cp-1", true);
        store.set_member_stopped("cp-2", true);
        let (view, _) = run.finish().await;
        assert_eq!(view.state, RunState::Failed, "{}", describe_run(&view));
        assert_eq!(stop_of(&view), (step == StepKind::Disarm).then_some((step, FailureKind::Denied)));
    }
}

#[tokio::test(start_paused = true)]
async fn member_is_not_blocked_if_the_quorum_changes_just_before() {
    for index in 0..3 {
        let env = TestEnv::new(ROOMY);
        inject(&env, "*", "leases", Effect::DelayMs(3000));
        let mut run = User::new(&env.backends).begin(&defrag()).await;
        run.wait_for_step(StepKind::Defragment).await;
        run.follow_for(Duration::from_secs(2 + 3 * index)).await;
        env.set_member_stopped("cp-1", true);
        assert_stop(&run.finish().await.0, StepKind::Defragment, FailureKind::Denied);
    }
}

#[tokio::test(start_paused = true)]
async fn defragmentation_stops_while_a_leader_of_the_control_plane_hangs() {
    let env = TestEnv::new(ROOMY);
    slow_down(&env, "get", "leases");
    let mut run = User::new(&env.backends).begin(&defrag()).await;
    run.wait_for_step(StepKind::Defragment).await;
    env.sim.act(Action::StallLeader { component: "kube-scheduler".into() }).await;
    let expire = |lease: &mut Value| lease["spec"]["renewTime"] = json!("2020-01-01T00:00:00.000000Z");
    env.sim.store().modify(&LEASES, "kube-system", "kube-scheduler", expire).expect("the Lease");
    assert_stop(&run.finish().await.0, StepKind::Defragment, FailureKind::Denied);
}

#[tokio::test(start_paused = true)]
async fn member_that_is_removed_during_its_checks_is_not_defragmented() {
    let env = TestEnv::new(ROOMY);
    slow_down(&env, "get", "leases");
    let mut run = User::new(&env.backends).begin(&defrag()).await;
    run.wait_for_step(StepKind::Defragment).await;
    // The checks take so long that they are repeated.
    let outage = Rule::always(requests("list", "nodes"), Effect::Fail(503));
    env.sim.faults().add(Rule { duration: Some(Duration::from_secs(30)), ..outage });
    let step = run.view().current().expect("a step");
    let node = run.view().steps[step].step.node.clone().expect("a node");
    run.follow_for(Duration::from_secs(20)).await;
    let ensemble = env.sim.ensemble();
    ensemble.remove(ensemble.member_id(node.as_str()).expect("a member")).await.expect("a removal");
    assert_stop(&run.finish().await.0, StepKind::Defragment, FailureKind::NotFound);
}

#[tokio::test(start_paused = true)]
async fn defragmentation_stops_while_the_api_servers_cannot_be_listed() {
    let mut env = TestEnv::new(ROOMY);
    env.backends.settings.timing.poll = Duration::from_secs(20);
    slow_down(&env, "get", "leases");
    let mut run = User::new(&env.backends).begin(&defrag()).await;
    run.wait_for_step(StepKind::Defragment).await;
    inject(&env, "*", "endpoint*", Effect::Fail(400));
    assert_stop(&run.finish().await.0, StepKind::Defragment, FailureKind::Denied);
}
