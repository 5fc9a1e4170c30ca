//! Handles a drain's pod, PDB and node events, and fetches the data needed to interpret them.

use super::Drain;
use crate::domain::feed::Delta;
use crate::domain::node::NodeRow;
use crate::domain::pod::PodRow;
use crate::domain::report::{FailureKind, Report};
use crate::engine::drain::feeds::{FeedNews, FeedWord};
use tokio::time::Instant;

impl Drain<'_> {
    /// Fetches which pods serve admission webhooks, so that they are evicted after the others. Only warns if access is
    /// forbidden.
    pub(super) async fn read_admission(&mut self) -> Result<(), Report> {
        let cluster = &self.job.backends().cluster;
        let read = self.job.patiently("reading the admission webhooks", || cluster.admission()).await;
        match read {
            Ok(admission) => self.drains.iter_mut().for_each(|drain| drain.admission.clone_from(&admission)),
            Err(report) if report.kind == FailureKind::Forbidden => {
                let words =
                    format!("pods behind admission webhooks are not kept for last: {}", report.line());
                self.job.warn(words).await;
            }
            Err(report) => return Err(report),
        }
        Ok(())
    }

    /// Returns the change in a watch event. Transient errors are recorded for `source`, and permanent ones end the
    /// drain.
    pub(super) async fn heard<R>(
        &mut self,
        source: &'static str,
        word: FeedWord<R>,
    ) -> Result<Option<Delta<R>>, Report> {
        let error = match word {
            Ok(delta) => {
                self.trouble.remove(source);
                return Ok(Some(delta));
            }
            Err(error) => error,
        };
        match error.kind {
            FailureKind::Forbidden if error.is_polling => {
                if self.listed.insert(source) {
                    let hint = error.hint.as_deref().unwrap_or_default();
                    let words =
                        format!("no right to watch {source}, so they are listed every few seconds ({hint})");
                    self.job.warn(words).await;
                }
                Ok(None)
            }
            // A different certificate authority means a different server, which is not transient.
            FailureKind::Forbidden | FailureKind::Unauthorized | FailureKind::Identity => Err(error.into()),
            _ => {
                self.trouble.insert(source, error.to_string());
                Ok(None)
            }
        }
    }

    /// Applies a batch of pod events to the per-node drains.
    pub(super) async fn pods_changed(&mut self, words: Vec<FeedNews<PodRow>>) -> Result<(), Report> {
        for (drain, word) in words {
            let Some(delta) = self.heard("pods", word).await? else { continue };
            let rows = match &delta {
                Delta::Reset(rows) => rows.as_slice(),
                Delta::Upsert(row) => std::slice::from_ref(row),
                Delta::Remove(_) => &[],
            };
            for row in rows.iter().filter(|row| row.is_daemon()) {
                if row.node.as_ref().is_some_and(|node| self.nodes.contains(node)) {
                    self.look_up(row).await?;
                }
            }
            let now = Instant::now();
            let nodes = &self.nodes;
            if let Some(first) = self.drains.first_mut() {
                let here = |row: &&PodRow| row.node.as_ref().is_some_and(|node| nodes.contains(node));
                rows.iter().filter(here).for_each(|row| first.is_here(&row.key.uid));
            }
            for (at, known) in self.drains.iter_mut().enumerate() {
                if drain.is_none_or(|only| only == at) {
                    known.pods_changed(&delta, &self.daemonsets, now);
                }
            }
            if drain.is_none() {
                self.elsewhere.changed(&mut self.ledger.cluster, delta);
            }
            self.count_moved();
        }
        Ok(())
    }

    /// Fetches and caches whether the DaemonSet that owns the pod exists.
    pub(super) async fn look_up(&mut self, row: &PodRow) -> Result<(), Report> {
        let Some(owner) = &row.owner else { return Ok(()) };
        let key = (row.key.namespace.clone(), owner.name.clone());
        if self.daemonsets.contains_key(&key) {
            return Ok(());
        }
        let cluster = &self.job.backends().cluster;
        let exists =
            self.job.patiently("reading a DaemonSet", || cluster.daemonset_exists(&key.0, &key.1)).await?;
        self.daemonsets.insert(key, exists);
        Ok(())
    }

    /// Applies a batch of node events, failing any node that can no longer be drained.
    pub(super) async fn nodes_changed(&mut self, words: Vec<FeedNews<NodeRow>>) -> Result<(), Report> {
        for (drain, word) in words {
            let Some(delta) = self.heard("the nodes", word).await? else { continue };
            let Some(at) = drain else { continue };
            let row = match delta {
                Delta::Upsert(row) => Some(row),
                Delta::Reset(rows) => rows.into_iter().find(|row| row.name == self.nodes[at]),
                Delta::Remove(_) => None,
            };
            if let Err(report) = self.node_changed(at, row) {
                self.fail(at, report);
            }
        }
        Ok(())
    }

    /// Records a node's readiness. Fails if the node was deleted, replaced or uncordoned.
    pub(super) fn node_changed(&mut self, at: usize, row: Option<NodeRow>) -> Result<(), Report> {
        let name = &self.nodes[at];
        let Some(row) = row else {
            return Err(Report::new(FailureKind::NotFound, format!("the node {name} is gone")));
        };
        let host = &mut self.drains[at].host;
        host.is_away = !row.is_ready();
        host.away = row.ready_since.filter(|_| host.is_away);
        match &self.cordoned[at] {
            Some(uid) if *uid != row.uid => Err(Report::new(
                FailureKind::Identity,
                format!("{name} was replaced by another node of the same name"),
            )),
            Some(_) if !row.cordoned => Err(Report::new(
                FailureKind::Conflict,
                format!("somebody uncordoned {name} during the drain"),
            )
            .hint("find out who; then abort, or cordon it and retry")),
            None if !row.cordoned => Err(Report::new(
                FailureKind::Conflict,
                format!("somebody uncordoned {name} before the drain; nothing was evicted"),
            )
            .hint("find out who; then abort, or cordon it and retry")),
            _ => {
                self.cordoned[at] = Some(row.uid);
                Ok(())
            }
        }
    }
}
