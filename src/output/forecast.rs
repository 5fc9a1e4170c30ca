//! Formats a drain forecast as text, or as JSON with stable field names.

use super::text::{width, wrap_labeled};
use crate::domain::forecast::drain::{DrainBlock, NodeForecast};
use crate::domain::{DrainVerdict, Expectation, Forecast, PodClass, PodKey, Replacement};
use crate::engine::DrainForecast;
use crate::engine::forecast::{describe_pod, summarize_pods};
use serde::Serialize;
use std::collections::BTreeMap;

/// The JSON form of a drain forecast.
#[derive(Debug, Serialize)]
pub(crate) struct ForecastJson {
    #[serde(flatten)]
    verdict: VerdictJson,
    /// The forecast for each node, in drain order.
    nodes: Vec<NodeJson>,
    /// One message for each input that could not be read.
    notes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct VerdictJson {
    /// `finishes`, `waits`, `blocked` or `unclear`.
    verdict: &'static str,
    summary: String,
    blocks: Vec<BlockJson>,
    /// The PDBs that the drain waits for, as `namespace/name`.
    waits_for: Vec<String>,
    /// Whether the verdict is `waits`, and assumes that an autoscaler adds a node.
    needs_new_node: bool,
    /// The reasons why the outcome cannot be predicted.
    unclear: Vec<String>,
}

/// A pod that blocks the drain.
#[derive(Debug, Serialize)]
struct BlockJson {
    namespace: String,
    pod: String,
    /// The blocking PDB as `namespace/name`, or null if the cause is not a PDB.
    budget: Option<String>,
    /// Whether the drain options forbid evicting the pod.
    refused: bool,
    why: String,
    waiting_helps: bool,
    helps_when: Option<String>,
}

#[derive(Debug, Serialize)]
struct NodeJson {
    node: String,
    #[serde(flatten)]
    verdict: VerdictJson,
    pods: Vec<PodJson>,
}

#[derive(Debug, Serialize)]
struct PodJson {
    namespace: String,
    name: String,
    uid: String,
    /// `evict`, `skip`, `refuse`, `terminating`, `finished` or `awaited`.
    class: &'static str,
    reasons: Vec<String>,
    /// `moves`, `waits`, `blocked`, `unclear` or `stays`.
    expected: &'static str,
    /// The PDB that delays or blocks the eviction, as `namespace/name`.
    budget: Option<String>,
    /// The reason why the eviction is delayed, blocked or unpredictable.
    why: Option<String>,
    /// `none`, `elsewhere`, `new_node`, `nowhere`, `unclear`, `lost` or `returns`.
    replacement: &'static str,
    /// The reason why the replacement pod cannot or may not start.
    replacement_why: Option<String>,
    tied_to: Option<String>,
    /// Whether the drain leaves the pod's application without a Ready pod.
    downtime: bool,
    warnings: Vec<String>,
    preempts: Vec<VictimJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    surge: Option<crate::domain::forecast::surge::Surge>,
}

/// A pod that a replacement could preempt.
#[derive(Debug, Serialize)]
struct VictimJson {
    pod: String,
    node: String,
    /// The PDB that this would violate, or null.
    budget: Option<String>,
}

impl VictimJson {
    fn new(victim: &crate::domain::forecast::drain::Victim) -> Self {
        Self {
            pod: victim.pod.to_string(),
            node: victim.node.to_string(),
            budget: victim.violates.as_ref().map(ToString::to_string),
        }
    }
}

impl ForecastJson {
    pub(crate) fn new(forecast: &DrainForecast) -> Self {
        Self {
            verdict: VerdictJson::new(&forecast.verdict()),
            nodes: forecast.nodes.iter().map(NodeJson::new).collect(),
            notes: forecast.notes(),
        }
    }
}

impl VerdictJson {
    fn new(verdict: &DrainVerdict) -> Self {
        let mut json = Self {
            verdict: "finishes",
            summary: verdict.describe(),
            blocks: Vec::new(),
            waits_for: Vec::new(),
            needs_new_node: false,
            unclear: Vec::new(),
        };

        match verdict {
            DrainVerdict::Finishes => {}
            DrainVerdict::Waits { on, new_node } => {
                json.needs_new_node = *new_node;
                json.verdict = "waits";
                json.waits_for = on.iter().map(ToString::to_string).collect();
            }
            DrainVerdict::Blocked { by } => {
                json.verdict = "blocked";
                json.blocks = by.iter().map(BlockJson::new).collect();
            }
            DrainVerdict::Unclear { why: reason } => {
                json.verdict = "unclear";
                json.unclear.clone_from(reason);
            }
        }
        json
    }
}

impl BlockJson {
    fn new(block: &DrainBlock) -> Self {
        Self {
            namespace: block.pod.namespace.clone().into(),
            pod: block.pod.name.clone().into(),
            budget: block.budget.as_ref().map(ToString::to_string),
            refused: block.refused,
            why: block.why.clone(),
            waiting_helps: block.helps.is_some(),
            helps_when: block.helps.clone(),
        }
    }
}

impl NodeJson {
    fn new(node: &NodeForecast) -> Self {
        Self {
            node: node.node.0.clone().into(),
            verdict: VerdictJson::new(&node.verdict),
            pods: node.pods.iter().map(PodJson::new).collect(),
        }
    }
}

impl PodJson {
    fn new(pod: &Forecast) -> Self {
        let (class, reasons) = match &pod.class {
            PodClass::Evict => ("evict", Vec::new()),
            PodClass::Skip(reason) => ("skip", reason.clone()),
            PodClass::Refuse(reason) => ("refuse", reason.clone()),
            PodClass::Terminating => ("terminating", Vec::new()),
            PodClass::Finished => ("finished", Vec::new()),
            PodClass::Awaited => ("awaited", Vec::new()),
        };

        let (expected, budget, reason) = match &pod.expectation {
            Expectation::Moves => ("moves", None, None),
            Expectation::Stays => ("stays", None, None),
            Expectation::Waits { budget, why: reason } => ("waits", budget.as_ref(), Some(reason)),
            Expectation::Blocked { budget, why: reason, .. } => ("blocked", budget.as_ref(), Some(reason)),
            Expectation::Unclear { budget, why: reason } => ("unclear", budget.as_ref(), Some(reason)),
        };

        let (replacement, replacement_why, tied_to) = match &pod.replacement {
            Replacement::None => ("none", None, None),
            Replacement::Elsewhere => ("elsewhere", None, None),
            Replacement::Nowhere { why: reason, tied_to, .. } => ("nowhere", Some(reason), tied_to.as_ref()),
            Replacement::Unclear { why: reason }
            | Replacement::Behind { why: reason }
            | Replacement::Untested { why: reason } => ("unclear", Some(reason), None),
            Replacement::CannotStart { why: reason } => ("nowhere", Some(reason), None),
            Replacement::NewNode => ("new_node", None, None),
            Replacement::Lost => ("lost", None, None),
            Replacement::FailsJob { why: reason } => ("lost", Some(reason), None),
            Replacement::Returns { why: reason, .. } => ("returns", Some(reason), None),
        };

        Self {
            namespace: pod.pod.namespace.clone().into(),
            name: pod.pod.name.clone().into(),
            uid: pod.pod.uid.clone().into(),
            class,
            reasons,
            expected,
            budget: budget.map(ToString::to_string),
            why: reason.cloned(),
            replacement,
            replacement_why: replacement_why.cloned(),
            tied_to: tied_to.map(ToString::to_string),
            downtime: pod.causes_downtime(),
            warnings: pod.warnings_in_effect().map(ToString::to_string).collect(),
            preempts: pod.preempts.iter().map(VictimJson::new).collect(),
            surge: pod.surge.clone(),
        }
    }
}

pub(crate) fn format_verdict(label: &str, forecast: &DrainForecast) -> Vec<String> {
    let has_unstartable =
        forecast.pods().any(|pod| matches!(pod.replacement, Replacement::CannotStart { .. }));
    let verdict = match forecast.verdict() {
        DrainVerdict::Finishes if has_unstartable => {
            "will finish only if cannot-start is resolved or accepted".to_owned()
        }
        verdict => verdict.describe(),
    };
    wrap_labeled(label, &verdict, width())
}

/// Formats the notes of a forecast and, with `is_verbose`, every pod.
pub(crate) fn format_details(forecast: &DrainForecast, is_verbose: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for note in &forecast.notes() {
        lines.extend(wrap_labeled("note: ", note, width()));
    }
    if !is_verbose {
        return lines;
    }

    for node in &forecast.nodes {
        if forecast.nodes.len() > 1 {
            lines.push(String::new());
            lines.extend(wrap_labeled(&format!("{}: ", node.node), &node.verdict.describe(), width()));
            lines.extend(wrap_labeled("  ", &summarize_pods(&node.pods), width()));
        } else {
            lines.extend(wrap_labeled(&format!("{}: ", node.node), &summarize_pods(&node.pods), width()));
        }
        lines.extend(format_pods(&node.pods));
    }
    lines
}

/// Formats a node's pods. Pods that delay or block the drain are listed individually, and the rest are
/// grouped by outcome.
fn format_pods(pods: &[Forecast]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut evictable: Vec<&PodKey> = Vec::new();
    let mut rest: BTreeMap<String, Vec<&PodKey>> = BTreeMap::new();

    for rank in 0..4 {
        for pod in pods.iter().filter(|pod| sort_rank(pod) == rank) {
            lines.extend(wrap_labeled(
                &format!("  {} ", status_marker(pod)),
                &format!("{}: {}", pod.pod, describe_pod(pod)),
                width(),
            ));
        }
    }

    for pod in pods.iter().filter(|pod| sort_rank(pod) == 4) {
        match (&pod.class, &pod.expectation) {
            (PodClass::Evict, Expectation::Moves) => evictable.push(&pod.pod),

            _ => rest.entry(describe_pod(pod)).or_default().push(&pod.pod),
        }
    }

    let list = |pods: &[&PodKey]| pods.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if !evictable.is_empty() {
        lines.extend(wrap_labeled("  evictable now: ", &list(&evictable), width()));
    }
    for (description, pods) in &rest {
        lines.extend(wrap_labeled(&format!("  {description}: "), &list(pods), width()));
    }

    for pod in pods {
        for warning in pod.warnings_in_effect() {
            lines.extend(wrap_labeled("  ! ", &format!("{}: {warning}", pod.pod), width()));
        }
    }
    lines
}

/// Returns the pod's position in the listing, from 0 (refused) to 4 (no problem).
fn sort_rank(pod: &Forecast) -> usize {
    match (&pod.class, &pod.expectation) {
        (PodClass::Refuse(_), _) => 0,
        (_, Expectation::Blocked { .. }) => 1,
        (_, Expectation::Unclear { .. }) => 2,
        (_, Expectation::Waits { .. }) => 3,
        _ => 4,
    }
}

fn status_marker(pod: &Forecast) -> &'static str {
    match sort_rank(pod) {
        0 | 1 => "NO ",
        2 => "?  ",
        _ => "...",
    }
}
