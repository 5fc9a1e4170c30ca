//! Reads Karpenter's NodePools and NodeClaims.

use super::quote;
use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::ApiRequest;
use crate::kube::rows::parse_exact_milli;
use pitstop_domain::Stamp;
use pitstop_domain::cluster::autoscaler::{NodeClaim, NodePool, Statement};
use serde_json::Value;

impl Cluster {
    pub(super) async fn list_node_pools(&self) -> Result<Vec<NodePool>> {
        let request = ApiRequest::get("list NodePools", "", "/apis/karpenter.sh/v1/nodepools".into());
        self.fetch_reduced(&request, |pool| Some(parse_pool(&pool))).await
    }

    /// Lists the NodeClaims whose node is not in service yet.
    pub(super) async fn list_node_claims(&self) -> Result<Vec<NodeClaim>> {
        let request = ApiRequest::list("list NodeClaims", "/apis/karpenter.sh/v1/nodeclaims".into());
        self.fetch_reduced(&request, |claim| parse_claim(&claim)).await
    }
}

fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    object["status"]["conditions"].as_array()?.iter().find(|condition| condition["type"] == kind)
}

fn stamp(value: &Value) -> Option<Stamp> {
    Stamp::parse(value.as_str()?)
}

fn parse_pool(pool: &Value) -> NodePool {
    let is_reached = |(resource, limit): (&String, &Value)| {
        let used = parse_exact_milli(&pool["status"]["resources"][resource]).unwrap_or(0);
        // A limit of 0 on a device only rules out the machines that have one.
        let applies = used > 0 || matches!(resource.as_str(), "cpu" | "memory" | "nodes");
        applies && parse_exact_milli(limit).is_some_and(|limit| used >= limit)
    };
    let free_milli = |resource: &str| {
        let used = parse_exact_milli(&pool["status"]["resources"][resource]).unwrap_or(0);
        Some(parse_exact_milli(&pool["spec"]["limits"][resource])?.saturating_sub(used))
    };
    let is_ready = condition(pool, "Ready").is_none_or(|ready| ready["status"] == "True");

    NodePool {
        name: quote(pool["metadata"]["name"].as_str().unwrap_or_default()),
        grows_on_demand: is_ready
            && pool["spec"]["replicas"].is_null()
            && pool["metadata"]["deletionTimestamp"].is_null(),
        is_at_limit: pool["spec"]["limits"].as_object().into_iter().flatten().any(is_reached),
        free_cpu_milli: free_milli("cpu").map(|milli| u64::try_from(milli).unwrap_or(0)),
        free_memory: free_milli("memory").map(|milli| u64::try_from(milli / 1000).unwrap_or(0)),
    }
}

fn parse_claim(claim: &Value) -> Option<NodeClaim> {
    let is_initialized = condition(claim, "Initialized").is_some_and(|it| it["status"] == "True");
    if is_initialized || !claim["metadata"]["deletionTimestamp"].is_null() {
        return None;
    }

    let created = stamp(&claim["metadata"]["creationTimestamp"])?;
    // While Karpenter retries a launch, the status stays Unknown, and the reason is the provider's.
    let has_failed = |launched: &&Value| match launched["status"].as_str() {
        Some("False") => true,
        Some("Unknown") => !matches!(launched["reason"].as_str(), None | Some("" | "AwaitingReconciliation")),
        _ => false,
    };
    let failure = condition(claim, "Launched").filter(has_failed).map(|launched| Statement {
        at: stamp(&launched["lastTransitionTime"]).unwrap_or(created),
        text: quote(launched["message"].as_str().unwrap_or("the launch has failed")),
    });
    Some(NodeClaim { created, failure })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pool_grows_while_it_is_ready_dynamic_and_below_its_limits() {
        let parse = |spec: Value, ready: &str| {
            let conditions = json!([{ "type": "Ready", "status": ready }]);
            let status = json!({ "resources": { "cpu": "16", "memory": "64Gi" }, "conditions": conditions });
            let pool = parse_pool(&json!({ "spec": spec, "status": status }));
            (pool.grows_on_demand, pool.is_at_limit)
        };
        assert_eq!(parse(json!({}), "True"), (true, false));
        assert_eq!(parse(json!({ "limits": { "cpu": 17, "nvidia.com/gpu": 0 } }), "True"), (true, false));
        assert_eq!(parse(json!({ "limits": { "cpu": "1k", "memory": "65536Mi" } }), "True"), (true, true));
        assert_eq!(parse(json!({ "replicas": 3 }), "True"), (false, false));
        assert_eq!(parse(json!({}), "False"), (false, false));
    }

    #[test]
    fn claim_counts_until_it_is_initialized_or_deleted() {
        let time = "2027-01-04T10:00:00Z";
        let has_failed = |deleted: Option<&str>, kind: &str, status: &str, reason: &str| {
            let metadata = json!({ "creationTimestamp": time, "deletionTimestamp": deleted });
            let conditions = json!([{ "type": kind, "status": status, "reason": reason }]);
            let claim = parse_claim(&json!({ "metadata": metadata, "status": { "conditions": conditions } }));
            claim.map(|claim| claim.failure.is_some())
        };
        assert_eq!(has_failed(None, "Launched", "True", ""), Some(false));
        assert_eq!(has_failed(None, "Launched", "Unknown", "AwaitingReconciliation"), Some(false));
        assert_eq!(has_failed(None, "Initialized", "Unknown", ""), Some(false));
        assert_eq!(has_failed(None, "Launched", "Unknown", "LaunchFailed"), Some(true));
        assert_eq!(has_failed(None, "Launched", "Unknown", "Unauthorized"), Some(true));
        assert_eq!(has_failed(None, "Launched", "True", "Launched"), Some(false));
        assert_eq!(has_failed(None, "Launched", "False", ""), Some(true));
        assert_eq!(has_failed(None, "Initialized", "True", ""), None);
        assert_eq!(has_failed(Some(time), "Launched", "True", ""), None);
    }
}
