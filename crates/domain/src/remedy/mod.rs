//! Diagnoses blocked evictions and offers remedies, safest first.
//!
//! `analyze` turns `BudgetFacts` into an `Analysis`, which contains the causes of the block with their
//! evidence and an `Offer` for each applicable `Remedy`. An offer lists its preconditions, its impact, the
//! equivalent commands, the risks and what is reverted afterwards. A precondition that cannot be verified
//! never counts as met.

mod ahead;
mod block;
pub mod class;
mod consent;
pub mod detect;
pub mod facts;
#[cfg(test)]
mod fixtures;
mod impact;
pub mod kubectl;
pub mod later;
mod losses;
pub mod managers;
mod offer;
pub mod ownership;
pub mod placement;
mod promise;
mod recommend;
pub mod reconciler;
pub mod scaling;
mod successor;

pub use ahead::PendingNodes;
pub use block::{Block, NodeChoice, Targets, budgets_blocking, find_blocks, find_possible_blocks};
pub use class::{BlockClass, BlockFinding, Waiting};
pub use consent::{Consent, Risk};
pub use detect::{detect, is_blocking};
pub use facts::BudgetFacts;
pub use offer::{Condition, Met, Offer};
pub use recommend::{Harm, Recommendation};
pub use successor::SuccessorRemedy;

use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::{BudgetKey, NodeName, PodKey};
use crate::base::text::natural_cmp;
use crate::base::time::Stamp;
use crate::cluster::node::Readiness;
use crate::cluster::owner_status::OwnerStatus;
use crate::cluster::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How a remedy gets past the block. This selects its confirmation and its permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Means {
    /// pitstop only prints the commands.
    Manual,
    /// pitstop evicts and deletes no pod, although Kubernetes may.
    Indirect,
    /// Pods are evicted within the unchanged PDB.
    Evicts,
    DeletesUnready,
    /// The PDB is changed temporarily, to allow an eviction.
    LoosensBudget,
    /// Ready pods are deleted regardless of their PDB.
    BypassesBudget,
}

enum_table! {
    /// A remedy for a blocked eviction. Variants are ordered from safest to riskiest.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Remedy {
        #[default]
        Wait => ("wait", 1, Means::Indirect, "wait until the PDB allows a disruption"),
        Capacity => ("capacity", 2, Means::Manual, "add capacity or fix the application"),
        HandOver => ("hand-over", 3, Means::Manual, "let the operator handle the move"),
        Narrow => ("narrow", 4, Means::Manual, "narrow or remove the overly broad PDB"),
        Surge => ("surge", 5, Means::Evicts, "scale up, evict, then scale back down"),
        /// Restarts the rollout so that new pods start on other nodes.
        Restart => ("restart", 6, Means::Indirect, "restart the rollout to reschedule the pods"),
        /// Allows the eviction of unready pods regardless of the PDB.
        AllowUnhealthy => ("allow-unhealthy", 7, Means::LoosensBudget, "temporarily allow evicting pods that are not Ready"),
        /// Deletes an unready pod.
        DeleteUnready => ("delete-unready", 8, Means::DeletesUnready, "delete the pod that is not Ready"),
        Relax => ("relax", 9, Means::LoosensBudget, "relax the PDB for one eviction, then restore it"),
        SkipPod => ("skip-pod", 10, Means::Indirect, "skip this pod"),
        SkipNode => ("skip-node", 10, Means::Indirect, "skip this node for now"),
        DeleteHealthy => ("delete-healthy", 11, Means::BypassesBudget, "delete the healthy pod, bypassing its PDB"),
        DisableEviction => ("disable-eviction", 12, Means::BypassesBudget, "delete the node's remaining pods, bypassing all PDBs"),
        /// Taints a dead node so that Kubernetes reschedules its pods and detaches their volumes.
        OutOfService => ("out-of-service", 13, Means::Indirect, "delete the failed node's pods so they are rescheduled"),
        ForceDelete => ("force-delete", 13, Means::Manual, "force-delete the pod (node confirmed off)"),
        DeleteBudget => ("delete-budget", 14, Means::Manual, "delete the PDB"),
    }

    /// Returns the columns of the table: name, rank, means, title.
    fn row(self) -> (&'static str, u8, Means, &'static str);
}

impl Remedy {
    /// Returns the kebab-case identifier, which matches the serialized form.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// Returns the safety rank, where 1 is the safest. Remedies can share a rank.
    pub fn rank(self) -> u8 {
        self.row().1
    }

