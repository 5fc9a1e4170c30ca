//! Tests for clusters whose control-plane nodes have no role label, as in some custom distributions.

use super::roles::{on_paused_clock, request};
use crate::stage::Stage;
use pitstop::domain::config::Policy;
use pitstop::domain::guard::{GuardInput, demand};
use pitstop::domain::ids::NodeName;
use pitstop::domain::plan::{Kind, StepKind};
use pitstop::engine::{PlanInput, plan};
use pitstop::sim::store::resources::NODES;
use serde_json::json;
use std::time::Duration;

fn stage() -> Stage {
    let stage = Stage::new("default");
    for node in ["cp-1", "cp-2", "cp-3"] {
        let changed =
            stage.sim.store().modify(&NODES, "", node, |node| node["metadata"]["labels"] = json!({}));
        changed.expect("a node without a role");
    }
    stage
}

#[test]
fn control_planes_are_rolled_first_and_one_by_one() {
    on_paused_clock(async {
        let facts = PlanInput::read(&stage().backends).await.expect("facts");
        let mut request = request(Kind::Roll, "");
        request.nodes = facts.cluster.nodes.keys().cloned().collect();
        let roll = plan(&request, &facts);
        let turns = roll.steps.iter().filter(|step| step.kind == StepKind::Turn);
        let mut first: Vec<NodeName> = turns.filter_map(|step| step.node.clone()).take(3).collect();
        first.sort();
        assert_eq!(first, ["cp-1", "cp-2", "cp-3"].map(NodeName::from));
    });
}

#[test]
fn none_is_rebooted_while_another_is_away() {
    on_paused_clock(async {
        let mut stage = stage();
        // Without etcd access, the decision must rest on the Node objects alone.
        stage.backends.etcd = None;
        let cp_1 =
            stage.sim.machines().iter().find(|machine| machine.name() == "cp-1").expect("a machine").clone();
        cp_1.power_off();
        tokio::time::sleep(Duration::from_mins(2)).await;
        let facts = PlanInput::read(&stage.backends).await.expect("facts");
        let denied =
            demand(&Policy::default(), &request(Kind::Reboot, "cp-2"), GuardInput::of(&facts.cluster));
        let why = denied.expect_err("a second control plane would be away").message;
        assert!(why.contains("cp-1"), "{why}");
        demand(&Policy::default(), &request(Kind::Reboot, "worker-1"), GuardInput::of(&facts.cluster))
            .expect("a worker may go");
    });
}
