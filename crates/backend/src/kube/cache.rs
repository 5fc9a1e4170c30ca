//! A short-lived cache of list results.
//!
//! A watch that starts soon after pods or PDBs were listed, or a node was cordoned, resumes from that result instead of
//! listing again. The server replays all changes since, so the watcher misses nothing. A caller that acts on the
//! initial list alone needs one taken after the change it depends on, so every cordon invalidates the cached pods.
//!
//! Predictions are snapshots anyway, and share the cached nodes and admission webhooks.

use crate::Error;
use parking_lot::Mutex;
use pitstop_domain::{BudgetRow, NodeName, NodeRow, PodRow, Pods, Shared, Table, WebhookBackends};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// How long a cached list is reused. The server retains changes for several minutes.
const LIST_TTL: Duration = Duration::from_secs(20);
const PATCHED_NODE_TTL: Duration = Duration::from_millis(500);
const NODE_LIST_TTL: Duration = Duration::from_secs(2);
const NAMESPACES_TTL: Duration = Duration::from_mins(10);
/// How long a cached list is used. An object that it lacks is always fetched by name.
const DAEMONSETS: Duration = Duration::from_mins(1);
const MAX_CACHED_ROWS: usize = 5_000;

type PodPrefetch = AbortOnDropHandle<Result<Pods, Error>>;

#[derive(Debug)]
struct CachedRows<R> {
    fetched_at: Instant,
    rows: Vec<R>,
    version: String,
}

impl<R> CachedRows<R> {
    fn into_fresh(self) -> Option<(Vec<R>, String)> {
        (self.fetched_at.elapsed() < LIST_TTL).then_some((self.rows, self.version))
    }
}

#[derive(Debug, Default)]
struct CacheState {
    pods: Option<CachedRows<Shared<PodRow>>>,
    prefetch: Option<PodPrefetch>,
    /// When a node was last cordoned or uncordoned. Earlier pod lists may be incomplete.
    invalidated_at: Option<Instant>,
    pod_count: Option<usize>,
    namespaces: Option<(Instant, BTreeSet<String>)>,
    budgets: Option<CachedRows<BudgetRow>>,
    node: Option<CachedRows<NodeRow>>,
    nodes: Option<(Instant, Vec<NodeRow>)>,
    admission: Option<(Instant, WebhookBackends)>,
    /// The namespaces and names from the last list, and when it was fetched.
    daemonsets: Option<(Instant, BTreeSet<(String, String)>)>,
}

/// The cached list results of one cluster.
#[derive(Debug, Default)]
pub(super) struct ListCache(Mutex<CacheState>);

impl ListCache {
    /// Records the pod count, and caches the list unless it is too large or was requested before the last cordon.
    pub(super) fn store_pods(&self, fetched_at: Instant, rows: &Table<PodRow>, version: String) {
        let mut state = self.0.lock();
        state.pod_count = Some(rows.len());
        let is_current = state.invalidated_at.is_none_or(|invalidated_at| fetched_at > invalidated_at);
        state.pods = (is_current && rows.len() <= MAX_CACHED_ROWS).then(|| CachedRows {
            fetched_at,
            rows: rows.shared_values().cloned().collect(),
            version,
        });
    }

    /// Stores a pod list that is still in flight.
    pub(super) fn store_prefetch(&self, pods: PodPrefetch) {
        self.0.lock().prefetch = Some(pods);
    }

    /// Takes the prefetched pod list, if there is one.
    pub(super) fn take_prefetch(&self) -> Option<PodPrefetch> {
        self.0.lock().prefetch.take()
    }

    /// Caches a PDB list unless it is too large.
    pub(super) fn store_budgets(&self, fetched_at: Instant, rows: &[BudgetRow], version: String) {
        self.0.lock().budgets =
            (rows.len() <= MAX_CACHED_ROWS).then(|| CachedRows { fetched_at, rows: rows.to_vec(), version });
    }

    /// Returns the size of the last full pod list.
    pub(super) fn pod_count(&self) -> Option<usize> {
        self.0.lock().pod_count
    }

    /// Caches the namespaces that contain relevant pods.
    pub(super) fn store_namespaces(&self, namespaces: BTreeSet<String>) {
        self.0.lock().namespaces = Some((Instant::now(), namespaces));
    }