    /// Returns the remedy with the given kebab-case identifier.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|remedy| remedy.name() == name)
    }

    /// Returns a one-line description for display.
    pub fn title(self) -> &'static str {
        self.row().3
    }

    fn means(self) -> Means {
        self.row().2
    }

    /// Returns whether pitstop can apply the remedy. The others are only explained.
    pub fn is_automated(self) -> bool {
        self.means() != Means::Manual
    }

    /// Returns whether the remedy makes a change that must be reverted afterwards.
    pub fn makes_temporary_change(self) -> bool {
        matches!(self, Self::Surge | Self::AllowUnhealthy | Self::Relax)
    }

    /// Returns whether the remedy removes a PDB's protection from a pod. The user must type a name to confirm
    /// such a remedy.
    pub fn weakens_protection(self) -> bool {
        matches!(self.means(), Means::LoosensBudget | Means::BypassesBudget)
    }

    /// Returns whether the remedy deletes Ready pods. Such a remedy is never confirmed together with others.
    pub fn bypasses_budget(self) -> bool {
        self.means() == Means::BypassesBudget
    }

    /// Returns whether the remedy evicts or deletes the target pods itself.
    pub fn moves_pods(self) -> bool {
        !matches!(self.means(), Means::Manual | Means::Indirect)
    }

    /// Returns whether the remedy acts on a whole node, and not only on the pods of its PDB.
    pub fn acts_on_node(self) -> bool {
        matches!(self, Self::SkipNode | Self::DisableEviction | Self::OutOfService)
    }

    /// Returns whether pitstop applies the remedy and it does more than wait.
    pub fn is_mutating(self) -> bool {
        self.is_automated() && self != Self::Wait
    }
}

impl_display!(Remedy, |remedy| "{}", remedy.name());

/// A pod that needs to be evicted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodToMove {
    pub pod: PodKey,
    pub node: NodeName,
    pub is_ready: bool,
}

/// The remedy chosen for a PDB, which is the subject of a resolve run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolution {
    pub budget: BudgetKey,
    pub remedy: Remedy,
    pub targets: Vec<PodToMove>,
    /// Whether a precondition could not be verified, which requires stronger confirmation.
    pub is_unsure: bool,
    /// The number of healthy pods when the remedy was chosen, or `None` if an older version did not record
    /// it.
    pub healthy: Option<i32>,
    /// The lower number of Ready pods that the forecast expects until the node is uncordoned, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_while_cordoned: Option<i32>,
    /// Whether the remedy starts only once the run that it unblocks has cordoned the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_cordon: bool,
    /// Whether the pod is not expected to run again, so that there is no recovery to wait for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unreplaced: bool,
    /// Whether the user has confirmed that it leaves a workload without a Ready pod.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub causes_downtime: bool,
    /// The nodes for which a surge is kept, until a rolling update has passed them. Empty for a surge that
    /// ends at once.
    #[serde(default, skip_serializing_if = "PendingNodes::is_empty")]
    pub pending: PendingNodes,
    /// What the user was advised to suspend for the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reconciler: Option<Box<reconciler::Reconciler>>,
}

impl Resolution {
    /// Returns whether the remedy takes a Ready pod past its PDB, so that the configured health checks must
    /// pass first.
    pub fn needs_health_checks(&self) -> bool {
        self.remedy.weakens_protection() && self.targets.iter().any(|target| target.is_ready)
    }

    /// Fails if the PDB has fewer healthy pods than when the user confirmed the remedy.
    pub fn ensure_health_unchanged(&self, healthy: i32) -> Result<(), Failure> {
        let Some(confirmed) = self.healthy.filter(|confirmed| healthy < *confirmed) else { return Ok(()) };
        let message = format!(
            "PDB {} now has {healthy} healthy, down from {confirmed} at the confirmation",
            self.budget
        );
        Err(Failure::new(FailureKind::Refused, message).with_hint(self.review_hint()))
    }

    /// Returns how many more pods may be missing until the node is uncordoned.
    pub fn announced_shortfall(&self) -> usize {
        let Some(after) = self.ready_while_cordoned else { return 0 };
        usize::try_from(self.healthy.unwrap_or(0) - after).unwrap_or(0).max(1)
    }

    /// Returns the hint for a remedy that did not go as planned.
    pub fn review_hint(&self) -> String {
        let command = match self.targets.first() {
            Some(target) => crate::cmd!("pitstop plan resolve {} --node {}", self.budget, target.node),
            None => crate::cmd!("pitstop plan resolve {}", self.budget),
        };
        format!("to review the remedies, run {command}")
    }

