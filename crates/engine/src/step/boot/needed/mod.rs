//! Rolls only the nodes that need a reboot (`--if-needed`).
//!
//! Such a roll has two phases under one run ID. The first queries the hosts, which may need host pods and is
//! therefore a run with a journal. The driver then replaces it with an ordinary roll of the selected nodes,
//! so the checks, the forecast, the snapshot and a resume never see the other nodes.

mod after;
mod steps;

pub(crate) use after::{plan_query_after, query_after};
pub(crate) use steps::{plan_query, plan_select, query};

use futures::FutureExt as _;
use pitstop_backend::clock::now;
use pitstop_backend::{Cluster, Hosts};
use pitstop_domain::cluster::host::{RebootNeed, RebootRequirement};
use pitstop_domain::{Failure, NodeRow};

/// Maximum number of hosts that are queried at the same time.
pub(crate) const CONCURRENCY: usize = 5;

/// What a plan states in place of the nodes that need a reboot.
pub const UNDETERMINED: &str = "the nodes that need a reboot are determined when the run starts; only those are checked, drained and rebooted";

/// Checks whether a reachable host needs a reboot, and whether its last one already failed to help. Any error
/// makes the result unknown.
pub async fn query_host(cluster: &Cluster, hosts: &Hosts, row: &NodeRow) -> RebootNeed {
    if let Some(platform) = row.platform() {
        return RebootNeed::new(now(), RebootRequirement::Unknown(platform.limit()));
    }

    let query = async {
        let mut need = hosts.check_reboot_required(row).await?;
        if need.is_due() {
            let recorded = cluster.fetch_persistent_need(&row.name).await?;
            need.is_persistent = recorded.is_some_and(|recorded| need.is_recorded_in(&recorded));
        }
        Ok::<_, Failure>(need)
    };

    let need = query.boxed().await.unwrap_or_else(|failure| unknown(&failure));
    hosts.mark_displayed(&row.name);
    need
}

fn unknown(failure: &Failure) -> RebootNeed {
    RebootNeed::new(now(), RebootRequirement::Unknown(failure.to_line()))
}
