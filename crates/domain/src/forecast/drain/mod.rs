//! Predicts the outcome of a drain: which pods are evicted, delayed or blocked, and what happens to their
//! replacements.
//!
//! The whole drain is simulated. An eviction uses one of a PDB's allowed disruptions, and a replacement that
//! is scheduled and becomes Ready restores it. Unknowns, such as where the scheduler places a pod or whether
//! a pod recovers, are simulated under both assumptions. If the outcomes differ, the forecast is unclear.

mod awaited;
mod blocked;
mod budgets;

mod common_cause;
mod facts;
mod forecaster;
mod hazards;
mod health;
mod last_pods;
mod local_data;
mod one_per_node;
mod permanent;
mod play;
mod preemption;
mod quota;
mod recovery;
mod replicas;
mod scheduling;
mod shortage;
mod simulation;
mod starting;
mod successors;
mod surge_summary;
mod termination;
pub(crate) mod verdict;
pub(crate) mod warnings;

use super::last_pod::{Harm, LastPodForecast, Ruling};
use super::options::DrainOptions;
use super::placement::Preference;
use super::pod_class::PodClass;
use super::surge::Surge;
use super::wave::WebhookBackends;
use crate::base::ids::{BudgetKey, NodeName, PodKey};
use crate::base::time::Stamp;
use crate::cluster::feed::TableKind;
use crate::cluster::inspection::Inspection;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;

pub use common_cause::CommonCause;
pub use forecaster::Forecaster;
pub use hazards::{ClaimRow, needs_inspection, needs_replacement, persistent_claims};
pub use health::{Health, is_stranded, predict_health, running_job};
pub use local_data::LeftBehind;
pub(crate) use local_data::{Departure, has_own_directory};
pub use permanent::{always_blocks, guarded_pods, permanent_block};
pub use play::{RemedyForecast, RemedyStep, play};
pub use preemption::Victim;
pub(crate) use quota::quota_shortage;
use serde::{Deserialize, Serialize};
pub use shortage::{Holder, Resource, Shortage};
use std::collections::BTreeSet;
pub use surge_summary::SurgeSummary;
pub use verdict::uncounted_ready_pods;
pub use verdict::{DrainBlock, DrainVerdict};
pub use warnings::{PodWarning, WarningKind};

/// The typical scheduler comes first, and then its opposite.
const PREFERENCES: [Preference; 3] = [Preference::Spread, Preference::LeastFreeCpu, Preference::MostFreeCpu];

/// The cluster state that a forecast is based on.
#[derive(Debug, Clone)]
pub struct ForecastInput<'a> {
    pub cluster: &'a ClusterState,
    /// The namespace and name of DaemonSets that own pods but no longer exist.
    pub missing_daemonsets: BTreeSet<(String, String)>,
    pub admission: WebhookBackends,
    /// What the API server reported about the pods to be evicted. Empty if it was not queried.
    pub inspection: Inspection,
    /// Whether the drain keeps an application's last pod until it has somewhere to go, as only pitstop does.
    pub is_paced: bool,
    /// Set during a drain. Holds the pods that it has evicted so recently that `cluster` may lack their replacements.
    pub just_evicted: Option<Vec<PodRow>>,
    pub now: Stamp,
}

impl<'a> ForecastInput<'a> {
    /// Uses only what `cluster` holds, which excludes deleted DaemonSets and the backends of webhooks.
    pub fn from_state(cluster: &'a ClusterState, now: Stamp) -> Self {
        Self {
            cluster,
            missing_daemonsets: BTreeSet::new(),
            admission: WebhookBackends::default(),
            inspection: Inspection::clone(&cluster.inspection),
            is_paced: true,
            just_evicted: None,
            now,
        }
    }

    /// Describes missing information about where `pod` can run or whether it will be recreated, if any.
    fn missing_information(&self, pod: &PodRow, needs_slots: bool) -> Option<&'static str> {
        let has = |table| self.cluster.was_listed(table);
        if pod.claims.iter().any(|claim| !pod.is_ephemeral(claim)) && !has(TableKind::Volumes) {
            Some("could not check if its volume is bound to this node")
        } else if needs_slots && !has(TableKind::Slots) {
            Some("the volume limits of the other nodes are unknown")
        } else if pod.rules.as_ref().is_some_and(|rules| !rules.devices.is_empty()) {
            Some("could not check if another node has the device it claims")
        } else if pod.rules.as_ref().is_some_and(|rules| rules.has_group) {
            Some("could not check if its scheduling group fits")
        } else if pod.owner_kind() == "Job" && !has(TableKind::Jobs) {
            Some("could not check if its Job will retry")
        } else {
            None
        }
    }
}

