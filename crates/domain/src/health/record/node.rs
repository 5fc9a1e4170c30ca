//! The health of a node.

use super::{Health, Trend};
use crate::base::text::prefixed;
use crate::cluster::node::NodeRow;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    pub is_ready: bool,
    /// The kubelet's reason, if it reports the node as NotReady.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

impl NodeHealth {
    pub fn of(row: &NodeRow) -> Self {
        Self { is_ready: row.is_ready(), message: row.ready_message.clone() }
    }

    fn fault(&self) -> Option<String> {
        (!self.is_ready).then(|| format!("is not Ready{}", prefixed(": ", self.message.as_ref())))
    }
}

impl Health for NodeHealth {
    fn trend_since(&self, before: &Self) -> Trend {
        match self.fault() {
            Some(fault) if before.is_ready => Trend::Worse(fault),
            earlier_fault => Trend::NoWorse { earlier_fault },
        }
    }

    /// A node is added in order to serve.
    fn trend_if_new(&self) -> Trend {
        self.fault().map_or(Trend::HEALTHY, Trend::Worse)
    }
}
