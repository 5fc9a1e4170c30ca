//! What the console knows about pending reboots.

use crate::model::Model;
use pitstop_domain::cluster::feed::Absence;
use pitstop_domain::cluster::host::RebootNeed;
use pitstop_domain::run::roll::Selection;
use pitstop_domain::{Liveness, NodeRow, Source};

/// Returns whether hosts are reached through pods, so that querying them is a change.
pub fn uses_host_pods(model: &Model) -> bool {
    matches!(model.known.sources.get(&Source::Ssh), Some(Liveness::Absent(Absence::HostPods)))
}

/// Returns the node's latest result, unless the node has rebooted since.
pub fn current<'m>(model: &'m Model, row: &NodeRow) -> Option<&'m RebootNeed> {
    model
        .known
        .reboot_needs
        .get(&row.name)
        .filter(|need| need.boot_id.is_empty() || need.boot_id == row.boot_id)
}

/// Groups the nodes that have a current result.
pub fn selection(model: &Model) -> Selection {
    let rows = model.known.reboot_needs.keys().filter_map(|node| model.known.cluster.nodes.get(node));
    Selection::new(rows.filter_map(|row| Some((&row.name, current(model, row)?))))
}
