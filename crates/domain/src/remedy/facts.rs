//! The inputs for diagnosing a PDB.
//!
//! A value that could not be fetched is stored as an error message, so that unknown is never mistaken for
//! healthy.

use super::block::NodeChoice;
use super::impact::is_interchangeable;
use super::managers::Ownership;
use crate::base::ids::{PodKey, Text};
use crate::base::shared::Shared;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::autoscaler::{NodeProspect, Prospects};
use crate::cluster::budget::{Amount, BudgetConstraint, BudgetRow};
use crate::cluster::feed::TableKind;
use crate::cluster::inspection::{EvictionAnswer, EvictionAnswers, Inspection};
use crate::cluster::node::{NodeRow, Readiness};
use crate::cluster::operators::Operator;
use crate::cluster::owner_status::OwnerStatus;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::temporary_change::{BudgetSpec, ObjectKey};
use crate::cluster::workload::apps::AppPods;
use crate::cluster::workload::member::Membership;
use crate::cluster::workload::outlook::{PodOutlook, Surroundings};
use std::collections::BTreeMap;
use std::time::Duration;

/// The lease age above which the kube-controller-manager is considered to have no leader. The leader renews
/// its lease every 2s and loses it after 15s.
const LEASE_STALE_AFTER: Duration = Duration::from_secs(30);
/// How long after its grace period a pod may take to disappear.
const TERMINATION_SLACK: Duration = Duration::from_secs(30);

/// A value read from the cluster, or the reason why it is unknown.
pub type Fetched<T> = Result<T, String>;

/// A pod that the PDB selects.
#[derive(Debug, Clone, PartialEq)]
pub struct CoveredPod {
    pub row: Shared<PodRow>,
    /// Whether the pod needs to be evicted, as [`BudgetFacts::select`] determines.
    pub is_target: bool,
    /// Reasons other than the node selector why the pod cannot run elsewhere, such as node-local volumes.
    pub pins: Vec<String>,
    /// The pod's `metadata.resourceVersion` at the time it was fetched.
    pub resource_version: String,
}

impl CoveredPod {
    /// Wraps `row` and marks it as a target if its node is cordoned.
    pub fn new(row: Shared<PodRow>, nodes: &Table<NodeRow>) -> Self {
        let is_target = row.node.as_ref().and_then(|node| nodes.get(node)).is_some_and(|node| node.cordoned);
        Self { row, is_target, pins: Vec::new(), resource_version: String::new() }
    }
}

/// The update strategy of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strategy {
    Rolling {
        /// `maxSurge`.
        surge: Amount,
        /// `maxUnavailable`.
        unavailable: Amount,
    },
    Recreate,
    /// The StatefulSet strategy, which deletes each pod before its replacement starts.
    InPlace,
    /// Pods are only replaced after they are deleted manually.
    OnDelete,
    /// The workload has no strategy (a ReplicaSet) or an unrecognized one.
    None,
}

/// The rollout progress of a workload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rollout {
    /// `metadata.generation`.
    pub generation: i64,
    /// `status.observedGeneration`.
    pub observed: i64,
    /// `status.replicas`.
    pub replicas: i32,
    /// `status.updatedReplicas`.
    pub updated: i32,
    /// `status.availableReplicas`.
    pub available: i32,
    /// `spec.paused`.
    pub is_paused: bool,
    /// The status and reason of the `Progressing` condition. A `false` status means that the rollout is
    /// stuck.
    pub progressing: Option<(bool, String)>,
    /// The message of the `ReplicaFailure` condition, which is set if pods cannot be created, for example
    /// because of a quota.
    pub failure: Option<String>,
    /// The revision of a Deployment, and of each ReplicaSet that has one of the pods, by UID.
    pub revisions: BTreeMap<Text, u64>,
}