    /// Returns the cached namespaces, unless they are older than `NAMESPACES_TTL`.
    pub(super) fn namespaces(&self) -> Option<BTreeSet<String>> {
        let state = self.0.lock();
        state
            .namespaces
            .as_ref()
            .filter(|(fetched_at, _)| fetched_at.elapsed() < NAMESPACES_TTL)
            .map(|(_, cached)| cached.clone())
    }

    /// Takes the cached pods and their resource version, unless they have expired.
    pub(super) fn take_pods(&self) -> Option<(Vec<PodRow>, String)> {
        let (rows, version) = self.0.lock().pods.take()?.into_fresh()?;
        Some((rows.iter().map(|row| PodRow::clone(row)).collect(), version))
    }

    /// Invalidates the cached pods. Call this before and after a cordon or uncordon, because an earlier list misses
    /// pods scheduled since.
    pub(super) fn invalidate_pods(&self) {
        let mut state = self.0.lock();
        (state.pods, state.prefetch) = (None, None);
        state.invalidated_at = Some(Instant::now());
    }

    /// Caches a node that was just patched.
    pub(super) fn store_node(&self, row: &NodeRow, version: String) {
        self.0.lock().node =
            Some(CachedRows { fetched_at: Instant::now(), rows: vec![row.clone()], version });
    }

    /// Takes the cached node if it was patched within `PATCHED_NODE_TTL`. An older one may have changed again.
    pub(super) fn take_node(&self, name: &NodeName) -> Option<(Vec<NodeRow>, String)> {
        let mut state = self.0.lock();
        let is_match =
            state.node.as_ref().is_some_and(|cached| cached.rows.iter().all(|row| row.name == *name));
        let cached = state.node.take_if(|_| is_match)?;
        (cached.fetched_at.elapsed() <= PATCHED_NODE_TTL).then_some((cached.rows, cached.version))
    }

    /// Caches a node list unless it is too large.
    pub(super) fn store_nodes(&self, fetched_at: Instant, rows: &[NodeRow]) {
        self.0.lock().nodes = (rows.len() <= MAX_CACHED_ROWS).then(|| (fetched_at, rows.to_vec()));
    }

    /// Takes the cached node list if it was requested within `NODE_LIST_TTL`.
    pub(super) fn take_nodes(&self) -> Option<Vec<NodeRow>> {
        self.0
            .lock()
            .nodes
            .take()
            .filter(|(fetched_at, _)| fetched_at.elapsed() <= NODE_LIST_TTL)
            .map(|(_, rows)| rows)
    }

    /// Caches the admission webhook selectors.
    pub(super) fn store_admission(&self, fetched_at: Instant, admission: &WebhookBackends) {
        self.0.lock().admission = Some((fetched_at, admission.clone()));
    }

    /// Returns the cached admission webhook selectors, unless they have expired.
    pub(super) fn admission(&self) -> Option<WebhookBackends> {
        let state = self.0.lock();
        state
            .admission
            .as_ref()
            .filter(|(fetched_at, _)| fetched_at.elapsed() < LIST_TTL)
            .map(|(_, cached)| cached.clone())
    }

    pub(super) fn keep_daemonsets(&self, fetched_at: Instant, names: BTreeSet<(String, String)>) {
        self.0.lock().daemonsets = Some((fetched_at, names));
    }

    /// Whether it is known to exist; `None` = there is no fresh list.
    pub(super) fn has_daemonset(&self, namespace: &str, name: &str) -> Option<bool> {
        let state = self.0.lock();
        let (fetched_at, names) = state.daemonsets.as_ref()?;
        (fetched_at.elapsed() < DAEMONSETS).then(|| names.contains(&(namespace.to_owned(), name.to_owned())))
    }

    /// Takes the cached PDBs and their resource version, unless they have expired.
    pub(super) fn take_budgets(&self) -> Option<(Vec<BudgetRow>, String)> {
        self.0.lock().budgets.take()?.into_fresh()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn cordon_invalidates_cached_pods() {
        let cache = ListCache::default();
        let second = Duration::from_secs(1);
        let before = Instant::now();
        cache.store_pods(before, &Table::default(), "1".into());
        tokio::time::advance(second).await;
        cache.invalidate_pods();
        assert!(cache.take_pods().is_none(), "a pod may have been placed since");
        cache.store_pods(before, &Table::default(), "1".into());
        assert!(cache.take_pods().is_none(), "the request started before the invalidation");
        tokio::time::advance(second).await;
        cache.store_pods(Instant::now(), &Table::default(), "2".into());
        assert_eq!(cache.take_pods().map(|(_, version)| version).as_deref(), Some("2"));
    }
}
