//! Requests boot-time probes for the visible nodes only, so that a large cluster is never probed all at once.

use crate::console::layout::shown_nodes;
use crate::console::list::window;
use crate::console::model::Model;
use crate::console::msg::Effect;
use crate::console::panes;
use crate::domain::ids::NodeName;

fn shown(model: &Model) -> Vec<NodeName> {
    let keys = panes::node_keys(model);
    let window = window(model.lists.nodes.position(&keys).or(Some(0)), keys.len(), shown_nodes(model));
    keys.get(window).unwrap_or_default().to_vec()
}

/// Probes the visible hosts that have not been probed since their last boot.
pub(super) fn ask(model: &mut Model) -> Vec<Effect> {
    let mut effects = Vec::new();
    for name in shown(model) {
        let Some(row) = model.known.cluster.nodes.get(&name) else { continue };
        if model.known.asked.get(&name) != Some(&row.boot_id) {
            model.known.asked.insert(name.clone(), row.boot_id.clone());
            effects.push(Effect::Probe(name));
        }
    }
    effects
}

/// Probes the visible hosts that have not responded, in case SSH works now.
pub(super) fn ask_again(model: &mut Model) -> Vec<Effect> {
    for name in shown(model) {
        if !model.known.hosts.contains_key(&name) || model.known.away.contains_key(&name) {
            model.known.asked.remove(&name);
        }
    }
    ask(model)
}
