//! Handles a drain's pod, PDB and node events, and fetches the data needed to interpret them.

use super::Drain;
use crate::step::drain::eviction::feeds::{FeedEvent, TaggedEvent};
use pitstop_domain::{Delta, Failure, FailureKind, NodeRow, PodRow};
use tokio::time::Instant;

impl Drain<'_> {
    /// Fetches which pods serve admission webhooks, so that they are evicted after the others. Only warns if
    /// access is forbidden.
    pub(super) async fn load_admission_webhooks(&mut self) -> Result<(), Failure> {
        let cluster = self.ctx.cluster();
        let result = self.ctx.retry("listing admission webhooks", || cluster.fetch_admission()).await;
        match result {
            Ok(admission) => self.drains.iter_mut().for_each(|drain| drain.admission.clone_from(&admission)),
            Err(failure) if failure.kind == FailureKind::Forbidden => {
                let message = format!("cannot evict admission webhook pods last: {}", failure.to_line());
                self.ctx.warn(message).await;
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Returns the change in a watch event. Transient errors are recorded for `source`, and permanent ones
    /// end the drain.
    pub(super) async fn handle_event<R>(
        &mut self,
        source: &'static str,
        event: FeedEvent<R>,
    ) -> Result<Option<Delta<R>>, Failure> {
        let error = match event {
            Ok(delta) => {
                self.source_errors.remove(source);
                return Ok(Some(delta));
            }
            Err(error) => error,
        };

        match error.kind {
            FailureKind::Forbidden if error.is_polling => {
                if self.polled_sources.insert(source) {
                    let hint = error.hint.as_deref().unwrap_or_default();
                    let message = format!(
                        "no RBAC permission to watch {source}; polling every few seconds instead ({hint})"
                    );
                    self.ctx.warn(message).await;
                }
                Ok(None)
            }
            // A different certificate authority means a different server, which is not transient.
            FailureKind::Forbidden | FailureKind::Unauthorized | FailureKind::Identity => Err(error.into()),
            _ => {
                self.source_errors.insert(source, error.to_string());
                Ok(None)
            }
        }
    }

    /// Applies a batch of pod events to the per-node drains.
    pub(super) async fn apply_pods(&mut self, events: Vec<TaggedEvent<PodRow>>) -> Result<(), Failure> {
        for (node_index, event) in events {
            let Some(delta) = self.handle_event("pods", event).await? else { continue };
            let rows = match &delta {
                Delta::Reset(rows) => rows.as_slice(),
                Delta::Upsert(row) => std::slice::from_ref(row),
                Delta::Remove(_) => &[],
            };
            for row in rows.iter().filter(|row| row.is_daemon()) {
                if row.node.as_ref().is_some_and(|node| self.nodes.contains(node)) {
                    self.cache_daemonset(row).await?;
                }
            }

            let now = Instant::now();
            let nodes = &self.nodes;
            if let Some(first) = self.drains.first_mut() {
                let is_on_drained_node =
                    |row: &&PodRow| row.node.as_ref().is_some_and(|node| nodes.contains(node));
                rows.iter().filter(is_on_drained_node).for_each(|row| first.mark_present(&row.key.uid));
            }

            for (index, drain) in self.drains.iter_mut().enumerate() {
                if node_index.is_none_or(|only| only == index) {
                    drain.apply_pod_delta(&delta, &self.daemonsets, now);
                }
            }
            if node_index.is_none() {
                self.replacements.apply(&mut self.ledger.cluster, delta);
            }
            self.record_moved();
        }
        Ok(())
    }

    /// Fetches and caches whether the DaemonSet that owns the pod exists.
    pub(super) async fn cache_daemonset(&mut self, row: &PodRow) -> Result<(), Failure> {
        let Some(owner) = &row.owner else { return Ok(()) };
        let key = (row.key.namespace.clone(), owner.name.clone());
        if self.daemonsets.contains_key(&key) {
            return Ok(());
        }
        let cluster = self.ctx.cluster();
        let exists =
            self.ctx.retry("reading a DaemonSet", || cluster.daemonset_exists(&key.0, &key.1)).await?;
        self.daemonsets.insert(key, exists);
        Ok(())
    }

    /// Applies a batch of node events, failing any node that can no longer be drained.
    pub(super) async fn apply_nodes(&mut self, events: Vec<TaggedEvent<NodeRow>>) -> Result<(), Failure> {
        for (node_index, event) in events {
            let Some(delta) = self.handle_event("nodes", event).await? else { continue };
            let Some(index) = node_index else { continue };
            let row = match delta {
                Delta::Upsert(row) => Some(row),
                Delta::Reset(rows) => rows.into_iter().find(|row| row.name == self.nodes[index]),
                Delta::Remove(_) => None,
            };
            if let Err(failure) = self.update_node(index, row) {
                self.fail(index, failure);
            }
        }
        Ok(())
    }

    /// Records a node's readiness. Fails if the node was deleted, replaced or uncordoned.
    pub(super) fn update_node(&mut self, index: usize, row: Option<NodeRow>) -> Result<(), Failure> {
        let name = &self.nodes[index];
        let host = &mut self.drains[index].host;
        let Some(row) = row else {
            if host.ends_with_pod {
                return Ok(());
            }
            bail!(NotFound, "node {name} was deleted");
        };

        host.ends_with_pod =
            row.platform() == Some(pitstop_domain::cluster::node::platform::Platform::Fargate);
        host.is_not_ready = !row.is_ready();
        host.not_ready_since = if host.is_not_ready { row.ready_since } else { None };

        let hint = "find out who uncordoned it, then abort, or cordon it and retry";
        let when = match &self.cordoned_uids[index] {
            Some(uid) if *uid != row.uid => {
                bail!(Identity, "{name} was replaced by a new node with the same name")
            }
            // The user can select a pod of a schedulable node for a remedy.
            _ if row.cordoned || self.selection.is_some() => {
                self.cordoned_uids[index] = Some(row.uid);
                return Ok(());
            }
            Some(_) => "during the drain",
            None => "before the drain; nothing was evicted",
        };
        Err(failure!(Conflict, "another user or tool uncordoned {name} {when}").with_hint(hint))
    }
}
