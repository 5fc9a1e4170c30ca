//! Names the one fact that lets a pod of an application leave.
//!
//! The rules see the cluster through watches, and a watch on a dead connection shows the past without an error. The
//! engine therefore reads that fact directly, and evicts the pod only if it still holds.

use super::view::{DrainView, Target};
use crate::base::ids::{BudgetKey, PodKey};
use crate::base::time::Stamp;
use crate::cluster::budget::BudgetRow;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::Application;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reliance {
    /// This other pod keeps serving.
    Spare(PodKey),
    /// This PDB makes the API server keep the last pod.
    Budget(BudgetKey),
    /// The pod itself is not Ready, so its application loses nothing.
    Unready(PodKey),
}

/// The result of reading the object of a [`Reliance`].
#[derive(Debug, Clone)]
pub enum Evidence {
    Pod(Box<PodRow>),
    Budget(Box<BudgetRow>),
    Gone,
}

impl Reliance {
    /// Returns whether `evidence` lets `pod` leave.
    pub fn is_confirmed_by(&self, evidence: &Evidence, pod: &PodRow, now: Stamp) -> bool {
        let is_spare = matches!(evidence, Evidence::Pod(row) if row.is_spare(now));
        match self {
            Self::Spare(_) => is_spare,
            Self::Unready(_) => !is_spare,
            Self::Budget(_) => {
                matches!(evidence, Evidence::Budget(row) if keeps_a_pod(row) && row.covers(pod))
            }
        }
    }

    /// Completes "checking that".
    pub fn describe(&self) -> String {
        match self {
            Self::Spare(pod) => format!("{pod} is still Ready"),
            Self::Budget(budget) => format!("PDB {budget} still applies"),
            Self::Unready(_) => "it is still not Ready".to_owned(),
        }
    }
}

fn keeps_a_pod(budget: &BudgetRow) -> bool {
    budget.desired > 0
}

/// Returns the spare that serves `app` once the pods in `leaving` have left, if it has one.
pub(super) fn on_replica(
    view: &DrainView<'_>,
    app: &Application,
    leaving: &[&Target<'_>],
) -> Option<Reliance> {
    let mut replicas = view.pods_of(app)?;
    replicas.retain(|pod| leaving.iter().all(|target| target.row.key != pod.key));
    choose_spare(view, replicas)
}

/// Returns what protects the application of `pod`, which is left to its PDB.
pub(super) fn on_budget(view: &DrainView<'_>, pod: &PodRow) -> Option<Reliance> {
    let budgets: Vec<&BudgetRow> = view.cluster.budgets_covering(pod).collect();
    if !view.options.disable_eviction
        && let Some(budget) = budgets.iter().find(|budget| keeps_a_pod(budget))
    {
        return Some(Reliance::Budget(budget.key.clone()));
    }

    // The PDB enforces nothing. It only shows which other pods form one service with this one.
    let mut members = view.pods_in(&pod.key.namespace)?;
    members.retain(|other| other.key != pod.key && budgets.iter().any(|budget| budget.covers(other)));
    choose_spare(view, members)
}

/// Returns the spare among `pods` that is the least likely to leave.
fn choose_spare(view: &DrainView<'_>, pods: Vec<&PodRow>) -> Option<Reliance> {
    let spares = pods.into_iter().filter(|pod| pod.is_spare(view.now) && !view.evicted.contains(&pod.key));
    let exposure = |pod: &&PodRow| {
        let node = pod.node.as_ref();
        (
            node.is_none_or(|node| view.is_drained(node)),
            node.is_some_and(|node| view.other_runs.contains_key(node)),
        )
    };
    spares.min_by_key(exposure).map(|pod| Reliance::Spare(pod.key.clone()))
}
