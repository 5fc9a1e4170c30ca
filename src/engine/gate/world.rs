//! Fetches the cluster-wide check input beyond nodes and pods: leaders, DaemonSets, DNS, other tools and PDBs.

use crate::backend::kube::{Cluster, NotReadyCount};
use crate::domain::actor::{Actor, DaemonRow, Leader};
use crate::domain::apps::AppSize;
use crate::domain::budget::BudgetRow;
use crate::domain::etcd::scheduled::ScheduledBackup;
use crate::domain::ids::NodeName;
use crate::domain::report::Report;
use crate::domain::time::Stamp;
use futures::FutureExt as _;
use std::collections::BTreeMap;
use std::time::Duration;

/// The period over which recent NotReady transitions are counted.
pub const FLAP_SPAN: Duration = Duration::from_mins(10);

/// Each node's NotReady transitions: the total among retained Events, the recent count, and the time of the last one.
pub type Flaps = BTreeMap<NodeName, NotReadyCount>;

/// Selects the optional data to fetch.
#[derive(Debug, Clone, Copy)]
pub(super) struct InputsWanted {
    pub actors: bool,
    pub budgets: bool,
    pub sizes: bool,
}

/// The cluster-wide data for the checks, with any failure stored per source.
pub(super) struct ControlPlaneInput {
    pub leaders: Result<Vec<Leader>, Report>,
    pub daemons: Result<Vec<DaemonRow>, Report>,
    pub dns: Result<Option<(usize, usize)>, Report>,
    pub actors: Vec<Result<Vec<Actor>, Report>>,
    pub budgets: Option<Result<Vec<BudgetRow>, Report>>,
    pub sizes: Vec<AppSize>,
    pub flaps: Option<Result<Flaps, Report>>,
    pub backups: Result<Vec<ScheduledBackup>, Report>,
}

impl ControlPlaneInput {
    /// Fetches all sources concurrently, storing failures in the result. `clock` is the API server's time.
    pub(super) async fn read(cluster: &Cluster, clock: Stamp, wishes: InputsWanted) -> Self {
        let since = Stamp(clock.0 - i64::try_from(FLAP_SPAN.as_millis()).unwrap_or(0));
        let ((leaders, dns, daemons), (actors, backups), (budgets, sizes), flaps) = futures::join!(
            async {
                futures::join!(
                    cluster.leaders().boxed(),
                    cluster.dns_endpoints().boxed(),
                    cluster.daemons().boxed()
                )
            },
            async {
                if !wishes.actors {
                    return (Vec::new(), Ok(Vec::new()));
                }
                futures::join!(cluster.others(clock).boxed(), cluster.etcd_backups().boxed())
            },
            async {
                let budgets = if wishes.budgets { Some(cluster.budgets().boxed().await) } else { None };
                let sizes = if wishes.sizes { cluster.app_sizes(None).boxed().await.ok() } else { None };
                (budgets, sizes.unwrap_or_default())
            },
            cluster.times_not_ready(since).boxed(),
        );
        let mut actors: Vec<Result<Vec<Actor>, Report>> =
            actors.into_iter().map(|sighting| sighting.map_err(Report::from)).collect();
        if wishes.actors {
            let locks = daemons.as_ref().map(|(_, holders)| holders.clone());
            actors.push(locks.map_err(|error| Report::from(error.clone())));
        }
        Self {
            leaders: leaders.map_err(Report::from),
            dns: dns.map_err(Report::from),
            daemons: daemons.map(|(rows, _)| rows).map_err(Report::from),
            actors,
            budgets: budgets.map(|answer| answer.map_err(Report::from)),
            sizes,
            flaps: Some(flaps.map_err(Report::from)),
            backups: backups.map_err(Report::from),
        }
    }
}
