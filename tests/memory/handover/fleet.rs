//! Tests the size and write count of the in-cluster journal copy for a roll of 50 nodes.

use super::network::Network;
use super::{Driven, bob, found};
use crate::stage::Stage;
use pitstop::domain::config::Policy;
use pitstop::domain::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::ids::{NodeName, OpId};
use pitstop::domain::plan::Kind;
use pitstop::domain::roll::{Quota, RollOptions};
use pitstop::domain::run::RunState;
use pitstop::engine::{PlanInput, plan, start};
use pitstop::sim::store::resources::CONFIG_MAPS;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_roll_over_fifty_nodes_fits_with_room_to_spare() {
    let stage = Stage::new("fleet");
    let facts = PlanInput::read(&stage.backends).await.expect("facts");
    let nodes: Vec<NodeName> = facts.cluster.nodes.keys().cloned().collect();
    assert_eq!(nodes.len(), 50);
    let options = RollOptions {
        max_unavailable: Quota::Nodes(5),
        control_plane_interval: Duration::ZERO,
        node_interval: Duration::ZERO,
        canary_pause: Duration::ZERO,
        ..RollOptions::default()
    };
    let request = Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) };
    let given = Confirmation::Flag { context: None };
    let permit =
        grant(&Policy::default(), &request, GuardInput::of(&facts.cluster), given).expect("a permit");
    let network = Network::default();
    let mut ann = stage.backends.clone();
    ann.cluster = network.cluster(&stage.sim);
    let run = start(ann, plan(&request, &facts), permit, OpId(1), true);
    let id = run.id.to_string();
    let (view, warnings) = Driven::new(run).finished().await;
    assert_eq!(view.state, RunState::Done, "{warnings:?}");
    let map = stage.sim.store().get(&CONFIG_MAPS, "kube-system", "pitstop").expect("the copies");
    let length = map["binaryData"][format!("{id}.v1.gz")].as_str().expect("a copy").len() * 3 / 4;
    let writes = network.changes().iter().filter(|change| change.contains("/configmaps")).count();
    println!("the copy of a roll over 50 nodes has {length} bytes after {writes} writes");
    assert!(length < 300_000, "{length} bytes");
    assert!(writes < 50 * 40, "{writes} writes");
    let record = found(&bob(&stage), &id).await.expect("its copy");
    assert_eq!((record.state(), pitstop::engine::journal::turns(&record).len()), (RunState::Done, 50));
}
