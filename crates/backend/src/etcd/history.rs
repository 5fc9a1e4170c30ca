//! Remembers recent status samples and requested leader transfers, so that a check can compare two samples
//! without waiting for the second.

use super::Etcd;
use pitstop_domain::cluster::etcd::peers::HealthySince;
use pitstop_domain::{EtcdView, Stamp};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::time::Instant;

const MAX_SAMPLES: usize = 64;

/// A result of [`Etcd::fetch_status`].
#[derive(Debug, Clone)]
pub struct Sample {
    /// When the last member responded.
    pub taken: Instant,
    pub view: Arc<EtcdView>,
}

#[derive(Default)]
pub(super) struct History {
    /// Oldest first.
    samples: VecDeque<Sample>,
    /// Samples that were requested before this time are not kept.
    cutoff: Option<Instant>,
    pub(super) healthy_since: HealthySince,
    /// Each time that the cluster has recorded for a member, by this machine's clock.
    pub(super) local_times: BTreeMap<(u64, Stamp), Stamp>,
    /// When the cluster's records of the members' returns were last read.
    pub(super) returns_read: Option<Instant>,
    /// The last Raft term that this client ended with a leader transfer.
    pub(super) transferred_term: Option<u64>,
}

impl History {
    pub(super) fn record(&mut self, requested: Instant, view: &EtcdView) {
        if self.cutoff.is_some_and(|cutoff| requested < cutoff) {
            return;
        }
        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { taken: Instant::now(), view: Arc::new(view.clone()) });
    }
}

impl Etcd {
    /// Returns the recent results of [`Self::fetch_status`] from all clones of this client, newest first.
    pub fn recent_samples(&self) -> Vec<Sample> {
        self.inner.history.lock().samples.iter().rev().cloned().collect()
    }

    /// Discards all samples, including those that are still in flight.
    pub fn discard_samples(&self) {
        let mut history = self.inner.history.lock();
        history.samples.clear();
        history.cutoff = Some(Instant::now());
    }

    /// Returns the name of each cluster whose leadership this client transferred, with the term that the
    /// transfer ended.
    pub fn transferred_terms(&self) -> Vec<(String, u64)> {
        let transfer = |cluster: &Self| {
            let term = cluster.inner.history.lock().transferred_term?;
            Some((cluster.name(), term))
        };
        self.all_clusters().iter().filter_map(transfer).collect()
    }
}
