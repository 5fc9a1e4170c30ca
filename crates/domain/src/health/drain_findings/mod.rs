//! Converts drain forecasts into named findings, which every kind of run uses to evaluate its drains.

use super::finding::Severity;
use super::gate::GateId;
use crate::base::ids::PodKey;
use crate::base::text::{abbreviate, pluralize};
use crate::forecast::drain::Replacement::{self, Behind, CannotStart, FailsJob, Nowhere};
use crate::forecast::drain::{DrainVerdict, NodeForecast, WarningKind};
use crate::forecast::pod_class::PodClass;
use crate::forecast::surge::Surge;

const MAX_LISTED_PODS: usize = 3;

/// A finding, the problem that it reports, and a test for the replacements that have that problem.
type ReplacementFinding = (GateId, &'static str, fn(&Replacement) -> bool);

const REPLACEMENT_FINDINGS: [ReplacementFinding; 4] = [
    (GateId::NoNode, "would be unschedulable", |pod| matches!(pod, Nowhere { returns: false, .. })),
    (GateId::JobFails, "would cause a Job to fail permanently", |pod| matches!(pod, FailsJob { .. })),
    (GateId::BehindAnother, "may not restart until an earlier StatefulSet pod is Ready", |pod| {
        matches!(pod, Behind { .. })
    }),
    (GateId::WaitsForNode, "would be down until the node is back", |pod| {
        matches!(pod, Nowhere { returns: true, .. })
    }),
];

fn describe_pods(pods: &[&PodKey], problem: &str) -> String {
    format!("{} {problem}: {}", pluralize(pods.len(), "pod"), abbreviate(pods, MAX_LISTED_PODS))
}

/// Formats the `cannot-start` finding from a description of each pod.
pub fn describe_unstartable(pods: &[String]) -> String {
    format!("{} would not start again: {}", pluralize(pods.len(), "pod"), abbreviate(pods, MAX_LISTED_PODS))
}

/// Returns the name and message of each finding in the forecasts.
pub fn findings(nodes: &[NodeForecast]) -> Vec<(GateId, String)> {
    let pods = || nodes.iter().flat_map(|node| &node.pods);
    let mut found = Vec::new();
    let verdict = DrainVerdict::combine(nodes.iter().map(|node| &node.verdict));
    let refused: Vec<&PodKey> =
        pods().filter(|pod| matches!(pod.class, PodClass::Refuse(_))).map(|pod| &pod.pod).collect();
    let is_kept = |key: &PodKey| pods().any(|pod| pod.pod == *key && pod.is_kept());
    match &verdict {
        _ if !refused.is_empty() => {
            found
                .push((GateId::PodsRefused, describe_pods(&refused, "cannot be evicted with these options")));
        }
        DrainVerdict::Blocked { by } if by.iter().all(|block| is_kept(&block.pod)) => {}
        DrainVerdict::Blocked { .. } => found.push((GateId::DrainBlocked, verdict.describe())),
        DrainVerdict::Unclear { .. } => found.push((GateId::DrainUnclear, verdict.describe())),
        DrainVerdict::Finishes | DrainVerdict::Waits { .. } => {}
    }

    let without_successor: Vec<String> = pods()
        .filter_map(|pod| match &pod.surge {
            Some(Surge::Fails { why }) => Some(format!("{} ({why})", pod.pod)),
            _ => None,
        })
        .collect();
    if !without_successor.is_empty() {
        let pods = abbreviate(&without_successor, MAX_LISTED_PODS);
        found.push((GateId::Successor, format!("no successor would start for {pods}")));
    }

    let kept: Vec<String> =
        pods().filter_map(|pod| Some(format!("{} {}", pod.pod, pod.warning(WarningKind::Kept)?))).collect();
    if !kept.is_empty() {
        found.push((GateId::LastReplica, abbreviate(&kept, 1)));
    }

    let unstartable: Vec<String> = pods()
        .filter_map(|pod| match &pod.replacement {
            CannotStart { why } => Some(format!("{} ({why})", pod.pod)),
            _ => None,
        })
        .collect();

    if !unstartable.is_empty() {
        found.push((GateId::CannotStart, describe_unstartable(&unstartable)));
    }

    let victims = pods().flat_map(|pod| &pod.preempts);
    let protected: std::collections::BTreeSet<_> =
        victims.filter(|victim| victim.violates.is_some()).collect();
    if !protected.is_empty() {
        found.push((
            GateId::Preemption,
            format!("a replacement could preempt {}", abbreviate(protected, MAX_LISTED_PODS)),
        ));
    }

    for (id, problem, applies) in REPLACEMENT_FINDINGS {
        let affected: Vec<&PodKey> =
            pods().filter(|pod| applies(&pod.replacement)).map(|pod| &pod.pod).collect();
        found.extend((!affected.is_empty()).then(|| (id, describe_pods(&affected, problem))));
    }
    found
}

/// Returns the messages of the findings that stop `--yes`.
pub fn blocking_findings(nodes: &[NodeForecast]) -> impl Iterator<Item = String> {
    findings(nodes)
        .into_iter()
        .filter(|(name, _)| name.weight() > Severity::Advisory)
        .map(|(_, message)| message)
}

#[cfg(test)]
mod tests;
