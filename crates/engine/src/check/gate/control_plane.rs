//! Fetches the cluster-wide check input beyond nodes and pods: leaders, DaemonSets, DNS, other tools and
//! PDBs.

use crate::check::gate::{CheckPurpose, GateInput};
use futures::FutureExt as _;
use pitstop_backend::Cluster;
use pitstop_backend::kube::NotReadyCount;
use pitstop_domain::{ClusterState, Failure, NodeName, Stamp, TableKind};
use std::collections::BTreeMap;
use std::time::Duration;

/// The period over which recent NotReady transitions are counted.
pub const FLAP_PERIOD: Duration = Duration::from_mins(10);

/// Each node's NotReady transitions: the total among retained Events, the recent count, and the time of the
/// last one.
pub type Flaps = BTreeMap<NodeName, NotReadyCount>;

impl GateInput {
    /// Fetches the cluster-wide sources that the purpose needs concurrently, and stores each result or
    /// failure.
    pub(super) async fn fetch_control_plane(&mut self, cluster: &Cluster) {
        let is_whole = matches!(self.purpose, CheckPurpose::Check | CheckPurpose::Between { .. });
        let wants_budgets = is_whole && !self.cluster.was_listed(TableKind::Budgets);
        let is_after_reboot = self.checkpoint().is_some();
        let wants_sizes = matches!(self.purpose, CheckPurpose::Check);

        let clock = self.clock;
        let since = Stamp(clock.0 - i64::try_from(FLAP_PERIOD.as_millis()).unwrap_or(0));
        let ((leaders, dns, daemons), (actors, backups), (budgets, sizes), claims, flaps) = futures::join!(
            async {
                futures::join!(
                    cluster.fetch_leaders().boxed(),
                    cluster.count_dns_endpoints().boxed(),
                    cluster.list_daemonsets_and_locks().boxed()
                )
            },
            async {
                if is_after_reboot {
                    return (Vec::new(), Ok(Vec::new()));
                }
                futures::join!(cluster.detect_other_tools(clock).boxed(), cluster.list_etcd_backups().boxed())
            },
            async {
                let budgets = if wants_budgets { Some(cluster.list_budgets().boxed().await) } else { None };
                let sizes = if wants_sizes { cluster.list_app_sizes(None).boxed().await.ok() } else { None };
                (budgets, sizes.unwrap_or_default())
            },
            async { if wants_sizes { Some(cluster.list_claims().boxed().await) } else { None } },
            cluster.count_not_ready_events(since).boxed(),
        );

        let locks = (!is_after_reboot).then(|| daemons.clone().map(|(_, holders)| holders));
        self.actors = actors.into_iter().chain(locks).map(|result| result.map_err(Failure::from)).collect();
        self.leaders = leaders.map_err(Failure::from);
        self.dns = dns.map_err(Failure::from);
        self.daemons = daemons.map(|(rows, _)| rows).map_err(Failure::from);
        self.sizes = sizes;
        self.claims = claims.map(|claims| claims.map_err(Failure::from));
        self.flaps = Some(flaps.map_err(Failure::from));
        self.backups = backups.map_err(Failure::from);

        if let Some(budgets) = budgets {
            self.cluster.store_result(TableKind::Budgets, budgets, ClusterState::set_budgets);
        }
    }
}
