//! The in-memory model of a cluster: indexed tables of compact rows, updated incrementally.
//!
//! The console, the engine, forecasts, rolling updates and PDB remedies all read this model, so each rule
//! about a cluster is implemented once. Clones are cheap and unaffected by later updates, so long
//! computations work on a clone.

mod budgets;
mod order;
mod pods;
mod roles;
mod stored;
#[cfg(test)]
mod tests;

pub use pods::Pods;
pub use roles::infer_control_plane_roles;

use super::actor::Actor;
use super::autoscaler::Autoscaling;
use super::budget::BudgetRow;
use super::etcd::EtcdView;
use super::feed::{Delta, Liveness, Observation, TableKind, apply, apply_heartbeats};
use super::lock::LeaseRow;
use super::node::NodeRow;
use super::pod::PodRow;
use super::scheduling::{SlotRow, VolumeRow};
use super::workload::job::JobRow;
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::{BudgetKey, NodeName, Text};
use crate::base::shared::Shared;
use crate::base::table::Table;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The last observed state of a cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "stored::StoredState", into = "stored::StoredState")]
pub struct ClusterState {
    pub nodes: Table<NodeRow>,
    pods: Pods,
    budgets: budgets::Budgets,
    pub volumes: Table<VolumeRow>,
    pub slots: Table<SlotRow>,
    pub jobs: Table<JobRow>,
    pub etcd: Option<EtcdView>,
    /// Nodes that are expected to host an etcd member, whether or not it responds.
    pub etcd_hosts: BTreeSet<NodeName>,
    /// The API server addresses behind the `kubernetes` Service.
    api_servers: Vec<String>,
    /// The addresses or the name of kubeadm's `controlPlaneEndpoint`. Empty if there is none, or it is
    /// unknown.
    pub control_plane_endpoint: Vec<String>,
    pub lock: Option<LeaseRow>,
    pub actors: Vec<Actor>,
    /// The node autoscalers, or `None` if they were not read.
    pub autoscaling: Option<Shared<Autoscaling>>,
    /// What was last read about the replacements of some pods. It is not stored.
    pub inspection: Shared<crate::cluster::inspection::Inspection>,
    /// Tables that have been listed at least once.
    listed: BTreeSet<TableKind>,
    /// Tables that currently cannot be read, with the cause.
    #[serde(rename = "trouble")]
    failures: BTreeMap<TableKind, Failure>,
    #[serde(rename = "is_away")]
    is_api_down: bool,
    order: order::OrderCache,
}

impl ClusterState {
    /// Builds a state from complete lists of nodes, pods and PDBs.
    pub fn from_rows(
        nodes: impl IntoIterator<Item = impl Into<Shared<NodeRow>>>,
        pods: impl IntoIterator<Item = impl Into<Shared<PodRow>>>,
        budgets: impl IntoIterator<Item = BudgetRow>,
    ) -> Self {
        let mut state = Self::from_nodes(nodes);
        state.set_budgets(budgets.into_iter().collect());
        state.set_pods(pods.into_iter().collect());
        state
    }

    /// Replaces all pods and indexes them by PDB.
    pub fn set_pods(&mut self, mut pods: Pods) {
        pods.index_budgets(&self.budgets);
        self.pods = pods;
        self.infer_control_plane_roles();
        self.mark_listed(TableKind::Pods);
    }

    /// Replaces the pods and PDBs with those of `other`, without copying their rows or indexes.
    pub fn share_pods_and_budgets(&mut self, other: &Self) {
        self.pods = other.pods.clone();
        self.budgets = other.budgets.clone();
        self.infer_control_plane_roles();
        self.mark_listed(TableKind::Pods);
        self.mark_listed(TableKind::Budgets);
    }

    /// Stores the result of listing a table: passes the rows to `store` on success, or records the failure.
    pub fn store_result<T>(
        &mut self,
        table: TableKind,
        result: Result<T, impl Into<Failure>>,
        store: impl FnOnce(&mut Self, T),
    ) {
        match result {
            Ok(rows) => {
                store(self, rows);
                self.mark_listed(table);
            }
            Err(error) => drop(self.failures.insert(table, error.into())),
        }
    }

    /// Returns `self` if `table` has been listed and is readable, or the failure otherwise.
    pub fn require(&self, table: TableKind) -> Result<&Self, Failure> {
        match self.failure(table) {
            Some(failure) => Err(failure.clone()),
            None if self.was_listed(table) => Ok(self),
            None => Err(Failure::new(FailureKind::Local, "not loaded yet")),
        }
    }