/// A `HorizontalPodAutoscaler` that targets a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Autoscaler {
    pub key: ObjectKey,
    /// `spec.minReplicas`, which defaults to 1 if unset.
    pub min: Option<i32>,
    /// `spec.maxReplicas`.
    pub max: i32,
    /// The autoscaler's owner and field managers. A KEDA ScaledObject appears as its controller.
    pub ownership: Ownership,
}

/// The top-level owner of some of a PDB's pods.
#[derive(Debug, Clone, PartialEq)]
pub struct Workload {
    pub key: ObjectKey,
    pub ownership: Ownership,
    /// `spec.replicas`, or `None` if the kind has no such field.
    pub replicas: Option<i32>,
    /// Whether it has a `scale` subresource and is not a StatefulSet.
    pub is_scalable: bool,
    pub strategy: Strategy,
    pub rollout: Rollout,
    /// Whether every container has a readiness probe, so that Ready means more than started.
    pub has_probe: bool,
    /// `spec.minReadySeconds`.
    pub min_ready: Duration,
    /// The annotation that the last `kubectl rollout restart` set on the template.
    pub restarted_at: Option<String>,
    /// A digest of the pod template without that annotation, which only a release changes.
    pub release: String,
    /// Describes a volume whose data outlasts the pod, such as `a persistent volume`.
    pub lasting_volume: Option<String>,
    /// Whether an annotation forbids a second copy.
    pub is_opted_out: bool,
    /// `metadata.resourceVersion`.
    pub version: String,
    pub autoscaler: Fetched<Option<Autoscaler>>,
    /// The UIDs of the workload and of the ReplicaSets between it and its pods.
    pub uids: Vec<Text>,
}

impl Workload {
    /// Returns whether the status reflects the current spec, and all replicas are updated and available.
    pub fn is_rolled_out(&self) -> bool {
        let rollout = &self.rollout;
        let desired = self.replicas.unwrap_or(0);
        rollout.observed >= rollout.generation
            && rollout.replicas == desired
            && rollout.available >= desired
            && (self.key.kind != "Deployment" || rollout.updated == desired)
    }

    /// Returns whether a rollout needs nothing more of its new pods, although old ones may still be counted.
    pub fn has_replaced_pods(&self) -> bool {
        let rollout = &self.rollout;
        let are_all_available =
            rollout.updated >= self.replicas.unwrap_or(0) && rollout.available >= rollout.replicas;
        rollout.observed >= rollout.generation && (rollout.updated == rollout.replicas || are_all_available)
    }

    /// Returns whether `kubectl rollout restart` would replace its pods, and keep one of them Ready meanwhile.
    pub fn survives_restart(&self) -> bool {
        let replicas = self.replicas.unwrap_or(0);
        match self.strategy {
            Strategy::Rolling { unavailable, .. } => {
                !self.rollout.is_paused && unavailable.resolve(replicas) < replicas
            }
            Strategy::InPlace => replicas > 1,
            Strategy::Recreate | Strategy::OnDelete | Strategy::None => false,
        }
    }

    /// Returns the name in kubectl's `kind/name` form, such as `deployment/web`.
    pub fn kubectl_name(&self) -> String {
        format!("{}/{}", self.key.kubectl_type(), self.key.name)
    }

    /// Returns whether the pod belongs to this workload, directly or through a ReplicaSet.
    pub fn owns(&self, pod: &PodRow) -> bool {
        pod.owner.as_ref().is_some_and(|owner| self.uids.contains(&owner.uid))
    }
}

