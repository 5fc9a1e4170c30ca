//! Simulated third parties that maintain nodes on their own, as configured by a scenario's `[[actor]]`
//! tables.
//!
//! Each actor is a task that interacts with the simulation only through the API, with its own user agent and
//! field manager, and through `Infrastructure`. Its evictions are therefore subject to PDBs, and its requests
//! appear in the history.

mod client;
mod drain;
mod infrastructure;
mod kured;
mod manual;
mod nodes;
mod replace;
#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use self::client::Client;
pub use self::infrastructure::Infrastructure;
use super::api::Endpoint;
use super::scenario::{ActorKind, ActorSpec};
use crate::{NodeSpec, Pace, Scenario, Span, spawn_until};

/// The reason why an actor stopped early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ActorError {
    /// Draining the node timed out.
    #[error("{0} could not be drained in time")]
    Drain(String),
    /// The cluster did not become healthy in time after the node was updated.
    #[error("the cluster did not become healthy in time after {0}")]
    Validation(String),
}

/// The state shared by all kinds of actor.
struct Actor {
    spec: ActorSpec,
    /// The names of the nodes to maintain, in order.
    targets: Vec<String>,
    /// All machines, including future replacements.
    nodes: Vec<NodeSpec>,
    client: Client,
    infra: Infrastructure,
    pace: Pace,
}

impl Actor {
    async fn run(mut self, early_start: CancellationToken) {
        early_start.run_until_cancelled(self.sleep(self.spec.at)).await;
        let result = match self.spec.kind {
            ActorKind::Kops => replace::roll(&mut self, &replace::KOPS).await,
            ActorKind::ClusterApi => replace::roll(&mut self, &replace::CLUSTER_API).await,
            ActorKind::Kured => kured::reboot_all(&mut self).await,
            ActorKind::Hand => manual::maintain_all(&mut self).await,
        };
        if let Err(error) = result {
            tracing::debug!(actor = ?self.spec.kind, %error, "a simulated actor gave up");
        }
    }

    /// Sleeps for a duration of simulated time.
    async fn sleep(&self, time: impl Into<Duration>) {
        tokio::time::sleep(self.pace.scale(time.into())).await;
    }

    /// Sleeps for the configured interval between nodes, or for `default_secs` if there is none.
    async fn pause_between_nodes(&self, default_secs: u64) {
        self.sleep(self.spec.interval.unwrap_or(Span(Duration::from_secs(default_secs)))).await;
    }

    fn node(&self, name: &str) -> NodeSpec {
        self.nodes.iter().find(|node| node.name == name).cloned().unwrap_or_default()
    }

    /// Returns the machine that replaces the node `name`.
    fn successor(&self, name: &str) -> NodeSpec {
        self.nodes.iter().find(|node| node.replaces == name).cloned().unwrap_or_default()
    }
}

/// Spawns a task for each of the scenario's actors. The tasks use `endpoint` and run until `stop` is
/// canceled. Canceling the returned token starts those that still wait for their time.
pub fn start(
    scenario: &Scenario,
    endpoint: &Endpoint,
    infra: &Infrastructure,
    pace: Pace,
    stop: &CancellationToken,
) -> CancellationToken {
    let early_start = CancellationToken::new();
    let nodes = scenario.node_specs();
    for spec in &scenario.actors {
        let actor = Actor {
            targets: spec.target_nodes(&nodes),
            nodes: nodes.clone(),
            client: Client::new(endpoint.clone(), spec.kind, pace),
            spec: spec.clone(),
            infra: infra.clone(),
            pace,
        };
        spawn_until(stop, actor.run(early_start.clone()));
    }
    early_start
}
