//! A short-lived cache of list results.
//!
//! A watch that starts soon after pods or PDBs were listed, or a node was cordoned, resumes from that result instead of
//! listing again. The server replays all changes since, so the watcher misses nothing. A caller that acts on the
//! initial list alone needs one taken after the change it depends on, so every cordon invalidates the cached pods.
//!
//! Predictions are snapshots anyway, and share the cached nodes and admission webhooks.

use crate::backend::error::Error;
use crate::domain::budget::BudgetRow;
use crate::domain::cluster::Pods;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::pod::PodRow;
use crate::domain::shared::Shared;
use crate::domain::table::Table;
use crate::domain::wave::Admission;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// How long a cached list is reused. The server retains changes for several minutes.
const FRESH: Duration = Duration::from_secs(20);
const AT_ONCE: Duration = Duration::from_millis(500);
const LATELY: Duration = Duration::from_secs(2);
const SELDOM: Duration = Duration::from_mins(10);
/// How long a list answers for what is in it. What is not in it is asked for by name every time.
const DAEMONSETS: Duration = Duration::from_mins(1);
const MOST: usize = 5_000;

type EarlyPods = AbortOnDropHandle<Result<Pods, Error>>;

#[derive(Debug)]
struct RecentRows<R> {
    at: Instant,
    rows: Vec<R>,
    version: String,
}

impl<R> RecentRows<R> {
    fn fresh(self) -> Option<(Vec<R>, String)> {
        (self.at.elapsed() < FRESH).then_some((self.rows, self.version))
    }
}

#[derive(Debug, Default)]
struct RecentLists {
    pods: Option<RecentRows<Shared<PodRow>>>,
    early: Option<EarlyPods>,
    /// When a node was last cordoned or uncordoned. Earlier pod lists may be incomplete.
    placed: Option<Instant>,
    count: Option<usize>,
    namespaces: Option<(Instant, BTreeSet<String>)>,
    budgets: Option<RecentRows<BudgetRow>>,
    node: Option<RecentRows<NodeRow>>,
    nodes: Option<(Instant, Vec<NodeRow>)>,
    admission: Option<(Instant, Admission)>,
    /// The last list: namespaces and names, and when it was asked for.
    daemonsets: Option<(Instant, BTreeSet<(String, String)>)>,
}

/// The cached list results of one cluster.
#[derive(Debug, Default)]
pub(super) struct Recent(Mutex<RecentLists>);

impl Recent {
    /// Records the pod count, and caches the list unless it is too large or was requested before the last cordon.
    pub(super) fn keep_pods(&self, at: Instant, rows: &Table<PodRow>, version: String) {
        let mut lists = self.0.lock();
        lists.count = Some(rows.len());
        let is_after = lists.placed.is_none_or(|placed| at > placed);
        lists.pods = (is_after && rows.len() <= MOST).then(|| RecentRows {
            at,
            rows: rows.shared_values().cloned().collect(),
            version,
        });
    }

    /// Stores a pod list that is still in flight.
    pub(super) fn keep_early(&self, pods: EarlyPods) {
        self.0.lock().early = Some(pods);
    }

    /// Takes the prefetched pod list, if there is one.
    pub(super) fn take_early(&self) -> Option<EarlyPods> {
        self.0.lock().early.take()
    }

    /// Caches a PDB list unless it is too large.
    pub(super) fn keep_budgets(&self, at: Instant, rows: &[BudgetRow], version: String) {
        self.0.lock().budgets = (rows.len() <= MOST).then(|| RecentRows { at, rows: rows.to_vec(), version });
    }

    /// Returns the size of the last full pod list.
    pub(super) fn count(&self) -> Option<usize> {
        self.0.lock().count
    }

    /// Caches the namespaces that contain relevant pods.
    pub(super) fn keep_namespaces(&self, namespaces: BTreeSet<String>) {
        self.0.lock().namespaces = Some((Instant::now(), namespaces));
    }

    /// Returns the cached namespaces, unless they are older than `NAMESPACES_TTL`.
    pub(super) fn namespaces(&self) -> Option<BTreeSet<String>> {
        let lists = self.0.lock();
        lists.namespaces.as_ref().filter(|(at, _)| at.elapsed() < SELDOM).map(|(_, known)| known.clone())
    }

