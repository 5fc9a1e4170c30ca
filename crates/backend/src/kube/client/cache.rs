//! A short-lived cache of list results.
//!
//! A watch that starts soon after pods or PDBs were listed, or a node was cordoned, resumes from that result
//! instead of listing again. The server replays all changes since, so the watcher misses nothing. A caller
//! that acts on the initial list alone needs one taken after the change it depends on, so every cordon
//! invalidates the cached pods.
//!
//! Predictions are snapshots anyway, and share the cached nodes and admission webhooks.

use crate::Result;
use crate::kube::read::pod_mirror::PodMirror;
use futures::future::{BoxFuture, WeakShared};
use parking_lot::Mutex;
use pitstop_domain::cluster::kept_answers::KeptAnswers;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::observe::impact::NodeReadiness;
use pitstop_domain::{BudgetRow, NodeName, NodeRow, PodRow, Pods, Shared, Table, Text, WebhookBackends};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How long a cached list is reused. The server retains changes for several minutes.
const LIST_TTL: Duration = Duration::from_secs(20);
const PATCHED_NODE_TTL: Duration = Duration::from_millis(500);
const NODE_LIST_TTL: Duration = Duration::from_secs(2);
const NAMESPACES_TTL: Duration = Duration::from_mins(10);
/// How long a cached list is used. An object that it lacks is always fetched by name.
const DAEMONSETS_TTL: Duration = Duration::from_mins(1);
const ACCEPTANCES_TTL: Duration = Duration::from_mins(1);
/// A kubelet measures its volumes about once a minute.
const VOLUME_SIZES_TTL: Duration = Duration::from_secs(30);
const PERMISSIONS_TTL: Duration = Duration::from_mins(1);
const MAX_CACHED_ROWS: usize = 5_000;

type PodPrefetch = AbortOnDropHandle<Result<Pods>>;

/// An application, and the UID of one of its pods if that has an annotation of its own.
type AnnotatedApp = (Application, Option<Text>);

/// Rows and the resource version from which a watch can resume.
type Snapshot<R> = (Vec<R>, String);

/// A value that expires `ttl` after it was requested.
pub(in crate::kube) struct Cached<T> {
    ttl: Duration,
    entry: Mutex<Option<(Instant, T)>>,
}

impl<T: Clone> Cached<T> {
    fn new(ttl: Duration) -> Self {
        Self { ttl, entry: Mutex::new(None) }
    }

    /// Replaces the value, or clears it if `value` is `None`.
    pub(in crate::kube) fn set(&self, requested_at: Instant, value: Option<T>) {
        *self.entry.lock() = value.map(|value| (requested_at, value));
    }

    /// Returns a copy of the value, unless it has expired.
    pub(in crate::kube) fn get(&self) -> Option<T> {
        self.entry.lock().as_ref().filter(|(at, _)| at.elapsed() < self.ttl).map(|(_, value)| value.clone())
    }

    /// Removes the value and returns it, unless it has expired.
    pub(in crate::kube) fn take(&self) -> Option<T> {
        self.entry.lock().take().filter(|(at, _)| at.elapsed() <= self.ttl).map(|(_, value)| value)
    }
}

/// The cached list results of one cluster.
pub(in crate::kube) struct ListCache {
    pods: Cached<Snapshot<Shared<PodRow>>>,
    /// When a node was last cordoned or uncordoned. Earlier pod lists may be incomplete. Locked while `pods`
    /// changes.
    invalidated_at: Mutex<Option<Instant>>,
    /// A pod list that is still in flight.
    pub prefetch: Mutex<Option<PodPrefetch>>,
    /// The prefetch while a caller awaits it, so that concurrent callers share it.
    pub awaited_prefetch: Mutex<Option<WeakShared<BoxFuture<'static, Result<Pods>>>>>,
    /// The size of the last full pod list.
    pub pod_count: Mutex<Option<usize>>,
    /// Cancelled as soon as any list has a second page.
    pub has_paginated: CancellationToken,
    /// The namespaces that contain relevant pods.
    pub namespaces: Cached<BTreeSet<String>>,
    /// The pods that the console watches. New lists share their unchanged rows with these.
    pub watched_pods: Cached<Table<PodRow>>,
    /// The latest full list and when it was requested. Set only if lists are shared.
    pub shared_pods: OnceLock<tokio::sync::Mutex<Option<(Instant, Pods)>>>,
    /// The pods that the drains of this process share. Locked while they are listed.
    pub mirror: tokio::sync::Mutex<Weak<PodMirror>>,
    /// Whether the latest list of nodes had none that is labeled as a control plane.
    pub lacks_role_labels: AtomicBool,
    pub budgets: Cached<Snapshot<BudgetRow>>,
    /// The node that was just patched, and its resource version. An older one may have changed again.
    pub node: Cached<(NodeRow, String)>,
    pub nodes: Cached<Vec<NodeRow>>,
    pub node_readiness: Cached<Snapshot<NodeReadiness>>,
    /// The applications whose annotations the node table has read, and since when.
    pub acceptances: Cached<(Instant, BTreeSet<AnnotatedApp>, KeptAnswers)>,
    /// What the kubelets have reported, and since when.
    pub volume_sizes: Cached<(Instant, crate::kube::read::volume_sizes::SizesByNode)>,
    /// The kinds that an inspection may access in every namespace.
    pub inspectable: Cached<BTreeSet<crate::kube::read::hazards::Scope>>,
    /// The admission webhook selectors.
    pub admission: Cached<WebhookBackends>,
    /// The namespaces and names from the last list.
    pub daemonsets: Cached<Arc<BTreeSet<(String, String)>>>,
}

