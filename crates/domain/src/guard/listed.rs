//! Confirms several remedies with one prompt, one for each PDB that blocks a node.

use super::{ConfirmLevel, Confirmation, GuardInput, Permit, Request, demand};
use crate::config::Policy;
use crate::ids::NodeName;
use crate::remedy::Remedy;
use crate::report::{FailureKind, Report};

/// Returns the confirmation needed for a batch of remedies on `node`.
///
/// On a worker, the user types the number of PDBs, which shows that they read the list. The node itself was confirmed
/// with the waiting drain. Otherwise they type the name of the node or protected context.
///
/// Fails if a remedy bypasses its PDB or applies to another node.
pub fn demand_listed(
    policy: &Policy,
    node: &NodeName,
    requests: &[Request],
    world: GuardInput<'_>,
) -> Result<ConfirmLevel, Report> {
    let is_plain_worker = world.listed().is_some_and(|cluster| !cluster.hosts_control_plane_or_etcd(node));
    let text = if is_plain_worker { requests.len().to_string() } else { node.as_str().to_owned() };
    let mut level = ConfirmLevel::TypeName(text);
    for request in requests {
        let remedy = request.resolve.as_ref().map(|chosen| chosen.remedy);
        let bypasses = matches!(remedy, None | Some(Remedy::DeleteHealthy | Remedy::DisableEviction));
        if bypasses || request.nodes != std::slice::from_ref(node) {
            let words = "only ways out that keep to the budgets of one node are taken together";
            return Err(Report::new(FailureKind::Denied, words).hint("choose this one alone"));
        }
        if let grave @ ConfirmLevel::TypeContext(_) = demand(policy, request, world)? {
            level = grave;
        }
    }
    Ok(level)
}

/// Grants one permit per request if `typed` matches the text that the batch requires.
pub fn grant_listed(
    policy: &Policy,
    node: &NodeName,
    requests: &[Request],
    world: GuardInput<'_>,
    typed: &str,
) -> Result<Vec<Permit>, Report> {
    let (ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name)) =
        demand_listed(policy, node, requests, world)?
    else {
        return Err(Report::new(FailureKind::Denied, "resolve was not confirmed"));
    };
    if typed != name {
        return Err(
            Report::new(FailureKind::Denied, "resolve was not confirmed").hint(format!("type {name}"))
        );
    }
    let permit = |request: &Request| Permit {
        kind: request.kind,
        nodes: request.nodes.clone(),
        resolve: request.resolve.clone(),
        by: Confirmation::Typed(typed.to_owned()),
        accept: request.accept.clone(),
    };
    Ok(requests.iter().map(permit).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{BudgetKey, PodKey};
    use crate::remedy::{PodToMove, Resolution};

    fn way(budget: &str, remedy: Remedy, node: &str) -> Request {
        let pod = PodKey { namespace: "shop".into(), name: budget.into(), uid: "u".into() };
        let target = PodToMove { pod, node: node.into(), is_ready: true };
        Request::resolving(Resolution {
            budget: BudgetKey { namespace: "shop".into(), name: budget.into() },
            remedy,
            targets: vec![target],
            is_unsure: false,
            healthy: Some(1),
        })
    }

    #[test]
    fn the_nodes_name_stands_for_all_that_the_question_lists() {
        let (policy, world) = (Policy::default(), GuardInput::default());
        let node = NodeName::from("worker-1");
        let ways = [way("web", Remedy::Relax, "worker-1"), way("api", Remedy::Surge, "worker-1")];
        assert!(grant_listed(&policy, &node, &ways, world, "web").is_err());
        let permits = grant_listed(&policy, &node, &ways, world, "worker-1").expect("typed");
        assert_eq!(permits.len(), 2);
        for beyond in [way("web", Remedy::DeleteHealthy, "worker-1"), way("web", Remedy::Relax, "worker-2")] {
            let ways = [ways[0].clone(), beyond];
            assert!(grant_listed(&policy, &node, &ways, world, "worker-1").is_err());
        }
    }
}
