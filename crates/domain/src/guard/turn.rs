//! The turns of a roll: each gets a permit for its own node, and begins only while no control-plane node is away.

use super::reboot::bring_back;
use super::{GuardInput, Permit, deny_unsafe_reboot};
use crate::ids::NodeName;
use crate::plan::Kind;
use crate::report::{FailureKind, Report};

impl Permit {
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

/// Why the turn of a node may not begin now. With `outage` the roll may take away what the control plane cannot do without.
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
