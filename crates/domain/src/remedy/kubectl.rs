//! Formats the kubectl commands that correspond to a remedy's actions.

use super::facts::{BudgetFacts, Workload};
use crate::base::ids::BudgetKey;
use crate::base::ids::PodKey;
use crate::cluster::temporary_change::{BudgetSpec, TemporaryChange};
use serde_json::json;

/// Formats a command that evicts one pod. It uses `kubectl create --raw` because kubectl has no subcommand
/// for a single eviction.
pub fn evict(pod: &PodKey) -> String {
    let body = json!({
        "apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"name": pod.name, "namespace": pod.namespace},
        "deleteOptions": {"preconditions": {"uid": pod.uid}},
    });
    let path = format!("/api/v1/namespaces/{}/pods/{}/eviction", pod.namespace, pod.name);
    crate::cmd!("echo {} | kubectl create --raw {} -f -", body, path)
}

/// Formats a command that deletes a pod, with its UID and optionally its resource version as preconditions.
pub fn delete(pod: &PodKey, version: Option<&str>) -> String {
    let mut preconditions = json!({"uid": pod.uid});
    if let Some(version) = version {
        preconditions["resourceVersion"] = version.into();
    }
    let body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions});
    let path = format!("/api/v1/namespaces/{}/pods/{}", pod.namespace, pod.name);
    crate::cmd!("echo {} | kubectl delete --raw {} -f -", body, path)
}

/// Formats the commands that apply the `patched` spec to the PDB and that restore the original, in that
/// order.
pub fn patch(facts: &BudgetFacts, patched: BudgetSpec) -> (String, String) {
    let change = |before, patched| TemporaryChange::BudgetChanged {
        budget: facts.budget.key.clone(),
        uid: String::new(),
        before,
        ours: patched,
        why: String::new(),
        trace: Box::default(),
    };
    (change(patched, facts.spec).revert_command(), change(facts.spec, patched).revert_command())
}

/// Formats a command that scales a workload, provided that it still has `from` replicas.
pub fn scale(workload: &Workload, from: i32, to: i32) -> String {
    let namespace = &workload.key.namespace;
    let name = workload.kubectl_name();
    crate::cmd!("kubectl -n {} scale {} --current-replicas={} --replicas={}", namespace, name, from, to)
}

/// Formats a command that waits for a Deployment's rollout.
pub fn rollout_status(workload: &Workload) -> String {
    crate::cmd!(
        "kubectl -n {} rollout status {} --timeout=10m",
        workload.key.namespace,
        workload.kubectl_name()
    )
}

/// Formats a command that ends once the PDB allows a disruption.
pub fn wait_for_disruption(budget: &BudgetKey) -> String {
    crate::cmd!(
        "kubectl -n {} wait pdb {} --for=condition=DisruptionAllowed --timeout=10m",
        budget.namespace,
        budget.name
    )
}
