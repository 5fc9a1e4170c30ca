//! Polls the node autoscalers for the observer. Their decisions are read only while a pod is unschedulable.

use crate::kube::Cluster;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use pitstop_domain::{Delta, Observation, PodKey, PodRow, Shared};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;

/// The time between two readings while a pod is unschedulable.
const BUSY_INTERVAL: Duration = Duration::from_secs(15);
const IDLE_INTERVAL: Duration = Duration::from_mins(1);
/// The least time between two readings.
const MIN_INTERVAL: Duration = Duration::from_secs(5);

/// The pods that are unschedulable.
#[derive(Default)]
pub(super) struct UnschedulablePods {
    keys: BTreeSet<PodKey>,
    has_any: watch::Sender<bool>,
}

impl UnschedulablePods {
    pub(super) fn apply(&mut self, delta: &Delta<Shared<PodRow>>) {
        let is_unschedulable = |row: &PodRow| row.unschedulable_reason().is_some();
        match delta {
            Delta::Reset(rows) => {
                self.keys =
                    rows.iter().filter(|row| is_unschedulable(row)).map(|row| row.key.clone()).collect();
            }
            Delta::Upsert(row) if is_unschedulable(row) => drop(self.keys.insert(row.key.clone())),
            Delta::Upsert(row) | Delta::Remove(row) => drop(self.keys.remove(&row.key)),
        }
        let has_any = !self.keys.is_empty();
        self.has_any.send_if_modified(|known| std::mem::replace(known, has_any) != has_any);
    }

    /// Returns the readings. The first one is made at once.
    pub(super) fn poll(&self, cluster: &Cluster) -> BoxStream<'static, Observation> {
        let start = (cluster.clone(), self.has_any.subscribe(), None);
        let next = |(cluster, mut has_any, interval): (Cluster, watch::Receiver<bool>, Option<Duration>)| async move {
            if let Some(interval) = interval {
                // The first unschedulable pod is judged at once, unless pods keep coming and going.
                if interval == BUSY_INTERVAL {
                    tokio::time::sleep(MIN_INTERVAL).await;
                }
                let _ = tokio::time::timeout(interval.saturating_sub(MIN_INTERVAL), has_any.changed()).await;
            }

            let with_decisions = *has_any.borrow_and_update();
            let reading = cluster.read_autoscaling(with_decisions).await.ok();
            let interval = if with_decisions || reading.is_none() { BUSY_INTERVAL } else { IDLE_INTERVAL };
            Some((Observation::Autoscaling(reading.map(Shared::from)), (cluster, has_any, Some(interval))))
        };
        futures::stream::unfold(start, next).boxed()
    }
}
