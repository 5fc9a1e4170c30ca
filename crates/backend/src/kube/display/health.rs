//! Watches the health of all nodes and workloads.

use crate::kube::client::watch::{ListScope, spawn_watcher};
use crate::kube::rows::{NodeReadinessWire, WorkloadStatusWire};
use crate::kube::{Cluster, WatchStream, nodes_scope};
use futures::TryStreamExt as _;
use pitstop_domain::Delta;
use pitstop_domain::observe::impact::{NodeReadiness, WorkloadStatus};

impl Cluster {
    /// Watches whether each node is Ready, resuming from a recent list of nodes if there is one.
    pub fn watch_node_readiness(&self) -> WatchStream<NodeReadiness> {
        let start = self.inner.cache.node_readiness.take();
        spawn_watcher::<NodeReadinessWire>(&self.inner, nodes_scope().with_short_timeouts(), start)
    }

    /// Watches the status of each workload of `kind`, which is in the API group `apps`.
    pub fn watch_workload_status(&self, kind: &'static str) -> WatchStream<WorkloadStatus> {
        let path = format!("/apis/apps/v1/{}s", kind.to_lowercase());
        let scope = ListScope::new("list workloads", "watch workloads", path).with_short_timeouts();

        let with_kind = move |mut row: WorkloadStatus| {
            row.app.kind = kind.into();
            row
        };
        Box::pin(spawn_watcher::<WorkloadStatusWire>(&self.inner, scope, None).map_ok(
            move |delta| match delta {
                Delta::Reset(rows) => Delta::Reset(rows.into_iter().map(with_kind).collect()),
                Delta::Upsert(row) => Delta::Upsert(with_kind(row)),
                Delta::Remove(row) => Delta::Remove(with_kind(row)),
            },
        ))
    }
}
