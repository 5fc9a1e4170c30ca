//! Determines which nodes of a roll still need work.

use super::settings::Backends;
use pitstop_backend::Error;
use pitstop_domain::health::upgrade::KUBERNETES_COMPONENTS;
use pitstop_domain::run::roll::up_to_date;
use pitstop_domain::{ClusterState, NodeName, Plan, RollAction};

/// Returns the nodes of `plan` in order, without those that an upgrade will skip. Queries the API server only
/// for an upgrade.
///
/// A control-plane node is skipped only if its static pods have the target version too.
pub(crate) async fn pending_nodes(backends: &Backends, plan: &Plan) -> Result<Vec<NodeName>, Error> {
    let Some(action @ RollAction::Upgrade(upgrade)) = plan.roll_action() else {
        return Ok(plan.nodes.clone());
    };

    let cluster = ClusterState::from_nodes(backends.cluster.list_node_objects().await?);
    let mut skipped = up_to_date(action, &plan.nodes, &cluster);
    if !skipped.is_empty() {
        for component in backends.cluster.list_control_plane_components().await? {
            let is_outdated = KUBERNETES_COMPONENTS.contains(&component.name.as_str())
                && component.kubernetes_version() != Some(upgrade.to);
            if let Some(node) = component.node.filter(|_| is_outdated) {
                skipped.remove(&node);
            }
        }
    }
    Ok(plan.nodes.iter().filter(|node| !skipped.contains(*node)).cloned().collect())
}