impl Default for ListCache {
    fn default() -> Self {
        Self {
            pods: Cached::new(LIST_TTL),
            invalidated_at: Mutex::default(),
            acceptances: Cached::new(ACCEPTANCES_TTL),
            volume_sizes: Cached::new(VOLUME_SIZES_TTL),
            prefetch: Mutex::default(),
            awaited_prefetch: Mutex::default(),
            pod_count: Mutex::default(),
            has_paginated: CancellationToken::new(),
            namespaces: Cached::new(NAMESPACES_TTL),
            watched_pods: Cached::new(NAMESPACES_TTL),
            shared_pods: OnceLock::new(),
            mirror: tokio::sync::Mutex::default(),
            lacks_role_labels: AtomicBool::default(),
            budgets: Cached::new(LIST_TTL),
            node: Cached::new(PATCHED_NODE_TTL),
            nodes: Cached::new(NODE_LIST_TTL),
            node_readiness: Cached::new(LIST_TTL),
            inspectable: Cached::new(PERMISSIONS_TTL),
            admission: Cached::new(LIST_TTL),
            daemonsets: Cached::new(DAEMONSETS_TTL),
        }
    }
}

impl ListCache {
    /// Records the pod count, and caches the list unless it is too large or was requested before the last
    /// cordon.
    pub(in crate::kube) fn store_pods(&self, fetched_at: Instant, rows: &Table<PodRow>, version: String) {
        *self.pod_count.lock() = Some(rows.len());
        let invalidated_at = self.invalidated_at.lock();
        let is_cached = invalidated_at.is_none_or(|time| fetched_at > time) && rows.len() <= MAX_CACHED_ROWS;
        self.pods.set(fetched_at, is_cached.then(|| (rows.shared_values().cloned().collect(), version)));
    }

    /// Caches the nodes. A long list is only kept during a pod prefetch, whose prediction is about to need
    /// it.
    pub(in crate::kube) fn store_nodes(&self, rows: &[NodeRow]) {
        let is_awaited = self.prefetch.lock().is_some();
        self.nodes.set(Instant::now(), if is_awaited { Some(rows.to_vec()) } else { cacheable(rows) });
    }

    pub(in crate::kube) fn store_node_readiness(
        &self,
        fetched_at: Instant,
        rows: &[NodeRow],
        version: String,
    ) {
        self.node_readiness.set(fetched_at, Some((rows.iter().map(NodeReadiness::of).collect(), version)));
    }

    /// Takes the cached pods and their resource version, unless they have expired.
    pub(in crate::kube) fn take_pods(&self) -> Option<Snapshot<PodRow>> {
        let (rows, version) = self.pods.take()?;
        Some((rows.iter().map(|row| PodRow::clone(row)).collect(), version))
    }

    /// Like `take_pods`, but leaves the list in the cache.
    pub(in crate::kube) fn peek_pods(&self) -> Option<Snapshot<PodRow>> {
        let (rows, version) = self.pods.get()?;
        Some((rows.iter().map(|row| PodRow::clone(row)).collect(), version))
    }

    /// Invalidates the cached pods. Call this before and after a cordon or uncordon, because an earlier list
    /// misses pods scheduled since.
    pub(in crate::kube) fn invalidate_pods(&self) {
        let mut invalidated_at = self.invalidated_at.lock();
        *invalidated_at = Some(Instant::now());
        self.pods.take();
        self.prefetch.lock().take();
        self.awaited_prefetch.lock().take();
    }

    /// Takes the patched node if it has this name.
    pub(in crate::kube) fn take_node(&self, name: &NodeName) -> Option<Snapshot<NodeRow>> {
        self.node.get().filter(|(row, _)| row.name == *name)?;
        self.node.take().filter(|(row, _)| row.name == *name).map(|(row, version)| (vec![row], version))
    }
}

/// Returns a copy of `rows` to cache, unless they are too many.
pub(in crate::kube) fn cacheable<R: Clone>(rows: &[R]) -> Option<Vec<R>> {
    (rows.len() <= MAX_CACHED_ROWS).then(|| rows.to_vec())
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
