//! Tests the size and write count of the in-cluster journal copy for a roll of 50 nodes.

use super::network::Network;
use super::{bobs_backends, find_record};
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::progress::RunState;
use pitstop::domain::run::roll::{MaxUnavailable, RollOptions};
use pitstop::engine::PlanInput;
use pitstop::sim::store::resources::CONFIG_MAPS;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{User, sized};
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn journal_copy_of_fifty_node_roll_stays_within_limits() {
    let env = TestEnv::new("fleet");
    let facts = PlanInput::fetch(&env.backends).await.expect("facts");
    let count = sized(8, 50);
    let nodes: Vec<NodeName> = facts.cluster.nodes.keys().rev().take(count).cloned().collect();
    assert_eq!(nodes.len(), count);

    let options = RollOptions {
        max_unavailable: MaxUnavailable::Nodes(5),
        control_plane_interval: Some(Duration::ZERO),
        node_interval: Duration::ZERO,
        canary_pause: Duration::ZERO,
        ..RollOptions::default()
    };

    let request = Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) };
    let network = Network::default();
    let mut ann = env.backends.clone();
    ann.cluster = network.cluster(&env.sim);

    let run = User::new(&ann).begin(&request).await;
    let id = run.run.id.to_string();
    let (view, warnings) = run.finish().await;
    assert_eq!(view.state, RunState::Done, "{warnings:?}");

    let map = env.sim.store().get(&CONFIG_MAPS, "kube-system", "pitstop").expect("the copies");
    let length = map["binaryData"][format!("{id}.v1.gz")].as_str().expect("a copy").len() * 3 / 4;
    let writes = network.writes().iter().filter(|change| change.contains("/configmaps")).count();
    println!("the copy of a roll over {count} nodes has {length} bytes after {writes} writes");
    assert!(length < sized(100_000, 300_000), "{length} bytes");
    assert!(writes < count * 40, "{writes} writes");

    let record = find_record(&bobs_backends(&env), &id).await.expect("its copy");
    assert_eq!(
        (record.state(), pitstop::engine::journal::read_node_runs(&record).len()),
        (RunState::Done, count)
    );
}
