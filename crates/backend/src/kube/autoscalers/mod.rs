//! Reads what Cluster Autoscaler and Karpenter publish. Every source is optional, for a cluster and for a role.

mod karpenter;
mod status;

use super::Cluster;
use super::request::{ApiRequest, core_path};
use super::rows::EventWire;
use crate::{Result, clock};
use pitstop_domain::base::secret::clean;
use pitstop_domain::cluster::autoscaler::{
    Autoscaling, NodeAutoscaler, ScalerStatus, ScalingEvent, ScalingEvents, Statement,
};
use pitstop_domain::{Stamp, Text};
use std::time::Duration;

/// OpenShift uses the second one.
const STATUS_NAMESPACES: [&str; 2] = ["kube-system", "openshift-machine-api"];
const STATUS_NAME: &str = "cluster-autoscaler-status";
const MAX_QUOTE_CHARS: usize = 300;
/// The `Date` header has whole seconds, so a smaller difference is no evidence of clock skew.
const MAX_SKEW: Duration = Duration::from_secs(3);

impl Cluster {
    /// Reads the status of the autoscalers and, `with_decisions`, their Events and NodeClaims.
    ///
    /// Fails only on a transient error. A source that is missing or forbidden shows no autoscaler.
    pub async fn read_autoscaling(&self, with_decisions: bool) -> Result<Autoscaling> {
        let [usual, openshift] = STATUS_NAMESPACES.map(|namespace| self.fetch_scaler_status(namespace));
        let (usual, openshift, pools) = futures::join!(usual, openshift, self.list_node_pools());
        let statuses = [optional(usual)?, optional(openshift)?].into_iter().flatten();
        let status = statuses.max_by_key(|status| status.updated);
        // The conversion webhook of a custom resource can be down for long, which must not hide the rest.
        let pools = pools.ok();
        let omits_decisions = !with_decisions;
        let mut reading =
            Autoscaling { at: clock::now(), status, pools, omits_decisions, ..Autoscaling::default() };

        if with_decisions {
            let [scaler, karpenter] = NodeAutoscaler::ALL.map(|it| self.list_scaling_events(it));
            let claims =
                async { if reading.pools.is_some() { self.list_node_claims().await.ok() } else { None } };
            let (scaler, karpenter, claims) = futures::join!(scaler, karpenter, claims);
            let events = NodeAutoscaler::ALL.into_iter().zip([optional(scaler)?, optional(karpenter)?]);
            reading.events = events.filter_map(|(by, events)| Some((by, events?))).collect();
            reading.claims = claims;
        }

        if with_decisions || reading.status.is_some() {
            reading.at = self.cluster_time().await?;
        }
        Ok(reading)
    }

    async fn cluster_time(&self) -> Result<Stamp> {
        let server = optional(self.server_time().await)?;
        let local = clock::now();
        Ok(server.filter(|server| server.since(local).max(local.since(*server)) > MAX_SKEW).unwrap_or(local))
    }

    async fn fetch_scaler_status(&self, namespace: &str) -> Result<ScalerStatus> {
        let url = core_path(namespace, &["configmaps", STATUS_NAME]);
        Ok(status::parse(namespace, &self.get("read ConfigMap", STATUS_NAME, url).await?))
    }

    async fn list_scaling_events(&self, autoscaler: NodeAutoscaler) -> Result<ScalingEvents> {
        let source = match autoscaler {
            NodeAutoscaler::ClusterAutoscaler => "source=cluster-autoscaler",
            NodeAutoscaler::Karpenter => "source=karpenter",
        };
        let request = ApiRequest::list("list events", "/api/v1/events".into()).query("fieldSelector", source);

        let mut events = ScalingEvents::default();
        for (event, pod, statement) in self.fetch_reduced(&request, |event| classify(&event)).await? {
            events.add(event, pod, statement);
        }
        Ok(events)
    }
}

fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind.is_transient() => Err(error),
        other => Ok(other.ok()),
    }
}

/// Returns what an autoscaler's Event reports, the UID of its pod if it has one, and its message.
fn classify(event: &EventWire) -> Option<(ScalingEvent, Option<Text>, Statement)> {
    let at = event.last_seen()?;
    let kind = match event.reason.as_str() {
        "TriggeredScaleUp" | "Nominated" => ScalingEvent::Request(event.first_timestamp.unwrap_or(at)),
        // The scheduler uses the second reason too, but with a source of its own.
        "NotTriggerScaleUp" | "FailedScheduling" => ScalingEvent::Refusal,
        "FailedScaleUp"
        | "FailedToScaleUpGroup"
        | "ScaleUpFailed"
        | "ScaleUpTimedOut"
        | "InsufficientCapacityError" => ScalingEvent::Failure,
        _ => ScalingEvent::Other,
    };
    let object = &event.involved_object;
    let pod = (object.kind == "Pod").then(|| object.uid.as_str().into());
    Some((kind, pod, Statement { at, text: quote(&event.message) }))
}

/// Makes an autoscaler's message safe to print and to store.
fn quote(message: &str) -> String {
    let text = clean(message.trim());
    match text.char_indices().nth(MAX_QUOTE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
