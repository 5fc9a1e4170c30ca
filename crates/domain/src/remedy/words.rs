//! Commands as a person could type them.

use super::facts::{BudgetFacts, Workload};
use crate::change::{BudgetSpec, TemporaryChange};
use crate::ids::PodKey;

use serde_json::json;

/// `kubectl create --raw …/eviction`: kubectl has no command of its own for one eviction.
pub fn evict(pod: &PodKey) -> String {
    let body = json!({
        "apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"name": pod.name, "namespace": pod.namespace},
        "deleteOptions": {"preconditions": {"uid": pod.uid}},
    });
    let path = format!("/api/v1/namespaces/{}/pods/{}/eviction", pod.namespace, pod.name);
    crate::cmd!("echo {} | kubectl create --raw {} -f -", body, path)
}

pub fn delete(pod: &PodKey, version: Option<&str>) -> String {
    let mut preconditions = json!({"uid": pod.uid});
    if let Some(version) = version {
        preconditions["resourceVersion"] = version.into();
    }
    let body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions});
    let path = format!("/api/v1/namespaces/{}/pods/{}", pod.namespace, pod.name);
    crate::cmd!("echo {} | kubectl delete --raw {} -f -", body, path)
}

pub fn patch(facts: &BudgetFacts, ours: BudgetSpec) -> (String, String) {
    let change = |before, ours| TemporaryChange::BudgetChanged {
        budget: facts.budget.key.clone(),
        uid: String::new(),
        before,
        ours,
        why: String::new(),
    };
    (change(ours, facts.spec).command(), change(facts.spec, ours).command())
}

pub fn scale(workload: &Workload, from: i32, to: i32) -> String {
    crate::cmd!(
        "kubectl -n {} scale {} --current-replicas={} --replicas={}",
        workload.key.namespace,
        workload.word(),
        from,
        to
    )
}

pub fn rollout_status(workload: &Workload) -> String {
    crate::cmd!("kubectl -n {} rollout status {}", workload.key.namespace, workload.word())
}

pub fn watch(facts: &BudgetFacts) -> String {
    crate::cmd!("kubectl -n {} get pdb {} -w", facts.budget.key.namespace, facts.budget.key.name)
}
