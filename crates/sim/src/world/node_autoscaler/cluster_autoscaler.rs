//! What Cluster Autoscaler publishes: Events on pods, and a ConfigMap with its status.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Decision, Pool};
use crate::scenario::StatusFormat;
use crate::scenario::autoscaler::POOL;
use crate::store::resources::CONFIG_MAPS;
use crate::world::context::Context;
use crate::world::read::{Key, uid};

pub const GUARD: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";
pub const TAINT: &str = "ToBeDeletedByClusterAutoscaler";
const COMPONENT: &str = "cluster-autoscaler";
const STATUS_NAME: &str = "cluster-autoscaler-status";
/// How often a pod gets an Event of the same reason, at most.
const REPEAT_INTERVAL: Duration = Duration::from_mins(5);

/// When each pod last got an Event of each reason.
#[derive(Default)]
pub struct PodEvents(HashMap<(String, &'static str), Instant>);

impl PodEvents {
    pub(super) fn report(
        &mut self,
        pool: &Pool,
        size_before: usize,
        pod: &Value,
        decision: &Decision,
        context: &mut Context,
    ) {
        let refusal = |cause: &str| ("NotTriggerScaleUp", format!("pod didn't trigger scale-up: 1 {cause}"));
        let (reason, message) = match decision {
            Decision::Fits(_) => return,
            Decision::Requested(_) => {
                let change = format!("{size_before}->{} (max: {})", pool.target(context), pool.spec.max);
                ("TriggeredScaleUp", format!("pod triggered scale-up: [{{{POOL} {change}}}]"))
            }
            Decision::AtMaximum => refusal("max node group size reached"),
            Decision::InBackoff => refusal("in backoff after failed scale-up"),
            Decision::Misfit(cause) => refusal(cause),
        };

        self.0.retain(|_, at| at.elapsed() < context.delay(REPEAT_INTERVAL));
        let key = (uid(pod).to_owned(), reason);
        if !self.0.contains_key(&key) {
            context.record_normal(pod, reason, &message, COMPONENT);
        }
        self.0.entry(key).or_insert_with(Instant::now);
    }
}

pub fn report_failure(context: &mut Context, reason: &str, message: &str) {
    if let Some(status) = context.get(&CONFIG_MAPS, &Key::new("kube-system", STATUS_NAME)) {
        let message = format!("Failed adding 1 nodes to group {POOL}: {message}");
        context.record_warning(&status, reason, &message, COMPONENT);
    }
}

pub(super) fn publish(pool: &Pool, context: &Context) {
    let now = context.store.clock().timestamp().strftime("%Y-%m-%d %H:%M:%S%.f +0000 UTC").to_string();
    let target = pool.target(context);
    let ready = target - pool.launches.len();
    let (min, max) = (pool.spec.min, pool.spec.max);
    let scale_up = match &pool.backoff {
        Some(_) => "Backoff",
        None if pool.launches.is_empty() => "NoActivity",
        None => "InProgress",
    };

    let lines = match pool.spec.status {
        StatusFormat::None => return,
        StatusFormat::Text => vec![
            format!("Cluster-autoscaler status at {now}:"),
            "Cluster-wide:".to_owned(),
            format!("  Health:      Healthy (ready={ready} unready=0)"),
            format!("  ScaleUp:     {scale_up} (ready={ready} registered={ready})\n"),
            "NodeGroups:".to_owned(),
            format!("  Name:        {POOL}"),
            format!(
                "  Health:      Healthy (ready={ready} unready=0 cloudProviderTarget={target} \
                 (minSize={min}, maxSize={max}))"
            ),
            format!("  ScaleUp:     {scale_up} (ready={ready} cloudProviderTarget={target})"),
        ],
        StatusFormat::Yaml => {
            let mut lines = vec![
                format!("time: {now}\nautoscalerStatus: Running"),
                "clusterWide:\n  health:\n    status: Healthy".to_owned(),
                format!("nodeGroups:\n- name: {POOL}\n  health:\n    status: Healthy"),
                format!("    cloudProviderTarget: {target}\n    minSize: {min}\n    maxSize: {max}"),
                format!("  scaleUp:\n    status: {scale_up}"),
                format!("    lastTransitionTime: \"{}\"", pool.growing_since),
            ];
            if let Some((message, _)) = &pool.backoff {
                lines.push("    backoffInfo:\n      errorCode: OutOfResource".to_owned());
                lines.push(format!("      errorMessage: {}", json!(message)));
            }
            lines
        }
    };

    let status = json!({
        "metadata": {
            "name": STATUS_NAME, "namespace": "kube-system",
            "annotations": { "cluster-autoscaler.kubernetes.io/last-updated": now },
        },
        "data": { "status": lines.join("\n") + "\n" },
    });
    let update = |stored: &mut Value| {
        stored["metadata"]["annotations"] = status["metadata"]["annotations"].clone();
        stored["data"] = status["data"].clone();
    };
    if context.modify(&CONFIG_MAPS, &Key::of(&status), update).is_none() {
        context.create(&CONFIG_MAPS, status);
    }
}
