//! Remedies that bypass the PDB by deleting an unready pod, a healthy pod or all remaining pods of a node.

use super::{Case, Condition, Met, Offer, past_operator};
use crate::change::OUT_OF_SERVICE;
use crate::remedy::class::BlockClass;
use crate::remedy::detect::{STARTS_WITHIN, known_operator};
use crate::remedy::facts::CoveredPod;
use crate::remedy::{Remedy, words};
use crate::text::count;
use crate::time::brief;
use std::collections::BTreeSet;

fn comes_back(pod: &CoveredPod) -> Condition {
    let why = pod
        .row
        .owner
        .as_ref()
        .map_or_else(|| "nothing owns it".to_owned(), |owner| format!("{} {}", owner.kind, owner.name));
    Condition::check("a controller creates the pod again", pod.row.owner.is_some(), why)
}

/// Checks that the pod is failing rather than starting. A starting pod may be Ready soon, and deleting it discards its
/// progress.
fn is_ill(case: &Case<'_>, pod: &CoveredPod) -> Condition {
    let what = "the pod will not become Ready";
    let age = pod.row.created.map(|created| case.facts.now.since(created));
    match (pod.ails(), age) {
        (Some(why), _) => Condition::check(what, true, why),
        (None, _) if pod.is_sick() => {
            Condition::check(what, true, count(pod.row.restarts as usize, "restart"))
        }
        (None, Some(age)) if age >= STARTS_WITHIN => {
            Condition::check(what, true, format!("not Ready, and {} old", brief(age)))
        }
        (None, Some(age)) => {
            let why = format!("it is {} old: it may be starting (reading a log, copying data)", brief(age));
            Condition::new(what, Met::Unknown, why)
        }
        (None, None) => Condition::new(what, Met::Unknown, "its age is unknown"),
    }
}

fn may_move(case: &Case<'_>) -> Condition {
    let bound = known_operator(case.facts).filter(|(operator, _)| operator.is_bound);
    let why = match bound {
        Some((operator, _)) => format!("{} creates it on this node only", operator.name),
        None if case.has(BlockClass::PinnedPod) => "it fits on this node only".to_owned(),
        None => String::new(),
    };
    Condition::check("the pod may run on another node", why.is_empty(), why)
}

/// Offers to delete an unready pod. This bypasses the PDB but affects no pod that is serving.
pub(super) fn delete_unready(case: &Case<'_>) -> Option<Offer> {
    if case.has(BlockClass::NotTheBudget) {
        return None;
    }
    let pod = case.first(false)?;
    let offer = Offer::new(Remedy::DeleteUnready, "Deletes a pod that is not Ready; no extra downtime")
        .needs(case.needs_target())
        .needs(Condition::check("the pod is not Ready", true, pod.row.key.name.as_str()))
        .needs(is_ill(case, pod))
        .needs(comes_back(pod))
        .needs(may_move(case))
        .types(words::delete(&pod.row.key, Some(&pod.version)))
        .beware("it bypasses the budget; it holds only for the pod as it was seen (uid and resourceVersion)")
        .restores("nothing");
    let is_quorum = case.has(BlockClass::OperatorOwned);
    Some(if is_quorum {
        offer.beware("in a quorum application a member that is not Ready may hold the newest data")
    } else {
        offer
    })
}

/// Offers to delete a healthy pod, which reduces availability until its replacement is Ready.
pub(super) fn delete_healthy(case: &Case<'_>) -> Option<Offer> {
    if case.has(BlockClass::NotTheBudget) {
        return None;
    }
    let pod = case.first(true)?;
    let offer = Offer::new(Remedy::DeleteHealthy, "One pod fewer until the next one is Ready")
        .downtime_if(case.is_down_without(|other| other.key == pod.row.key), "until the next one is Ready")
        .needs(case.needs_target())
        .needs(comes_back(pod))
        .needs(may_move(case))
        .needs(case.needs_room())
        .types(words::delete(&pod.row.key, None))
        .beware("it ignores the budget; other replicas may be down at the same moment")
        .restores("nothing");
    Some(past_operator(case, offer))
}

/// Offers the out-of-service taint if a target pod is on a dead node.
pub(super) fn out_of_service(case: &Case<'_>) -> Option<Offer> {
    let facts = case.facts;
    let node = &facts.targets().find_map(|pod| facts.grave(&pod.row))?.name;
    let untaint = crate::cmd!("kubectl taint node {} {}-", node, OUT_OF_SERVICE);
    Some(
        Offer::new(Remedy::OutOfService, "Gives up every pod of the node; they start elsewhere")
            .types(crate::cmd!("kubectl taint node {} {}=nodeshutdown:NoExecute", node, OUT_OF_SERVICE))
            .beware(format!(
                "make sure first that the machine of {node} is off: what still runs there would run twice, on the same volumes"
            ))
            .restores(format!("{untaint} once {node} is back; or replace it: {}", crate::cmd!("pitstop replace {}", node))),
    )
}

/// Offers to drain the node by deleting its pods, which bypasses every PDB.
pub(super) fn disable_eviction(case: &Case<'_>) -> Option<Offer> {
    let node = case.targets().next()?.row.node.as_ref()?;
    let own = case.is_down_without(|pod| pod.node.as_ref() == Some(node)).then_some(&case.facts.budget.key);
    let others = case.facts.node_impact.iter().flat_map(|impact| &impact.down);
    let down: BTreeSet<String> = own.into_iter().chain(others).map(ToString::to_string).collect();
    let down = Vec::from_iter(down).join(", ");
    let offer = Offer::new(Remedy::DisableEviction, "Deletes the node's pods and ignores all budgets")
        .downtime_if(!down.is_empty(), &format!("for {down}: deletes the node's pods and ignores all PDBs"))
        .needs(case.needs_target())
        .types(crate::cmd!("kubectl drain {} --ignore-daemonsets --disable-eviction", node))
        .beware("it bypasses all budgets of the node, not only this one")
        .restores("nothing");
    Some(past_operator(case, offer))
}
