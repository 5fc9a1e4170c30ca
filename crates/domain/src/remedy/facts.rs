//! What a diagnosis is made from. What could not be read is there as the words why not: unknown is never taken for
//! good.

use super::impact::NodeImpact;
use super::keepers::Keepers;
use crate::budget::{Amount, BudgetRow};
use crate::change::{BudgetSpec, ObjectKey};
use crate::cluster::ClusterState;
use crate::feed::KeptTable;
use crate::ids::{NodeName, PodKey, Text};
use crate::node::{NodeRow, Readiness};
use crate::operators::Operator;
use crate::pod::PodRow;
use crate::shared::Shared;
use crate::table::Table;
use crate::time::Stamp;
use std::time::Duration;

/// The leader of the kube-controller-manager renews its lease every 2 s and loses it after 15 s: one that was not renewed
/// for longer than this has no leader.
pub(super) const LEASE_STALE: Duration = Duration::from_secs(30);

/// A fact, or why it is not known.
pub type Learned<T> = Result<T, String>;

/// One pod that the budget covers.
#[derive(Debug, Clone, PartialEq)]
pub struct CoveredPod {
    pub row: Shared<PodRow>,
    /// It is to move: it is on a cordoned node, or was named.
    pub is_target: bool,
    /// Why it can start nowhere else, besides its node selector: volumes of this node.
    pub pins: Vec<String>,
    /// `metadata.resourceVersion` as it was read.
    pub version: String,
}

impl CoveredPod {
    /// A pod that is to move when its node is cordoned: somebody wants it to go.
    pub fn of(row: Shared<PodRow>, nodes: &Table<NodeRow>) -> Self {
        let node = row.node.as_ref().and_then(|node| nodes.get(node));
        Self {
            is_target: node.is_some_and(|node| node.cordoned),
            row,
            pins: Vec::new(),
            version: String::new(),
        }
    }

    /// Runs, is not Ready, and does not look as if it only needs time.
    pub fn is_sick(&self) -> bool {
        !self.row.ready && self.row.deleting.is_none() && (self.row.restarts > 1 || self.ails().is_some())
    }

    /// The reason that its container gives for not running.
    pub fn ails(&self) -> Option<&str> {
        let reason = self.row.waiting.as_deref()?;
        let word = reason.split(':').next().unwrap_or(reason);
        matches!(
            word,
            "CrashLoopBackOff"
                | "ImagePullBackOff"
                | "ErrImagePull"
                | "InvalidImageName"
                | "ErrImageNeverPull"
                | "CreateContainerConfigError"
                | "CreateContainerError"
                | "RunContainerError"
        )
        .then_some(reason)
    }

    /// Not Ready, and not known to be ill: started a while ago at most.
    pub fn is_starting(&self) -> bool {
        !self.row.ready && self.row.deleting.is_none() && !self.is_sick() && self.row.unplaced().is_none()
    }
}

/// How a workload replaces its pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strategy {
    Rolling {
        /// `maxSurge`.
        surge: Amount,
        /// `maxUnavailable`.
        unavailable: Amount,
    },
    Recreate,
    /// A StatefulSet's: one pod is gone before its successor starts.
    InPlace,
    /// Only pods that somebody deletes are replaced.
    OnDelete,
    /// None of its own (a ReplicaSet), or one that is not known.
    None,
}

/// How far a workload's rollout is.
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
    /// Condition Progressing: its reason when it is True, and when False (the rollout is stuck).
    pub progressing: Option<(bool, String)>,
    /// The message of condition `ReplicaFailure`: pods cannot be created (a quota).
    pub failure: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Autoscaler {
    pub key: ObjectKey,
    /// `spec.minReplicas`; `None` = 1.
    pub min: Option<i32>,
    /// `spec.maxReplicas`.
    pub max: i32,
    /// Who keeps it; a KEDA ScaledObject shows as its controller.
    pub keepers: Keepers,
}

/// What is at the top of the owners of some covered pods.
#[derive(Debug, Clone, PartialEq)]
pub struct Workload {
    pub key: ObjectKey,
    pub keepers: Keepers,
    /// `spec.replicas`; `None` where the kind has none.
    pub replicas: Option<i32>,
    /// Whether the kind has a scale that pitstop sets (apps/v1 Deployment, ReplicaSet).
    pub is_scalable: bool,
    pub strategy: Strategy,
    pub rollout: Rollout,
    /// Every container has a readiness probe: Ready then means more than started.
    pub has_probe: bool,
    /// Mounts claims: `ReadWriteOnce` volumes follow one node.
    pub claims: bool,
    /// No two of its pods may share a node (required anti-affinity by host name).
    pub spreads: bool,
    pub autoscaler: Learned<Option<Autoscaler>>,
    /// Uids of what stands between it and its pods (ReplicaSets), and its own.
    pub uids: Vec<Text>,
}

impl Workload {
    /// `deployment/web`, as kubectl takes it.
    pub fn word(&self) -> String {
        format!("{}/{}", self.key.kind.to_lowercase(), self.key.name)
    }

