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
    /// Issues the token. `tests/architecture` allows this call only in the engine's `step/guard/clearance.rs`.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_valid_only_for_its_node() {
        let redeem = |node: &str| Clearance { node: "cp-1".into() }.redeem(&node.into()).is_ok();
        assert_eq!(["cp-1", "cp-2"].map(redeem), [true, false]);
    }
}