/// The state of a PDB, its pods and their owners, as needed to diagnose a blocked eviction.
#[derive(Debug, Clone, PartialEq)]
pub struct BudgetFacts {
    pub now: Stamp,
    pub budget: BudgetRow,
    pub spec: BudgetSpec,
    pub ownership: Ownership,
    pub pods: Vec<CoveredPod>,
    pub node_choice: NodeChoice,
    /// Covered pods that have finished. The disruption controller looks up the scale of their owners too.
    pub finished_pods: Vec<Shared<PodRow>>,
    /// The other PDBs in the namespace.
    pub other_budgets: Vec<BudgetRow>,
    pub workloads: Fetched<Vec<Workload>>,
    /// The custom resource that the pods to move belong to. It is read only for a full diagnosis.
    pub owner: Option<OwnerStatus>,
    pub membership: Membership,
    pub evictions: EvictionAnswers,
    /// What the kubelet reports about a pod that runs but is not Ready.
    pub unready_report: Option<String>,
    pub nodes: Fetched<Table<NodeRow>>,
    /// The time since the kube-controller-manager, which computes every PDB's status, last renewed its lease.
    pub controller_lease_age: Fetched<Duration>,
    pub is_namespace_terminating: Fetched<bool>,
    /// The minor version of the API server.
    pub server_minor: Fetched<u32>,
    /// The whole cluster, in which remedies are played.
    pub cluster: Fetched<Shared<ClusterState>>,
    /// Whether the user may not list the nodes, or the pods of other namespaces.
    pub is_confined: bool,
    /// What was read about the replacements, if there is no `cluster` to hold it.
    pub lone_inspection: Shared<Inspection>,
    /// The pods of the namespace if a known operator manages a covered pod, which may have standbys under
    /// another PDB.
    pub peers: Vec<Shared<PodRow>>,
    /// What an autoscaler does for each unschedulable pod.
    pub prospects: BTreeMap<PodKey, NodeProspect>,
}

impl BudgetFacts {
    /// Builds the facts from the cached cluster state.
    ///
    /// This is enough to classify a block. Offering remedies requires the remaining fields, which must be
    /// fetched separately.
    pub fn from_state(budget: &BudgetRow, cluster: &ClusterState, now: Stamp) -> Self {
        let unread = || "not loaded".to_owned();
        let neighbors = || cluster.pods().in_namespace(&budget.key.namespace);
        let covered: Vec<&Shared<PodRow>> = if budget.uid.is_empty() {
            neighbors().filter(|pod| pod.application() == budget.key.name.as_str()).collect()
        } else {
            cluster.pods().covered_by(&budget.key).iter().collect()
        };
        let (ended, pods): (Vec<_>, Vec<_>) = covered.into_iter().partition(|pod| pod.is_finished());
        let is_operated = pods.iter().any(|pod| Operator::from_labels(&pod.labels).is_some());
        let peers = is_operated.then(neighbors).into_iter().flatten();
        let others = cluster.budgets_in(&budget.key.namespace).filter(|other| other.key != budget.key);
        let mut prospects = BTreeMap::new();
        let judge = std::cell::LazyCell::new(|| Prospects::new(cluster));
        for pod in pods.iter().filter(|pod| pod.unschedulable_reason().is_some()) {
            prospects.insert(pod.key.clone(), judge.of(pod));
        }

        Self {
            now,
            prospects,
            budget: budget.clone(),
            spec: BudgetSpec { demand: budget.demand, unhealthy: Some(budget.unhealthy) },
            ownership: Ownership::default(),
            pods: pods.into_iter().map(|pod| CoveredPod::new(pod.clone(), &cluster.nodes)).collect(),
            node_choice: NodeChoice::Preview,
            finished_pods: ended.into_iter().cloned().collect(),
            other_budgets: others.cloned().collect(),
            workloads: Err(unread()),
            owner: None,
            membership: Membership::default(),
            evictions: EvictionAnswers::default(),
            unready_report: None,
            nodes: match cluster.failure(TableKind::Nodes) {
                Some(failure) if !cluster.was_listed(TableKind::Nodes) => Err(failure.to_line()),
                _ => Ok(cluster.nodes.clone()),
            },
            controller_lease_age: Err(unread()),
            is_namespace_terminating: Err(unread()),
            server_minor: Err(unread()),
            cluster: Err(unread()),
            is_confined: false,
            lone_inspection: Shared::default(),
            peers: peers.cloned().collect(),
        }
    }

