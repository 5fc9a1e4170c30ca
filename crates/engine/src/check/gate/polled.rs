//! The checks whose sources the console does not watch. It polls them, and applies the rules of
//! `pitstop check`.

use super::control_plane::FLAP_PERIOD;
use super::input::{CheckPurpose, GateInput};
use super::table::evaluate_named;
use crate::setup::settings::Backends;
use futures::FutureExt as _;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::workload::apps::{AppSize, Application};
use pitstop_domain::{ClusterState, Failure, Gate, GateId, Stamp};
use std::collections::{BTreeMap, BTreeSet};

/// The checks that need a few small requests.
pub(super) const FREQUENT: [GateId; 5] =
    [GateId::Api, GateId::ApiEndpoints, GateId::Leaders, GateId::Network, GateId::Dns];
/// The checks that list objects of the whole cluster.
pub(super) const OCCASIONAL: [GateId; 2] = [GateId::Steady, GateId::Claims];

/// The latest results of the polled checks.
#[derive(Debug, Clone, Default)]
pub struct PolledChecks {
    pub(super) gates: BTreeMap<GateId, Gate>,
    /// The applications for which too few pods exist, which the pods alone do not show.
    pub(super) short_apps: Vec<AppSize>,
    /// Those of the last poll, including any whose controller may just be about to create the pods.
    suspects: BTreeSet<Application>,
}

impl PolledChecks {
    pub fn store(&mut self, gates: impl IntoIterator<Item = Gate>) {
        self.gates.extend(gates.into_iter().map(|gate| (gate.name.clone(), gate)));
    }

    /// Returns whether an occasional result is bad, so that its end should be noticed soon.
    pub fn needs_follow_up(&self) -> bool {
        !self.suspects.is_empty()
            || OCCASIONAL
                .iter()
                .filter_map(|name| self.gates.get(name))
                .any(|gate| !gate.offenders.is_empty())
    }

    /// Reads the sources, and evaluates their checks. `watched` supplies the nodes and pods once that is
    /// done.
    pub async fn refresh(
        &mut self,
        backends: &Backends,
        is_thorough: bool,
        watched: impl Future<Output = ClusterState>,
    ) {
        let cluster = &backends.cluster;
        // A clock that is read before the leases cannot make one look stale.
        let clock = cluster.server_time().await.unwrap_or_else(|_| now());
        let mut input =
            GateInput::new(CheckPurpose::Check, &backends.settings, ClusterState::default(), clock);
        let (servers, leaders, dns, daemons) = futures::join!(
            cluster.probe_api_servers().boxed(),
            cluster.fetch_leaders().boxed(),
            cluster.count_dns_endpoints().boxed(),
            cluster.list_daemonsets_and_locks().boxed()
        );
        input.store_api_servers(backends, servers).boxed().await;
        input.leaders = leaders.map_err(Failure::from);
        input.dns = dns.map_err(Failure::from);
        input.daemons = daemons.map(|(rows, _)| rows).map_err(Failure::from);

        if is_thorough {
            let since = Stamp(clock.0 - i64::try_from(FLAP_PERIOD.as_millis()).unwrap_or(0));
            input.flaps = Some(cluster.count_not_ready_events(since).boxed().await.map_err(Failure::from));
            input.claims = Some(cluster.list_claims().boxed().await.map_err(Failure::from));
            input.sizes = cluster.list_app_sizes(None).boxed().await.unwrap_or_default();
        }

        input.cluster = watched.await;
        self.store(evaluate_named(&input, &FREQUENT));
        if is_thorough {
            self.store(evaluate_named(&input, &OCCASIONAL));
            self.find_short_apps(input);
        }
    }

    fn find_short_apps(&mut self, input: GateInput) {
        // A pod that is terminating counts, because a StatefulSet replaces it only afterward.
        let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        for pod in input.cluster.pods().all().filter(|pod| !pod.is_finished()) {
            *counts.entry((&pod.key.namespace, pod.application())).or_default() += 1;
        }
        let mut short = input.sizes;
        short.retain(|size| {
            counts.get(&(size.app.namespace.as_str(), size.app.name.as_str())).copied().unwrap_or(0)
                < size.desired
        });

        let earlier =
            std::mem::replace(&mut self.suspects, short.iter().map(|size| size.app.clone()).collect());
        short.retain(|size| size.failure.is_some() || earlier.contains(&size.app));
        self.short_apps = short;
    }
}
