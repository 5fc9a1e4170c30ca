//! A diagnosis concerns one PDB on one node.

use super::fixture::{APP, Fixture, assert_done, parse_key, run_to_end};
use pitstop::domain::remedy::Targets;
use pitstop::domain::{DrainOptions, DrainVerdict, Remedy};
use pitstop::engine::forecast::forecast;
use pitstop::engine::resolve::diagnose_budget;
use std::time::Duration;
use tokio::time::sleep;

const SET: &str = "kind = 'StatefulSet', replicas = 3, spread = true, budget = { max_unavailable = 1 }";
const PAIR: &str = "kind = 'Deployment', replicas = 2, spread = true, budget = { min_available = 2 }";

/// Strands the second pod and cordons the node of the first. Returns the original node of each pod.
async fn strand_second_pod(fixture: &Fixture) -> Vec<String> {
    let nodes = fixture.app_nodes();
    fixture.env.sim.machine(&nodes[1]).expect("a machine").power_off();
    sleep(Duration::from_mins(8)).await;
    fixture.cordon(&nodes[0]);
    nodes
}

#[tokio::test(start_paused = true)]
async fn out_of_service_is_aimed_at_the_stranded_member() {
    let fixture = Fixture::with_app(SET);
    let nodes = strand_second_pod(&fixture).await;
    let analysis = fixture.diagnose(APP).await;
    let codes: Vec<&str> = analysis.findings.iter().map(|finding| finding.class.code()).collect();
    assert_eq!(codes, ["D12"]);
    assert_eq!(analysis.choose(Remedy::OutOfService).targets[0].node.as_str(), nodes[1]);

    assert_done(&fixture.run_remedy(APP, Remedy::OutOfService).await);
    assert!(!fixture.diagnose(APP).await.is_blocked);
}

#[tokio::test(start_paused = true)]
async fn forecast_names_the_dead_node() {
    let fixture = Fixture::with_app(SET);
    let nodes = strand_second_pod(&fixture).await;
    let cluster = &fixture.env.backends.cluster;
    let forecast = forecast(cluster, &[nodes[0].as_str().into()], &DrainOptions::default()).await;
    let DrainVerdict::Blocked { by } = forecast.expect("a forecast").verdict() else { panic!("not blocked") };
    assert!(by[0].why.contains(&nodes[1]), "{by:?}");
}

#[tokio::test(start_paused = true)]
async fn replaced_pod_of_a_dead_node_hides_no_remedy() {
    let fixture = Fixture::with_app(PAIR);
    let nodes = strand_second_pod(&fixture).await;
    assert_done(&fixture.run_remedy(APP, Remedy::Relax).await);
    assert!(!fixture.app_nodes().contains(&nodes[0]));
}

#[tokio::test(start_paused = true)]
async fn remedy_leaves_another_cordoned_node_alone() {
    let fixture = Fixture::with_app(PAIR);
    let nodes = fixture.app_nodes();
    fixture.cordon(&nodes[0]);
    fixture.cordon(&nodes[1]);
    let unspecified = fixture.diagnose(APP).await;
    assert_eq!(unspecified.targets.len(), 1);
    assert!(!unspecified.node_choice.is_certain());

    let other = nodes.iter().find(|node| *node != unspecified.targets[0].node.as_str()).expect("two nodes");
    let targets = Targets::OnNode(other.as_str().into());
    let analysis = diagnose_budget(&fixture.env.backends.cluster, &parse_key(APP), &targets).await;
    let run = fixture.start_resolution(analysis.expect("a diagnosis").choose_all(Remedy::Relax)).await;
    assert_done(&run_to_end(run, |_| {}).await);
    for node in &nodes {
        assert_eq!(fixture.app_nodes().contains(node), node != other, "{node}");
    }
}

#[tokio::test(start_paused = true)]
async fn pod_of_a_dead_node_is_released_only_if_another_node_fits_it() {
    for (replicas, remedy) in [(3, Remedy::OutOfService), (4, Remedy::Capacity)] {
        let fixture = Fixture::with_app(&format!(
            "kind = 'StatefulSet', replicas = {replicas}, spread = true, budget = {{ max_unavailable = 1 }}"
        ));
        strand_second_pod(&fixture).await;
        assert_eq!(fixture.diagnose(APP).await.recommendation().map(|it| it.remedy), Some(remedy));
    }
}
