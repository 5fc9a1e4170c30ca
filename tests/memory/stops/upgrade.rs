//! The cluster does not allow an upgrade, or no longer does.

use super::scripted::script;
use super::*;
use pitstop::domain::health::upgrade::Upgrade;
use pitstop::engine::fetch_available_upgrades;
use pitstop::sim::host::Misbehavior;
use pitstop::sim::store::resources::{CONFIG_MAPS, NODES, PODS};

const SMALL: &str = "size = { control_planes = 1, workers = 2 }\netcd = { size_kib = 64, used_kib = 32 }\n\
    cluster = { version = 'v1.33.4', etcd = '3.5.21' }\n";

async fn begin_upgrade(env: &TestEnv) -> RunDriver {
    let action = RollAction::Upgrade(Upgrade { to: "v1.34.3".parse().expect("a version"), reboots: false });
    let roll = Some(Box::new(RollOptions { action, canary: false, ..RollOptions::default() }));
    let nodes = env.sim.machines().iter().map(|machine| machine.name()).filter(|name| *name != "worker-2");
    let request = Request::new(Kind::Roll, nodes.map(Into::into).collect());
    User::new(&env.backends).begin_despite_refusals(&Request { roll, outage: true, ..request }).await
}

fn edit_configuration(env: &TestEnv, edit: impl FnOnce(&str) -> String) {
    let edit = |map: &mut Value| {
        let text = &mut map["data"]["ClusterConfiguration"];
        *text = json!(edit(text.as_str().expect("YAML")));
    };
    env.sim.store().modify(&CONFIG_MAPS, "kube-system", "kubeadm-config", edit).expect("the ConfigMap");
}

fn node(env: &TestEnv, name: &str) -> std::sync::Arc<Value> {
    env.sim.store().get(&NODES, "", name).expect("the node")
}

#[tokio::test(start_paused = true)]
async fn worker_is_not_upgraded_past_a_control_plane_that_was_set_back() {
    for is_configuration in [true, false] {
        let env = TestEnv::new(SMALL);
        let mut run = begin_upgrade(&env).await;
        slow_down(&env, "get", "configmaps");
        while node(&env, "worker-1")["spec"]["unschedulable"] != true {
            run.follow_for(Duration::from_secs(1)).await;
            assert_ne!(run.view().state, RunState::Failed, "{:?}", stop_of(run.view()));
        }
        if is_configuration {
            edit_configuration(&env, |text| text.replace("v1.34.3", "v1.33.4"));
        } else {
            env.sim.act(Action::ControlPlane { node: "cp-1".into(), version: "v1.33.4".into() }).await;
        }

        assert_eq!(run.finish().await.0.state, RunState::Failed);
        assert_eq!(node(&env, "worker-1")["status"]["nodeInfo"]["kubeletVersion"], "v1.33.4");
    }
}

#[tokio::test(start_paused = true)]
async fn flag_that_the_new_etcd_rejects_stops_the_upgrade_at_once() {
    let env = TestEnv::new(SMALL);
    edit_configuration(&env, |_| {
        "kubernetesVersion: v1.33.4\netcd: {local: {extraArgs: [{name: enable-v2, value: 'true'}]}}\n"
            .to_owned()
    });
    assert_stop(&begin_upgrade(&env).await.finish().await.0, StepKind::Versions, FailureKind::Denied);
}

#[tokio::test(start_paused = true)]
async fn versions_are_offered_only_with_kubeadm_and_a_host() {
    let refusal = async |env: &TestEnv| fetch_available_upgrades(&env.backends).await.err().map(|it| it.kind);
    let mut env = TestEnv::new(SMALL);
    assert_eq!(refusal(&env).await, None);

    let hosts = env.backends.hosts.take();
    assert_eq!(refusal(&env).await, Some(FailureKind::Denied));

    env.backends.hosts = hosts;
    env.sim.store().remove(&CONFIG_MAPS, "kube-system", "kubeadm-config");
    assert_eq!(refusal(&env).await, Some(FailureKind::Denied));
}

#[tokio::test(start_paused = true)]
async fn repository_without_a_version_offers_no_upgrade() {
    let env = TestEnv::new(SMALL);
    script(&env, "cp-1", "madison", Misbehavior::Exits(0));
    assert_eq!(
        fetch_available_upgrades(&env.backends).await.err().map(|it| it.kind),
        Some(FailureKind::Denied)
    );
}

#[tokio::test(start_paused = true)]
async fn etcd_is_not_downgraded_by_a_kubeadm_that_could_not_be_previewed() {
    let env = TestEnv::new(&SMALL.replace("3.5.21", "3.7.0"));
    script(&env, "cp-1", "pitstop-preview", Misbehavior::Exits(1));
    assert_stop(&begin_upgrade(&env).await.finish().await.0, StepKind::Fetch, FailureKind::Denied);
}