/// The predicted result of evicting one pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "is")]
pub enum Expectation {
    /// The pod can be evicted immediately, because its PDB allows it or none applies.
    Moves,
    /// The pod can be evicted once its PDB allows another disruption, or its operator moves it.
    Waits { budget: Option<BudgetKey>, why: String },
    /// The pod cannot be evicted unless something changes.
    Blocked {
        /// The blocking PDB, or `None` if the cause is something else.
        budget: Option<BudgetKey>,
        why: String,
        /// The condition under which waiting would help, or `None` if it never does.
        helps: Option<String>,
    },
    /// The result cannot be predicted.
    Unclear { budget: Option<BudgetKey>, why: String },
    /// The drain skips the pod.
    Stays,
}

/// The predicted fate of an evicted pod's replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "is")]
pub enum Replacement {
    /// The pod is not evicted or is already gone.
    None,
    /// The replacement is scheduled on another node.
    Elsewhere,
    /// The replacement lacks only room, and an autoscaler is assumed to add a node for it.
    NewNode,
    /// The replacement is unschedulable.
    Nowhere {
        why: String,
        /// The node that the pod is pinned to. The pod starts there again when the node returns.
        tied_to: Option<NodeName>,
        /// Whether the pod can run again once its node returns.
        #[serde(default)]
        returns: bool,
    },
    /// The replacement needs an object that is missing, or would not be admitted.
    CannotStart { why: String },
    /// The replacement may or may not be schedulable.
    Unclear { why: String },
    /// The replacement is scheduled, but has a revision that is not known to work.
    Untested { why: String },
    /// No controller recreates the pod.
    Lost,
    /// Stopping the pod makes its Job fail permanently.
    FailsJob { why: String },
    /// An earlier pod of the StatefulSet is stuck, which may keep the replacement from starting.
    Behind { why: String },
    /// The replacement may be scheduled on the drained node again.
    Returns {
        why: String,
        /// Whether its template names the node, so that it cannot run anywhere else.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        names_node: bool,
    },
}

/// The forecast for one pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    pub pod: PodKey,
    pub class: PodClass,
    pub expectation: Expectation,
    pub replacement: Replacement,
    /// Side effects and risks, such as lost local data, a missing controller or a single replica.
    pub warnings: Vec<PodWarning>,
    /// The pods that its replacement could preempt.
    pub preempts: BTreeSet<Victim>,
    /// Set if `--surge` is on and the pod's workload cannot spare it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub surge: Option<Surge>,
    /// Set for the last Ready pod of an application, unless a successor or a PDB protects it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_pod: Option<Box<LastPodForecast>>,
    /// Set if the pod's `emptyDir` volumes need consent, even if it has been given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub empty_dir: Option<Box<Harm>>,
    /// Set if the pod would start on another node without host data of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_data: Option<Box<Harm>>,
}

impl Forecast {
    /// Returns whether the pod stays only because pitstop keeps it serving: its successor would not start, or it
    /// is a last pod with nowhere to go.
    pub fn is_kept(&self) -> bool {
        (matches!(self.surge, Some(Surge::Fails { .. })) || self.avoided_outage().is_some())
            && matches!(self.expectation, Expectation::Blocked { budget: None, .. })
    }

    /// Returns the outage for which the drain would keep this pod, and stop.
    pub fn avoided_outage(&self) -> Option<&Harm> {
        self.warning(WarningKind::Kept)?;
        self.last_pod.as_ref()?.harm.as_ref()
    }

    pub fn ruling(&self) -> Option<Ruling> {
        self.last_pod.as_ref().map(|last| last.ruling)
    }

    /// Returns whether the drain leaves the pod's application without a Ready pod. A pod that its PDB or the
    /// drain keeps still serves.
    pub fn causes_downtime(&self) -> bool {
        // A remedy for its PDB may avoid the outage, unless the pod can run only on its node.
        let awaits_remedy = matches!(self.expectation, Expectation::Blocked { budget: Some(_), .. })
            && !matches!(self.replacement, Replacement::Nowhere { tied_to: Some(_), .. });
        self.warning(WarningKind::Outage).is_some() && !awaits_remedy && self.avoided_outage().is_none()
    }

    /// Returns whether its replacement may find no capacity, although other nodes could run it.
    pub fn may_lack_capacity(&self) -> bool {
        let is_unplaced = matches!(
            self.replacement,
            Replacement::Nowhere { tied_to: None, .. } | Replacement::Unclear { .. }
        );
        is_unplaced && !self.ruling().is_some_and(Ruling::strands)
    }

