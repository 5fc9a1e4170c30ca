//! Formats a drain forecast as text, or as JSON with stable field names.

use super::text::wrapped;
use crate::domain::drain::PodClass;
use crate::domain::forecast::{DrainBlock, DrainVerdict, Expectation, Forecast, NodeForecast, Replacement};
use crate::domain::ids::PodKey;
use crate::engine::forecast::{DrainForecast, counts, words};
use serde::Serialize;
use std::collections::BTreeMap;

/// The JSON form of a drain forecast.
#[derive(Debug, Serialize)]
pub(super) struct ForecastJson {
    #[serde(flatten)]
    verdict: VerdictPage,
    /// The forecast for each node, in drain order.
    nodes: Vec<NodePage>,
    /// One message for each input that could not be read.
    notes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct VerdictPage {
    /// `finishes`, `waits`, `blocked` or `unclear`.
    verdict: &'static str,
    summary: String,
    blocks: Vec<BlockPage>,
    /// The PDBs that the drain waits for, as `namespace/name`.
    waits_for: Vec<String>,
    /// The reasons why the outcome cannot be predicted.
    unclear: Vec<String>,
}

/// A pod that blocks the drain.
#[derive(Debug, Serialize)]
struct BlockPage {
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
struct NodePage {
    node: String,
    #[serde(flatten)]
    verdict: VerdictPage,
    pods: Vec<PodPage>,
}

#[derive(Debug, Serialize)]
struct PodPage {
    namespace: String,
    name: String,
    uid: String,
    /// `evict`, `skip`, `refuse`, `terminating` or `finished`.
    class: &'static str,
    reasons: Vec<String>,
    /// `moves`, `waits`, `blocked`, `unclear` or `stays`.
    expected: &'static str,
    /// The PDB that delays or blocks the eviction, as `namespace/name`.
    budget: Option<String>,
    /// The reason why the eviction is delayed, blocked or unpredictable.
    why: Option<String>,
    /// `none`, `elsewhere`, `nowhere`, `unclear`, `lost` or `returns`.
    replacement: &'static str,
    /// The reason why the replacement pod is, or may be, unschedulable.
    replacement_why: Option<String>,
    tied_to: Option<String>,
    warnings: Vec<String>,
}

impl ForecastJson {
    pub(super) fn new(told: &DrainForecast) -> Self {
        Self {
            verdict: VerdictPage::new(&told.verdict()),
            nodes: told.nodes.iter().map(NodePage::new).collect(),
            notes: told.notes.clone(),
        }
    }
}

impl VerdictPage {
    fn new(verdict: &DrainVerdict) -> Self {
        let mut page = Self {
            verdict: "finishes",
            summary: verdict.words(),
            blocks: Vec::new(),
            waits_for: Vec::new(),
            unclear: Vec::new(),
        };
        match verdict {
            DrainVerdict::Finishes => {}
            DrainVerdict::Waits { on } => {
                page.verdict = "waits";
                page.waits_for = on.iter().map(ToString::to_string).collect();
            }
            DrainVerdict::Blocked { by } => {
                page.verdict = "blocked";
                page.blocks = by.iter().map(BlockPage::new).collect();
            }
            DrainVerdict::Unclear { why } => {
                page.verdict = "unclear";
                page.unclear.clone_from(why);
            }
        }
        page
    }
}

impl BlockPage {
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

impl NodePage {
    fn new(node: &NodeForecast) -> Self {
        Self {
            node: node.node.0.clone().into(),
            verdict: VerdictPage::new(&node.verdict),
            pods: node.pods.iter().map(PodPage::new).collect(),
        }
    }
}

impl PodPage {
    fn new(pod: &Forecast) -> Self {
        let (class, reasons) = match &pod.class {
            PodClass::Evict => ("evict", Vec::new()),
            PodClass::Skip(why) => ("skip", why.clone()),
            PodClass::Refuse(why) => ("refuse", why.clone()),
            PodClass::Terminating => ("terminating", Vec::new()),
            PodClass::Finished => ("finished", Vec::new()),
        };
        let (expected, budget, why) = match &pod.expectation {
            Expectation::Moves => ("moves", None, None),
            Expectation::Stays => ("stays", None, None),
            Expectation::Waits { budget, why } => ("waits", Some(budget), Some(why)),
            Expectation::Blocked { budget, why, .. } => ("blocked", budget.as_ref(), Some(why)),
            Expectation::Unclear { budget, why } => ("unclear", budget.as_ref(), Some(why)),
        };
        let (replacement, replacement_why, tied_to) = match &pod.replacement {
            Replacement::None => ("none", None, None),
            Replacement::Elsewhere => ("elsewhere", None, None),
            Replacement::Nowhere { why, tied_to, .. } => ("nowhere", Some(why), tied_to.as_ref()),
            Replacement::Unclear { why } | Replacement::Behind { why } => ("unclear", Some(why), None),
            Replacement::Lost => ("lost", None, None),
            Replacement::FailsJob { why } => ("lost", Some(why), None),
            Replacement::Returns { why } => ("returns", Some(why), None),
        };
        Self {
            namespace: pod.pod.namespace.clone().into(),
            name: pod.pod.name.clone().into(),
            uid: pod.pod.uid.clone().into(),
            class,
            reasons,
            expected,
            budget: budget.map(ToString::to_string),
            why: why.cloned(),
            replacement,
            replacement_why: replacement_why.cloned(),
            tied_to: tied_to.map(ToString::to_string),
            warnings: pod.warnings.clone(),
        }
    }
}

/// The line width in columns.
const WIDTH: usize = 80;

/// Formats a forecast for 80 columns: the verdict first, then the blockers, then the remaining pods.
pub(super) fn lines(label: &str, told: &DrainForecast) -> Vec<String> {
    let mut lines = wrapped(label, &told.verdict().words(), WIDTH);
    for note in &told.notes {
        lines.extend(wrapped("note: ", note, WIDTH));
    }
    for node in &told.nodes {
        lines.push(String::new());
        if told.nodes.len() > 1 {
            lines.extend(wrapped(&format!("{}: ", node.node), &node.verdict.words(), WIDTH));
            lines.extend(wrapped("  ", &counts(&node.pods), WIDTH));
        } else {
            lines.extend(wrapped(&format!("{}: ", node.node), &counts(&node.pods), WIDTH));
        }
        lines.extend(of_pods(&node.pods));
    }
    lines
}

/// Formats a node's pods. Pods that delay or block the drain are listed individually, and the rest are grouped by
/// outcome.
fn of_pods(pods: &[Forecast]) -> Vec<String> {
    let mut lines = Vec::new();
    let (mut go, mut rest): (Vec<&PodKey>, BTreeMap<String, Vec<&PodKey>>) = (Vec::new(), BTreeMap::new());
    for rank in 0..4 {
        for pod in pods.iter().filter(|pod| place(pod) == rank) {
            lines.extend(wrapped(
                &format!("  {} ", mark(pod)),
                &format!("{}: {}", pod.pod, words(pod)),
                WIDTH,
            ));
        }
    }
    for pod in pods.iter().filter(|pod| place(pod) == 4) {
        match (&pod.class, &pod.expectation) {
            (PodClass::Evict, Expectation::Moves) => go.push(&pod.pod),
            _ => rest.entry(words(pod)).or_default().push(&pod.pod),
        }
    }
    let list = |pods: &[&PodKey]| pods.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if !go.is_empty() {
        lines.extend(wrapped("  can go now: ", &list(&go), WIDTH));
    }
    for (words, pods) in &rest {
        lines.extend(wrapped(&format!("  {words}: "), &list(pods), WIDTH));
    }
    for pod in pods {
        for warning in &pod.warnings {
            lines.extend(wrapped("  ! ", &format!("{}: {warning}", pod.pod), WIDTH));
        }
    }
    lines
}

/// Returns the pod's position in the listing, from 0 (refused) to 4 (no problem).
fn place(pod: &Forecast) -> usize {
    match (&pod.class, &pod.expectation) {
        (PodClass::Refuse(_), _) => 0,
        (_, Expectation::Blocked { .. }) => 1,
        (_, Expectation::Unclear { .. }) => 2,
        (_, Expectation::Waits { .. }) => 3,
        _ => 4,
    }
}

fn mark(pod: &Forecast) -> &'static str {
    match place(pod) {
        0 | 1 => "NO ",
        2 => "?  ",
        _ => "...",
    }
}
