//! Finds why a drain could not finish after a harmful remedy, which would then do its harm for nothing.

use super::{ADD_CAPACITY, Repair, describe};
use crate::base::ids::BudgetKey;
use crate::cluster::pod::PodRow;
use crate::cmd;
use crate::forecast::drain::{RemedyStep, Replacement};
use crate::remedy::facts::BudgetFacts;
use crate::remedy::impact::{Copies, is_stateless, other_members_down};
use crate::remedy::offer::{Diagnosis, Offer};
use crate::remedy::{BlockClass, Targets, budgets_blocking};

/// Returns what to do before `best`, the least harmful remedy.
pub(super) fn find(diagnosis: &Diagnosis<'_>, best: &Offer) -> Option<Repair> {
    later_pods(diagnosis, best).or_else(|| other_budget(diagnosis))
}

/// Plays the removal of all the PDB's Ready pods on the node.
fn later_pods(diagnosis: &Diagnosis<'_>, best: &Offer) -> Option<Repair> {
    let pods: Vec<&PodRow> =
        diagnosis.targets().map(|pod| &*pod.row).filter(|pod| pod.has_ready_condition).collect();
    let [first, _, ..] = pods[..] else { return None };
    let steps: Vec<_> = pods.iter().map(|pod| RemedyStep::Remove(vec![pod])).collect();
    let end = diagnosis.play(&steps).ok()?;

    // A wide PDB also covers pods that do not depend on each other.
    let related = pods.iter().filter(|pod| diagnosis.facts.membership.relates(first, pod, true)).count();
    let down = usize::try_from(end.ready_before - end.lowest_ready).ok()?.min(related + 1);
    if down < 2 || Copies::of(diagnosis.facts, first).is_some_and(|copies| copies.can_spare(down)) {
        return None;
    }

    let is_pinned = diagnosis.has(BlockClass::PinnedPod)
        || matches!(end.replacement, Replacement::Nowhere { tied_to: Some(_), .. });
    let why = end.replacement.why()?;
    Some(Repair {
        title: if is_pinned { "postpone the drain, or plan an outage" } else { ADD_CAPACITY },
        advice: format!(
            "{why}; {} moves one pod, but the whole drain leaves {} of {} Ready",
            best.remedy,
            end.lowest_ready,
            diagnosis.full_size()
        ),
        commands: vec![if is_pinned { describe(first) } else { cmd!("kubectl describe nodes") }],
    })
}

/// Leads to another PDB that holds the node until one of its members is back.
fn other_budget(diagnosis: &Diagnosis<'_>) -> Option<Repair> {
    let facts = diagnosis.facts;
    let cluster = facts.cluster.as_ref().ok()?;
    let node = diagnosis.targets().next()?.row.node.as_ref()?;
    let obstacle = |key: &BudgetKey| {
        let mut other = BudgetFacts::from_state(cluster.budgets().get(key)?, cluster, facts.now);
        other.select(&Targets::OnNode(node.clone()));
        let member =
            other.targets().find(|pod| pod.row.has_ready_condition && !pod.row.runs_to_completion())?;
        let can_run_short = is_stateless(&member.row) && (other.healthy() - 1) * 2 >= other.expected();
        let has_broken =
            other.pods.iter().any(|pod| pod.row.is_active() && other.outlook(&pod.row).is_broken());
        if has_broken && !can_run_short { other_members_down(&other, &member.row) } else { None }
    };

    // Two PDBs must not lead to each other.
    if obstacle(&facts.budget.key).is_some() {
        return None;
    }
    budgets_blocking(cluster, node).iter().find_map(|key| {
        Some(Repair {
            title: "resolve another PDB first",
            advice: format!("{key} also blocks {node}, and {}", obstacle(key)?),
            commands: vec![cmd!("pitstop plan resolve {} --node {}", key, node)],
        })
    })
}