    /// Builds a state from nodes only. Pods and PDBs remain unknown.
    pub fn from_nodes(nodes: impl IntoIterator<Item = impl Into<Shared<NodeRow>>>) -> Self {
        let listed = BTreeSet::from([TableKind::Nodes]);
        Self { nodes: nodes.into_iter().collect(), listed, ..Self::default() }
    }

    /// Applies an observation from a watch and returns whether the state changed.
    pub fn observe(&mut self, observation: Observation) -> bool {
        match observation {
            Observation::Nodes(delta) => {
                self.apply_node_delta(delta);
                self.mark_listed(TableKind::Nodes);
            }
            Observation::Heartbeats(heartbeats) => apply_heartbeats(&mut self.nodes, heartbeats),
            Observation::PodsArriving(rows) => {
                self.pods.add_list_page(rows, &self.budgets);
                return false;
            }
            Observation::Pods(deltas) => self.apply_pod_deltas(deltas),
            Observation::Budgets(delta) => self.apply_budget_delta(delta),
            Observation::Volumes(delta) => {
                apply(&mut self.volumes, delta);
                self.mark_listed(TableKind::Volumes);
            }
            Observation::Slots(delta) => {
                apply(&mut self.slots, delta);
                self.mark_listed(TableKind::Slots);
            }
            Observation::Jobs(delta) => {
                apply(&mut self.jobs, delta);
                self.mark_listed(TableKind::Jobs);
            }
            Observation::Lock(mut lock) => {
                // Listing the lease again is not a renewal.
                if let Some((new, old)) =
                    lock.as_mut().zip(self.lock.as_ref()).filter(|(new, old)| new.is_unchanged_since(old))
                {
                    new.observed = old.observed.or(new.observed);
                }
                self.lock = lock;
            }
            Observation::Autoscaling(reading) => self.autoscaling = reading,
            Observation::ControlPlaneEndpoint(hosts) => self.control_plane_endpoint = hosts,
            Observation::ApiServers(addresses) => self.set_api_servers(addresses),
            Observation::EtcdHosts(hosts) => self.etcd_hosts = hosts,
            Observation::TableFailure(table, Some(failure)) => {
                return self.failures.insert(table, failure).is_none();
            }
            Observation::TableFailure(table, None) => return self.failures.remove(&table).is_some(),
            Observation::Liveness(Liveness::Live(_)) => return std::mem::take(&mut self.is_api_down),
            Observation::Liveness(Liveness::Failing { .. }) => {
                return !std::mem::replace(&mut self.is_api_down, true);
            }
            Observation::Liveness(_) | Observation::Event(_) | Observation::Version(_) => return false,
        }
        true
    }

    /// Returns `true` if `observation` is a node's periodic status report, which changes nothing but its
    /// heartbeat.
    pub fn is_heartbeat(&self, observation: &Observation) -> bool {
        let Observation::Nodes(Delta::Upsert(new)) = observation else { return false };
        let is_same = |old: &NodeRow| NodeRow { heartbeat: new.heartbeat, ..old.clone() } == *new;
        self.is_live() && self.nodes.get(&new.name).is_some_and(is_same)
    }

    /// Marks a table as listed and clears its failure.
    pub fn mark_listed(&mut self, table: TableKind) {
        self.listed.insert(table);
        self.failures.remove(&table);
    }

    fn apply_node_delta(&mut self, delta: Delta<NodeRow>) {
        match delta {
            Delta::Upsert(row) => self.upsert_node(row),
            delta => {
                apply(&mut self.nodes, delta);
                self.infer_control_plane_roles();
            }
        }
    }

    /// Applies pod changes in order and marks the pods as listed.
    pub fn apply_pod_deltas(&mut self, deltas: Vec<Delta<Shared<PodRow>>>) {
        let mut affects_roles = false;
        for delta in deltas {
            affects_roles |= match &delta {
                Delta::Reset(_) => true,
                Delta::Upsert(row) => roles::is_control_plane_pod(row),
                Delta::Remove(_) => false,
            };
            self.pods.apply_delta(delta, &self.budgets);
        }
        if affects_roles {
            self.infer_control_plane_roles();
        }
        self.mark_listed(TableKind::Pods);
    }

