//! Forecasts drains from the console's state on another thread, so that keys do not wait for them.

use crate::backend::Cluster;
use crate::backend::entropy::blocking;
use crate::console::{Model, Msg};
use crate::domain::cluster::kept_answers::KeptAnswers;
use crate::domain::forecast::drain::Forecaster;
use crate::domain::health::drain_obstacles::DrainObstacles;
use crate::domain::run::summary::survey_node;
use crate::domain::{CommandTarget, Kind, NodeName};
use crate::engine::check::node_survey::{read_kept_answers, with_kept_answers};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

type Forecasts = Vec<(NodeName, Option<DrainObstacles>)>;

/// How long the forecasts wait for annotations. Without them, the table shows the findings that they accept.
const ANNOTATIONS_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends the forecast of each of `nodes` to `tx`. `api` is where the annotations that accept findings are read.
pub(super) fn spawn(nodes: Vec<NodeName>, model: &Model, api: Option<Cluster>, tx: mpsc::Sender<Msg>) {
    let state = Arc::new(model.known.cluster.clone());
    let options = model.drain_defaults(Kind::Drain);
    let generation = model.known.generation;
    let now = model.now;
    let target = CommandTarget::current();
    let unknown: Forecasts = nodes.iter().map(|node| (node.clone(), None)).collect();

    let cluster = state.clone();
    let compute = move |annotations| -> Forecasts {
        let _target = target.enter();
        let input = with_kept_answers(&cluster, annotations, now);
        let mut forecaster = Forecaster::new(&input);
        let forecast = |node: NodeName| {
            let obstacles = survey_node(&mut forecaster, &node, &options);
            (node, Some(obstacles))
        };
        nodes.into_iter().map(forecast).collect()
    };

    tokio::spawn(async move {
        let first = compute.clone();
        let mut results = blocking(move || first(KeptAnswers::default())).await.unwrap_or(unknown);
        if let Some(api) = api {
            let read =
                read_kept_answers(&api, &state, results.iter().filter_map(|(_, found)| found.as_ref()));
            let annotations = tokio::time::timeout(ANNOTATIONS_TIMEOUT, read).await;
            if let Ok(Ok(annotations)) = annotations
                && annotations.lists_any()
            {
                results = blocking(move || compute(annotations)).await.unwrap_or(results);
            }
        }
        let _ = tx.send(Msg::Forecasts(generation, results)).await;
    });
}
