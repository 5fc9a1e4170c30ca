//! Marks the remedies that the user's RBAC permissions do not allow, so that none fails after it has started.

use super::surge::target_workload;
use crate::check::scaling::edited_object;
use pitstop_backend::Cluster;
use pitstop_domain::remedy::{BudgetFacts, analyze};
use pitstop_domain::{Analysis, Remedy};

/// The write that a remedy makes in addition to evictions. Reverting it needs the same permission.
struct Write {
    verb: &'static str,
    group: String,
    resource: String,
    namespace: String,
    /// The object's name, or empty if there can be several.
    name: String,
}

/// Diagnoses the PDB, and marks each remedy that is otherwise available but that the user may not apply.
///
/// A review that fails marks nothing. The remedy's write is its first change, so a denial then leaves nothing
/// behind.
pub(super) async fn analyze_for_user(cluster: &Cluster, facts: &BudgetFacts) -> Analysis {
    let mut analysis = analyze(facts);
    let runnable = analysis.offers.iter_mut().filter(|offer| offer.is_runnable());
    let reviews = runnable.map(|offer| async move {
        let Some(write) = required_write(cluster, offer.remedy, facts).await else { return };
        if let Ok(Some(denial)) = cluster
            .review_object_access((write.verb, &write.group, &write.resource), &write.namespace, &write.name)
            .await
        {
            offer.forbid(denial);
        }
    });
    futures::future::join_all(reviews).await;
    analysis
}

async fn required_write(cluster: &Cluster, remedy: Remedy, facts: &BudgetFacts) -> Option<Write> {
    let budget = &facts.budget.key;
    let namespaced = |(verb, group, resource): (&'static str, &str, &str), name: &str| Write {
        verb,
        group: group.to_owned(),
        resource: resource.to_owned(),
        namespace: budget.namespace.to_string(),
        name: name.to_owned(),
    };

    Some(match remedy {
        Remedy::Surge => {
            let workload = target_workload(facts).ok()?;
            let (group, resource, name) = edited_object(cluster, &workload).await.ok()?;
            namespaced(("patch", &group, &resource), &name)
        }
        Remedy::Restart => {
            namespaced(("patch", "apps", "deployments"), &target_workload(facts).ok()?.key.name)
        }
        Remedy::AllowUnhealthy | Remedy::Relax => {
            namespaced(("patch", "policy", "poddisruptionbudgets"), &budget.name)
        }
        Remedy::DeleteUnready | Remedy::DeleteHealthy | Remedy::DisableEviction => {
            namespaced(("delete", "", "pods"), "")
        }
        Remedy::SkipNode | Remedy::OutOfService => {
            let node = facts.targets().find_map(|pod| pod.row.node.as_ref())?;
            Write { namespace: String::new(), ..namespaced(("patch", "", "nodes"), node.as_str()) }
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
