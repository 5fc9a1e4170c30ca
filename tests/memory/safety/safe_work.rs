//! Safe work is possible on an unhealthy or a small cluster, and an outage needs consent.

use pitstop::domain::{GateId, Kind, Outcome, Request, RunState, StepKind, Verdict};
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::scenario::Action;
use pitstop::sim::store::resources::{CONFIG_MAPS, NODES, POD_DISRUPTION_BUDGETS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::sleep;

const CLUSTER: &str = "[size]\ncontrol_planes = 3\nworkers = 2\n";

fn reboot(node: &str) -> Request {
    Request::new(Kind::Reboot, vec![node.into()])
}

fn accepting(check: &GateId, request: Request) -> Request {
    Request { accept: [(check.to_string(), "known".to_owned())].into(), ..request }
}

async fn with_crashing(pod: &str) -> TestEnv {
    let env = TestEnv::new(CLUSTER);
    env.sim.act(Action::Crash { namespace: "kube-system".into(), name: pod.into() }).await;
    sleep(Duration::from_secs(30)).await;
    env
}

#[tokio::test(start_paused = true)]
async fn unhealthy_control_plane_node_is_rebooted_if_its_peers_are_healthy() {
    for pod in ["kube-scheduler-cp-2", "kube-apiserver-cp-2", "etcd-cp-2"] {
        let env = with_crashing(pod).await;
        env.set_member_stopped("cp-2", pod != "kube-scheduler-cp-2");
        let mut driver = User::new(&env.backends).begin(&reboot("cp-2")).await;
        driver.abandon();
        driver.wait_for_step(StepKind::Verify).await;
        assert_eq!(env.reboots("cp-2"), 1, "{pod}");
    }
}

#[tokio::test(start_paused = true)]
async fn failing_static_pod_can_be_accepted_for_a_worker() {
    let env = with_crashing("kube-scheduler-cp-2").await;
    let request = accepting(&GateId::StaticPods, reboot("worker-1"));
    let (view, _) = User::new(&env.backends).begin(&request).await.finish().await;
    assert_eq!((view.state, env.reboots("worker-1")), (RunState::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn acceptance_that_cannot_apply_is_reported() {
    let env = with_crashing("kube-scheduler-cp-2").await;
    let mut driver = User::new(&env.backends).begin(&accepting(&GateId::StaticPods, reboot("cp-3"))).await;
    driver.wait_for_state(RunState::Failed).await;
    let Outcome::Failed(failure) = driver.outcome(StepKind::Preflight) else { panic!("not refused") };
    assert!(failure.to_line().contains("--accept static-pods does not apply"), "{}", failure.to_line());
}

#[tokio::test(start_paused = true)]
async fn dns_that_needs_the_node_is_checked_after_the_uncordon() {
    let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 0\n");
    env.sim.store().remove(&POD_DISRUPTION_BUDGETS, "kube-system", "coredns");
    let (view, _) =
        User::new(&env.backends).begin(&Request { outage: true, ..reboot("cp-1") }).await.finish().await;
    assert_eq!(view.state, RunState::Done);
    let settle = view.steps.iter().find(|step| step.step.kind == StepKind::Settle).expect("a step");
    assert!(settle.gates.iter().any(|gate| gate.name == GateId::Dns && gate.verdict == Verdict::Passed));
}

#[tokio::test(start_paused = true)]
async fn reboot_of_the_control_plane_endpoint_is_an_outage() {
    let env = TestEnv::new(CLUSTER);
    let user = User::new(&env.backends);
    for endpoint in [
        format!("{}:6443", env.sim.machine("cp-2").expect("a machine").address()),
        "\"CP-2\"".into(),
        "cp-2.example.invalid".into(),
    ] {
        let text = format!("kubernetesVersion: v1.34.2\ncontrolPlaneEndpoint: {endpoint}\n");
        let edit = |map: &mut serde_json::Value| map["data"]["ClusterConfiguration"] = text.into();
        env.sim.store().modify(&CONFIG_MAPS, "kube-system", "kubeadm-config", edit).expect("the ConfigMap");
        for (node, outage, refusals) in [("cp-2", false, 1), ("cp-2", true, 0), ("cp-3", false, 0)] {
            let prepared = user.prepare(&Request { outage, ..reboot(node) }).await.expect("a plan");
            assert_eq!(
                (prepared.refusals.len(), prepared.plan.outage),
                (refusals, outage),
                "{node} {endpoint}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn node_of_a_hung_leader_is_the_only_one_that_can_be_rebooted() {
    let stall =
        "[[event]]\nat = '1s'\naction = { do = 'stall-leader', component = 'kube-controller-manager' }\n";
    for (node, reboots) in [("cp-2", 0), ("cp-1", 1)] {
        let env = TestEnv::new(&format!("{CLUSTER}{stall}"));
        sleep(Duration::from_secs(30)).await;
        User::new(&env.backends).begin(&reboot(node)).await.finish().await;
        assert_eq!(env.reboots(node), reboots, "{node}");
    }
}

/// Restarts the host of `node`, whose kubelet does not start until the boot after that.
async fn with_dead_kubelet(node: &str) -> TestEnv {
    let web = "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 4\n";
    let fault =
        format!("[[node]]\nname = '{node}'\nhost = {{ breaks_at_boot = {{ component = 'kubelet' }} }}\n");
    let env = TestEnv::new(&format!("{CLUSTER}{web}{fault}"));
    env.sim.host(node).expect("a host").machine().reboot();
    sleep(Duration::from_mins(3)).await;
    env
}

#[tokio::test(start_paused = true)]
async fn unique_machine_id_identifies_the_host_of_a_silent_kubelet() {
    for (node, is_clone, reboots) in [("cp-1", false, 2), ("cp-1", true, 1), ("worker-1", false, 2)] {
        let env = with_dead_kubelet(node).await;
        if is_clone {
            let id = env.backends.cluster.fetch_node(&node.into()).await.expect("a node").machine_id;
            let copy = |other: &mut serde_json::Value| other["status"]["nodeInfo"]["machineID"] = id.into();
            env.sim.store().modify(&NODES, "", "worker-2", copy).expect("a node");
        }

        // Only a kubelet can remove an evicted pod.
        env.excuse("drained/pods");
        let request = accepting(&GateId::Node, reboot(node));
        let (view, _) = User::new(&env.backends).begin(&request).await.finish().await;
        assert_eq!(env.reboots(node), reboots, "{}", pitstop_testkit::driver::describe_run(&view));
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_control_plane_endpoint_is_reported() {
    let env = TestEnv::new(CLUSTER);
    env.sim
        .faults()
        .forbid(RequestFilter { resource: Some("configmaps".into()), ..RequestFilter::default() });
    for (node, is_reported) in [("cp-2", true), ("worker-1", false)] {
        let prepared = User::new(&env.backends).prepare(&reboot(node)).await.expect("a plan");
        assert_eq!(prepared.warnings.iter().any(|text| text.contains("controlPlaneEndpoint")), is_reported);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_certain_fault_of_the_next_boot_stops_a_run_until_it_is_accepted() {
    let deleted = "deleted_file = '/etc/kubernetes/kubelet.conf'";
    for (host, request, reboots) in [
        (deleted, reboot("worker-1"), 0),
        (deleted, accepting(&GateId::NextBoot, reboot("worker-1")), 1),
        ("edited_file = '/usr/lib/systemd/system/kubelet.service'", reboot("worker-1"), 1),
        ("sudo = 'reboot-only'", reboot("worker-1"), 1),
    ] {
        let env = TestEnv::new(&format!(
            "size = {{ control_planes = 1, workers = 2 }}\nnode = [{{ name = 'worker-1', host = {{ {host} }} }}]"
        ));
        let mut driver = User::new(&env.backends).begin_despite_refusals(&request).await;
        driver.abandon();
        driver.finish().await;
        assert_eq!(env.reboots("worker-1"), reboots, "{host}");
    }
}
