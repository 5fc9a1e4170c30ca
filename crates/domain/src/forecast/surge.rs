//! Decides whether a pod needs a successor before its eviction, and whether it may get one.
//!
//! The forecast applies these rules to its simulated pods, and the drain to the pods that it observes.

use super::drain::persistent_claims;
use super::last_pod::protected_app;
use super::options::DrainOptions;
use super::size::extra_pods;
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::scaling::{Scaling, SurgeMethod};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The forecast for a pod that needs a successor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "is")]
pub enum Surge {
    /// The pod leaves once a successor is Ready. With no `extra` pod, that is a replica that is starting.
    Planned {
        extra: i32,
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        details: BTreeSet<SurgeDetail>,
    },
    /// The successor may or may not start.
    Unclear { why: String },
    /// The successor would not start, so the pod stays.
    Fails { why: String },
    /// The pod is evicted as without the option.
    Excluded {
        why: String,
        /// Whether the reason is that the pod is pinned to its node, which only a forecast shows.
        #[serde(skip)]
        is_foreseen: bool,
    },
}

/// What sets a planned surge apart from the usual one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SurgeDetail {
    /// A restart of the rollout replaces the pod, and no count is raised.
    Restart,
    /// A container has no readiness probe, so the successor may be Ready before it serves.
    NoProbe,
    /// The pod that the controller creates between the eviction and the restore can preempt another.
    ThirdPod,
    /// Helm declares the count, so a release meanwhile can conflict with the surge.
    HelmCount,
}

impl Surge {
    pub fn planned(extra: i32) -> Self {
        Self::Planned { extra, details: BTreeSet::new() }
    }

    pub fn has(&self, detail: SurgeDetail) -> bool {
        matches!(self, Self::Planned { details, .. } if details.contains(&detail))
    }

    /// Adds `detail` to a planned surge.
    pub(crate) fn add(&mut self, detail: SurgeDetail) {
        if let Self::Planned { details, .. } = self {
            details.insert(detail);
        }
    }

    /// Returns whether the drain may edit a count for it.
    pub fn raises_count(&self) -> bool {
        match self {
            Self::Planned { extra, .. } => *extra > 0 && !self.has(SurgeDetail::Restart),
            Self::Unclear { .. } | Self::Fails { .. } => true,
            Self::Excluded { .. } => false,
        }
    }

    /// Returns whether the pod keeps serving until a successor does.
    pub fn protects_pod(&self) -> bool {
        !matches!(self, Self::Excluded { .. })
    }
}

/// A pod of the same workload or PDB that is neither finished nor on its way out.
#[derive(Debug, Clone, Copy)]
pub struct Neighbor<'a> {
    pub row: &'a PodRow,
    /// Whether it is Ready, and not only between two crashes.
    pub is_ready: bool,
    /// Whether it is on a node that is being drained.
    pub is_leaving: bool,
}

impl Neighbor<'_> {
    /// Returns whether it belongs to the same workload as `pod`.
    pub fn is_replica_of(&self, pod: &PodRow) -> bool {
        self.row.workload() == pod.workload() && self.row.owner_kind() == pod.owner_kind()
    }
}

/// A workload that cannot spare a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    /// The number of its Ready pods.
    pub ready: i32,
    /// Whether the drain would leave it with none.
    pub is_last: bool,
    /// Whether all its pods have to leave.
    pub is_whole: bool,
    /// How many extra pods let one leave, or why it must not or cannot get them.
    pub extra: Result<i32, String>,
}

/// What a drain does about a [`Need`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Raises the count by this many.
    Add(i32),
    /// Restarts the rollout, which replaces this many pods.
    Restart(i32),
    /// Waits for a replica that the workload already lacks. Another would only fail alike.
    Await,
    Exclude(String),
    /// Keeps the pod, because the API server denies the edit that would start its successor.
    Fail(String),
}

