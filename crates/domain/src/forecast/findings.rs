//! Converts drain forecasts into named findings, which every kind of run uses to evaluate its drains.

use super::{DrainVerdict, NodeForecast, Replacement};
use crate::drain::PodClass;
use crate::finding::Weight;
use crate::gate::GateId;
use crate::ids::PodKey;
use crate::text::count;

const NAMED: usize = 3;

fn named(pods: &[&PodKey], what: &str) -> String {
    let first: Vec<String> = pods.iter().take(NAMED).map(ToString::to_string).collect();
    let more = pods.len().saturating_sub(NAMED);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{} {what}: {}{more}", count(pods.len(), "pod"), first.join(", "))
}

/// Returns the name and message of each finding in the forecasts.
pub fn findings(nodes: &[NodeForecast]) -> Vec<(GateId, String)> {
    let pods = || nodes.iter().flat_map(|node| &node.pods);
    let of = |test: fn(&Replacement) -> bool| -> Vec<&PodKey> {
        pods().filter(|pod| test(&pod.replacement)).map(|pod| &pod.pod).collect()
    };
    let mut found = Vec::new();
    let verdict = DrainVerdict::of_all(nodes.iter().map(|node| &node.verdict));
    let refused: Vec<&PodKey> =
        pods().filter(|pod| matches!(pod.class, PodClass::Refuse(_))).map(|pod| &pod.pod).collect();
    match &verdict {
        _ if !refused.is_empty() => {
            found.push((GateId::PodsRefused, named(&refused, "cannot be moved with these options")));
        }
        DrainVerdict::Blocked { .. } => found.push((GateId::DrainBlocked, verdict.words())),
        DrainVerdict::Unclear { .. } => found.push((GateId::DrainUnclear, verdict.words())),
        DrainVerdict::Finishes | DrainVerdict::Waits { .. } => {}
    }
    let lost = of(|pod| matches!(pod, Replacement::Nowhere { returns: false, .. }));
    if !lost.is_empty() {
        found.push((GateId::NoNode, named(&lost, "that no node would take again")));
    }
    let jobs = of(|pod| matches!(pod, Replacement::FailsJob { .. }));
    if !jobs.is_empty() {
        found.push((GateId::JobFails, named(&jobs, "whose Job fails for good when it is stopped")));
    }
    let behind = of(|pod| matches!(pod, Replacement::Behind { .. }));
    if !behind.is_empty() {
        found.push((
            GateId::BehindAnother,
            named(&behind, "that may not start again before an earlier one is Ready"),
        ));
    }
    let waiting = of(|pod| matches!(pod, Replacement::Nowhere { returns: true, .. }));
    if !waiting.is_empty() {
        found.push((GateId::WaitsForNode, named(&waiting, "down until the node is back")));
    }
    found
}

/// Returns the messages of the findings that stop `--yes`.
pub fn stops(nodes: &[NodeForecast]) -> impl Iterator<Item = String> {
    findings(nodes).into_iter().filter(|(name, _)| name.weight() > Weight::Word).map(|(_, words)| words)
}