#[tokio::test(start_paused = true)]
async fn etcd_is_not_upgraded_if_its_stored_members_cannot_be_read() {
    let env = TestEnv::new(SMALL);
    env.sim.ensemble().update_faults("cp-1", |faults| faults.cut_snapshot_after = Some(0));
    assert_stop(&begin_upgrade(&env).await.finish().await.0, StepKind::Versions, FailureKind::Denied);
}

#[tokio::test(start_paused = true)]
async fn node_that_keeps_its_old_version_is_not_reported_as_upgraded() {
    for is_kubelet in [false, true] {
        let mut env = TestEnv::new(SMALL);
        env.backends.settings.timing.ready_timeout = Duration::from_secs(30);
        // Keeps the run from reading a version before it has been set back.
        inject(&env, "get", "nodes", Effect::DelayMs(130));
        let store = env.sim.store();
        let scheduler = store.get(&PODS, "kube-system", "kube-scheduler-cp-1").expect("a pod");
        let set_back = async || {
            if is_kubelet {
                let report =
                    |node: &mut Value| node["status"]["nodeInfo"]["kubeletVersion"] = json!("v1.33.4");
                store.modify(&NODES, "", "cp-1", report).expect("the node");
            } else {
                let restore =
                    |pod: &mut Value| pod["spec"]["containers"] = scheduler["spec"]["containers"].clone();
                drop(store.modify(&PODS, "kube-system", "kube-scheduler-cp-1", restore));
            }
        };
        let view = finish_despite(begin_upgrade(&env).await, set_back).await;
        assert_stop(&view, StepKind::NodeRun, FailureKind::Timeout);
        assert!(!is_cordoned(&env, NODE));
    }
}

#[tokio::test(start_paused = true)]
async fn upgrade_stops_if_a_host_pod_does_not_start() {
    let env = TestEnv::new(SMALL).via_pod();
    let reject = async || {
        for pod in env.host_pods().iter().filter(|pod| pod["spec"]["nodeName"] == NODE) {
            let fail = |pod: &mut Value| pod["status"] = json!({"phase": "Failed", "reason": "Evicted"});
            let name = pod["metadata"]["name"].as_str().expect("a name");
            env.sim.store().modify(&PODS, "kube-system", name, fail).expect("the pod");
        }
    };
    slow_down(&env, "list", "nodes");
    let mut run = begin_upgrade(&env).await;
    run.wait_for_step(StepKind::Versions).await;
    let view = finish_despite(run, reject).await;
    assert!(stop_of(&view).is_some() && !is_cordoned(&env, "cp-1"), "{}", describe_run(&view));
}

#[tokio::test(start_paused = true)]
async fn kubeadm_does_not_run_if_another_member_fails_just_before() {
    let env = TestEnv::new(&SMALL.replace("control_planes = 1", "control_planes = 3"));
    let mut run = begin_upgrade(&env).await;
    slow_down(&env, "get", "nodes");
    let is_due = |view: &RunView| {
        let mut children =
            view.roll.iter().flat_map(|roll| &roll.node_runs).filter_map(|turn| turn.child.as_deref());
        children
            .any(|child| child.current().is_some_and(|step| child.steps[step].step.kind == StepKind::Kubeadm))
    };
    while !run.view.as_ref().is_some_and(is_due) {
        run.next_event().await.expect("an event");
        assert_ne!(run.view().state, RunState::Failed, "{}", describe_run(run.view()));
    }
    let other = ["cp-1", "cp-2"].into_iter().find(|node| !is_cordoned(&env, node)).expect("a node");
    env.set_member_stopped(other, true);
    // The checks expire while the step cannot read its node.
    let outage = Rule::always(requests("get", "nodes"), Effect::Fail(503));
    env.sim.faults().add(Rule { duration: Some(Duration::from_secs(100)), ..outage });
    run.follow_for(Duration::from_secs(110)).await;
    run.run.cancel.cancel();
    assert_eq!(run.finish().await.0.state, RunState::Interrupted);
    assert_eq!(
        env.backends.cluster.fetch_kubeadm_config().await.expect("readable").expect("kubeadm").version,
        "v1.33.4"
    );
}

#[tokio::test(start_paused = true)]
async fn upgrade_can_be_stopped_while_its_host_pods_start() {
    let env = TestEnv::new(SMALL).via_pod();
    slow_down(&env, "create", "pods");
    let mut run = begin_upgrade(&env).await;
    run.wait_for_step(StepKind::Versions).await;
    run.follow_for(during_request(0)).await;
    run.run.cancel.cancel();
    assert_eq!(run.finish().await.0.state, RunState::Interrupted);
    assert!(!is_cordoned(&env, "cp-1"));
}
