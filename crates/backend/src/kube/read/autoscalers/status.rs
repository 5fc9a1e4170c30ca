//! Parses the status ConfigMap of Cluster Autoscaler, which is text up to 1.29 and YAML since 1.30.

use super::quote;
use pitstop_domain::Stamp;
use pitstop_domain::cluster::autoscaler::{NodeGroup, ScaleUp, ScalerStatus};
use serde_json::Value;

const UPDATED_ANNOTATION: &str = "cluster-autoscaler.kubernetes.io/last-updated";
const TEXT_HEADER: &str = "Cluster-autoscaler status at ";

/// A status that cannot be parsed has no node groups, and so promises no node.
pub(super) fn parse(config_map: &Value) -> ScalerStatus {
    let text = config_map["data"]["status"].as_str().unwrap_or_default();
    let mut status = if text.contains("Cluster-wide:") { parse_text(text) } else { parse_yaml(text) };

    let annotated = config_map["metadata"]["annotations"][UPDATED_ANNOTATION].as_str().and_then(parse_time);
    status.updated = annotated.or(status.updated);
    status.namespace = quote(config_map["metadata"]["namespace"].as_str().unwrap_or_default());
    status
}

/// Parses RFC 3339, or Go's default format, such as `2026-03-02 10:00:00.1 +0000 UTC`.
fn parse_time(text: &str) -> Option<Stamp> {
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        [date, time, offset, ..] => Stamp::parse(&format!("{date}T{time}{offset}")),
        _ => Stamp::parse(text.trim()),
    }
}

fn scale_up(state: &str, since: Option<Stamp>, message: &str) -> ScaleUp {
    match state {
        "InProgress" => ScaleUp::InProgress(since),
        "Backoff" => ScaleUp::Backoff(quote(message)),
        _ => ScaleUp::Idle,
    }
}

fn parse_yaml(text: &str) -> ScalerStatus {
    let status: Value = serde_saphyr::from_str(text).unwrap_or_default();
    let parse_group = |group: &Value| {
        let text = |pointer: &str| group.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let health = &group["health"];
        let sizes = health["maxSize"].as_u64().zip(health["cloudProviderTarget"].as_u64());
        NodeGroup {
            name: quote(text("/name")),
            headroom: sizes.map(|(max, target)| max.saturating_sub(target)),
            is_unhealthy: health["status"] == "Unhealthy",
            scale_up: scale_up(
                text("/scaleUp/status"),
                parse_time(text("/scaleUp/lastTransitionTime")),
                text("/scaleUp/backoffInfo/errorMessage"),
            ),
        }
    };

    ScalerStatus {
        updated: status["time"].as_str().and_then(parse_time),
        is_halted: status["clusterWide"]["health"]["status"] == "Unhealthy",
        groups: status["nodeGroups"].as_array().into_iter().flatten().map(parse_group).collect(),
        ..ScalerStatus::default()
    }
}

fn parse_text(text: &str) -> ScalerStatus {
    let updated =
        text.trim_start().strip_prefix(TEXT_HEADER).and_then(|rest| parse_time(rest.lines().next()?));
    let mut status = ScalerStatus { updated, ..ScalerStatus::default() };

    // Each condition is followed by lines with its times.
    let mut is_after_scale_up = false;
    for (key, value) in text.lines().filter_map(|line| line.trim().split_once(':')) {
        let value = value.trim();
        let state = value.split(' ').next().unwrap_or_default();
        match (key, status.groups.last_mut()) {
            ("Name", _) => status.groups.push(NodeGroup { name: quote(value), ..NodeGroup::default() }),
            ("Health", None) => status.is_halted = state == "Unhealthy",
            ("Health", Some(group)) => {
                let sizes = number(value, "maxSize=").zip(number(value, "cloudProviderTarget="));
                group.headroom = sizes.map(|(max, target)| max.saturating_sub(target));
                group.is_unhealthy = state == "Unhealthy";
            }
            ("ScaleUp", Some(group)) => group.scale_up = scale_up(state, None, ""),
            ("LastTransitionTime", Some(NodeGroup { scale_up: ScaleUp::InProgress(since), .. }))
                if is_after_scale_up =>
            {
                *since = parse_time(value);
            }
            _ => {}
        }
        is_after_scale_up = key == "ScaleUp" || is_after_scale_up && key == "LastProbeTime";
    }
    status
}

fn number(text: &str, prefix: &str) -> Option<u64> {
    text.split_once(prefix)?.1.split(|ch: char| !ch.is_ascii_digit()).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const TEXT: &str = "Cluster-autoscaler status at 2026-03-02 10:00:00.1 +0000 UTC:
Cluster-wide:
  Health:      Healthy (ready=3 unready=0)
  ScaleUp:     InProgress (ready=3 registered=3)

NodeGroups:
  Name:        https://cloud.example/instanceGroups/blue-grp
  Health:      Healthy (ready=3 cloudProviderTarget=4 (minSize=1, maxSize=6))
               LastTransitionTime: 2026-03-01 08:00:00 +0000 UTC m=+1.5
  ScaleUp:     InProgress (ready=3 cloudProviderTarget=4)
               LastProbeTime:      2026-03-02 10:00:00 +0000 UTC m=+9.5
               LastTransitionTime: 2026-03-02 10:59:00 +0100 CET m=+8.5
  ScaleDown:   NoCandidates (candidates=0)
               LastTransitionTime: 2026-03-01 08:00:00 +0000 UTC m=+1.5
";
    const YAML: &str = "time: 2026-03-02 10:00:00.1 +0000 UTC
autoscalerStatus: Running
clusterWide: {health: {status: Healthy}}
nodeGroups:
- name: https://cloud.example/instanceGroups/blue-grp
  health: {status: Healthy, cloudProviderTarget: 4, minSize: 1, maxSize: 6}
  scaleUp: {status: InProgress, lastTransitionTime: \"2026-03-02T09:59:00Z\"}
";

    fn parse_status(text: &str) -> ScalerStatus {
        parse(&json!({ "data": { "status": text } }))
    }

    #[test]
    fn both_formats_have_the_same_meaning() {
        let status = parse_status(TEXT);
        assert_eq!(status, parse_status(YAML));
        assert_eq!(status.updated, Stamp::parse("2026-03-02T10:00:00.1Z"));
        assert_eq!(status.groups[0].headroom, Some(2));
        assert_eq!(status.groups[0].scale_up, ScaleUp::InProgress(Stamp::parse("2026-03-02T09:59:00Z")));
    }

    #[test]
    fn damaged_status_promises_nothing() {
        for text in ["", "{[", "nodeGroups: 7", "Cluster-wide:\n  ScaleUp: InProgress"] {
            let status = parse_status(text);
            assert!(status.updated.is_none() && status.groups.is_empty(), "{text}");
        }
    }
}