    /// Applies a PDB change, updates the pod index and marks the PDBs as listed.
    pub fn apply_budget_delta(&mut self, delta: Delta<BudgetRow>) {
        match delta {
            Delta::Reset(rows) => {
                let fresh: BTreeSet<_> = rows.iter().map(|row| row.key.clone()).collect();
                let previous = self.budgets().clone();
                previous.keys().filter(|key| !fresh.contains(*key)).for_each(|key| self.remove_budget(key));
                let mut has_new_selector = false;
                for row in rows {
                    has_new_selector |= self.budgets.upsert(row);
                }
                if has_new_selector {
                    self.pods.index_budgets(&self.budgets);
                }
            }
            Delta::Upsert(row) => {
                if self.budgets.upsert(row.clone()) {
                    self.pods.index_budget(&row);
                }
            }
            Delta::Remove(row) => self.remove_budget(&row.key),
        }
        self.mark_listed(TableKind::Budgets);
    }

    /// Replaces all PDBs.
    pub fn set_budgets(&mut self, rows: Vec<BudgetRow>) {
        self.apply_budget_delta(Delta::Reset(rows));
    }

    fn remove_budget(&mut self, key: &BudgetKey) {
        self.budgets.remove(key);
        self.pods.remove_budget(key);
    }

    pub fn pods(&self) -> &Pods {
        &self.pods
    }

    pub fn budgets(&self) -> &Table<BudgetRow> {
        self.budgets.rows()
    }

    /// Returns the PDBs that cover `pod`. The API server refuses to evict a pod that has more than one.
    pub fn budgets_covering<'s>(&'s self, pod: &PodRow) -> impl Iterator<Item = &'s BudgetRow> + use<'s> {
        self.budgets.covering(pod).into_iter()
    }

    /// Returns the PDBs in `namespace`.
    pub fn budgets_in(&self, namespace: &Text) -> impl Iterator<Item = &BudgetRow> {
        self.budgets.in_namespace(namespace)
    }

    /// Returns the unfinished pods that `budget` covers.
    pub fn pods_covered_by(&self, budget: &BudgetRow) -> impl Iterator<Item = &PodRow> {
        self.pods.covered_by(&budget.key).iter().map(|pod| &**pod).filter(|pod| !pod.is_finished())
    }

    /// Returns the pods of the workload of `pod`, and then the others that its PDBs cover.
    pub fn relatives<'s>(&'s self, pod: &'s PodRow) -> impl Iterator<Item = &'s PodRow> {
        let covered = self.budgets_covering(pod).flat_map(|budget| self.pods.covered_by(&budget.key));
        let others = covered.map(|other| &**other).filter(|other| !other.shares_workload(pod));
        self.pods.of_workload(pod).chain(others)
    }

    /// Returns `true` if the table has been listed, so that a missing row means the object does not exist.
    pub fn was_listed(&self, table: TableKind) -> bool {
        self.listed.contains(&table)
    }

    /// Returns `true` if the table has been listed and is currently readable.
    pub fn is_available(&self, table: TableKind) -> bool {
        self.was_listed(table) && !self.failures.contains_key(&table)
    }

    /// Returns `true` if both pods and PDBs are available, which predicting evictions requires.
    pub fn has_pods_and_budgets(&self) -> bool {
        self.is_available(TableKind::Pods) && self.is_available(TableKind::Budgets)
    }

    /// Returns the reason why a table currently cannot be read.
    pub fn failure(&self, table: TableKind) -> Option<&Failure> {
        self.failures.get(&table)
    }

    /// Clears all table failures, which no longer apply after a reconnect.
    pub fn clear_failures(&mut self) {
        self.failures.clear();
    }

    /// Returns `true` unless the API server is unreachable or nodes cannot be read.
    pub fn is_live(&self) -> bool {
        !self.is_api_down && !self.failures.contains_key(&TableKind::Nodes)
    }
}

impl PartialEq for ClusterState {
    fn eq(&self, other: &Self) -> bool {
        self.nodes == other.nodes
            && self.pods.rows() == other.pods.rows()
            && self.budgets() == other.budgets()
            && self.volumes == other.volumes
            && (&self.slots, &self.jobs) == (&other.slots, &other.jobs)
            && self.etcd == other.etcd
            && self.lock == other.lock
            && self.actors == other.actors
            && (&self.listed, &self.failures, self.is_api_down)
                == (&other.listed, &other.failures, other.is_api_down)
    }
}
