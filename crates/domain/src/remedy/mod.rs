//! Ways out of a blocked eviction: why it is blocked, and what can be done about it, the safest way first.
//!
//! [`analyse`] takes [`BudgetFacts`] and gives an [`Analysis`]: the [`BlockClass`]es that hold with their evidence, and an [`Offer`]
//! for each [`Remedy`] that applies. An offer says what it needs, which of that is met, what it costs, what a person
//! would type, what may go wrong, and what is put back afterwards. Nothing is offered as safe on the strength of something
//! that is not known.

pub mod class;
pub mod detect;
pub mod facts;
pub mod impact;
pub mod keepers;
mod offer;
pub mod ownership;
pub mod room;
#[cfg(test)]
mod scene;
pub mod size;
mod words;

pub use class::{BlockClass, BlockFinding, Waiting};
pub use detect::{blocks, detect};
pub use facts::BudgetFacts;
pub use offer::{Condition, Met, Offer};

use super::cluster::ClusterState;
use super::ids::{BudgetKey, NodeName, PodKey};
use super::node::Readiness;
use super::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// A way out. The order is the order of safety.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Remedy {
    Wait,
    Capacity,
    HandOver,
    Narrow,
    Surge,
    /// Restart the rollout: the new pods start elsewhere.
    Restart,
    /// Let pods that are not Ready go, whatever the budget says.
    AllowUnhealthy,
    /// Delete a pod that is not Ready.
    DeleteUnready,
    Relax,
    SkipPod,
    SkipNode,
    DeleteHealthy,
    DisableEviction,
    /// Give up the pods of a dead node: Kubernetes then starts them elsewhere, and detaches their volumes.
    OutOfService,
    ForceDelete,
    DeleteBudget,
}