    pub fn owns(&self, pod: &PodRow) -> bool {
        pod.owner.as_ref().is_some_and(|owner| self.uids.contains(&owner.uid))
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct BudgetFacts {
    pub now: Stamp,
    pub budget: BudgetRow,
    pub spec: BudgetSpec,
    pub keepers: Keepers,
    pub pods: Vec<CoveredPod>,
    /// Those that have ended: the controller of budgets asks for the size of their owners too.
    pub ended: Vec<Shared<PodRow>>,
    pub others: Vec<BudgetRow>,
    pub workloads: Learned<Vec<Workload>>,
    pub nodes: Learned<Table<NodeRow>>,
    /// How long ago the kube-controller-manager renewed its lease: it computes every budget's status.
    pub controller: Learned<Duration>,
    pub ends: Learned<bool>,
    pub minor: Learned<u32>,
    pub room: Learned<Vec<NodeName>>,
    /// The pods of the namespace if a known operator manages a covered pod, which may have standbys under another PDB.
    pub peers: Vec<Shared<PodRow>>,
    /// The effect of deleting every pod on the node of the first target.
    pub node_impact: Learned<NodeImpact>,
}

impl BudgetFacts {
    /// What the state of the cluster tells: enough to name the class. A remedy needs the rest, which is read for it.
    pub fn from_state(budget: &BudgetRow, cluster: &ClusterState, now: Stamp) -> Self {
        let unread = || "not read".to_owned();
        let covered: Vec<&Shared<PodRow>> = if budget.uid.is_empty() {
            cluster
                .pods()
                .within(&budget.key.namespace)
                .filter(|pod| pod.application() == budget.key.name.as_str())
                .collect()
        } else {
            cluster.pods().covered(&budget.key).iter().collect()
        };
        let (ended, pods): (Vec<_>, Vec<_>) = covered.into_iter().partition(|pod| pod.is_finished());
        let is_operated = pods.iter().any(|pod| Operator::of(&pod.labels).is_some());
        let peers = is_operated.then(|| cluster.pods().within(&budget.key.namespace)).into_iter().flatten();
        let others = cluster.budgets_in(&budget.key.namespace).filter(|other| other.key != budget.key);
        Self {
            now,
            budget: budget.clone(),
            spec: BudgetSpec { demand: budget.demand, unhealthy: Some(budget.unhealthy) },
            keepers: Keepers::default(),
            pods: pods.into_iter().map(|pod| CoveredPod::of(pod.clone(), &cluster.nodes)).collect(),
            ended: ended.into_iter().cloned().collect(),
            others: others.cloned().collect(),
            workloads: Err(unread()),
            nodes: match cluster.trouble(KeptTable::Nodes) {
                Some(report) if !cluster.has(KeptTable::Nodes) => Err(report.line()),
                _ => Ok(cluster.nodes.clone()),
            },
            controller: Err(unread()),
            ends: Err(unread()),
            minor: Err(unread()),
            room: Err(unread()),
            peers: peers.cloned().collect(),
            node_impact: Err(unread()),
        }
    }

    /// Whether the budget's status says nothing of now: of an older spec, not computed, or its controller is away.
    pub fn is_dead(&self) -> bool {
        !self.budget.is_counted() || self.controller.as_ref().is_ok_and(|age| *age > LEASE_STALE)
    }

    /// How many pods are healthy: by the budget's status, or by themselves where that is dead.
    pub fn healthy(&self) -> i32 {
        let own = || self.pods.iter().filter(|pod| self.budget.counts(&pod.row)).count();
        if self.is_dead() { i32::try_from(own()).unwrap_or(i32::MAX) } else { self.budget.healthy }
    }

    /// Pods whose owner has no size, ended ones among them: a budget that needs the sizes is not computed with them.
    pub fn sizeless(&self) -> impl Iterator<Item = &PodRow> {
        let all = self.pods.iter().map(|pod| &pod.row).chain(&self.ended).map(|row| &**row);
        all.filter(|row| {
            let kind = row.owner.as_ref().filter(|owner| owner.is_builtin()).map(|owner| owner.kind.as_str());
            matches!(kind, Some("Job" | "DaemonSet" | "Node"))
        })
    }

    pub fn targets(&self) -> impl Iterator<Item = &CoveredPod> {
        self.pods.iter().filter(|pod| pod.is_target)
    }

    /// The one workload of all covered pods; `None` = several, none, or not known.
    pub fn only_workload(&self) -> Option<&Workload> {
        match self.workloads.as_deref() {
            Ok([only]) => Some(only),
            _ => None,
        }
    }

    pub fn overlapping<'a>(&'a self, pod: &'a PodRow) -> impl Iterator<Item = &'a BudgetRow> {
        self.others.iter().filter(move |other| other.covers(pod))
    }

    /// Pods under no budget: what holds them is something else.
    pub fn is_unprotected(&self) -> bool {
        self.budget.uid.is_empty()
    }

    /// The dead node that a pod is on: nobody stops it there.
    pub fn grave(&self, pod: &PodRow) -> Option<&NodeRow> {
        self.node_of(pod).filter(|node| node.readiness == Readiness::Unknown)
    }

    pub fn node_of(&self, pod: &PodRow) -> Option<&NodeRow> {
        self.nodes.as_ref().ok()?.get(pod.node.as_ref()?)
    }

    pub fn pod(&self, key: &PodKey) -> Option<&CoveredPod> {
        self.pods.iter().find(|pod| pod.row.key == *key)
    }
}
