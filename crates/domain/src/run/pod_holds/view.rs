//! What a drain sees at one moment.

use super::hold::PodHold;
use super::other_runs::OtherRun;
use super::pacing::Replicas;
use super::pinned::Verification;
use super::surge::Successor;
use crate::base::ids::{NodeName, PodKey, Text};
use crate::base::time::Stamp;
use crate::cluster::autoscaler::{Denial, NodeWaitState};
use crate::cluster::feed::TableKind;
use crate::cluster::inspection::Hazard;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::webhook_cycle::AwaitedWebhook;
use crate::cluster::workload::apps::{AppBefore, Application};
use crate::forecast::drain::{Forecast, Replacement};
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
use crate::forecast::wave::Wave;
use crate::health::gate::GateId;
use crate::run::planned_harm::PlannedHarm;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub struct DrainView<'a> {
    /// The pods that have yet to leave the drain's nodes.
    pub targets: Vec<Target<'a>>,
    /// The pods that are being evicted or have left.
    pub evicted: BTreeSet<&'a PodKey>,
    pub nodes: Vec<&'a NodeName>,
    /// The nodes that the other drains of the same roll have.
    pub siblings: BTreeSet<NodeName>,
    /// The nodes that other runs were draining at the last read.
    pub other_runs: &'a BTreeMap<NodeName, OtherRun>,
    /// For how long this run had been renewing its note on each node by then. Lacks those whose renewal is overdue.
    pub renewed_for: BTreeMap<NodeName, Duration>,
    pub renewal_error: Option<String>,

    /// Has the PDBs, and the pods unless there are too many to watch.
    pub cluster: &'a ClusterState,
    /// The pods of single namespaces, if `cluster` has none.
    pub polled: &'a BTreeMap<Text, Vec<PodRow>>,
    /// The rows that a direct read has shown to be outdated. Such a pod counts as gone until its row changes.
    pub refuted: &'a BTreeMap<PodKey, PodRow>,
    /// The UID of the owner of each workload that has one, in the namespaces that have been read.
    pub parents: &'a BTreeMap<Text, BTreeMap<Application, Text>>,
    /// Whether a node is coming, for each application that has an unschedulable pod.
    pub node_waits: BTreeMap<&'a Application, &'a NodeWaitState>,
    pub forecast: Option<LatestForecast<'a>>,
    pub forecast_error: Option<&'a str>,
    pub inspection_error: Option<&'a str>,

    pub options: &'a DrainOptions,
    pub is_accepted: &'a dyn Fn(&GateId) -> bool,
    /// Whether this is a remedy whose downtime the user has confirmed.
    pub is_downtime_confirmed: bool,
    /// The applications as they were before the run.
    pub baseline: &'a [AppBefore],
    pub planned: &'a BTreeMap<NodeName, PlannedHarm>,

    /// The applications that this drain has reserved among those of its roll.
    pub reserved: BTreeSet<&'a Application>,
    /// The applications that the journal lists as requesting a node.
    pub node_requesters: &'a BTreeSet<Application>,
    pub verification: Verification,

    pub now: Stamp,
    /// The time since the drain began. Timeouts use it, because the clock can jump.
    pub elapsed: Duration,
}

/// A pod that has to leave its node.
pub struct Target<'a> {
    pub row: &'a PodRow,
    pub class: &'a PodClass,
    pub wave: Wave,
    pub progress: Progress,
    /// The number of times that its eviction was refused.
    pub refusals: u32,
    /// The reason for the last refusal, while the retry only waits for an inspection.
    pub refusal: Option<&'a str>,
    /// Whether it is blocked or slow, so that the later waves have stopped waiting for it.
    pub is_bypassed: bool,
    /// Whether nothing but an intervention lets it leave.
    pub has_obstacle: bool,
    pub is_node_down: bool,
    /// Whether its platform starts a node for each pod, as Fargate does.
    pub gets_own_node: bool,
    pub inspected: Option<Inspected<'a>>,
    pub successor: Option<&'a Successor>,
    /// Its hold in the previous decision.
    pub hold: Option<&'a PodHold>,
}

/// How far the eviction of a pod has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The drain is not working on its node.
    Inactive,
    Waiting,
    WaitingForPdb,
    /// Its eviction is in flight, or it is terminating.
    Leaving,
}