impl Remedy {
    pub const ALL: [Self; 16] = [
        Self::Wait,
        Self::Capacity,
        Self::HandOver,
        Self::Narrow,
        Self::Surge,
        Self::Restart,
        Self::AllowUnhealthy,
        Self::DeleteUnready,
        Self::Relax,
        Self::SkipPod,
        Self::SkipNode,
        Self::DeleteHealthy,
        Self::DisableEviction,
        Self::OutOfService,
        Self::ForceDelete,
        Self::DeleteBudget,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Capacity => "capacity",
            Self::HandOver => "hand-over",
            Self::Narrow => "narrow",
            Self::Surge => "surge",
            Self::Restart => "restart",
            Self::AllowUnhealthy => "allow-unhealthy",
            Self::DeleteUnready => "delete-unready",
            Self::Relax => "relax",
            Self::SkipPod => "skip-pod",
            Self::SkipNode => "skip-node",
            Self::DeleteHealthy => "delete-healthy",
            Self::DisableEviction => "disable-eviction",
            Self::OutOfService => "out-of-service",
            Self::ForceDelete => "force-delete",
            Self::DeleteBudget => "delete-budget",
        }
    }

    /// Its place among all ways, 1 = the safest; two ways may share one.
    pub fn rank(self) -> u8 {
        match self {
            Self::Wait => 1,
            Self::Capacity => 2,
            Self::HandOver => 3,
            Self::Narrow => 4,
            Self::Surge => 5,
            Self::Restart => 6,
            Self::AllowUnhealthy => 7,
            Self::DeleteUnready => 8,
            Self::Relax => 9,
            Self::SkipPod | Self::SkipNode => 10,
            Self::DeleteHealthy => 11,
            Self::DisableEviction => 12,
            Self::OutOfService | Self::ForceDelete => 13,
            Self::DeleteBudget => 14,
        }
    }

    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|remedy| remedy.name() == name)
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Wait => "wait until the budget has room",
            Self::Capacity => "make room for the pods, or repair the application",
            Self::HandOver => "let the operator hand over",
            Self::Narrow => "narrow or remove the budget that covers too much",
            Self::Surge => "add replicas, move the pods, take the replicas back",
            Self::Restart => "restart the rollout, so that new pods start elsewhere",
            Self::AllowUnhealthy => "allow evicting pods that are not Ready, then restore the policy",
            Self::DeleteUnready => "delete the pod that is not Ready",
            Self::Relax => "relax the budget for one eviction, then restore it",
            Self::SkipPod => "skip this pod",
            Self::SkipNode => "skip this node for now",
            Self::DeleteHealthy => "delete the healthy pod, bypassing its budget",
            Self::DisableEviction => "delete the node's other pods, bypassing all budgets",
            Self::OutOfService => "delete the pods of the dead node, so that they start elsewhere",
            Self::ForceDelete => "delete without the kubelet (node proven off)",
            Self::DeleteBudget => "delete the budget",
        }
    }

    /// Whether pitstop carries it out; the others it only explains.
    pub fn is_carried_out(self) -> bool {
        !matches!(
            self,
            Self::Capacity | Self::HandOver | Self::Narrow | Self::ForceDelete | Self::DeleteBudget
        )
    }

    pub fn borrows(self) -> bool {
        matches!(self, Self::Surge | Self::AllowUnhealthy | Self::Relax)
    }

    /// Whether it takes the protection of a budget away from a pod: such a remedy needs a typed name.
    pub fn weakens(self) -> bool {
        matches!(self, Self::AllowUnhealthy | Self::Relax | Self::DeleteHealthy | Self::DisableEviction)
    }

    pub fn moves_pods(self) -> bool {
        matches!(
            self,
            Self::Surge
                | Self::AllowUnhealthy
                | Self::DeleteUnready
                | Self::Relax
                | Self::DeleteHealthy
                | Self::DisableEviction
        )
    }

    pub fn changes(self) -> bool {
        self.is_carried_out() && self != Self::Wait
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A pod that is to move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodToMove {
    pub pod: PodKey,
    pub node: NodeName,
    pub is_ready: bool,
}

/// A remedy that was chosen for a budget: what a run of kind resolve is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolution {
    pub budget: BudgetKey,
    pub remedy: Remedy,
    pub targets: Vec<PodToMove>,
    /// Some of what it needs is not known: that asks for more confirmation.
    pub is_unsure: bool,
    /// Pods of the budget that were healthy when it was chosen; `None` = an older version did not note it.
    #[serde(default)]
    pub healthy: Option<i32>,
}

