//! Marks the remedies that the user's RBAC permissions do not allow, so that none fails after it has started.

use super::surge::target_workload;
use pitstop_backend::Cluster;
use pitstop_domain::remedy::{BudgetFacts, analyze};
use pitstop_domain::run::access::AccessRule;
use pitstop_domain::{Analysis, Remedy};

/// The write that a remedy makes in addition to evictions. Reverting it needs the same permission.
struct Write {
    rule: AccessRule,
    namespace: String,
    /// The object's name, or empty if there can be several.
    name: String,
}

/// Diagnoses the PDB, and marks each remedy that is otherwise available but that the user may not apply.
///
/// A review that fails marks nothing. The remedy's write is its first change, so a denial then leaves nothing behind.
pub(super) async fn analyze_for_user(cluster: &Cluster, facts: &BudgetFacts) -> Analysis {
    let mut analysis = analyze(facts);
    let runnable = analysis.offers.iter_mut().filter(|offer| offer.is_runnable());
    let reviews = runnable.map(|offer| async move {
        let Some(write) = required_write(offer.remedy, facts) else { return };
        if let Ok(Some(denial)) =
            cluster.review_object_access(write.rule, &write.namespace, &write.name).await
        {
            offer.forbid(denial);
        }
    });
    futures::future::join_all(reviews).await;
    analysis
}

fn required_write(remedy: Remedy, facts: &BudgetFacts) -> Option<Write> {
    let budget = &facts.budget.key;
    let namespaced =
        |rule, name: &str| Write { rule, namespace: budget.namespace.to_string(), name: name.to_owned() };
    Some(match remedy {
        Remedy::Surge => {
            let workload = target_workload(facts).ok()?;
            if let Ok(Some(autoscaler)) = &workload.autoscaler {
                namespaced(("patch", "autoscaling", "horizontalpodautoscalers"), &autoscaler.key.name)
            } else if workload.key.kind == "Deployment" {
                namespaced(("patch", "apps", "deployments/scale"), &workload.key.name)
            } else {
                namespaced(("patch", "apps", "replicasets/scale"), &workload.key.name)
            }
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
            Write { rule: ("patch", "", "nodes"), namespace: String::new(), name: node.to_string() }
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
