//! The cluster does not allow an upgrade, or no longer does.

use super::*;
use pitstop::domain::health::upgrade::Upgrade;
use pitstop::domain::{RollAction, RollOptions, RunState};
use pitstop::engine::fetch_available_upgrades;
use pitstop::sim::scenario::Action;
use pitstop::sim::store::resources::{CONFIG_MAPS, NODES};

const SMALL: &str = "size = { control_planes = 1, workers = 2 }\netcd = { size_kib = 64, used_kib = 32 }\n\
    cluster = { version = 'v1.33.4', etcd = '3.5.21' }\n";

async fn begin_upgrade(env: &TestEnv) -> RunDriver {
    let action = RollAction::Upgrade(Upgrade { to: "v1.34.3".parse().expect("a version"), reboots: false });
    let roll = Some(Box::new(RollOptions { action, canary: false, ..RollOptions::default() }));
    let request = Request::new(Kind::Roll, vec!["cp-1".into(), "worker-1".into()]);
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
