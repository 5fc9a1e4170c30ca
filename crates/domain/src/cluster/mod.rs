//! The in-memory model of a cluster: indexed tables of compact rows, updated incrementally.
//!
//! The console, the engine, forecasts, rolling updates and PDB remedies all read this model, so each rule about a
//! cluster is implemented once. Clones are cheap and unaffected by later updates, so long computations work on a clone.

mod order;
mod pods;
mod roles;
mod stored;
#[cfg(test)]
mod tests;

pub use pods::Pods;
pub use roles::name_control_planes;

use super::actor::Actor;
use super::budget::BudgetRow;
use super::etcd::EtcdView;
use super::feed::{Delta, KeptTable, Liveness, Observation, apply, beat};
use super::ids::{NodeName, Text};
use super::job::JobRow;
use super::lock::LeaseRow;
use super::node::NodeRow;
use super::placement::{SlotRow, VolumeRow};
use super::pod::PodRow;
use super::report::{FailureKind, Report};
use super::shared::Shared;
use super::table::Table;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The last observed state of a cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "stored::Stored", into = "stored::Stored")]
pub struct ClusterState {
    pub nodes: Table<NodeRow>,
    pods: Pods,
    budgets: Table<BudgetRow>,
    pub volumes: Table<VolumeRow>,
    pub slots: Table<SlotRow>,
    pub jobs: Table<JobRow>,
    pub etcd: Option<EtcdView>,
    /// Nodes that are expected to host an etcd member, whether or not it responds.
    pub etcd_hosts: BTreeSet<NodeName>,
    /// The API server addresses behind the `kubernetes` Service.
    api_servers: Vec<String>,
    pub lock: Option<LeaseRow>,
    pub actors: Vec<Actor>,
    /// Tables that have been listed at least once.
    listed: BTreeSet<KeptTable>,
    /// Tables that currently cannot be read, with the cause.
    trouble: BTreeMap<KeptTable, Report>,
    is_away: bool,
    order: order::Order,
}

impl ClusterState {
    /// Builds a state from complete lists of nodes, pods and PDBs.
    pub fn of(
        nodes: impl IntoIterator<Item = impl Into<Shared<NodeRow>>>,
        pods: impl IntoIterator<Item = impl Into<Shared<PodRow>>>,
        budgets: impl IntoIterator<Item = BudgetRow>,
    ) -> Self {
        let mut state = Self::of_nodes(nodes);
        state.put_budgets(budgets.into_iter().collect());
        state.put_pods(pods.into_iter().collect());
        state
    }

    /// Replaces all pods and indexes them by PDB.
    pub fn put_pods(&mut self, mut pods: Pods) {
        for budget in self.budgets.values() {
            pods.cover(budget);
        }
        self.pods = pods;
        self.name_control_planes();
        self.is_listed(KeptTable::Pods);
    }

    /// Stores the result of listing a table: passes the rows to `store` on success, or records the failure.
    pub fn read<T>(
        &mut self,
        kept: KeptTable,
        answer: Result<T, impl Into<Report>>,
        put: impl FnOnce(&mut Self, T),
    ) {
        match answer {
            Ok(rows) => {
                put(self, rows);
                self.is_listed(kept);
            }
            Err(error) => drop(self.trouble.insert(kept, error.into())),
        }
    }

    /// Returns `self` if `table` has been listed and is readable, or the failure otherwise.
    pub fn knowing(&self, kept: KeptTable) -> Result<&Self, Report> {
        match self.trouble(kept) {
            Some(report) => Err(report.clone()),
            None if self.has(kept) => Ok(self),
            None => Err(Report::new(FailureKind::Local, "not listed yet")),
        }
    }

    /// Builds a state from nodes only. Pods and PDBs remain unknown.
    pub fn of_nodes(nodes: impl IntoIterator<Item = impl Into<Shared<NodeRow>>>) -> Self {
        Self {
            nodes: nodes.into_iter().collect(),
            listed: BTreeSet::from([KeptTable::Nodes]),
            ..Self::default()
        }
    }

    /// Applies an observation from a watch and returns whether the state changed.
    pub fn see(&mut self, seen: Observation) -> bool {
        match seen {
            Observation::Nodes(delta) => {
                self.change_nodes(delta);
                self.is_listed(KeptTable::Nodes);
            }
            Observation::Heartbeats(beats) => beat(&mut self.nodes, beats),
            Observation::PodsArriving(rows) => {
                self.pods.arrive(rows, &self.budgets);
                return false;
            }
            Observation::Pods(deltas) => self.change_pods(deltas),
            Observation::Budgets(delta) => self.change_budgets(delta),
            Observation::Volumes(delta) => {
                apply(&mut self.volumes, delta);
                self.is_listed(KeptTable::Volumes);
            }
            Observation::Slots(delta) => {
                apply(&mut self.slots, delta);
                self.is_listed(KeptTable::Slots);
            }
            Observation::Jobs(delta) => {
                apply(&mut self.jobs, delta);
                self.is_listed(KeptTable::Jobs);
            }
            Observation::Lock(mut lock) => {
                // Listing the lease again is not a renewal.
                if let Some((new, old)) =
                    lock.as_mut().zip(self.lock.as_ref()).filter(|(new, old)| new.is_still(old))
                {
                    new.observed = old.observed.or(new.observed);
                }
                self.lock = lock;
            }
            Observation::ApiServers(addresses) => self.served_at(addresses),
            Observation::EtcdHosts(hosts) => self.etcd_hosts = hosts,
            Observation::Trouble(kept, Some(report)) => {
                return self.trouble.insert(kept, report).is_none();
            }
            Observation::Trouble(kept, None) => return self.trouble.remove(&kept).is_some(),
            Observation::Liveness(Liveness::Live(_)) => return std::mem::take(&mut self.is_away),
            Observation::Liveness(Liveness::Failing { .. }) => {
                return !std::mem::replace(&mut self.is_away, true);
            }
            Observation::Liveness(_) | Observation::Event(_) | Observation::Version(_) => return false,
        }
        true
    }