    /// Returns the warnings to show, which describe one outcome. A pod that is kept is not down, and one that has no
    /// place is down for longer than its replacement needs to start.
    pub fn warnings_in_effect(&self) -> impl Iterator<Item = &PodWarning> {
        let is_kept = self.avoided_outage().is_some();
        let has_no_place = matches!(self.replacement, Replacement::Nowhere { .. });
        self.warnings.iter().filter(move |warning| match warning.kind {
            WarningKind::Outage => !is_kept && !has_no_place,
            WarningKind::Replacement => !is_kept,
            _ => true,
        })
    }

    pub fn warning(&self, kind: WarningKind) -> Option<&PodWarning> {
        self.warnings.iter().find(|warning| warning.kind == kind)
    }
}

/// The forecast for draining one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeForecast {
    pub node: NodeName,
    pub verdict: DrainVerdict,
    /// The node's pods, in eviction order.
    pub pods: Vec<Forecast>,
}

impl NodeForecast {
    /// Lets the last pods leave whose outage the user has accepted.
    pub(crate) fn release_last_pods(&mut self, is_accepted: impl Fn(&Harm) -> bool) {
        let mut has_changed = false;
        for pod in &mut self.pods {
            if pod.avoided_outage().is_some_and(&is_accepted) {
                pod.warnings.retain(|warning| warning.kind != WarningKind::Kept);
                if pod.class == PodClass::Evict {
                    pod.expectation = Expectation::Moves;
                }
                has_changed = true;
            }
        }
        if has_changed {
            self.verdict = verdict::verdict_of(&self.pods, BTreeSet::new());
        }
    }
}

impl Replacement {
    /// Returns whether the replacement is expected to start on another node, which may be a new one.
    pub fn moves(&self) -> bool {
        matches!(self, Self::Elsewhere | Self::NewNode)
    }

    /// Returns the reason why the replacement may not run on another node.
    pub fn why(&self) -> Option<&str> {
        match self {
            Self::Nowhere { why, .. }
            | Self::CannotStart { why }
            | Self::Unclear { why }
            | Self::Untested { why }
            | Self::FailsJob { why }
            | Self::Behind { why }
            | Self::Returns { why, .. } => Some(why),
            Self::None | Self::Elsewhere | Self::NewNode | Self::Lost => None,
        }
    }

    /// Returns whether a pod that should be replaced would stay down even after its node is back.
    pub fn is_lasting_loss(&self) -> bool {
        matches!(
            self,
            Self::Nowhere { returns: false, .. }
                | Self::CannotStart { .. }
                | Self::FailsJob { .. }
                | Self::Behind { .. }
        )
    }

    /// Returns a warning if the replacement may not run normally on another node.
    pub fn warning(&self) -> Option<String> {
        Some(match self {
            Self::Nowhere { tied_to: Some(node), returns: true, .. } => {
                format!("pinned to {node}; down until the node is back")
            }
            Self::Nowhere { why, returns: true, .. } => format!("down until its node is back: {why}"),
            Self::Nowhere { why, .. } => format!("unschedulable on all nodes, including its own: {why}"),
            Self::CannotStart { why } => format!("its replacement would not start: {why}"),
            Self::Unclear { why } => format!("may be down until its node is back: {why}"),
            Self::FailsJob { why } => why.clone(),
            Self::Behind { why } | Self::Untested { why } => format!("may not restart: {why}"),
            Self::Returns { why, names_node: true } => format!("returns to this node: {why}"),
            Self::Returns { why, .. } => format!("may be rescheduled to this node and stay there: {why}"),
            Self::None | Self::Elsewhere | Self::NewNode | Self::Lost => return None,
        })
    }
}

/// Makes a single forecast, as [`Forecaster::forecast`] does.
pub fn forecast(input: &ForecastInput<'_>, nodes: &[NodeName], options: &DrainOptions) -> Vec<NodeForecast> {
    Forecaster::new(input).forecast(nodes, options)
}

/// Returns `false` only if `pod` belongs to a DaemonSet that no longer exists, which `kubectl drain` also
/// checks.
pub(crate) fn has_daemonset(input: &ForecastInput<'_>, pod: &PodRow) -> bool {
    let key = pod.owner.as_ref().map(|owner| (String::from(&pod.key.namespace), String::from(&owner.name)));
    !pod.is_daemon() || key.is_none_or(|key| !input.missing_daemonsets.contains(&key))
}

#[cfg(test)]
pub(crate) mod tests;