    pub(super) fn inspection(&self) -> &Inspection {
        self.cluster.as_ref().map_or(&self.lone_inspection, |cluster| &cluster.inspection)
    }

    /// Returns whether the PDB's status is unreliable because it is outdated, was not computed, or the
    /// controller is down.
    pub fn is_status_stale(&self) -> bool {
        !self.budget.has_valid_status() || self.is_controller_down()
    }

    pub(super) fn is_controller_down(&self) -> bool {
        self.controller_lease_age.as_ref().is_ok_and(|age| *age > LEASE_STALE_AFTER)
    }

    pub(super) fn outlook<'a>(&'a self, pod: &'a PodRow) -> PodOutlook<'a> {
        PodOutlook::of(pod, self.surroundings(pod), self.now)
    }

    pub(super) fn surroundings(&self, pod: &PodRow) -> Surroundings<'_> {
        Surroundings {
            node: self.node_of(pod),
            usual_startup: self.usual_startup(pod),
            fits_drained_node: false,
            awaits_node: self.prospects.get(&pod.key).is_some_and(NodeProspect::is_awaited),
        }
    }

    /// Describes the node that a pod of the PDB is waiting for, if there is one.
    pub fn describe_awaited_node(&self) -> Option<String> {
        let (pod, best) = self.prospects.iter().min_by_key(|(_, prospect)| *prospect)?;
        if best.is_awaited() { best.describe(&pod.name) } else { None }
    }

    /// A running pod is measured by its Ready siblings. Before that, it may be pulling an image that they had.
    fn usual_startup(&self, pod: &PodRow) -> Option<Duration> {
        let mut owners = self.workloads.iter().flatten().filter(|workload| workload.owns(pod));
        // The rollout has used up its own deadline.
        if owners.any(|owner| matches!(owner.rollout.progressing, Some((false, _)))) {
            return Some(Duration::ZERO);
        }
        if pod.has_ready_condition || pod.started.is_none() {
            return None;
        }

        let rows = self.pods.iter().map(|other| &*other.row);
        let ready = rows.filter(|other| other.has_ready_condition && other.owner == pod.owner).collect();
        Some(AppPods { ready, unready: Vec::new() }.startup_time()).filter(|usual| !usual.is_zero())
    }

    pub(super) fn is_past_termination(&self, pod: &PodRow) -> bool {
        pod.deleting.is_some_and(|deadline| self.now.since(deadline) > TERMINATION_SLACK)
    }

    /// Returns the pods of live nodes that stay Terminating, and so hold up the drain or their replacement.
    pub(super) fn stuck_terminating(&self) -> impl Iterator<Item = &PodRow> {
        let others = self.pods.iter().filter(|pod| !pod.is_target).map(|pod| &pod.row);
        let members = others.chain(&self.finished_pods).filter(|pod| !is_interchangeable(pod));
        let awaited = self.targets().map(|pod| &pod.row).chain(members).map(|pod| &**pod);
        awaited.filter(|pod| self.is_past_termination(pod) && self.dead_node_of(pod).is_none())
    }

    /// Returns the number of healthy pods from the PDB's status, or counts the pods if the status is stale.
    pub fn healthy(&self) -> i32 {
        let count_pods = || self.pods.iter().filter(|pod| self.budget.counts_as_healthy(&pod.row)).count();
        if self.is_status_stale() {
            i32::try_from(count_pods()).unwrap_or(i32::MAX)
        } else {
            self.budget.healthy
        }
    }

    /// Returns the pods, including finished ones, whose owner has no replica count. They prevent the
    /// controller from computing a PDB that depends on replica counts.
    pub fn unscalable_pods(&self) -> impl Iterator<Item = &PodRow> {
        let all = self.pods.iter().map(|pod| &pod.row).chain(&self.finished_pods).map(|row| &**row);
        all.filter(|row| row.has_unscalable_owner())
    }

    /// Returns the pods that need to be evicted.
    pub fn targets(&self) -> impl Iterator<Item = &CoveredPod> {
        self.pods.iter().filter(|pod| pod.is_target)
    }

    /// Returns the response for a target whose eviction a webhook refuses. One that will not move comes first.
    pub(super) fn interception(&self) -> Option<&EvictionAnswer> {
        let answers = self.targets().filter_map(|pod| self.evictions.pods.get(&pod.row.key));
        answers.filter(|it| it.refusal().is_some()).max_by_key(|it| matches!(it, EvictionAnswer::Refused(_)))
    }

    /// Returns the workload that owns the covered pods, or `None` unless exactly one is known.
    pub fn single_workload(&self) -> Option<&Workload> {
        match self.workloads.as_deref() {
            Ok([only]) => Some(only),
            _ => None,
        }
    }

    /// Returns the workload that owns the targets, or the PDB's only workload.
    pub fn target_workload(&self) -> Option<&Workload> {
        let workloads = self.workloads.as_ref().ok()?;
        let of_target =
            self.targets().find_map(|pod| workloads.iter().find(|workload| workload.owns(&pod.row)));
        of_target.or_else(|| self.single_workload())
    }

    /// Returns the other PDBs that also select `pod`.
    pub fn overlapping<'a>(&'a self, pod: &'a PodRow) -> impl Iterator<Item = &'a BudgetRow> {
        self.other_budgets.iter().filter(move |other| other.covers(pod))
    }

    /// Returns whether these facts describe pods that no PDB covers.
    pub fn is_unprotected(&self) -> bool {
        self.budget.uid.is_empty()
    }

    /// Counts the pods that stay Terminating because their node is down.
    pub fn stranded(&self) -> i32 {
        let pods = self
            .pods
            .iter()
            .filter(|pod| pod.row.deleting.is_some() && self.dead_node_of(&pod.row).is_some());
        i32::try_from(pods.count()).unwrap_or(i32::MAX)
    }

    /// Returns how many pods can be healthy. With an absolute `minAvailable`, the PDB's status counts every
    /// pod that exists, so a stranded or finished pod is counted in addition to its replacement.
    pub(super) fn expected(&self) -> i32 {
        let expected = self.budget.expected;
        let workloads = self.workloads.as_ref().ok().filter(|workloads| !workloads.is_empty());
        let replicas: Option<i32> = workloads.and_then(|all| all.iter().map(|it| it.replicas).sum());
        let mut unfinished = expected;
        if matches!(self.budget.demand, BudgetConstraint::MinAvailable(Amount::Pods(_))) {
            unfinished = unfinished.min(i32::try_from(self.pods.len()).unwrap_or(i32::MAX));
        }
        unfinished.saturating_sub(self.stranded()).max(replicas.unwrap_or(expected)).min(expected)
    }

    /// Returns the pod's node if its readiness is `Unknown`, in which case no kubelet can terminate the pod.
    pub fn dead_node_of(&self, pod: &PodRow) -> Option<&NodeRow> {
        self.node_of(pod).filter(|node| node.readiness == Readiness::Unknown)
    }

    /// Returns the dead node that matters most: that of the targets, or else of any other pod.
    pub fn dead_node(&self) -> Option<&NodeRow> {
        self.targets().chain(&self.pods).find_map(|pod| self.dead_node_of(&pod.row))
    }

    /// Returns the pods whose status is current, which excludes those on a dead node.
    pub(super) fn reachable_pods(&self) -> impl Iterator<Item = &CoveredPod> {
        self.pods.iter().filter(|pod| self.dead_node_of(&pod.row).is_none())
    }

    /// Returns the node that `pod` is scheduled on, if it is known.
    pub fn node_of(&self, pod: &PodRow) -> Option<&NodeRow> {
        self.nodes.as_ref().ok()?.get(pod.node.as_ref()?)
    }

    /// Returns the covered pod with the given key.
    pub fn pod(&self, key: &PodKey) -> Option<&CoveredPod> {
        self.pods.iter().find(|pod| pod.row.key == *key)
    }
}
