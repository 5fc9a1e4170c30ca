//! Drains a node as kubectl does: evicts every pod that is not tied to the node, retries refusals after five
//! seconds and waits for the pods to terminate.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::{Actor, ActorError};
use crate::store::resources::PODS;
use crate::world::{Key, read};

/// The delay before a refused eviction is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which terminating pods are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Actor {
    /// Evicts the node's pods and waits until they are gone or the drain times out.
    pub(super) async fn drain(&mut self, node: &str) -> Result<(), ActorError> {
        let deadline = self.spec.drain_timeout.map(|timeout| Instant::now() + self.pace.scale(timeout.0));
        let mut retry_at: HashMap<String, Instant> = HashMap::new();
        let mut refused_since = None::<Instant>;
        loop {
            let pods = self.list_evictable_pods(node).await;
            if pods.is_empty() {
                return Ok(());
            }
            if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                return Err(ActorError::Drain(node.to_owned()));
            }

            for pod in pods.iter().filter(|pod| !read::is_deleting(pod)) {
                if retry_at.get(read::uid(pod)).is_some_and(|at| *at > Instant::now()) {
                    continue;
                }
                if self.client.evict(&Key::of(pod)).await {
                    retry_at.remove(read::uid(pod));
                } else {
                    let due = Instant::now() + self.pace.scale(RETRY_INTERVAL);
                    retry_at.insert(read::uid(pod).to_owned(), due);
                }
            }

            retry_at.retain(|uid, _| pods.iter().any(|pod| read::uid(pod) == uid));
            refused_since = (!retry_at.is_empty()).then(|| refused_since.unwrap_or_else(Instant::now));
            self.apply_relief_if_due(refused_since).await;
            self.sleep(POLL_INTERVAL).await;
        }
    }

    /// Lists the pods on `node`, except DaemonSet pods and mirror pods.
    async fn list_evictable_pods(&self, node: &str) -> Vec<Value> {
        let mut pods = self.client.list(&PODS, &format!("spec.nodeName={node}")).await;
        pods.retain(|pod| {
            let is_daemon = read::controller_of(pod).is_some_and(|owner| owner["kind"] == "DaemonSet");
            !is_daemon && !read::is_mirror(pod)
        });
        pods
    }

    /// Runs the scenario's relief action, once, if evictions have been refused for long enough.
    async fn apply_relief_if_due(&mut self, since: Option<Instant>) {
        let is_due = |after: Duration| since.is_some_and(|since| since.elapsed() >= self.pace.scale(after));
        if let Some(relief) = self.spec.relief.take_if(|relief| is_due(relief.after.0)) {
            self.infra.perform(relief.action).await;
        }
    }
}
