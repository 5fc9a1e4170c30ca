//! What maintenance did to applications besides periods without Ready pods.

use crate::base::ids::{BudgetKey, NodeName, PodKey, Text};
use crate::base::text::{abbreviate, pluralize, prefixed};
use crate::base::time::Stamp;
use crate::cluster::workload::apps::Application;
use serde::{Deserialize, Serialize};

/// An application with a pod that keeps restarting since the maintenance, although it may be Ready now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnstableApp {
    pub app: Application,
    /// The node whose maintenance moved or restarted the pod, or `None` if that was not observed.
    pub node: Option<NodeName>,
    pub pod: PodKey,
    pub restarts: u32,
    /// The reason of its last termination.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<Text>,
}

impl UnstableApp {
    /// Describes it briefly, such as `shop/web restarted 2 times (OOMKilled)`.
    pub fn summary(&self) -> String {
        let why = self.why.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
        format!("{} restarted {} times{why}", self.app.path(), self.restarts)
    }
}

impl std::fmt::Display for UnstableApp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { app, pod, restarts, .. } = self;
        let cause = match &self.node {
            Some(node) => format!("maintenance of {node}"),
            None => "the update may have moved it before this watch".to_owned(),
        };
        write!(
            f,
            "pod {} of {app} has restarted {restarts} times ({cause}){}",
            pod.name,
            prefixed(": ", self.why.as_ref())
        )
    }
}

/// A Node that was deleted before its pods were evicted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForcedDeletion {
    pub node: NodeName,
    pub pods: usize,
    /// How many of the pods a PDB covered.
    pub protected: usize,
    pub budgets: Vec<BudgetKey>,
}

impl std::fmt::Display for ForcedDeletion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} was deleted with {}", self.node, pluralize(self.pods, "pod"))?;
        if self.protected == 0 {
            return Ok(());
        }
        if self.protected < self.pods {
            write!(f, ", including {}", self.protected)?;
        }
        write!(f, " that PDB {} protected", abbreviate(&self.budgets, 3))
    }
}

/// A period in which the maintenance's labels left the load balancer of a Service without a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerOutage {
    /// `namespace/name`.
    pub service: String,
    pub from: Stamp,
    /// The end of the outage or, unless it `is_over`, of its observation.
    pub until: Stamp,
    pub is_over: bool,
}

impl BalancerOutage {
    /// Describes a current outage.
    pub fn summary(&self) -> String {
        format!(
            "Service {} has no node for its load balancer: each that could serve it is excluded",
            self.service
        )
    }
}

impl_display!(
    BalancerOutage,
    |it| "Service {} had no node for its load balancer for {}{}",
    it.service,
    super::whole_seconds(it.until.since(it.from)),
    if it.is_over { "" } else { ", and still had none when last observed" }
);
