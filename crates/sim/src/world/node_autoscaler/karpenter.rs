//! What Karpenter publishes: Events on pods, a NodePool, and a NodeClaim for each machine that it requests.

use serde_json::{Value, json};

use super::{Decision, Pool};
use crate::Resource;
use crate::scenario::autoscaler::{POOL, POOL_LABEL};
use crate::store::kinds::build_crd;
use crate::store::resources::{CUSTOM_RESOURCE_DEFINITIONS, NODES};
use crate::world::context::Context;
use crate::world::read::{Key, condition, is_ready, name, set_condition};

pub const GUARD: &str = "karpenter.sh/do-not-disrupt";
pub const TAINT: &str = "karpenter.sh/disrupted";
const COMPONENT: &str = "karpenter";
/// The reason of a failed launch comes from the provider.
const LAUNCH_ERROR: &str = "CreateInstanceFailed";
const API_VERSION: &str = "karpenter.sh/v1";
/// The limit of the NodePool counts every node as this many CPUs.
const NODE_CPUS: usize = 8;

/// Returns one of Karpenter's kinds, after installing its definition if necessary.
fn resource(kind: &str, context: &Context) -> Option<&'static Resource> {
    if context.store.kinds().find_kind(API_VERSION, kind).is_none() {
        let definition = build_crd(&format!("{API_VERSION} {kind}"), None, false, false)?;
        context.create(&CUSTOM_RESOURCE_DEFINITIONS, definition);
    }
    context.store.kinds().find_kind(API_VERSION, kind)
}

pub(super) fn report(pod: &Value, decision: &Decision, context: &mut Context) {
    let cause = match decision {
        Decision::Requested(node) | Decision::Fits(node) => {
            let message = format!("Pod should schedule on: nodeclaim/{node}");
            return context.record_normal(pod, "Nominated", &message, COMPONENT);
        }
        // Karpenter publishes no back-off.
        Decision::InBackoff => return,
        Decision::AtMaximum => format!("all available instance types exceed limits for nodepool: \"{POOL}\""),
        Decision::Misfit(cause) => format!("incompatible with nodepool \"{POOL}\", {cause}"),
    };
    context.record_warning(pod, "FailedScheduling", &format!("Failed to schedule pod, {cause}"), COMPONENT);
}

pub fn report_failure(context: &Context, node: &str, message: &str) {
    let Some(claims) = resource("NodeClaim", context) else { return };
    let failed =
        json!({ "type": "Launched", "status": "Unknown", "reason": LAUNCH_ERROR, "message": message });
    let now = context.stamp("");
    context.modify(claims, &Key::cluster(node), |claim| set_condition(claim, failed, &now));
}

pub(super) fn publish(pool: &Pool, context: &Context) {
    let Some((pools, claims)) = resource("NodePool", context).zip(resource("NodeClaim", context)) else {
        return;
    };
    let now = context.stamp("");

    let cpus = |nodes: usize| json!({ "cpu": (nodes * NODE_CPUS).to_string() });
    let node_pool = json!({
        "metadata": { "name": POOL }, "spec": { "limits": cpus(pool.spec.max.into()) },
        "status": { "resources": cpus(pool.target(context)), "conditions": [{ "type": "Ready", "status": "True" }] },
    });
    context.upsert(pools, node_pool, &["status"]);

    for launch in &pool.launches {
        let metadata = json!({ "name": launch.node, "labels": { POOL_LABEL: POOL } });
        context.create(claims, json!({ "metadata": metadata }));
    }

    for claim in context.store.list(claims, None) {
        let key = Key::cluster(name(&claim));
        let node = context.get(&NODES, &key);
        let has_failed =
            condition(&claim, "Launched").is_some_and(|launched| launched["reason"] == LAUNCH_ERROR);
        if has_failed && pool.backoff.is_some() {
            continue;
        }
        if node.is_none() && !pool.is_launching(&key.name) {
            context.delete(claims, &claim);
            continue;
        }

        let is_initialized =
            !pool.is_launching(&key.name) || node.as_ref().is_some_and(|node| is_ready(node));
        let stages = [("Launched", true), ("Registered", node.is_some()), ("Initialized", is_initialized)];
        context.modify(claims, &key, |claim| {
            for (stage, is_reached) in stages {
                let status = if is_reached { "True" } else { "Unknown" };
                set_condition(claim, json!({ "type": stage, "status": status }), &now);
            }
        });
    }
}
