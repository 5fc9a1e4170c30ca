//! What every simulation needs to know about the observed cluster. Each fact is computed at most once.

use super::health::is_stranded;
use crate::base::ids::{BudgetKey, Text};
use crate::base::memo::{Memo, address};
use crate::base::time::Stamp;
use crate::cluster::autoscaler::{Denial, Growth, NodeProspect, Prospects};
use crate::cluster::budget::{Amount, BudgetConstraint, BudgetRow};
use crate::cluster::node::NodeRow;
use crate::cluster::operators::Operator;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::{AppPods, Application, group_by_app};
use std::cell::OnceCell;
use std::rc::Rc;

/// The pods of a PDB that are not simply Ready.
pub(super) struct BudgetGaps<'a> {
    /// How many more pods it expects than exist.
    pub missing: i32,
    /// The pods that have a node, and are not Ready, are terminating or are stranded.
    pub troubled: Vec<&'a PodRow>,
    pub unbound: Vec<&'a PodRow>,
}

pub(super) struct ClusterFacts<'a> {
    cluster: &'a ClusterState,
    /// By namespace and the address of a pod's labels.
    coverage: Memo<(&'a Text, usize), Rc<[&'a BudgetRow]>>,
    gaps: Memo<&'a BudgetKey, Rc<BudgetGaps<'a>>>,
    apps: Memo<Application, Rc<AppPods<'a>>>,
    /// By the address of the operator.
    interceptors: Memo<usize, bool>,
    /// By the address of the pod.
    prospects: Memo<usize, NodeProspect>,
    autoscalers: OnceCell<Prospects>,
    growth: OnceCell<Option<Growth>>,
    denied: OnceCell<Vec<(&'a PodRow, Denial)>>,
    is_node_awaited: OnceCell<bool>,
    no_growth: OnceCell<Option<Denial>>,
    lowest_priority: OnceCell<i32>,
    restarting: OnceCell<Vec<&'a PodRow>>,
}

impl<'a> ClusterFacts<'a> {
    pub(super) fn new(cluster: &'a ClusterState) -> Self {
        Self {
            cluster,
            coverage: Memo::default(),
            gaps: Memo::default(),
            apps: Memo::default(),
            interceptors: Memo::default(),
            prospects: Memo::default(),
            autoscalers: OnceCell::new(),
            growth: OnceCell::new(),
            denied: OnceCell::new(),
            is_node_awaited: OnceCell::new(),
            no_growth: OnceCell::new(),
            lowest_priority: OnceCell::new(),
            restarting: OnceCell::new(),
        }
    }

    fn node_of(&self, pod: &PodRow) -> Option<&'a NodeRow> {
        self.cluster.nodes.get(pod.node.as_ref()?)
    }

    pub(super) fn budgets_covering(&self, pod: &'a PodRow) -> Rc<[&'a BudgetRow]> {
        let key = (&pod.key.namespace, address(&*pod.labels));
        self.coverage.get(key, || self.cluster.budgets_covering(pod).collect())
    }

    pub(super) fn gaps(&self, budget: &'a BudgetRow) -> Rc<BudgetGaps<'a>> {
        self.gaps.get(&budget.key, || {
            let covered = || self.cluster.pods().covered_by(&budget.key).iter().map(|pod| &**pod);
            // An integer `minAvailable` expects the existing pods, regardless of phase. Any other constraint expects
            // the replica count of their owners.
            let counts_all = matches!(budget.demand, BudgetConstraint::MinAvailable(Amount::Pods(_)));
            let is_alive =
                |pod: &PodRow| pod.is_active() || (!pod.is_finished() && pod.owner_kind() == "StatefulSet");
            let alive = covered().filter(|pod| counts_all || is_alive(pod)).count();

            let is_troubled = |pod: &&PodRow| {
                self.node_of(pod).is_some_and(|node| {
                    !pod.has_ready_condition || pod.deleting.is_some() || is_stranded(pod, node)
                })
            };
            Rc::new(BudgetGaps {
                missing: budget.expected.saturating_sub(i32::try_from(alive).unwrap_or(i32::MAX)).max(0),
                troubled: covered().filter(is_troubled).collect(),
                unbound: covered().filter(|pod| pod.node.is_none()).collect(),
            })
        })
    }

    /// Returns the pods of `app`, to which `pod` belongs.
    pub(super) fn pods_of(&self, app: &Application, pod: &PodRow, now: Stamp) -> Rc<AppPods<'a>> {
        let group =
            || group_by_app(self.cluster.pods().of_workload(pod), now).remove(app).unwrap_or_default();
        self.apps.get(app.clone(), || group().into())
    }

    pub(super) fn intercepts_evictions(&self, operator: &'static Operator) -> bool {
        self.interceptors.get(address(operator), || operator.intercepts_evictions(self.cluster.pods().all()))
    }

    /// Returns what an autoscaler does for an existing pod.
    pub(super) fn prospect(&self, pod: &'a PodRow) -> NodeProspect {
        if pod.unschedulable_reason().is_none() {
            return NodeProspect::Absent;
        }
        self.prospects
            .get(address(pod), || self.autoscalers.get_or_init(|| Prospects::new(self.cluster)).of(pod))
    }

    fn unbound(&self) -> impl Iterator<Item = &'a PodRow> {
        self.cluster.pods().unbound().iter().map(|pod| &**pod)
    }

    /// Returns the pods that an autoscaler has denied a node.
    pub(super) fn denied(&self) -> &[(&'a PodRow, Denial)] {
        let with_denial = |pod: &'a PodRow| Some((pod, self.prospect(pod).denial()?.clone()));
        self.denied.get_or_init(|| self.unbound().filter_map(with_denial).collect())
    }

    /// Returns whether an autoscaler is getting a node for any pod that exists.
    pub(super) fn is_node_awaited(&self) -> bool {
        let is_awaiting = |pod: &'a PodRow| !pod.is_placeholder() && self.prospect(pod).is_awaited();
        *self.is_node_awaited.get_or_init(|| self.unbound().any(is_awaiting))
    }

    pub(super) fn growth(&self) -> Option<&Growth> {
        self.growth.get_or_init(|| Growth::of(self.cluster)).as_ref()
    }

    pub(super) fn explain_no_growth(&self) -> Option<Denial> {
        self.no_growth.get_or_init(|| self.cluster.explain_no_growth()).clone()
    }

    pub(super) fn lowest_priority(&self) -> i32 {
        *self
            .lowest_priority
            .get_or_init(|| self.cluster.pods().all().map(|row| row.priority).min().unwrap_or(0))
    }

    /// Returns the terminating pods that their StatefulSets will create again soon.
    pub(super) fn restarting(&self) -> &[&'a PodRow] {
        let is_restarting = |pod: &&PodRow| {
            pod.deleting.is_some()
                && pod.owner_kind() == "StatefulSet"
                && pod.finalizers.is_empty()
                && self.node_of(pod).is_some_and(NodeRow::is_ready)
        };
        self.restarting.get_or_init(|| self.cluster.pods().all().filter(is_restarting).collect())
    }
}
