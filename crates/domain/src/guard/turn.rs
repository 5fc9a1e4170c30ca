//! Guards the node runs of a rolling update. Each gets a permit for its own node and starts only while no control-plane
//! node is down.

use super::reboot::bring_back;
use super::{GuardInput, Permit, deny_unsafe_reboot};
use crate::ids::NodeName;
use crate::plan::Kind;
use crate::report::{FailureKind, Report};

impl Permit {
    /// Derives the permit for one node run from a rolling update's permit. Fails if the node is not part of it or
    /// `kind` does not drain.
    pub fn for_turn(&self, kind: Kind, node: &NodeName) -> Result<Self, Report> {
        let is_turn = kind.rules().drains && kind != Kind::Roll;
        if self.kind != Kind::Roll || !is_turn || !self.nodes.contains(node) {
            let words = format!("no permit for {kind} of {node}: it was given for {}", self.kind);
            return Err(Report::new(FailureKind::Denied, words));
        }
        Ok(Self {
            kind,
            nodes: vec![node.clone()],
            resolve: None,
            by: self.by.clone(),
            accept: self.accept.clone(),
        })
    }
}

/// Fails if the run for `node` must not start now. With `outage`, a planned control-plane outage is allowed.
pub fn may_turn(node: &NodeName, world: GuardInput<'_>, outage: bool) -> Result<(), Report> {
    deny_unsafe_reboot(node, world, outage)?;
    let Some(cluster) = world.listed() else {
        return Err(Report::new(FailureKind::Denied, "the nodes are unknown"));
    };
    match cluster.control_plane_away(node) {
        None => Ok(()),
        Some(away) => {
            let words = format!(
                "the turn of {node} does not begin: a control-plane node, {}, is away (not Ready)",
                away.name
            );
            Err(Report::new(FailureKind::Denied, words).hint(bring_back(&away.name)))
        }
    }
}