impl Resolution {
    pub fn rounds(&self) -> usize {
        if self.remedy == Remedy::Relax { self.targets.len().max(1) } else { 1 }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Analysis {
    pub budget: BudgetKey,
    pub at: Stamp,
    pub is_blocked: bool,
    pub healthy: i32,
    pub summary: String,
    pub findings: Vec<BlockFinding>,
    pub targets: Vec<PodToMove>,
    /// What applies, the safest first.
    pub offers: Vec<Offer>,
    /// What was looked at and not offered, and what could not be read.
    pub notes: Vec<String>,
}

impl Analysis {
    pub fn offer(&self, remedy: Remedy) -> Option<&Offer> {
        self.offers.iter().find(|offer| offer.remedy == remedy)
    }

    /// As [`Self::choose`], but for every pod of the node: a budget is relaxed for one eviction after the other, and all stay that
    /// are to stay.
    pub fn choose_all(&self, remedy: Remedy) -> Resolution {
        let chosen = self.choose(remedy);
        let is_for_all = matches!(remedy, Remedy::Relax | Remedy::SkipPod);
        let Some(first) = chosen.targets.first().filter(|_| is_for_all) else { return chosen };
        let others = self.targets.iter().filter(|other| other.node == first.node && other.pod != first.pod);
        let targets = std::iter::once(first).chain(others).cloned().collect();
        Resolution { targets, ..chosen }
    }

    /// What a run of this remedy is about: one pod for the remedies that are for one, else all that they are for.
    pub fn choose(&self, remedy: Remedy) -> Resolution {
        let of = |wanted: &dyn Fn(&PodToMove) -> bool| -> Vec<PodToMove> {
            self.targets.iter().filter(|target| wanted(target)).cloned().collect()
        };
        let mut targets = match remedy {
            Remedy::AllowUnhealthy | Remedy::DeleteUnready => of(&|target| !target.is_ready),
            Remedy::DeleteHealthy => of(&|target| target.is_ready),
            Remedy::Relax => [of(&|target| target.is_ready), of(&|target| !target.is_ready)].concat(),
            _ => self.targets.clone(),
        };
        if matches!(remedy, Remedy::DeleteUnready | Remedy::DeleteHealthy | Remedy::Relax | Remedy::SkipPod) {
            targets.truncate(1);
        }
        if matches!(remedy, Remedy::SkipNode | Remedy::DisableEviction | Remedy::OutOfService)
            && let Some(first) = targets.first().map(|target| target.node.clone())
        {
            targets.retain(|target| target.node == first);
        }
        let is_unsure = self.offer(remedy).is_some_and(Offer::is_unsure);
        let healthy = Some(self.healthy);
        Resolution { budget: self.budget.clone(), remedy, targets, is_unsure, healthy }
    }
}

/// What to ask about for the pods of dead nodes: their budgets, or their applications where no budget covers them.
pub fn on_dead_nodes<'a>(
    cluster: &ClusterState,
    nodes: impl IntoIterator<Item = &'a NodeName>,
) -> Vec<BudgetKey> {
    let is_dead =
        |node: &&NodeName| cluster.nodes.get(*node).is_some_and(|row| row.readiness == Readiness::Unknown);
    let pods = nodes.into_iter().filter(is_dead).flat_map(|node| cluster.pods().on(node));
    let keys = pods.filter(|pod| pod.has_to_move()).map(|pod| match cluster.budgets_of(pod).next() {
        Some(budget) => budget.key.clone(),
        None => BudgetKey { namespace: pod.key.namespace.clone(), name: pod.application().into() },
    });
    keys.collect::<BTreeSet<_>>().into_iter().collect()
}

/// The block in one line: its class, its best evidence, and what waiting does.
pub fn summary(facts: &BudgetFacts, findings: &[BlockFinding]) -> String {
    let row = &facts.budget;
    match findings {
        [] if facts.pods.is_empty() => "covers no pod: blocks nothing".to_owned(),
        [] if row.has_room() => format!("blocks nothing now: {} may go", row.allowed),
        [] => format!("allows nothing now: needs {} and has {} healthy", row.desired, facts.healthy()),
        [first, more @ ..] => {
            let waiting = first.waiting;
            let also: Vec<&str> = more.iter().map(|finding| finding.class.name()).collect();
            let also = if also.is_empty() { String::new() } else { format!("; also {}", also.join(", ")) };
            format!("{}; {waiting}{also}", first.line())
        }
    }
}

/// The block in the fewest words, for a row of a table; `None` = it blocks nothing now.
pub fn note(facts: &BudgetFacts) -> Option<String> {
    let findings = detect(facts);
    let first = findings.first()?;
    let more = findings.len() - 1;
    Some(if more == 0 { first.note() } else { format!("{} (+{more} more)", first.note()) })
}

pub fn analyse(facts: &BudgetFacts) -> Analysis {
    let findings = detect(facts);
    let targets = facts
        .targets()
        .filter_map(|pod| {
            Some(PodToMove { pod: pod.row.key.clone(), node: pod.row.node.clone()?, is_ready: pod.row.ready })
        })
        .collect();
    let (offers, notes) = offer::offers(facts, &findings);
    Analysis {
        budget: facts.budget.key.clone(),
        at: facts.now,
        is_blocked: blocks(facts),
        healthy: facts.healthy(),
        summary: summary(facts, &findings),
        findings,
        targets,
        offers,
        notes,
    }
}

#[cfg(test)]
mod safety_tests;
#[cfg(test)]
#[path = "tests.rs"]
mod tests;
