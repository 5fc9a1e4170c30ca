//! Requests boot-time probes for the visible nodes only, so that a large cluster is never probed all at once.

use super::msg::Effect;
use crate::model::Model;
use crate::model::list::visible_range;
use crate::panes;
use crate::panes::layout::max_visible_nodes;
use pitstop_domain::NodeName;

pub(super) fn nodes_on_screen(model: &Model) -> Vec<NodeName> {
    let rows = panes::visible_nodes(model);
    let selected = model.lists.nodes.position_by(&rows, |row| &row.name);
    let window = visible_range(selected.or(Some(0)), rows.len(), max_visible_nodes(model));
    rows.get(window).unwrap_or_default().iter().map(|row| row.name.clone()).collect()
}

/// Probes the visible hosts that have not been probed since their last boot.
pub(super) fn probe_visible(model: &mut Model) -> Vec<Effect> {
    let mut effects = Vec::new();
    for name in nodes_on_screen(model) {
        let Some(row) = model.known.cluster.nodes.get(&name) else { continue };
        if model.known.probed_boots.get(&name) != Some(&row.boot_id) {
            model.known.probed_boots.insert(name.clone(), row.boot_id.clone());
            effects.push(Effect::Probe(name));
        }
    }
    effects
}

/// Probes the visible hosts that have not responded, in case SSH works now.
pub(crate) fn retry_failed(model: &mut Model) -> Vec<Effect> {
    for name in nodes_on_screen(model) {
        if !model.known.hosts.contains_key(&name) || model.known.unreachable.contains_key(&name) {
            model.known.probed_boots.remove(&name);
        }
    }
    probe_visible(model)
}
