//! Tests for clusters whose control-plane nodes have no role label, as in some custom distributions.

use super::roles::{block_on_paused, new_request};
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{GuardInput, required_level};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::engine::{PlanInput, plan};
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

fn unlabelled_env() -> TestEnv {
    let env = TestEnv::new("default");
    for node in ["cp-1", "cp-2", "cp-3"] {
        let changed = env.sim.store().modify(&NODES, "", node, |node| node["metadata"]["labels"] = json!({}));
        changed.expect("a node without a role");
    }
    env
}

#[test]
fn rolls_unlabelled_control_plane_nodes_first() {
    block_on_paused(async {
        let plan_input = PlanInput::fetch(&unlabelled_env().backends).await.expect("facts");
        let mut request = new_request(Kind::Roll, "");
        request.nodes = plan_input.cluster.nodes.keys().cloned().collect();
        let roll = plan(&request, &plan_input);
        let node_runs = roll.steps.iter().filter(|step| step.kind == StepKind::NodeRun);
        let mut first: Vec<NodeName> = node_runs.filter_map(|step| step.node.clone()).take(3).collect();
        first.sort();
        assert_eq!(first, ["cp-1", "cp-2", "cp-3"].map(NodeName::from));
    });
}

#[test]
fn denies_reboot_while_another_control_plane_node_is_down() {
    block_on_paused(async {
        let mut env = unlabelled_env();
        // Without etcd access, the decision must rest on the Node objects alone.
        env.backends.etcd = None;

        let cp_1 =
            env.sim.machines().iter().find(|machine| machine.name() == "cp-1").expect("a machine").clone();
        cp_1.power_off();
        tokio::time::sleep(Duration::from_mins(2)).await;

        let plan_input = PlanInput::fetch(&env.backends).await.expect("facts");
        let denied = required_level(
            &Policy::default(),
            &new_request(Kind::Reboot, "cp-2"),
            GuardInput::from_cluster(&plan_input.cluster),
        );
        let message = denied.expect_err("a second control plane would be down").message;
        assert!(message.contains("cp-1"), "{message}");

        required_level(
            &Policy::default(),
            &new_request(Kind::Reboot, "worker-1"),
            GuardInput::from_cluster(&plan_input.cluster),
        )
        .expect("a worker is allowed");
    });
}