    /// Marks a table as listed and clears its failure.
    pub fn is_listed(&mut self, kept: KeptTable) {
        self.listed.insert(kept);
        self.trouble.remove(&kept);
    }

    fn change_nodes(&mut self, delta: Delta<NodeRow>) {
        match delta {
            Delta::Upsert(row) => self.put_node(row),
            delta => {
                apply(&mut self.nodes, delta);
                self.name_control_planes();
            }
        }
    }

    /// Applies pod changes in order and marks the pods as listed.
    pub fn change_pods(&mut self, deltas: Vec<Delta<Shared<PodRow>>>) {
        let mut tells_roles = false;
        for delta in deltas {
            tells_roles |= match &delta {
                Delta::Reset(_) => true,
                Delta::Upsert(row) => roles::is_control_plane_pod(row),
                Delta::Remove(_) => false,
            };
            self.pods.change(delta, &self.budgets);
        }
        if tells_roles {
            self.name_control_planes();
        }
        self.is_listed(KeptTable::Pods);
    }

    /// Applies a PDB change, updates the pod index and marks the PDBs as listed.
    pub fn change_budgets(&mut self, delta: Delta<BudgetRow>) {
        match delta {
            Delta::Reset(rows) => {
                let fresh: BTreeSet<_> = rows.iter().map(|row| row.key.clone()).collect();
                let gone: Vec<_> = self.budgets.keys().filter(|key| !fresh.contains(*key)).cloned().collect();
                for key in gone {
                    self.budgets.remove(&key);
                    self.pods.uncover(&key);
                }
                for row in rows {
                    self.put_budget(row);
                }
            }
            Delta::Upsert(row) => self.put_budget(row),
            Delta::Remove(row) => {
                self.budgets.remove(&row.key);
                self.pods.uncover(&row.key);
            }
        }
        self.is_listed(KeptTable::Budgets);
    }

    /// Replaces all PDBs.
    pub fn put_budgets(&mut self, rows: Vec<BudgetRow>) {
        self.change_budgets(Delta::Reset(rows));
    }

    fn put_budget(&mut self, row: BudgetRow) {
        if self.budgets.get(&row.key).is_none_or(|old| old.selector != row.selector) {
            self.pods.cover(&row);
        }
        self.budgets.insert(row);
    }

    pub fn pods(&self) -> &Pods {
        &self.pods
    }

    pub fn budgets(&self) -> &Table<BudgetRow> {
        &self.budgets
    }

    /// Returns the PDBs that cover `pod`. The API server refuses to evict a pod that has more than one.
    pub fn budgets_of<'s>(&'s self, pod: &PodRow) -> impl Iterator<Item = &'s BudgetRow> {
        pods::budgets_in(&self.budgets, &pod.key.namespace).filter(|budget| budget.covers(pod))
    }

    /// Returns the PDBs in `namespace`.
    pub fn budgets_in(&self, namespace: &Text) -> impl Iterator<Item = &BudgetRow> {
        pods::budgets_in(&self.budgets, namespace)
    }

    /// Returns the unfinished pods that `budget` covers.
    pub fn covered(&self, budget: &BudgetRow) -> impl Iterator<Item = &PodRow> {
        self.pods.covered(&budget.key).iter().map(|pod| &**pod).filter(|pod| !pod.is_finished())
    }

    /// Returns `true` if the table has been listed, so that a missing row means the object does not exist.
    pub fn has(&self, kept: KeptTable) -> bool {
        self.listed.contains(&kept)
    }

    /// Returns `true` if the table has been listed and is currently readable.
    pub fn knows(&self, kept: KeptTable) -> bool {
        self.has(kept) && !self.trouble.contains_key(&kept)
    }

    /// Returns `true` if both pods and PDBs are available, which predicting evictions requires.
    pub fn knows_pods(&self) -> bool {
        self.knows(KeptTable::Pods) && self.knows(KeptTable::Budgets)
    }

    /// Returns the reason why a table currently cannot be read.
    pub fn trouble(&self, kept: KeptTable) -> Option<&Report> {
        self.trouble.get(&kept)
    }

    /// Clears all table failures, which no longer apply after a reconnect.
    pub fn forget_trouble(&mut self) {
        self.trouble.clear();
    }

    /// Returns `true` unless the API server is unreachable or nodes cannot be read.
    pub fn is_live(&self) -> bool {
        !self.is_away && !self.trouble.contains_key(&KeptTable::Nodes)
    }
}

impl PartialEq for ClusterState {
    fn eq(&self, other: &Self) -> bool {
        self.nodes == other.nodes
            && self.pods.rows() == other.pods.rows()
            && self.budgets == other.budgets
            && self.volumes == other.volumes
            && (&self.slots, &self.jobs) == (&other.slots, &other.jobs)
            && self.etcd == other.etcd
            && self.lock == other.lock
            && self.actors == other.actors
            && (&self.listed, &self.trouble, self.is_away) == (&other.listed, &other.trouble, other.is_away)
    }
}