impl Need {
    /// Returns the need of the Ready `pod`, if it has one. `neighbors` include the pod. `names_node` is
    /// whether its template sets `nodeName`.
    pub fn of(
        pod: &PodRow,
        names_node: bool,
        neighbors: &[Neighbor<'_>],
        cluster: &ClusterState,
        options: &DrainOptions,
    ) -> Option<Self> {
        protected_app(pod)?;

        let ready: Vec<_> = neighbors.iter().filter(|it| it.is_ready && it.is_replica_of(pod)).collect();
        // Of several replicas, the drain evicts the last only after the first has a Ready replacement.
        let leave_together = ready.len() == 1 || options.disable_eviction;
        let is_last = leave_together && ready.iter().all(|it| it.is_leaving);

        let for_budget =
            if options.disable_eviction { Ok(0) } else { pods_for_budget(pod, neighbors, cluster) };
        if !is_last && for_budget == Ok(0) {
            return None;
        }

        let extra = match overlap_reason(pod, names_node) {
            Some(why) => Err(why.to_owned()),
            None => for_budget.map(|extra| extra.max(1)),
        };
        let is_whole = neighbors.iter().filter(|it| it.is_replica_of(pod)).all(|it| it.is_leaving);
        Some(Self { ready: count(ready.len()), is_last, is_whole, extra })
    }

    /// Returns whether the last of several replicas would get a successor, because all of them must leave.
    pub fn is_ahead(pod: &PodRow, names_node: bool, neighbors: &[Neighbor<'_>]) -> bool {
        let mut ready = neighbors.iter().filter(|it| it.is_ready && it.is_replica_of(pod));
        let may_surge = protected_app(pod).is_some() && overlap_reason(pod, names_node).is_none();
        may_surge && ready.all(|it| it.is_leaving)
    }

    /// Decides with what was read about the workload.
    pub fn decide(&self, scaling: &Scaling) -> Decision {
        let extra = match &self.extra {
            Ok(extra) => *extra,
            Err(why) => return Decision::Exclude(why.clone()),
        };
        // A stopped run may have left the restart, whose new pod is then the successor.
        if scaling.is_restarting && self.is_last {
            return Decision::Await;
        }

        let way = scaling.choose(extra, self.is_whole);
        let desired = scaling.desired;
        // The wait edits nothing, so the autoscaler's maximum does not matter.
        let may_wait = scaling.choose(0, false).is_ok();
        if self.ready < desired && self.is_last && may_wait {
            return Decision::Await;
        }

        match way {
            Err(why) if scaling.has_way_without_denials(extra, self.is_whole) => Decision::Fail(why),
            Err(why) => Decision::Exclude(why),
            _ if self.ready < desired => Decision::Exclude(format!(
                "only {} of its {desired} replicas are Ready when it leaves",
                self.ready
            )),
            Ok(SurgeMethod::Restart) => Decision::Restart(desired),
            Ok(SurgeMethod::Raise) => Decision::Add(extra),
        }
    }
}

/// Returns how many extra pods the PDB of `pod` needs to allow its eviction.
fn pods_for_budget(pod: &PodRow, neighbors: &[Neighbor<'_>], cluster: &ClusterState) -> Result<i32, String> {
    let budgets: Vec<_> = cluster.budgets_covering(pod).collect();
    let [budget] = budgets[..] else {
        return if budgets.is_empty() { Ok(0) } else { Err("several PDBs cover it".to_owned()) };
    };

    let covered: Vec<_> = neighbors.iter().filter(|it| budget.covers(it.row)).collect();
    let extra = extra_pods(budget.demand, count(covered.len()))?;
    let is_other_down = |it: &&Neighbor<'_>| !it.is_ready && !it.is_replica_of(pod);
    if extra > 0 && covered.iter().any(is_other_down) {
        return Err(format!("another pod of PDB {} is not Ready", budget.key));
    }
    Ok(extra)
}

/// Returns why a second copy of `pod` must not run, or would not run elsewhere, as far as the pod shows.
pub(crate) fn overlap_reason(pod: &PodRow, names_node: bool) -> Option<&'static str> {
    if pod.owner_kind() == "StatefulSet" {
        Some("it is a StatefulSet")
    } else if !matches!(pod.owner_kind(), "ReplicaSet" | "ReplicationController")
        || crate::cluster::operators::Operator::from_labels(&pod.labels).is_some()
    {
        Some("an operator manages it")
    } else if !persistent_claims(pod).is_empty() {
        Some("it has a persistent volume")
    } else if pod.tolerates_cordon {
        Some("it tolerates the cordon")
    } else if names_node {
        Some("its template sets nodeName")
    } else {
        None
    }
}

/// Returns one pod of each workload on `nodes` whose count decides whether it surges.
pub fn candidates<'a>(
    cluster: &'a ClusterState,
    nodes: &[NodeName],
    options: &DrainOptions,
    now: Stamp,
) -> Vec<&'a PodRow> {
    let drained: BTreeSet<&NodeName> = nodes.iter().collect();
    let mut owners = BTreeSet::new();
    let mut found = Vec::new();
    for pod in nodes.iter().flat_map(|node| cluster.pods().on_node(node)) {
        let Some(owner) = &pod.owner else { continue };
        if !pod.is_spare(now) || overlap_reason(pod, false).is_some() || !owners.insert(&owner.uid) {
            continue;
        }

        let active = cluster.relatives(pod).filter(|row| row.is_active());
        let neighbors: Vec<Neighbor<'_>> = active
            .map(|row| {
                let is_leaving = row.node.as_ref().is_some_and(|node| drained.contains(node));
                Neighbor { row, is_ready: row.is_spare(now), is_leaving }
            })
            .collect();
        let needs_now = Need::of(pod, false, &neighbors, cluster, options).is_some_and(|it| it.extra.is_ok());
        if needs_now || (options.surge && Need::is_ahead(pod, false, &neighbors)) {
            found.push(&**pod);
        }
        if found.len() == MAX_CANDIDATES {
            break;
        }
    }
    found
}