    /// Takes the cached pods and their resource version, unless they have expired.
    pub(super) fn take_pods(&self) -> Option<(Vec<PodRow>, String)> {
        let (rows, version) = self.0.lock().pods.take()?.fresh()?;
        Some((rows.iter().map(|row| PodRow::clone(row)).collect(), version))
    }

    /// Invalidates the cached pods. Call this before and after a cordon or uncordon, because an earlier list misses
    /// pods scheduled since.
    pub(super) fn outdate_pods(&self) {
        let mut lists = self.0.lock();
        (lists.pods, lists.early) = (None, None);
        lists.placed = Some(Instant::now());
    }

    /// Caches a node that was just patched.
    pub(super) fn keep_node(&self, row: &NodeRow, version: String) {
        self.0.lock().node = Some(RecentRows { at: Instant::now(), rows: vec![row.clone()], version });
    }

    /// Takes the cached node if it was patched within `PATCHED_NODE_TTL`. An older one may have changed again.
    pub(super) fn take_node(&self, name: &NodeName) -> Option<(Vec<NodeRow>, String)> {
        let mut lists = self.0.lock();
        let is_it = lists.node.as_ref().is_some_and(|kept| kept.rows.iter().all(|row| row.name == *name));
        let kept = lists.node.take_if(|_| is_it)?;
        (kept.at.elapsed() <= AT_ONCE).then_some((kept.rows, kept.version))
    }

    /// Caches a node list unless it is too large.
    pub(super) fn keep_nodes(&self, at: Instant, rows: &[NodeRow]) {
        self.0.lock().nodes = (rows.len() <= MOST).then(|| (at, rows.to_vec()));
    }

    /// Takes the cached node list if it was requested within `NODE_LIST_TTL`.
    pub(super) fn nodes(&self) -> Option<Vec<NodeRow>> {
        self.0.lock().nodes.take().filter(|(at, _)| at.elapsed() <= LATELY).map(|(_, rows)| rows)
    }

    /// Caches the admission webhook selectors.
    pub(super) fn keep_admission(&self, at: Instant, admission: &Admission) {
        self.0.lock().admission = Some((at, admission.clone()));
    }

    /// Returns the cached admission webhook selectors, unless they have expired.
    pub(super) fn admission(&self) -> Option<Admission> {
        let lists = self.0.lock();
        lists.admission.as_ref().filter(|(at, _)| at.elapsed() < FRESH).map(|(_, known)| known.clone())
    }

    pub(super) fn keep_daemonsets(&self, at: Instant, names: BTreeSet<(String, String)>) {
        self.0.lock().daemonsets = Some((at, names));
    }

    /// Whether it is known to exist; `None` = there is no fresh list.
    pub(super) fn has_daemonset(&self, namespace: &str, name: &str) -> Option<bool> {
        let lists = self.0.lock();
        let (at, names) = lists.daemonsets.as_ref()?;
        (at.elapsed() < DAEMONSETS).then(|| names.contains(&(namespace.to_owned(), name.to_owned())))
    }

    /// Takes the cached PDBs and their resource version, unless they have expired.
    pub(super) fn take_budgets(&self) -> Option<(Vec<BudgetRow>, String)> {
        self.0.lock().budgets.take()?.fresh()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_list_of_pods_ends_with_the_next_cordon() {
        let recent = Recent::default();
        let second = Duration::from_secs(1);
        let before = Instant::now();
        recent.keep_pods(before, &Table::default(), "1".into());
        tokio::time::advance(second).await;
        recent.outdate_pods();
        assert!(recent.take_pods().is_none(), "a pod may have been placed since");
        recent.keep_pods(before, &Table::default(), "1".into());
        assert!(recent.take_pods().is_none(), "asked for before, answered after");
        tokio::time::advance(second).await;
        recent.keep_pods(Instant::now(), &Table::default(), "2".into());
        assert_eq!(recent.take_pods().map(|(_, version)| version).as_deref(), Some("2"));
    }
}