/// The result of a pod's last inspection.
pub struct Inspected<'a> {
    pub is_recent: bool,
    pub hazard: Option<&'a Hazard>,
    /// A webhook that must get a backend before the pod leaves.
    pub webhook: Option<&'a AwaitedWebhook>,
}

/// The forecast that the drain has repeated most recently.
pub struct LatestForecast<'a> {
    pub pods: &'a BTreeMap<PodKey, Forecast>,
    /// Whether the replacements compete for capacity, so that their order matters.
    pub is_tight: bool,
    /// Whether the autoscaler is getting a node for any pod of the cluster.
    pub is_node_coming: bool,
    pub is_recent: bool,
    /// The pods that were evicted after it was requested.
    pub later_evictions: Vec<&'a PodKey>,
    /// Whether it has seen the replacement of every evicted pod.
    pub is_at_rest: bool,
}

impl Target<'_> {
    pub(super) fn is_unsent(&self) -> bool {
        matches!(self.progress, Progress::Waiting | Progress::WaitingForPdb)
            && matches!(self.class, PodClass::Evict | PodClass::Finished)
    }
}

impl LatestForecast<'_> {
    /// Returns whether the replacement of `pod` gets capacity on a node that exists.
    pub(super) fn has_capacity_for(&self, pod: &PodKey) -> bool {
        self.pods.get(pod).is_some_and(|pod| pod.replacement == Replacement::Elsewhere)
    }
}

impl DrainView<'_> {
    /// Returns whether the pods of `node` are going to be evicted, by this drain or by its roll.
    pub(super) fn is_drained(&self, node: &NodeName) -> bool {
        self.nodes.contains(&node) || self.siblings.contains(node)
    }

    /// Returns the pods of `namespace`, if they are known.
    pub(super) fn pods_in(&self, namespace: &Text) -> Option<Vec<&PodRow>> {
        let mut pods = known_pods(self.cluster, self.polled, namespace)?;
        pods.retain(|pod| self.refuted.get(&pod.key) != Some(*pod));
        Some(pods)
    }

    pub(super) fn pods_of(&self, app: &Application) -> Option<Vec<&PodRow>> {
        let mut pods = self.pods_in(&app.namespace)?;
        pods.retain(|pod| {
            pod.workload() == Some(app.name.as_str()) && Application::from_pod(pod).as_ref() == Some(app)
        });
        Some(pods)
    }

    /// Counts the pods of `app`, if they are known.
    pub(super) fn replicas(&self, app: &Application) -> Option<Replicas> {
        let pods = self.pods_of(app)?;
        let mut replicas =
            Replicas::count(pods.iter().copied(), &self.evicted, |node| self.is_drained(node), self.now);
        let has_place = |pod: &PodRow| {
            pod.is_nominated || pod.node.as_ref().is_some_and(|node| !self.nodes.contains(&node))
        };
        replicas.placed = pods.iter().filter(|pod| pod.is_active() && has_place(pod)).count();
        replicas.node_wait = self.node_waits.get(app).copied().cloned();
        Some(replicas)
    }

    pub(super) fn before(&self, app: &Application) -> Option<&AppBefore> {
        self.baseline.iter().find(|before| before.app == *app)
    }

    /// Returns whether it is too early to give up on some new node.
    pub(super) fn has_open_node_wait(&self) -> bool {
        self.node_waits.values().any(|wait| wait.is_open())
    }

    /// Returns why the node that some application has waited for has not come.
    pub(super) fn first_denial(&self) -> Option<&Denial> {
        self.node_waits.values().find_map(|wait| match wait {
            NodeWaitState::InVain(denial) => Some(denial),
            NodeWaitState::Unread | NodeWaitState::Waiting(_) | NodeWaitState::Unaided(_) => None,
        })
    }

    pub(super) fn is_forecast_at_rest(&self) -> bool {
        self.forecast.as_ref().is_some_and(|forecast| forecast.is_at_rest)
    }
}

/// Returns the pods of `namespace` from the watch or, without one, from the last list.
pub fn known_pods<'a>(
    cluster: &'a ClusterState,
    polled: &'a BTreeMap<Text, Vec<PodRow>>,
    namespace: &Text,
) -> Option<Vec<&'a PodRow>> {
    if cluster.was_listed(TableKind::Pods) {
        return Some(cluster.pods().in_namespace(namespace).map(|pod| &**pod).collect());
    }
    Some(polled.get(namespace)?.iter().collect())
}
