//! Marks the remedies that RBAC or admission would not allow, so that none fails after it has started.

use super::surge::target_workload;
use crate::check::scaling::edited_object;
use pitstop_backend::Cluster;
use pitstop_backend::clock::rfc3339;
use pitstop_domain::remedy::{BudgetFacts, Offer, analyze};
use pitstop_domain::{Analysis, BudgetSpec, Remedy, TemporaryChange, UnhealthyPolicy};
use std::collections::BTreeSet;

/// A permission that a remedy uses. Reverting a write needs the same one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Need {
    verb: &'static str,
    group: String,
    resource: String,
    /// Empty for the whole cluster.
    namespace: String,
    /// The object's name, or empty if there can be several.
    name: String,
}

impl Need {
    fn new((verb, group, resource): (&'static str, &str, &str), namespace: &str, name: &str) -> Self {
        let [group, resource, namespace, name] = [group, resource, namespace, name].map(str::to_owned);
        Self { verb, group, resource, namespace, name }
    }
}

/// Diagnoses the PDB, and marks each remedy that is otherwise available but that the API server would refuse.
///
/// A review or a dry run that fails marks nothing. The remedy tries its edit again just before it makes it.
pub(super) async fn analyze_for_user(cluster: &Cluster, facts: &BudgetFacts) -> Analysis {
    let mut analysis = analyze(facts);
    let runnable = analysis.offers.iter_mut().filter(|offer| offer.is_runnable());
    let reviews = runnable.map(|offer| async move {
        if let Some(denial) = find_missing_permission(cluster, offer.remedy, facts).await {
            offer.forbid(denial);
        } else if let Some(change) = temporary_change(offer, facts)
            && let Ok(Some(denial)) = cluster.try_change(&change).await
        {
            offer.deny(denial);
        }
    });
    futures::future::join_all(reviews).await;

    let edits_budget =
        |offer: &Offer| matches!(offer.remedy, Remedy::Relax | Remedy::AllowUnhealthy) && offer.is_runnable();
    if analysis.offers.iter().any(edits_budget)
        && let Ok(Some(policy)) = Box::pin(cluster.find_budget_policy(&facts.budget.key)).await
    {
        for offer in analysis.offers.iter_mut().filter(|offer| edits_budget(offer)) {
            offer.note_policy(&policy);
        }
    }
    analysis
}

fn temporary_change(offer: &Offer, facts: &BudgetFacts) -> Option<TemporaryChange> {
    let ours = match offer.remedy {
        Remedy::Surge => return Some(target_workload(facts).ok()?.surge_change(offer.surge?)),
        Remedy::Restart => return Some(target_workload(facts).ok()?.restart_change(rfc3339(facts.now))),
        Remedy::Relax => BudgetSpec { demand: offer.relaxed?, ..facts.spec },
        Remedy::AllowUnhealthy => BudgetSpec { unhealthy: Some(UnhealthyPolicy::AlwaysAllow), ..facts.spec },
        _ => return None,
    };
    Some(TemporaryChange::BudgetChanged {
        budget: facts.budget.key.clone(),
        uid: facts.budget.uid.clone(),
        before: facts.spec,
        ours,
        why: String::new(),
        trace: Box::default(),
    })
}

async fn find_missing_permission(cluster: &Cluster, remedy: Remedy, facts: &BudgetFacts) -> Option<String> {
    let mut needs = writes(cluster, remedy, facts).await?;
    // pitstop removes a pod with the code of a drain, which watches the whole cluster.
    if remedy.moves_pods() && !facts.is_confined {
        needs.push(Need::new(("watch", "", "pods"), "", ""));
        needs.push(Need::new(("list", "policy", "poddisruptionbudgets"), "", ""));
    }

    let reviews = needs.iter().map(|need| {
        cluster.review_object_access((need.verb, &need.group, &need.resource), &need.namespace, &need.name)
    });
    futures::future::join_all(reviews).await.into_iter().find_map(|review| review.ok().flatten())
}

async fn writes(cluster: &Cluster, remedy: Remedy, facts: &BudgetFacts) -> Option<Vec<Need>> {
    let budget = &facts.budget.key;
    let namespace = budget.namespace.as_str();
    let eviction = Need::new(("create", "", "pods/eviction"), namespace, "");
    let deletion = |namespace: &str| Need::new(("delete", "", "pods"), namespace, "");
    let node = facts.targets().find_map(|pod| pod.row.node.as_ref());

    Some(match remedy {
        Remedy::Surge => {
            let workload = target_workload(facts).ok()?;
            let (group, resource, name) = edited_object(cluster, &workload).await.ok()?;
            vec![Need::new(("patch", &group, &resource), namespace, &name), eviction]
        }
        Remedy::Restart => {
            vec![Need::new(
                ("patch", "apps", "deployments"),
                namespace,
                &target_workload(facts).ok()?.key.name,
            )]
        }
        Remedy::AllowUnhealthy | Remedy::Relax => {
            vec![Need::new(("patch", "policy", "poddisruptionbudgets"), namespace, &budget.name), eviction]
        }
        Remedy::DeleteUnready | Remedy::DeleteHealthy => vec![deletion(namespace)],
        Remedy::DisableEviction => {
            let residents = facts.cluster.as_ref().ok()?.pods().on_node(node?).iter();
            let removed = residents.filter(|pod| pod.needs_eviction());
            Vec::from_iter(removed.map(|pod| deletion(&pod.key.namespace)).collect::<BTreeSet<_>>())
        }
        Remedy::SkipNode | Remedy::OutOfService => {
            vec![Need::new(("patch", "", "nodes"), "", node?.as_str())]
        }
        Remedy::Wait
        | Remedy::SkipPod
        | Remedy::Capacity
        | Remedy::HandOver
        | Remedy::Narrow
        | Remedy::ForceDelete
        | Remedy::DeleteBudget => return None,
    })
}
