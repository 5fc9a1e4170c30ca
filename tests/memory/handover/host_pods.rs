//! Runs that reach their hosts through pods: what they create, that they reboot once, and that no pod is
//! left.

use super::spec::{follow, roll};
use super::{RunDriver, assert_final_state, bobs_backends, find_record, start_run, take_over};
use pitstop::backend::etcd::{Etcd, EtcdOptions};
use pitstop::backend::host::Via;
use pitstop::backend::{Dialer, Hosts};
use pitstop::domain::health::upgrade::Upgrade;
use pitstop::domain::{
    FailureKind, GateId, Kind, NodeName, Outcome, Policy, Request, RollAction, RunState, RunView, StepKind,
    StepState, TemporaryChange, Verdict,
};
use pitstop::engine::prepare;
use pitstop::engine::prepare::Readiness;
use pitstop::engine::setup::hosts::HostAccess;
use pitstop::engine::{Backends, Caller, CommandSpec, Prepared};
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::{NAMESPACES, PODS, RESOURCE_QUOTAS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

fn request(kind: Kind, nodes: &[&str]) -> Request {
    Request::new(kind, nodes.iter().map(|node| NodeName::from(*node)).collect())
}

fn reboot(node: &str) -> Request {
    request(Kind::Reboot, &[node])
}

async fn plan(backends: &Backends, request: &Request) -> Prepared {
    prepare(backends, &Policy::default(), request, &Caller::Plan).await.expect("a plan")
}

async fn run(env: &TestEnv, request: &Request) -> RunView {
    follow(env, start_run(&env.backends, request).await, |_| false).await
}

/// Returns the outcome of every step that has one.
fn outcomes(view: &RunView) -> String {
    let ended = view.steps.iter().filter_map(|step| match &step.state {
        StepState::Ended(outcome, _) => Some(format!("{:?}: {outcome:?}\n", step.step.kind)),
        _ => None,
    });
    ended.collect()
}

fn assert_done(env: &TestEnv, view: &RunView) {
    assert_eq!(view.state, RunState::Done, "{}", outcomes(view));
    assert!(view.left.is_empty() && env.host_pods().is_empty(), "{:?}", view.left);
}

/// Returns the nodes on which pods were created through the API, in order.
fn pod_nodes(env: &TestEnv) -> Vec<String> {
    let log = env.sim.store().audit_log();
    let created = log.iter().filter(|entry| entry.path.ends_with("/pods") && entry.code == 201);
    let created = created.filter(|entry| !entry.query.contains("dryRun"));
    created.map(|entry| entry.body["spec"]["nodeName"].as_str().expect("a node").to_owned()).collect()
}

fn cordon_count(env: &TestEnv) -> usize {
    let log = env.sim.store().audit_log();
    log.iter().filter(|entry| entry.body["spec"]["unschedulable"] == true).count()
}

/// Interrupts a run while pods cannot be deleted, which leaves them as a kill does. Returns its ID.
async fn kill(env: &TestEnv, run: RunDriver) -> String {
    let filter = RequestFilter {
        verbs: vec!["delete".into()],
        name: Some("pitstop-host-*".into()),
        ..RequestFilter::default()
    };
    env.sim.faults().forbid(filter);
    run.run.cancel.cancel();
    let (view, _) = run.finish().await;
    env.sim.faults().clear();
    assert_eq!(env.host_pods().len(), 1);
    assert!(view.left.iter().any(|text| text.contains("delete pod pitstop-host-")), "{:?}", view.left);
    view.id.to_string()
}

/// Returns the backends of another machine, which has no SSH, no etcd certificates and no `--via` flag.
fn other_machine(env: &TestEnv) -> Backends {
    let mut backends = bobs_backends(env);
    let unreachable = Dialer::new(|_| Box::pin(async { Err(std::io::ErrorKind::HostUnreachable.into()) }));
    let etcd =
        Etcd::new(EtcdOptions::default(), unreachable, None).with_port_forward(backends.cluster.clone());
    backends.hosts = None;
    backends.etcd = Some(etcd);
    backends.settings.service.hosts = HostAccess::default();
    backends
}

async fn continue_elsewhere(env: &TestEnv, id: &str, aborts: bool) -> RunView {
    let backends = other_machine(env);
    let record = find_record(&backends, id).await.expect("the copy");
    follow(env, take_over(&backends, &record, aborts).await.expect("taken over"), |_| false).await
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_patched_backed_up_and_rebooted_under_the_shipped_roles() {
    let mut env = TestEnv::with_user("default", Some("host-operator")).via_pod();
    let argv = ["echo", "password=hunter2"].map(str::to_owned).to_vec();
    env.backends.settings.service.patch = Some(CommandSpec { argv, timeout: Duration::from_mins(1) });
    let prepared = plan(&env.backends, &reboot("cp-1")).await;
    assert_eq!(prepared.readiness(), Readiness::Ready, "{:?}", prepared.refusals);
    let quorum = prepared.checks.iter().find(|gate| gate.name == GateId::EtcdQuorum).expect("the check");
    assert_eq!(quorum.verdict, Verdict::NotApplicable, "it is left to the run, and has not passed");
    assert!(prepared.gaps.iter().any(|text| text.contains("etcd-quorum")), "{:?}", prepared.gaps);
    assert!(prepared.plan.steps.iter().all(|step| !step.command.contains("ssh ")), "{:?}", prepared.plan);
    assert!(pod_nodes(&env).is_empty(), "a plan creates no pod");

    let view = run(&env, &reboot("cp-1")).await;
    assert_done(&env, &view);
    assert_final_state(&env, "cp-1", 1, "leader").await;
    let text = outcomes(&view);
    assert!(text.contains("is now the leader") && text.contains("/etc/kubernetes"), "{text}");
    assert!(!text.contains("Warned"), "{text}");
    assert_eq!(pod_nodes(&env), ["cp-1"; 2], "the second pod tests the network after the boot");
    let patches = env.sim.host("cp-1").expect("a host").patch_runs();
    assert!(matches!(&patches[..], [patch] if patch.in_unit && patch.status == Some(0)), "{patches:?}");
}

#[tokio::test(start_paused = true)]
async fn the_only_control_plane_node_reboots_if_the_outage_is_accepted() {
    let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 2\n").via_pod();
    let refusals = plan(&env.backends, &reboot("cp-1")).await.refusals;
    assert!(refusals.iter().any(|refusal| refusal.to_line().contains("--accept-outage")), "{refusals:?}");
    let view = run(&env, &Request { outage: true, ..reboot("cp-1") }).await;
    assert_done(&env, &view);
}

#[tokio::test(start_paused = true)]
async fn checks_that_the_plan_leaves_to_the_run_stop_it_before_the_cordon() {
    let env = TestEnv::new("[[node]]\nname = \"worker-1\"\nhost = { disabled = \"kubelet\" }\n").via_pod();
    assert_eq!(plan(&env.backends, &reboot("worker-1")).await.readiness(), Readiness::Ready);
    let view = run(&env, &reboot("worker-1")).await;
    assert!(view.state == RunState::Failed && outcomes(&view).contains("kubelet"), "{}", outcomes(&view));
    let view = run(&env, &roll(RollAction::Reboot, &["worker-2", "worker-1"])).await;
    assert!(view.state == RunState::Failed && outcomes(&view).contains("kubelet"), "{}", outcomes(&view));
    assert!(cordon_count(&env) == 0 && env.host_pods().is_empty() && view.left.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_baseline_namespace_is_refused_with_the_reason_and_the_fix() {
    let env = TestEnv::new("default").via_pod();
    let label = |namespace: &mut serde_json::Value| {
        namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = json!("baseline");
    };
    env.sim.store().modify(&NAMESPACES, "", "kube-system", label).expect("the namespace");
    let read_only = Backends { cluster: env.backends.cluster.read_only(), ..env.backends.clone() };
    let refusal = plan(&read_only, &reboot("worker-1")).await.refusals.remove(0).to_line();
    let view = User::new(&env.backends).begin_despite_refusals(&reboot("worker-1")).await.finish().await.0;
    for text in [refusal, outcomes(&view)] {
        assert!(text.contains("violates PodSecurity") && text.contains("enforce=privileged"), "{text}");
    }
    assert!(cordon_count(&env) == 0 && view.left.is_empty(), "{:?}", view.left);
}

#[tokio::test(start_paused = true)]
async fn the_pod_has_only_the_resources_that_quotas_require() {
    let env = TestEnv::new("default").via_pod();
    for (name, hard) in [("a", json!({"requests.cpu": "4"})), ("b", json!({"limits.memory": "8Gi"}))] {
        let quota = json!({
            "apiVersion": "v1", "kind": "ResourceQuota",
            "metadata": {"name": name, "namespace": "kube-system"}, "spec": {"hard": hard},
        });
        env.sim.store().create(&RESOURCE_QUOTAS, quota).expect("a quota");
    }

    let snapshot = request(Kind::Snapshot, &[]);
    assert_eq!(plan(&env.backends, &snapshot).await.refusals, []);
    assert_done(&env, &run(&env, &snapshot).await);

    let log = env.sim.store().audit_log();
    let pod = log.iter().rfind(|entry| entry.path.ends_with("/pods") && entry.code == 201).expect("a pod");
    let expected = json!({"requests": {"cpu": "1m", "memory": "8Mi"}, "limits": {"memory": "512Mi"}});
    assert_eq!(pod.body["spec"]["containers"][0]["resources"], expected);
}

#[tokio::test(start_paused = true)]
async fn hints_do_not_suggest_ssh() {
    let env = TestEnv::new("ailing").via_pod();
    let refusals = plan(&env.backends, &reboot("cp-1")).await.refusals;
    let text: String = refusals.iter().map(pitstop::domain::Failure::to_line).collect();
    assert!(text.contains("debug node/cp-2") && !text.contains("ssh cp-"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn an_abort_elsewhere_does_not_deny_evictions_that_the_copy_missed() {
    let env = TestEnv::new("default");
    let mut run = start_run(&env.backends, &reboot("worker-1")).await;
    let is_evicting = || {
        env.sim
            .store()
            .audit_log()
            .iter()
            .any(|entry| entry.path.ends_with("/eviction") && !entry.query.contains("dryRun"))
    };

    while !is_evicting() {
        run.next_event().await.expect("an event");
    }

    // From here on the copy is as stale as after a kill.
    let verbs = ["create", "update", "patch"].map(str::to_owned).to_vec();
    env.sim.faults().forbid(RequestFilter {
        verbs,
        resource: Some("configmaps".into()),
        ..RequestFilter::default()
    });
    run.run.cancel.cancel();

    let (view, _) = run.finish().await;
    env.sim.faults().clear();
    let view = continue_elsewhere(&env, view.id.as_str(), true).await;
    assert!(view.left.iter().any(|text| text.contains("evicted from worker-1")), "{:?}", view.left);
}

#[tokio::test(start_paused = true)]
async fn pods_need_their_own_role_and_a_writable_session() {
    let env = TestEnv::with_user("default", Some("operator")).via_pod();
    let refusal = plan(&env.backends, &reboot("worker-1")).await.refusals.remove(0);
    assert!(refusal.to_line().contains("pitstop-host-access"), "{refusal}");

    let mut env = TestEnv::new("default").via_pod();
    env.sim.faults().forbid(RequestFilter { resource: Some("pods/exec".into()), ..RequestFilter::default() });
    let refusal = plan(&env.backends, &reboot("worker-1")).await.refusals.remove(0);
    assert!(refusal.to_line().contains("pods/exec"), "{refusal}");
    env.sim.faults().clear();
    env.backends.cluster = env.backends.cluster.read_only();
    let view =
        User::new(&env.backends).begin_despite_refusals(&request(Kind::Snapshot, &[])).await.finish().await.0;
    assert!(outcomes(&view).contains("read-only") && pod_nodes(&env).is_empty(), "{}", outcomes(&view));
}

#[tokio::test(start_paused = true)]
async fn ssh_failures_point_to_pods() {
    let env = TestEnv::new("default");
    let refused = Dialer::new(|_| Box::pin(async { Err(std::io::ErrorKind::ConnectionRefused.into()) }));
    for hosts in [None, Some(Hosts::new(pitstop::backend::host::SshOptions::default(), refused))] {
        let refusal =
            plan(&Backends { hosts, ..env.backends.clone() }, &reboot("worker-1")).await.refusals.remove(0);
        assert!(refusal.to_line().contains("--via pod"), "{refusal}");
    }
    let refusal = plan(&other_machine(&env), &request(Kind::Snapshot, &[])).await.refusals.remove(0);
    assert!(refusal.to_line().contains("--via pod"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_killed_run_is_resumed_elsewhere_without_a_flag() {
    for (node, kind) in
        [("worker-1", StepKind::Drain), ("worker-1", StepKind::Down), ("cp-1", StepKind::Down)]
    {
        let env = TestEnv::new("default").via_pod();
        let mut run = start_run(&env.backends, &reboot(node)).await;
        run.wait_for_step(kind).await;
        let id = kill(&env, run).await;
        assert_done(&env, &continue_elsewhere(&env, &id, false).await);
        assert_final_state(&env, node, 1, kind.label()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_abort_elsewhere_deletes_the_pod() {
    let env = TestEnv::new("default").via_pod();
    let mut run = start_run(&env.backends, &reboot("worker-1")).await;
    run.wait_for_step(StepKind::Drain).await;
    let id = kill(&env, run).await;
    assert_eq!(continue_elsewhere(&env, &id, true).await.state, RunState::Aborted);
    assert!(env.host_pods().is_empty());
    assert_final_state(&env, "worker-1", 0, "aborted").await;
}

#[tokio::test(start_paused = true)]
async fn an_image_from_the_copy_needs_approval() {
    let mut env = TestEnv::new("default").via_pod();
    env.backends.settings.service.hosts.pod.image = "registry.example.org/other:1".into();
    let mut run = start_run(&env.backends, &reboot("worker-1")).await;
    run.wait_for_step(StepKind::Drain).await;

    let id = kill(&env, run).await;
    let mut backends = other_machine(&env);
    let record = find_record(&backends, &id).await.expect("the copy");
    let unapproved = |backends: &Backends, aborts| {
        pitstop::engine::plan::restore::review(backends, &record, aborts).expect("a review").unapproved
    };
    assert!(unapproved(&backends, false).concat().contains("registry.example.org/other:1"));
    assert!(unapproved(&backends, true).is_empty(), "an abort uses the local image");

    backends.settings.service.hosts = HostAccess { via: Via::Ssh, is_forced: true, ..HostAccess::default() };
    assert!(unapproved(&backends, false).is_empty(), "--via ssh uses no image");
}

#[tokio::test(start_paused = true)]
async fn a_broken_stream_is_not_taken_for_a_reboot() {
    let env = TestEnv::new("[[node]]\nname = \"worker-1\"\nhost = { reboot_lost = true }\n").via_pod();
    let view = run(&env, &reboot("worker-1")).await;
    let step = view.steps.iter().find(|step| step.step.kind == StepKind::Reboot).expect("the step");
    assert!(matches!(step.state, StepState::Ended(Outcome::Failed(_), _)), "{}", outcomes(&view));
    assert_eq!(env.sim.machine("worker-1").expect("a machine").reboots(), 0);
    assert_done(&env, &continue_elsewhere(&env, view.id.as_str(), false).await);
    assert_final_state(&env, "worker-1", 1, "lost").await;
}

#[tokio::test(start_paused = true)]
async fn a_reboot_that_breaks_the_stream_is_not_repeated() {
    for boot in ["20s", "5m"] {
        let scenario = format!(
            "[timings]\nboot = \"{boot}\"\n[[node]]\nname = \"worker-1\"\nhost = {{ reboot_cuts = true }}\n"
        );
        let env = TestEnv::new(&scenario).via_pod();
        assert_done(&env, &run(&env, &reboot("worker-1")).await);
        assert_final_state(&env, "worker-1", 1, boot).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_command_itself_refuses_to_reboot_another_boot() {
    let env = TestEnv::new("default").via_pod();
    let mut run = start_run(&env.backends, &reboot("worker-1")).await;
    run.wait_for_step(StepKind::Drain).await;

    let row = env.backends.cluster.fetch_node(&"worker-1".into()).await.expect("the node");
    let machine = env.sim.machine("worker-1").expect("a machine").clone();
    // The boot ID changes between the last read and the command.
    let permit = pitstop_testkit::rows::permit(Kind::Reboot, &["worker-1"]);
    let restart = async {
        machine.power_off();
        machine.power_on();
        Ok(pitstop::backend::Clearance::issue(row.name.clone()))
    };
    let result = env.backends.hosts.as_ref().expect("hosts").reboot(&row, &permit, restart).await;
    assert_eq!(result.map_err(|error| error.kind), Err(FailureKind::Identity));
}

#[tokio::test(start_paused = true)]
async fn a_deleted_pod_is_replaced_and_other_pods_are_never_deleted() {
    let env = TestEnv::new("default").via_pod();
    let mut run = start_run(&env.backends, &reboot("worker-1")).await;
    run.wait_for_step(StepKind::Drain).await;
    let pod = env.host_pods().remove(0);
    env.sim.store().remove(&PODS, "kube-system", pod["metadata"]["name"].as_str().expect("a name"));
    assert_done(&env, &run.finish().await.0);
    assert_eq!(pod_nodes(&env), ["worker-1"; 3], "the third pod tests the network after the boot");

    let claimed = TemporaryChange::HostPod {
        node: "cp-1".into(),
        namespace: "kube-system".into(),
        name: "etcd-cp-1".into(),
    };
    let permit = pitstop_testkit::rows::permit(Kind::Reboot, &["cp-1"]);
    env.backends.cluster.delete_host_pod(&claimed, &permit).await.expect("nothing to delete");
    assert!(env.sim.store().audit_log().iter().all(|entry| !entry.path.ends_with("/etcd-cp-1")));
}

#[tokio::test(start_paused = true)]
async fn rolls_upgrades_and_defragmentation_work_through_pods() {
    let nodes = ["cp-1", "cp-2", "cp-3", "worker-1"];
    let upgrade = RollAction::Upgrade(Upgrade { to: "v1.35.1".parse().expect("a version"), reboots: false });
    for request in [
        roll(RollAction::Reboot, &["cp-2", "worker-1"]),
        roll(RollAction::DrainOnly, &["worker-1"]),
        roll(upgrade, &nodes),
        request(Kind::Defrag, &["cp-2"]),
    ] {
        let env = TestEnv::new("default").via_pod();
        let prepared = plan(&env.backends, &request).await;
        assert!(prepared.refusals.is_empty() && pod_nodes(&env).is_empty(), "{:?}", prepared.refusals);
        let view = run(&env, &request).await;
        assert_eq!(view.state, RunState::Done, "{}", outcomes(&view));
        assert!(env.host_pods().is_empty() && !outcomes(&view).contains("Warned"), "{}", outcomes(&view));
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_upgrade_follows_kubeadm_through_a_new_pod() {
    let env = TestEnv::new("default").via_pod();
    let upgrade = RollAction::Upgrade(Upgrade { to: "v1.34.3".parse().expect("a version"), reboots: false });
    let run = start_run(&env.backends, &roll(upgrade, &["cp-1", "cp-2", "cp-3"])).await;
    let view = follow(&env, run, |step| step.kind == StepKind::Kubeadm).await;
    assert!(view.state == RunState::Interrupted && env.host_pods().is_empty(), "{}", outcomes(&view));
    assert_done(&env, &continue_elsewhere(&env, view.id.as_str(), false).await);
}

#[tokio::test(start_paused = true)]
async fn members_that_do_not_run_in_pods_are_reached_through_host_pods() {
    let env = TestEnv::new("default").via_pod();
    plan(&env.backends, &reboot("cp-1")).await;
    let etcd = env.backends.etcd.as_ref().expect("a client");
    let mut location = etcd.location().expect("discovered");
    location.pods.clear();
    etcd.set_discovery(pitstop::domain::cluster::etcd::discovery::Discovery::Found(location));
    assert_done(&env, &run(&env, &reboot("cp-1")).await);
    assert_final_state(&env, "cp-1", 1, "no etcd pods").await;
}

#[tokio::test(start_paused = true)]
async fn a_plan_reports_what_the_health_ports_show() {
    let env = TestEnv::new("default").via_pod();
    env.sim.ensemble().update_faults("cp-2", |faults| faults.nospace = true);
    let prepared = plan(&env.backends, &reboot("cp-1")).await;
    let health = prepared.checks.iter().find(|gate| gate.name == GateId::EtcdHealthy).expect("the check");
    assert_eq!(health.verdict, Verdict::Failed, "{health:?}");
}
