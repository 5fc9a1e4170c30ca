//! The format of a cluster state in recordings, stable since the first version.

use super::ClusterState;
use crate::actor::Actor;
use crate::budget::BudgetRow;
use crate::etcd::EtcdView;
use crate::feed::{Delta, KeptTable};
use crate::ids::NodeName;
use crate::job::JobRow;
use crate::lock::LeaseRow;
use crate::node::NodeRow;
use crate::placement::{SlotRow, VolumeRow};
use crate::pod::PodRow;
use crate::report::Report;
use crate::table::Table;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The serialized form of `ClusterState`, with tables as lists and flags for those that were listed.
#[derive(Serialize, Deserialize)]
#[serde(default)]
#[derive(Default)]
pub(super) struct Stored {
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
    trouble: BTreeMap<KeptTable, Report>,
    api_servers: Vec<String>,
    actors: Vec<Actor>,
}

impl From<ClusterState> for Stored {
    fn from(state: ClusterState) -> Self {
        Self {
            has_nodes: state.has(KeptTable::Nodes),
            has_pods: state.has(KeptTable::Pods),
            has_budgets: state.has(KeptTable::Budgets),
            slots: state.has(KeptTable::Slots).then(|| state.slots.clone()),
            jobs: state.has(KeptTable::Jobs).then(|| state.jobs.clone()),
            volumes: state.has(KeptTable::Volumes).then_some(state.volumes),
            pods: state.pods.rows().clone(),
            nodes: state.nodes,
            budgets: state.budgets,
            etcd: state.etcd,
            etcd_hosts: state.etcd_hosts,
            lock: state.lock,
            trouble: state.trouble,
            api_servers: state.api_servers,
            actors: state.actors,
        }
    }
}

impl From<Stored> for ClusterState {
    fn from(stored: Stored) -> Self {
        let mut state = Self { nodes: stored.nodes, etcd: stored.etcd, lock: stored.lock, ..Self::default() };
        state.change_budgets(Delta::Reset(stored.budgets.values().cloned().collect()));
        state.change_pods(vec![Delta::Reset(stored.pods.shared_values().cloned().collect())]);
        let listed = [
            (KeptTable::Nodes, stored.has_nodes),
            (KeptTable::Pods, stored.has_pods),
            (KeptTable::Budgets, stored.has_budgets),
            (KeptTable::Volumes, stored.volumes.is_some()),
            (KeptTable::Slots, stored.slots.is_some()),
            (KeptTable::Jobs, stored.jobs.is_some()),
        ];
        state.listed = listed.into_iter().filter_map(|(kept, is_listed)| is_listed.then_some(kept)).collect();
        state.volumes = stored.volumes.unwrap_or_default();
        state.slots = stored.slots.unwrap_or_default();
        state.jobs = stored.jobs.unwrap_or_default();
        state.trouble = stored.trouble;
        state.api_servers = stored.api_servers;
        state.etcd_hosts = stored.etcd_hosts;
        state.actors = stored.actors;
        state
    }
}
