//! Reads what Cluster Autoscaler and Karpenter publish. Every source is optional, for a cluster and for a role.

mod karpenter;
mod status;

use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path};
use crate::kube::rows::EventWire;
use crate::{Result, clock};
use pitstop_domain::base::secret::clean;
use pitstop_domain::cluster::autoscaler::{
    Autoscaling, NodeAutoscaler, ScalerStatus, ScalingEvent, ScalingEvents, Statement,
};
use pitstop_domain::{FailureKind, Stamp, Text};
use serde_json::Value;
use std::time::Duration;

/// Where the status usually is. OpenShift uses the second one.
const USUAL_NAMESPACES: [&str; 2] = ["kube-system", "openshift-machine-api"];
const STATUS_NAME: &str = "cluster-autoscaler-status";
const MAX_QUOTE_CHARS: usize = 300;
/// The `Date` header has whole seconds, so a smaller difference is no evidence of clock skew.
const MAX_SKEW: Duration = Duration::from_secs(3);

impl Cluster {
    /// Reads the status of the autoscalers and, `with_decisions`, their Events and NodeClaims.
    ///
    /// Fails only on a transient error. A source that does not exist shows no autoscaler, and one that cannot be
    /// read is listed as such.
    pub async fn read_autoscaling(&self, with_decisions: bool) -> Result<Autoscaling> {
        let (statuses, pools) = futures::join!(self.read_scaler_statuses(), self.list_node_pools());
        let (statuses, mut unread) = statuses?;
        // Any tenant can create such a ConfigMap, so one elsewhere does not outrank a live one in a usual place.
        let newest = statuses.iter().filter_map(|status| status.updated).max().unwrap_or_default();
        let is_live_in_usual_place = |status: &ScalerStatus| {
            USUAL_NAMESPACES.contains(&status.namespace.as_str())
                && status.is_fresh_at(newest.min(clock::now()))
        };
        let status =
            statuses.into_iter().max_by_key(|status| (is_live_in_usual_place(status), status.updated));

        // The conversion webhook of a custom resource can be down for long, which must not hide the rest.
        let pools = match pools {
            Ok(pools) => Some(pools),
            Err(error) if error.kind == FailureKind::NotFound => None,
            Err(error) => {
                unread.push(format!("could not read the limits of Karpenter: {error}"));
                None
            }
        };
        let omits_decisions = !with_decisions;
        let mut reading = Autoscaling {
            at: clock::now(),
            status,
            pools,
            unread,
            omits_decisions,
            ..Autoscaling::default()
        };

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

    /// Returns every status of Cluster Autoscaler, and a sentence if some place could not be read.
    async fn read_scaler_statuses(&self) -> Result<(Vec<ScalerStatus>, Vec<String>)> {
        // A role can grant this list by the name. The version lets the API server answer from its cache.
        let request = ApiRequest::get("list ConfigMap", STATUS_NAME, "/api/v1/configmaps".into())
            .query("fieldSelector", &format!("metadata.name={STATUS_NAME}"))
            .query("resourceVersion", "0");
        let refusal = match self.fetch::<Value>(&request).await {
            Ok(list) => {
                let config_maps = list["items"].as_array().into_iter().flatten();
                return Ok((config_maps.map(status::parse).collect(), Vec::new()));
            }
            Err(error) if error.kind.is_transient() => return Err(error),
            Err(error) => error,
        };

        let [usual, openshift] = USUAL_NAMESPACES.map(|namespace| {
            self.get::<Value>(
                "read ConfigMap",
                STATUS_NAME,
                core_path(namespace, &["configmaps", STATUS_NAME]),
            )
        });
        let (usual, openshift) = futures::join!(usual, openshift);
        let statuses: Vec<_> =
            [optional(usual)?, optional(openshift)?].iter().flatten().map(status::parse).collect();
        if statuses.is_empty() {
            return Ok((
                statuses,
                vec![format!("could not look for the status of Cluster Autoscaler: {refusal}")],
            ));
        }
        Ok((statuses, Vec::new()))
    }

    async fn list_scaling_events(&self, autoscaler: NodeAutoscaler) -> Result<ScalingEvents> {
        let sources: &[&str] = match autoscaler {
            NodeAutoscaler::ClusterAutoscaler => &["cluster-autoscaler"],
            // EKS Auto Mode runs it under the second name.
            NodeAutoscaler::Karpenter => &["karpenter", "eks-auto-mode/compute"],
        };

        let mut events = ScalingEvents::default();
        for source in sources {
            let request = ApiRequest::list("list events", "/api/v1/events".into())
                .query("fieldSelector", &format!("source={source}"));
            for (event, pod, statement) in self.fetch_reduced(&request, |event| classify(&event)).await? {
                events.add(event, pod, statement);
            }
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
        // Karpenter lists `nodeclaim/NAME` for a node to come, and adds `node/NAME` for one that exists.
        "Nominated" if event.message.split(' ').any(|word| word.starts_with("node/")) => ScalingEvent::Other,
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
