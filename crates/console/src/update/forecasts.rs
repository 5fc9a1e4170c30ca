//! Requests the drain forecasts that the node table needs. They are computed in the background.

use super::msg::Effect;
use super::probes::nodes_on_screen;
use crate::model::Model;
use crate::model::forecasts::SMALL_CLUSTER;
use crate::panes::nodes_query_uses_forecasts;
use crate::status::obstacles::can_forecast;
use pitstop_domain::NodeName;
use pitstop_domain::health::drain_obstacles::DrainObstacles;

/// The results of one request arrive together.
const NODES_PER_REQUEST: usize = 16;

/// Requests the forecasts that are missing or outdated, beginning with the rows on the screen.
pub(super) fn refresh(model: &mut Model) -> Vec<Effect> {
    let known = &mut model.known;
    known.forecasts.mark_outdated(&known.cluster, model.now);

    // On a large cluster, the work would compete with the keys, for rows that are about to scroll away.
    let is_user_busy = std::mem::take(&mut *known.forecasts.is_user_busy);
    let is_deferred = is_user_busy && known.cluster.nodes.len() > SMALL_CLUSTER;
    if is_deferred || !can_forecast(model) {
        return Vec::new();
    }

    let nodes = &model.known.cluster.nodes;
    let mut wanted = nodes_on_screen(model);
    if nodes.len() <= SMALL_CLUSTER || nodes_query_uses_forecasts(model) {
        let others: Vec<NodeName> = nodes.keys().filter(|node| !wanted.contains(node)).cloned().collect();
        wanted.extend(others);
    }

    let size = nodes.len();
    let due = model.known.forecasts.take_due(&wanted, NODES_PER_REQUEST, size, model.now);
    if due.is_empty() { Vec::new() } else { vec![Effect::Forecast(due)] }
}

pub(super) fn handle_results(
    model: &mut Model,
    results: Vec<(NodeName, Option<DrainObstacles>)>,
) -> Vec<Effect> {
    let has_more = results.len() == NODES_PER_REQUEST;
    model.known.forecasts.store(results);
    if has_more { refresh(model) } else { Vec::new() }
}
