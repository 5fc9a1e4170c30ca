//! Converts drain forecasts into named findings, which every kind of run uses to evaluate its drains.

use super::{DrainVerdict, NodeForecast, Replacement};
use crate::text::pluralize;
use crate::{GateId, PodClass, PodKey, Severity};

const MAX_LISTED_PODS: usize = 3;

fn describe_pods(pods: &[&PodKey], problem: &str) -> String {
    let first: Vec<String> = pods.iter().take(MAX_LISTED_PODS).map(ToString::to_string).collect();
    let more = pods.len().saturating_sub(MAX_LISTED_PODS);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{} {problem}: {}{more}", pluralize(pods.len(), "pod"), first.join(", "))
}

/// Returns the name and message of each finding in the forecasts.
pub fn findings(nodes: &[NodeForecast]) -> Vec<(GateId, String)> {
    let pods = || nodes.iter().flat_map(|node| &node.pods);
    let pods_where = |predicate: fn(&Replacement) -> bool| -> Vec<&PodKey> {
        pods().filter(|pod| predicate(&pod.replacement)).map(|pod| &pod.pod).collect()
    };
    let mut found = Vec::new();
    let verdict = DrainVerdict::combine(nodes.iter().map(|node| &node.verdict));
    let refused: Vec<&PodKey> =
        pods().filter(|pod| matches!(pod.class, PodClass::Refuse(_))).map(|pod| &pod.pod).collect();
    match &verdict {
        _ if !refused.is_empty() => {
            found
                .push((GateId::PodsRefused, describe_pods(&refused, "cannot be evicted with these options")));
        }
        DrainVerdict::Blocked { .. } => found.push((GateId::DrainBlocked, verdict.describe())),
        DrainVerdict::Unclear { .. } => found.push((GateId::DrainUnclear, verdict.describe())),
        DrainVerdict::Finishes | DrainVerdict::Waits { .. } => {}
    }
    let unschedulable = pods_where(|pod| matches!(pod, Replacement::Nowhere { returns: false, .. }));
    if !unschedulable.is_empty() {
        found.push((GateId::NoNode, describe_pods(&unschedulable, "would be unschedulable")));
    }
    let jobs = pods_where(|pod| matches!(pod, Replacement::FailsJob { .. }));
    if !jobs.is_empty() {
        found.push((GateId::JobFails, describe_pods(&jobs, "would cause a Job to fail permanently")));
    }
    let behind = pods_where(|pod| matches!(pod, Replacement::Behind { .. }));
    if !behind.is_empty() {
        found.push((
            GateId::BehindAnother,
            describe_pods(&behind, "may not restart until an earlier StatefulSet pod is Ready"),
        ));
    }
    let waiting = pods_where(|pod| matches!(pod, Replacement::Nowhere { returns: true, .. }));
    if !waiting.is_empty() {
        found.push((GateId::WaitsForNode, describe_pods(&waiting, "would be down until the node is back")));
    }
    found
}

/// Returns the messages of the findings that stop `--yes`.
pub fn blocking_findings(nodes: &[NodeForecast]) -> impl Iterator<Item = String> {
    findings(nodes).into_iter().filter(|(name, _)| name.weight() > Severity::Word).map(|(_, message)| message)
}