    /// Returns how many times the remedy is applied: once per target when relaxing a PDB, otherwise once.
    pub fn rounds(&self) -> usize {
        if self.remedy == Remedy::Relax { self.targets.len().max(1) } else { 1 }
    }
}

/// The diagnosis of a PDB on one node, and the available remedies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Analysis {
    pub budget: BudgetKey,
    pub at: Stamp,
    pub is_blocked: bool,
    pub healthy: i32,
    pub summary: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<OwnerStatus>,
    pub findings: Vec<BlockFinding>,
    pub targets: Vec<PodToMove>,
    #[serde(default, skip_serializing_if = "NodeChoice::is_certain")]
    pub node_choice: NodeChoice,
    /// Whether a new pod could start on the node itself, because it is not cordoned yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_node_schedulable: bool,
    /// Whether the user cannot see the rest of the cluster, so that every remedy is only printed as commands.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_confined: bool,
    /// The pods that `out-of-service` releases, if they are on another node than the targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stranded: Vec<PodToMove>,
    /// The applicable remedies, safest first.
    pub offers: Vec<Offer>,
    /// Notes on remedies that were ruled out and on data that could not be fetched.
    pub notes: Vec<String>,
    /// The nodes that a rolling update has yet to finish, if the PDB will block it.
    #[serde(default, skip_serializing_if = "PendingNodes::is_empty")]
    pub pending: PendingNodes,
}

impl Analysis {
    /// Returns the node that the diagnosis is for.
    pub fn node(&self) -> Option<&NodeName> {
        self.targets.first().map(|target| &target.node)
    }

    /// Returns the offer for `remedy`, if it applies.
    pub fn offer(&self, remedy: Remedy) -> Option<&Offer> {
        self.offers.iter().find(|offer| offer.remedy == remedy)
    }

    /// Like `choose`, but targets all of the node's pods when relaxing the PDB (one eviction at a time) or
    /// skipping pods.
    pub fn choose_all(&self, remedy: Remedy) -> Resolution {
        let chosen = self.choose(remedy);
        let is_per_pod = matches!(remedy, Remedy::Relax | Remedy::SkipPod)
            && !self.offer(remedy).is_some_and(|offer| offer.is_single_use);
        if !is_per_pod {
            return chosen;
        }
        let Some(first) = chosen.targets.first() else { return chosen };
        let others = self.targets.iter().filter(|other| other.node == first.node && other.pod != first.pod);
        let targets = std::iter::once(first).chain(others).cloned().collect();
        Resolution { targets, ..chosen }
    }

    /// Like `choose`, but takes the nodes of the targets in turn. A PDB is relaxed once for each.
    pub fn choose_in_turn(&self, remedy: Remedy) -> Resolution {
        let mut chosen = self.choose(remedy);
        if remedy != Remedy::Relax {
            chosen.targets.sort_by(|a, b| natural_cmp(a.node.as_str(), b.node.as_str()));
        } else if self.offer(remedy).is_some_and(|offer| !offer.is_single_use) {
            for target in self.targets.iter().filter(|target| target.is_ready) {
                if chosen.targets.iter().all(|earlier| earlier.node != target.node) {
                    chosen.targets.push(target.clone());
                }
            }
        }
        chosen
    }

    /// Builds the resolution for `remedy`. Per-pod remedies target one pod; the others target every pod that
    /// they apply to.
    pub fn choose(&self, remedy: Remedy) -> Resolution {
        let mut targets = self.targets.clone();
        match remedy {
            Remedy::AllowUnhealthy | Remedy::DeleteUnready => targets.retain(|target| !target.is_ready),
            Remedy::DeleteHealthy => targets.retain(|target| target.is_ready),
            Remedy::OutOfService if !self.stranded.is_empty() => targets.clone_from(&self.stranded),
            Remedy::Relax => targets.sort_by_key(|target| !target.is_ready),
            _ => {}
        }

        if matches!(remedy, Remedy::DeleteUnready | Remedy::DeleteHealthy | Remedy::Relax | Remedy::SkipPod) {
            targets.truncate(1);
        }
        if remedy.acts_on_node()
            && let Some(first) = targets.first().map(|target| target.node.clone())
        {
            targets.retain(|target| target.node == first);
        }

        let is_unsure = self.offer(remedy).is_some_and(Offer::is_uncertain);
        let healthy = Some(self.healthy);
        let pending = if remedy == Remedy::Surge { self.pending.clone() } else { PendingNodes::default() };
        let shortfall = self
            .offer(remedy)
            .filter(|offer| offer.leaves_shortfall())
            .and_then(|offer| offer.forecast.as_ref());
        let ready_while_cordoned = shortfall.map(|forecast| forecast.ready_after);

        Resolution {
            budget: self.budget.clone(),
            remedy,
            targets,
            is_unsure,
            reconciler: self.offer(remedy).and_then(|offer| offer.reconciler.clone()).map(Box::new),
            healthy,
            ready_while_cordoned,
            awaits_cordon: false,
            is_unreplaced: self.offer(remedy).is_some_and(Offer::loses_pod),
            causes_downtime: self.offer(remedy).is_some_and(|offer| offer.downtime),
            pending,
        }
    }
}

