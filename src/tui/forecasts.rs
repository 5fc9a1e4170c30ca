//! Forecasts drains from the console's state on another thread, so that keys do not wait for them.

use crate::console::{Model, Msg};
use crate::domain::forecast::drain::{DrainObstacles, ForecastInput, Forecaster};
use crate::domain::{CommandTarget, Kind, NodeName};
use tokio::sync::mpsc;

/// Sends the forecast of each of `nodes` to `tx`.
pub(super) fn spawn(nodes: Vec<NodeName>, model: &Model, tx: mpsc::Sender<Msg>) {
    let cluster = model.known.cluster.clone();
    let options = model.drain_defaults(Kind::Drain);
    let generation = model.known.generation;
    let now = model.now;
    let target = CommandTarget::current();
    let unknown = nodes.iter().map(|node| (node.clone(), None)).collect();

    let compute = move || {
        let _target = target.enter();
        let input = ForecastInput::from_state(&cluster, now);
        let mut forecaster = Forecaster::new(&input);
        let forecast = |node: NodeName| {
            let obstacles = DrainObstacles::of(&mut forecaster, &node, &options);
            (node, Some(obstacles))
        };
        nodes.into_iter().map(forecast).collect()
    };

    tokio::spawn(async move {
        let results = crate::backend::entropy::blocking(compute).await.unwrap_or(unknown);
        let _ = tx.send(Msg::Forecasts(generation, results)).await;
    });
}
