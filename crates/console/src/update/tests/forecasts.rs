//! Tests for when a node's forecast is requested, and when it counts as unknown.

use crate::model::Model;
use crate::samples;
use crate::status::obstacles::of_drain;
use crate::update::msg::{Effect, Msg};
use crate::update::update;
use pitstop_domain::health::drain_obstacles::DrainObstacles;
use pitstop_domain::{Delta, Failure, FailureKind, NodeName, Observation, PodRow, TableKind};
use std::time::Duration;

/// Advances the clock, and returns the nodes whose forecast is requested.
fn tick(model: &mut Model, seconds: u64) -> Vec<NodeName> {
    let effects = update(model, Msg::Tick(model.now.plus(Duration::from_secs(seconds))));
    let requested = effects.into_iter().find_map(|effect| match effect {
        Effect::Forecast(nodes) => Some(nodes),
        _ => None,
    });
    requested.unwrap_or_default()
}

fn answer(model: &mut Model, nodes: Vec<NodeName>) {
    let results = nodes.into_iter().map(|node| (node, Some(DrainObstacles::default()))).collect();
    update(model, Msg::Forecasts(model.known.generation, results));
}

fn observe(model: &mut Model, observation: Observation) {
    update(model, Msg::Observed(model.known.generation, observation));
}

fn known(model: &Model) -> Vec<&str> {
    let nodes = model.known.cluster.nodes.keys();
    nodes.filter(|node| of_drain(model, node).is_some()).map(NodeName::as_str).collect()
}

fn forecast_model() -> Model {
    let mut model = samples::model();
    let requested = tick(&mut model, 1);
    assert_eq!((requested.len(), known(&model).len()), (5, 0));
    answer(&mut model, requested);
    model
}

#[test]
fn unchanged_cluster_is_not_forecast_again() {
    let mut model = forecast_model();
    assert_eq!((tick(&mut model, 30).len(), known(&model).len()), (0, 5));
}

#[test]
fn change_of_a_pod_outdates_the_nodes_of_its_siblings() {
    let mut model = forecast_model();
    let failing = PodRow { has_ready_condition: false, ..samples::pod("team-b", "web", 3, "cp-1") };
    observe(&mut model, Observation::Pods(vec![Delta::Upsert(failing.into())]));

    let requested = tick(&mut model, 1);
    assert_eq!(requested.len(), 3);
    tick(&mut model, 5);
    assert_eq!(known(&model), ["cp-2", "cp-3"]);

    answer(&mut model, requested);
    assert_eq!(known(&model).len(), 5);
}

#[test]
fn nothing_is_claimed_while_the_pdbs_cannot_be_read() {
    let mut model = forecast_model();
    let failure = Failure::new(FailureKind::Forbidden, "no");
    observe(&mut model, Observation::TableFailure(TableKind::Budgets, Some(failure)));
    assert_eq!((known(&model).len(), tick(&mut model, 90).len()), (0, 0));
}
