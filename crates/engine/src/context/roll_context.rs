//! State shared between a roll and its node runs.

use super::doubts::Doubts;
use super::run_state::FirstPass;
use crate::store::checkpoint::{AwaitedOwner, Checkpoint};
use crate::store::copier::Copier;
use crate::store::lock::LeaseRenewer;
use parking_lot::Mutex;
use pitstop_domain::cluster::pod_network::WorkingPath;
use pitstop_domain::cluster::workload::apps::{AppBefore, Application};
use pitstop_domain::health::endpoints::ServiceBefore;
use pitstop_domain::run::policy::WrapUp;
use pitstop_domain::{Baseline, NodeName, RunId, Stamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio_util::sync::CancellationToken;

/// Each of these nodes costs every later one a list of pods. A fault that spreads is on all of them.
const MAX_UNTESTED_NETWORKS: usize = 3;

/// The state of a roll that its node runs can access.
#[derive(Default)]
pub struct RollState {
    active_nodes: Mutex<BTreeSet<NodeName>>,
    /// The nodes that are verified after their update, or are drained in a roll that only drains.
    serviced_nodes: Mutex<BTreeSet<NodeName>>,
    /// The problems that existed before the first node started.
    baseline: Mutex<Option<Baseline>>,
    /// In a resumed roll of reboots, the boot ID of each node when the roll started.
    initial_boots: Mutex<BTreeMap<NodeName, String>>,
    apps: Mutex<ReadyPods>,
    /// The run whose lock the roll has taken over.
    pub(crate) took_over: Mutex<Option<RunId>>,
    /// Findings accepted when the roll was resumed, as name and reason.
    accepted: Mutex<BTreeMap<String, String>>,
    /// The number of workers in the roll, to which a percentage of `--max-unavailable` refers.
    pub(crate) workers: std::sync::OnceLock<usize>,
    pub(crate) nodes: std::sync::OnceLock<BTreeSet<NodeName>>,
    /// See [`crate::store::checkpoint::RecoveryState::untested_networks`].
    untested_networks: Mutex<BTreeMap<NodeName, Vec<WorkingPath>>>,
    awaited_owners: Mutex<Vec<AwaitedOwner>>,
    /// See [`crate::store::checkpoint::RecoveryState::known_owners`].
    known_owners: Mutex<BTreeSet<String>>,
    /// See [`crate::store::checkpoint::RecoveryState::accepted_apps`].
    accepted_apps: Mutex<BTreeSet<Application>>,
    /// Whether one of the four fields above has changed since the roll saved them.
    pub(crate) has_unsaved_checks: AtomicBool,
    /// Whether a node's drain may have begun, in this process or in an earlier one.
    pub(crate) may_have_drained: AtomicBool,
    /// Whether every node has been started.
    pub(crate) is_queue_empty: AtomicBool,
    /// The first pass of the roll's final check, made while the last node was verified.
    pub(crate) first_pass: Mutex<Option<FirstPass>>,
    /// When each node was returned to the external load balancers.
    pub(crate) returned_to_load_balancers: Mutex<BTreeMap<NodeName, Stamp>>,
    /// Whether a node run has reported that it may not publish its status.
    pub(crate) has_reported_status_denial: AtomicBool,
}

/// The handles that a node run inherits from its roll.
#[derive(Clone)]
pub struct RollContext {
    pub state: Arc<RollState>,
    /// Renews the maintenance lock that the roll holds. `None` if the roll runs without the lock.
    pub renewer: Option<Arc<LeaseRenewer>>,
    pub copier: Option<Arc<Copier>>,
    /// The roll's handover token, shared with each node run as `RunContext::hand_over`.
    pub hand_over: CancellationToken,
    pub doubts: Arc<Doubts>,
    pub wrap_up: Option<WrapUp>,
}

/// Ready pod counts per application.
#[derive(Default)]
struct ReadyPods {
    /// The baseline of every application that the roll has touched.
    expected: BTreeMap<Application, AppBefore>,
    /// The original state of each Service that has lost endpoints.
    services: Vec<ServiceBefore>,
    /// Whether `expected` or `services` changed since the roll last saved them.
    is_unsaved: bool,
    /// The counts on each active node before it was drained.
    displaced: BTreeMap<NodeName, BTreeMap<Application, usize>>,
}

impl RollState {
    /// Records the Ready pods on `node`, and raises the counts in `before` to those of the roll.
    pub(crate) fn record_node_pods(
        &self,
        node: &NodeName,
        on_node: impl Iterator<Item = (Application, usize)>,
        before: &mut [AppBefore],
    ) {
        self.apps.lock().displaced.insert(node.clone(), on_node.collect());
        self.raise_baseline(before);
    }

    /// Merges Ready counts into the roll's baseline without lowering it, and raises `before` to that baseline.
    pub(crate) fn raise_baseline(&self, before: &mut [AppBefore]) {
        let ReadyPods { expected, is_unsaved, .. } = &mut *self.apps.lock();
        for entry in before {
            let is_new = !expected.contains_key(&entry.app);
            let known = expected.entry(entry.app.clone()).or_insert_with(|| entry.clone());
            *is_unsaved |= is_new || known.ready < entry.ready;
            known.ready = known.ready.max(entry.ready);
            entry.ready = known.ready;
        }
    }

    /// Applies `refresh` to the baseline of an application that an earlier node has touched, and returns that.
    pub(crate) fn refresh_app(
        &self,
        app: &Application,
        refresh: impl FnOnce(&mut AppBefore),
    ) -> Option<AppBefore> {
        let ReadyPods { expected, is_unsaved, .. } = &mut *self.apps.lock();
        let known = expected.get_mut(app)?;
        let earlier = known.clone();
        refresh(known);
        *is_unsaved |= *known != earlier;
        Some(known.clone())
    }

    pub(crate) fn expected_apps(&self) -> Vec<AppBefore> {
        self.apps.lock().expected.values().cloned().collect()
    }

    pub(crate) fn accepted_apps(&self) -> BTreeSet<Application> {
        self.accepted_apps.lock().clone()
    }

    pub(crate) fn accept_apps(&self, apps: impl IntoIterator<Item = Application>) {
        self.accepted_apps.lock().extend(apps);
        self.has_unsaved_checks.store(true, Ordering::Relaxed);
    }

    pub(crate) fn serviced_nodes(&self) -> BTreeSet<NodeName> {
        self.serviced_nodes.lock().clone()
    }

    pub(crate) fn add_serviced(&self, nodes: impl IntoIterator<Item = NodeName>) {
        self.serviced_nodes.lock().extend(nodes);
    }

    /// Records the state of a Service before it lost endpoints. The first one is kept.
    pub(crate) fn expect_endpoints(&self, before: &ServiceBefore) {
        let mut apps = self.apps.lock();
        if apps.services.iter().all(|known| known.service != before.service) {
            apps.services.push(before.clone());
            apps.is_unsaved = true;
        }
    }

    /// Returns the baseline of applications and Services if it changed since the last call.
    pub(crate) fn take_unsaved(&self) -> Option<(Vec<AppBefore>, Vec<ServiceBefore>)> {
        let mut apps = self.apps.lock();
        let is_unsaved = std::mem::take(&mut apps.is_unsaved);
        is_unsaved.then(|| (apps.expected.values().cloned().collect(), apps.services.clone()))
    }

    /// Restores the baseline and the accepted findings from the roll's checkpoint.
    pub(crate) fn restore(&self, mut checkpoint: Checkpoint) {
        self.raise_baseline(&mut checkpoint.recovery.apps);
        self.apps.lock().services = checkpoint.recovery.services;
        *self.accepted.lock() = checkpoint.accepted_on_resume;
        *self.took_over.lock() = checkpoint.took_over;
        *self.untested_networks.lock() = checkpoint.recovery.untested_networks;
        *self.awaited_owners.lock() = checkpoint.recovery.awaited_owners;
        *self.known_owners.lock() = checkpoint.recovery.known_owners;
        *self.accepted_apps.lock() = checkpoint.recovery.accepted_apps;
    }

    pub(crate) fn known_owners(&self) -> BTreeSet<String> {
        self.known_owners.lock().clone()
    }

    pub(crate) fn claimed_owners(&self) -> Vec<AwaitedOwner> {
        self.awaited_owners.lock().clone()
    }

    /// Records that `node` will disturb all of `owners`, or returns one that another node has disturbed.
    pub(crate) fn claim_owners(
        &self,
        node: &NodeName,
        owners: &[AwaitedOwner],
    ) -> Result<(), Box<AwaitedOwner>> {
        let mut awaited = self.awaited_owners.lock();
        let is_wanted = |other: &AwaitedOwner| owners.iter().any(|owner| owner.key == other.key);
        if let Some(earlier) = awaited.iter().find(|other| other.node != *node && is_wanted(other)) {
            return Err(Box::new(earlier.clone()));
        }

        awaited.retain(|other| !is_wanted(other));
        awaited.extend_from_slice(owners);
        self.known_owners.lock().extend(owners.iter().map(|owner| owner.key.uid.clone()));
        self.has_unsaved_checks.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn release_owners(&self, owners: &[AwaitedOwner]) {
        self.awaited_owners.lock().retain(|other| !owners.contains(other));
        self.has_unsaved_checks.store(true, Ordering::Relaxed);
    }

    pub(crate) fn untested_networks(&self) -> BTreeMap<NodeName, Vec<WorkingPath>> {
        self.untested_networks.lock().clone()
    }

    pub(crate) fn defer_network_test(&self, node: &NodeName, paths: Vec<WorkingPath>) {
        let mut untested = self.untested_networks.lock();
        if untested.len() >= MAX_UNTESTED_NETWORKS {
            untested.pop_first();
        }
        untested.insert(node.clone(), paths);
        self.has_unsaved_checks.store(true, Ordering::Relaxed);
    }

    pub(crate) fn close_network_test(&self, node: &NodeName) {
        self.untested_networks.lock().remove(node);
        self.has_unsaved_checks.store(true, Ordering::Relaxed);
    }

    pub(crate) fn set_initial_boots(&self, boots: BTreeMap<NodeName, String>) {
        *self.initial_boots.lock() = boots;
    }

    /// Returns the boot ID that `node` must still have for a resumed roll to reboot it.
    pub(crate) fn initial_boot(&self, node: &NodeName) -> Option<String> {
        self.initial_boots.lock().get(node).filter(|boot| !boot.is_empty()).cloned()
    }

    /// Replaces the findings that the next node runs inherit as accepted.
    pub(crate) fn set_accepted(&self, accepted: BTreeMap<String, String>) {
        *self.accepted.lock() = accepted;
    }

    /// The findings accepted when the roll was resumed, as name and reason.
    pub(crate) fn accepted(&self) -> BTreeMap<String, String> {
        self.accepted.lock().clone()
    }

    /// Returns how many Ready pods of `app` were on active nodes other than those in `except`.
    pub(crate) fn displaced_pods(&self, except: &[NodeName], app: &Application) -> usize {
        let apps = self.apps.lock();
        let others = apps.displaced.iter().filter(|(node, _)| !except.contains(node));
        others.filter_map(|(_, pods)| pods.get(app)).sum()
    }

    /// Returns the applications that had pods on the active nodes.
    pub(crate) fn displaced_apps(&self) -> BTreeSet<Application> {
        self.apps.lock().displaced.values().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Returns the nodes whose runs are in progress.
    pub fn active_nodes(&self) -> BTreeSet<NodeName> {
        self.active_nodes.lock().clone()
    }

    /// Returns the problems that existed before the first node started, or `None` if they were not recorded.
    pub fn baseline(&self) -> Option<Baseline> {
        self.baseline.lock().clone()
    }

    /// Records the problems that existed before the first node started.
    pub(crate) fn set_baseline(&self, baseline: Baseline) {
        *self.baseline.lock() = Some(baseline);
    }

    /// Marks `node` as in progress.
    pub(crate) fn add_active(&self, node: &NodeName) {
        self.active_nodes.lock().insert(node.clone());
        *self.first_pass.lock() = None;
    }

    /// Marks `node` as no longer in progress and drops its pod counts.
    pub(crate) fn remove_active(&self, node: &NodeName) {
        self.active_nodes.lock().remove(node);
        self.apps.lock().displaced.remove(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::cluster::workload::apps::AppPods;
    use serde_json::json;

    #[test]
    fn application_that_shrinks_over_several_nodes_is_compared_with_the_first() {
        let roll = RollState::default();
        for (found, expected) in [(3, 3), (2, 3), (1, 3), (4, 4), (2, 4)] {
            let app = Application { namespace: "shop".into(), kind: "Deployment".into(), name: "web".into() };
            let mut before = [AppBefore { ready: found, ..AppBefore::of(&app, &AppPods::default()) }];
            roll.raise_baseline(&mut before);
            assert_eq!(before[0].ready, expected);
        }
    }

    #[test]
    fn service_that_loses_endpoints_over_several_nodes_is_compared_with_the_first() {
        let service = |endpoints: usize| -> ServiceBefore {
            let workload = json!({"namespace": "shop", "kind": "Deployment", "name": "web", "endpoints": endpoints, "outside": 0, "is_touched": true});
            serde_json::from_value(json!({"namespace": "shop", "name": "web", "workloads": [workload]}))
                .unwrap()
        };
        let roll = RollState::default();
        for endpoints in [3, 2, 1] {
            roll.expect_endpoints(&service(endpoints));
        }
        assert_eq!(roll.take_unsaved().unwrap().1, [service(3)]);
    }
}
