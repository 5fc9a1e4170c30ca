//! Confirms several remedies with one prompt, one for each PDB that blocks a node.

use super::{ConfirmLevel, Confirmation, GuardInput, Permit, Request, required_level};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::remedy::Remedy;
use crate::run::config::Policy;

/// Returns the confirmation needed for a batch of remedies on `node`.
///
/// On a worker, the user types the number of PDBs, which shows that they read the list. The node itself was
/// confirmed with the waiting drain. Otherwise they type the name of the node or protected context.
///
/// Fails if a remedy bypasses its PDB or applies to another node.
pub fn required_batch_level(
    policy: &Policy,
    node: &NodeName,
    requests: &[Request],
    input: GuardInput<'_>,
) -> Result<ConfirmLevel, Failure> {
    let is_plain_worker =
        input.listed_cluster().is_some_and(|cluster| !cluster.hosts_control_plane_or_etcd(node));
    let text = if is_plain_worker { requests.len().to_string() } else { node.as_str().to_owned() };
    let mut level = ConfirmLevel::TypeName(text);
    for request in requests {
        let remedy = request.resolve.as_ref().map(|resolution| resolution.remedy);
        let bypasses = remedy.is_none_or(Remedy::bypasses_budget);
        if bypasses || request.nodes != std::slice::from_ref(node) {
            let message = "only remedies that respect the PDBs of a single node can be applied together";
            return Err(Failure::new(FailureKind::Denied, message).with_hint("apply this remedy separately"));
        }
        if let stricter @ ConfirmLevel::TypeContext(_) = required_level(policy, request, input)? {
            level = stricter;
        }
    }
    Ok(level)
}

/// Grants one permit per request if `typed` matches the text that the batch requires.
pub fn grant_batch(
    policy: &Policy,
    node: &NodeName,
    requests: &[Request],
    input: GuardInput<'_>,
    typed: &str,
) -> Result<Vec<Permit>, Failure> {
    let level = required_batch_level(policy, node, requests, input)?;
    if level.text() != Some(typed) {
        let hint = level.text().map(|text| format!("type {text}"));
        return Err(Failure { hint, ..Failure::new(FailureKind::Denied, "resolve was not confirmed") });
    }

    let permit = |request: &Request| Permit {
        kind: request.kind,
        nodes: request.nodes.clone(),
        resolve: request.resolve.clone(),
        by: Confirmation::Typed(typed.to_owned()),
        accept: request.accept.clone(),
        surges: false,
    };
    Ok(requests.iter().map(permit).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::{BudgetKey, PodKey};
    use crate::remedy::{PodToMove, Resolution};

    fn remedy_request(budget: &str, remedy: Remedy, node: &str) -> Request {
        let pod = PodKey { namespace: "shop".into(), name: budget.into(), uid: "u".into() };
        let target = PodToMove { pod, node: node.into(), is_ready: true };
        Request::from_resolution(Resolution {
            reconciler: None,
            budget: BudgetKey { namespace: "shop".into(), name: budget.into() },
            remedy,
            targets: vec![target],
            ready_while_cordoned: None,
            awaits_cordon: false,
            is_unreplaced: false,
            causes_downtime: false,
            is_unsure: false,
            healthy: Some(1),
            pending: crate::remedy::PendingNodes::default(),
        })
    }

    #[test]
    fn node_name_confirms_all_remedies_in_batch() {
        let policy = Policy::default();
        let input = GuardInput::default();
        let node = NodeName::from("worker-1");
        let requests = [
            remedy_request("web", Remedy::Relax, "worker-1"),
            remedy_request("api", Remedy::Surge, "worker-1"),
        ];
        assert!(grant_batch(&policy, &node, &requests, input, "web").is_err());

        let permits = grant_batch(&policy, &node, &requests, input, "worker-1").expect("typed");
        assert_eq!(permits.len(), 2);

        for disallowed in [
            remedy_request("web", Remedy::DeleteHealthy, "worker-1"),
            remedy_request("web", Remedy::Relax, "worker-2"),
        ] {
            let requests = [requests[0].clone(), disallowed];
            assert!(grant_batch(&policy, &node, &requests, input, "worker-1").is_err());
        }
    }
}
