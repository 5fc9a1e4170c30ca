//! The format of a cluster state in recordings, stable since the first version.

use super::ClusterState;
use crate::base::failure::Failure;
use crate::base::ids::NodeName;
use crate::base::shared::Shared;
use crate::base::table::Table;
use crate::cluster::actor::Actor;
use crate::cluster::autoscaler::Autoscaling;
use crate::cluster::budget::BudgetRow;
use crate::cluster::etcd::EtcdView;
use crate::cluster::feed::{Delta, TableKind};
use crate::cluster::lock::LeaseRow;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{SlotRow, VolumeRow};
use crate::cluster::workload::job::JobRow;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The serialized form of `ClusterState`, with tables as lists and flags for those that were listed.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredState {
    nodes: Table<NodeRow>,
    has_nodes: bool,
    pods: Table<PodRow>,
    has_pods: bool,
    budgets: Table<BudgetRow>,
    has_budgets: bool,
    volumes: Option<Table<VolumeRow>>,
    slots: Option<Table<SlotRow>>,
    jobs: Option<Table<JobRow>>,
    etcd: Option<EtcdView>,
    etcd_hosts: BTreeSet<NodeName>,
    lock: Option<LeaseRow>,
    trouble: BTreeMap<TableKind, Failure>,
    api_servers: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    control_plane_endpoint: Vec<String>,
    actors: Vec<Actor>,
    #[serde(skip_serializing_if = "Option::is_none")]
    autoscaling: Option<Shared<Autoscaling>>,
}

impl From<ClusterState> for StoredState {
    fn from(state: ClusterState) -> Self {
        Self {
            has_nodes: state.was_listed(TableKind::Nodes),
            has_pods: state.was_listed(TableKind::Pods),
            has_budgets: state.was_listed(TableKind::Budgets),
            slots: state.was_listed(TableKind::Slots).then(|| state.slots.clone()),
            jobs: state.was_listed(TableKind::Jobs).then(|| state.jobs.clone()),
            volumes: state.was_listed(TableKind::Volumes).then_some(state.volumes),
            pods: state.pods.rows().clone(),
            nodes: state.nodes,
            budgets: state.budgets.rows().clone(),
            etcd: state.etcd,
            etcd_hosts: state.etcd_hosts,
            lock: state.lock,
            trouble: state.failures,
            api_servers: state.api_servers,
            control_plane_endpoint: state.control_plane_endpoint,
            actors: state.actors,
            autoscaling: state.autoscaling,
        }
    }
}

impl From<StoredState> for ClusterState {
    fn from(stored: StoredState) -> Self {
        let mut state = Self { nodes: stored.nodes, etcd: stored.etcd, lock: stored.lock, ..Self::default() };
        state.apply_budget_delta(Delta::Reset(stored.budgets.values().cloned().collect()));
        state.apply_pod_deltas(vec![Delta::Reset(stored.pods.shared_values().cloned().collect())]);

        let listed = [
            (TableKind::Nodes, stored.has_nodes),
            (TableKind::Pods, stored.has_pods),
            (TableKind::Budgets, stored.has_budgets),
            (TableKind::Volumes, stored.volumes.is_some()),
            (TableKind::Slots, stored.slots.is_some()),
            (TableKind::Jobs, stored.jobs.is_some()),
        ];

        state.listed =
            listed.into_iter().filter_map(|(table, is_listed)| is_listed.then_some(table)).collect();
        state.volumes = stored.volumes.unwrap_or_default();
        state.slots = stored.slots.unwrap_or_default();
        state.jobs = stored.jobs.unwrap_or_default();
        state.failures = stored.trouble;
        state.api_servers = stored.api_servers;
        state.etcd_hosts = stored.etcd_hosts;
        state.control_plane_endpoint = stored.control_plane_endpoint;
        state.actors = stored.actors;
        state.autoscaling = stored.autoscaling;
        state
    }
}
