//! Fetches the cluster-wide check input beyond nodes and pods: leaders, DaemonSets, DNS, other tools and PDBs.

use futures::FutureExt as _;
use pitstop_backend::Cluster;
use pitstop_backend::kube::NotReadyCount;
use pitstop_domain::actor::{DaemonRow, Leader};
use pitstop_domain::apps::AppSize;
use pitstop_domain::etcd::scheduled::ScheduledBackup;
use pitstop_domain::{Actor, BudgetRow, Failure, NodeName, Stamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// The period over which recent NotReady transitions are counted.
pub const FLAP_PERIOD: Duration = Duration::from_mins(10);

/// Each node's NotReady transitions: the total among retained Events, the recent count, and the time of the last one.
pub type Flaps = BTreeMap<NodeName, NotReadyCount>;

/// Selects the optional data to fetch.
#[derive(Debug, Clone, Copy)]
pub(super) struct OptionalInputs {
    pub actors: bool,
    pub budgets: bool,
    pub sizes: bool,
}

/// The cluster-wide data for the checks, with any failure stored per source.
pub(super) struct ControlPlaneInput {
    pub leaders: Result<Vec<Leader>, Failure>,
    pub daemons: Result<Vec<DaemonRow>, Failure>,
    pub dns: Result<Option<(usize, usize)>, Failure>,
    pub actors: Vec<Result<Vec<Actor>, Failure>>,
    pub budgets: Option<Result<Vec<BudgetRow>, Failure>>,
    pub sizes: Vec<AppSize>,
    pub flaps: Option<Result<Flaps, Failure>>,
    pub backups: Result<Vec<ScheduledBackup>, Failure>,
}

impl ControlPlaneInput {
    /// Fetches all sources concurrently, storing failures in the result. `clock` is the API server's time.
    pub(super) async fn fetch(cluster: &Cluster, clock: Stamp, wanted: OptionalInputs) -> Self {
        let since = Stamp(clock.0 - i64::try_from(FLAP_PERIOD.as_millis()).unwrap_or(0));
        let ((leaders, dns, daemons), (actors, backups), (budgets, sizes), flaps) = futures::join!(
            async {
                futures::join!(
                    cluster.fetch_leaders().boxed(),
                    cluster.count_dns_endpoints().boxed(),
                    cluster.list_daemonsets_and_locks().boxed()
                )
            },
            async {
                if !wanted.actors {
                    return (Vec::new(), Ok(Vec::new()));
                }
                futures::join!(cluster.detect_other_tools(clock).boxed(), cluster.list_etcd_backups().boxed())
            },
            async {
                let budgets = if wanted.budgets { Some(cluster.list_budgets().boxed().await) } else { None };
                let sizes = if wanted.sizes { cluster.list_app_sizes(None).boxed().await.ok() } else { None };
                (budgets, sizes.unwrap_or_default())
            },
            cluster.count_not_ready_events(since).boxed(),
        );
        let mut actors: Vec<Result<Vec<Actor>, Failure>> =
            actors.into_iter().map(|result| result.map_err(Failure::from)).collect();
        if wanted.actors {
            let locks = daemons.as_ref().map(|(_, holders)| holders.clone());
            actors.push(locks.map_err(|error| Failure::from(error.clone())));
        }
        Self {
            leaders: leaders.map_err(Failure::from),
            dns: dns.map_err(Failure::from),
            daemons: daemons.map(|(rows, _)| rows).map_err(Failure::from),
            actors,
            budgets: budgets.map(|answer| answer.map_err(Failure::from)),
            sizes,
            flaps: Some(flaps.map_err(Failure::from)),
            backups: backups.map_err(Failure::from),
        }
    }
}
