//! Guards the node runs of a rolling update. Each gets a permit for its own node and starts only while no
//! control-plane node is down.

use super::reboot::recovery_hint;
use super::{GuardInput, Permit, PermitPurpose, Request, deny_unsafe_reboot};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::run::kinds::Kind;

impl Permit {
    /// Limits a rolling update's permit to the nodes of `request`. Fails if it does not cover them, or if
    /// they cannot be rebooted safely.
    pub fn for_selection(&self, request: &Request, input: GuardInput<'_>) -> Result<Self, Failure> {
        if request.kind != self.kind || !request.nodes.iter().all(|node| self.nodes.contains(node)) {
            return Err(Failure::new(
                FailureKind::Denied,
                "the confirmation does not cover the selected nodes",
            ));
        }
        (self.kind.rules().denies)(request, input, PermitPurpose::Begin)?;
        Ok(Self { nodes: request.nodes.clone(), ..self.clone() })
    }

    /// Derives the permit for one node run from a rolling update's permit. Fails if the node is not part of
    /// it or `kind` does not drain.
    pub fn for_node_run(&self, kind: Kind, node: &NodeName) -> Result<Self, Failure> {
        let is_node_run = kind.rules().drains && kind != Kind::Roll;
        if self.kind != Kind::Roll || !is_node_run || !self.nodes.contains(node) {
            let message =
                format!("not authorized for {kind} of {node}: the confirmation covers {}", self.kind);
            return Err(Failure::new(FailureKind::Denied, message));
        }
        Ok(Self {
            kind,
            nodes: vec![node.clone()],
            resolve: None,
            by: self.by.clone(),
            accept: self.accept.clone(),
            surges: self.surges,
        })
    }
}

/// Fails if the run for `node` must not start now. With `outage`, a planned control-plane outage is allowed.
pub fn check_node_run(node: &NodeName, input: GuardInput<'_>, outage: bool) -> Result<(), Failure> {
    deny_unsafe_reboot(node, input, outage)?;
    let Some(cluster) = input.listed_cluster() else {
        return Err(Failure::new(FailureKind::Denied, "the node list is unavailable"));
    };

    match cluster.unready_control_plane(node) {
        None => Ok(()),
        Some(down) => {
            let message = format!(
                "cannot start the node run for {node}: control-plane node {} is not Ready",
                down.name
            );
            Err(Failure::new(FailureKind::Denied, message).with_hint(recovery_hint(&down.name, input)))
        }
    }
}