/// The most workloads that one forecast reads. Each node is forecast again before its drain.
const MAX_CANDIDATES: usize = 256;

fn count(pods: usize) -> i32 {
    i32::try_from(pods).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::budget::{self, Amount, BudgetConstraint};
    use crate::cluster::node;
    use crate::cluster::pod::sample_of;

    fn web(name: &str) -> PodRow {
        sample_of("shop", "web", name)
    }

    /// Returns a pod of another workload, with the name and the labels of `web`.
    fn namesake() -> PodRow {
        let mut pod = web("b");
        pod.owner.as_mut().unwrap().kind = "StatefulSet".into();
        pod
    }

    /// Returns the need of a pod of `web`, beside `other` on a node that stays.
    fn need_with(other: &PodRow, min_available: Option<i32>) -> Option<Need> {
        let pod = web("a");
        let neighbors = [
            Neighbor { row: &pod, is_ready: true, is_leaving: true },
            Neighbor { row: other, is_ready: other.has_ready_condition, is_leaving: false },
        ];
        let budget = min_available
            .map(|min| budget::sample(BudgetConstraint::MinAvailable(Amount::Pods(min)), 2, min, 2));
        let cluster = ClusterState::from_rows([node::sample()], [pod.clone(), other.clone()], budget);
        Need::of(&pod, false, &neighbors, &cluster, &DrainOptions::default())
    }

    #[test]
    fn only_a_ready_pod_of_the_same_workload_spares_a_successor() {
        let last = |is_whole| Some(Need { ready: 1, is_last: true, is_whole, extra: Ok(1) });
        assert_eq!(need_with(&web("b"), None), None);
        assert_eq!(need_with(&PodRow { has_ready_condition: false, ..web("b") }, None), last(false));
        assert_eq!(need_with(&sample_of("shop", "other", "b"), None), last(true));
        assert_eq!(need_with(&namesake(), None), last(true));
    }

    #[test]
    fn surge_does_not_make_up_for_another_workload_of_the_pdb() {
        assert_eq!(need_with(&web("b"), Some(1)), None);
        assert_eq!(need_with(&namesake(), Some(2)).unwrap().extra, Ok(1));
        assert!(
            need_with(&PodRow { has_ready_condition: false, ..namesake() }, Some(2)).unwrap().extra.is_err()
        );
    }

    #[test]
    fn workload_that_lacks_a_pod_gets_no_extra_one() {
        let decide = |ready, is_last, scaling: Scaling| {
            Need { ready, is_last, is_whole: true, extra: Ok(1) }.decide(&Scaling { desired: 2, ..scaling })
        };
        let full = || Scaling { max: Some(2), ..Scaling::default() };
        assert_eq!(decide(2, false, Scaling::default()), Decision::Add(1));
        assert_eq!(decide(2, false, full()), Decision::Restart(2));
        assert_eq!(decide(1, true, full()), Decision::Await);
        assert_eq!(decide(2, true, Scaling { is_restarting: true, ..Scaling::default() }), Decision::Await);
        assert!(matches!(decide(1, false, Scaling::default()), Decision::Exclude(_)));
        assert!(matches!(decide(1, false, full()), Decision::Exclude(_)));
    }
}
