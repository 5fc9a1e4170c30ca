//! Parses the annotations and readiness gates of a Pod.

use crate::sanitize_owned;
use pitstop_domain::base::ids::Text;
use pitstop_domain::base::time::parse_duration;
use pitstop_domain::cluster::pod::{DisruptionMarker, READINESS_GATES_NOT_READY};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::time::Duration;

/// The annotations of a pod that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodAnnotations {
    #[serde(rename = "kubernetes.io/config.mirror")]
    pub mirror: Option<IgnoredAny>,
    #[serde(rename = "kubernetes.io/config.hash")]
    pub hash: Option<String>,
    #[serde(rename = "karpenter.sh/do-not-disrupt")]
    do_not_disrupt: Option<Text>,
    #[serde(rename = "karpenter.sh/do-not-evict")]
    do_not_evict: Option<Text>,
    #[serde(rename = "cluster-autoscaler.kubernetes.io/safe-to-evict")]
    safe_to_evict: Option<Text>,
    #[serde(rename = "batch.kubernetes.io/job-index-failure-count")]
    pub index_failures: Option<Text>,
    #[serde(rename = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes")]
    pub disposable_volumes: Option<String>,
    #[serde(rename = "pitstop.dev/accept")]
    pub accepts: Option<Text>,
    #[serde(rename = "sidecar.istio.io/status")]
    pub istio_status: Option<String>,
    #[serde(rename = "linkerd.io/proxy-version")]
    pub linkerd_version: Option<IgnoredAny>,
}

impl PodAnnotations {
    /// `started_after` is the time from the pod's creation to its `startTime`, if it has one.
    pub(super) fn disruption_marker(&self, started_after: Option<Duration>) -> Option<DisruptionMarker> {
        let lasting = [
            (self.do_not_disrupt.as_deref() == Some("true"), DisruptionMarker::DoNotDisrupt),
            (self.do_not_evict.as_deref() == Some("true"), DisruptionMarker::DoNotEvict),
            (self.safe_to_evict.as_deref() == Some("false"), DisruptionMarker::NotSafeToEvict),
            (self.safe_to_evict.as_deref() == Some("on-completion"), DisruptionMarker::OnCompletion),
        ];
        if let Some((_, marker)) = lasting.into_iter().find(|(is_set, _)| *is_set) {
            return Some(marker);
        }

        // Karpenter also accepts a duration, which begins when the pod starts.
        let length =
            parse_duration(self.do_not_disrupt.as_deref()?).ok().filter(|length| !length.is_zero())?;
        let seconds =
            started_after.and_then(|delay| u32::try_from(delay.saturating_add(length).as_secs()).ok());
        Some(seconds.map_or(DisruptionMarker::DoNotDisrupt, DisruptionMarker::DoNotDisruptFor))
    }
}

/// Builds a waiting reason from the message of a `Ready` condition, in which the kubelet quotes each unmet
/// gate.
pub(crate) fn describe_readiness_gates(message: &str) -> String {
    let gates = message.split("readiness gate \"").skip(1).filter_map(|rest| rest.split('"').next());
    let gates = gates.collect::<Vec<_>>().join(", ");
    let separator = if gates.is_empty() { "" } else { ": " };
    sanitize_owned(format!("{READINESS_GATES_NOT_READY}{separator}{gates}"))
}

#[cfg(test)]
mod tests {
    use crate::{PodWire, Wire};
    use pitstop_domain::cluster::pod::PodRow;
    use serde_json::{Value, json};

    fn parse_row(pod: Value) -> PodRow {
        serde_json::from_value::<PodWire>(pod).unwrap().into_row().unwrap()
    }

    #[test]
    fn names_readiness_gates() {
        let mut pod = json!({});
        let message = "corresponding condition of pod readiness gate \"lb.example.com/registered\" does not exist., \
                       the status of pod readiness gate \"mesh\" is not \"True\", but False";
        pod["status"]["conditions"] = json!([{"type": "Ready", "status": "False", "reason": "ReadinessGatesNotReady", "message": message}]);
        assert_eq!(
            parse_row(pod).waiting.as_deref(),
            Some("ReadinessGatesNotReady: lb.example.com/registered, mesh")
        );
    }

    #[test]
    fn reads_restart_policy_and_disruption_markers() {
        let annotated = |key: &str, value: &str| {
            let mut pod = json!({});
            pod["metadata"]["annotations"][key] = json!(value);
            pod["spec"]["restartPolicy"] = json!("OnFailure");
            parse_row(pod)
        };

        let karpenter = "karpenter.sh/do-not-disrupt";
        let autoscaler = "cluster-autoscaler.kubernetes.io/safe-to-evict";
        for (key, value, is_marked) in [
            (karpenter, "true", true),
            (karpenter, "false", false),
            (autoscaler, "false", true),
            (autoscaler, "true", false),
            (autoscaler, "on-completion", true),
            (karpenter, "5s", true),
            (karpenter, "0s", false),
            (karpenter, "5 o'clock", false),
        ] {
            assert_eq!(annotated(key, value).do_not_disrupt.is_some(), is_marked, "{key}={value}");
        }

        let expiring = parse_row(json!({
            "metadata": {"creationTimestamp": "2027-01-01T00:00:00Z", "annotations": {karpenter: "1h30m"}},
            "status": {"startTime": "2027-01-01T00:10:00Z"},
        }));
        for (time, is_marked) in [("2027-01-01T01:39:59Z", true), ("2027-01-01T01:40:00Z", false)] {
            let now = pitstop_domain::Stamp::parse(time).unwrap();
            assert_eq!(expiring.disruption_marker(now).is_some(), is_marked, "{time}");
        }

        let indexed = annotated("batch.kubernetes.io/job-index-failure-count", "2");
        assert_eq!(indexed.index_failures, Some(2));
        assert!(indexed.runs_to_completion() && !parse_row(json!({})).runs_to_completion());
    }
}
