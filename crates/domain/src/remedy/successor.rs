//! Decides whether the recommended remedy may run although no one reviews it at that moment.

use super::{Analysis, BudgetFacts, Harm, Met, Offer, Remedy};
use crate::base::ids::{BudgetKey, NodeName};
use crate::cluster::temporary_change::ObjectKey;
use serde::{Deserialize, Serialize};

/// A remedy that starts a successor first, and harms nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuccessorRemedy {
    pub budget: BudgetKey,
    pub workload: ObjectKey,
    pub remedy: Remedy,
    /// What the confirmation of this remedy alone would warn of.
    pub warnings: Vec<String>,
}

impl SuccessorRemedy {
    /// Returns the recommended remedy if it is of this sort, and otherwise why the block is left to the user.
    /// `drained` are the nodes whose pods have to leave.
    pub fn choose(facts: &BudgetFacts, analysis: &Analysis, drained: &[NodeName]) -> Result<Self, String> {
        let recommended = analysis.recommendation().and_then(|advice| analysis.offer(advice.remedy));
        let Some(offer) = recommended.filter(|offer| offer.remedy.starts_successor()) else {
            let mut candidates = analysis.offers.iter().filter(|offer| offer.remedy.starts_successor());
            return Err(candidates.find_map(find_obstacle).unwrap_or_else(|| analysis.summary.clone()));
        };
        if let Some(obstacle) = find_obstacle(offer) {
            return Err(obstacle);
        }

        let workload = facts.target_workload().ok_or("its pods have no workload")?;
        let autoscaler = workload.autoscaler.as_ref().ok().and_then(Option::as_ref);
        if let Some(obstacle) = workload.scaling(autoscaler).obstacle {
            return Err(obstacle);
        }

        let mut replaced = facts.pods.iter().filter(|pod| workload.owns(&pod.row) && pod.row.is_active());
        let is_staying = |node: &NodeName| !drained.contains(node);
        if offer.remedy == Remedy::Restart && replaced.any(|pod| pod.row.node.as_ref().is_none_or(is_staying))
        {
            return Err("only a restart helps, and it would also replace pods of other nodes".to_owned());
        }

        let doubts = offer.conditions.iter().filter(|condition| condition.met == Met::Unknown);
        let warnings = doubts.map(super::Condition::describe_doubt).chain(offer.traps.clone()).collect();
        Ok(Self {
            budget: analysis.budget.clone(),
            workload: workload.key.clone(),
            remedy: offer.remedy,
            warnings,
        })
    }

    /// Returns the workload as `namespace/name`.
    pub fn path(&self) -> String {
        format!("{}/{}", self.workload.namespace, self.workload.name)
    }
}

impl Remedy {
    pub fn starts_successor(self) -> bool {
        matches!(self, Self::Surge | Self::Restart)
    }
}

fn find_obstacle(offer: &Offer) -> Option<String> {
    let remedy = offer.remedy;
    if let Some(objection) = &offer.objection {
        return Some(objection.clone());
    }
    if let Some(unmet) = offer.first_unmet() {
        return Some(unmet.unmet_reason().to_owned());
    }
    if offer.failed_at.is_some() {
        return Some(format!("its last {remedy} has failed"));
    }
    if let Some(tool) = &offer.reverted_by {
        return Some(format!("{tool} may revert a {remedy}"));
    }
    if let Some(loss) = offer.needs.losses.iter().find(|loss| loss.accepted_by.is_none()) {
        return Some(format!("{}, and no kept answer accepts that", loss.harm));
    }
    if !offer.needs.is_empty() {
        return Some(format!("a {remedy} requires{}", offer.needs.flags()));
    }

    let Some(forecast) = &offer.forecast else {
        return Some("it is unknown whether a successor fits".to_owned());
    };
    if let Some(victim) = forecast.preempts.first() {
        return Some(format!("its successor would preempt {victim}"));
    }
    (offer.harm() != Some(Harm::Brief)).then(|| offer.effect.clone())
}
