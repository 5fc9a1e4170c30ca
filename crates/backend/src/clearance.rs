//! The token without which no request that disrupts a node is sent.

use crate::{Error, Result};
use pitstop_domain::{FailureKind, NodeName};

/// Shows that the final checks of a node have just passed. It is used up by one request.
#[derive(Debug)]
#[must_use]
pub struct Clearance {
    node: NodeName,
}

impl Clearance {
    /// Issues the token. `tests/architecture` allows this call only in the engine's `step/clearance.rs`.
    pub fn issue(node: NodeName) -> Self {
        Self { node }
    }

    /// Uses the token for a request that disrupts `node`. Fails if it was issued for another node.
    pub fn redeem(self, node: &NodeName) -> Result<()> {
        if self.node == *node {
            return Ok(());
        }
        let message = format!("the final checks were run for {}", self.node);
        Err(Error::new(FailureKind::Denied, "disrupt", node, message))
    }
}