/// Returns the PDBs to diagnose for the pods on those `nodes` that are dead. A pod without a PDB is keyed by
/// its application name.
pub fn budgets_on_dead_nodes<'a>(
    cluster: &ClusterState,
    nodes: impl IntoIterator<Item = &'a NodeName>,
) -> Vec<BudgetKey> {
    let is_dead =
        |node: &&NodeName| cluster.nodes.get(*node).is_some_and(|row| row.readiness == Readiness::Unknown);
    let pods = nodes.into_iter().filter(is_dead).flat_map(|node| cluster.pods().on_node(node));
    let keys = pods.filter(|pod| pod.needs_eviction()).map(|pod| key_to_diagnose(cluster, pod));
    keys.collect::<BTreeSet<_>>().into_iter().collect()
}

fn key_to_diagnose(cluster: &ClusterState, pod: &crate::cluster::pod::PodRow) -> BudgetKey {
    match cluster.budgets_covering(pod).next() {
        Some(budget) => budget.key.clone(),
        None => BudgetKey { namespace: pod.key.namespace.clone(), name: pod.application().into() },
    }
}

/// Summarizes the block in one line: its class, the main evidence and whether waiting helps.
pub fn summary(facts: &BudgetFacts, findings: &[BlockFinding]) -> String {
    let row = &facts.budget;
    match findings {
        [] if facts.pods.is_empty() => "not blocking: matches no pods".to_owned(),
        [] if !row.allows_disruption() && !is_blocking(facts) && !facts.node_choice.is_certain() => {
            "not blocking: pods that are not serving can be evicted".to_owned()
        }
        [] if !row.allows_disruption() && !is_blocking(facts) => "not blocking this node".to_owned(),
        [] if row.allows_disruption() => format!("not blocking: {} can be evicted", row.allowed),
        [] => format!("0 disruptions allowed ({} required, {} healthy)", row.desired, facts.healthy()),
        [first, rest @ ..] => {
            let waiting = first.waiting;
            let also: Vec<&str> = rest.iter().map(|finding| finding.class.description()).collect();
            let also = if also.is_empty() { String::new() } else { format!("; also {}", also.join(", ")) };
            format!("{}; {waiting}{also}", first.summary())
        }
    }
}

/// Summarizes the block for a table cell, or returns `None` if nothing is blocked.
pub fn short_summary(facts: &BudgetFacts) -> Option<String> {
    let findings = detect(facts);
    let first = findings.first()?;
    let more = findings.len() - 1;
    Some(if more == 0 { first.short_summary() } else { format!("{} (+{more} more)", first.short_summary()) })
}

/// Diagnoses the PDB and lists the applicable remedies.
pub fn analyze(facts: &BudgetFacts) -> Analysis {
    let findings = detect(facts);
    let to_move = |pod: &facts::CoveredPod| {
        Some(PodToMove {
            pod: pod.row.key.clone(),
            node: pod.row.node.clone()?,
            is_ready: pod.row.has_ready_condition,
        })
    };
    let dead_node = facts.dead_node().map(|node| &node.name);

    let others = facts.pods.iter().filter(|pod| !pod.is_target).filter_map(to_move);
    let (offers, notes) = offer::build_offers(facts, &findings);
    Analysis {
        budget: facts.budget.key.clone(),
        at: facts.now,
        is_blocked: is_blocking(facts),
        healthy: facts.healthy(),
        summary: summary(facts, &findings),
        owner: facts.owner.clone(),
        findings,
        targets: facts.targets().filter_map(to_move).collect(),
        node_choice: facts.node_choice.clone(),
        is_node_schedulable: facts
            .targets()
            .filter_map(|pod| facts.node_of(&pod.row))
            .any(|node| !node.cordoned && node.is_ready()),
        is_confined: facts.is_confined,
        stranded: others.filter(|pod| Some(&pod.node) == dead_node).collect(),
        offers,
        notes,
        pending: PendingNodes::default(),
    }
}

#[cfg(test)]
mod tests;
